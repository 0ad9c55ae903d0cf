//! Hexadecimal encoding of bytes.

/// Encodes each byte as two lower-case digits.
pub fn encode(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Decodes pairs of digits, ignoring whitespace.
pub fn read(digits: &str) -> Option<Vec<u8>> {
    hex::decode(String::from_iter(digits.split_ascii_whitespace())).ok()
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
