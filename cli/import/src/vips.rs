//! Tracks the virtual IPs from the command line, keepalived and `bind` lines, and their used ports.

use crate::value::{Table, TableExt as _};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The limit of `cluster.toml`.
pub(crate) const VIPS_MAX: usize = 256;

/// An address that moves between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualIp {
    /// If empty, a name is generated.
    pub name: String,
    pub address: IpAddr,
    /// The subnet's prefix length, if known.
    pub prefix: Option<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct VipTable {
    all: Vec<VirtualIp>,
    /// How many leading entries a wildcard bind covers. Addresses from other binds are excluded.
    declared: usize,
    /// Reserved port ranges: (virtual IP, UDP, first port) to (last port, frontend).
    taken: BTreeMap<(usize, bool, u16), (u16, String)>,
    keys: BTreeMap<IpAddr, Table>,
}

/// The reason why an address cannot be a virtual IP, if there is one.
pub(crate) fn invalid_vip_reason(address: IpAddr) -> Option<&'static str> {
    let link_local = match address {
        IpAddr::V4(ipv4) => ipv4.is_link_local(),
        IpAddr::V6(ipv6) => ipv6.is_unicast_link_local() || ipv6.to_ipv4_mapped().is_some(),
    };
    match address {
        a if a.is_loopback() => Some("a loopback address is reachable only from its own host"),
        a if a.is_unspecified() || a.is_multicast() || link_local => {
            Some("this kind of address cannot move between hosts")
        }
        _ => None,
    }
}

impl VipTable {
    /// Declares a virtual IP, or adds a missing prefix to a known one. Returns false at the limit.
    pub(crate) fn declare(&mut self, ip: VirtualIp) -> bool {
        let found = self.all.iter().position(|v| v.address == ip.address);
        match found {
            Some(at) => {
                let known = &mut self.all[at];
                known.prefix = known.prefix.or(ip.prefix);
            }
            None if self.all.len() >= VIPS_MAX => return false,
            None => {
                let name = self.free_name(&ip.name);
                self.all.push(VirtualIp { name, ..ip });
            }
        }
        self.declared = self.all.len();
        true
    }

    fn free_name(&self, wanted: &str) -> String {
        let wanted = if wanted.is_empty() { "vip" } else { wanted };
        let is_free = |name: &str| self.all.iter().all(|v| v.name != name);
        let numbered = (2..).map(|n| format!("{wanted}-{n}"));
        let mut names = std::iter::once(wanted.to_owned()).chain(numbered);
        // The sequence is endless, so a free name exists.
        names.find(|name| is_free(name)).unwrap_or_default()
    }

    /// The index of an address, which is added if it is new. Returns `None` at the limit.
    pub(crate) fn find_or_add(&mut self, address: IpAddr) -> Option<usize> {
        if let Some(at) = self.all.iter().position(|v| v.address == address) {
            return Some(at);
        }
        if self.all.len() >= VIPS_MAX {
            return None;
        }
        let name = self.free_name("");
        self.all.push(VirtualIp {
            name,
            address,
            prefix: None,
        });
        Some(self.all.len() - 1)
    }

    /// The virtual IPs that a wildcard bind of one address family covers.
    pub(crate) fn wildcard(&self, ipv4: bool) -> Vec<usize> {
        let all = self.all[..self.declared].iter().enumerate();
        let family = all.filter(|(_, v)| v.address.is_ipv4() == ipv4);
        family.map(|(at, _)| at).collect()
    }

