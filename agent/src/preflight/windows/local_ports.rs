//! Whether Windows Firewall lets clients reach the local ports of a node in native mode.

use super::firewall::{Access, FirewallProfile, FirewallSettings, Target};
use crate::preflight::CheckOutcome;
use ha_core::model::{LocalPorts, PortRange, VirtualIp};
use std::net::IpAddr;

/// An entry of `local_ports`, and the profiles that block a part of it.
struct Entry<'a> {
    address: IpAddr,
    ports: PortRange,
    closed: Vec<(&'a FirewallProfile, Access)>,
    is_closed_everywhere: bool,
}

/// `local_ports = "all"` names no port that the application needs, so it has no entries.
fn entries<'a>(settings: &'a FirewallSettings, vips: &[VirtualIp]) -> Vec<Entry<'a>> {
    let mut found = Vec::new();
    for vip in vips {
        let LocalPorts::Listed(ranges) = &vip.floating.local_ports else {
            continue;
        };
        for &ports in ranges {
            let samples = settings.sample_ports(ports);
            let closed = Vec::from_iter(settings.profiles.iter().filter_map(|profile| {
                let target = Target::Application(vip.address, ports.protocol);
                let access = samples
                    .iter()
                    .map(|port| settings.access(profile, target, *port));
                Some((
                    profile,
                    access.max().filter(|worst| *worst != Access::Open)?,
                ))
            }));
            let is_closed_everywhere = closed.len() == settings.profiles.len();
            found.push(Entry {
                address: vip.address,
                ports,
                closed,
                is_closed_everywhere,
            });
        }
    }
    found
}

/// The entries that a local rule would open. One that the administrator has blocked, or has opened
/// for some clients or profiles, is left out.
pub fn ports_without_rule(
    settings: &FirewallSettings,
    vips: &[VirtualIp],
) -> Vec<(IpAddr, PortRange)> {
    let can_open = |(profile, access): &(&FirewallProfile, Access)| {
        profile.uses_local_rules && *access == Access::NoRule
    };
    let entries = entries(settings, vips).into_iter();
    let wanted = entries.filter(|e| e.is_closed_everywhere && e.closed.iter().any(can_open));
    wanted.map(|entry| (entry.address, entry.ports)).collect()
}

pub(super) fn check(settings: &FirewallSettings, vips: &[VirtualIp]) -> CheckOutcome {
    if settings.service_disabled {
        return CheckOutcome::skipped("the Windows Firewall service is disabled");
    }
    let mut entries = entries(settings, vips);
    if entries.is_empty() {
        return CheckOutcome::skipped("no list of `local_ports` is known");
    }
    entries.retain(|entry| !entry.closed.is_empty());
    let (closed, partly): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|e| e.is_closed_everywhere);
    let list =
        |entries: &[Entry]| Vec::from_iter(entries.iter().map(|e| e.ports.to_string())).join(", ");
    if !closed.is_empty() {
        let mut remedies = Vec::from_iter(
            closed
                .iter()
                .map(|e| super::firewall::remedy(&e.closed, e.ports)),
        );
        remedies.dedup();
        let found = format!(
            "Windows Firewall does not allow the local ports {}, so clients may not reach the application",
            list(&closed)
        );
        return CheckOutcome::warning(found, remedies.join("\n"));
    }
    CheckOutcome::ok(match partly.is_empty() {
        true => "Windows Firewall allows the local ports".to_owned(),
        false => format!(
            "Windows Firewall allows the local ports {} only in some profiles (`Get-NetConnectionProfile` shows the active one)",
            list(&partly)
        ),
    })
}
