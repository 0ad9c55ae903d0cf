//! Reads the text files that people save, in the encodings that their editors and shells write.
//!
//! UTF-8 and UTF-16 with a byte order mark give the same text as plain UTF-8. Line endings are left
//! to the parsers, because they are data in a TOML string and in a file that a hook writes back.

use encoding_rs::{UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::{error, fmt};

/// The encoding of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8 or another superset of ASCII.
    Bytes,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Returns the encoding that the byte order mark states, and the length of the mark.
    pub fn detect(bytes: &[u8]) -> (Encoding, usize) {
        match encoding_rs::Encoding::for_bom(bytes) {
            Some((marked, length)) if marked == UTF_16LE => (Encoding::Utf16Le, length),
            Some((marked, length)) if marked == UTF_16BE => (Encoding::Utf16Be, length),
            other => (Encoding::Bytes, other.map_or(0, |(_, length)| length)),
        }
    }

    /// Converts UTF-16 to UTF-8, and passes other bytes through.
    ///
    /// # Errors
    /// The bytes are not valid UTF-16.
    pub fn decode(self, bytes: &[u8]) -> Result<Vec<u8>, ReadError> {
        let utf16 = match self {
            Encoding::Bytes => return Ok(bytes.to_vec()),
            Encoding::Utf16Le => UTF_16LE,
            Encoding::Utf16Be => UTF_16BE,
        };
        let text = utf16.decode_without_bom_handling_and_without_replacement(bytes);
        let text = text.ok_or_else(|| ReadError::encoding(0, "invalid UTF-16"))?;
        Ok(text.into_owned().into_bytes())
    }

    /// Reverses [`Encoding::decode`]. `encoding_rs` cannot write UTF-16.
    pub fn encode(self, text: &[u8]) -> Vec<u8> {
        let bytes = match self {
            Encoding::Bytes => return text.to_vec(),
            Encoding::Utf16Le => u16::to_le_bytes,
            Encoding::Utf16Be => u16::to_be_bytes,
        };
        let text = String::from_utf8_lossy(text);
        text.encode_utf16().flat_map(bytes).collect()
    }
}

/// Why a file gives no text. The caller adds the file's name.
#[derive(Debug)]
pub enum ReadError {
    Io(io::Error),
    Content {
        /// Counted from 1; 0 for the whole file.
        line: usize,
        found: String,
        remedy: &'static str,
    },
}

impl ReadError {
    fn encoding(line: usize, found: &str) -> ReadError {
        ReadError::Content {
            line,
            found: found.to_owned(),
            remedy: "save the file as UTF-8",
        }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => error.fmt(f),
            ReadError::Content {
                line,
                found,
                remedy,
            } => {
                if *line > 0 {
                    write!(f, "line {line}: ")?;
                }
                write!(f, "found {found}; {remedy}")
            }
        }
    }
}

impl error::Error for ReadError {}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> ReadError {
        ReadError::Io(error)
    }
}

/// Reads a file of at most `max` bytes, counted in UTF-8.
///
/// # Errors
/// The file is unreadable or too large, or its encoding is ambiguous.
pub fn read(path: &Path, max: usize) -> Result<String, ReadError> {
    utf8(read_bytes(File::open(path)?, max)?)
}

/// Opens a file, or standard input for `-`.
///
/// # Errors
/// The file cannot be opened.
pub fn open_argument(path: &Path) -> io::Result<Box<dyn Read>> {
    Ok(match path.as_os_str() == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    })
}

/// Like [`read`], but also accepts a code page, for formats whose comments may use one.
///
/// # Errors
/// The source is unreadable, too large, or UTF-16 that is invalid or has no byte order mark.
pub fn read_bytes(source: impl Read, max: usize) -> Result<Vec<u8>, ReadError> {
    let text = decode(&read_saved(source, max)?)?;
    if text.len() > max {
        return Err(too_large(max));
    }
    Ok(text)
}

/// Removes the byte order mark, and converts UTF-16 to UTF-8.
///
/// # Errors
/// The text is UTF-16 that is invalid or has no byte order mark.
pub fn decode(saved: &[u8]) -> Result<Vec<u8>, ReadError> {
    refuse_unmarked_utf16(saved)?;
    let (encoding, mark) = Encoding::detect(saved);
    encoding.decode(&saved[mark..])
}

/// Such a file can be valid UTF-8, so a parser would only complain about its first character.
fn refuse_unmarked_utf16(start: &[u8]) -> Result<(), ReadError> {
    if matches!(start, [1..=255, 0, ..] | [0, 1..=255, ..]) {
        let found = "zero bytes, as in UTF-16 without a byte order mark";
        return Err(ReadError::encoding(1, found));
    }
    Ok(())
}

/// Reads the undecoded bytes of a text that has at most `max` bytes in UTF-8.
///
/// # Errors
/// The source is unreadable or too large in any encoding.
pub fn read_saved(source: impl Read, max: usize) -> Result<Vec<u8>, ReadError> {
    // UTF-16 doubles the size, and a mark adds up to 3 bytes. One more detects an endless source.
    let (mut saved, limit) = (Vec::new(), 2 * max as u64 + 4);
    if source.take(limit).read_to_end(&mut saved)? as u64 == limit {
        return Err(too_large(max));
    }
    Ok(saved)
}

