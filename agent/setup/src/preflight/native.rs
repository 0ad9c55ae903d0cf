//! Whether this machine can own the virtual IPs with `vip = "native"`.

use super::packet::{UNTIL_THEN, conflict, new_obstacles};
use super::{CheckOutcome, Finding, PreflightContext, PreflightStage, finding};
use ha_config::VipMode;
use ha_core::model::node_address;
use ha_node_host::vip;
use ha_vip_packet::host;
use std::collections::BTreeSet;
use std::io;

/// The name of a check whose warning stops only `setup`. Its remedy can need a reboot, which must
/// not delay a recovery.
pub(crate) const ANNOUNCE_CHECK: &str = "announce";

pub(super) fn check(context: &PreflightContext) -> Vec<Finding> {
    // The running agent reports its own obstacles.
    if context.config.vip_mode() != VipMode::Native || context.stage == PreflightStage::Starting {
        return Vec::new();
    }
    let outcome = virtual_ip(context).unwrap_or_else(|error| {
        CheckOutcome::warning(
            format!("cannot examine the network: {error}"),
            "check the adapters with `Get-NetIPAddress`, and run `ha-agent selftest --vip native --address SPARE`",
        )
    });
    let mut findings = vec![finding("virtual IP", outcome)];
    if let Some((found, remedy)) = announcement_fault(context) {
        findings.push(finding(
            ANNOUNCE_CHECK,
            CheckOutcome::warning(found, remedy),
        ));
    }
    findings
}

fn announcement_fault(context: &PreflightContext) -> Option<(String, String)> {
    let config = context.config;
    let (settings, adapters) = (vip::settings(config), host::adapters().ok()?);
    let vips = vip::vips(&config.interfaces, context.virtual_ips());
    // A joining node does not know the virtual IPs yet.
    let own = vips.is_empty().then_some((settings.node_address, None));
    vips.iter()
        .map(|vip| (vip.address, vip.interface.as_ref()))
        .chain(own)
        .filter_map(|(address, name)| host::choose(&settings, address, name, &adapters).ok())
        .find_map(host::Adapter::announcement_fault)
}

fn virtual_ip(context: &PreflightContext) -> io::Result<CheckOutcome> {
    let config = context.config;
    if let Some(own) = config
        .conflicting_virtual_ips(context.virtual_ips())
        .first()
    {
        return Ok(CheckOutcome::failed(own.to_string(), node_address::REMEDY));
    }
    let vips = vip::vips(&config.interfaces, context.virtual_ips());
    let stack = ha_vip_native::system()?;
    let plan = ha_vip_native::preflight(&*stack, &vip::settings(config), &vips)?;
    // Windows answers for a static address, whichever node owns the virtual IP.
    if let Some((address, taken)) = plan.in_use.first() {
        let (found, remedy) = taken.describe(*address);
        return Ok(CheckOutcome::failed(found, remedy));
    }
    if context.stage == PreflightStage::Applying {
        return Ok(new_obstacles(&plan.obstacles));
    }
    if !plan.obstacles.is_empty() {
        return Ok(CheckOutcome::warning(plan.obstacles.join("; "), UNTIL_THEN));
    }
    if vips.is_empty() {
        return Ok(CheckOutcome::skipped(
            "the virtual IPs are unknown without --cluster",
        ));
    }
    if let Some(used) = ha_vip_native::neighbours::conflicts(&stack, &plan)?.first() {
        return Ok(conflict(used, context));
    }
    let names = BTreeSet::from_iter(plan.placed.iter().map(|vip| vip.adapter.name.as_str()));
    Ok(CheckOutcome::ok(format!(
        "native mode uses {}, and no other machine answers for the virtual IPs",
        Vec::from_iter(names).join(", ")
    )))
}
