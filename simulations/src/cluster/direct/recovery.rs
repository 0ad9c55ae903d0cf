//! Checks that direct mode starts, converges after the faults, and resets a dead server's clients.

use super::clients::{CLIENTS, REGULARS};
use super::model::Model;
use super::variant::PINNED_AT_TIMES;
use super::{MS, POLL_MS, operator};
use crate::cluster::RECOVERED_WITHIN;
use crate::cluster::scheduler::{self, world_now};
use crate::cluster::trace;
use crate::cluster::traffic::address_of;
use crate::cluster::universe::Universe;
use ha_core::state::direct::{Phase, Search};
use ha_core::state::placement;
use std::sync::Arc;

/// The limit for the first table to be active everywhere, in milliseconds.
const STARTED_WITHIN: u64 = 5000;
/// With `on_down = "purge"`, a dead server's clients are reset within this many milliseconds.
const RESET_WITHIN: u64 = 5000;

/// Waits until `problem` finds none, and reports a violation after `within` milliseconds.
async fn require(
    universe: &Universe,
    (within, since): (u64, &str),
    mut problem: impl AsyncFnMut() -> Option<String>,
) {
    let deadline = world_now() + within * MS;
    while let Some(problem) = problem().await {
        if world_now() > deadline {
            let violation = format!("liveness: {problem} {within} ms after {since}");
            return universe.with(|s| s.check(Err(violation)));
        }
        scheduler::world_ms(POLL_MS).await;
    }
}

pub(super) async fn await_first_table(universe: &Universe) {
    let limit = (STARTED_WITHIN, "the last node joined");
    require(universe, limit, async || unsettled(universe)).await;
}

/// Every connection must proceed or be reset, every client be served, and the table converge.
pub(super) async fn check(universe: &Arc<Universe>) {
    universe.with(|s| {
        s.direct.closing = s.direct.connections;
        s.direct.served.clear();
    });
    let problem = async || match operator::restore(universe).await {
        true => unsettled(universe).or_else(|| universe.with(|s| unserved(&s.direct))),
        false => Some("the operator cannot return the servers to service".to_owned()),
    };
    require(universe, (RECOVERED_WITHIN, "the last fault"), problem).await;
    universe.with(|s| s.counts.add("recoveries"));
    trace::note("the cluster has recovered");
}

/// How the table or a kernel differs from the configuration.
fn unsettled(universe: &Universe) -> Option<String> {
    let nodes = universe.servers();
    universe.with(|s| {
        let (model, facts) = (&s.direct, &s.direct.decisions.facts);
        let table = &facts.direct;
        for place in placement::all(facts) {
            let is_settled = table.servers.get(&place.id).is_some_and(|entry| {
                let is_searched = entry.search == Search::Ask || place.node.is_none();
                entry.phase == Phase::Active && entry.problem.is_empty() && is_searched
            });
            if !is_settled {
                return Some(format!("{} is not active", place.name()));
            }
        }
        let mut ids = table.servers.keys();
        if let Some(id) = ids.find(|id| placement::of(facts, **id).is_none()) {
            return Some(format!("the removed server {} is in the table", id.0));
        }
        let stale = (1..=nodes).find(|n| model.machines[*n].kernel.number() != table.number);
        let stale = stale.map(|node| format!("node-{node} lacks table {}", table.number));
        let is_switching = model.decisions.is_switching;
        stale.or_else(|| is_switching.then(|| "a node is not in direct mode".to_owned()))
    })
}

fn unserved(model: &Model) -> Option<String> {
    if let Some(number) = model.open.first().filter(|n| **n <= model.closing) {
        return Some(format!("connection {number} hangs"));
    }
    if let Some(client) = (0..CLIENTS).find(|client| !model.served.contains(client)) {
        return Some(format!("client {client} was not served"));
    }
    let mut unpinned = (PINNED_AT_TIMES + 1..REGULARS).map(address_of);
    let client = unpinned.find(|client| !model.decisions.sticky.contains_key(client))?;
    let has_persistence = model.variant.has_persistence;
    has_persistence.then(|| format!("{client} has no sticky session"))
}

/// Powers off a standby for good. The clients of its server must be reset.
pub(super) async fn lose_a_server(universe: &Universe) {
    let Some((owner, leader)) = universe.leader() else {
        return;
    };
    let voters = leader.consensus.raft_status().voters;
    let victim = universe.with(|s| {
        let sockets = |node: &usize| s.direct.machines[*node].kernel.sockets.len();
        let standbys = (1..=universe.size()).filter(|node| *node != owner);
        let victim = standbys.max_by_key(sockets)?;
        let numbers = s.direct.machines[victim].kernel.sockets.keys().copied();
        let is_possible = s.direct.variant.purges && voters.iter().all(|set| set.len() >= 3);
        is_possible.then(|| (victim, numbers.collect::<Vec<u64>>()))
    });
    let Some((victim, numbers)) = victim.filter(|(_, numbers)| !numbers.is_empty()) else {
        return;
    };
    let mut half_open = numbers.clone();
    universe.with(|s| {
        half_open.retain(|n| {
            s.direct.machines[victim].kernel.sockets[n]
                .expires
                .is_some()
        })
    });
    universe.with(|s| s.direct.on_fault_began());
    universe.lose_power(victim);
    let problem = async || {
        let number = universe.with(|s| {
            // A connection whose handshake was incomplete repeats its SYN, and gets another server.
            let has_moved = |number: &u64| {
                let mut others = (1..s.direct.machines.len()).filter(|node| *node != victim);
                half_open.contains(number)
                    && others
                        .any(|node| s.direct.machines[node].kernel.sockets.contains_key(number))
            };
            numbers
                .iter()
                .find(|n| s.direct.open.contains(n) && !has_moved(n))
        });
        number.map(|number| format!("connection {number} is not reset"))
    };
    require(universe, (RESET_WITHIN, "its server died"), problem).await;
    universe.with(|s| s.counts.add("connections of a dead server reset"));
}
