//! Classifies a VIP that already exists on this machine as a static address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{KernelAddress, default_routes, full_prefix};

/// An address on this machine that the agent did not add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StaticAddress {
    /// A primary address of the machine. Fencing or moving it would make the machine unreachable.
    Own,
    /// A secondary or host address, such as keepalived leaves behind. It is fenced like any VIP,
    /// because two machines would answer otherwise.
    Secondary { index: u32, prefix: u8 },
}

/// The addresses that count as primary regardless of their prefix.
#[derive(Debug, Default)]
pub(crate) struct HostAddresses {
    /// The node's address in agent.toml.
    pub(crate) node: Option<IpAddr>,
    /// The source addresses of the default routes.
    pub(crate) sources: Vec<IpAddr>,
    /// The interface of the IPv4 default route.
    pub(crate) default_interface: Option<u32>,
}

impl HostAddresses {
    pub(crate) fn read(node: IpAddr, route: &mut Netlink) -> HostAddresses {
        let routes = default_routes(route);
        let v4 = routes[0].as_ref();
        HostAddresses {
            node: Some(node),
            default_interface: v4.and_then(|w| w.index),
            sources: routes.iter().flatten().filter_map(|w| w.source).collect(),
        }
    }

    /// Returns `None` if the address is absent or only the agent added it. An address in `fenced`
    /// does not become primary merely because it was later added as the first of a subnet.
    pub(crate) fn classify(
        &self,
        address: IpAddr,
        have: &[KernelAddress],
        mark: u8,
        fenced: &BTreeSet<IpAddr>,
    ) -> Option<StaticAddress> {
        if self.node == Some(address) {
            return Some(StaticAddress::Own);
        }
        let full = full_prefix(address);
        let by_others =
            |a: &&KernelAddress| a.mark != Some(mark) && !(a.prefix == full && a.preferred == 0);
        let mut others = have
            .iter()
            .filter(|a| a.address == address)
            .filter(by_others);
        let any = others.clone().next()?;
        // The kernel uses the first address of a subnet as the source for that subnet.
        let is_first = others.any(|a| a.prefix < full && !a.is_secondary);
        let is_own = self.sources.contains(&address) || (is_first && !fenced.contains(&address));
        let (index, prefix) = (any.index, any.prefix);
        Some(if is_own {
            StaticAddress::Own
        } else {
            StaticAddress::Secondary { index, prefix }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primary_and_secondary_addresses_are_distinguished() {
        let at = |address: &str, prefix, is_secondary| KernelAddress {
            index: 2,
            address: address.parse().expect("valid address"),
            prefix,
            preferred: u32::MAX,
            mark: None,
            is_secondary,
            is_tentative: false,
        };
        let ours = |preferred, mark| KernelAddress {
            preferred,
            mark,
            ..at("10.0.0.103", 32, false)
        };
        let have = [
            at("10.0.0.1", 24, false),
            at("10.0.0.100", 24, true),
            at("10.0.0.101", 32, false),
            at("10.9.0.1", 24, false),
            at("10.0.0.102", 32, false),
            ours(0, Some(0x48)),
            at("fd00::1", 64, false),
            at("fd00::2", 128, false),
        ];
        let host = HostAddresses {
            node: Some(IpAddr::from([10, 8, 0, 1])),
            sources: vec![IpAddr::from([10, 0, 0, 102])],
            default_interface: None,
        };
        let fenced = BTreeSet::from([IpAddr::from([10, 9, 0, 1])]);
        let none = BTreeSet::new();
        let secondary = |prefix| Some(StaticAddress::Secondary { index: 2, prefix });
        let rows = [
            (
                "10.0.0.1",
                &none,
                Some(StaticAddress::Own),
                "the first of eth0",
            ),
            (
                "10.8.0.1",
                &none,
                Some(StaticAddress::Own),
                "the node's address",
            ),
            ("10.0.0.100", &none, secondary(24), "keepalived's /24"),
            ("10.0.0.101", &none, secondary(32), "keepalived's /32"),
            (
                "10.0.0.102",
                &none,
                Some(StaticAddress::Own),
                "source of the default route",
            ),
            ("10.0.0.103", &none, None, "added by the agent"),
            ("10.0.0.200", &none, None, "not there"),
            (
                "10.9.0.1",
                &none,
                Some(StaticAddress::Own),
                "another interface's",
            ),
            ("10.9.0.1", &fenced, secondary(24), "behind a fence"),
            (
                "fd00::1",
                &none,
                Some(StaticAddress::Own),
                "the IPv6 address",
            ),
            ("fd00::2", &none, secondary(128), "keepalived's /128"),
        ];
        for (address, fenced, expected, why) in rows {
            let address = address.parse().expect("valid address");
            let class = host.classify(address, &have, 0x48, fenced);
            assert_eq!(class, expected, "{address}: {why}");
        }
        let before_5_18 = ours(0, None);
        assert_eq!(
            host.classify(before_5_18.address, &[before_5_18], 0x48, &none),
            None,
            "kernels that keep no mark"
        );
    }
}
