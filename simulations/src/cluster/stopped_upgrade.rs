//! The theme `stopped-upgrade`: a cluster that is too old for a rolling upgrade stops uncleanly, and
//! its nodes return with the current agent, one by one and under faults.
//!
//! The invariants of the log, of acknowledged writes and of the VIP apply as in other themes, and
//! these too:
//!
//! - An upgraded minority does not own the VIP, not even with an old agent beside it or with
//!   `on_quorum_loss = "serve"`.
//! - An upgraded majority serves at the newest record version, whatever the old agents do.
//! - In the end, all nodes have the same state.
//!
//! The old agent is today's code with fewer record versions, so it lacks the old release's own rules.

use super::faults::{self, cut, links};
use super::planted::Planted;
use super::scheduler::{below, between, happens, spawn_on, world_ms};
use super::universe::Universe;
use super::upgrade::{NEW, TOO_OLD};
use super::{RECOVERED_WITHIN, agent, operator, overrides, recovery_check, trace, traffic};
use ha_core::base::id::NodeId;
use ha_core::state::command::Command;
use std::sync::Arc;

/// What a sweep must cover.
pub const MUST_HAPPEN: [&str; 8] = [
    "uncommitted tails",
    "upgraded minorities",
    "faults before the rebase",
    "versions activated",
    "old agents beside a minority",
    "old agents beside a majority",
    "clients bound",
    "recoveries",
];
/// Short enough to meet the moment between an election and the commit of the rebase.
const POLL_MS: u64 = 2;
/// Longer than a survivor needs to take over.
const MINORITY_WATCHED_MS: u64 = 5000;

type Checked = Result<(), String>;

pub async fn run(universe: &Arc<Universe>) {
    // The invariants of clients do not allow for a survivor, whose sticky sessions stay local.
    let served = match universe.survivors {
        Some(_) => traffic::Served::default(),
        None => traffic::start(universe),
    };
    operator::start(universe);
    overrides::start(universe);
    world_ms(between(2000, 8000)).await;
    stop_uncleanly(universe).await;
    let upgraded = upgrade_in_turn(universe).await;
    universe.with(|s| s.check(upgraded));
    faults::carry_out(universe, &[]).await;
    recovery_check::recover(universe, &served).await;
    let agreed = await_agreement(universe).await;
    universe.with(|s| s.check(agreed));
}

/// Stops every node while the leader has entries that not all followers have received.
async fn stop_uncleanly(universe: &Arc<Universe>) {
    if let Some((leader, running)) = universe.leader() {
        // If enough followers still receive a tail, the next leader must commit it.
        let mut lost = links(universe, leader, true, false);
        let outward = links(universe, leader, false, true);
        lost.extend(outward.into_iter().filter(|_| happens(500)));
        universe.with(|s| s.network.cut.extend(lost));
        // This command names no member, so it changes nothing. The clients and the user add others.
        let command = agent::stamped(&running, Command::ForgetMember(NodeId::default()));
        let consensus = running.consensus.clone();
        spawn_on(leader, async move { consensus.propose(command).await });
        world_ms(between(10, 500)).await;
        let status = running.consensus.raft_status();
        if status.last_log > status.committed {
            count(universe, "uncommitted tails");
        }
    }
    for node in 1..=universe.size() {
        if happens(500) {
            universe.lose_power(node);
        } else {
            universe.kill(node);
        }
    }
    universe.with(|s| s.network.cut.clear());
    trace::note("all nodes have stopped");
    // The kernel of the last owner answers until its lease ends.
    world_ms(1000 + universe.extra_failover_ms()).await;
}

