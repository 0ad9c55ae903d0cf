//! Group hold-down: a recovered member gets new clients only after it has been usable for
//! `hold_down`.

use super::age::Age;
use crate::base::time::{Instant, Timestamp};
use crate::model::{Backend, Group};
use crate::routing::view::{ClientKind, backend_view};
use crate::state::Facts;
use crate::state::overlay::Overlay;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The state at the last update.
#[derive(Debug, Default)]
pub struct HoldDown {
    /// The members of all groups that have a `hold_down`.
    members: BTreeMap<String, MemberState>,
    held_back: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug)]
enum MemberState {
    /// The member's nodes have not joined yet, so becoming usable is not a recovery.
    NotJoined,
    Unusable,
    Usable(Age),
}

pub const fn has_hold_down(group: &Group) -> bool {
    !group.hold_down.is_zero()
}

impl HoldDown {
    /// For each group, the members in their hold-down period.
    pub const fn held_back(&self) -> &BTreeMap<String, BTreeSet<String>> {
        &self.held_back
    }

    /// Updates the state and returns whether the held-back members changed.
    pub fn measure(
        &mut self,
        (now, wall): (Instant, Timestamp),
        facts: &Facts,
        overlay: &Overlay,
    ) -> bool {
        let groups: Vec<&Group> = facts
            .config
            .groups
            .iter()
            .filter(|g| has_hold_down(g))
            .collect();
        let members = groups.iter().flat_map(|g| &g.members);
        let members: BTreeSet<&str> = members.map(|m| m.backend.as_str()).collect();
        let backends = facts.config.backends.iter();
        let backends = backends.filter(|b| members.contains(b.name.as_str()));
        self.members = backends
            .map(|b| {
                (
                    b.name.clone(),
                    self.member_state(now, wall, facts, overlay, b),
                )
            })
            .collect();
        let is_held = |group: &Group, backend: &str| {
            let found = self.members.get(backend);
            matches!(found, Some(MemberState::Usable(usable)) if usable.at(now) < group.hold_down)
        };
        let held = groups.into_iter().map(|g| {
            let names = g.members.iter().map(|m| &m.backend);
            let held = names.filter(|name| is_held(g, name)).cloned();
            (g.name.clone(), held.collect::<BTreeSet<String>>())
        });
        let held_back = held.filter(|(_, held)| !held.is_empty()).collect();
        let changed = self.held_back != held_back;
        self.held_back = held_back;
        changed
    }

