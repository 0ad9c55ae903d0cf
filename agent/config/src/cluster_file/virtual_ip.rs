//! `[[virtual_ip]]`: the addresses that move between nodes.

use super::check::{self, SpannedCheck};
use super::frontend::{LISTENERS_MAX, PortMap, RawPorts, port_range};
use crate::bounded_list::BoundedList;
use crate::problems::Checker;
use crate::units::ConfigDuration;
use ha_core::base::network::address_and_prefix;
use ha_core::base::time::format_duration;
use ha_core::model::{
    Check, FOLLOW_WITHIN, Floating, Frontend, LocalPorts, OnAllDown, Routing, VirtualIp,
};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use toml::Spanned;

/// The capacity of the kernel ruleset.
pub(crate) const VIRTUAL_IPS_MAX: usize = 256;
const FOLLOW_WITHIN_MIN: Duration = Duration::from_secs(1);
const FOLLOW_WITHIN_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawVirtualIp {
    /// Unique name.
    pub name: Spanned<String>,
    /// Name of the application behind `local_ports`, as in a frontend.
    pub display_name: Option<Spanned<String>>,
    /// Names of the programs behind the ports of `check`, as in a backend.
    #[serde(default)]
    pub port_names: BTreeMap<String, Spanned<String>>,
    /// Unique IPv4 or IPv6 address with its subnet's prefix length, which is otherwise 32 or 128.
    /// It cannot be unspecified, multicast or IPv6 link-local. `169.254.0.0/16` causes a warning.
    pub address: Spanned<String>,
    /// A router or an outer load balancer brings the address to its owner, so the nodes can be in
    /// any subnets. That excludes `"serve"`, direct frontends and native mode. Default: `false`.
    pub routed: Option<Spanned<bool>>,
    /// How long the network may take to follow a move before the status is CRITICAL, from 1s to 1h.
    /// It needs `routed`. Default: `"45s"`.
    pub follow_within: Option<Spanned<ConfigDuration>>,
    /// Ports, as in `listeners`, that reach programs on the VIP owner. `"all"` means every port
    /// without a frontend, and other IP protocols.
    pub local_ports: Option<Spanned<RawLocalPorts>>,
    /// Health check that each node runs against its own `address`, or `addr`. It has no default
    /// port, `agent` or `seen_by`.
    pub check: Option<SpannedCheck>,
    /// While the check fails on every node, `"keep"` leaves the VIPs up and `"release"` takes them
    /// down. Default: `"keep"`.
    pub on_all_down: Option<Spanned<String>>,
    /// Action that a node runs after it gains the address.
    pub on_gain: Option<Spanned<String>>,
    /// Action that a node runs after it loses the address.
    pub on_loss: Option<Spanned<String>>,
    /// After its `check` recovers, a node is the last choice for this long. Default: `0`.
    pub warmup: Option<Spanned<ConfigDuration>>,
    /// As in a backend, counting eligible nodes. It needs `check`. Default: `0`.
    pub expected_up: Option<Spanned<u32>>,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected \"all\", or a list of ports such as [5432, \"udp/53\"]"
)]
pub enum RawLocalPorts {
    Word(String),
    Listed(BoundedList<RawPorts, LISTENERS_MAX>),
}

impl RawVirtualIp {
    /// The number of entries in `local_ports`.
    pub fn listed_ports(&self) -> usize {
        match self.local_ports.as_ref().map(Spanned::get_ref) {
            Some(RawLocalPorts::Listed(ports)) => ports.found(),
            _ => 0,
        }
    }
}

const LOCAL_PORTS: &str = "virtual_ip.local_ports";
const PORTS_REMEDY: &str =
    "write \"all\", or list ports and ranges, e.g. [5432, \"6000-6010\", \"udp/53\"]";

fn parse_routing(checker: &mut Checker<'_>, raw: &RawVirtualIp) -> Routing {
    let routed = raw.routed.as_ref().is_some_and(|flag| *flag.get_ref());
    let follow_within = raw.follow_within.as_ref().map(|found| {
        let key = "virtual_ip.follow_within";
        let at = found.span().start;
        let within = found.get_ref().0;
        if !routed {
            let remedy = "add `routed = true`, or remove the key";
            checker.problem(at, key, "a setting without `routed`", remedy);
        } else if !(FOLLOW_WITHIN_MIN..=FOLLOW_WITHIN_MAX).contains(&within) {
            checker.problem(at, key, format_duration(within), "use 1s to 1h");
        }
        within
    });
    Routing {
        routed,
        // A file that states the default must equal one that omits it.
        follow_within: follow_within.filter(|within| *within != FOLLOW_WITHIN),
    }
}

