//! Checks that the cluster recovers after the last fault.

use super::scheduler;
use super::universe::Universe;
use super::{RECOVERED_WITHIN, actions, operator, overrides, trace, traffic};
use std::sync::{Arc, PoisonError};

/// Waits for a full recovery, and reports a violation if it takes too long.
pub async fn recover(universe: &Arc<Universe>, served: &traffic::Served) {
    let began = scheduler::world_now();
    let mut ready = false;
    loop {
        scheduler::world_ms(250).await;
        let owner = universe.owner();
        if owner.is_some() && !ready {
            // Raft refuses writes for a moment after a lost quorum, so this may need a retry.
            ready = operator::make_ready(universe).await && overrides::end_all(universe).await;
        }
        let since = began + 1_000_000;
        let missing = {
            let served = served.lock().unwrap_or_else(PoisonError::into_inner);
            served.iter().position(|at| *at < since)
        };
        let problem = match (owner, missing) {
            (None, _) => "the VIP has no owner".to_owned(),
            (_, Some(client)) => format!("client {client} was not served"),
            (Some(_), None) => match behind(universe).or(silent(universe).await) {
                Some(node) => {
                    format!("node-{node} lags, does not vote or does not grant the lease")
                }
                None => match actions::unsettled(universe) {
                    Some(what) => what,
                    None => {
                        universe.with(|s| s.counts.add("recoveries"));
                        return trace::note("the cluster has recovered");
                    }
                },
            },
        };
        if scheduler::world_now() > began + RECOVERED_WITHIN * 1_000_000 {
            return universe.with(|s| {
                s.check(Err(format!(
                    "liveness: {problem} {RECOVERED_WITHIN} ms after the last fault"
                )))
            });
        }
    }
}

/// A node that has not caught up with the leader.
fn behind(universe: &Universe) -> Option<usize> {
    let Some((_, leader)) = universe.leader() else {
        return Some(0);
    };
    let (news, applied) = (
        leader.consensus.raft_status(),
        leader.consensus.read().applied_index,
    );
    (1..=universe.size()).find(|n| {
        let id = universe.id_of(*n);
        let takes_part = news.voters.iter().all(|set| {
            set.contains(&id)
                || (set.len() >= universe.voters_max() && news.matched.contains_key(&id))
        });
        !takes_part
            || universe
                .running(*n)
                .is_none_or(|r| r.consensus.read().applied_index + 200 < applied)
    })
}

/// A voter that does not grant the lease to the leader.
async fn silent(universe: &Universe) -> Option<usize> {
    let (at, leader) = universe.leader()?;
    let asked = scheduler::spawn_on(at, async move {
        leader
            .driver
            .ask(ha_core::control::controller::Controller::unreachable)
            .await
    });
    let unreachable = asked.await.ok().flatten()?;
    (1..=universe.size()).find(|n| unreachable.contains(&universe.id_of(*n)))
}
