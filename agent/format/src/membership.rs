//! Raft membership.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use crate::vote::LogId;
use ha_core::base::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Two sets during joint consensus.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The address of each node, including learners.
    pub nodes: BTreeMap<NodeId, String>,
}

/// A membership and the entry that established it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipRecord {
    pub at: Option<LogId>,
    pub membership: Membership,
}

structs! {
    Membership { voters: Vec<BTreeSet<NodeId>>, nodes: BTreeMap<NodeId, String> }
    MembershipRecord { at: Option<LogId>, membership: Membership }
}