async fn upgrade_in_turn(universe: &Arc<Universe>) -> Checked {
    let majority = universe.size() / 2 + 1;
    let mut old = Vec::from_iter(1..=universe.size());
    let mut upgraded = Vec::new();
    while !old.is_empty() {
        let node = old.swap_remove(below(old.len() as u64) as usize);
        upgrade(universe, node);
        upgraded.push(node);
        // A majority of old agents would rightly resume the old cluster.
        let may_start_late = majority > 1 && !old.iter().any(|n| universe.is_started(*n));
        if may_start_late && !old.is_empty() && happens(500) {
            trace::note(&format!("node-{} returns with {TOO_OLD}", old[0]));
            agent::start(universe, old[0], false);
        }
        let has_old_agent = old.iter().any(|node| universe.is_started(*node));
        if upgraded.len() < majority {
            watch_minority(universe).await?;
            count(universe, "upgraded minorities");
            if has_old_agent {
                count(universe, "old agents beside a minority");
            }
            continue;
        }
        for _ in 0..below(4) {
            disturb(universe, &upgraded).await;
        }
        await_service(universe).await?;
        if has_old_agent {
            count(universe, "old agents beside a majority");
        }
    }
    Ok(())
}

fn upgrade(universe: &Arc<Universe>, node: usize) {
    universe.kill(node);
    let disk = universe.with(|s| {
        s.nodes[node].program = NEW;
        s.nodes[node].disk.clone()
    });
    if universe.planted == Planted::UpgradeDropsTail {
        disk.drop_entries_after_snapshot();
    }
    trace::note(&format!("node-{node} supports {NEW}"));
    agent::start(universe, node, false);
}

async fn watch_minority(universe: &Universe) -> Checked {
    for _ in 0..MINORITY_WATCHED_MS / 20 {
        world_ms(20).await;
        if let Some(owner) = universe.owner() {
            return Err(format!(
                "rebase: node-{owner} owns the VIP before a majority is upgraded"
            ));
        }
    }
    Ok(())
}

/// One crash or partition of an upgraded node, mostly just after an election.
async fn disturb(universe: &Arc<Universe>, upgraded: &[usize]) {
    for _ in 0..2000 / POLL_MS {
        if universe.leader().is_some() {
            break;
        }
        world_ms(POLL_MS).await;
    }
    world_ms(below(30)).await;
    let node = match universe.leader() {
        Some((leader, _)) if upgraded.contains(&leader) && happens(600) => leader,
        _ => upgraded[below(upgraded.len() as u64) as usize],
    };
    if universe.with(|s| s.invariants.versions.newest()) < NEW.max {
        count(universe, "faults before the rebase");
    }
    let lasts = between(100, 1500);
    trace::note(&format!("FAULT of node-{node}, {lasts} ms"));
    match below(3) {
        0 => universe.lose_power(node),
        1 => universe.kill(node),
        _ => return cut(universe, &links(universe, node, true, happens(500)), lasts).await,
    }
    world_ms(lasts).await;
    agent::start(universe, node, false);
}

/// Waits until a leader owns the VIP at the newest version.
async fn await_service(universe: &Universe) -> Checked {
    for _ in 0..RECOVERED_WITHIN / 20 {
        world_ms(20).await;
        if let Some((leader, running)) = universe.leader()
            && universe.owner() == Some(leader)
            && running.consensus.facts().active_version == NEW.max
        {
            return Ok(());
        }
    }
    Err(format!(
        "rebase: an upgraded majority does not serve at version {} within {RECOVERED_WITHIN} ms",
        NEW.max
    ))
}

/// Waits until all nodes have applied the same entry, and compares their states.
async fn await_agreement(universe: &Universe) -> Checked {
    for _ in 0..RECOVERED_WITHIN / POLL_MS {
        world_ms(POLL_MS).await;
        let running = (1..=universe.size()).filter_map(|node| universe.running(node));
        let states = Vec::from_iter(running.map(|agent| agent.consensus.read()));
        let is_level = states.len() == universe.size()
            && states
                .iter()
                .all(|s| s.applied_index == states[0].applied_index);
        if !is_level {
            continue;
        }
        let first = &states[0];
        let differing = states
            .iter()
            .position(|s| s.facts != first.facts || !s.stick.iter().eq(first.stick.iter()));
        return differing.map_or(Ok(()), |index| {
            Err(format!(
                "same log, same state: after the upgrade node-{} differs from node-1",
                index + 1
            ))
        });
    }
    Err("rebase: the nodes never reach the same log entry".to_owned())
}

fn count(universe: &Universe, what: &'static str) {
    universe.with(|s| s.counts.add(what));
}