/// Reports a routed virtual IP beside a direct frontend. That frontend may use another virtual IP,
/// but all of them move together.
pub(crate) fn check_routed(
    checker: &mut Checker<'_>,
    raw: &[RawVirtualIp],
    frontends: &[Frontend],
) {
    let mut flags = raw.iter().filter_map(|vip| vip.routed.as_ref());
    if let Some(routed) = flags.find(|flag| *flag.get_ref())
        && let Some(direct) = frontends.iter().find(|f| f.is_direct())
    {
        checker.problem(
            routed.span().start,
            "virtual_ip.routed",
            format!("a routed virtual IP together with the direct frontend {}", direct.name),
            "direct mode forwards frames only within one network segment: use `forward = \"proxy\"`, or remove `routed`",
        );
    }
}

fn parse_floating(checker: &mut Checker<'_>, raw: &RawVirtualIp) -> Floating {
    let (key, found) = ("virtual_ip.on_all_down", raw.on_all_down.as_ref());
    for (key, span) in [
        (key, found.map(Spanned::span)),
        ("virtual_ip.warmup", raw.warmup.as_ref().map(Spanned::span)),
        (
            "virtual_ip.expected_up",
            raw.expected_up.as_ref().map(Spanned::span),
        ),
    ] {
        if let (Some(span), None) = (span, &raw.check) {
            let remedy = "add the `check` that the address follows, or remove the key";
            checker.problem(span.start, key, "a setting without `check`", remedy);
        }
    }
    let words = [OnAllDown::Keep, OnAllDown::Release].map(|o| (o.word(), o));
    let local_ports = raw
        .local_ports
        .as_ref()
        .map(|p| parse_local_ports(checker, p));
    Floating {
        local_ports: local_ports.unwrap_or_default(),
        check: raw
            .check
            .as_ref()
            .map(|check| parse_own_check(checker, check)),
        on_all_down: checker.choice(key, found, &words, OnAllDown::default()),
        on_gain: (raw.on_gain.as_ref()).map(|a| checker.name("virtual_ip.on_gain", a)),
        on_loss: (raw.on_loss.as_ref()).map(|a| checker.name("virtual_ip.on_loss", a)),
        warmup: raw
            .warmup
            .as_ref()
            .map(|d| d.get_ref().0)
            .unwrap_or_default(),
        expected_up: raw.expected_up.as_ref().map_or(0, |n| *n.get_ref()),
    }
}

fn parse_local_ports(checker: &mut Checker<'_>, found: &Spanned<RawLocalPorts>) -> LocalPorts {
    let at = found.span().start;
    let listed = match found.get_ref() {
        RawLocalPorts::Word(word) if word == "all" => return LocalPorts::All,
        RawLocalPorts::Word(word) => {
            checker.problem(at, LOCAL_PORTS, format!("{word:?}"), PORTS_REMEDY);
            return LocalPorts::None;
        }
        RawLocalPorts::Listed(listed) if listed.is_empty() => return LocalPorts::None,
        RawLocalPorts::Listed(listed) => listed,
    };
    let (mut ranges, mut taken) = (Vec::new(), PortMap::default());
    for raw in listed.iter() {
        match port_range(raw).map(|range| (range, taken.take(range, ()))) {
            Ok((range, Ok(()))) => ranges.push(range),
            Ok((range, Err((existing, ())))) => {
                let found = format!("{range}, which overlaps {existing}");
                checker.problem(at, LOCAL_PORTS, found, "list each port once");
            }
            Err(found) => checker.problem(at, LOCAL_PORTS, found, PORTS_REMEDY),
        }
    }
    ranges.sort_unstable();
    LocalPorts::Listed(ranges)
}

/// Validates the check that each node runs against itself.
fn parse_own_check(checker: &mut Checker<'_>, spanned: &SpannedCheck) -> Check {
    // The parser of checks names the keys as those of a backend.
    let check = checker.with_renamed_keys("backend.", "virtual_ip.", |checker| {
        check::parse(checker, spanned, &[])
    });
    let leaves = check.kind.leaves();
    if leaves.iter().any(|k| k.has_a_port() && k.port().is_none()) {
        let remedy = "add the port to the check, e.g. `tcp = 5432`";
        checker.problem(spanned.span().start, "virtual_ip.check", "no port", remedy);
    }
    for (key, at) in spanned.get_ref().schedule() {
        if ["agent", "seen_by"].contains(&key) {
            let (key, found) = (format!("virtual_ip.check.{key}"), "a key for servers");
            checker.problem(at, &key, found, "remove it: each node checks only itself");
        }
    }
    check
}

