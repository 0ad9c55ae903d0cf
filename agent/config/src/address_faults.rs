//! Finds addresses that are well-formed, but cannot do what their author intended.
//!
//! The parser accepts them, because earlier releases stored them, and such a configuration must
//! still run and be editable. Only a change that introduces one is refused.

use crate::document::leaves;
use crate::problems::{Checker, PROBLEMS_MAX, Problems};
use ha_core::base::network::{Network, StrayNetmask, is_mistyped_address};
use ha_core::model::{Backend, ClusterConfig, VirtualIp};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

pub(crate) const MISTYPED: &str = "which is neither an IP address nor a DNS name";

struct Fault {
    key: &'static str,
    /// The address, without a prefix length.
    value: String,
    /// Follows the value in a message.
    why: String,
    remedy: String,
    /// Otherwise the setting works for some clients, and causes only a warning.
    is_fatal: bool,
}

/// Refuses the addresses of `new` that cannot work, unless `old` has them too.
///
/// # Errors
/// Returns one problem for each such address.
pub fn check_new_addresses(
    file: &str,
    text: &str,
    old: Option<&ClusterConfig>,
    new: &ClusterConfig,
) -> Result<(), Problems> {
    let stored = old.into_iter().flat_map(faults).filter(|f| f.is_fatal);
    let stored = BTreeSet::from_iter(stored.map(|f| (f.key, f.value)));
    let mut found = faults(new);
    found.retain(|f| f.is_fatal && !stored.contains(&(f.key, f.value.clone())));
    locate(file, text, &found)
}

/// Warns about each doubtful or unusable address, with its file and line.
pub fn address_warnings(file: &str, text: &str, config: &ClusterConfig) -> Vec<String> {
    let found = locate(file, text, &faults(config))
        .err()
        .unwrap_or_default();
    found.0.iter().map(ToString::to_string).collect()
}

/// Describes the addresses of a running configuration that cannot work.
pub fn unusable_addresses(config: &ClusterConfig) -> Vec<String> {
    let fatal = faults(config).into_iter().filter(|f| f.is_fatal);
    let text = |f: Fault| {
        format!(
            "the setting {} has {}, {}: {}",
            f.key, f.value, f.why, f.remedy
        )
    };
    fatal.take(PROBLEMS_MAX).map(text).collect()
}

fn locate(file: &str, text: &str, faults: &[Fault]) -> Result<(), Problems> {
    if faults.is_empty() {
        return Ok(());
    }
    let (mut checker, leaves) = (Checker::new(file, text), leaves(text));
    for fault in faults.iter().take(PROBLEMS_MAX) {
        let leaf = leaves.iter().find(|leaf| {
            let value = leaf.value.split('/').next().unwrap_or_default();
            value.eq_ignore_ascii_case(&fault.value)
                && fault.key.split('.').all(|key| leaf.probe.contains(key))
        });
        let (at, found) = (
            leaf.map_or(0, |leaf| leaf.span.start),
            format!("{}, {}", fault.value, fault.why),
        );
        checker.problem(at, fault.key, found, &fault.remedy);
    }
    checker.finish(Some(()))
}

fn faults(config: &ClusterConfig) -> Vec<Fault> {
    let mut found = Vec::from_iter(config.virtual_ips.iter().filter_map(reserved_address));
    found.extend(config.virtual_ips.iter().filter_map(link_local_address));
    for f in &config.frontends {
        for (key, list) in [
            ("frontend.allow", &f.allow),
            ("frontend.deny", &f.deny),
            ("frontend.accept_proxy", &f.accept_proxy),
            ("frontend.forwardfor_except", &f.forwardfor_except),
        ] {
            found.extend(stray_netmask(key, &f.name, list));
        }
    }
    if let Some(probe) = &config.owner_probe {
        found.extend(stray_netmask(
            "owner_probe.allow",
            "the owner probe",
            &probe.allow,
        ));
    }
    for backend in &config.backends {
        found.extend(server_faults(config, backend));
        for pin in &backend.pins {
            found.extend(stray_netmask(
                "backend.pin.clients",
                &backend.name,
                &pin.clients,
            ));
        }
    }
    for group in &config.groups {
        for member in &group.members {
            found.extend(stray_netmask(
                "group.member.clients",
                &group.name,
                &member.clients,
            ));
        }
    }
    found
}

fn stray_netmask(key: &'static str, owner: &str, list: &[Network]) -> Option<Fault> {
    StrayNetmask::find(list).map(|stray| Fault {
        key,
        value: stray.netmask.to_string(),
        why: format!("a netmask that {owner} lists as a separate entry, which matches no client"),
        remedy: stray.remedy(),
        is_fatal: stray.meant.is_some(),
    })
}

fn reserved_address(vip: &VirtualIp) -> Option<Fault> {
    // A /31 or /32 has neither a network address nor a broadcast address.
    let (IpAddr::V4(address), 0..=30) = (vip.address, vip.prefix) else {
        return None;
    };
    let host_bits = u32::MAX >> vip.prefix;
    let (kind, who, is_fatal) = match address.to_bits() & host_bits {
        0 => ("network", "some clients", false),
        host if host == host_bits => ("broadcast", "clients", true),
        _ => return None,
    };
    let subnet = Network::of(vip.address, vip.prefix);
    Some(Fault {
        key: "virtual_ip.address",
        value: address.to_string(),
        why: format!("the {kind} address of {subnet}, to which {who} cannot connect"),
        remedy: "use a free host address of the subnet, or correct the prefix length".to_owned(),
        is_fatal,
    })
}

