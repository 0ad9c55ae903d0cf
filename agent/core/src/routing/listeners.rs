//! Decides on which TCP ports of this machine an application has stopped listening.
//!
//! A missing listener proves nothing by itself, because a port that NAT forwards never has one. A
//! port therefore counts as closed only if it had a listener recently.

use crate::base::time::Instant;
use crate::model::Protocol;
use crate::state::placement::Placement;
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

    pub fn open_ports(&self, address: IpAddr) -> BTreeSet<u16> {
        ports_of(&self.current, address)
    }

    /// The ports of `address` that have lost their last listener.
    pub fn closed_ports(&self, address: IpAddr) -> BTreeSet<u16> {
        let open = self.open_ports(address);
        let known = ports_of(self.last_seen.keys(), address).into_iter();
        known.filter(|port| !open.contains(port)).collect()
    }
}

/// What a server's agent knows about the port of a slow or refused connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening {
    /// The port is open, or nothing is known.
    Possibly,
    /// The port has lost its listener, but another forwarded port of the backend has one.
    OnOtherPorts,
    OnNoPort,
}

impl Listening {
    /// The state of a server on which one port has closed, given the machine's `open` ports.
    pub fn after_closing(server: &Placement<'_>, mut open: impl Iterator<Item = u16>) -> Listening {
        let forwarded = Vec::from_iter(server.listeners());
        let is_forwarded = |port| {
            forwarded
                .iter()
                .any(|range| range.contains(Protocol::Tcp, port))
        };
        match server.server.port.is_none() && open.any(is_forwarded) {
            true => Listening::OnOtherPorts,
            false => Listening::OnNoPort,
        }
    }
}

/// The ports on which `listeners` accept connections to `address`.
pub fn ports_of<'a>(
    listeners: impl IntoIterator<Item = &'a SocketAddr>,
    address: IpAddr,
) -> BTreeSet<u16> {
    let listeners = listeners.into_iter().filter(|at| serves(at.ip(), address));
    listeners.map(SocketAddr::port).collect()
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
