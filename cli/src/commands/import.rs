//! `import`: reads haproxy.cfg and keepalived.conf, and reports their conversion by `ha-import`.

use std::io;
use std::path::{Path, PathBuf};

use ha_core::base::units::count;
use ha_import::{Finding, FindingLevel, ImportRequest, ImportResult, InputFile};
use ha_os::text::ReadError;
use serde::Serialize;

use super::Context;
use super::input::{self, unreadable};
use crate::args::ImportArgs;
use crate::exit::{Exit, Failure};
use crate::output::note;

/// The JSON output. `cluster` is `null` if lines would be lost and `--partial` is not given.
#[derive(Serialize)]
struct Document<'a> {
    cluster: Option<&'a str>,
    lines: ha_import::LineCounts,
    findings: &'a [Finding],
    /// Lines for the `agent.toml` of each node.
    agent: &'a [String],
    /// Commands to run once the cluster is up.
    #[serde(rename = "orders")]
    commands: &'a [String],
}

/// Converts local files without contacting an agent.
pub(super) fn run(ctx: &Context, args: &ImportArgs) -> Result<Exit, Failure> {
    let haproxy = texts(&args.haproxy)?;
    let keepalived = texts(&args.keepalived)?;
    let (haproxy, keepalived) = (files(&haproxy), files(&keepalived));
    let imported = ha_import::import(&ImportRequest {
        haproxy: &haproxy,
        keepalived: &keepalived,
        virtual_ips: &args.virtual_ip,
        nodes: &args.node,
        variable: &|name| std::env::var(name).ok(),
    });
    let lost = imported.count.refused;
    let cluster = (lost == 0 || args.partial).then_some(imported.cluster.as_str());
    if ctx.out.is_json() {
        ctx.out.json(&Document {
            cluster,
            lines: imported.count,
            findings: &imported.findings,
            agent: &imported.agent,
            commands: &imported.commands,
        })?;
    } else {
        print_report(&imported, args.node.is_empty());
        if let Some(cluster) = cluster {
            ctx.out.text(cluster)?;
        }
    }
    if cluster.is_some() {
        return Ok(Exit::Done);
    }
    let lines = count(lost as u64, "line");
    let message = format!("{lines} cannot be converted, so no cluster.toml was printed");
    Err(Failure::new(Exit::Invalid, message)
        .remedy("fix the lines listed above, or use --partial to convert the rest"))
}

/// Returns each file's name and text. A directory expands to its *.cfg files, as in HAProxy.
fn texts(paths: &[PathBuf]) -> Result<Vec<(String, String)>, Failure> {
    let mut found = Vec::new();
    for path in paths {
        if !path.is_dir() {
            found.push((path.display().to_string(), text(path)?));
            continue;
        }
        let listed = std::fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let listed = listed.map_err(|why| unreadable(path, why.into()))?;
        let mut files: Vec<PathBuf> = listed.into_iter().map(|entry| entry.path()).collect();
        files.retain(|file| file.extension().is_some_and(|e| e == "cfg"));
        files.sort();
        for file in files {
            found.push((file.display().to_string(), text(&file)?));
        }
    }
    Ok(found)
}

/// Decodes lossily, because comments may be in any encoding.
fn text(path: &Path) -> Result<String, Failure> {
    let bytes = input::read(path)?;
    // The file would read as one line, which a leading comment hides entirely.
    if bytes.trim_ascii_end().contains(&b'\r') && !bytes.contains(&b'\n') {
        let why = ReadError::Content {
            line: 1,
            found: "a carriage return without a line feed".to_owned(),
            remedy: "save the file with LF or CRLF line endings",
        };
        return Err(unreadable(path, why));
    }
    let is_damaged = |line: &[u8]| {
        let before_comment = line.split(|b| b"#!".contains(b)).next();
        str::from_utf8(before_comment.unwrap_or_default()).is_err()
    };
    if let Some(at) = bytes.split(|b| *b == b'\n').position(is_damaged) {
        let (name, line) = (input::name(path), at + 1);
        eprintln!(
            "warning: {name}:{line}: characters that are not UTF-8, probably in a Windows code page, were replaced: save the file as UTF-8 and import it again"
        );
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn files(texts: &[(String, String)]) -> Vec<InputFile<'_>> {
    texts
        .iter()
        .map(|(name, text)| InputFile { name, text })
        .collect()
}

/// Prints the conversion report on standard error, with the most important findings last.
fn print_report(imported: &ImportResult, no_nodes: bool) {
    let titles = [
        (FindingLevel::Inert, "not needed:"),
        (FindingLevel::Note, "converted, with notes:"),
        (FindingLevel::Refused, "cannot be converted:"),
    ];
    for (level, title) in titles {
        let mut findings = imported
            .findings
            .iter()
            .filter(|f| f.level == level)
            .peekable();
        if findings.peek().is_some() {
            note(title);
        }
        findings.for_each(|finding| note(&format!("  {}", line(finding))));
    }
    for (title, lines) in [
        (
            "add to agent.toml to keep the same behaviour:",
            &imported.agent,
        ),
        ("run once the cluster is up:", &imported.commands),
    ] {
        if !lines.is_empty() {
            note(title);
        }
        lines.iter().for_each(|line| note(&format!("  {line}")));
    }
    if no_nodes && imported.cluster.contains("[[backend.server]]") {
        note("if agents will run on the servers themselves, list them with --node node-1=10.0.0.1");
    }
    let lines = imported.count;
    note(&format!(
        "{} converted, {} not needed, {} lost",
        count(lines.taken as u64, "line"),
        lines.inert,
        lines.refused
    ));
}

/// `file:lines: source text: finding; remedy`
fn line(finding: &Finding) -> String {
    let mut text = format!("{}:{}", finding.file, ranges(&finding.lines));
    for part in [&finding.text, &finding.message] {
        if !part.is_empty() {
            text += &format!(": {part}");
        }
    }
    if !finding.remedy.is_empty() {
        text += &format!("; {}", finding.remedy);
    }
    text
}

/// Collapses consecutive line numbers: `2-5,8`.
fn ranges(lines: &[u32]) -> String {
    let mut text = String::new();
    for row in lines.chunk_by(|a, b| a + 1 == *b) {
        let comma = if text.is_empty() { "" } else { "," };
        text += &match row {
            [first, .., last] => format!("{comma}{first}-{last}"),
            one => format!("{comma}{}", one[0]),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_lines_form_a_range() {
        assert_eq!(ranges(&[2, 3, 4, 7, 9, 10]), "2-4,7,9-10");
        assert_eq!(ranges(&[7]), "7");
    }
}
