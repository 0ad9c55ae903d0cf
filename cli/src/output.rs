//! Writes results to standard output, as text or JSON, and progress, prompts and errors to standard
//! error.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use ha_admin_client::csv::BYTE_ORDER_MARK;
use ha_core::base::text::{abbreviated, printable};
use ha_os::process::terminal_columns;
use ha_trust::audit::escape_non_ascii;
use serde::Serialize;

use crate::exit::Failure;
use crate::fold::fold_under_column;
use crate::output_file::OutputFile;
use crate::paint::{Painter, sanitise};
use crate::table::Table;

/// The width of a terminal that reports none. It is the default of a PowerShell window.
const DEFAULT_WIDTH: usize = 120;

/// The width of the terminal on standard output, or `None` in a pipe or file.
pub fn terminal_width() -> Option<usize> {
    io::stdout()
        .is_terminal()
        .then(|| terminal_columns().unwrap_or(DEFAULT_WIDTH))
}

/// The value of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text
    Table,
    /// JSON, for scripts
    Json,
}

/// Writes results in the chosen format.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub format: Format,
    pub painter: Painter,
    /// Takes the place of standard output.
    file: Option<&'static OutputFile>,
    /// Whether text is folded to the terminal's width.
    folds: bool,
}

impl Output {
    pub fn new(format: Format) -> Self {
        Output {
            format,
            painter: Painter::for_stdout(),
            file: None,
            folds: true,
        }
    }

    pub fn to_file(format: Format, file: &'static OutputFile) -> Self {
        Output {
            format,
            painter: Painter::plain(),
            file: Some(file),
            folds: false,
        }
    }

    /// The path of `--output-file`.
    pub fn path(&self) -> Option<&'static std::path::Path> {
        self.file.map(OutputFile::path)
    }

    /// Keeps whole lines on a terminal too, for text that is pasted or parsed.
    pub fn unfolded(self) -> Self {
        Output {
            folds: false,
            ..self
        }
    }

    /// The columns that a line may take. It is read each time, because a window can be resized.
    pub fn width(&self) -> usize {
        terminal_width()
            .filter(|_| self.folds)
            .unwrap_or(usize::MAX)
    }

    /// Whether results go to a terminal that can move its cursor.
    pub fn takes_escapes(&self) -> bool {
        self.file.is_none() && ha_os::desktop::stdout_takes_escapes()
    }

    pub fn is_terminal(&self) -> bool {
        self.file.is_none() && io::stdout().is_terminal()
    }

    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints an indented JSON document.
    pub fn json(&self, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(value).map_err(io::Error::from)?;
        self.text(&format!("{}\n", escape_non_ascii(&text)))
    }

    /// Prints a JSON document on one line, for streams.
    pub fn json_line(&self, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string(value).map_err(io::Error::from)?;
        self.text(&format!("{}\n", escape_non_ascii(&text)))
    }

    /// Prints text unescaped and flushes it.
    pub fn text(&self, text: &str) -> Result<(), Failure> {
        if let Some(file) = self.file {
            return file.write(text);
        }
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes())?;
        out.flush()?;
        Ok(())
    }

    /// Prints CSV. Only a file gets the byte order mark, because a pipe leads to a script.
    pub fn csv(&self, text: &str) -> Result<(), Failure> {
        match self.file {
            Some(file) => file.write(&format!("{BYTE_ORDER_MARK}{text}")),
            None => self.document(text),
        }
    }

    /// Prints a configuration file. Control characters are escaped even in a pipe, which can end
    /// at a terminal. CRLF stays, because it cannot overwrite a line.
    pub fn document(&self, text: &str) -> Result<(), Failure> {
        // Text that is copied from a Windows dialog can have a direction mark, which must survive.
        if let Some(file) = self.file {
            return file.write(text);
        }
        // PowerShell decodes a pipe with the console's code page, whereas cmd.exe copies the bytes.
        if ha_os::WINDOWS && !self.is_terminal() && !text.is_ascii() {
            note(
                "warning: the output has characters that are not ASCII, which `>` and `|` garble in Windows PowerShell: use --output-file FILE there",
            );
        }
        self.text(&Vec::from_iter(text.split("\r\n").map(sanitise)).join("\r\n"))
    }

    /// Prints one line, with control characters escaped. A terminal gets it folded.
    pub fn line(&self, line: &str) -> Result<(), Failure> {
        let mut text = sanitise(line);
        let width = self.width();
        if text.len() > width {
            text = fold_under_column(&text, width);
        }
        self.text(&(text + "\n"))
    }

    /// Prints a table, or `when_empty` if it has no rows.
    pub fn table(&self, table: &Table, when_empty: &str) -> Result<(), Failure> {
        if table.is_empty() {
            self.line(when_empty)
        } else {
            self.text(&table.render(self.painter, self.width()))
        }
    }

    /// Reports a failure on standard error.
    pub fn failure(&self, failure: &Failure) {
        if failure.quiet {
            return;
        }
        let text = if self.is_json() {
            let error = serde_json::json!({
                "error": { "exit": failure.exit.code(), "kind": failure.exit,
                           "message": failure.message, "remedy": failure.remedy }
            });
            escape_non_ascii(&error.to_string())
        } else if failure.remedy.is_empty() {
            format!("ha-cli: {}", failure.message)
        } else {
            format!("ha-cli: {}\n  {}", failure.message, failure.remedy)
        };
        note(&text);
    }
}