    /// Whether the backend accepts new clients, and for how long it has.
    fn member_state(
        &self,
        now: Instant,
        wall: Timestamp,
        facts: &Facts,
        overlay: &Overlay,
        backend: &Backend,
    ) -> MemberState {
        let view = backend_view(facts, backend, overlay);
        let usable = view.servers.iter().filter(|s| s.accepts(ClientKind::New));
        // The recovery may predate this VIP owner, so use the earliest replicated time of a usable
        // server.
        let by_log = |id| facts.health.get(&id).map_or(Timestamp(0), |h| h.since);
        let known = self.members.get(&backend.name);
        let Some(by_log) = usable.map(|server| by_log(server.id)).min() else {
            let nowhere = view.servers.iter().all(|server| server.address.is_none());
            return match known {
                None | Some(MemberState::NotJoined) if nowhere => MemberState::NotJoined,
                _ => MemberState::Unusable,
            };
        };
        let age = match known {
            Some(MemberState::Usable(known)) => return MemberState::Usable(*known),
            Some(MemberState::NotJoined) => Duration::MAX,
            Some(MemberState::Unusable) => Duration::ZERO,
            None => wall.saturating_since(by_log),
        };
        MemberState::Usable(Age::new(now, age))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::CheckKind;
    use crate::model::{GroupBalance, GroupMember};
    use crate::state::ClusterState;
    use crate::state::command::Command;
    use crate::testing::{
        apply, apply_at, backend, check, config, configure, health_change, new_cluster, server,
    };
    use std::sync::Arc;

    const HOLD_DOWN: Duration = Duration::from_secs(60);

    fn two_centres(state: &mut ClusterState) -> Arc<Facts> {
        let of = |name: &str, i| {
            let mut b = backend(name, vec![server(i)]);
            b.check = Some(check(CheckKind::Icmp));
            (b.servers[0].node, b.servers[0].address) = (None, Some([10, 0, 0, i].into()));
            b
        };
        let mut config = config(vec![of("europe", 1), of("america", 2)]);
        let member = |name: &str| GroupMember {
            backend: name.into(),
            clients: Vec::new(),
            weight: 1,
        };
        config.groups = vec![Group {
            name: "centres".into(),
            balance: GroupBalance::Priority,
            hold_down: HOLD_DOWN,
            members: vec![member("europe"), member("america")],
        }];
        apply(state, configure(config))
    }

    /// One update per entry: the time in seconds, and whether europe's server is up.
    fn look(returning: &mut HoldDown, facts: &Facts, seconds: u64, up: bool) -> (bool, bool) {
        let id = facts.server_id("europe", "s1").unwrap();
        let overlay = Overlay {
            health: BTreeMap::from([(id, up)]),
            ..Overlay::default()
        };
        let wall = Timestamp(1_000_000 + seconds * 1000);
        let now = Instant::from(Duration::from_secs(5 + seconds));
        let changed = returning.measure((now, wall), facts, &overlay);
        let held = returning.held_back().get("centres");
        (held.is_some_and(|h| h.contains("europe")), changed)
    }

    #[test]
    fn hold_down_restarts_after_another_failure() {
        let facts = two_centres(&mut new_cluster());
        let mut returning = HoldDown::default();
        let mut look = |seconds, up| look(&mut returning, &facts, seconds, up);
        assert_eq!(look(0, true), (false, false), "it was there before");
        assert_eq!(look(1, false), (false, false), "it is unusable");
        assert_eq!(look(2, true), (true, true));
        assert_eq!(look(61, true), (true, false));
        assert_eq!(look(62, true), (false, true), "a minute is over");
        assert_eq!(look(63, false), (false, false));
        assert_eq!(look(64, true), (true, true));
        assert_eq!(look(70, false), (false, true));
        assert_eq!(look(71, true), (true, true), "from the beginning");
        assert_eq!(look(130, true), (true, false));
        assert_eq!(look(131, true), (false, true));
    }

    /// In a new cluster, the first clients go to their home member immediately.
    #[test]
    fn a_member_whose_node_joins_is_not_held_back() {
        let mut state = new_cluster();
        let mut config = (*two_centres(&mut state).config).clone();
        config.backends[0].servers[0].address = None;
        config.backends[0].servers[0].node = Some("node-1".into());
        let before = apply(&mut state, configure(config));
        let joined = apply(&mut state, Command::AddMember(crate::testing::member(1)));
        let mut returning = HoldDown::default();
        assert_eq!(look(&mut returning, &before, 0, true), (false, false));
        assert_eq!(look(&mut returning, &joined, 1, true), (false, false));
        assert_eq!(look(&mut returning, &joined, 2, false), (false, false));
        assert_eq!(look(&mut returning, &joined, 3, true), (true, true));
    }

    #[test]
    fn new_owner_continues_the_hold_down() {
        let mut state = new_cluster();
        let facts = two_centres(&mut state);
        let id = facts.server_id("europe", "s1").unwrap();
        let report = |state: &mut ClusterState, up, at| {
            let change = health_change(id, up, "L4CON");
            apply_at(state, Timestamp(at), Command::Health(vec![change]))
        };
        report(&mut state, false, 1_010_000);
        let facts = report(&mut state, true, 1_020_000);
        let mut new_owner = HoldDown::default();
        assert_eq!(look(&mut new_owner, &facts, 25, true), (true, true));
        assert_eq!(look(&mut new_owner, &facts, 79, true), (true, false));
        assert_eq!(look(&mut new_owner, &facts, 80, true), (false, true));
    }
}
