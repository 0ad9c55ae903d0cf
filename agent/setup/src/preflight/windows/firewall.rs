//! Decides from the settings of Windows Firewall whether a port is open.
//!
//! A rule is a string of `Key=Value|` fields, in the format of \[MS-GPFAS\].

use ha_core::base::network::{Network, address_and_prefix};
use ha_core::control::source_scope::{AddressSpan, span};
use ha_core::model::{PortRange, Protocol};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The settings of one profile, after Group Policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirewallProfile {
    /// `Domain`, `Private` or `Public`.
    pub name: &'static str,
    pub enabled: bool,
    pub allows_by_default: bool,
    /// "Block all incoming connections", which overrides the rules.
    pub blocks_all: bool,
    /// Group Policy can disable the local rules.
    pub uses_local_rules: bool,
}

#[derive(Clone, Debug)]
pub struct FirewallSettings {
    pub service_disabled: bool,
    pub profiles: Vec<FirewallProfile>,
    pub local_rules: Vec<String>,
    pub policy_rules: Vec<String>,
    /// The path of the agent's program.
    pub program: String,
}

/// What listens on a port.
#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The agent, with TCP.
    Agent,
    /// An unknown program on this virtual IP.
    Application(IpAddr, Protocol),
    /// Windows itself, which answers echo requests. They have no port.
    Ping { is_ipv4: bool },
}

/// What a profile does with an incoming connection, from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Open,
    /// The application's rules name remote addresses.
    SomeClients,
    NoRule,
    /// The name of the rule or setting.
    Blocked(String),
}

/// The fields that limit a rule to Store apps or to users.
const OTHER_OWNERS: [&str; 4] = ["AppPkgId", "PFN", "LUOwn", "LUAuth"];
/// The fields that limit a rule to some addresses or interfaces begin like this.
const SOME_PEERS: [&str; 5] = ["RA4", "RA6", "LA4", "LA6", "IF"];
const SOME_CLIENTS: [&str; 3] = ["RA4", "RA6", "IF"];

impl FirewallSettings {
    /// The first port of each part of `range` that the rules may treat differently.
    pub(super) fn first_ports(&self, range: PortRange) -> BTreeSet<u16> {
        let rules = self.local_rules.iter().chain(&self.policy_rules);
        let named = rules.flat_map(|text| Rule(text).ports()).flatten();
        let edges = named.flat_map(|(first, last)| [first, last.saturating_add(1)]);
        edges
            .filter(|port| (range.first..=range.last).contains(port))
            .chain([range.first])
            .collect()
    }

    /// The active rules of `profile` for this traffic, whichever clients they name.
    pub(super) fn matching(
        &self,
        profile: &FirewallProfile,
        target: Target,
        port: u16,
    ) -> impl Iterator<Item = Rule<'_>> {
        let local = self.local_rules.iter().filter(|_| profile.uses_local_rules);
        let rules = local.chain(&self.policy_rules).map(|text| Rule(text));
        rules.filter(move |rule| rule.matches(profile.name, target, port, &self.program))
    }

    pub(super) fn access(&self, profile: &FirewallProfile, target: Target, port: u16) -> Access {
        if !profile.enabled {
            return Access::Open;
        }
        if profile.blocks_all {
            return Access::Blocked("Block all incoming connections".to_owned());
        }
        let mut access = if profile.allows_by_default {
            Access::Open
        } else {
            Access::NoRule
        };
        let mut at_best = Access::Open;
        for rule in self.matching(profile, target, port) {
            // A rule for the application has matched the local address.
            let (is_partial, limit) = match target {
                Target::Agent | Target::Ping { .. } => (rule.names(&SOME_PEERS), Access::Open),
                Target::Application(..) => (rule.names(&SOME_CLIENTS), Access::SomeClients),
            };
            // A block rule wins over any allow rule. One for some peers may not concern members.
            if rule.has("Action", "Block") {
                if !is_partial {
                    return Access::Blocked(rule.values("Name").collect());
                }
                at_best = limit;
            } else if rule.has("Action", "Allow") {
                access = access.min(if is_partial { limit } else { Access::Open });
            }
        }
        access.max(at_best)
    }
}

pub(super) struct Rule<'a>(&'a str);

impl<'a> Rule<'a> {
    pub(super) fn fields(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.0.split('|').filter_map(|field| field.split_once('='))
    }

    fn values(&self, key: &'static str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.fields()
            .filter(move |(k, _)| *k == key)
            .map(|(_, value)| value)
    }

    pub(super) fn has(&self, key: &'static str, wanted: &str) -> bool {
        self.values(key)
            .any(|value| value.eq_ignore_ascii_case(wanted))
    }

