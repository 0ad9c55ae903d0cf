//! Accepts a survivor's [local changes](ha_core::control::local_changes), and has the next leader
//! decide on them.

use super::Consensus;
use super::types::Runtime;
use crate::environment::{Call, CallTarget};
use ha_core::base::id::NodeId;
use ha_core::control::local_changes::{LocalChange, LocalRefusal};
use ha_core::state::command::{Rejection, StampedCommand};
use ha_format::vote::LogId;
use std::io;
use std::time::Duration;
use tokio::sync::watch;

/// How often a survivor reads the clock and looks for a leader.
const INTERVAL: Duration = Duration::from_millis(250);
const DECISION_TIMEOUT: Duration = Duration::from_secs(2);

impl<R: Runtime> Consensus<R> {
    /// Applies a command on this node alone. Only a survivor may do that. The change is in effect
    /// even if the inner result says that it could not be stored.
    ///
    /// # Errors
    /// The command needs a quorum, or is invalid.
    pub async fn change_locally(
        &self,
        stamped: &StampedCommand,
    ) -> Result<io::Result<()>, LocalRefusal> {
        self.machine
            .with_local(|local, facts| local.accept(facts, stamped))?;
        self.machine.on_local_change.notify_one();
        // The audit log gets its line only when quorum returns.
        tracing::warn!(by = stamped.by, command = %stamped, "accepted a command without quorum");
        Ok(self.machine.publish_local().await)
    }

    /// A failure of the store is reported by its other users.
    async fn publish_local(&self) {
        self.machine.publish_local().await.ok();
    }

    /// Whether a leader has yet to decide on a local change.
    pub fn has_local_changes(&self) -> bool {
        self.next_local_change().is_some()
    }

    fn next_local_change(&self) -> Option<(u64, LocalChange)> {
        self.machine.with_local(|local, _| local.next_undecided())
    }

    /// Runs until the node stops.
    pub(crate) async fn run_local_changes(self, mut survivor: watch::Receiver<bool>) {
        loop {
            if !self.has_local_changes() {
                tokio::select! {
                    biased;
                    runs = async { survivor.wait_for(|serves| *serves).await.is_ok() } => {
                        if !runs {
                            return;
                        }
                    }
                    () = self.machine.on_local_change.notified() => {}
                }
            }
            self.env.clock.sleep(INTERVAL).await;
            let (serves, now) = (*survivor.borrow(), self.env.clock.wall());
            if serves
                && self
                    .machine
                    .with_local(|local, facts| local.expire(facts, now))
            {
                tracing::info!("a maintenance window or an override ended without quorum");
                self.publish_local().await;
            }
            // A survivor may still be the leader of an old term, in which it can commit nothing.
            while let Some(leader) = self
                .granted_to()
                .filter(|leader| !serves || *leader != self.me)
                && let Some((number, change)) = self.next_local_change()
                && let Some(decided) = self.submit_local_change(leader, change).await
            {
                self.machine
                    .with_local(|local, _| local.note_decided(number, decided.index));
                self.publish_local().await;
            }
        }
    }

    /// Returns the log position that includes the leader's decision. `None`: try again.
    async fn submit_local_change(&self, leader: NodeId, change: LocalChange) -> Option<LogId> {
        if leader == self.me {
            return self.decide_local_change(&change).await;
        }
        let to = CallTarget {
            node: leader,
            at: self.address_of(leader)?,
        };
        let body =
            ha_format::encode(self.versions.writes(), &(change.stamped, change.base)).ok()?;
        let reply = self.env.peers.call(to, Call::Merge, body, DECISION_TIMEOUT);
        let reply = reply.await.ok()?;
        ha_format::decode::<Option<LogId>>(self.versions.record_versions(), &reply).ok()?
    }

    /// Handles a [`Call::Merge`] that has a local change.
    pub(super) async fn receive_local_change(
        &self,
        (stamped, base): (StampedCommand, u64),
    ) -> io::Result<Vec<u8>> {
        let decided = self
            .decide_local_change(&LocalChange { stamped, base })
            .await;
        Ok(ha_format::encode(self.versions.writes(), &decided)?)
    }

    async fn decide_local_change(&self, change: &LocalChange) -> Option<LogId> {
        // A new leader may not have applied the target's latest change yet.
        self.confirm(DECISION_TIMEOUT).await.ok()?;
        if let Some(command) = self.machine.with_local(|_, facts| change.proposal(facts)) {
            let stamped = command.stamp(self.env.clock.wall(), &change.stamped.by);
            let result = tokio::select! {
                biased;
                result = self.propose(stamped) => result.ok()?,
                () = self.env.clock.sleep(DECISION_TIMEOUT) => return None,
            };
            match result {
                Ok(_) => {}
                // The next attempt records that the change was dropped.
                Err(Rejection::OrderMoved { .. }) => return None,
                Err(rejection) => {
                    tracing::warn!(command = %change.stamped, %rejection, "dropped a survivor's change")
                }
            }
        }
        let applied = self.read();
        Some(LogId {
            term: applied.applied_term,
            index: applied.applied_index,
        })
    }
}
