//! Disk faults under a node that keeps its ID: failed flushes, wiped disks and reverted disks.

use super::agent;
use super::disk::{Disk, DiskFault};
use super::faults::links;
use super::machine::Running;
use super::membership;
use super::scheduler;
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use std::sync::Arc;

/// Milliseconds until a machine with a failed disk is rebooted.
const NOTICED_AFTER: u64 = 3000;
/// Milliseconds for which a third node is partitioned, so that its log lags.
const BEHIND: u64 = 1000;
/// The leader must detect a reverted disk within this many milliseconds.
const FOUND_OUT_WITHIN: u64 = 5000;
const POLL_MS: u64 = 20;

fn disk_of(universe: &Universe, node: usize) -> Disk {
    universe.with(|s| s.nodes[node].disk.clone())
}

/// Fails all flushes for `lasts` milliseconds. The agent exits and stays down until a reboot.
pub async fn flushes_fail(universe: &Arc<Universe>, node: usize, lasts: u64) {
    let disk = disk_of(universe, node);
    disk.set_fault(Some(DiskFault::Flush));
    scheduler::world_ms(lasts).await;
    disk.set_fault(None);
    scheduler::world_ms(NOTICED_AFTER).await;
    start_again(universe, node);
}

/// Reboots a machine on which a flush has failed.
pub fn start_again(universe: &Arc<Universe>, node: usize) {
    if disk_of(universe, node).is_suspect() {
        universe.lose_power(node);
        agent::start(universe, node, false);
    }
}

/// Powers off the VIP owner and a second node, whose disk is wiped, while a third node lags. The
/// wiped node must not vote: with the third it would form a majority that lacks committed entries.
pub async fn forgotten(universe: &Arc<Universe>, node: usize, lasts: u64) {
    let Some(owner) = universe.owner() else {
        return;
    };
    let mut others = (1..=universe.size()).filter(|n| *n != owner && universe.is_started(*n));
    let first = others.next();
    let (Some(other), Some(behind)) = (first, others.next()) else {
        return;
    };
    let (lost, behind) = if node == behind {
        (behind, other)
    } else {
        (other, behind)
    };
    let apart = links(universe, behind, true, true);
    universe.with(|s| s.network.cut.extend(&apart));
    scheduler::world_ms(BEHIND).await;
    universe.lose_power(owner);
    universe.lose_power(lost);
    disk_of(universe, lost).forget();
    trace::note(&format!("node-{lost} has lost its disk"));
    universe.with(|s| s.network.cut.retain(|l| !apart.contains(l)));
    agent::start(universe, lost, false);
    scheduler::world_ms(lasts).await;
    agent::start(universe, owner, false);
    membership::force_replace(universe, lost).await;
}

/// Reverts a follower's disk. The leader must detect that acknowledged entries are missing. The
/// node is then replaced.
pub async fn set_back(universe: &Arc<Universe>, node: usize, lasts: u64) {
    let Some((at, leader)) = universe.leader() else {
        return;
    };
    let is_other = |n: &usize| *n != at && universe.is_started(*n);
    let candidates = (1..=universe.size()).filter(is_other);
    let Some(node) = candidates.max_by_key(|n| *n == node) else {
        return;
    };
    if universe.size() < 3 {
        return;
    }
    let (disk, id) = (disk_of(universe, node), universe.id_of(node));
    disk.keep_copy();
    scheduler::world_ms(lasts).await;
    let news = leader.consensus.raft_status();
    let had = news.matched.get(&id).copied().unwrap_or_default();
    universe.lose_power(node);
    let has = disk.put_copy_back();
    agent::start(universe, node, false);
    trace::note(&format!(
        "the disk of node-{node} was reverted from entry {had} to {has}"
    ));
    if has < had.min(news.committed) {
        find_out(universe, (at, &leader), (node, id)).await;
    }
    membership::force_replace(universe, node).await;
}

async fn find_out(universe: &Universe, leader: (usize, &Running), (node, id): (usize, NodeId)) {
    let (at, running) = leader;
    let term = running.consensus.raft_status().term;
    for _ in 0..FOUND_OUT_WITHIN / POLL_MS {
        scheduler::world_ms(POLL_MS).await;
        let leads = universe
            .leader()
            .is_some_and(|(n, now)| n == at && now.consensus.raft_status().term == term);
        if !leads {
            // Only that leader knew what the node had acknowledged.
            return;
        }
        if running.consensus.peers_with_lost_log().contains(&id) {
            return universe.with(|s| s.counts.add("reverted disks detected"));
        }
    }
    universe.with(|s| {
        s.check(Err(format!(
            "set back: the leader node-{at} did not detect within {FOUND_OUT_WITHIN} ms that node-{node} lost acknowledged entries"
        )))
    });
}
