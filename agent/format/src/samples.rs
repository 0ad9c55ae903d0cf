//! Sample values of every record and variant, for the golden files and as fuzzing seeds.
//!
//! Their strings are part of the golden files and must stay byte for byte.

mod carry_over;
mod consensus;
mod model;

use crate::{Record, RecordError, decode, decode_message, encode, encode_message};
use ha_core::base::version::{CURRENT, RecordVersion};
use std::fmt::Debug;

type Compare = Box<dyn Fn(&[u8]) -> Result<bool, RecordError>>;

/// One value and its encoding.
pub struct Sample {
    /// The name of the record type.
    pub record: &'static str,
    /// Unique within the record type.
    pub name: String,
    /// Whether it is a peer message.
    pub is_message: bool,
    pub bytes: Vec<u8>,
    /// Decodes bytes and returns whether they equal this value.
    pub reads: Compare,
}

/// Returns all samples, encoded at version `at`.
///
/// # Errors
/// A sample does not exist at that version.
pub fn all(at: RecordVersion) -> Result<Vec<Sample>, RecordError> {
    let mut samples = Samples {
        at,
        made: Vec::new(),
    };
    consensus::entries(&mut samples)?;
    consensus::messages(&mut samples)?;
    consensus::kept(&mut samples)?;
    carry_over::lists(&mut samples)?;
    Ok(samples.made)
}

struct Samples {
    at: RecordVersion,
    made: Vec<Sample>,
}

impl Samples {
    fn record<T>(&mut self, record: &'static str, name: &str, value: T) -> Result<(), RecordError>
    where
        T: Record + PartialEq + Debug + 'static,
    {
        self.made.push(Sample {
            record,
            name: name.to_owned(),
            is_message: false,
            bytes: encode(self.at, &value)?,
            reads: Box::new(move |bytes| Ok(decode::<T>(CURRENT, bytes)? == value)),
        });
        Ok(())
    }

    fn message<T>(&mut self, record: &'static str, name: &str, value: T) -> Result<(), RecordError>
    where
        T: Record + PartialEq + Debug + 'static,
    {
        let record_versions = ha_core::base::version::VersionRange {
            min: RecordVersion(1),
            max: self.at,
        };
        self.made.push(Sample {
            record,
            name: name.to_owned(),
            is_message: true,
            bytes: encode_message(self.at, record_versions, &value)?,
            reads: Box::new(move |bytes| Ok(decode_message::<T>(CURRENT, bytes)? == value)),
        });
        Ok(())
    }
}
