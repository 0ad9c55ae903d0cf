//! Scenarios in which several machines could answer for the VIP.

use super::Checked;
use super::site::{Fault, Site, any_of, ensure};
use crate::cluster::agent;
use crate::cluster::scheduler::{below, between, spawn_on, world_ms};
use crate::cluster::segment::Port;
use ha_core::control::controller::{Event, HandoverReason};
use ha_core::model::AdminState;
use ha_core::state::command::{AdminChange, AdminTarget, Command};
use std::cmp::Reverse;
use std::time::Duration;

/// The longest gap when a survivor hands over to a leader.
const HANDOVER_WITHIN: u64 = 500;
const SAMPLE: u64 = 20;

/// The best candidate claims, and a better one does not displace it. It becomes the leader if it can,
/// and otherwise yields to one.
pub(super) async fn candidates(site: &mut Site<'_>) -> Checked {
    if site.nodes().len() > 2 {
        let (leader, _) = site.leader().await?;
        site.set(site.any_server_but(leader), Some(Fault::Blocked));
        site.write().await?;
    }
    site.set_all(Some(Fault::Blocked));
    site.pass(400).await?;
    let best = best_of(site, site.servers());
    let first = site.owner().await?;
    ensure(Some(first) == best, || {
        format!("best candidate: node-{first} serves instead of {best:?}")
    })?;
    site.set(first, Some(Fault::Kill));
    let second = site.owner().await?;
    site.set(first, Some(Fault::Blocked));
    site.throughout(
        4000,
        "best candidate: a candidate displaced the survivor",
        |site| site.owners() == [second],
    )
    .await?;
    site.longest_outage = 0;
    let leads_old_term = site
        .universe
        .leader()
        .is_some_and(|(node, _)| node == second);
    let is_pair = site.nodes().len() == 2;
    let stays_blocked = !is_pair && below(2) == 0;
    for node in site.nodes() {
        site.set(
            node,
            (stays_blocked && node == second).then_some(Fault::Blocked),
        );
    }
    let (owner, leader) = site.leader().await?;
    let votes = leader
        .consensus
        .raft_status()
        .votes_throughout(site.universe.id_of(second));
    let is_electable = !stays_blocked && (is_pair || votes);
    ensure(owner == second || !is_electable || leads_old_term, || {
        format!("handover: node-{owner} took the VIP from the survivor node-{second}")
    })?;
    let gap = site.longest_outage;
    ensure(gap <= HANDOVER_WITHIN, || {
        format!("handover: the VIP was silent for {gap} ms")
    })
}

/// A survivor in maintenance becomes the leader, and passes the VIP on as quickly as any owner.
pub(super) async fn maintenance(site: &mut Site<'_>) -> Checked {
    let (leader, _) = site.leader().await?;
    let patched = site.any_server_but(leader);
    site.commit(maintenance_of(site, patched)).await?;
    for node in site.nodes().into_iter().filter(|node| *node != patched) {
        site.set(node, Some(Fault::PowerLoss));
    }
    site.owner().await?;
    site.longest_outage = 0;
    site.repair_all();
    site.until("handover: a node in maintenance keeps the VIP", |site| {
        site.owners().into_iter().find(|owner| *owner != patched)
    })
    .await?;
    let gap = site.longest_outage;
    ensure(gap <= HANDOVER_WITHIN, || {
        format!("handover: the VIP was silent for {gap} ms")
    })
}

/// The election of a planned move outlasts a survivor's wait. That costs one gap, and the VIP still
/// ends up on the node that was elected.
pub(super) async fn slow_move(site: &mut Site<'_>) -> Checked {
    let (former, leader) = site.leader().await?;
    let flush = Duration::from_millis(between(400, 900));
    let is_patch = below(2) == 0;
    site.pass(2000).await?;
    site.must_serve = false;
    set_flush_time(site, flush);
    if is_patch {
        let command = agent::stamped(&leader, maintenance_of(site, former));
        spawn_on(
            former,
            async move { leader.consensus.propose(command).await },
        );
    } else {
        leader.driver.send(Event::MoveLeader {
            to: None,
            reason: HandoverReason::Operator("the scenario".to_owned()),
        });
    }
    let mut gaps = 0;
    let mut silent_for = 0;
    let mut was_bridged = false;
    let mut elected = None;
    for _ in 0..site.scaled(40_000) / SAMPLE {
        world_ms(SAMPLE).await;
        let owners = site.owners();
        let leader = site.universe.leader().map(|(node, _)| node);
        elected =
            elected.or(leader.filter(|node| *node != former && site.servers().contains(node)));
        was_bridged |= owners.iter().any(|node| site.is_survivor(*node));
        silent_for = if owners.is_empty() {
            silent_for + SAMPLE
        } else {
            0
        };
        gaps += u32::from(silent_for == HANDOVER_WITHIN);
    }
    if was_bridged {
        site.count("moves bridged by a survivor");
    }
    let owners = site.owners();
    set_flush_time(site, Duration::ZERO);
    site.must_serve = true;
    ensure(gaps <= 1, || format!("handover: one move cost {gaps} gaps"))?;
    ensure(owners.len() == 1 && owners == elected.as_slice(), || {
        format!("handover: {owners:?} own the VIP after the election of {elected:?}")
    })
}

