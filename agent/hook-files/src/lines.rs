//! Splits a text file into lines so that unchanged parts are written back byte for byte.

use crate::EditError;
use crate::properties::{Entry, KeySyntax, ends_in_escape, is_comment, skip_blanks};
use ha_os::text::Encoding;

/// A logical line: one line of the file and its continuation lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// As in the file, without the last line ending.
    saved: Vec<u8>,
    end: &'static [u8],
    /// With the continuation lines joined.
    pub text: Vec<u8>,
    /// The file ends where a continuation line is due.
    is_open: bool,
}

#[derive(Clone, Debug)]
pub struct TextFile {
    encoding: Encoding,
    bom: Vec<u8>,
    pub all: Vec<Line>,
}

const LF: &[u8] = b"\n";
const ENDINGS: [&[u8]; 3] = [b"\r\n", LF, b"\r"];

impl TextFile {
    pub fn read(bytes: &[u8]) -> Result<TextFile, EditError> {
        let (encoding, mark) = Encoding::detect(bytes);
        let (bom, body) = bytes.split_at(mark);
        // The encoding would be a guess, and a wrong guess damages the file.
        if mark == 0 && body.contains(&0) {
            return Err(EditError::UnmarkedUtf16);
        }
        let text = encoding.decode(body).map_err(|_| EditError::InvalidUtf16)?;
        let mut all: Vec<Line> = Vec::new();
        let mut rest = &text[..];
        while !rest.is_empty() {
            let length = rest.iter().take_while(|b| !b"\r\n".contains(b)).count();
            let (part, tail) = rest.split_at(length);
            let end = ENDINGS.into_iter().find(|end| tail.starts_with(end));
            let end = end.unwrap_or_default();
            rest = &tail[end.len()..];
            match all.last_mut().filter(|line| line.is_open) {
                Some(line) => line.continue_with(part, end),
                None => all.push(Line::new(part, end)),
            }
        }
        let bom = bom.to_vec();
        Ok(TextFile { encoding, bom, all })
    }

    pub fn write(&self) -> Vec<u8> {
        let lines = self.all.iter();
        let text: Vec<u8> = lines.flat_map(|l| [&l.saved, l.end].concat()).collect();
        [&self.bom[..], &self.encoding.encode(&text)].concat()
    }

    /// Inserts a line with the file's line ending. A file without a final newline stays that way.
    pub fn insert(&mut self, at: usize, text: &str) {
        let usual = self.all.iter().find(|line| !line.end.is_empty());
        let end = usual.map_or(LF, |line| line.end);
        let mut line = Line::new(text.as_bytes(), end);
        if at == self.all.len()
            && let Some(last) = self.all.last_mut()
        {
            if last.end.is_empty() {
                (last.end, line.end) = (end, b"");
            }
            // Without an empty line, the new one would continue the last value.
            if last.is_open {
                last.continue_with(b"", last.end);
            }
        }
        self.all.insert(at, line);
    }
}

impl Line {
    fn new(part: &[u8], end: &'static [u8]) -> Line {
        let is_open = !is_comment(part) && ends_in_escape(part);
        Line {
            saved: part.to_vec(),
            end,
            text: part[..part.len() - usize::from(is_open)].to_vec(),
            is_open,
        }
    }

    fn continue_with(&mut self, part: &[u8], end: &'static [u8]) {
        // Only a logical line that has no text yet can still become a comment.
        let is_comment = is_comment(part) && skip_blanks(&self.text).is_empty();
        self.is_open = !is_comment && ends_in_escape(part);
        self.saved.extend([self.end, part].concat());
        self.end = end;
        let part = skip_blanks(part);
        self.text
            .extend(&part[..part.len() - usize::from(self.is_open)]);
    }

    pub fn entry(&self, syntax: KeySyntax) -> Option<Entry<'_>> {
        syntax.entry(&self.text)
    }

    /// Replaces the value and keeps the blanks around it. Continuation lines are joined.
    pub fn set_value(&mut self, syntax: KeySyntax, value: &[u8]) {
        let Some(entry) = self.entry(syntax) else {
            return;
        };
        let indent = self.text.len() - skip_blanks(&self.text).len();
        let from = indent + entry.key.len() + entry.separator.len();
        let (before, after) = (&self.text[..from], &self.text[from + entry.value.len()..]);
        // Blanks alone do not separate a value such as `::1`.
        let needs_equals = skip_blanks(entry.separator).is_empty()
            && (entry.separator.is_empty() || matches!(value, [b'=' | b':', ..]));
        let equals: &[u8] = if needs_equals { b"=" } else { b"" };
        *self = Line::new(&[before, equals, value, after].concat(), self.end);
    }
}
