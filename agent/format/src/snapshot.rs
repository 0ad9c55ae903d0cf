//! The header of a snapshot. The state is a separate record.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use crate::membership::MembershipRecord;
use crate::vote::LogId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The last entry that the snapshot includes.
    pub last: Option<LogId>,
    /// The membership at that entry.
    pub membership: MembershipRecord,
}

structs! {
    Header { last: Option<LogId>, membership: MembershipRecord }
}