fn set_flush_time(site: &Site<'_>, time: Duration) {
    for node in site.nodes() {
        site.universe.with(|s| s.nodes[node].disk.slow_down(time));
    }
}

fn maintenance_of(site: &Site<'_>, node: usize) -> Command {
    Command::SetAdmin {
        target: AdminTarget::Node(site.universe.id_of(node)),
        order: AdminChange {
            state: AdminState::Maintenance,
            ..AdminChange::default()
        },
        force: true,
        expect: None,
    }
}

/// No survivor claims an address for which a machine outside the cluster answers.
pub(super) async fn foreign_host(site: &mut Site<'_>) -> Checked {
    site.must_serve = false;
    site.set_all(Some(Fault::Blocked));
    site.pass(between(400, 750)).await?;
    site.universe.with(|s| s.segment.has_foreign_owner = true);
    site.throughout(
        5000,
        "one holder: a node answers beside a foreign host",
        |site| site.owners().is_empty(),
    )
    .await?;
    site.universe.with(|s| s.segment.has_foreign_owner = false);
    site.must_serve = true;
    site.owner().await.map(drop)
}

/// Each half of the segment may get an owner. The right one remains when they meet.
pub(super) async fn split(site: &mut Site<'_>) -> Checked {
    site.allow_overlap();
    let apart = any_of(&site.servers());
    site.set_all(any_of(&[None, Some(Fault::Blocked)]));
    site.set(apart, Some(Fault::Switch(Port::OtherSegment)));
    site.pass(between(2500, 7000)).await?;
    let before = site.owners();
    if before.len() > 1 {
        site.universe
            .with(|s| s.counts.add("splits with two owners"));
    }
    let with_quorum = before.iter().copied().find(|node| !site.is_survivor(*node));
    let expected = with_quorum.or_else(|| best_of(site, before.clone()));
    site.set(apart, Some(Fault::Blocked));
    site.end_overlap().await?;
    let after = site.owners();
    ensure(before.len() < 2 || after == expected.as_slice(), || {
        format!("best candidate: of {before:?}, {after:?} kept the VIP")
    })
}

/// Nodes that reach only the gateway hear each other through it, and still replace a dead owner.
pub(super) async fn port_isolation(site: &mut Site<'_>) -> Checked {
    let isolated = Some(Fault::Switch(Port::GatewayOnly));
    site.set_all(any_of(&[None, isolated]));
    site.set(any_of(&site.servers()), isolated);
    site.universe.with(|s| s.counts.add("isolated ports"));
    site.pass(6000).await?;
    let owner = site.owner().await?;
    site.set(owner, Some(Fault::PowerLoss));
    site.pass(6000).await
}

/// A third server keeps a standby that cannot hear the owner from claiming, until the owner fails.
pub(super) async fn dead_path(site: &mut Site<'_>) -> Checked {
    if site.servers().len() < 3 {
        return split(site).await;
    }
    let (owner, _) = site.leader().await?;
    let standby = site.any_server_but(owner);
    site.universe
        .with(|s| s.segment.dead_path = Some([owner, standby]));
    // This applies the dead path to the peer port too.
    site.set(standby, None);
    site.pass(8000).await?;
    site.set(owner, Some(Fault::PowerLoss));
    site.pass(6000).await?;
    site.universe.with(|s| s.segment.dead_path = None);
    Ok(())
}

/// The switch pauses, and a node fails while the last owner resumes.
pub(super) async fn pauses(site: &mut Site<'_>) -> Checked {
    let dead_port = Fault::Switch(Port::Dead);
    for _ in 0..4 {
        site.set_all(Some(dead_port));
        site.pass(between(300, 2000)).await?;
        for node in site.nodes() {
            site.set(node, None);
            site.pass(between(0, 300)).await?;
        }
        let fault = any_of(&[dead_port, Fault::Blocked, Fault::Freeze, Fault::Kill]);
        site.set(any_of(&site.servers()), Some(fault));
        site.pass(between(1000, 5500)).await?;
        site.repair_all();
        site.leader().await?;
    }
    Ok(())
}

/// The newest log wins, then the lowest node ID.
fn best_of(site: &Site<'_>, nodes: Vec<usize>) -> Option<usize> {
    nodes.into_iter().max_by_key(|node| {
        let log = site
            .universe
            .running(*node)
            .map(|r| r.consensus.raft_status().committed);
        (log, Reverse(site.universe.id_of(*node)))
    })
}
