//! State that changes with time alone: `slowstart`, `hold_down`, `down_for` and expiring overrides.

use super::age::{Age, HealthTimes};
use super::hold_down::{HoldDown, has_hold_down};
use crate::base::id::ServerId;
use crate::base::time::{Instant, Timestamp};
use crate::control::controller::Action;
use crate::control::controller::proposal::Proposal;
use crate::model::{AdminState, Backend, OnDown, Server};
use crate::state::command::Command;
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement, server_status};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval between updates. A slow start of one second has five steps.
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// The time-dependent state of servers at the last update.
#[derive(Debug, Default)]
pub struct ServerTimers {
    updated_at: Option<Instant>,
    /// How long each server with `slowstart` has been usable. `None` while it is not.
    usable: BTreeMap<ServerId, Option<Age>>,
    /// Progress of each server in slow start, from 1 to 99 percent.
    grown: BTreeMap<ServerId, u8>,
    proposed: BTreeMap<ServerId, Proposal>,
    hold_down: HoldDown,
    lost: LostServers,
}

impl ServerTimers {
    /// Progress of each server in slow start, from 1 to 99 percent.
    pub const fn grown(&self) -> &BTreeMap<ServerId, u8> {
        &self.grown
    }

    /// For each group, the members in their hold-down period.
    pub const fn held_back(&self) -> &BTreeMap<String, BTreeSet<String>> {
        self.hold_down.held_back()
    }

    /// Servers that have been down for their backend's `down_for`.
    pub const fn lost(&self) -> &BTreeSet<ServerId> {
        self.lost.lost()
    }

    /// Makes the next update immediate, after a change of the replicated state.
    pub const fn invalidate(&mut self) {
        self.updated_at = None;
    }

    /// Updates the state if the interval has passed or something has changed. Runs only on the VIP
    /// owner. `up` returns the local check results and is called only when needed, because this
    /// runs after every event.
    pub fn reconcile(
        &mut self,
        (now, wall): (Instant, Timestamp),
        (facts, learned): (&Facts, &HealthTimes),
        up: impl FnOnce() -> BTreeMap<ServerId, bool>,
        actions: &mut Vec<Action>,
    ) {
        let changed = actions.contains(&Action::Refresh);
        let recent = |at| now.saturating_since(at) < UPDATE_INTERVAL;
        if !changed && self.updated_at.is_some_and(recent) {
            return;
        }
        self.updated_at = Some(now);
        self.measure((now, wall), (facts, learned), up, actions);
        self.end_overrides(now, wall, facts, actions);
    }

    fn measure(
        &mut self,
        (now, wall): (Instant, Timestamp),
        (facts, learned): (&Facts, &HealthTimes),
        up: impl FnOnce() -> BTreeMap<ServerId, bool>,
        actions: &mut Vec<Action>,
    ) {
        let grows = |server: &Server| server.slowstart > Duration::ZERO;
        let mut configured = facts.config.backends.iter().flat_map(|b| &b.servers);
        // These settings are rare, so avoid computing placements unless one is in use.
        let (some_grow, some_return, some_wait) = (
            configured.any(grows),
            facts.config.groups.iter().any(has_hold_down),
            facts.config.backends.iter().any(has_grace_period),
        );
        let growing = some_grow.then(|| placement::all(facts));
        let health = if some_grow || some_return || some_wait {
            up()
        } else {
            BTreeMap::new()
        };
        let growing = growing.into_iter().flatten().filter(|p| grows(p.server));
        let overlay = Overlay {
            health,
            ..Overlay::default()
        };
        let mut usable = BTreeMap::new();
        let mut grown = BTreeMap::new();
        for place in growing {
            let status = server_status::of(facts, &overlay, &place);
            let is_usable = status.up && status.admin != AdminState::Maintenance;
            let slowstart = place.server.slowstart;
            let by_log = |since| Age::by_log((now, wall), since, slowstart);
            let usable_for = match (is_usable, self.usable.get(&place.id)) {
                (false, _) => None,
                (true, Some(Some(age))) => Some(*age),
                (true, Some(None)) => Some(Age::new(now, Duration::ZERO)),
                // The slow start may have begun under the previous VIP owner. Starting an agent
                // does not begin one.
                (true, None) => {
                    let known = facts.health.get(&place.id).map(|health| health.since);
                    let by_log = known.map_or(Duration::MAX, |since| by_log(since).at(now));
                    Some(Age::new(now, by_log.max(learned.age(now, place.id))))
                }
            };
            usable.insert(place.id, usable_for);
            let part = usable_for.and_then(|age| percent(age.at(now), slowstart));
            grown.extend(part.map(|part| (place.id, part)));
        }
        self.usable = usable;
        let returned = self.hold_down.measure((now, wall), facts, &overlay);
        let lost = self.lost.measure(now, facts, &overlay);
        if returned || lost || grown != self.grown {
            self.grown = grown;
            actions.push(Action::Refresh);
        }
    }

