//! Handles Raft and lease requests from peers, including the guard on inbound votes.

use super::convert::{AppendResponse, RecordConvert};
use super::types::{Runtime, Snapshot, SnapshotMeta, Types, Vote};
use super::validate::Validate;
use super::{Consensus, SharedGrant};
use crate::environment::Call;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::control::carry_over;
use ha_core::control::lease::{Ballot, Lease, ReleaseOutcome, VoteDecision};
use ha_format::lease::Released;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteRequest};
use std::cmp::Ordering;
use std::fmt::Display;
use std::io;

impl<R: Runtime> Consensus<R> {
    /// Handles a request from peer `from`. An error fails only that call, unless the request
    /// carried records of an unsupported version; see [`Consensus::failure`].
    pub async fn handle(&self, from: NodeId, call: Call, body: &[u8]) -> io::Result<Vec<u8>> {
        if let Some(why) = self.versions.halted() {
            return Err(io::Error::other(why));
        }
        self.history.refuse_if_fenced()?;
        match call {
            Call::AppendEntries => {
                self.limit_log_size().await;
                let mut request: AppendEntriesRequest<Types<R>> =
                    self.decode_request(from, call, body)?;
                if let Some(higher) = self.higher_vote(&request.vote) {
                    return self.encode_reply(from, &AppendResponse::HigherVote(higher));
                }
                self.history.admit_leader(&request.vote)?;
                self.clamp_commit(&mut request);
                let result = self.raft.append_entries(request).await.map_err(declined)?;
                self.encode_reply(from, &AppendResponse::from(result))
            }
            Call::TransferLeader => {
                let request: TransferLeaderRequest<Types<R>> =
                    self.decode_request(from, call, body)?;
                let is_current = self.higher_vote(request.from_leader()).is_none();
                if is_current && *request.to_node_id() != self.me {
                    self.vote_pace.on_transfer();
                }
                let result = self.raft.handle_transfer_leader(request);
                self.encode_reply(from, &result.await.map_err(declined)?)
            }
            Call::PreVote => self.handle_vote(from, Ballot::PreVote, body).await,
            Call::Vote => self.handle_vote(from, Ballot::Vote, body).await,
            Call::InstallSnapshot => {
                let (vote, meta, snapshot): (Vote<R>, SnapshotMeta<R>, Vec<u8>) =
                    self.decode_request(from, call, body)?;
                if let Some(vote) = self.higher_vote(&vote) {
                    return self.encode_reply(from, &SnapshotResponse::<Types<R>> { vote });
                }
                self.history.admit_leader(&vote)?;
                // A re-elected leader may briefly send its current snapshot with its previous vote.
                // That would be fatal to openraft. The leader retries with the new vote.
                let newest = meta.last_log_id.as_ref().map(|id| id.leader_id.term);
                if newest > Some(vote.leader_id.term) {
                    return Err(io::Error::other(
                        "the snapshot has a later term than the sender's vote",
                    ));
                }
                let snapshot = Snapshot::<R> { meta, snapshot };
                let result = self.raft.install_full_snapshot(vote, snapshot).await;
                self.encode_reply(from, &result.map_err(declined)?)
            }
            Call::Lease => {
                let lease: Lease = self.versions.decode_from(from, body)?;
                let answer = self.grant_to(self.env.clock.now(), from, lease);
                Ok(self.versions.encode_for(from, &answer)?)
            }
            Call::Merge => match ha_format::decode(self.versions.record_versions(), body) {
                Ok(change) => self.receive_local_change(change).await,
                Err(_) => self.receive_backlog(body).map(|()| Vec::new()),
            },
            Call::CarryOver => self
                .carry_over
                .next_owner
                .receive(self.env.clock.now(), from, body),
            Call::Jobs => self.answer_job_query(from, body).await,
            Call::JobList => self.receive_job_list(from, body).map(|()| Vec::new()),
            // The caller passes it to the controller, if this node accepts calls at all.
            Call::Evidence => Ok(Vec::new()),
            Call::Release => {
                let release: Lease = self.versions.decode_from(from, body)?;
                let outcome = lock(&self.grant).on_release(from, release);
                if outcome == ReleaseOutcome::Refused {
                    let why = "the sender or term does not match this node's lease grant";
                    self.warn_rejected(from, call, &why);
                } else if carry_over::check_cluster(&self.facts()).is_ok()
                    && self.facts().is_server(from)
                {
                    self.carry_over
                        .next_owner
                        .on_release(self.env.clock.now(), from, release.term);
                }
                Ok(self.versions.encode_for(from, &Released)?)
            }
        }
    }

