//! Ends `on_quorum_loss = "serve"` once no member can act on it any more.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::Action;
use crate::control::controller::context::Context;
use crate::state::SurvivorPhase;
use crate::state::command::Command;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The leader's progress in one phase of one configuration.
#[derive(Debug, Default)]
pub struct PhaseWatch {
    /// The term, the configuration version and the phase.
    subject: (u64, u64, SurvivorPhase),
    /// An index at or after the entry that began the phase.
    barrier: Option<u64>,
    next_look: Instant,
}

impl PhaseWatch {
    /// On the leader, the members that could still serve without quorum although the configuration
    /// no longer allows it.
    pub fn members_awaited_to_stop(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let is_awaited = |node: &NodeId| match cx.facts.survivors {
            SurvivorPhase::Off | SurvivorPhase::On => false,
            SurvivorPhase::Leaving => cx
                .report_of(*node)
                .is_none_or(|r| r.config_version < cx.facts.config_version),
            SurvivorPhase::Flushing => cx.raft.matched.get(node).copied() < self.barrier,
        };
        cx.other_members().filter(is_awaited).collect()
    }

    pub fn advance(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        let (config_version, from) = (cx.facts.config_version, cx.facts.survivors);
        if matches!(from, SurvivorPhase::Off | SurvivorPhase::On) {
            return;
        }
        let subject = (cx.raft.term, config_version, from);
        if self.subject != subject {
            // The Raft status may lag behind the entry that has just been applied.
            *self = PhaseWatch {
                subject,
                barrier: None,
                next_look: now + INTERVAL,
            };
        }
        if now < self.next_look {
            return;
        }
        self.next_look = now + INTERVAL;
        self.barrier.get_or_insert(cx.raft.last_log);
        if self.members_awaited_to_stop(cx).is_empty() {
            actions.push(Action::Propose(Command::EndSurvivorPhase {
                config_version,
                from,
            }));
        }
    }
}
