//! Computes the contents of the configuration-driven nftables sets, and the changes between them.
//!
//! Rules never name an address or a port; they look them up in these sets. A new configuration
//! therefore changes only the elements that differ, in one transaction on a socket that stays open.
//! This has two benefits:
//! - Unchanged entries never miss a packet. Replacing a rule also replaces its anonymous sets, and
//!   before Linux 6.17 a packet can match neither the old nor the new set.
//! - No rule is deleted. When a program deletes a rule and closes its socket, the kernel waits for
//!   an RCU grace period while holding the lock that lease renewals need. That takes 10 ms on an
//!   idle machine and several hundred on a busy one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use super::elements::{self, NFPROTO_ARP, NFPROTO_INET, NFPROTO_NETDEV};
use super::ruleset::{FENCE, Features, INTERCEPT};
use crate::linux::address::plan::VipPlan;
use crate::linux::address::service_ports::ALL_PORTS;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{ip, with_bytes};
use crate::types::Intercept;

/// Identifies a set that is filled from the configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SetName {
    pub(crate) family: u8,
    pub(crate) table: &'static str,
    pub(crate) set: String,
}

/// A set element in the kernel's encoding: its key and, for a range, the last key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Element {
    pub(crate) key: Vec<u8>,
    pub(crate) last: Option<Vec<u8>>,
    /// The value, if the set is a map.
    pub(crate) data: Option<Vec<u8>>,
}

/// The elements of each set. A set that is listed without elements must be emptied.
pub(crate) type SetContents = BTreeMap<SetName, BTreeSet<Element>>;

/// Elements to add to, or delete from, one set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SetChange {
    pub(crate) set: SetName,
    pub(crate) is_new: bool,
    pub(crate) elements: Vec<Element>,
}

/// The name of the set with the ports of that protocol (`tcp` or `udp`) that go to `to_port`.
pub(crate) fn ports_set(protocol: &str, ipv4: bool, to_port: u16) -> String {
    format!("{protocol}{}_{to_port}", if ipv4 { 4 } else { 6 })
}

/// The name of the set with the local ports of `tcp` or `udp`, or with the addresses on which
/// `other` protocols pass.
pub(crate) fn local_set(protocol: &str, ipv4: bool) -> String {
    format!("local_{protocol}{}", if ipv4 { 4 } else { 6 })
}

/// The name of the set with the TCP ports that refuse new connections.
pub(crate) fn refused_set(ipv4: bool) -> String {
    format!("refused{}", if ipv4 { 4 } else { 6 })
}

/// A set of a fence table with the plan's addresses of one IP version.
pub(crate) fn of_vips(
    plan: &VipPlan,
    family: u8,
    name: &str,
    ipv4: bool,
) -> (SetName, BTreeSet<Element>) {
    let set = SetName {
        family,
        table: FENCE,
        set: name.to_owned(),
    };
    let addresses = plan.addresses().into_iter().filter(|a| a.is_ipv4() == ipv4);
    (set, addresses.map(of_address).collect())
}

/// The sets of the fence tables for a plan.
pub(crate) fn of_fence(plan: &VipPlan, features: Features) -> SetContents {
    let mut contents = SetContents::new();
    let mut fill = |family, name, ipv4| contents.extend([of_vips(plan, family, name, ipv4)]);
    fill(NFPROTO_ARP, "vip4", true);
    for family in [NFPROTO_NETDEV, NFPROTO_INET] {
        fill(family, "vip4", true);
        fill(family, "vip6", false);
        if features.targets {
            fill(family, "vip_target6", false);
        }
    }
    contents
}

/// The changes that start or stop parking for these addresses.
pub(crate) fn parked(members: &[IpAddr], is_parked: bool) -> Vec<SetChange> {
    let change = |set: &str, ipv4: bool| {
        let elements: Vec<Element> = members
            .iter()
            .filter(|a| a.is_ipv4() == ipv4)
            .map(|a| of_address(*a))
            .collect();
        let set = SetName {
            family: NFPROTO_INET,
            table: FENCE,
            set: set.to_owned(),
        };
        (!elements.is_empty()).then_some(SetChange {
            set,
            is_new: is_parked,
            elements,
        })
    };
    [change("parked4", true), change("parked6", false)]
        .into_iter()
        .flatten()
        .collect()
}

