//! Transfers the leadership, even after a failed write has stopped the Raft library.
//!
//! A transfer needs no write on the leader. Without one, the voters would wait for a failover
//! timeout, although the VIP is already down.

use super::Consensus;
use super::convert::RecordConvert;
use super::types::Runtime;
use crate::environment::{Call, CallTarget};
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::control::revert_guard::is_sole_voter;
use ha_format::peer::{Transfer, VoteAnswer, VoteRequest};
use ha_format::vote::{LogId, Vote};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use std::collections::{BTreeMap, BTreeSet};

impl<R: Runtime> Consensus<R> {
    /// Transfers leadership to `to`. The caller must have released the virtual IP.
    pub async fn transfer(&self, to: NodeId) {
        if self.has_storage_failed() {
            self.transfer_without_log(to).await;
        } else if let Err(e) = self.raft.trigger().transfer_leader(to).await
            && !self.has_storage_failed()
        {
            tracing::warn!(error = %e, "failed to transfer leadership");
        }
    }

    /// Returns a task that elects this node, if it is the sole voter and another node still leads
    /// and renews its lease. That leader's heartbeats would postpone the election for ever.
    pub(crate) fn replace_non_voting_leader(
        &self,
    ) -> Option<impl Future<Output = ()> + Send + use<R>> {
        let grantee = self.granted_to()?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let is_due = metrics.state == ServerState::Follower
            && metrics.current_leader == Some(grantee)
            && is_sole_voter(membership.membership().get_joint_config(), self.me)
            && membership.log_id() == metrics.committed_membership_config.log_id();
        if !is_due {
            return None;
        }
        // Unlike a forced election, a transfer has no effect once the vote has changed.
        let request = TransferLeaderRequest::new(metrics.vote, self.me, None);
        let raft = self.raft.clone();
        Some(async move {
            raft.handle_transfer_leader(request).await.ok();
        })
    }

    /// Returns `None` after a failure. The controller repeats the attempt.
    async fn transfer_without_log(&self, wanted: NodeId) -> Option<()> {
        let vote = self.raft.metrics().borrow_watched().vote;
        let from = vote.to_record(self.versions.writes());
        if from.node != self.me || !from.committed {
            return None;
        }
        let logs = self.logs_of_followers(from).await;
        if !logs.contains_key(&wanted) {
            return None;
        }
        // This node can neither vote nor replicate, so a shorter log could lose the election.
        let (to, last) = logs
            .into_iter()
            .max_by_key(|(node, last)| (*last, *node == wanted))?;
        let body = self
            .versions
            .encode_for(to, &Transfer { from, to, last })
            .ok()?;
        self.call_voter(to, Call::TransferLeader, body)
            .await
            .map(drop)
    }

    /// The last entry of each voter that still follows `leader`. The answer to a pre-vote has
    /// that entry, and a pre-vote changes nothing.
    async fn logs_of_followers(&self, leader: Vote) -> BTreeMap<NodeId, Option<LogId>> {
        let status = self.raft_status();
        let request = VoteRequest {
            vote: Vote {
                committed: false,
                ..leader
            },
            last: Some(LogId {
                term: leader.term,
                index: status.last_log,
            }),
            transfer: false,
        };
        let ask = |node: NodeId| async move {
            let body = self.versions.encode_for(node, &request).ok()?;
            let reply = self.call_voter(node, Call::PreVote, body).await?;
            let answer: VoteAnswer = self.versions.decode_from(node, &reply).ok()?;
            (answer.vote == leader).then_some((node, answer.last))
        };
        let mut voters: BTreeSet<NodeId> = status.voters.iter().flatten().copied().collect();
        voters.retain(|node| *node != self.me && status.votes_throughout(*node));
        let answers = join_all(voters.into_iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }

    async fn call_voter(&self, node: NodeId, call: Call, body: Vec<u8>) -> Option<Vec<u8>> {
        self.history.refuse_if_fenced().ok()?;
        let at = self.address_of(node)?;
        let reply = self
            .env
            .peers
            .call(CallTarget { node, at }, call, body, self.heartbeat);
        reply.await.ok()
    }
}
