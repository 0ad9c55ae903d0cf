//! Scenarios in which a node acts on a state that the cluster has left behind.

use super::Checked;
use super::site::{Fault, Site, any_of, ensure};
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::below;
use crate::cluster::segment::Port;
use crate::cluster::{configuration, membership, recover_alone};
use ha_core::control::revert_guard::is_sole_voter;
use ha_core::model::OnQuorumLoss;
use ha_core::state::SurvivorPhase;
use ha_core::state::command::Command;

/// A survivor does not hand over to a sole voter that was reverted to a disk snapshot.
pub(super) async fn revert(site: &mut Site<'_>) -> Checked {
    let (voter, running) = site.leader().await?;
    let survivor = site.any_server_but(voter);
    for node in site
        .nodes()
        .into_iter()
        .filter(|node| ![voter, survivor].contains(node))
    {
        site.set(node, Some(Fault::PowerLoss));
        site.pass(2000).await?;
    }
    site.until(
        "liveness: the leader does not become the sole voter",
        |_| {
            is_sole_voter(
                &running.consensus.raft_status().voters,
                running.consensus.me(),
            )
            .then_some(())
        },
    )
    .await?;
    site.write().await?;
    let snapshot = site.universe.with(|s| s.nodes[voter].disk.duplicate());
    site.write().await?;
    site.set(voter, Some(Fault::PowerLoss));
    site.owner().await?;
    site.universe
        .with(|s| (s.nodes[voter].disk, s.has_forked) = (snapshot, true));
    site.set(voter, Some(Fault::Blocked));
    site.throughout(
        4000,
        "handover: the survivor yielded to a reverted voter",
        |site| site.owners() == [survivor],
    )
    .await?;
    site.set(voter, None);
    expect_fenced(site, voter).await
}

/// The owner keeps the rules of `"serve"` until an absent member has stored `"stop"`.
pub(super) async fn leaving(site: &mut Site<'_>) -> Checked {
    let (leader, running) = site.leader().await?;
    let absent = site.any_server_but(leader);
    site.set(absent, Some(Fault::Blocked));
    site.pass(2000).await?;
    let (mut config, text) = configuration::of(site.universe, 1);
    config.on_quorum_loss = OnQuorumLoss::Stop;
    site.commit(Command::Configure {
        config,
        text,
        expect: None,
    })
    .await?;
    if site.universe.planted == Planted::StopsAtOnce {
        let config_version = running.consensus.facts().config_version;
        for from in [SurvivorPhase::Leaving, SurvivorPhase::Flushing] {
            site.commit(Command::EndSurvivorPhase {
                config_version,
                from,
            })
            .await?;
        }
    }
    site.pass(3000).await?;
    site.set(leader, Some(Fault::Switch(Port::Dead)));
    site.owner().await?;
    site.repair_all();
    site.until(
        "liveness: the change to \"stop\" does not take effect",
        |site| {
            (!site
                .universe
                .leader()?
                .1
                .consensus
                .facts()
                .survivors_possible())
            .then_some(())
        },
    )
    .await?;
    site.must_serve = false;
    site.set_all(Some(Fault::PowerLoss));
    site.set(absent, None);
    site.throughout(5000, "stop: a node serves without quorum", |site| {
        !site.is_survivor(absent)
    })
    .await
}

/// A node that missed its removal serves while it hears nobody, and then stops for good.
pub(super) async fn removal(site: &mut Site<'_>) -> Checked {
    let (leader, _) = site.leader().await?;
    let removed = site.any_server_but(leader);
    site.write().await?;
    site.set(removed, Some(Fault::PowerLoss));
    site.pass(2000).await?;
    let is_removed =
        membership::take_out(site.universe, removed, site.universe.id_of(removed)).await;
    ensure(is_removed, || {
        format!("liveness: node-{removed} cannot be removed")
    })?;
    site.write().await?;
    site.set_all(Some(Fault::PowerLoss));
    site.set(removed, Some(Fault::Blocked));
    site.owner().await?;
    site.pass(below(300)).await?;
    for node in site.nodes().into_iter().filter(|node| *node != removed) {
        site.set(node, None);
    }
    expect_fenced(site, removed).await
}

/// A survivor stops for good when another node has run `recover --alone`.
pub(super) async fn recovery(site: &mut Site<'_>) -> Checked {
    let survivor = any_of(&site.servers());
    let recovered = site.any_server_but(survivor);
    site.write().await?;
    site.set_all(Some(Fault::PowerLoss));
    site.set(survivor, Some(Fault::Blocked));
    site.owner().await?;
    site.universe.with(|s| s.has_forked = true);
    recover_alone::recover(site.universe, recovered).await?;
    site.set(recovered, None);
    expect_fenced(site, survivor).await
}

async fn expect_fenced(site: &mut Site<'_>, node: usize) -> Checked {
    site.obsolete = Some(node);
    site.until("fencing: an obsolete node keeps running", |site| {
        site.is_fenced(node).then_some(())
    })
    .await
}
