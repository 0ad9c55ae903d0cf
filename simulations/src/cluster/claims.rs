//! A kernel begins to answer for the address, goes on, and ends: what must be true then, and who hears of it.

use super::clocks;
use super::invariants::{Invariants, one_holder};
use super::scheduler::{self, WORLD};
use super::story;
use super::universe::{CLIENTS, Universe};
use super::world::wall_of;
use ha_core::model::Role;
use std::sync::Arc;

impl Universe {
    /// A kernel answers for the address until then.
    pub fn claim(self: &Arc<Self>, me: usize, until: u64) {
        let Some(running) = self.running(me) else {
            return;
        };
        let is_new = self.with(|s| {
            let holders = s.segment.holders();
            let mut others = holders.clone();
            others.retain(|h| *h != me && !s.segment.is_woken(*h));
            let outcome = match s.segment.woken.get(&me) {
                Some(at_most) if s.segment.is_woken(me) && !others.is_empty() => {
                    clocks::overlaps(me, until, *at_most)
                }
                _ if s.segment.overlap_allowed => Ok(()),
                _ => one_holder::on_claim(me, &others),
            };
            s.check(outcome);
            s.segment.answers_until.insert(me, until);
            !holders.contains(&me)
        });
        if !is_new {
            return;
        }
        let (term, applied) = (running.consensus.news().term, running.consensus.read());
        story::note(&format!(
            "node-{me} answers, epoch {term}, applied {}",
            applied.applied_index
        ));
        self.with(|s| {
            s.counts.add("claims");
            if self.theme.copies_machines() {
                return;
            }
            let is_witness = s.nodes[me].role == Role::Witness;
            let Invariants {
                epochs,
                knowledge,
                bindings,
                ideal,
                ..
            } = &mut s.invariants;
            let outcome = epochs.on_claim(me, term, is_witness);
            let outcome = outcome.and_then(|()| knowledge.on_claim(me, applied.applied_index));
            // The log's clock is that of its last command, which may have been stamped early.
            let now = applied.clock.max(wall_of(WORLD));
            let outcome = outcome.and_then(|()| bindings.on_claim(me, &applied.stick, now));
            let outcome = outcome.and_then(|()| ideal.on_claim(me, &applied.facts));
            s.check(outcome);
        });
        self.announce(me);
    }

    /// A kernel answers no more.
    pub fn give_up(&self, me: usize) {
        if self.with(|s| s.segment.answers_until.remove(&me)).is_some() {
            story::note(&format!("node-{me} answers no more"));
        }
    }

    /// Clients hear where the address is.
    pub fn announce(self: &Arc<Self>, me: usize) {
        for client in 0..CLIENTS {
            let universe = self.clone();
            scheduler::spawn_on(WORLD, async move {
                scheduler::world_ms(scheduler::between(1, 5)).await;
                if !scheduler::happens(20) {
                    universe.with(|s| s.segment.neighbour[client] = Some(me));
                }
            });
        }
    }
}
