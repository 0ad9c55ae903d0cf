//! Removes and promotes members on request. A change is begun only if a quorum can complete it.

use crate::consensus::types::Runtime;
use crate::consensus::{Consensus, ProposeError};
use crate::driver::DriverHandle;
use crate::environment::Clock;
use ha_core::base::id::NodeId;
use ha_core::control::controller::{LagPolicy, RaftRole, VoterChangeRefusal};
use std::collections::BTreeSet;
use std::time::Duration;
use thiserror::Error;

/// Time for a new leader to get a reply from every live voter: several heartbeats.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long after the first refusal a leader may begin another attempt.
const RETRY_FOR: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The parts of the leader that a membership change needs.
pub struct Members<'a, R: Runtime> {
    pub consensus: &'a Consensus<R>,
    pub driver: &'a DriverHandle,
    pub clock: &'a dyn Clock,
}

/// Why a membership change failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MembershipError {
    #[error("this agent is stopping")]
    Stopping,
    /// The change was not begun.
    #[error("the membership change would have no quorum: {0}")]
    Undecidable(VoterChangeRefusal),
    /// The change was begun and may still be committed.
    #[error(transparent)]
    Consensus(#[from] ProposeError),
}

impl<R: Runtime> Members<'_, R> {
    /// Removes a node from the cluster. A voter is removed only if a majority of both the current
    /// and the remaining voters responds. Otherwise nothing could be committed afterwards.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove(&self, id: NodeId, behind: LagPolicy) -> Result<(), MembershipError> {
        self.retry_while_leading(|| async {
            self.wait_for_majority_without(id, behind).await?;
            Ok(self.consensus.remove(id).await?)
        })
        .await
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn promote(&self, id: NodeId) -> Result<(), MembershipError> {
        self.retry_while_leading(|| async {
            let news = self.consensus.raft_status();
            let mut voters: BTreeSet<NodeId> = news.voters.iter().flatten().copied().collect();
            voters.insert(id);
            self.wait_for_fresh_replies().await;
            self.may_change_to(voters, LagPolicy::IsMissing).await?;
            Ok(self.consensus.promote(id).await?)
        })
        .await
    }

    /// After a pause, Raft refuses a leader's changes until a quorum has answered it again. Each
    /// attempt must repeat its checks, because a voter may have failed in that pause.
    async fn retry_while_leading<F>(&self, attempt: impl Fn() -> F) -> Result<(), MembershipError>
    where
        F: Future<Output = Result<(), MembershipError>>,
    {
        let mut result = attempt().await;
        let deadline = self.clock.now() + RETRY_FOR;
        while result == Err(ProposeError::NotLeader(None).into()) && self.clock.now() < deadline {
            self.clock.sleep(RETRY_INTERVAL).await;
            if self.consensus.raft_status().role != RaftRole::Leader {
                break;
            }
            result = attempt().await;
        }
        result
    }

    /// Retries for a while, because a new leader does not know yet which voters are live and
    /// current.
    async fn wait_for_majority_without(
        &self,
        gone: NodeId,
        behind: LagPolicy,
    ) -> Result<(), MembershipError> {
        let news = self.consensus.raft_status();
        let Some(voters) = news.voters.first().filter(|v| v.contains(&gone)) else {
            return Ok(());
        };
        let rest: BTreeSet<NodeId> = voters.iter().copied().filter(|v| *v != gone).collect();
        self.wait_for_fresh_replies().await;
        let deadline = self.clock.now() + DISCOVERY_TIMEOUT;
        loop {
            match self.may_change_to(rest.clone(), behind).await {
                Err(_) if self.clock.now() < deadline => self.clock.sleep(POLL_INTERVAL).await,
                known => return known,
            }
        }
    }

    /// Waits one failover timeout, so that only replies to later requests count. A voter that has
    /// just died still looks live, and a change that needs it would block all other changes and the
    /// lease.
    async fn wait_for_fresh_replies(&self) {
        self.clock.sleep(self.consensus.grant_length()).await;
    }

    /// Checks that the change can commit; see
    /// [`Controller::may_change_to`](ha_core::control::controller::Controller).
    async fn may_change_to(
        &self,
        voters: BTreeSet<NodeId>,
        behind: LagPolicy,
    ) -> Result<(), MembershipError> {
        let now = self.clock.now();
        let asked = self
            .driver
            .ask(move |c| c.may_change_to(now, &voters, behind))
            .await;
        asked
            .ok_or(MembershipError::Stopping)?
            .map_err(MembershipError::Undecidable)
    }
}
