//! Scenarios in which only the gateway shows which servers are cut off.

use super::Checked;
use super::site::{Fault, Site, any_of, ensure};
use crate::cluster::scheduler::{below, between, world_ms};
use crate::cluster::segment::Port;
use ha_core::control::controller::Event;

const NO_UPLINK: Option<Fault> = Some(Fault::Switch(Port::NoUplink));

/// One hypervisor after another loses its uplink, and its guest may reboot meanwhile.
pub(super) async fn uplink(site: &mut Site<'_>) -> Checked {
    for _ in 0..3 {
        let (owner, _) = site.leader().await?;
        let cut_off = any_of(&[owner, site.any_server_but(owner)]);
        site.set(cut_off, NO_UPLINK);
        site.count("lost uplinks");
        site.pass(between(300, 7000)).await?;
        if below(2) == 0 {
            site.universe.lose_power(cut_off);
            site.set(cut_off, NO_UPLINK);
            site.pass(6000).await?;
        }
        site.repair_all();
        site.leader().await?;
        site.pass(2000).await?;
    }
    Ok(())
}

/// Any one server serves alone. A silent gateway stops it only if both fail together.
pub(super) async fn lost_gateway(site: &mut Site<'_>) -> Checked {
    let last = any_of(&site.servers());
    let fails_together = below(2) == 0;
    if below(3) == 0 {
        // The nodes stop relying on a gateway that is gone for good.
        site.set_gateway(false);
        world_ms(320_000).await;
        site.leader().await?;
        leave_alone(site, last);
        site.pass(6000).await?;
    } else if fails_together {
        site.must_serve = false;
        site.set_gateway(false);
        leave_alone(site, last);
        site.pass(6000).await?;
        ensure(site.owners().is_empty(), || {
            format!("one holder: node-{last} serves without an answer of the gateway")
        })?;
        if let Some(running) = site.universe.running(last) {
            running.driver.send(Event::ForgetGateway);
        }
        site.must_serve = true;
    } else {
        leave_alone(site, last);
        site.pass(6000).await?;
        site.set_gateway(false);
    }
    site.owner().await?;
    let stopped = "liveness: a silent gateway stopped the last server";
    site.throughout(6000, stopped, |site| site.owners() == [last])
        .await?;
    site.count("last servers without a gateway");
    site.set_gateway(true);
    Ok(())
}

/// The documented limits: a quorum loses its uplink, or a node that already serves alone. The others
/// then take the VIP too, until the uplink returns.
pub(super) async fn misled(site: &mut Site<'_>) -> Checked {
    let (owner, _) = site.leader().await?;
    let rival = site.any_server_but(owner);
    site.allow_overlap();
    if below(2) == 0 {
        leave_alone(site, owner);
        site.pass(6000).await?;
        site.set(owner, NO_UPLINK);
        site.set(rival, None);
    } else {
        for node in site.nodes().into_iter().filter(|node| *node != rival) {
            site.set(node, NO_UPLINK);
        }
    }
    site.pass(7000).await?;
    if site.owners().len() > 1 {
        site.count("two owners without an uplink");
    }
    site.repair_all();
    site.end_overlap().await
}

fn leave_alone(site: &mut Site<'_>, last: usize) {
    for node in site.nodes().into_iter().filter(|node| *node != last) {
        site.set(node, Some(Fault::PowerLoss));
    }
}