    fn end_overrides(
        &mut self,
        now: Instant,
        wall: Timestamp,
        facts: &Facts,
        actions: &mut Vec<Action>,
    ) {
        for (server, adjusted) in facts.adjusted.iter() {
            let Some(forced) = &adjusted.forced else {
                continue;
            };
            let has_expired = forced.until.is_some_and(|until| wall >= until);
            if !has_expired || !self.proposed.entry(*server).or_default().attempt(now, ()) {
                continue;
            }
            actions.push(Action::Propose(Command::OverrideEnded {
                server: *server,
                began: forced.since,
            }));
        }
    }
}

/// HAProxy's linear ramp from 1 to 100 percent. `None` once it is complete.
fn percent(passed: Duration, whole: Duration) -> Option<u8> {
    let part = passed.as_millis() * 100 / whole.as_millis().max(1);
    u8::try_from(part)
        .ok()
        .filter(|p| *p < 100)
        .map(|p| p.max(1))
}

/// Delays `on_down` until a server has been down for its backend's `down_for`, so that a reboot or
/// a short network outage ends no session that could continue. A new VIP owner starts afresh,
/// because no session survives a failover.
#[derive(Debug, Default)]
struct LostServers {
    /// When each server went down.
    down: BTreeMap<ServerId, Instant>,
    lost: BTreeSet<ServerId>,
}

/// Whether the backend delays `on_down`.
const fn has_grace_period(backend: &Backend) -> bool {
    !backend.down_for.is_zero() && !matches!(backend.on_down, OnDown::Keep)
}

impl LostServers {
    /// Servers whose grace period has expired.
    const fn lost(&self) -> &BTreeSet<ServerId> {
        &self.lost
    }