    /// Returns this node's vote if `vote` is lower, or is another node's in the same term. Such a
    /// sender is not the leader, but openraft would still process part of its request.
    fn higher_vote(&self, vote: &Vote<R>) -> Option<Vote<R>> {
        let metrics = self.raft.metrics();
        let known = metrics.borrow_watched().vote;
        let is_as_high = matches!(
            vote.partial_cmp(&known),
            Some(Ordering::Equal | Ordering::Greater)
        );
        (!is_as_high).then_some(known)
    }

    /// Discards a commit index beyond the end of the log, including the entries in the request.
    /// Openraft persists the index and cannot restart with a shorter log.
    fn clamp_commit(&self, request: &mut AppendEntriesRequest<Types<R>>) {
        let previous = request.prev_log_id.map(|id| id.index);
        let mut last = self.raft.metrics().borrow_watched().last_log_index;
        // The metrics can lag behind the last reply, and a sole voter relies on this commit index.
        if previous > last
            && let Ok(stored) = self.history.last_entry()
            && stored.index > 0
        {
            last = Some(stored.index);
        }
        let follows = previous <= last;
        let sent = request.entries.last().map(|entry| entry.log_id.index);
        let end = last.max(sent.filter(|_| follows));
        let committed = request.leader_commit.take();
        request.leader_commit = committed.filter(|id| Some(id.index) <= end);
    }

    /// Decodes and validates a message.
    fn decode_request<T>(&self, from: NodeId, call: Call, body: &[u8]) -> io::Result<T>
    where
        T: RecordConvert<Record: Validate>,
    {
        let record: T::Record = self.versions.decode_from(from, body).inspect_err(|why| {
            // Only the leader decides what is applied, so no other peer may halt this node.
            if self.raft_status().leader == Some(from) {
                self.versions.halt_if_unsupported(body, why);
            }
        })?;
        let now = self.env.clock.now();
        self.terms
            .admit(now, from, self.term(), &record)
            .inspect_err(|why| self.warn_rejected(from, call, why))?;
        Ok(T::from_record(record)?)
    }

    fn warn_rejected(&self, from: NodeId, call: Call, why: &dyn Display) {
        let now = self.env.clock.now();
        self.warnings.warn(now, from, call, why);
    }

    fn encode_reply<T: RecordConvert>(&self, to: NodeId, reply: &T) -> io::Result<Vec<u8>> {
        let record = reply.to_record(self.versions.writes());
        Ok(self.versions.encode_for(to, &record)?)
    }

    async fn handle_vote(&self, from: NodeId, ballot: Ballot, body: &[u8]) -> io::Result<Vec<u8>> {
        let call = match ballot {
            Ballot::Vote => Call::Vote,
            Ballot::PreVote => Call::PreVote,
        };
        let mut request: VoteRequest<Types<R>> = self.decode_request(from, call, body)?;
        if let Some(leader) = &mut request.leadership_transfer_from {
            // A term has one leader. Openraft honours the transfer only if the terms match too.
            let known = self.raft.metrics().borrow_watched().vote;
            leader.leader_id.voted_for = known.leader_id.voted_for;
        }
        let last = request.last_log_id.as_ref().map_or(0, |l| l.index);
        if self.acknowledged.ends_early(from, last) {
            let why = "the candidate has lost Raft log entries that it acknowledged";
            self.warn_rejected(from, call, &why);
            return Err(io::Error::other(why));
        }
        let term = request.vote.leader_id.term;
        if lock(&self.grant).vote_in(self.env.clock.now(), from, term, ballot)
            == VoteDecision::Refuse
        {
            tracing::trace!(%from, term, ?ballot, "vote refused: lease is granted to another node");
            return Err(io::Error::new(
                io::ErrorKind::WouldBlock,
                "the lease is granted to another leader",
            ));
        }
        if ballot == Ballot::PreVote {
            let result = self.raft.pre_vote(request).await;
            return self.encode_reply(from, &result.map_err(declined)?);
        }
        // The pending vote must be cleared on every path, including when this future is dropped.
        let mut note = VoteNote {
            grant: self.grant.clone(),
            answered: 0,
        };
        let response = self.raft.vote(request).await.map_err(declined)?;
        note.answered = response.vote.leader_id.term;
        drop(note);
        self.encode_reply(from, &response)
    }
}

/// A node whose Raft has stopped still grants leases, so its peers must not log it as unreachable.
fn declined(error: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::WouldBlock, error.to_string())
}

struct VoteNote {
    grant: SharedGrant,
    answered: u64,
}
impl Drop for VoteNote {
    fn drop(&mut self) {
        lock(&self.grant).vote_answered(self.answered);
    }
}