/// The sets of the interception table.
pub(crate) fn of_intercepts(intercepts: &[Intercept]) -> SetContents {
    let mut contents = SetContents::new();
    let at = |set: String| SetName {
        family: NFPROTO_INET,
        table: INTERCEPT,
        set,
    };
    for (name, ipv4) in [("guarded4", true), ("guarded6", false)] {
        let elements = intercepts
            .iter()
            .map(|i| i.address)
            .filter(|a| a.is_ipv4() == ipv4)
            .map(of_address)
            .collect();
        contents.insert(at(name.to_owned()), elements);
        for protocol in ["tcp", "udp", "other"] {
            contents.insert(at(local_set(protocol, ipv4)), BTreeSet::new());
        }
    }
    for intercept in intercepts {
        let (ipv4, to_port) = (intercept.address.is_ipv4(), intercept.to_port);
        for (set, ports) in [
            (ports_set("tcp", ipv4, to_port), &intercept.ports),
            (ports_set("udp", ipv4, to_port), &intercept.udp_ports),
            (local_set("tcp", ipv4), &intercept.local.tcp),
            (local_set("udp", ipv4), &intercept.local.udp),
        ] {
            let ranges = merged(ports).into_iter();
            let elements = ranges.map(|range| of_ports(intercept.address, range));
            contents.entry(at(set)).or_default().extend(elements);
        }
        if intercept.local.other_protocols {
            let set = contents.entry(at(local_set("other", ipv4))).or_default();
            set.insert(of_address(intercept.address));
        }
    }
    contents
}

/// Computes the changes from `have` to `wanted`. Deletions come before additions, so that the
/// kernel accepts them in one transaction. An existing range inside a wanted range is kept, and
/// only the remainder is added.
pub(crate) fn changes(have: &SetContents, wanted: &SetContents) -> Vec<SetChange> {
    let (mut deletions, mut additions) = (Vec::new(), Vec::new());
    let none = BTreeSet::new();
    for (set, wanted) in wanted {
        let have = have.get(set).unwrap_or(&none);
        let kept: BTreeSet<&Element> = have
            .iter()
            .filter(|h| wanted.iter().any(|w| w.covers(h)))
            .collect();
        let deleted: Vec<Element> = have.iter().filter(|h| !kept.contains(h)).cloned().collect();
        let added: Vec<Element> = wanted
            .iter()
            .flat_map(|w| w.without(kept.iter().copied().filter(|s| w.covers(s))))
            .collect();
        let step = |is_new, elements: Vec<Element>| {
            (!elements.is_empty()).then(|| SetChange {
                set: set.clone(),
                is_new,
                elements,
            })
        };
        deletions.extend(step(false, deleted));
        additions.extend(step(true, added));
    }
    // Obsolete sets are deleted together with the rules that use them.
    deletions.into_iter().chain(additions).collect()
}

/// Whether the sets cover exactly `wanted`, however the ranges are split.
pub(crate) fn agree(have: &SetContents, wanted: &SetContents) -> bool {
    changes(have, wanted).is_empty()
}

/// Reads the sets named in `wanted` from the kernel. A missing set counts as empty.
pub(crate) fn read(netlink: &mut Netlink, wanted: &SetContents) -> io::Result<SetContents> {
    let mut contents = SetContents::new();
    for set in wanted.keys() {
        let found = match elements::list(netlink, set) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            other => other?.into_iter().collect(),
        };
        contents.insert(set.clone(), found);
    }
    Ok(contents)
}

