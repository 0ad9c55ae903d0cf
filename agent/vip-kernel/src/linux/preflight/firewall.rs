//! Finds firewall rules that block a VIP by tracing a packet through the ruleset.
//!
//! Only the packet's address, port, interface and tracking state are known. A rule that depends on
//! anything else, such as the client's address or a rate, is assumed to let the packet pass. If a
//! rule that cannot be read decides, the result is reported as unknown.

mod iptables;
mod packet;
mod rules;
mod sources;
#[cfg(test)]
mod tests;

pub(crate) use rules::ForeignRules;
pub use sources::source_filter;

use std::net::IpAddr;

use ha_core::control::vip_probe::RANGE_MAX;
use ha_core::model::{PortRange, Protocol};

use crate::types::{FirewallManager, Interference};
use packet::Packet;
use rules::{Assume, BaseChain};

/// Ports of one address that clients must reach.
#[derive(Debug, Clone)]
pub struct OpenPorts {
    pub address: IpAddr,
    pub ports: Vec<PortRange>,
    /// The agent turns connection tracking off for the proxy's ports.
    pub is_proxied: bool,
}

/// A firewall rule or kernel setting that drops traffic, or may.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirewallProblem {
    pub found: String,
    pub remedy: String,
    /// The firewall manager, and the ports that it blocks.
    pub closed: Option<(FirewallManager, Vec<PortRange>)>,
}

/// A chain that drops packets, and the kind of packet that it drops.
#[derive(PartialEq, Eq)]
struct DropPoint {
    base: BaseChain,
    protocol: Protocol,
    /// Whether the packets are addressed to the VIP or sent from it.
    inbound: bool,
    /// They would pass if they were tracked.
    only_untracked: bool,
    /// No rule that cannot be read is involved.
    is_certain: bool,
}

/// Returns one finding per chain, protocol and direction that drops traffic for these ports. Each
/// comes with the name of its interface.
pub(crate) fn find_drops(
    rules: &ForeignRules,
    services: &[(&OpenPorts, &str)],
) -> Vec<FirewallProblem> {
    let mut all: Vec<(DropPoint, Vec<PortRange>)> = Vec::new();
    for (service, interface) in services {
        for (range, inbound) in service.ports.iter().flat_map(|r| [(r, true), (r, false)]) {
            let tracked = Packet {
                inbound,
                state: if inbound { "new" } else { "established" },
                ..first_packet(service.address, interface, range)
            };
            let state = if service.is_proxied {
                "untracked"
            } else {
                tracked.state
            };
            let packet = Packet {
                state,
                ..tracked.clone()
            };
            let filters = rules.bases(&packet).filter(|base| !base.is_nat);
            for base in filters.filter(|base| rules.stops(base, &packet, Assume::Worst)) {
                let key = DropPoint {
                    base: base.clone(),
                    protocol: range.protocol,
                    inbound,
                    only_untracked: !rules.stops(base, &tracked, Assume::Worst),
                    is_certain: rules.stops(base, &packet, Assume::Best),
                };
                // NAT sends a tracked packet elsewhere, such as to a container.
                if !service.is_proxied && redirecting_chain(rules, &packet).is_some() {
                    continue;
                }
                match all.iter_mut().find(|(k, _)| *k == key) {
                    Some((_, ranges)) if ranges.contains(range) => {}
                    Some((_, ranges)) => ranges.push(*range),
                    None => all.push((key, vec![*range])),
                }
            }
        }
    }
    all.sort_by_key(|(point, _)| !point.is_certain);
    all.iter()
        .map(|(point, ranges)| describe(rules, point, ranges))
        .collect()
}

/// Finds a NAT rule for one of the direct `ports`. It applies only on the VIP owner, or hides the
/// server's answers from the rules of direct mode.
pub(crate) fn find_nat(
    rules: &ForeignRules,
    vip: IpAddr,
    interface: &str,
    ports: &[PortRange],
) -> Option<Interference> {
    let mut ports = ports
        .iter()
        .flat_map(|range| sample(range).map(move |port| (range, port)));
    ports.find_map(|(range, port)| {
        let packet = Packet { port, ..first_packet(vip, interface, range) };
        let base = redirecting_chain(rules, &packet)?;
        let (family, table) = (&base.family, &base.table);
        Some(Interference {
            found: format!(
                "a NAT rule in table {family} {table} redirects port {port}/{}, as for a published port of a container, which direct mode cannot serve",
                range.protocol.word()
            ),
            remedy: "run the container with `--network host`, remove the rule, or use `forward = \"proxy\"`".to_owned(),
        })
    })
}

