//! Brings a survivor's verdicts into the Raft log, whether it becomes the leader or yields to one.

use super::{CHANGES_MAX, Checks, HealthVerdict, propose_health};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::controller::{Action, SurvivorVerdict};
use crate::model::check::HealthReason;
use crate::state::Facts;
use crate::state::command::HealthChange;
use std::collections::BTreeMap;

impl Checks {
    /// Proposes each verdict that the log lacks, because a survivor could not commit it.
    pub fn propose_differences(&mut self, now: Instant, facts: &Facts, actions: &mut Vec<Action>) {
        for (id, watched) in &mut self.watched {
            let stored = facts
                .health
                .get(id)
                .map_or((true, false), |h| (h.up, h.warms));
            if stored != (watched.verdict.is_up(), watched.verdict.warms()) {
                watched.proposal.record(Instant::ZERO, ());
            }
        }
        self.repeat_lost_verdicts(now, facts, actions);
    }

    /// The verdicts on the servers that this node has probed. Of the others it knows only its log.
    pub fn verdicts(&self) -> BTreeMap<ServerId, SurvivorVerdict> {
        let probed = self
            .watched
            .iter()
            .filter(|(_, w)| w.scheduled && w.here.last().is_some());
        probed
            .map(|(id, watched)| (*id, shared(watched.verdict)))
            .collect()
    }

    /// Adopts and proposes the verdicts of another node.
    pub fn inherit(
        &mut self,
        now: Instant,
        verdicts: &BTreeMap<ServerId, SurvivorVerdict>,
        actions: &mut Vec<Action>,
    ) {
        let mut changes = Vec::new();
        for (&server, &verdict) in verdicts {
            let Some(watched) = self.watched.get_mut(&server) else {
                continue;
            };
            if watched.scheduled && shared(watched.verdict) != verdict {
                watched.here.settle(verdict != SurvivorVerdict::Down);
                watched.warmth = None;
                watched.verdict = match verdict {
                    SurvivorVerdict::Warming => HealthVerdict::WarmsUntil(now + watched.warmup),
                    _ => HealthVerdict::of(verdict == SurvivorVerdict::Up),
                };
                watched.proposal.record(now, ());
                let why = HealthReason::from_text("checked by the survivor");
                changes.push(HealthChange {
                    server,
                    up: watched.verdict.is_up(),
                    warms: watched.verdict.warms(),
                    why,
                });
            }
        }
        for changes in changes.chunks(CHANGES_MAX) {
            propose_health(changes.iter().cloned(), actions);
        }
    }
}

const fn shared(verdict: HealthVerdict) -> SurvivorVerdict {
    match verdict {
        HealthVerdict::Up => SurvivorVerdict::Up,
        HealthVerdict::Down => SurvivorVerdict::Down,
        _ => SurvivorVerdict::Warming,
    }
}
