//! Answers history requests, and moves the vote from a fenced sole voter to the newest log.
//!
//! If a sole voter is reverted while it still has the vote, its learners have the acknowledged
//! entries but cannot elect a leader. The fenced voter therefore authorises one last entry on top
//! of the newest log: a membership in which that log's node is the sole voter.

use super::Consensus;
use super::convert::RecordConvert;
use super::revert_guard::COMPARE_TIMEOUT;
use super::types::Runtime;
use super::validate::TERM_AHEAD_MAX;
use futures_util::future::{join, join_all};
use ha_core::base::id::NodeId;
use ha_core::control::revert_guard::{
    History, HistoryReply, HistoryRequest, SegmentProbe, successor,
};
use ha_format::entry::{Entry, Payload};
use ha_format::membership::Membership;
use ha_format::peer::{Append, Transfer};
use ha_format::vote::{LogId, Vote};
use std::io;
use std::time::Duration;

/// Attempts to find a successor, and then to reach it.
const ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl<R: Runtime> Consensus<R> {
    /// Answers a history request of the authenticated member `from`.
    ///
    /// # Errors
    /// This node is fenced, or its log cannot be read or written.
    pub async fn answer_history(
        &self,
        from: NodeId,
        request: HistoryRequest,
    ) -> io::Result<HistoryReply> {
        let guard = &self.history;
        guard.refuse_if_fenced()?;
        let (mut diverged, mut original) = (false, None);
        match request {
            HistoryRequest::Query => {}
            HistoryRequest::Compare {
                history,
                diverged: reported,
            } => {
                original = guard.find_original(from, history.listen).await;
                if original.is_none() {
                    self.peer_addresses.note(from, history.listen);
                    diverged = guard.judge(&history, reported)?;
                }
            }
            HistoryRequest::TakeOver { term } => self.take_over(from, term).await?,
        }
        Ok(HistoryReply {
            history: guard.summary()?,
            diverged,
            original,
        })
    }

    /// Gives this fenced node's vote to the member with the newest log, unless the cluster works
    /// without it. The caller must have released the virtual IP and stored the fence durably, so
    /// that the vote is given at most once.
    pub async fn surrender_vote(&self) {
        let (survey, histories) = join(self.history.survey(), self.histories_of_members()).await;
        let Some(next) = successor(self.me, &histories) else {
            return;
        };
        if survey == SegmentProbe::Claimed {
            // Only a survivor answers for the VIP while the cluster needs this vote.
            let survivor = self.history.find_survivor().await;
            if histories.iter().all(|h| Some(h.node) != survivor) {
                return;
            }
        }
        let Some(to) = self
            .history
            .members()
            .into_iter()
            .find(|m| m.node == next.node)
        else {
            return;
        };
        let term = histories.iter().map(|h| h.term).fold(self.term(), u64::max);
        for _ in 0..ATTEMPTS {
            let request = HistoryRequest::TakeOver { term };
            if self
                .env
                .peers
                .history(to.clone(), request, COMPARE_TIMEOUT)
                .await
                .is_ok()
            {
                return;
            }
            self.env.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Empty if no member has a newer log, or if this node is a clone and so has no vote to give.
    async fn histories_of_members(&self) -> Vec<History> {
        let members = self.history.members();
        for _ in 0..ATTEMPTS {
            let ask = |member| self.history.send_history(member, false, COMPARE_TIMEOUT);
            let replies = join_all(members.iter().map(ask)).await;
            let replies: Vec<_> = replies.into_iter().flatten().collect();
            if replies.iter().any(|r| r.original.is_some()) {
                break;
            }
            // A member that agrees with this node is as stale as this node.
            let differs =
                |r: &HistoryReply| self.history.judge(&r.history, r.diverged).unwrap_or(false);
            let newer: Vec<_> = replies
                .into_iter()
                .filter(differs)
                .map(|r| r.history)
                .collect();
            if !newer.is_empty() {
                return newer;
            }
            self.env.clock.sleep(RETRY_DELAY).await;
        }
        Vec::new()
    }

    async fn take_over(&self, from: NodeId, term: u64) -> io::Result<()> {
        let own = self.history.summary()?;
        if from == self.me || !own.depends_on(from) {
            return Ok(());
        }
        let term = term
            .clamp(own.term, own.term.saturating_add(TERM_AHEAD_MAX))
            .saturating_add(1);
        let vote = Vote {
            term,
            node: from,
            committed: true,
        };
        let previous = self.history.last_entry()?;
        let id = LogId {
            term,
            index: previous.index + 1,
        };
        let membership = Membership {
            voters: vec![[self.me].into()],
            nodes: self.raft_status().addresses,
        };
        let append = Append {
            vote,
            previous: Some(previous),
            committed: None,
            entries: vec![Entry {
                version: self.versions.writes(),
                id,
                payload: Payload::Membership(membership),
            }],
        };
        let appended = self
            .raft
            .append_entries(RecordConvert::from_record(append)?)
            .await;
        if appended.map_err(io::Error::other)?.is_err() {
            return Err(io::Error::other("the log changed during the takeover"));
        }
        let stale = self.facts().node_name(from);
        tracing::warn!(
            stale,
            "the only voter has fenced itself; this node has the newest log and takes over"
        );
        // This only saves the election timeout, so a failure does not matter.
        let transfer = Transfer {
            from: vote,
            to: self.me,
            last: Some(id),
        };
        self.raft
            .handle_transfer_leader(RecordConvert::from_record(transfer)?)
            .await
            .ok();
        Ok(())
    }
}