/// The first ports of a range, and its last.
fn sample(range: &PortRange) -> impl Iterator<Item = u16> + use<> {
    (range.first..range.last)
        .take(RANGE_MAX.into())
        .chain([range.last])
}

fn first_packet(address: IpAddr, interface: &str, range: &PortRange) -> Packet {
    Packet {
        protocol: range.protocol,
        inbound: true,
        address,
        port: range.first,
        interface: interface.to_owned(),
        state: "new",
        client: None,
    }
}

fn redirecting_chain<'a>(rules: &'a ForeignRules, packet: &Packet) -> Option<&'a BaseChain> {
    let mut nat = rules
        .bases(packet)
        .filter(|base| base.is_nat && packet.inbound);
    nat.find(|base| rules.stops(base, packet, Assume::Best))
}

fn describe(rules: &ForeignRules, point: &DropPoint, ranges: &[PortRange]) -> FirewallProblem {
    let labels: Vec<String> = ranges
        .iter()
        .map(|r| match r.first == r.last {
            true => r.first.to_string(),
            false => format!("{}-{}", r.first, r.last),
        })
        .collect();
    let base = &point.base;
    let (family, table, chain) = (&base.family, &base.table, &base.chain);
    let protocol = point.protocol.word();
    let of = match point.protocol {
        Protocol::Tcp => "",
        Protocol::Udp => "UDP ",
    };
    let way = if point.inbound { "to" } else { "from" };
    let traffic = format!(
        "traffic {way} the virtual IP's {of}ports {}",
        labels.join(", ")
    );
    if !point.is_certain {
        return FirewallProblem {
            found: format!(
                "it is unknown whether firewall chain {family} {table} {chain} passes {traffic}, because some of its rules cannot be read"
            ),
            remedy: "check these rules yourself; in a running cluster, `ha-cli status` shows whether the other nodes reach the TCP ports".to_owned(),
            closed: None,
        };
    }
    let found = format!("firewall chain {family} {table} {chain} drops {traffic}");
    let manager = match table.as_str() {
        _ if point.only_untracked || !point.inbound => None,
        "firewalld" => Some(FirewallManager::Firewalld),
        _ => rules.has_chain(base, "ufw").then_some(FirewallManager::Ufw),
    };
    let ports = match labels.as_slice() {
        [one] => one.clone(),
        several => format!("{{ {} }}", several.join(", ")),
    };
    let each = |before: &str, after: &str| {
        let each: Vec<String> = labels
            .iter()
            .map(|w| format!("{before}{w}{after}"))
            .collect();
        each.join(" ")
    };
    let field = if point.inbound { "dport" } else { "sport" };
    let remedy = if manager.is_none() && rules.is_of_iptables(base) {
        let state = if point.only_untracked {
            " -m conntrack --ctstate UNTRACKED"
        } else {
            ""
        };
        let command = |ports: &String| {
            let ports = ports.replace('-', ":");
            format!(
                "{family}tables -t {table} -I {chain} -p {protocol} --{field} {ports}{state} -j ACCEPT"
            )
        };
        let commands = Vec::from_iter(labels.iter().map(command)).join(" && ");
        format!("run `{commands}` and add the rule to the firewall's configuration file")
    } else if point.only_untracked {
        format!(
            "the agent bypasses connection tracking so that NAT rules do not apply; allow this traffic with `nft insert rule {family} {table} {chain} {protocol} {field} {ports} ct state untracked accept`"
        )
    } else if manager == Some(FirewallManager::Firewalld) {
        format!(
            "run `firewall-cmd --permanent {} && firewall-cmd --reload`",
            each("--add-port=", &format!("/{protocol}"))
        )
    } else if manager == Some(FirewallManager::Ufw) {
        let commands: Vec<String> = labels
            .iter()
            .map(|w| format!("ufw allow {}/{protocol}", w.replace('-', ":")))
            .collect();
        format!("run `{}`", commands.join(" && "))
    } else {
        format!(
            "run `nft insert rule {family} {table} {chain} {protocol} {field} {ports} accept` and add the rule to the firewall's configuration file"
        )
    };
    let closed = manager.map(|manager| (manager, ranges.to_vec()));
    FirewallProblem {
        found,
        remedy,
        closed,
    }
}
