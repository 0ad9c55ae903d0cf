//! Backend availability, for HAProxy's `chkdown`, `downtime` and `lastchg` of a backend.
//!
//! Every node tracks it from the routes that it publishes, so a new leader knows the time of the
//! last change. Only the leader counts.

use crate::base::time::Instant;
use crate::routing::view::{BackendView, Routes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A backend's state and outage counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackendAvailability {
    pub up: bool,
    /// When the state last changed or was first seen.
    pub since: Instant,
    pub downs: u64,
    /// Total length of the outages that have ended.
    pub down_for: Duration,
}

impl BackendAvailability {
    const fn begin(up: bool, now: Instant) -> BackendAvailability {
        BackendAvailability {
            up,
            since: now,
            downs: 0,
            down_for: Duration::ZERO,
        }
    }

    /// Returns the state after a transition.
    fn toggled(self, now: Instant, counts: bool) -> BackendAvailability {
        let mut next = BackendAvailability {
            up: !self.up,
            since: now,
            ..self
        };
        match (counts, self.up) {
            (true, true) => next.downs += 1,
            (true, false) => next.down_for += now.saturating_since(self.since),
            (false, _) => {}
        }
        next
    }
}

/// The availability of all backends.
#[derive(Debug, Default)]
pub struct AvailabilityTracker {
    backends: Arc<BTreeMap<String, BackendAvailability>>,
}

impl AvailabilityTracker {
    /// Records the routes that apply from `now`. The counters change only with `counts`.
    pub fn note_routes(&mut self, now: Instant, before: &Routes, after: &Routes, counts: bool) {
        let is_new = |(i, backend): &(usize, &Arc<BackendView>)| {
            let old = before.backends.get(*i);
            old.is_none_or(|old| !Arc::ptr_eq(old, backend))
        };
        for (_, backend) in after.backends.iter().enumerate().filter(is_new) {
            let up = !backend.places(|_| false).is_empty();
            let next = match self.backends.get(&backend.name) {
                Some(known) if known.up == up => continue,
                Some(known) => known.toggled(now, counts),
                None => BackendAvailability::begin(up, now),
            };
            Arc::make_mut(&mut self.backends).insert(backend.name.clone(), next);
        }
        if self.backends.len() > after.backends.len() {
            let names: BTreeSet<&String> = after.backends.iter().map(|b| &b.name).collect();
            Arc::make_mut(&mut self.backends).retain(|name, _| names.contains(name));
        }
    }

    pub fn by_backend(&self) -> Arc<BTreeMap<String, BackendAvailability>> {
        self.backends.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::controller::{Controller, ControllerSettings, RaftRole};
    use crate::model::Role;
    use crate::state::Facts;
    use crate::state::overlay::Overlay;
    use crate::testing::{apply, backend, config, configure, new_cluster, node, server};

    const S: Duration = Duration::from_secs(1);

    fn facts() -> Arc<Facts> {
        let mut b = backend("b", vec![server(1), server(2)]);
        for (i, s) in (1..).zip(&mut b.servers) {
            s.address = Some([10, 0, 0, i].into());
            s.check = Some(crate::testing::check(crate::model::check::CheckKind::Icmp));
        }
        apply(&mut new_cluster(), configure(config(vec![b])))
    }

    /// The backend after a sequence of server states, one second apart.
    fn after(role: RaftRole, all: &[[bool; 2]]) -> BackendAvailability {
        let start = Instant::ZERO + S;
        let settings = ControllerSettings::of(node(1), Role::Server, S);
        let mut controller = Controller::new(settings, start);
        controller.inputs.raft.role = role;
        let (facts, mut routes) = (facts(), Arc::new(Routes::default()));
        for (i, up) in (0..).zip(all) {
            let ids = facts.server_ids.values().copied();
            let overlay = Overlay {
                health: ids.zip(*up).collect(),
                ..Overlay::default()
            };
            let next = Routes::updated(&routes, &facts, &overlay);
            controller.note_routes(start + S * i, &routes, &next);
            routes = next;
        }
        controller.availability()["b"]
    }

    #[test]
    fn backend_is_down_while_no_server_is_up() {
        let (up, half, down) = ([true, true], [true, false], [false, false]);
        let seen = after(RaftRole::Leader, &[up, half, down, down, half, up, down]);
        let expected = BackendAvailability {
            up: false,
            since: Instant::ZERO + S * 7,
            downs: 2,
            down_for: S * 2,
        };
        assert_eq!(seen, expected);
        // The initial state is not a transition.
        assert_eq!(after(RaftRole::Leader, &[down, down]).downs, 0);
    }

    #[test]
    fn follower_tracks_the_last_change_but_counts_nothing() {
        let seen = after(RaftRole::Follower, &[[true; 2], [false; 2]]);
        let expected = BackendAvailability::begin(false, Instant::ZERO + S * 2);
        assert_eq!(seen, expected);
    }
}
