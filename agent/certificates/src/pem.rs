//! Finds the blocks of a PEM file.
//!
//! The parser of rustls silently skips a block that does not start its line. Joined files have such
//! blocks if a part has a byte order mark or lacks the final newline.

use crate::error::FileError;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};

pub(crate) const CERTIFICATE: &str = "CERTIFICATE";
pub(crate) const PRIVATE_KEY: &str = "PRIVATE KEY";
pub(crate) const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// Decodes as leniently as rustls does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(crate) struct Block {
    pub(crate) label: &'static str,
    /// Characters of the Base64 alphabet, without white space.
    pub(crate) body: Result<String, FileError>,
}

pub(crate) fn decode(body: &str) -> Option<Vec<u8>> {
    BASE64.decode(body.trim_end_matches('=')).ok()
}

/// The body stays on one line, as in stored configurations, so that their diff shows no change.
pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    let body = BASE64.encode(der);
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

pub(crate) fn blocks(file: &[u8], labels: &[&'static str]) -> Vec<Block> {
    // PEM is ASCII, so this also decodes the UTF-16 that `>>` in Windows PowerShell appends.
    // `copy` in cmd.exe ends a joined file with Ctrl+Z.
    let text = String::from_utf8_lossy(file).replace(['\0', '\x1a', '\u{feff}', '\u{fffd}'], "");
    let parts = text.split("-----BEGIN ");
    let mut found = Vec::new();
    let mut is_comment = false;
    for (index, (before, part)) in parts.clone().zip(parts.skip(1)).enumerate() {
        // A CA that is commented out must stay untrusted. Without a line break, `before` continues
        // the line of the previous block.
        let line = before.rsplit_once(['\n', '\r']).map(|(_, line)| line);
        if let Some(line) = line.or((index == 0).then_some(before)).map(str::trim) {
            let is_end = line.starts_with("-----END ") && line.ends_with("-----");
            is_comment = !line.is_empty() && !is_end;
        }
        let (name, rest) = part.split_once("-----").unwrap_or((part, ""));
        if !is_comment && let Some(&label) = labels.iter().find(|label| **label == name.trim()) {
            let body = body(label, rest);
            found.push(Block { label, body });
        }
    }
    found
}

fn body(label: &'static str, rest: &str) -> Result<String, FileError> {
    let end = format!("-----END {label}-----");
    let (body, _) = rest.split_once(&end).ok_or(FileError::Truncated(label))?;
    if label == ENCRYPTED_KEY || body.contains("DEK-Info:") {
        return Err(FileError::Encrypted);
    }
    let body: String = body.split_whitespace().collect();
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    if body.is_empty() || !body.chars().all(is_base64) {
        return Err(FileError::DamagedText(label));
    }
    Ok(body)
}

/// Decodes the first `CERTIFICATE` block. The web UI's script and `certutil -encode` give this
/// label to any binary file.
pub(crate) fn wrapped_file(file: &[u8]) -> Option<Vec<u8>> {
    let block = blocks(file, &[CERTIFICATE]).into_iter().next()?;
    decode(&block.body.ok()?)
}
