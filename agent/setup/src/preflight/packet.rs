//! The checks for `vip = "packet"`, on both platforms.

use super::{CheckOutcome, Finding, PreflightContext, PreflightStage, finding};
use ha_config::VipMode;
use ha_core::model::{ClusterConfig, node_address};
use ha_node_host::vip;
use ha_vip_kernel::AddressInUse;
use ha_vip_packet::Facts;
use std::net::IpAddr;

pub(super) const UNTIL_THEN: &str = "until then this node does not own the virtual IP; if it never should, set vip = \"none\" (`ha-agent setup --vip-mode none`)";

pub(super) fn check(context: &PreflightContext) -> Vec<Finding> {
    // The running agent reports its own obstacles, and a search for conflicts would delay its start.
    if context.config.vip_mode() != VipMode::Packet || context.stage == PreflightStage::Starting {
        return Vec::new();
    }
    let vips = vip::vips(&context.config.interfaces, context.virtual_ips());
    let facts = ha_vip_packet::preflight(&vip::settings(context.config), &vips);
    vec![
        finding("virtual IP", virtual_ip(&facts, context)),
        finding("offloads", offloads(&facts)),
    ]
}

/// Refuses a setting that would keep this node, and so perhaps every node, from owning the virtual IP.
pub(super) fn refuse_if(
    context: &PreflightContext,
    is_used: fn(&ClusterConfig) -> bool,
    setting: &str,
    remedy: &str,
) -> Vec<Finding> {
    let has_driver = || {
        ha_vip_packet::preflight(&vip::settings(context.config), &[])
            .driver
            .is_ok()
    };
    if context.config.vip_mode() != VipMode::Packet
        || !context.cluster.is_some_and(is_used)
        || !has_driver()
    {
        return Vec::new();
    }
    let found = format!("packet mode does not support `{setting}`");
    vec![finding("virtual IP", CheckOutcome::failed(found, remedy))]
}

/// The warning about a capture driver that is not restricted to administrators.
pub fn open_to_all(driver: &ha_vip_packet::Driver) -> Option<CheckOutcome> {
    let name = &driver.description;
    let found = format!("{name} lets every user of this machine capture and send packets");
    let remedy =
        "reinstall it with the option \"Restrict Npcap driver's access to Administrators only\"";
    (driver.admin_only == Some(false)).then(|| CheckOutcome::warning(found, remedy))
}

/// A node that cannot own the virtual IP is still a useful member, so an obstacle only warns. A
/// change must not cause one, because it could do so on every node.
fn virtual_ip(facts: &Facts, context: &PreflightContext) -> CheckOutcome {
    let own = context
        .config
        .conflicting_virtual_ips(context.virtual_ips());
    if let Some(own) = own.first() {
        return CheckOutcome::failed(own.to_string(), node_address::REMEDY);
    }
    if context.stage == PreflightStage::Applying {
        // A node without the driver owns no virtual IP anyway.
        return new_obstacles(if facts.driver.is_ok() {
            &facts.obstacles
        } else {
            &[]
        });
    }
    if let Some(used) = facts.conflicts.first() {
        return conflict(used, context);
    }
    let driver = match &facts.driver {
        Ok(driver) => driver,
        Err(why) => return CheckOutcome::warning(why.to_string(), UNTIL_THEN),
    };
    if !facts.obstacles.is_empty() {
        return CheckOutcome::warning(facts.obstacles.join("; "), UNTIL_THEN);
    }
    if facts.adapters.is_empty() {
        return CheckOutcome::warning(
            format!(
                "no Ethernet adapter was found for {}",
                context.config.address
            ),
            "set `interface` in agent.toml, or add --cluster so that the virtual IP's subnet selects the adapter",
        );
    }
    if let Some(warning) = open_to_all(driver) {
        return warning;
    }
    let names: Vec<&str> = facts.adapters.iter().map(|a| a.name.as_str()).collect();
    CheckOutcome::ok(format!(
        "packet mode uses {} on {}",
        driver.description,
        names.join(", ")
    ))
}

/// Judges the obstacles of a changed configuration.
pub(super) fn new_obstacles(obstacles: &[String]) -> CheckOutcome {
    match obstacles.is_empty() {
        true => CheckOutcome::ok("the virtual IPs add no obstacle"),
        false => CheckOutcome::failed(
            obstacles.join("; "),
            "correct the virtual IP, or set vip = \"none\" on a node that need not own it",
        ),
    }
}

/// Once the cluster exists, the machine that uses the address may be its VIP owner.
pub(super) fn conflict(
    (address, taken): &(IpAddr, AddressInUse),
    context: &PreflightContext,
) -> CheckOutcome {
    let (found, remedy) = taken.describe(*address);
    match context.stage {
        PreflightStage::Creating => CheckOutcome::failed(found, remedy),
        _ => CheckOutcome::warning(
            found,
            format!("unless that is a member of this cluster, {remedy}"),
        ),
    }
}

pub fn offloads(facts: &Facts) -> CheckOutcome {
    if let Some(problem) = facts.adapters.iter().find_map(|a| a.coalescing.as_ref()) {
        return CheckOutcome::warning(&problem.found, &problem.remedy);
    }
    let mut adapters = facts.adapters.iter();
    match adapters.find(|a| a.settings.as_ref().is_some_and(|s| s.rsc.is_none())) {
        Some(adapter) => CheckOutcome::skipped(&format!(
            "{} has no RSC setting; if it belongs to a team or a virtual switch, check the physical adapters with `Get-NetAdapterRsc`",
            adapter.name
        )),
        None if facts.adapters.is_empty() => CheckOutcome::skipped("no adapter was found"),
        None => CheckOutcome::ok("no offload is known to prevent the verification of checksums"),
    }
}
