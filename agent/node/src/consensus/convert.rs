//! Converts between openraft's types and records. An openraft upgrade changes this file, but not
//! the formats on disk or on the wire.

use super::types::{Proposal, Runtime, Types};
use ha_core::base::id::NodeId;
use ha_core::base::version::RecordVersion;
use ha_format::entry::{self, Payload};
use ha_format::membership::{self, MembershipRecord};
use ha_format::peer::{self, AppendAnswer, TransferAnswer};
use ha_format::{RecordError, snapshot, vote};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{BasicNode, EntryPayload};
use std::collections::{BTreeMap, BTreeSet};

/// An openraft type that has a record form.
pub trait RecordConvert: Sized {
    type Record: ha_format::Record;

    /// Converts to a record. A value without a version of its own is written at `at`.
    fn to_record(&self, at: RecordVersion) -> Self::Record;

    /// Converts from a record.
    ///
    /// # Errors
    /// The record is not a valid openraft value.
    fn from_record(record: Self::Record) -> Result<Self, RecordError>;
}

// The same types as in `Types`, but independent of the runtime.
type Vote = openraft::Vote<LeaderId<u64, NodeId>>;
type LogId = openraft::LogId<CommittedLeaderId<u64>>;
type Entry = openraft::Entry<CommittedLeaderId<u64>, EntryPayload<Proposal, Members>>;
type Members = openraft::Membership<NodeId, BasicNode>;
type StoredMembers = openraft::StoredMembership<CommittedLeaderId<u64>, Members>;
type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId<u64>, Members>;

fn log_id(id: &LogId) -> vote::LogId {
    let openraft::LogId {
        leader_id: CommittedLeaderId { term },
        index,
    } = *id;
    vote::LogId { term, index }
}

fn log_id_of(id: vote::LogId) -> LogId {
    let vote::LogId { term, index } = id;
    LogId::new(CommittedLeaderId { term }, index)
}

fn vote(given: &Vote) -> vote::Vote {
    let Vote {
        leader_id: LeaderId { term, voted_for },
        committed,
    } = *given;
    vote::Vote {
        term,
        node: voted_for,
        committed,
    }
}

fn vote_of(given: vote::Vote) -> Vote {
    let vote::Vote {
        term,
        node,
        committed,
    } = given;
    openraft::Vote {
        leader_id: LeaderId {
            term,
            voted_for: node,
        },
        committed,
    }
}

fn members(m: &Members) -> membership::Membership {
    membership::Membership {
        voters: m.get_joint_config().clone(),
        nodes: m
            .nodes()
            .map(|(id, BasicNode { addr })| (*id, addr.clone()))
            .collect(),
    }
}

fn members_of(record: membership::Membership) -> Result<Members, RecordError> {
    let membership::Membership { voters, nodes } = record;
    let nodes: BTreeMap<NodeId, BasicNode> = nodes
        .into_iter()
        .map(|(id, addr)| (id, BasicNode { addr }))
        .collect();
    // The membership is empty before the first entry.
    if voters.is_empty() && nodes.is_empty() {
        return Ok(Members::default());
    }
    let malformed = RecordError::Malformed("a membership without voters or their addresses");
    // Openraft accepts an empty set of voters, which can never form a quorum.
    if voters.iter().any(BTreeSet::is_empty) {
        return Err(malformed);
    }
    Members::new(voters, nodes).map_err(|_| malformed)
}

impl RecordConvert for Vote {
    type Record = vote::Vote;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        vote(self)
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        Ok(vote_of(record))
    }
}

impl RecordConvert for Option<LogId> {
    type Record = Option<vote::LogId>;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        self.as_ref().map(log_id)
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        Ok(record.map(log_id_of))
    }
}

/// A command keeps the version that its proposer gave it.
impl RecordConvert for Entry {
    type Record = entry::Entry;
    fn to_record(&self, at: RecordVersion) -> Self::Record {
        let (version, payload) = match &self.payload {
            EntryPayload::Blank => (at, Payload::Blank),
            EntryPayload::Normal(Proposal { version, stamped }) => {
                (*version, Payload::Command(stamped.clone()))
            }
            EntryPayload::Membership(m) => (at, Payload::Membership(members(m))),
        };
        entry::Entry {
            version,
            id: log_id(&self.log_id),
            payload,
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let entry::Entry {
            version,
            id,
            payload,
        } = record;
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(stamped) => EntryPayload::Normal(Proposal { version, stamped }),
            Payload::Membership(m) => EntryPayload::Membership(members_of(m)?),
        };
        Ok(Entry {
            log_id: log_id_of(id),
            payload,
        })
    }
}

impl RecordConvert for SnapshotMeta {
    type Record = snapshot::Header;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        let SnapshotMeta {
            last_log_id,
            last_membership,
        } = self;
        snapshot::Header {
            last: last_log_id.as_ref().map(log_id),
            membership: MembershipRecord {
                at: last_membership.log_id().as_ref().map(log_id),
                membership: members(last_membership.membership()),
            },
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let snapshot::Header {
            last,
            membership: MembershipRecord { at, membership },
        } = record;
        Ok(SnapshotMeta {
            last_log_id: last.map(log_id_of),
            last_membership: StoredMembers::new(at.map(log_id_of), members_of(membership)?),
        })
    }
}