/// Reports a listed local port on which a frontend listens.
pub(crate) fn check_local_ports(
    checker: &mut Checker<'_>,
    raw: &[RawVirtualIp],
    virtual_ips: &[VirtualIp],
    frontends: &[Frontend],
) {
    for vip in virtual_ips {
        let LocalPorts::Listed(ranges) = &vip.floating.local_ports else {
            continue;
        };
        let on_it = frontends
            .iter()
            .filter(|f| f.virtual_ips.contains(&vip.name));
        let mut listeners = on_it.flat_map(|f| f.listeners.iter().map(move |l| (f, l)));
        let clash = listeners.find(|(_, l)| ranges.iter().any(|r| r.overlaps(**l)));
        let key = raw.iter().find(|r| *r.name.get_ref() == vip.name);
        if let (Some((frontend, listener)), Some(key)) =
            (clash, key.and_then(|r| r.local_ports.as_ref()))
        {
            checker.problem(
                key.span().start,
                LOCAL_PORTS,
                format!("a port of {listener}, where frontend {} listens", frontend.name),
                "remove the port from one of them, or write \"all\" for all ports without a frontend",
            );
        }
    }
}

pub(crate) fn parse_all(checker: &mut Checker<'_>, raw: &[RawVirtualIp]) -> Vec<VirtualIp> {
    let mut found: Vec<VirtualIp> = Vec::new();
    for v in raw {
        let (at, text) = (v.address.span().start, v.address.get_ref());
        let parsed = address_and_prefix(text).ok();
        let ok = parsed.filter(|(a, _)| !a.is_unspecified() && !a.is_multicast());
        let Some((address, prefix)) = ok else {
            checker.problem(
                at,
                "virtual_ip.address",
                format!("{text:?}"),
                "write an address with its prefix length, e.g. \"10.0.0.100/24\"",
            );
            continue;
        };
        if let Some(remedy) = unusable_ipv6(address) {
            checker.problem(at, "virtual_ip.address", format!("{text:?}"), remedy);
        }
        if let Some(existing) = found.iter().find(|o| o.address == address) {
            checker.problem(
                at,
                "virtual_ip.address",
                format!("{address}, which {} already uses", existing.name),
                "give each virtual_ip a different address",
            );
        }
        found.push(VirtualIp {
            name: v.name.get_ref().clone(),
            address,
            prefix: prefix.unwrap_or(if address.is_ipv4() { 32 } else { 128 }),
            routing: parse_routing(checker, v),
            floating: parse_floating(checker, v),
        });
    }
    found
}

/// Returns the remedy for an IPv6 address that cannot move between nodes.
fn unusable_ipv6(address: IpAddr) -> Option<String> {
    let IpAddr::V6(six) = address else {
        return None;
    };
    if let Some(four) = six.to_ipv4_mapped() {
        return Some(format!("write the plain IPv4 address: \"{four}\""));
    }
    six.is_unicast_link_local().then(|| {
        "a link-local address is valid on one interface only: use a routable address, e.g. \"fd00::100/64\"".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floating(lines: &str) -> Result<Floating, String> {
        let text = format!(
            "[[virtual_ip]]\nname = \"v\"\naddress = \"10.0.0.100\"\n{lines}\n\
             [[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = [80]\nbackend = \"b\"\n\
             [[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\n"
        );
        let mut file = crate::parse_cluster("c", &text).map_err(|e| e.to_string())?;
        Ok(file.config.virtual_ips.remove(0).floating)
    }

    #[test]
    fn local_ports_are_a_list_or_all() {
        let ports = |text| {
            floating(&format!("local_ports = {text}"))
                .unwrap()
                .local_ports
        };
        assert_eq!(ports("\"all\""), LocalPorts::All);
        assert_eq!(ports("[]"), LocalPorts::None);
        let listed = ports("[\"udp/80\", \"81-90\"]").ranges(&[]);
        let listed: Vec<String> = listed.iter().map(ToString::to_string).collect();
        assert_eq!(listed, ["81-90", "udp/80"]);
    }

    #[test]
    fn invalid_settings_name_their_key() {
        for (lines, words) in [
            ("local_ports = \"any\"", "write \"all\""),
            ("warmup = \"2m\"", "without `check`"),
            ("expected_up = 1", "without `check`"),
            ("local_ports = [0]", "virtual_ip.local_ports"),
            ("local_ports = [5, \"1-9\"]", "overlaps"),
            ("local_ports = [\"1-100\"]", "frontend f"),
            ("on_all_down = \"release\"", "without `check`"),
            ("on_gain = \"/bin/sh -c x\"", "virtual_ip.on_gain"),
            ("check = { inter = \"1s\" }", "no port"),
            ("check = { tcp = 1, rise = 0 }", "virtual_ip.check.rise"),
            ("check = { tcp = 1, agent = 2 }", "virtual_ip.check.agent"),
        ] {
            let problems = floating(lines).unwrap_err();
            assert!(problems.contains(words), "{lines}: {problems}");
        }
    }
}
