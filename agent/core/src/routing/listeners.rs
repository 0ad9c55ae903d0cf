//! Decides on which TCP ports of this machine an application has stopped listening.
//!
//! A missing listener proves nothing by itself, because a port that NAT forwards never has one. A
//! port therefore counts as closed only if it had a listener recently.

use crate::base::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// After this time without a listener, a port is unknown again. It may have moved behind NAT.
const REMEMBER_FOR: Duration = Duration::from_secs(3600);
/// Further listeners are not remembered, so their ports stay unknown.
const REMEMBERED_MAX: usize = 16_384;

/// The machine's current and recent TCP listeners.
#[derive(Debug, Default)]
pub struct ListenerHistory {
    current: Vec<SocketAddr>,
    last_seen: BTreeMap<SocketAddr, Instant>,
}

impl ListenerHistory {
    /// Records a complete list of the machine's listeners.
    pub fn record(&mut self, now: Instant, listeners: Vec<SocketAddr>) {
        let seen = &mut self.last_seen;
        seen.retain(|_, at| now.saturating_since(*at) < REMEMBER_FOR);
        for listener in &listeners {
            if seen.len() < REMEMBERED_MAX || seen.contains_key(listener) {
                seen.insert(*listener, now);
            }
        }
        self.current = listeners;
    }

    /// The ports of `address` that have lost their last listener.
    pub fn closed_ports(&self, address: IpAddr) -> BTreeSet<u16> {
        let port = |listener: &SocketAddr| serves(listener.ip(), address).then(|| listener.port());
        let open: BTreeSet<u16> = self.current.iter().filter_map(port).collect();
        let known = self.last_seen.keys().filter_map(port);
        known.filter(|port| !open.contains(port)).collect()
    }
}

/// The IPv6 wildcard may accept IPv4 connections too.
fn serves(listener: IpAddr, address: IpAddr) -> bool {
    let (listener, address) = (listener.to_canonical(), address.to_canonical());
    listener == address || (listener.is_unspecified() && (listener.is_ipv6() || address.is_ipv4()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(before: &[&str], after: Duration, now: &[&str], address: &str) -> Vec<u16> {
        let parse = |all: &[&str]| all.iter().map(|at| at.parse().unwrap()).collect();
        let mut history = ListenerHistory::default();
        history.record(Instant(0), parse(before));
        history.record(Instant(0) + after, parse(now));
        Vec::from_iter(history.closed_ports(address.parse().unwrap()))
    }

    #[test]
    fn a_port_closes_only_with_its_last_listener() {
        let second = Duration::from_secs(1);
        let before = ["0.0.0.0:1", "[::]:2", "10.0.0.1:3", "127.0.0.1:4"];
        assert_eq!(closed(&before, second, &[], "10.0.0.1"), [1, 2, 3]);
        assert_eq!(closed(&before, second, &[], "fd00::1"), [2]);
        let rebound = ["[::ffff:10.0.0.1]:1", "127.0.0.1:2", "[::]:3"];
        assert_eq!(closed(&before, second, &rebound, "10.0.0.1"), [2]);
        assert!(closed(&before, REMEMBER_FOR, &[], "10.0.0.1").is_empty());
    }

    #[test]
    fn the_history_is_limited() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let mut history = ListenerHistory::default();
        let all = (1..=u16::MAX).map(|port| SocketAddr::new(address, port));
        history.record(Instant(0), all.collect());
        assert!(history.closed_ports(address).is_empty());
        history.record(Instant(1), Vec::new());
        assert_eq!(history.closed_ports(address).len(), REMEMBERED_MAX);
    }
}