    /// The keys of a virtual IP other than its name and address.
    pub(crate) fn keys(&mut self, address: IpAddr) -> &mut Table {
        self.keys.entry(address).or_default()
    }

    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.all.iter().any(|v| v.address == address)
    }

    pub(crate) fn name(&self, at: usize) -> &str {
        self.all.get(at).map_or("", |v| v.name.as_str())
    }

    pub(crate) fn name_of(&self, address: IpAddr) -> &str {
        let found = self.all.iter().find(|v| v.address == address);
        found.map_or("", |v| v.name.as_str())
    }

    /// Reserves ports for a frontend. The error names the frontend that already uses one of them.
    pub(crate) fn reserve(
        &mut self,
        at: usize,
        udp: bool,
        (first, last): (u16, u16),
        frontend: &str,
    ) -> Result<(), String> {
        let below = self.taken.range((at, udp, 0)..=(at, udp, last)).next_back();
        if let Some((_, (end, owner))) = below
            && *end >= first
        {
            return if owner == frontend {
                Ok(())
            } else {
                Err(owner.clone())
            };
        }
        let owner = frontend.to_owned();
        self.taken.insert((at, udp, first), (last, owner));
        Ok(())
    }

    /// The `[[virtual_ip]]` tables.
    pub(crate) fn tables(&self) -> Vec<Table> {
        let table = |v: &VirtualIp| {
            let mut table = Table::of("name", v.name.as_str());
            table.set(
                "address",
                match v.prefix {
                    Some(prefix) => format!("{}/{prefix}", v.address),
                    None => v.address.to_string(),
                },
            );
            if let Some(keys) = self.keys.get(&v.address) {
                table.merge(keys);
            }
            table
        };
        self.all.iter().map(table).collect()
    }

    /// The addresses whose prefix length is unknown.
    pub(crate) fn without_prefix(&self) -> Vec<IpAddr> {
        let bare = self.all.iter().filter(|v| v.prefix.is_none());
        bare.map(|v| v.address).collect()
    }
}

/// Sorts ranges and merges those that overlap.
pub(crate) fn merged(mut ranges: Vec<(u16, u16)>) -> Vec<(u16, u16)> {
    ranges.sort_unstable();
    let mut found: Vec<(u16, u16)> = Vec::new();
    for (first, last) in ranges {
        match found.last_mut() {
            // Adjacent ranges stay separate, as the user wrote them.
            Some((_, end)) if first <= *end => *end = last.max(*end),
            _ => found.push((first, last)),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str, name: &str) -> VirtualIp {
        let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
        VirtualIp {
            name: name.to_owned(),
            address: address.parse().unwrap(),
            prefix: prefix.parse().ok(),
        }
    }

    #[test]
    fn wildcard_covers_only_declared_addresses() {
        let mut vips = VipTable::default();
        vips.declare(ip("10.0.0.100/24", "print"));
        vips.declare(ip("10.0.0.101", "print"));
        vips.declare(ip("fd00::1/64", ""));
        let other = vips.find_or_add("10.0.0.102".parse().unwrap());
        assert_eq!(
            (vips.wildcard(true), vips.wildcard(false)),
            (vec![0, 1], vec![2])
        );
        let names: Vec<&str> = (0..4).map(|at| vips.name(at)).collect();
        assert_eq!(names, ["print", "print-2", "vip", "vip-2"]);
        assert_eq!((other.unwrap(), vips.without_prefix().len()), (3, 2));
    }

    #[test]
    fn a_port_of_an_address_belongs_to_one_frontend() {
        let mut vips = VipTable::default();
        vips.declare(ip("10.0.0.100", ""));
        assert_eq!(vips.reserve(0, false, (5014, 5019), "a"), Ok(()));
        assert_eq!(
            vips.reserve(0, false, (5016, 5016), "b"),
            Err("a".to_owned())
        );
        assert_eq!(
            vips.reserve(0, false, (5000, 5014), "b"),
            Err("a".to_owned())
        );
        assert_eq!(vips.reserve(0, true, (5016, 5016), "b"), Ok(()));
        assert_eq!(vips.reserve(0, false, (5020, 5020), "b"), Ok(()));
        assert_eq!(merged(vec![(5, 9), (1, 2), (8, 12)]), [(1, 2), (5, 12)]);
    }
}
