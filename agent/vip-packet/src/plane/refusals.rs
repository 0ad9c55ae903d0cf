//! The ports that refuse new connections, and the counter of those refusals.

use crate::engine::ipv4::{Header, number};
use ha_core::base::sync::lock;
use ha_core::control::vip_probe::SOURCE_PORTS;
use ha_core::routing::refusal::RefusedPorts;
use std::net::SocketAddrV4;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct Refusals {
    ports: Mutex<RefusedPorts>,
    count: AtomicU64,
}

impl Refusals {
    pub(crate) fn set(&self, ports: RefusedPorts) {
        *lock(&self.ports) = ports;
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Counts a SYN that must be reset, and returns false for it. `packet` has a whole TCP header.
    pub(super) fn admit(&self, local: SocketAddrV4, packet: &[u8]) -> bool {
        if !lock(&self.ports).contains(local.into()) {
            return true;
        }
        // The VIP probe tests the path to the proxy, which works without a server.
        let is_probe = Header::read(packet)
            .is_some_and(|(_, start)| SOURCE_PORTS.contains(&number(packet, start)));
        if !is_probe {
            self.count.fetch_add(1, Relaxed);
        }
        is_probe
    }
}
