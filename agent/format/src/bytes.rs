//! The byte-level encoder and decoder. Numbers use bincode's variable-length form (one byte up to
//! 250), and lengths precede their data.

use crate::RecordError;
use bincode::config::{Configuration, standard};
use bincode::error::DecodeError;
use ha_core::base::version::{RecordVersion, VersionRange};

/// Little-endian, variable-length integers.
const LAYOUT: Configuration = standard();

pub struct Encoder {
    bytes: Vec<u8>,
    version: RecordVersion,
    refused: Option<RecordError>,
}

impl Encoder {
    pub(crate) fn at(version: RecordVersion) -> Encoder {
        Encoder {
            bytes: Vec::with_capacity(128),
            version,
            refused: None,
        }
    }

    /// # Errors
    /// A value was written that does not exist at this version.
    pub(crate) fn done(self) -> Result<Vec<u8>, RecordError> {
        self.refused.map_or(Ok(self.bytes), Err)
    }

    pub const fn version(&self) -> RecordVersion {
        self.version
    }

    /// Runs `write` at another version.
    pub(crate) fn within(&mut self, version: RecordVersion, write: impl FnOnce(&mut Encoder)) {
        let before = std::mem::replace(&mut self.version, version);
        write(self);
        self.version = before;
    }

    /// Fails the encoding if its version is older than `since`.
    #[allow(dead_code, reason = "unused until a second version exists")]
    pub(crate) fn needs(&mut self, since: u32, what: &'static str) {
        let needs = RecordVersion(since);
        if self.version < needs && self.refused.is_none() {
            self.refused = Some(RecordError::NotYet {
                what,
                needs,
                at: self.version,
            });
        }
    }

    #[inline]
    pub(crate) fn byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    #[inline]
    pub(crate) fn number(&mut self, number: u64) {
        // Writing to memory cannot fail.
        bincode::encode_into_std_write(number, &mut self.bytes, LAYOUT).ok();
    }
}

/// Reads the bytes of one record, within the versions that this agent supports.
pub struct Decoder<'a> {
    rest: &'a [u8],
    version: RecordVersion,
    record_versions: VersionRange,
}

impl<'a> Decoder<'a> {
    pub(crate) const fn of(bytes: &'a [u8], supported: VersionRange) -> Decoder<'a> {
        Decoder {
            rest: bytes,
            version: RecordVersion(0),
            record_versions: supported,
        }
    }

    pub const fn version(&self) -> RecordVersion {
        self.version
    }

    /// Reads the version of what follows.
    ///
    /// # Errors
    /// The version is 0 or newer than supported. Versions below the supported range are still read.
    pub(crate) fn begin(&mut self) -> Result<RecordVersion, RecordError> {
        let found = RecordVersion(u32::try_from(self.number()?).unwrap_or(u32::MAX));
        if found > self.record_versions.max {
            return Err(RecordError::Newer {
                found,
                record_versions: self.record_versions,
            });
        }
        if found == RecordVersion(0) {
            return Err(RecordError::Malformed("invalid version 0"));
        }
        self.version = found;
        Ok(found)
    }

    /// Reads a nested value that starts with its own version.
    pub(crate) fn within<T>(
        &mut self,
        read: impl FnOnce(&mut Decoder<'a>, RecordVersion) -> Result<T, RecordError>,
    ) -> Result<T, RecordError> {
        let before = self.version;
        let version = self.begin()?;
        let read = read(self, version);
        self.version = before;
        read
    }

    /// # Errors
    /// Bytes remain unread.
    pub(crate) const fn end(&self) -> Result<(), RecordError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(RecordError::Malformed("trailing bytes"))
        }
    }

    /// Fails if the record's version is older than `since`.
    #[allow(dead_code, reason = "unused until a second version exists")]
    pub(crate) fn needs(&self, since: u32) -> Result<(), RecordError> {
        if self.version.0 < since {
            Err(RecordError::Malformed(
                "content is newer than the record's version",
            ))
        } else {
            Ok(())
        }
    }

    pub(crate) fn byte(&mut self) -> Result<u8, RecordError> {
        let (first, rest) = self.rest.split_first().ok_or(RecordError::CUT)?;
        self.rest = rest;
        Ok(*first)
    }

    pub(crate) fn raw(&mut self, length: usize) -> Result<&'a [u8], RecordError> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(RecordError::CUT)?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(RecordError::CUT)?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads a number, which must be in its shortest form.
    #[inline]
    pub(crate) fn number(&mut self) -> Result<u64, RecordError> {
        let (number, used): (u64, usize) =
            bincode::decode_from_slice(self.rest, LAYOUT).map_err(|e| match e {
                DecodeError::UnexpectedEnd { .. } => RecordError::CUT,
                _ => RecordError::Malformed("number exceeds 64 bits"),
            })?;
        if used != length_of(number) {
            return Err(RecordError::Malformed("number is not in its shortest form"));
        }
        self.rest = &self.rest[used..];
        Ok(number)
    }

    /// Reads a length, which must not exceed the remaining bytes.
    pub(crate) fn length(&mut self) -> Result<usize, RecordError> {
        let length = usize::try_from(self.number()?).unwrap_or(usize::MAX);
        if length > self.rest.len() {
            return Err(RecordError::CUT);
        }
        Ok(length)
    }
}

/// The encoded size of a number.
const fn length_of(number: u64) -> usize {
    match number {
        0..=250 => 1,
        251..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::version::CURRENT;

    #[test]
    fn a_number_has_one_form_and_64_bits() {
        for number in [
            0,
            1,
            250,
            251,
            0xffff,
            0x1_0000,
            0xffff_ffff,
            1 << 32,
            u64::MAX,
        ] {
            let mut out = Encoder::at(RecordVersion(1));
            out.number(number);
            let bytes = out.done().unwrap();
            assert_eq!(Decoder::of(&bytes, CURRENT).number(), Ok(number));
        }
        let longer = [
            &[251, 250, 0][..],
            &[252, 1, 0, 0, 0],
            &[253, 1, 0, 0, 0, 0, 0, 0, 0],
        ];
        let more_bits = [&[254; 17][..], &[255]];
        let cut = [&[251, 0][..], &[253, 0, 0, 0, 1], &[]];
        for wrong in longer.into_iter().chain(more_bits).chain(cut) {
            assert!(Decoder::of(wrong, CURRENT).number().is_err(), "{wrong:?}");
        }
    }
}
