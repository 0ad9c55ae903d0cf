//! Lines that are bad for long: packets are lost in one direction only, and a line so thin that a snapshot takes its time.

use super::agent;
use super::membership;
use super::plan::Fault;
use super::scheduler;
use super::story;
use super::universe::Universe;
use std::sync::Arc;

/// While one node is badly heard, or hears badly, the others serve; without a break of so long, in milliseconds: what is
/// lost beside that for up to 3 s, and the time until somebody has taken over.
const WITHOUT_HOLDER: u64 = 10_000;
/// A node is away for so long that it needs a snapshot, in milliseconds.
const AWAY: u64 = 4000;
/// Beside what the bytes take, a node may need so long to follow, in milliseconds.
const FOLLOWS_WITHIN: u64 = 10_000;
/// Half a megabit a second: the slowest line that the product counts on, in bytes a millisecond.
const SLOWEST: u64 = 64;
const LOOKS: u64 = 50;

/// Of what goes to a node, or comes from it, much is lost.
pub async fn one_way(universe: &Universe, node: usize, fault: Fault) {
    if universe.size() > 2 {
        // Nobody can take over from one that still votes alone.
        membership::until_dispensable(universe, node).await;
    }
    let inward = fault.into.is_multiple_of(2);
    let lost = 300 + fault.into * 10;
    let lines = super::faults::links(universe, node, inward, !inward);
    story::note(&format!(
        "of what {} node-{node}, {lost} in 1000 are lost",
        if inward { "goes to" } else { "comes from" }
    ));
    universe.with(|s| {
        s.network.lossy.extend(lines.iter().map(|l| (*l, lost)));
        s.network.badly_heard = Some(node);
    });
    let mut without = 0;
    for _ in 0..fault.lasts / LOOKS {
        scheduler::world_ms(LOOKS).await;
        without = match universe.holder() {
            None if universe.size() > 2 => without + LOOKS,
            _ => 0,
        };
        if without > WITHOUT_HOLDER {
            universe.with(|s| {
                s.check(Err(format!(
                    "one way: nobody has held for {WITHOUT_HOLDER} ms, and only node-{node} is badly heard"
                )))
            });
        }
    }
    universe.with(|s| {
        s.network.lossy.retain(|l, _| !lines.contains(l));
        s.network.badly_heard = None;
    });
}

/// Delays the next fault until the VIP is back, while [`one_way`] measures an outage.
/// [`WITHOUT_HOLDER`] allows for one fault beside the packet loss. A chain of faults can exceed any
/// bound, and can also hide a stuck leader by killing it.
pub async fn until_recovered(universe: &Universe) {
    let is_measured = || universe.size() > 2 && universe.with(|s| s.network.badly_heard.is_some());
    // The kernel of a killed agent answers until its lease expires.
    let is_served = || {
        universe
            .leader()
            .is_some_and(|(n, _)| universe.holder() == Some(n))
    };
    while is_measured() && !is_served() {
        while is_measured() && !is_served() {
            scheduler::world_ms(LOOKS).await;
        }
        // `one_way` needs one poll to see that the outage has ended.
        scheduler::world_ms(LOOKS).await;
    }
}

/// A node comes back over a thin line and needs a snapshot: that arrives, however long it takes.
pub async fn thin(universe: &Arc<Universe>, node: usize, fault: Fault) {
    let Some((at, leader)) = universe.leader() else {
        return;
    };
    // Between these two nothing else is wrong.
    let bad = universe.with(|s| s.network.badly_heard);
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
    let (id, wanted) = (universe.id_of(node), leader.consensus.news().last_log);
    let size = universe.with(|s| s.nodes[at].disk.snapshot_size());
    let within = FOLLOWS_WITHIN + 4 * size / rate;
    story::note(&format!(
        "node-{node} comes back over {rate} bytes a millisecond, a snapshot has {size}"
    ));
    agent::start(universe, node, false);
    let mut passed = 0;
    while universe.leader().is_some_and(|(n, _)| n == at) {
        let has = leader.consensus.news().matched.get(&id).copied();
        if has.is_some_and(|has| has >= wanted) {
            universe.with(|s| s.counts.add("nodes that followed over a thin line"));
            break;
        }
        if passed > within {
            universe.with(|s| {
                s.check(Err(format!(
                    "thin line: node-{node} does not follow after {within} ms, a snapshot of {size} bytes takes {} ms",
                    size / rate
                )))
            });
            break;
        }
        scheduler::world_ms(LOOKS).await;
        passed += LOOKS;
    }
    universe.with(|s| s.network.thin = None);
}
