//! Remembers the machines that have announced a shutdown, until they are back in service.
//!
//! ```text
//!   Began --the flag leaves the node's report--> Booted --its servers are up--> Returned
//!     ^--------------another shutdown--------------'      Overdue: none of that in 30 minutes
//! ```
//!
//! The node's report decides. This record only stands in for it while the node is away, so that the
//! next leader knows why.

use super::Facts;
use super::command::Outcome;
use super::events::typed::TypedEvent;
use super::placement::Placement;
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use serde::Serialize;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Restart {
    /// A second reboot keeps this time, so that a boot loop becomes overdue.
    pub since: Timestamp,
    /// The last report of the node had the flag.
    pub is_shutting_down: bool,
    pub is_overdue: bool,
}

impl Restart {
    /// The time in which a machine is expected back. Any planned absence keeps its vote that long.
    pub const OVERDUE_AFTER: Duration = Duration::from_secs(30 * 60);
    /// A fault that the boot has left becomes a condition within this time.
    pub const STEADY_FOR: Duration = Duration::from_secs(10);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RestartStep {
    Began,
    /// The agent runs again, or no shutdown has followed.
    Booted,
    Overdue,
    Returned,
}

impl RestartStep {
    /// Continues the node's name. The audit log has this text, so it must never change.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Began => "is shutting down",
            Self::Booted => "is no longer shutting down",
            Self::Overdue => "has not returned from its restart in time",
            Self::Returned => "is no longer restarting",
        }
    }
}

impl Facts {
    /// Whether the node has announced a shutdown, and is still expected back.
    pub fn is_restarting(&self, node: NodeId) -> bool {
        self.restarts.get(&node).is_some_and(|r| !r.is_overdue)
    }

    /// Whether any hook's turn is running on `node`.
    pub fn has_hook_turn(&self, node: NodeId) -> bool {
        let mut turns = self.hooks.values();
        turns.any(|turn| turn.node == node && turn.ended.is_none())
    }

    /// Whether the server runs on the node's machine. One without a node is found by its address.
    pub fn hosts(&self, node: NodeId, place: &Placement<'_>) -> bool {
        if let Some(own) = place.node_id() {
            return own == node;
        }
        let member = self.members.get(&node);
        member.is_some_and(|m| [Some(m.address), Some(m.listen.ip())].contains(&place.address()))
    }

    /// A repeated step changes nothing.
    pub(super) fn note_restart(
        &mut self,
        node: NodeId,
        step: RestartStep,
        at: Timestamp,
    ) -> Outcome {
        let before = self.restarts.get(&node).copied();
        match (step, self.restarts.get_mut(&node)) {
            (RestartStep::Began, None) if self.members.contains_key(&node) => {
                let restart = Restart {
                    since: at,
                    is_shutting_down: true,
                    is_overdue: false,
                };
                self.restarts.insert(node, restart);
            }
            (RestartStep::Began, Some(restart)) => restart.is_shutting_down = true,
            (RestartStep::Booted, Some(restart)) => restart.is_shutting_down = false,
            (RestartStep::Overdue, Some(restart)) => restart.is_overdue = true,
            (RestartStep::Returned, Some(_)) => drop(self.restarts.remove(&node)),
            (_, None) => {}
        }
        // A hook restarts only an application, and these events would keep its failure from people.
        // The other steps may end a reboot from before the turn.
        let is_hook = self.active_version >= RecordVersion(7)
            && matches!(step, RestartStep::Began | RestartStep::Booted)
            && self.has_hook_turn(node);
        if self.restarts.get(&node) != before.as_ref() && !is_hook {
            let node = self.node_name(node);
            self.event(at, TypedEvent::Restart { node, step }.into(), "");
        }
        Outcome::Done
    }
}
