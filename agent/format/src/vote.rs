//! Raft votes and log positions.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::NodeId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    /// The candidate or leader; nil before the first vote.
    pub node: NodeId,
    /// Whether a majority granted the vote, making `node` the leader.
    pub committed: bool,
}

/// The position of a log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// The term of the leader that created the entry.
    pub term: u64,
    pub index: u64,
}

structs! {
    Vote { term: u64, node: NodeId, committed: bool }
    LogId { term: u64, index: u64 }
}
