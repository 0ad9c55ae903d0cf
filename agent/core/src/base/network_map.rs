//! Longest-prefix lookup, and access lists built on it.
//!
//! `ipnet` has no map, and an adapter around a trie for each address family would be as long.

use crate::base::network::{Network, bits};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Maps networks to values. A lookup tries each prefix length in use, so it takes at most 33 steps
/// for IPv4 and 129 for IPv6.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkMap<T> {
    /// The prefix lengths in use.
    lengths: BTreeSet<u8>,
    of: BTreeMap<Network, T>,
}

impl<T> Default for NetworkMap<T> {
    fn default() -> Self {
        NetworkMap {
            lengths: BTreeSet::new(),
            of: BTreeMap::new(),
        }
    }
}

impl<T> FromIterator<(Network, T)> for NetworkMap<T> {
    /// If a network occurs twice, the last value wins.
    fn from_iter<I: IntoIterator<Item = (Network, T)>>(all: I) -> Self {
        let of: BTreeMap<Network, T> = all.into_iter().collect();
        NetworkMap {
            lengths: of.keys().map(|n| n.prefix).collect(),
            of,
        }
    }
}

impl<T> NetworkMap<T> {
    /// Returns the value of the most specific network that contains `client`.
    pub fn get(&self, client: IpAddr) -> Option<&T> {
        self.find(client).map(|(_, of)| of)
    }

    /// Like [`NetworkMap::get`], but also returns the network.
    pub fn find(&self, client: IpAddr) -> Option<(Network, &T)> {
        let client = client.to_canonical();
        let longest_first = self.lengths.iter().rev().filter(|n| **n <= bits(client));
        longest_first
            .map(|n| Network::of(client, *n))
            .find_map(|network| Some((network, self.of.get(&network)?)))
    }

    pub fn iter(&self) -> impl Iterator<Item = (Network, &T)> {
        self.of.iter().map(|(network, of)| (*network, of))
    }

    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }
}

/// Admits the clients in `allow`, or all if it is empty, unless they are in `deny`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessList {
    allow: NetworkMap<()>,
    deny: NetworkMap<()>,
}

impl AccessList {
    pub fn of(allow: &[Network], deny: &[Network]) -> AccessList {
        let all = |networks: &[Network]| networks.iter().map(|n| (*n, ())).collect();
        AccessList {
            allow: all(allow),
            deny: all(deny),
        }
    }

    pub fn admit(&self, client: IpAddr) -> bool {
        let in_allow = self.allow.is_empty() || self.allow.get(client).is_some();
        in_allow && self.deny.get(client).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn a(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_longest_prefix_wins() {
        let of = |text: &'static str| (text.parse::<Network>().unwrap(), text);
        let all: NetworkMap<&str> = [
            of("10.0.0.0/8"),
            of("10.9.0.0/24"),
            of("10.9.0.7"),
            of("fd00::/8"),
            of("::/0"),
        ]
        .into_iter()
        .collect();
        for (client, network) in [
            ("10.9.0.7", Some("10.9.0.7")),
            ("10.9.0.8", Some("10.9.0.0/24")),
            ("10.9.1.8", Some("10.0.0.0/8")),
            ("::ffff:10.9.0.7", Some("10.9.0.7")),
            ("11.0.0.1", None),
            ("fd00::1", Some("fd00::/8")),
            ("fe80::1", Some("::/0")),
        ] {
            assert_eq!(all.get(a(client)).copied(), network, "{client}");
        }
    }

    #[test]
    fn deny_overrides_a_more_specific_allow() {
        let all = |texts: &[&str]| -> Vec<Network> {
            texts
                .iter()
                .map(|t| t.parse::<Network>().unwrap())
                .collect()
        };
        for (allow, deny, client, may) in [
            (&[][..], &[][..], "10.0.0.1", true),
            (&[], &["10.0.0.0/8"], "10.0.0.1", false),
            (&[], &["10.0.0.0/8"], "11.0.0.1", true),
            (&["10.0.0.0/8"], &[], "10.0.0.1", true),
            (&["10.0.0.0/8"], &[], "11.0.0.1", false),
            (&["10.0.0.0/8"], &[], "fd00::1", false),
            (&["10.0.0.1"], &["10.0.0.0/8"], "10.0.0.1", false),
            (&["10.0.0.0/8"], &["10.0.0.1"], "::ffff:10.0.0.1", false),
        ] {
            let access = AccessList::of(&all(allow), &all(deny));
            assert_eq!(access.admit(a(client)), may, "{allow:?} {deny:?} {client}");
        }
    }

    #[test]
    fn address_families_do_not_mix() {
        let everything = "0.0.0.0/0".parse::<Network>().unwrap();
        assert!(everything.contains(a("10.0.0.1")) && everything.contains(a("::ffff:10.0.0.1")));
        assert!(!everything.contains(a("fd00::1")));
        assert!(!"::/0".parse::<Network>().unwrap().contains(a("10.0.0.1")));
    }
}
