//! The words in which nftables rules differ between IPv4 and IPv6.

use std::net::IpAddr;

use crate::linux::nftables::elements::{NFPROTO_IPV4, NFPROTO_IPV6};

/// Matches a TCP packet that opens a connection.
pub(crate) const OPENS: &str = "tcp flags & (syn | ack) == syn";
/// Matches any other TCP packet.
pub(crate) const CONTINUES: &str = "tcp flags & (syn | ack) != syn";

pub(crate) struct Family {
    pub(crate) ipv4: bool,
    pub(crate) number: u8,
    /// The name of the table family and of the header.
    pub(crate) ip: &'static str,
    pub(crate) address_type: &'static str,
    pub(crate) ttl: &'static str,
    pub(crate) loopback: &'static str,
    pub(crate) lease: &'static str,
    pub(crate) icmp: &'static str,
    pub(crate) icmp_errors: &'static str,
    pub(crate) ether_type: u16,
    fragment_id: &'static str,
    pub(crate) more_fragments: &'static str,
    /// Matches a fragment that has no ports.
    pub(crate) later_fragment: &'static str,
}

pub(crate) const FAMILIES: [Family; 2] = [
    Family {
        ipv4: true,
        number: NFPROTO_IPV4,
        ip: "ip",
        address_type: "ipv4_addr",
        ttl: "ip ttl",
        loopback: "127.0.0.1",
        lease: "lease4",
        icmp: "icmp",
        icmp_errors: "destination-unreachable, time-exceeded, parameter-problem",
        ether_type: 0x0800,
        fragment_id: "ip id",
        more_fragments: "ip frag-off & 0x2000 != 0",
        later_fragment: "ip frag-off & 0x1fff != 0",
    },
    Family {
        ipv4: false,
        number: NFPROTO_IPV6,
        ip: "ip6",
        address_type: "ipv6_addr",
        ttl: "ip6 hoplimit",
        loopback: "::1",
        lease: "lease6",
        icmp: "icmpv6",
        icmp_errors: "destination-unreachable, packet-too-big, time-exceeded, parameter-problem",
        ether_type: 0x86dd,
        fragment_id: "frag id",
        more_fragments: "frag more-fragments 1",
        later_fragment: "frag frag-off != 0",
    },
];

impl Family {
    pub(crate) fn of(address: IpAddr) -> &'static Family {
        &FAMILIES[usize::from(address.is_ipv6())]
    }

    pub(crate) fn has(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.ipv4
    }

    /// The statement that sets the mark to a hash of a fragment's identification. nft 0.9.8 crashes
    /// on a set whose key has that field itself.
    pub(crate) fn mark_fragment(&self) -> String {
        let id = self.fragment_id;
        format!("meta mark set jhash {id} mod 0x7fffffff seed 0x1")
    }

    /// The expression for the leading `prefix` bits of the source address.
    pub(crate) fn client(&self, prefix: u8) -> String {
        let all = match self.ipv4 {
            true => IpAddr::from([u8::MAX; 4]),
            false => IpAddr::from([u8::MAX; 16]),
        };
        match ha_core::base::network::mask(all, prefix, prefix) {
            mask if mask == all => format!("{} saddr", self.ip),
            mask => format!("{} saddr & {mask}", self.ip),
        }
    }
}