/// Reads a log of any length, and holds only one line in memory.
pub struct LineReader {
    source: Box<dyn BufRead>,
    /// The limit for one line, in bytes of UTF-8.
    line_max: usize,
    number: usize,
}

impl LineReader {
    /// # Errors
    /// The source is unreadable, or is UTF-16 without a byte order mark.
    pub fn new(source: impl Read + 'static, line_max: usize) -> Result<LineReader, ReadError> {
        let mut decoder = DecodeReaderBytesBuilder::new();
        let mut source = BufReader::new(decoder.strip_bom(true).build(source));
        refuse_unmarked_utf16(source.fill_buf()?)?;
        Ok(LineReader {
            source: Box::new(source),
            line_max,
            number: 0,
        })
    }

    /// Returns the next line without its line feed. Invalid characters are replaced.
    ///
    /// # Errors
    /// The source is unreadable, or the line is too long.
    pub fn next_line(&mut self) -> Result<Option<String>, ReadError> {
        self.number += 1;
        let mut source = (&mut self.source).take(self.line_max as u64 + 1);
        let mut line = Vec::new();
        if source.read_until(b'\n', &mut line)? > self.line_max {
            return Err(ReadError::Content {
                line: self.number,
                found: format!("more than {} bytes in one line", self.line_max),
                remedy: "check the path: no log has such a line",
            });
        }
        let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(&line));
        Ok((!line.is_empty()).then(|| text.into_owned()))
    }
}

/// Requires UTF-8. The code page of other text cannot be known.
///
/// # Errors
/// Names the first line that is not UTF-8. The text may be secret, so the error quotes none of it.
pub fn utf8(text: Vec<u8>) -> Result<String, ReadError> {
    String::from_utf8(text).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let found = "text that is not UTF-8, probably in a Windows code page such as 1252 (ANSI)";
        ReadError::encoding(before.split(|b| *b == b'\n').count(), found)
    })
}

/// Removes the byte order mark and the line ending that `$(cat FILE)` leaves in a one-line value.
pub fn trim_saved(value: &str) -> &str {
    let value = value.strip_prefix('\u{feff}').unwrap_or(value);
    let value = value.strip_suffix('\n').unwrap_or(value);
    value.strip_suffix('\r').unwrap_or(value)
}

fn too_large(max: usize) -> ReadError {
    ReadError::Content {
        line: 0,
        found: format!("more than {max} bytes"),
        remedy: "check the path: no file of this kind is that large",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(saved: &[u8], max: usize) -> Result<String, String> {
        let text = read_bytes(saved, max).and_then(utf8);
        text.map_err(|error| error.to_string())
    }

    #[test]
    fn marked_encodings_give_the_same_text_within_the_same_limit() {
        for saved in [
            &b"a\xc3\xa4\r\n"[..],
            b"\xef\xbb\xbfa\xc3\xa4\r\n",
            b"\xff\xfea\0\xe4\0\r\0\n\0",
            b"\xfe\xff\0a\0\xe4\0\r\0\n",
        ] {
            assert_eq!(text(saved, 5).as_deref(), Ok("aä\r\n"));
            assert!(text(saved, 4).unwrap_err().contains("more than 4 bytes"));
        }
        assert_eq!(text(b"", 5).as_deref(), Ok(""));
        assert!(read_bytes(io::repeat(b'a'), 5).is_err());
    }

    #[test]
    fn any_other_encoding_is_refused_with_its_cause() {
        for (saved, message) in [
            (&b"a\n# B\xfcro\n"[..], "line 2: found text that is not"),
            (b"a\0", "line 1: found zero bytes, as in UTF-16"),
            (b"\0a\0\n", "line 1: found zero bytes, as in UTF-16"),
            (b"\xff\xfea", "found invalid UTF-16"),
            (b"\xff\xfe\n\0\0\xd8a\0", "found invalid UTF-16"),
        ] {
            let error = text(saved, 100).unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }

    #[test]
    fn a_log_may_use_a_code_page_but_not_unmarked_utf16() {
        for saved in [&b"B\xfcro\n\nend"[..], b"\xef\xbb\xbfB\xfcro\n\nend"] {
            let mut reader = LineReader::new(saved, 16).unwrap();
            let lines = Vec::from_iter(std::iter::from_fn(|| reader.next_line().unwrap()));
            assert_eq!(lines, ["B\u{fffd}ro", "", "end"]);
        }
        let error = LineReader::new(&b"{\0}\0"[..], 16).err().unwrap();
        assert!(error.to_string().contains("without a byte order mark"));
    }

    #[test]
    fn a_log_has_any_length_but_its_lines_are_limited() {
        // In UTF-16, these characters have the bytes of a line feed across their borders.
        let line = "\u{100}\u{a0a}\u{100}🖨\r";
        let log = format!("\u{feff}{}", format!("{line}\n").repeat(20));
        for encoding in [Encoding::Bytes, Encoding::Utf16Le, Encoding::Utf16Be] {
            let saved = io::Cursor::new(encoding.encode(log.as_bytes()));
            let mut reader = LineReader::new(saved.chain(io::repeat(b'a')), 16).unwrap();
            for _ in 0..20 {
                assert_eq!(reader.next_line().unwrap().unwrap(), line);
            }
            let error = reader.next_line().unwrap_err().to_string();
            assert!(error.starts_with("line 21: found more than 16"), "{error}");
        }
    }
}