/// Reads from the kernel which TCP ports of each virtual IP reach local programs.
pub(crate) fn local_tcp_ports(
    netlink: &mut Netlink,
) -> io::Result<BTreeMap<IpAddr, Vec<RangeInclusive<u16>>>> {
    let mut list = |table, set: &str| {
        let set = SetName {
            family: NFPROTO_INET,
            table,
            set: set.to_owned(),
        };
        let found = read(netlink, &SetContents::from([(set, BTreeSet::new())]))?;
        io::Result::Ok(found.into_values().next().unwrap_or_default())
    };
    let mut ports: BTreeMap<IpAddr, Vec<_>> = BTreeMap::new();
    for (ipv4, fenced, guarded) in [(true, "vip4", "guarded4"), (false, "vip6", "guarded6")] {
        let open = &list(FENCE, fenced)? - &list(INTERCEPT, guarded)?;
        let open = open.iter().map(|e| (e.key.as_slice(), ALL_PORTS));
        let listed = list(INTERCEPT, &local_set("tcp", ipv4))?;
        for (key, range) in open.chain(listed.iter().filter_map(Element::range)) {
            if let Some(address) = ip(key) {
                ports.entry(address).or_default().push(range);
            }
        }
    }
    Ok(ports)
}

impl Element {
    /// The range of the key's last field, which is the only one that differs within an element.
    pub(crate) fn range(&self) -> Option<(&[u8], RangeInclusive<u16>)> {
        let last = self.last.as_ref()?;
        let (head, first_port) = split(&self.key)?;
        let (_, last_port) = split(last)?;
        Some((head, first_port..=last_port))
    }

    fn covers(&self, other: &Element) -> bool {
        match (self.range(), other.range()) {
            (Some((head, range)), Some((others_head, others))) => {
                head == others_head
                    && range.start() <= others.start()
                    && others.end() <= range.end()
            }
            _ => self == other,
        }
    }

    /// Subtracts `parts`, which must be sorted and covered by this element.
    fn without<'a>(&self, parts: impl Iterator<Item = &'a Element>) -> Vec<Element> {
        let Some((head, range)) = self.range() else {
            return if parts.count() == 0 {
                vec![self.clone()]
            } else {
                Vec::new()
            };
        };
        let (mut left, mut next) = (Vec::new(), u32::from(*range.start()));
        let ends = u32::from(*range.end()) + 1;
        let taken = parts
            .filter_map(Element::range)
            .map(|(_, r)| (u32::from(*r.start()), u32::from(*r.end()) + 1));
        for (start, after) in taken.chain(std::iter::once((ends, ends))) {
            if next < start {
                // Both casts fit: `next` is below `start`, which is at most 65536.
                left.push(ports_element(head, next as u16..=(start - 1) as u16));
            }
            next = next.max(after);
        }
        left
    }
}

pub(crate) fn of_address(address: IpAddr) -> Element {
    Element {
        key: with_bytes(address, <[u8]>::to_vec),
        last: None,
        data: None,
    }
}

pub(crate) fn of_ports(address: IpAddr, range: RangeInclusive<u16>) -> Element {
    with_bytes(address, |head| ports_element(head, range))
}

/// Each field of a concatenated key is padded to 4 bytes.
fn ports_element(head: &[u8], range: RangeInclusive<u16>) -> Element {
    let key = |port: u16| {
        let mut key = head.to_vec();
        key.extend_from_slice(&port.to_be_bytes());
        key.extend_from_slice(&[0, 0]);
        key
    };
    Element {
        key: key(*range.start()),
        last: Some(key(*range.end())),
        data: None,
    }
}

fn split(key: &[u8]) -> Option<(&[u8], u16)> {
    let (head, tail) = key.split_at_checked(key.len().checked_sub(4)?)?;
    let known = [size_of::<Ipv4Addr>(), size_of::<Ipv6Addr>()].contains(&head.len());
    known.then_some((head, u16::from_be_bytes([*tail.first()?, *tail.get(1)?])))
}

