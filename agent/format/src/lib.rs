//! The versioned binary format of everything that is stored on disk or sent to peers.
//!
//! ```text
//! record  = version, kind, content
//! message = version, kind, the sender's supported versions, content
//! ```
//!
//! [`encode`] writes at a given version: the cluster's active version for stored records, and the
//! lower of both nodes' versions for messages. [`decode`] reads every version up to the newest
//! supported one, and rejects trailing bytes. Each layout is defined once (see `form`), checked
//! against the model by the compiler, and pinned by golden files.

#![forbid(unsafe_code)]

mod bytes;
#[macro_use]
mod form;
mod carry_over;
mod parts;

pub mod backup;
pub mod entry;
pub mod lease;
pub mod membership;
pub mod peer;
#[cfg(feature = "samples")]
pub mod samples;
pub mod snapshot;
pub mod vote;

use bytes::{Decoder, Encoder};
use form::Codec;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::state::command::StampedCommand;
use ha_core::state::{ClusterState, Facts};
use std::io;
use thiserror::Error;

/// The maximum record size in bytes. The largest sticky session table
/// ([`ha_core::model::BINDINGS_LIMIT`]) takes 258 MiB; the rest is for the configuration history.
pub const RECORD_MAX: usize = 384 << 20;

/// The maximum size of a log entry in bytes: half of the limit for a peer message.
pub const ENTRY_MAX: usize = 4 << 20;

/// A top-level value, which is written with a version and a kind.
pub trait Record: Codec {
    /// Identifies the record type. Never reused.
    const KIND: u8;
}

macro_rules! kinds {
    ($($number:literal => $name:ty),* $(,)?) => {$(
        impl Record for $name {
            const KIND: u8 = $number;
        }
    )*};
}

kinds! {
    1 => entry::Entry,
    2 => vote::Vote,
    3 => Option<vote::LogId>,
    4 => snapshot::Header,
    5 => ClusterState,
    6 => backup::Backup,
    7 => StampedCommand,
    8 => Facts,
    16 => peer::Append,
    17 => peer::AppendAnswer,
    18 => peer::VoteRequest,
    19 => peer::VoteAnswer,
    20 => peer::Transfer,
    21 => peer::TransferAnswer,
    22 => peer::Snapshot,
    23 => peer::SnapshotAnswer,
    24 => ha_core::control::lease::Lease,
    25 => lease::LeaseAnswer,
    26 => lease::Released,
    // A survivor's local change, and the revision on which it was made.
    27 => (StampedCommand, u64),
    28 => ha_core::control::carry_over::CarriedList,
    29 => ha_core::control::carry_over::ListReply,
    30 => ha_core::routing::jobs::JobQuery,
    31 => ha_core::routing::jobs::JobCount,
    32 => ha_core::control::cut_jobs::JobList,
    33 => ha_core::control::local_changes::SavedChanges,
    34 => ha_core::control::controller::SharedEvidence,
}

/// Why a record cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    /// A newer release wrote the record.
    #[error(
        "the record has format version {found}, but this ha-agent supports {record_versions}. Install a release on this node that supports version {found}"
    )]
    Newer {
        found: RecordVersion,
        record_versions: VersionRange,
    },
    /// The sender of a message runs a release that this node cannot work with.
    #[error("the peer supports only {0}: upgrade ha-agent on that node")]
    OlderPeer(VersionRange),
    /// The bytes are corrupt, or are not a record.
    #[error("malformed record: {0}")]
    Malformed(&'static str),
    /// The record could not be read back, so the data that it would replace must be kept.
    #[error(
        "the record has {0} bytes, more than the limit of {RECORD_MAX}: reduce sticky_sessions_max"
    )]
    TooLarge(usize),
    /// A value does not exist at the version being written.
    #[error(
        "{what} needs version {needs}, but this cluster writes version {at}: upgrade ha-agent on every node; the version is raised automatically a minute after the last upgrade"
    )]
    NotYet {
        /// The field or variant.
        what: &'static str,
        needs: RecordVersion,
        at: RecordVersion,
    },
}

impl RecordError {
    pub(crate) const CUT: RecordError = RecordError::Malformed("unexpected end of data");

    /// Returns the record error that an I/O error wraps, if any.
    pub fn within(error: &io::Error) -> Option<&RecordError> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<RecordError> for io::Error {
    fn from(e: RecordError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, e)
    }
}

/// Encodes a record at version `at`.
///
/// # Errors
/// A value does not exist at that version, or the record is too large.
pub fn encode<T: Record>(at: RecordVersion, record: &T) -> Result<Vec<u8>, RecordError> {
    let mut out = start_encoding::<T>(at);
    record.write(&mut out);
    let bytes = out.done()?;
    if bytes.len() > RECORD_MAX {
        return Err(RecordError::TooLarge(bytes.len()));
    }
    Ok(bytes)
}

/// Decodes a record of any version up to `supported.max`.
///
/// # Errors
/// The record is newer, of another kind, or malformed.
pub fn decode<T: Record>(supported: VersionRange, bytes: &[u8]) -> Result<T, RecordError> {
    let mut from = start_decoding::<T>(supported, bytes)?;
    let record = T::read(&mut from)?;
    from.end()?;
    Ok(record)
}

/// Encodes a peer message, including the versions that the sender supports.
///
/// # Errors
/// As for [`encode`].
pub fn encode_message<T: Record>(
    at: RecordVersion,
    own: VersionRange,
    message: &T,
) -> Result<Vec<u8>, RecordError> {
    let mut out = start_encoding::<T>(at);
    own.write(&mut out);
    message.write(&mut out);
    out.done()
}

/// Decodes a peer message. See [`sender_versions`] for the sender's versions.
///
/// # Errors
/// As for [`decode`].
pub fn decode_message<T: Record>(own: VersionRange, bytes: &[u8]) -> Result<T, RecordError> {
    let mut from = start_decoding::<T>(own, bytes)?;
    VersionRange::read(&mut from)?;
    let message = T::read(&mut from)?;
    from.end()?;
    Ok(message)
}

/// Returns the versions that a message's sender supports. The header is the same in every version,
/// so this works even if the message cannot be decoded.
pub fn sender_versions(message: &[u8]) -> Option<VersionRange> {
    let mut from = Decoder::of(message, ANY);
    from.begin().ok()?;
    from.byte().ok()?;
    VersionRange::read(&mut from)
        .ok()
        .filter(|s| s.min <= s.max)
}

/// Returns the version of a record or message, even an unsupported one.
pub fn version_of(bytes: &[u8]) -> Option<RecordVersion> {
    Decoder::of(bytes, ANY).begin().ok()
}

const ANY: VersionRange = VersionRange {
    min: RecordVersion(1),
    max: RecordVersion(u32::MAX),
};

fn start_encoding<T: Record>(at: RecordVersion) -> Encoder {
    let mut out = Encoder::at(at);
    at.write(&mut out);
    out.byte(T::KIND);
    out
}

fn start_decoding<T: Record>(
    supported: VersionRange,
    bytes: &[u8],
) -> Result<Decoder<'_>, RecordError> {
    if bytes.len() > RECORD_MAX {
        return Err(RecordError::TooLarge(bytes.len()));
    }
    let mut from = Decoder::of(bytes, supported);
    from.begin()?;
    if from.byte()? != T::KIND {
        return Err(RecordError::Malformed("unexpected record kind"));
    }
    Ok(from)
}

#[cfg(test)]
mod largest;
