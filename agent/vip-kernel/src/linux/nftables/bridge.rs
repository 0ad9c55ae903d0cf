//! Detects Linux bridges on which this node cannot serve a virtual IP.
//!
//! With `bridge-nf-call-iptables=1`, the prerouting hook runs inside the bridge. The IP layer then
//! discards the socket that `tproxy` assigned and skips the hook. The agent works around this by
//! passing the affected packets through loopback (see [`super::ruleset::reinjection`]). If the
//! kernel cannot do that, the node must not take a virtual IP on such a bridge.

use std::fs::read_to_string;

use crate::linux::address::plan::{PlacedVip, VipPlan};
use crate::linux::netlink::Netlink;
use crate::linux::netlink::links::{HEAD, IFLA_INFO_KIND, IFLA_LINKINFO, RTM_GETLINK};
use crate::linux::netlink::message::{attributes, text};
use crate::types::Interference;

const IFLA_INFO_DATA: u16 = 2;
const IFLA_BR_NF_CALL_IPTABLES: u16 = 36;
const IFLA_BR_NF_CALL_IP6TABLES: u16 = 37;

/// Returns whether this kernel runs the prerouting hook for a reinjected packet.
///
/// Earlier kernels skip the hook on every pass. The fix is the commit "netfilter: br_netfilter:
/// disable sabotage_in hook after first suppression".
pub(crate) fn kernel_can_reinject() -> bool {
    // Debian and Ubuntu report patch level 0 in the release and the real one in the other files.
    let files = [
        "sys/kernel/osrelease",
        "sys/kernel/version",
        "version_signature",
    ];
    let texts = files.map(|file| read_to_string(format!("/proc/{file}")).unwrap_or_default());
    has_fix(&texts.join(" "))
}

fn has_fix(description: &str) -> bool {
    let mut versions = description.split_whitespace().filter_map(|word| {
        let mut numbers = word
            .split(['.', '-', '+', '_'])
            .map(|n| n.parse::<u32>().ok());
        Some(((numbers.next()??, numbers.next()??), numbers.next()??))
    });
    let Some((series, patch)) = versions.next() else {
        return false;
    };
    let patch = versions
        .filter(|v| v.0 == series)
        .fold(patch, |most, v| most.max(v.1));
    match series {
        (5, 10) => patch >= 168,
        (5, 15) => patch >= 93,
        (6, 1) => patch >= 11,
        _ => series >= (6, 2),
    }
}

/// Finds a virtual IP on a filtering bridge, and describes the problem for a node that cannot
/// reinject packets.
pub(crate) fn find_filtering(route: &mut Netlink, plan: &VipPlan) -> Option<Interference> {
    plan.placed.iter().find_map(|placed| check(route, placed))
}

fn check(route: &mut Netlink, placed: &PlacedVip) -> Option<Interference> {
    let PlacedVip {
        address,
        index,
        interface,
    } = placed;
    let (tables, option, module) = if address.is_ipv4() {
        ("iptables", IFLA_BR_NF_CALL_IPTABLES, "nft_dup_ipv4")
    } else {
        ("ip6tables", IFLA_BR_NF_CALL_IP6TABLES, "nft_dup_ipv6")
    };
    // The file exists only while br_netfilter is loaded.
    let global = read_to_string(format!("/proc/sys/net/bridge/bridge-nf-call-{tables}")).ok()?;
    let on_this_bridge = bridge_option(route, *index, option)?;
    let (setting, command) = if global.trim() != "0" {
        let setting = format!("net.bridge.bridge-nf-call-{tables}");
        let command = format!("`sysctl -w {setting}=0` and save the setting in /etc/sysctl.d");
        (setting, command)
    } else if on_this_bridge {
        let setting = format!("nf_call_{tables}");
        let command = format!("`ip link set {interface} type bridge {setting} 0`");
        (setting, command)
    } else {
        return None;
    };
    Some(Interference {
        found: format!(
            "this kernel cannot serve {address} on bridge {interface} while {setting} is 1"
        ),
        remedy: format!("run {command}, or use Linux 6.2 or later with the {module} module"),
    })
}

/// Reads a boolean option of a bridge. Returns `None` if the interface is not a bridge.
fn bridge_option(route: &mut Netlink, index: u32, option: u16) -> Option<bool> {
    fn find(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
        attributes(bytes).find_map(|(kind, value)| (kind == wanted).then_some(value))
    }
    let mut head = [0; HEAD];
    head[4..8].copy_from_slice(&index.to_ne_bytes());
    let found = route.get(
        RTM_GETLINK,
        &head,
        |_| {},
        |message| {
            let info = find(message.payload.get(HEAD..)?, IFLA_LINKINFO)?;
            let value = find(find(info, IFLA_INFO_DATA)?, option);
            (text(find(info, IFLA_INFO_KIND)?) == "bridge").then(|| value == Some(&[1]))
        },
    );
    found.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upstream_patch_level_decides() {
        for (description, expected) in [
            ("5.10.0-21-amd64 #1 SMP Debian 5.10.162-1", false),
            ("5.10.0-32-amd64 #1 SMP Debian 5.10.223-1", true),
            (
                "5.15.0-91-generic #101-Ubuntu SMP Ubuntu 5.15.0-91.101-generic 5.15.131",
                true,
            ),
            ("5.13.0-52-generic #59~20.04.1-Ubuntu SMP", false),
            ("6.1.10", false),
            ("6.1.11", true),
            ("6.12.38+deb13-amd64", true),
            ("", false),
        ] {
            assert_eq!(has_fix(description), expected, "{description}");
        }
    }
}
