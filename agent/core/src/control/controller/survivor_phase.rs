//! Ends `on_quorum_loss = "serve"` once no member can act on it any more.

use super::{Action, Controller};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::state::SurvivorPhase;
use crate::state::command::Command;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The leader's progress in one phase of one configuration.
#[derive(Debug, Default)]
pub(super) struct PhaseWatch {
    /// The term, the configuration version and the phase.
    subject: (u64, u64, SurvivorPhase),
    /// An index at or after the entry that began the phase.
    barrier: Option<u64>,
    next_look: Instant,
}

impl Controller {
    /// On the leader, the members that could still serve without quorum although the configuration
    /// no longer allows it.
    pub fn members_awaited_to_stop(&self) -> Vec<NodeId> {
        let is_awaited = |node: &NodeId| match self.facts.survivors {
            SurvivorPhase::Off | SurvivorPhase::On => false,
            SurvivorPhase::Leaving => self
                .report_of(*node)
                .is_none_or(|r| r.config_version < self.facts.config_version),
            SurvivorPhase::Flushing => {
                self.raft.matched.get(node).copied() < self.survivor_phase.barrier
            }
        };
        self.other_members().filter(is_awaited).collect()
    }

    pub(super) fn advance_survivor_phase(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (config_version, from) = (self.facts.config_version, self.facts.survivors);
        if matches!(from, SurvivorPhase::Off | SurvivorPhase::On) {
            return;
        }
        let (watch, subject) = (
            &mut self.survivor_phase,
            (self.raft.term, config_version, from),
        );
        if watch.subject != subject {
            // The Raft status may lag behind the entry that has just been applied.
            *watch = PhaseWatch {
                subject,
                barrier: None,
                next_look: now + INTERVAL,
            };
        }
        if now < watch.next_look {
            return;
        }
        watch.next_look = now + INTERVAL;
        watch.barrier.get_or_insert(self.raft.last_log);
        if self.members_awaited_to_stop().is_empty() {
            actions.push(Action::Propose(Command::EndSurvivorPhase {
                config_version,
                from,
            }));
        }
    }
}