/// Sorts port ranges and merges those that overlap or are adjacent.
pub(crate) fn merged(ports: &[RangeInclusive<u16>]) -> Vec<RangeInclusive<u16>> {
    let mut ranges: Vec<(u16, u16)> = ports
        .iter()
        .map(|r| (*r.start(), *r.end()))
        .filter(|(a, b)| a <= b)
        .collect();
    ranges.sort_unstable();
    let mut merged: Vec<(u16, u16)> = Vec::new();
    for (start, end) in ranges {
        match merged.last_mut() {
            Some(last) if start <= last.1.saturating_add(1) => last.1 = last.1.max(end),
            _ => merged.push((start, end)),
        }
    }
    merged.into_iter().map(|(a, b)| a..=b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: [u8; 4] = [10, 0, 0, 100];

    fn ports(ranges: &[RangeInclusive<u16>]) -> SetContents {
        of_intercepts(&[Intercept {
            address: IpAddr::from(A),
            ports: ranges.to_vec(),
            udp_ports: Vec::new(),
            local: Default::default(),
            to_port: 15000,
        }])
    }

    fn apply(have: &SetContents, changes: &[SetChange]) -> SetContents {
        let mut contents = have.clone();
        for change in changes {
            let set = contents.entry(change.set.clone()).or_default();
            for element in &change.elements {
                let fitting = if change.is_new {
                    set.insert(element.clone())
                } else {
                    set.remove(element)
                };
                assert!(fitting, "the kernel would refuse {change:?}");
            }
        }
        contents
    }

    fn all_ports(contents: &SetContents) -> Vec<u16> {
        let elements = contents.values().flatten().filter_map(Element::range);
        let mut all: Vec<u16> = elements.flat_map(|(_, range)| range).collect();
        all.sort_unstable();
        all
    }

    #[test]
    fn overlapping_ports_are_merged() {
        let merged = merged(&[
            5014..=5019,
            5012..=5012,
            5016..=5021,
            5022..=5022,
            65535..=65535,
        ]);
        assert_eq!(merged, [5012..=5012, 5014..=5022, 65535..=65535]);
    }

    #[test]
    fn unchanged_ports_are_not_touched() {
        let rows = [
            (vec![5022..=5022], vec![5022..=5022], 0, "nothing changes"),
            (vec![5022..=5022], vec![5022..=5023], 1, "one more"),
            (
                vec![5014..=5021, 5022..=5022],
                vec![5012..=5030],
                2,
                "before and after",
            ),
            (
                vec![5014..=5021],
                vec![5014..=5015],
                2,
                "a shortened range is deleted and added again",
            ),
            (vec![], vec![1..=65535], 1, "all of them"),
            (vec![65535..=65535], vec![], 1, "the last one"),
        ];
        for (before, after, elements, why) in rows {
            let (have, wanted) = (ports(&before), ports(&after));
            let steps = changes(&have, &wanted);
            assert_eq!(
                steps.iter().map(|s| s.elements.len()).sum::<usize>(),
                elements,
                "{why}: {steps:?}"
            );
            let now = apply(&have, &steps);
            assert_eq!(all_ports(&now), all_ports(&wanted), "{why}");
            assert!(agree(&now, &wanted), "{why}");
        }
    }

    #[test]
    fn random_configuration_sequences_converge() {
        let (mut have, mut seed) = (SetContents::new(), 1_u64);
        let mut draw = |bound: u64| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % bound
        };
        for _ in 0..2000 {
            let mut ranges = Vec::new();
            for _ in 0..draw(6) {
                let start = 1 + draw(40) as u16;
                ranges.push(start..=start + draw(10) as u16);
            }
            let wanted = ports(&ranges);
            have = apply(&have, &changes(&have, &wanted));
            let expected: BTreeSet<u16> = ranges.into_iter().flatten().collect();
            assert_eq!(all_ports(&have), expected.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn only_changed_addresses_are_added_or_deleted() {
        let at = |address: &str| Intercept {
            address: address.parse().expect("valid address"),
            ports: vec![80..=80],
            udp_ports: vec![137..=138],
            local: Default::default(),
            to_port: 1,
        };
        let (have, wanted) = (
            of_intercepts(&[at("10.0.0.1"), at("10.0.0.2")]),
            of_intercepts(&[at("10.0.0.2"), at("fd00::1")]),
        );
        let steps = changes(&have, &wanted);
        assert_eq!(
            steps
                .iter()
                .filter(|s| s.is_new)
                .map(|s| s.elements.len())
                .sum::<usize>(),
            3,
            "fd00::1 and its ports, one range of each protocol"
        );
        assert_eq!(
            steps
                .iter()
                .filter(|s| !s.is_new)
                .map(|s| s.elements.len())
                .sum::<usize>(),
            3,
            "10.0.0.1 and its ports"
        );
        assert!(
            steps.windows(2).all(|w| !w[0].is_new || w[1].is_new),
            "deletions come first"
        );
    }
}