    /// Updates the state and returns whether the set of lost servers changed.
    fn measure(&mut self, now: Instant, facts: &Facts, overlay: &Overlay) -> bool {
        let (mut down, mut lost) = (BTreeMap::new(), BTreeSet::new());
        for backend in facts.config.backends.iter().filter(|b| has_grace_period(b)) {
            for place in placement::in_backend(facts, backend) {
                if server_status::of(facts, overlay, &place).up {
                    continue;
                }
                let since = self.down.get(&place.id).copied().unwrap_or(now);
                down.insert(place.id, since);
                if now.saturating_since(since) >= backend.down_for {
                    lost.insert(place.id);
                }
            }
        }
        self.down = down;
        let changed = self.lost != lost;
        self.lost = lost;
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::CheckKind;
    use crate::routing::view::{ClientKind, CutReason, Routes};
    use crate::testing::{
        apply, apply_at, backend, check, config, configure, health_change, new_cluster, server,
    };
    use std::sync::Arc;

    fn one_server(slowstart: Duration) -> Arc<Facts> {
        let mut b = backend("b", vec![server(1)]);
        b.check = Some(check(CheckKind::Icmp));
        (b.servers[0].node, b.servers[0].address) = (None, Some([10, 0, 0, 1].into()));
        b.servers[0].slowstart = slowstart;
        apply(&mut new_cluster(), configure(config(vec![b])))
    }

    /// Reconciles at this uptime and wall clock, with `b/s1` up or down.
    fn reconcile(
        timers: &mut ServerTimers,
        facts: &Facts,
        (seconds, wall): (u64, u64),
        up: bool,
    ) -> Vec<Action> {
        let id = facts.server_id("b", "s1").unwrap();
        let clocks = (Instant::from(Duration::from_secs(seconds)), Timestamp(wall));
        let (health, mut actions) = (|| BTreeMap::from([(id, up)]), Vec::new());
        timers.reconcile(
            clocks,
            (facts, &HealthTimes::default()),
            health,
            &mut actions,
        );
        actions
    }

    #[test]
    fn slow_start_applies_only_to_recovered_servers() {
        let facts = one_server(Duration::from_secs(10));
        let id = facts.server_id("b", "s1").unwrap();
        let mut timers = ServerTimers::default();
        let mut look = |seconds: u64, up| {
            let wall = 1_000_000 + seconds * 1000;
            let actions = reconcile(&mut timers, &facts, (seconds, wall), up);
            let refreshed = actions == [Action::Refresh];
            (timers.grown().get(&id).copied(), refreshed)
        };
        assert_eq!(look(0, true), (None, false), "it was up before");
        assert_eq!(look(1, false), (None, false));
        assert_eq!(look(2, true), (Some(1), true));
        assert_eq!(look(7, true), (Some(50), true));
        assert_eq!(look(8, false), (None, true), "it fell");
        assert_eq!(look(9, true), (Some(1), true), "from the beginning");
        assert_eq!(look(19, true), (None, true), "slow start is complete");
    }

    #[test]
    fn slow_start_ignores_wall_clock_changes() {
        let facts = one_server(Duration::from_secs(10));
        let id = facts.server_id("b", "s1").unwrap();
        let two_hours = 2 * 3_600_000;
        let mut timers = ServerTimers::default();
        let mut look = |seconds: u64, wall, up| {
            reconcile(&mut timers, &facts, (seconds, wall), up);
            timers.grown().get(&id).copied()
        };
        assert_eq!(look(0, 9_000_000, false), None);
        assert_eq!(look(1, 9_001_000, true), Some(1));
        assert_eq!(look(6, 9_006_000 - two_hours, true), Some(50), "set back");
        assert_eq!(look(7, 9_007_000 + two_hours, true), Some(60), "and ahead");
        assert_eq!(
            look(11, 9_011_000 - two_hours, true),
            None,
            "slow start is complete"
        );
    }

    #[test]
    fn new_owner_continues_slow_start_despite_clock_skew() {
        let mut state = new_cluster();
        let configured = (*one_server(Duration::from_secs(10)).config).clone();
        let facts = apply(&mut state, configure(configured));
        let id = facts.server_id("b", "s1").unwrap();
        let came_up = 9_000_000;
        let change = vec![health_change(id, true, "L4OK")];
        let facts = apply_at(&mut state, Timestamp(came_up), Command::Health(change));
        // The wall clock at the first update, and the server's progress then and 3 s later.
        for (wall, first, later) in [
            (came_up + 4000, Some(40), Some(70)),
            (came_up + 60_000, None, None),
            (came_up - 5000, Some(1), Some(30)),
            (came_up - 7_200_000, None, None),
        ] {
            let mut timers = ServerTimers::default();
            let mut look = |seconds: u64, wall| {
                reconcile(&mut timers, &facts, (seconds, wall), true);
                timers.grown().get(&id).copied()
            };
            let seen = (look(100, wall), look(103, wall + 3000));
            assert_eq!(seen, (first, later), "clock {wall}");
        }
    }

    #[test]
    fn sessions_end_after_down_for() {
        let mut state = new_cluster();
        let mut config = (*one_server(Duration::ZERO).config).clone();
        config.backends[0].down_for = Duration::from_secs(60);
        let facts = apply(&mut state, configure(config));
        let id = facts.server_id("b", "s1").unwrap();
        let mut timers = ServerTimers::default();
        let mut look = |seconds: u64, up| {
            let actions = reconcile(&mut timers, &facts, (seconds, 1), up);
            let health = BTreeMap::from([(id, up)]);
            let overlay = Overlay {
                health,
                lost: timers.lost().clone(),
                ..Overlay::default()
            };
            let server = Routes::from_facts(&facts, &overlay).backends[0].servers[0].clone();
            assert_eq!(
                server.accepts(ClientKind::Bound),
                up,
                "nobody comes meanwhile"
            );
            (server.cut, actions.contains(&Action::Refresh))
        };
        assert_eq!(look(0, true), (None, false));
        assert_eq!(look(1, false), (None, false));
        assert_eq!(look(60, false), (None, false));
        assert_eq!(look(61, false), (Some(CutReason::Down), true));
        assert_eq!(look(62, true), (None, true), "it is back");
        assert_eq!(look(63, false), (None, false), "and is given time again");
        assert_eq!(look(70, true), (None, false));
        assert_eq!(look(124, false), (None, false), "a reboot ended nothing");
    }

    #[test]
    fn health_is_not_queried_without_timers() {
        let facts = one_server(Duration::ZERO);
        let (mut timers, mut actions) = (ServerTimers::default(), Vec::new());
        let unasked = || unreachable!("no server has slowstart");
        let (clocks, known) = (
            (Instant::ZERO, Timestamp(1)),
            (&*facts, &HealthTimes::default()),
        );
        timers.reconcile(clocks, known, unasked, &mut actions);
        assert!(actions.is_empty() && timers.grown().is_empty());
    }

    #[test]
    fn slow_start_is_linear() {
        let s = Duration::from_secs;
        let at = |passed| percent(Duration::from_millis(passed), s(30));
        assert_eq!(at(0), Some(1));
        assert_eq!(at(3000), Some(10));
        assert_eq!(at(15_000), Some(50));
        assert_eq!(at(29_999), Some(99));
        assert_eq!(at(30_000), None);
        assert_eq!(percent(s(u64::MAX / 2000), s(1)), None);
    }
}
