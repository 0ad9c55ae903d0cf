//! Lasting link faults: one-way packet loss and low bandwidth.

use super::agent;
use super::membership;
use super::plan::Fault;
use super::scheduler;
use super::trace;
use super::universe::Universe;
use std::sync::Arc;

/// The longest VIP outage during one-way loss, in milliseconds: one other fault of up to 3 s, plus
/// the failover.
const WITHOUT_OWNER: u64 = 10_000;
/// Milliseconds of downtime after which a node needs a snapshot.
const AWAY: u64 = 4000;
/// Milliseconds allowed for catching up, beyond the transfer time.
const FOLLOWS_WITHIN: u64 = 10_000;
/// The lowest supported bandwidth, 0.5 Mbit/s, in bytes per millisecond.
const SLOWEST: u64 = 64;
const POLL_MS: u64 = 50;

/// Drops many packets to or from a node.
pub async fn one_way(universe: &Universe, node: usize, fault: Fault) {
    if universe.size() > 2 {
        // No node can take over from a sole voter.
        membership::until_dispensable(universe, node).await;
    }
    let inward = fault.into.is_multiple_of(2);
    let lost = 300 + fault.into * 10;
    let lines = super::faults::links(universe, node, inward, !inward);
    trace::note(&format!(
        "packets {} node-{node}: {lost} in 1000 are lost",
        if inward { "to" } else { "from" }
    ));
    universe.with(|s| {
        s.network.lossy.extend(lines.iter().map(|l| (*l, lost)));
        s.network.lossy_node = Some(node);
    });
    let mut without = 0;
    for _ in 0..fault.lasts / POLL_MS {
        scheduler::world_ms(POLL_MS).await;
        without = match universe.owner() {
            None if universe.size() > 2 => without + POLL_MS,
            _ => 0,
        };
        if without > WITHOUT_OWNER {
            universe.with(|s| {
                s.check(Err(format!(
                    "one way: the VIP has had no owner for {WITHOUT_OWNER} ms, although only node-{node} loses packets"
                )))
            });
        }
    }
    universe.with(|s| {
        s.network.lossy.retain(|l, _| !lines.contains(l));
        s.network.lossy_node = None;
    });
}

/// Delays the next fault until the VIP is back, while [`one_way`] measures an outage.
/// [`WITHOUT_OWNER`] allows for one fault beside the packet loss. A chain of faults can exceed any
/// bound, and can also hide a stuck leader by killing it.
pub async fn until_recovered(universe: &Universe) {
    let is_measured = || universe.size() > 2 && universe.with(|s| s.network.lossy_node.is_some());
    // The kernel of a killed agent answers until its lease expires.
    let is_served = || {
        universe
            .leader()
            .is_some_and(|(n, _)| universe.owner() == Some(n))
    };
    while is_measured() && !is_served() {
        while is_measured() && !is_served() {
            scheduler::world_ms(POLL_MS).await;
        }
        // `one_way` needs one poll to see that the outage has ended.
        scheduler::world_ms(POLL_MS).await;
    }
}

/// Restarts a node behind a low-bandwidth link and checks that its snapshot arrives.
pub async fn thin(universe: &Arc<Universe>, node: usize, fault: Fault) {
    let Some((at, leader)) = universe.leader() else {
        return;
    };
    // Avoid the node with one-way loss.
    let bad = universe.with(|s| s.network.lossy_node);
    let is_other = |n: &usize| *n != at && Some(*n) != bad && universe.is_started(*n);
    let others = (1..=universe.size()).filter(is_other);
    let Some(node) = others.max_by_key(|n| *n == node) else {
        return;
    };
    if universe.size() < 3 || bad == Some(at) {
        return;
    }
    universe.kill(node);
    scheduler::world_ms(AWAY).await;
    let rate = SLOWEST + fault.into / 2;
    universe.with(|s| s.network.thin = Some((node, rate)));
    let (id, wanted) = (
        universe.id_of(node),
        leader.consensus.raft_status().last_log,
    );
    let size = universe.with(|s| s.nodes[at].disk.snapshot_size());
    let within = FOLLOWS_WITHIN + 4 * size / rate;
    trace::note(&format!(
        "node-{node} returns at {rate} bytes/ms; the snapshot has {size} bytes"
    ));
    agent::start(universe, node, false);
    let mut passed = 0;
    while universe.leader().is_some_and(|(n, _)| n == at) {
        let has = leader.consensus.raft_status().matched.get(&id).copied();
        if has.is_some_and(|has| has >= wanted) {
            universe.with(|s| s.counts.add("catch-ups over a low-bandwidth link"));
            break;
        }
        if passed > within {
            universe.with(|s| {
                s.check(Err(format!(
                    "thin line: node-{node} has not caught up after {within} ms; a snapshot of {size} bytes takes {} ms",
                    size / rate
                )))
            });
            break;
        }
        scheduler::world_ms(POLL_MS).await;
        passed += POLL_MS;
    }
    universe.with(|s| s.network.thin = None);
}
