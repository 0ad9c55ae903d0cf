//! Remembers one recent TCP client of each network, so that the agent can check its routes to them,
//! and the ports that clients reach, so that it can check the standbys' probes.

use ha_core::base::hash::mix;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::vip_probe::{ClientPath, SERVED_FOR};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const NETWORKS_MAX: usize = 64;
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// When the table is full, networks that have been idle for this long make room.
const KEPT_IF_FULL: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct RecentClients {
    /// By virtual IP and network.
    networks: Mutex<BTreeMap<(IpAddr, IpAddr), (ClientPath, Instant)>>,
    /// Fingerprints of network and second, so that most connections do not take the lock.
    noted: [AtomicU64; 32],
    /// When a client last connected to each port.
    ports: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// Like `noted`, for ports and quarters of a second.
    noted_ports: [AtomicU64; 32],
}

impl RecentClients {
    pub(crate) fn note(&self, path: ClientPath, now: Instant) {
        let key = (path.vip, path.network().address);
        let network = mix(mix(fold(key.0)) ^ fold(key.1));
        let fingerprint = network ^ now.since_boot().as_secs();
        let slot = &self.noted[network as usize % self.noted.len()];
        if slot.load(Relaxed) == fingerprint {
            return;
        }
        // A worker never waits here. The network's next connection is noted instead.
        let Ok(mut networks) = self.networks.try_lock() else {
            return;
        };
        slot.store(fingerprint, Relaxed);
        if networks.len() < NETWORKS_MAX || networks.contains_key(&key) {
            networks.insert(key, (path, now));
        }
    }

    pub(crate) fn note_port(&self, at: SocketAddr, now: Instant) {
        let port = mix(mix(fold(at.ip())) ^ u64::from(at.port()));
        let fingerprint = port ^ (now.0 >> 28);
        let slot = &self.noted_ports[port as usize % self.noted_ports.len()];
        if slot.load(Relaxed) != fingerprint
            && let Ok(mut ports) = self.ports.try_lock()
        {
            slot.store(fingerprint, Relaxed);
            ports.insert(at, now);
        }
    }

    /// Forgets idle ports and lists the others.
    pub(crate) fn ports(&self, now: Instant) -> Vec<SocketAddr> {
        let mut ports = lock(&self.ports);
        ports.retain(|_, at| now.saturating_since(*at) < SERVED_FOR);
        ports.keys().copied().collect()
    }

    /// Forgets idle networks and lists the others.
    pub(crate) fn list(&self, now: Instant) -> Vec<ClientPath> {
        let mut networks = lock(&self.networks);
        let kept_for = match networks.len() < NETWORKS_MAX {
            true => KEPT_FOR,
            false => KEPT_IF_FULL,
        };
        networks.retain(|_, (_, at)| now.saturating_since(*at) < kept_for);
        networks.values().map(|(path, _)| *path).collect()
    }
}

const fn fold(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(v4) => v4.to_bits() as u64,
        IpAddr::V6(v6) => (v6.to_bits() >> 64) as u64 ^ v6.to_bits() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_of_each_network_is_kept_for_a_limited_time() {
        let (recent, start) = (RecentClients::default(), Instant::ZERO);
        let path = |network, host| ClientPath {
            vip: [10, 0, 0, 100].into(),
            client: [10, 1, network, host].into(),
        };
        recent.note(path(0, 1), start);
        recent.note(path(0, 2), start);
        assert_eq!(recent.list(start + KEPT_IF_FULL), [path(0, 1)]);
        assert_eq!(recent.list(start + KEPT_FOR), []);
        (1..=200).for_each(|network| recent.note(path(network, 1), start));
        assert_eq!(recent.list(start).len(), NETWORKS_MAX);
        assert_eq!(recent.list(start + KEPT_IF_FULL), []);
    }
}
