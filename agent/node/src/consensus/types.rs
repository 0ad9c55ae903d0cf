//! Binds openraft's type parameters.

use ha_core::base::id::NodeId;
use ha_core::base::version::RecordVersion;
use ha_core::state::command::{CommandResult, StampedCommand};
use openraft::RaftTypeConfig;
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft_rt::AsyncRuntime;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// Provides tasks, timers and random numbers: tokio in production, the simulator in simulations.
pub trait Runtime: AsyncRuntime + Send + Sync {}
impl<R: AsyncRuntime + Send + Sync> Runtime for R {}

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied(pub CommandResult);

/// A proposed command. Every node encodes it at the version that was active on the proposer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub version: RecordVersion,
    pub stamped: Arc<StampedCommand>,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stamped.fmt(f)
    }
}

/// Openraft's type configuration for a runtime.
pub struct Types<R>(PhantomData<fn() -> R>);

impl<R: Runtime> RaftTypeConfig for Types<R> {
    type D = Proposal;
    type R = Applied;
    type NodeId = NodeId;
    type Node = openraft::BasicNode;
    type Term = u64;
    /// One leader per term, so that the term can be the epoch.
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = openraft::Membership<NodeId, openraft::BasicNode>;
    type MembershipEdit = openraft::ChangeMembers<NodeId, openraft::BasicNode>;
    type Payload = openraft::EntryPayload<Proposal, Self::Membership>;
    type Entry = openraft::impls::Entry<
        <Self::LeaderId as openraft::vote::RaftLeaderId>::Committed,
        Self::Payload,
    >;
    type AsyncRuntime = R;
    type Responder<T>
        = openraft::impls::ProgressResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

// Not derived, because that would require the same traits of the runtime.
impl<R> Clone for Types<R> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<R> Copy for Types<R> {}
impl<R> Default for Types<R> {
    fn default() -> Self {
        Types(PhantomData)
    }
}
impl<R> fmt::Debug for Types<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}
impl<R> PartialEq for Types<R> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl<R> Eq for Types<R> {}
impl<R> PartialOrd for Types<R> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<R> Ord for Types<R> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

pub type Entry<R> = EntryOf<Types<R>>;
/// The term and index of an entry.
pub type LogId<R> = LogIdOf<Types<R>>;
/// A vote, with its term.
pub type Vote<R> = VoteOf<Types<R>>;
/// A membership and the entry that introduced it.
pub type Membership<R> = StoredMembershipOf<Types<R>>;
/// The last entry and the membership of a snapshot.
pub type SnapshotMeta<R> = SnapshotMetaOf<Types<R>>;
/// A snapshot's metadata and bytes.
pub type Snapshot<R> = SnapshotOf<Types<R>, Vec<u8>>;
