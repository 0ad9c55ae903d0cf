//! Raft messages between nodes.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::entry::Entry;
use crate::form::Codec;
use crate::snapshot::Header;
use crate::vote::{LogId, Vote};
use ha_core::base::id::NodeId;

/// Raft's AppendEntries. Without entries, it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The leader's vote.
    pub vote: Vote,
    /// The entry that precedes `entries`.
    pub previous: Option<LogId>,
    /// The leader's commit position.
    pub committed: Option<LogId>,
    /// Each has its own record version.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendAnswer {
    Success,
    /// The follower has the entries up to this one.
    Partial(Option<LogId>),
    /// The follower's log does not contain `previous`.
    Conflict,
    /// The follower knows a later leader or candidate.
    HigherVote(Vote),
}

/// A vote or pre-vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    pub vote: Vote,
    /// The candidate's last entry.
    pub last: Option<LogId>,
    /// Whether the leader is transferring leadership to the candidate.
    pub transfer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteAnswer {
    /// The responder's vote after the request.
    pub vote: Vote,
    pub granted: bool,
    /// The responder's last entry.
    pub last: Option<LogId>,
}

/// Asks a node to take over leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The leader's vote.
    pub from: Vote,
    pub to: NodeId,
    /// The last entry, which the target must have.
    pub last: Option<LogId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferAnswer {
    Begun,
    /// The target knows another leader.
    VoteChanged {
        /// The sender's vote.
        expected: Vote,
        /// The target's vote.
        actual: Vote,
    },
    /// The target has not flushed the last entry to disk.
    LogNotFlushed {
        expected: Option<LogId>,
        actual: Option<LogId>,
    },
}

/// The full state for a node that is far behind. It is sent in unframed chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The leader's vote.
    pub vote: Vote,
    pub header: Header,
    /// The encoded state, at the active version.
    pub state: Vec<u8>,
}

/// The snapshot was installed, or came from an earlier leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotAnswer {
    /// The responder's vote.
    pub vote: Vote,
}

structs! {
    Append { vote: Vote, previous: Option<LogId>, committed: Option<LogId>, entries: Vec<Entry> }
    VoteRequest { vote: Vote, last: Option<LogId>, transfer: bool }
    VoteAnswer { vote: Vote, granted: bool, last: Option<LogId> }
    Transfer { from: Vote, to: NodeId, last: Option<LogId> }
    Snapshot { vote: Vote, header: Header, state: Vec<u8> }
    SnapshotAnswer { vote: Vote }
}

enums! {
    AppendAnswer {
        0 => Success,
        1 => Partial(upto: Option<LogId>),
        2 => Conflict,
        3 => HigherVote(vote: Vote),
    }
    TransferAnswer {
        0 => Begun,
        1 => VoteChanged { expected: Vote, actual: Vote },
        2 => LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
    }
}
