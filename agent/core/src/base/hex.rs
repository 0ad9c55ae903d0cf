//! Hexadecimal encoding of bytes.

use std::fmt::Write as _;

/// Encodes each byte as two lower-case digits.
pub fn encode(bytes: &[u8]) -> String {
    // A buffer that grows would leave copies of a secret in freed memory.
    let text = String::with_capacity(bytes.len() * 2);
    bytes.iter().fold(text, |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Decodes pairs of digits, ignoring whitespace.
pub fn read(digits: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = digits
        .chars()
        .filter(|c| !c.is_ascii_whitespace())
        .map(|c| c.to_digit(16).and_then(|d| u8::try_from(d).ok()))
        .collect::<Option<_>>()?;
    let pairs = digits.chunks_exact(2);
    if !pairs.remainder().is_empty() {
        return None;
    }
    Some(pairs.map(|pair| pair[0] << 4 | pair[1]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_round_trip_through_hex() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(read(&encode(&all)), Some(all));
        assert_eq!(read("DE ad\nbe EF"), Some(vec![0xde, 0xad, 0xbe, 0xef]));
        assert_eq!(read(""), Some(vec![]));
        for wrong in ["a", "abc", "0x00", "zz", "ä1"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
