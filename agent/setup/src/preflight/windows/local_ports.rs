//! Whether Windows Firewall lets clients reach the local ports of a node in native mode.

use super::firewall::{Access, FirewallProfile, FirewallSettings, Target};
use crate::preflight::CheckOutcome;
use ha_core::model::{LocalPorts, PortRange, VirtualIp};
use std::net::IpAddr;

/// Adjacent local ports that the rules treat alike, with their access in each profile.
struct Part<'a> {
    address: IpAddr,
    ports: PortRange,
    access: Vec<(&'a FirewallProfile, Access)>,
}

impl Part<'_> {
    fn is_closed_to_all(&self) -> bool {
        self.access
            .iter()
            .all(|(_, access)| *access >= Access::NoRule)
    }

    /// Who cannot connect. `None` if everybody can.
    fn limits(&self) -> Option<String> {
        if self.is_closed_to_all() {
            return Some(format!("{} (closed)", self.ports));
        }
        let limits = Vec::from_iter(self.access.iter().filter_map(
            |(profile, access)| match access {
                Access::Open => None,
                Access::SomeClients => {
                    Some(format!("{}: only some remote addresses", profile.name))
                }
                Access::NoRule | Access::Blocked(_) => Some(format!("{}: closed", profile.name)),
            },
        ));
        (!limits.is_empty()).then(|| format!("{} ({})", self.ports, limits.join(", ")))
    }
}

/// `local_ports = "all"` names no port that the application needs, so it has no parts.
fn parts<'a>(settings: &'a FirewallSettings, vips: &[VirtualIp]) -> Vec<Part<'a>> {
    let mut found: Vec<Part> = Vec::new();
    for vip in vips {
        let LocalPorts::Listed(ranges) = &vip.floating.local_ports else {
            continue;
        };
        for &range in ranges {
            let target = Target::Application(vip.address, range.protocol);
            for first in settings.first_ports(range) {
                let access = Vec::from_iter(
                    settings
                        .profiles
                        .iter()
                        .map(|p| (p, settings.access(p, target, first))),
                );
                match found.last_mut().filter(|_| first > range.first) {
                    Some(previous) if previous.access == access => continue,
                    Some(previous) => previous.ports.last = first - 1,
                    None => {}
                }
                found.push(Part {
                    address: vip.address,
                    ports: PortRange { first, ..range },
                    access,
                });
            }
        }
    }
    found
}

/// The ports that a local rule would open. Those that the administrator has blocked, or has opened
/// for some clients or profiles, are left out.
pub fn ports_without_rule(
    settings: &FirewallSettings,
    vips: &[VirtualIp],
) -> Vec<(IpAddr, PortRange)> {
    let can_open = |(profile, access): &(&FirewallProfile, Access)| {
        profile.uses_local_rules && *access == Access::NoRule
    };
    let parts = parts(settings, vips).into_iter();
    let wanted = parts.filter(|part| part.is_closed_to_all() && part.access.iter().any(can_open));
    wanted.map(|part| (part.address, part.ports)).collect()
}

pub(super) fn check(settings: &FirewallSettings, vips: &[VirtualIp]) -> CheckOutcome {
    if settings.service_disabled {
        return CheckOutcome::skipped("the Windows Firewall service is disabled");
    }
    let parts = parts(settings, vips);
    if parts.is_empty() {
        return CheckOutcome::skipped("no list of `local_ports` is known");
    }
    let limits = Vec::from_iter(parts.iter().filter_map(Part::limits));
    if limits.is_empty() {
        return CheckOutcome::ok("Windows Firewall allows the local ports");
    }
    let closed = parts.iter().filter(|part| part.is_closed_to_all());
    let mut remedies = Vec::from_iter(
        closed.map(|part| super::firewall::remedy(&part.access, part.ports, Some(part.address))),
    );
    if remedies.len() < limits.len() {
        remedies.push("check in wf.msc that the rules cover all clients and nodes in the active profile (`Get-NetConnectionProfile`)".to_owned());
    }
    remedies.dedup();
    let found = format!(
        "Windows Firewall may keep clients from the local ports {}",
        limits.join(", ")
    );
    CheckOutcome::warning(found, remedies.join("\n"))
}
