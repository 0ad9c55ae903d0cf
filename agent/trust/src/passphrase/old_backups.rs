//! The ways in which earlier releases read a passphrase. Only a restore uses them.

use ha_os::text::{Encoding, ReadError};
use zeroize::Zeroizing;

/// Decodes a passphrase file. Releases 0.3 to 0.7 took it for UTF-16 without a byte order mark if
/// most of its first 32 units had a zero in the same half.
pub(super) fn decode(saved: &[u8]) -> Result<Vec<u8>, ReadError> {
    let units = saved[..saved.len().min(64)].as_chunks::<2>().0;
    let (encoding, mark) = match Encoding::detect(saved) {
        (_, 0) if is_mostly_zero(units, 1) => (Encoding::Utf16Le, 0),
        (_, 0) if is_mostly_zero(units, 0) => (Encoding::Utf16Be, 0),
        marked => marked,
    };
    encoding.decode(&saved[mark..])
}

fn is_mostly_zero(units: &[[u8; 2]], half: usize) -> bool {
    let zero = units.iter().filter(|u| u[half] == 0 && u[1 - half] != 0);
    zero.count() * 2 > units.len()
}

/// Returns `passphrase`, followed by what releases up to 0.2 may have used in its place: they took
/// a file's first line without decoding it, and `HA_PASSPHRASE` with its line ending.
pub fn spellings(passphrase: &str) -> Zeroizing<Vec<String>> {
    let mut all = Zeroizing::new(Vec::new());
    for end in ["", "\n", "\r\n", "\r"] {
        let line = Zeroizing::new(format!("{passphrase}{end}"));
        all.extend([line.to_string(), format!("\u{feff}{}", *line)]);
        for encoding in [Encoding::Utf16Le, Encoding::Utf16Be] {
            let saved = Zeroizing::new(encoding.encode(line.as_bytes()));
            let undecoded = str::from_utf8(&saved).unwrap_or_default();
            all.extend(undecoded.lines().next().map(str::to_owned));
        }
    }
    all
}
