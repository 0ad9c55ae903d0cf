//! Finds the networks to which a firewall limits a port.
//!
//! The addresses that the rules name cut the address space into parts. The rules treat all clients
//! of one part alike, so a platform only has to say whether one client may pass.

use crate::base::network::Network;
use crate::base::network_map::AccessList;
use crate::model::{PortRange, Protocol};
use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Bounds the time for one port. Rules that name more addresses are not judged.
const PARTS_MAX: usize = 1024;

/// The clients that a firewall admits to a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceScope {
    /// It certainly refuses everybody outside these networks, of which there is at least one.
    Limited(Vec<Network>),
    /// It admits most addresses, although it may ban some.
    Unlimited,
    /// No rule admits a client, or the answer depends on a rule that is not understood.
    Unknown,
}

/// Where a client's first packet arrives. The client has the IP version of `address`.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    pub interface: &'a str,
    pub address: IpAddr,
    pub protocol: Protocol,
    pub port: u16,
    /// Kernel mode turns connection tracking off for the proxy's ports.
    pub is_tracked: bool,
}

/// The rules of this machine's firewall.
pub trait SourceFilter {
    /// The ports that stand for `range`.
    fn distinct_ports(&self, range: PortRange) -> Vec<u16>;

    fn scope(&self, arrival: Arrival<'_>) -> SourceScope;
}

/// The first and the last address of a range.
pub type AddressSpan = (IpAddr, IpAddr);

pub fn span(network: Network) -> AddressSpan {
    let whole = IpNet::new(network.address, network.prefix);
    let last = whole.map_or(network.address, |whole| whole.broadcast());
    (network.address, last)
}

/// The addresses of one IP version, cut at both ends of some spans.
pub struct AddressParts {
    is_ipv4: bool,
    /// The first address of each part, in order.
    starts: Vec<u128>,
}

impl AddressParts {
    /// Ignores the spans whose IP version is not that of `like`.
    pub fn new(like: IpAddr, spans: impl IntoIterator<Item = AddressSpan>) -> AddressParts {
        let is_ipv4 = like.is_ipv4();
        let mut starts = BTreeSet::from([0]);
        for (first, last) in spans {
            if first.is_ipv4() == is_ipv4 && last.is_ipv4() == is_ipv4 {
                starts.insert(number(first));
                starts.extend((number(last) < highest(is_ipv4)).then(|| number(last) + 1));
            }
        }
        let starts = starts.into_iter().collect();
        AddressParts { is_ipv4, starts }
    }

    /// The scope of a firewall that refuses a client unless it `may_pass`.
    pub fn scope(&self, may_pass: impl Fn(IpAddr) -> bool) -> SourceScope {
        if self.starts.len() > PARTS_MAX {
            return SourceScope::Unknown;
        }
        let highest = highest(self.is_ipv4);
        let lasts = self.starts.iter().skip(1).map(|next| next - 1);
        let mut admitted: Vec<(u128, u128)> = Vec::new();
        for (&first, last) in self.starts.iter().zip(lasts.chain([highest])) {
            if !may_pass(self.address(first)) {
                continue;
            }
            match admitted.last_mut() {
                Some((_, end)) if *end + 1 == first => *end = last,
                _ => admitted.push((first, last)),
            }
        }
        let size: u128 = admitted.iter().map(|(first, last)| last - first).sum();
        if size > highest / 2 {
            return SourceScope::Unlimited;
        }
        let networks = admitted.into_iter().flat_map(|run| self.networks(run));
        // A rule for the machine's own programs admits no client.
        let networks = Vec::from_iter(networks.filter(|network| !network.address.is_loopback()));
        if networks.is_empty() {
            return SourceScope::Unknown;
        }
        SourceScope::Limited(networks)
    }

    fn address(&self, number: u128) -> IpAddr {
        if self.is_ipv4 {
            Ipv4Addr::from_bits(number as u32).into()
        } else {
            Ipv6Addr::from_bits(number).into()
        }
    }

    fn networks(&self, (first, last): (u128, u128)) -> impl Iterator<Item = Network> + use<> {
        let subnets: IpSubnets = if self.is_ipv4 {
            Ipv4Subnets::new((first as u32).into(), (last as u32).into(), 0).into()
        } else {
            Ipv6Subnets::new(first.into(), last.into(), 0).into()
        };
        subnets.map(|subnet| Network {
            address: subnet.network(),
            prefix: subnet.prefix_len(),
        })
    }
}

/// Whether `allow` and `deny` admit a client outside `limit`, of the IP version of `like`.
pub fn is_wider(like: IpAddr, allow: &[Network], deny: &[Network], limit: &[Network]) -> bool {
    let named = allow.iter().chain(deny).chain(limit);
    let parts = AddressParts::new(like, named.copied().map(span));
    let access = AccessList::of(allow, deny);
    let mut clients = parts.starts.iter().map(|first| parts.address(*first));
    clients.any(|client| access.admit(client) && !limit.iter().any(|n| n.contains(client)))
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

const fn highest(is_ipv4: bool) -> u128 {
    if is_ipv4 { u32::MAX as u128 } else { u128::MAX }
}

#[cfg(test)]
mod tests {
    use super::SourceScope::{Limited, Unknown, Unlimited};
    use super::*;

    const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

    fn list(text: &str) -> Vec<Network> {
        Vec::from_iter(text.split_whitespace().map(|word| word.parse().unwrap()))
    }

    #[test]
    fn only_a_list_of_admitted_networks_is_a_limit() {
        for (allow, deny, expected) in [
            ("", "", Unlimited),
            ("", "10.0.0.0/8 240.0.0.0/4", Unlimited),
            ("", "0.0.0.0/0", Unknown),
            ("127.0.0.0/8 fd00::/8", "", Unknown),
            ("10.0.0.0/24 10.0.1.0/24", "", Limited(list("10.0.0.0/23"))),
            (
                "10.0.0.0/30",
                "10.0.0.1",
                Limited(list("10.0.0.0 10.0.0.2/31")),
            ),
        ] {
            let access = AccessList::of(&list(allow), &list(deny));
            let named = list(allow).into_iter().chain(list(deny));
            let parts = AddressParts::new(IPV4, named.map(span));
            assert_eq!(
                parts.scope(|client| access.admit(client)),
                expected,
                "{allow} {deny}"
            );
        }
    }

    #[test]
    fn access_lists_are_wider_if_they_admit_one_more_client() {
        let limit = list("10.0.0.0/24 10.0.1.0/24");
        for (allow, deny, expected) in [
            ("", "", true),
            ("10.0.0.0/23 fd00::/8", "", false),
            ("10.0.0.0/23 10.0.2.1", "", true),
            ("10.0.0.0/22", "10.0.2.0/23", false),
        ] {
            assert_eq!(
                is_wider(IPV4, &list(allow), &list(deny), &limit),
                expected,
                "{allow}"
            );
        }
    }
}