/// Whether the terminal's last line holds progress and has no line ending yet.
static SHOWS_PROGRESS: AtomicBool = AtomicBool::new(false);

fn erase_progress() {
    if SHOWS_PROGRESS.swap(false, Ordering::Relaxed) {
        let _ = write!(io::stderr().lock(), "\r\x1b[K");
    }
}

/// Prints a line on standard error, in place of any progress line. It ignores write errors.
pub fn note(line: &str) {
    erase_progress();
    let _ = writeln!(io::stderr().lock(), "{}", sanitise(line));
}

/// Progress on standard error: one self-updating line on a terminal, otherwise a line per change.
#[derive(Debug)]
pub struct Progress {
    live: bool,
    json: bool,
    last: String,
}

impl Progress {
    pub fn new(out: &Output) -> Self {
        Progress {
            live: ha_os::desktop::stderr_takes_escapes() && !out.is_json(),
            json: out.is_json(),
            last: String::new(),
        }
    }

    /// Shows `line`. Without a terminal, prints it only when `key` changes.
    pub fn show(&mut self, key: &str, line: &str) {
        let changed = self.last != key;
        self.last = key.to_string();
        if self.live {
            SHOWS_PROGRESS.store(true, Ordering::Relaxed);
            // Only the last row of a line that wraps would be overwritten.
            let room = terminal_columns()
                .unwrap_or(usize::MAX)
                .saturating_sub("... ".len());
            let line = abbreviated(&printable(line), room);
            let _ = write!(io::stderr().lock(), "\r\x1b[K{line}");
        } else if changed {
            self.keep(line);
        }
    }

    /// Prints a line that later progress does not overwrite.
    pub fn keep(&mut self, line: &str) {
        self.clear();
        match self.json {
            true => note(&escape_non_ascii(
                &serde_json::json!({ "progress": line }).to_string(),
            )),
            false => note(line),
        }
    }

    pub fn clear(&mut self) {
        if self.live && !self.last.is_empty() {
            erase_progress();
            self.last.clear();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output_file::Content;

    #[test]
    fn a_csv_file_has_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("report.csv");
        let file = OutputFile::open(path.clone(), Content::Result).unwrap();
        let out = Output::to_file(Format::Table, Box::leak(Box::new(file)));
        out.csv("Zürich\r\n").unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), "\u{feff}Zürich\r\n");
    }
}