impl<R: Runtime> RecordConvert for AppendEntriesRequest<Types<R>> {
    type Record = peer::Append;
    fn to_record(&self, at: RecordVersion) -> Self::Record {
        let AppendEntriesRequest {
            vote: by,
            prev_log_id,
            entries,
            leader_commit,
        } = self;
        peer::Append {
            vote: vote(by),
            previous: prev_log_id.as_ref().map(log_id),
            committed: leader_commit.as_ref().map(log_id),
            entries: entries.iter().map(|e| e.to_record(at)).collect(),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::Append {
            vote,
            previous,
            committed,
            entries,
        } = record;
        Ok(AppendEntriesRequest {
            vote: vote_of(vote),
            prev_log_id: previous.map(log_id_of),
            entries: entries
                .into_iter()
                .map(Entry::from_record)
                .collect::<Result<_, _>>()?,
            leader_commit: committed.map(log_id_of),
        })
    }
}

/// The reply to an append. Openraft's result also names an entry of the request, which is not sent.
#[derive(Clone, Copy, Debug)]
pub enum AppendResponse {
    Success,
    /// The follower has the entries up to this one.
    Partial(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl<R: Runtime> From<AppendResult<Types<R>>> for AppendResponse {
    fn from(result: AppendResult<Types<R>>) -> Self {
        match result {
            // A follower accepts all entries of a request or none.
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl RecordConvert for AppendResponse {
    type Record = AppendAnswer;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        match self {
            AppendResponse::Success => AppendAnswer::Success,
            AppendResponse::Partial(upto) => AppendAnswer::Partial(upto.as_ref().map(log_id)),
            AppendResponse::Conflict => AppendAnswer::Conflict,
            AppendResponse::HigherVote(higher) => AppendAnswer::HigherVote(vote(higher)),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        Ok(match record {
            AppendAnswer::Success => AppendResponse::Success,
            AppendAnswer::Partial(upto) => AppendResponse::Partial(upto.map(log_id_of)),
            AppendAnswer::Conflict => AppendResponse::Conflict,
            AppendAnswer::HigherVote(vote) => AppendResponse::HigherVote(vote_of(vote)),
        })
    }
}

impl<R: Runtime> RecordConvert for VoteRequest<Types<R>> {
    type Record = peer::VoteRequest;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        let VoteRequest {
            vote: asked,
            last_log_id,
            leadership_transfer_from,
        } = self;
        peer::VoteRequest {
            vote: vote(asked),
            last: last_log_id.as_ref().map(log_id),
            transfer: leadership_transfer_from.is_some(),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::VoteRequest {
            vote,
            last,
            transfer,
        } = record;
        // A transfer comes from the leader of the previous term. The record does not name that
        // node, so the receiver fills it in.
        let leader = Vote::new_committed(vote.term.saturating_sub(1), NodeId::default());
        Ok(VoteRequest {
            vote: vote_of(vote),
            last_log_id: last.map(log_id_of),
            leadership_transfer_from: transfer.then_some(leader),
        })
    }
}

impl<R: Runtime> RecordConvert for VoteResponse<Types<R>> {
    type Record = peer::VoteAnswer;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        let VoteResponse {
            vote: own,
            vote_granted,
            last_log_id,
        } = self;
        peer::VoteAnswer {
            vote: vote(own),
            granted: *vote_granted,
            last: last_log_id.as_ref().map(log_id),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::VoteAnswer {
            vote,
            granted,
            last,
        } = record;
        Ok(VoteResponse {
            vote: vote_of(vote),
            vote_granted: granted,
            last_log_id: last.map(log_id_of),
        })
    }
}

impl<R: Runtime> RecordConvert for TransferLeaderRequest<Types<R>> {
    type Record = peer::Transfer;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        peer::Transfer {
            from: vote(self.from_leader()),
            to: *self.to_node_id(),
            last: self.last_log_id().map(log_id),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::Transfer { from, to, last } = record;
        Ok(TransferLeaderRequest::new(
            vote_of(from),
            to,
            last.map(log_id_of),
        ))
    }
}

impl<R: Runtime> RecordConvert for TransferLeaderResponse<Types<R>> {
    type Record = TransferAnswer;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        match self {
            Ok(()) => TransferAnswer::Begun,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferAnswer::VoteChanged {
                    expected: vote(expected),
                    actual: vote(actual),
                }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferAnswer::LogNotFlushed {
                    expected: expected.as_ref().map(log_id),
                    actual: actual.as_ref().map(log_id),
                }
            }
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        Ok(match record {
            TransferAnswer::Begun => Ok(()),
            TransferAnswer::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged {
                    expected: vote_of(expected),
                    actual: vote_of(actual),
                })
            }
            TransferAnswer::LogNotFlushed { expected, actual } => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: expected.map(log_id_of),
                    actual: actual.map(log_id_of),
                })
            }
        })
    }
}

impl RecordConvert for (Vote, SnapshotMeta, Vec<u8>) {
    type Record = peer::Snapshot;
    fn to_record(&self, at: RecordVersion) -> Self::Record {
        peer::Snapshot {
            vote: vote(&self.0),
            header: self.1.to_record(at),
            state: self.2.clone(),
        }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::Snapshot {
            vote,
            header,
            state,
        } = record;
        Ok((vote_of(vote), SnapshotMeta::from_record(header)?, state))
    }
}

impl<R: Runtime> RecordConvert for SnapshotResponse<Types<R>> {
    type Record = peer::SnapshotAnswer;
    fn to_record(&self, _: RecordVersion) -> Self::Record {
        let SnapshotResponse { vote: own } = self;
        peer::SnapshotAnswer { vote: vote(own) }
    }
    fn from_record(record: Self::Record) -> Result<Self, RecordError> {
        let peer::SnapshotAnswer { vote } = record;
        Ok(SnapshotResponse {
            vote: vote_of(vote),
        })
    }
}

#[cfg(test)]
mod tests;
