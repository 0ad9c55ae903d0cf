//! The forwarded ports that have ever worked, so that a port that stays closed after a restart of
//! all agents still raises its alert.

use super::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Some ports of the servers, by the name of their backend.
pub type BackendPorts = BTreeMap<String, BTreeSet<u16>>;

impl Facts {
    /// Whether the port has worked on any server of the backend.
    pub fn has_worked(&self, backend: &str, port: u16) -> bool {
        let ports = self.working_ports.get(backend);
        ports.is_some_and(|ports| ports.contains(&port))
    }

    /// Removes the ports to which no client is forwarded.
    pub fn keep_watched(&self, ports: &mut BackendPorts) {
        if ports.is_empty() {
            return;
        }
        let mut watched = BackendPorts::new();
        for place in placement::all(self).filter(|p| ports.contains_key(&p.backend.name)) {
            let of_backend = watched.entry(place.backend.name.clone()).or_default();
            of_backend.extend(place.watched_ports());
        }
        ports.retain(|backend, ports| {
            ports.retain(|port| watched.get(backend).is_some_and(|w| w.contains(port)));
            !ports.is_empty()
        });
    }

    /// Adds ports, and forgets those that have left the configuration.
    pub(super) fn record_working_ports(&mut self, new: &BackendPorts) {
        let mut all = BackendPorts::clone(&self.working_ports);
        for (backend, ports) in new {
            all.entry(backend.clone()).or_default().extend(ports);
        }
        self.keep_watched(&mut all);
        self.working_ports = Arc::new(all);
    }
}
