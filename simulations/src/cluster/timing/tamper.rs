//! The planted bugs of a timing change that alter a controller's events.

use crate::cluster::planted::Planted;
use crate::cluster::scheduler;
use crate::cluster::universe::Universe;
use crate::cluster::upgrade::NEW;
use ha_core::base::time::Instant;
use ha_core::control::controller::{Event, NodeReport};
use ha_core::control::lease::Lease;
use ha_core::model::Timers;
use ha_core::state::timing::TimingPhase;
use ha_node::environment::Call;
use std::sync::Arc;

pub fn on_event(universe: &Universe, me: usize, event: &mut Event) {
    let Some(change) = universe.with(|s| s.timers.newest) else {
        return;
    };
    let is_preparing = change.phase == TimingPhase::Prepare;
    match (universe.planted, event) {
        (Planted::PhaseEndsEarly, Event::LeaseAnswered { report, .. }) if is_preparing => {
            edit(report, |timers| *timers = change.timers);
        }
        (Planted::GrantLengthAssumed, Event::LeaseAnswered { report, .. }) if !is_preparing => {
            edit(report, |timers| timers.grant = change.timers.grant);
        }
        (Planted::LeaseGrowsFirst, Event::Own(report)) => {
            let is_behind = |node| super::disk::durable(universe, node).timers != change.timers;
            if is_preparing && (1..=universe.size()).any(is_behind) {
                edit(report, |timers| timers.shortest_grant = timers.grant);
            }
        }
        (Planted::GrantCutShort, Event::LeaseGranted { .. }) if !is_preparing => {
            replace_grant(universe, me)
        }
        _ => {}
    }
}

fn edit(report: &mut Arc<NodeReport>, change: impl FnOnce(&mut Timers)) {
    if let Some(timers) = &mut Arc::make_mut(report).timers {
        change(&mut timers.stored);
    }
}

/// Ends the voter's grant and gives a new one of the current length.
fn replace_grant(universe: &Universe, me: usize) {
    let (Some((node, leader)), Some(voter)) = (universe.leader(), universe.running(me)) else {
        return;
    };
    let (from, term) = (universe.id_of(node), leader.consensus.raft_status().term);
    let now = scheduler::clock_of(node);
    scheduler::spawn_on(me, async move {
        for (call, sent) in [
            (Call::Release, Instant(now)),
            (Call::Lease, Instant(now + 1)),
        ] {
            if let Ok(body) = ha_format::encode_message(NEW.max, NEW, &Lease { term, sent }) {
                voter.consensus.handle(from, call, &body).await.ok();
            }
        }
    });
}
