//! Tests of the bindings that follow from the kernel's records.

use super::*;
use crate::state::stick::StickEntry;
use crate::testing::at_ms;

struct Owner {
    facts: Facts,
    stick: StickIndex,
    tracker: SeenTracker,
}

impl Owner {
    /// The client is bound to `bound` at time 0, with an `expire` of 8 s.
    fn new(facts: Facts, bound: Option<u32>) -> Owner {
        let entry = |id| binding(ServerId(id), (id as u8 - 1) % 3 + 1, Timestamp(0), 8);
        Owner {
            facts,
            stick: bound.map(|id| (key(1), entry(id))).into_iter().collect(),
            tracker: SeenTracker::default(),
        }
    }

    /// Commits and returns the binding for a record of the client on `server`.
    fn poll(&mut self, ms: u64, server: Option<u32>) -> Option<StickEntry> {
        let record = server.map(|id| SeenClient {
            backend: "a".into(),
            client: client(1),
            server: ServerId(id),
        });
        let cx = SeenContext {
            table: &self.facts.direct,
            routes: &routes(&self.facts),
            stick: self.stick.table(),
            now: Timestamp(ms),
        };
        let seen = record.into_iter().collect();
        let (key, entry) = self.tracker.decide(seen, at_ms(ms), cx).pop()?;
        self.stick.put(key, entry, 9);
        Some(entry)
    }
}

#[test]
fn a_client_is_bound_once_and_refreshed_at_quarter_expiry() {
    let mut owner = Owner::new(cluster(|_| {}), None);
    let new = binding(ServerId(2), 2, Timestamp(5), 1800);
    assert_eq!(owner.poll(5, Some(2)), Some(new));
    assert_eq!(owner.poll(450_004, Some(2)), None);
    let used_at = Timestamp(450_005);
    let refreshed = StickEntry { used_at, ..new };
    assert_eq!(owner.poll(used_at.0, Some(2)), Some(refreshed));
    assert_eq!(owner.poll(1_000_000, None), None);
}

#[test]
fn a_binding_names_the_primary_of_a_substitute() {
    let mut facts = cluster(|c| c.backends[0].servers[2].instead_of = Some("s1".into()));
    entry(&mut facts, 1).sticky = Destination::Server(ServerId(3));
    let expected = binding(ServerId(1), 1, Timestamp(0), 1800);
    assert_eq!(Owner::new(facts, None).poll(0, Some(3)), Some(expected));
}

#[test]
fn a_record_of_an_unusable_or_removed_server_binds_nothing() {
    let mut facts = cluster(|_| {});
    entry(&mut facts, 1).sticky = Destination::Nowhere;
    let mut owner = Owner::new(facts, None);
    assert_eq!(owner.poll(0, Some(1)).or(owner.poll(0, Some(99))), None);
}

#[test]
fn only_a_binding_that_no_frontend_can_use_is_replaced() {
    use Destination::{Divert, Nowhere, Wait};
    let only_direct: fn(&mut ClusterConfig) = |_| {};
    let also_proxied: fn(&mut ClusterConfig) = |c| c.frontends.push(frontend("p", "a", 80));
    let both_direct: fn(&mut ClusterConfig) = |c| c.frontends[1].forward = ForwardMode::Direct;
    for (case, (change, bound, sticky, is_down, is_replaced)) in [
        (only_direct, 1, Nowhere, false, true),
        (only_direct, 1, Divert, true, false),
        (only_direct, 1, Wait, false, false),
        (also_proxied, 1, Nowhere, false, false),
        (also_proxied, 1, Nowhere, true, true),
        (only_direct, 4, Nowhere, false, false),
        (only_direct, 4, Nowhere, true, true),
        (both_direct, 4, Nowhere, false, false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut facts = cluster(change);
        if is_down {
            let server = AdminTarget::Servers(vec![ServerId(bound)]);
            let command = set_admin(server, AdminState::Maintenance, true);
            facts = Facts::clone(&apply(&mut state_with(&Arc::new(facts)), command));
        }
        entry(&mut facts, 1).sticky = sticky;
        let written = Owner::new(facts, Some(bound)).poll(1, Some(2));
        let expected = is_replaced.then_some(ServerId(2));
        assert_eq!(written.map(|e| e.server), expected, "case {case}");
    }
}

#[test]
fn only_a_new_connection_binds_an_unbound_client_again() {
    for (pause, bound_at) in [(false, 5201), (true, 600)] {
        let mut owner = Owner::new(cluster(|_| {}), Some(1));
        assert_eq!(owner.poll(0, Some(1)), None);
        owner.stick.remove(&key(1));
        assert_eq!(owner.poll(200, Some(1)), None);
        let (ms, record) = if pause { (400, None) } else { (5200, Some(1)) };
        assert_eq!(owner.poll(ms, record), None);
        assert!(owner.poll(bound_at, Some(1)).is_some(), "pause: {pause}");
    }
}