/// The parser refuses an IPv6 one. An IPv4 one works within its network segment.
fn link_local_address(vip: &VirtualIp) -> Option<Fault> {
    let is_link_local = matches!(vip.address, IpAddr::V4(address) if address.is_link_local());
    is_link_local.then(|| Fault {
        key: "virtual_ip.address",
        value: vip.address.to_string(),
        why: "a link-local address, which no client behind a router can reach".to_owned(),
        remedy: "use a free address in the nodes' subnet".to_owned(),
        is_fatal: false,
    })
}

fn server_faults(config: &ClusterConfig, backend: &Backend) -> Vec<Fault> {
    let mut found = Vec::new();
    for server in &backend.servers {
        let fault = |key: &'static str, value: String, why: String| Fault {
            key,
            value,
            why,
            remedy: format!(
                "give server {}/{} the address of its own machine",
                backend.name, server.name
            ),
            is_fatal: true,
        };
        let key = "backend.server.address";
        if let Some(name) = server
            .dns_name
            .as_deref()
            .filter(|n| is_mistyped_address(n))
        {
            found.push(fault(key, name.to_owned(), MISTYPED.to_owned()));
        }
        let Some(vip) = config
            .virtual_ips
            .iter()
            .find(|v| Some(v.address) == server.address)
        else {
            continue;
        };
        // Another port of the VIP can lead to another frontend, or to a program on the owner.
        let looping = config.frontends_of(&backend.name).find(|f| {
            let listens = |port: u16| f.listeners.iter().any(|l| l.contains(l.protocol, port));
            f.virtual_ips.contains(&vip.name) && server.port.is_none_or(listens)
        });
        if let Some(frontend) = looping {
            let why = format!(
                "the virtual IP of frontend {}, which would forward clients to itself",
                frontend.name
            );
            found.push(match server.port.filter(|_| server.instead_of.is_some()) {
                Some(port) => fault(
                    "backend.server.backup_server",
                    SocketAddr::new(vip.address, port).to_string(),
                    why,
                ),
                None => fault(key, vip.address.to_string(), why),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_cluster;

    const FILE: &str = "virtual_ip = [{ name = 'v', address = '10.0.0.100/24' }]
frontend = [{ name = 'f', virtual_ip = 'v', listeners = [7], backend = 'b', allow = ['::1'] }]
backend = [{ name = 'b', server = [{ name = 's', address = '10.0.0.5' }] }]";

    #[test]
    fn an_unusable_address_is_refused_unless_it_is_stored() {
        for (from, to, line, cause) in [
            ("100/24", "255/24", 1, "broadcast"),
            ("100/24", "103/255.255.255.252", 1, "10.0.0.100/30"),
            (
                "::1",
                "10.0.5.0', '255.255.254.0', '10.0.6.0",
                2,
                "10.0.6.0/23",
            ),
            (".5'", ".100'", 3, "to itself"),
            (".5'", ".100', port = 7", 3, "to itself"),
            (".5'", ".5', backup_server = '10.0.0.100:7'", 3, "to itself"),
            (".5'", ".5-9'", 3, MISTYPED),
            (".5'", ".5l'", 3, MISTYPED),
        ] {
            let text = FILE.replace(from, to);
            let config = parse_cluster("c", &text).unwrap().config;
            let problems = check_new_addresses("c", &text, None, &config).unwrap_err();
            assert_eq!(problems.0[0].line, line, "{problems}");
            assert!(problems.to_string().contains(cause), "{problems}");
            assert_eq!(
                check_new_addresses("c", &text, Some(&config), &config),
                Ok(())
            );
            assert_eq!(
                address_warnings("c", &text, &config),
                [problems.to_string()]
            );
            assert_eq!(unusable_addresses(&config).len(), 1);
        }
    }

    #[test]
    fn an_address_that_can_work_is_accepted() {
        for (from, to, warnings) in [
            ("100/24", "255/23", 0),
            ("100/24", "255/31", 0),
            ("100/24", "255/32", 0),
            ("100/24", "255", 0),
            ("100/24", "0/24", 1),
            ("10.0.0.100/24", "169.254.1.1/16", 1),
            ("::1", "10.0.5.0/255.255.255.0", 0),
            ("::1", "10.0.5.7', '255.255.255.255", 0),
            ("::1", "10.0.5.7', '255.255.255.0", 1),
            (".5'", ".100', port = 8", 0),
            (".5'", ".5.example.org'", 0),
            (".5'", ".lan'", 0),
        ] {
            let text = FILE.replace(from, to);
            let config = parse_cluster("c", &text).unwrap().config;
            assert_eq!(check_new_addresses("c", &text, None, &config), Ok(()));
            assert_eq!(
                address_warnings("c", &text, &config).len(),
                warnings,
                "{to}"
            );
        }
    }
}