    /// A missing field matches everything.
    fn admits(&self, key: &'static str, wanted: &str) -> bool {
        self.values(key).next().is_none() || self.has(key, wanted)
    }

    pub(super) fn names(&self, prefixes: &[&str]) -> bool {
        self.fields()
            .any(|(key, _)| prefixes.iter().any(|start| key.starts_with(start)))
    }

    /// The first and last port of each range. `None` for a keyword such as `RPC`, which is never ours.
    fn ports(&self) -> impl Iterator<Item = Option<(u16, u16)>> + use<'a> {
        let ports = self.fields().filter(|(key, _)| key.starts_with("LPort"));
        ports.map(|(_, range)| match range {
            "RPC-EPMap" => Some((135, 135)),
            _ => bounds(range),
        })
    }

    fn admits_address(&self, address: IpAddr) -> bool {
        let is_limited = self.fields().any(|(key, _)| ["LA4", "LA6"].contains(&key));
        !is_limited
            || self
                .values(if address.is_ipv4() { "LA4" } else { "LA6" })
                .filter_map(addresses)
                .any(|(first, last)| first <= address && address <= last)
    }

    fn matches(&self, profile: &str, target: Target, port: u16, program: &str) -> bool {
        if !self.has("Active", "TRUE") || !self.has("Dir", "In") {
            return false;
        }
        let names_ports = self.ports().next().is_some();
        let is_for_target = match target {
            Target::Agent => {
                self.admits("Protocol", "6")
                    && self.admits("App", program)
                    && (self.admits("Svc", ha_os::service::NAME) || self.has("Svc", "*"))
            }
            Target::Ping { is_ipv4 } => {
                let (protocol, key, echo) = match is_ipv4 {
                    true => ("1", "ICMP4", ["8:*", "8:0"]),
                    false => ("58", "ICMP6", ["128:*", "128:0"]),
                };
                self.admits("Protocol", protocol)
                    && echo.iter().any(|kind| self.admits(key, kind))
                    && self.admits("App", "System")
                    && !self.names(&["Svc"])
            }
            // The program of a rule that names the port is taken to be the application.
            Target::Application(address, protocol) => {
                self.admits(
                    "Protocol",
                    if protocol == Protocol::Tcp { "6" } else { "17" },
                ) && self.admits_address(address)
                    && (names_ports || !self.fields().any(|(key, _)| ["App", "Svc"].contains(&key)))
            }
        };
        is_for_target
            && self.admits("Profile", profile)
            && !self.fields().any(|(key, _)| OTHER_OWNERS.contains(&key))
            && (!names_ports
                || self
                    .ports()
                    .flatten()
                    .any(|(first, last)| (first..=last).contains(&port)))
    }
}

/// Parses one value, or `FIRST-LAST`.
fn bounds<T: std::str::FromStr>(range: &str) -> Option<(T, T)> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    first.parse().ok().zip(last.parse().ok())
}

/// Also parses a subnet, with its mask or prefix length.
pub(super) fn addresses(range: &str) -> Option<AddressSpan> {
    match address_and_prefix(range) {
        Ok((address, Some(prefix))) => Some(span(Network::of(address, prefix))),
        _ => bounds(range),
    }
}

/// A range as `netsh` and PowerShell take it, without its protocol.
pub(crate) fn port_numbers(range: PortRange) -> String {
    PortRange {
        protocol: Protocol::Tcp,
        ..range
    }
    .to_string()
}

pub(super) fn remedy(
    access: &[(&FirewallProfile, Access)],
    range: PortRange,
    vip: Option<IpAddr>,
) -> String {
    let address = vip.map_or_else(String::new, |vip| format!(" -LocalAddress {vip}"));
    let (protocol, port) = (range.protocol.word().to_uppercase(), port_numbers(range));
    let filter = format!("-Protocol {protocol} -LocalPort {port}{address}");
    remedy_with(access, &format!("{protocol} port {port}"), &filter)
}

/// `filter` describes `traffic` in the parameters of `New-NetFirewallRule`.
pub(super) fn remedy_with(
    access: &[(&FirewallProfile, Access)],
    traffic: &str,
    filter: &str,
) -> String {
    let blocked = access.iter().find_map(|(_, access)| match access {
        Access::Blocked(by) => Some(by),
        _ => None,
    });
    if let Some(by) = blocked {
        format!("disable {by:?} in wf.msc: it overrides all rules that allow {traffic}")
    } else if access.iter().any(|(profile, _)| !profile.uses_local_rules) {
        format!(
            "allow inbound {traffic} in Group Policy, which disables local rules on this machine"
        )
    } else {
        format!(
            "run `New-NetFirewallRule -DisplayName ha-agent -Direction Inbound {filter} -Action Allow`"
        )
    }
}
