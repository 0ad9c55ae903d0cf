//! Proposes the due steps of planned maintenance. Runs only on the VIP owner.

use super::drains::Drains;
use crate::base::time::{Instant, Timestamp};
use crate::control::controller::Action;
use crate::control::controller::inputs::Inputs;
use crate::control::controller::proposal::Proposal;
use crate::routing::guard;
use crate::state::command::Command;
use crate::state::overlay::Overlay;
use crate::state::{Facts, PlanStep, PlannedMaintenance};
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// The time of the last proposed step of each plan. A refused step is repeated too.
#[derive(Debug, Default)]
pub struct PlanScheduler(BTreeMap<u64, Proposal<Timestamp, 10>>);

impl PlanScheduler {
    /// Proposes each step that is due. `must_drain` says whether a plan's maintenance has to wait.
    pub fn reconcile(
        &mut self,
        now: Instant,
        wall: Timestamp,
        facts: &Facts,
        overlay: impl Fn() -> Overlay,
        must_drain: impl Fn(&PlannedMaintenance) -> bool,
        actions: &mut Vec<Action>,
    ) {
        if facts.planned.is_empty() {
            return self.0.clear();
        }
        self.0
            .retain(|number, _| facts.planned.iter().any(|p| p.number == *number));
        let known = LazyCell::new(|| guard::with_failures(facts, &overlay()));
        for plan in facts.planned.iter().filter(|p| p.is_due(wall)) {
            let has_ended = wall >= plan.order.until;
            let proposal = self.0.entry(plan.number).or_default();
            if (!has_ended && must_drain(plan)) || !proposal.attempt(now, plan.next()) {
                continue;
            }
            if has_ended || guard::refusal(facts, known.as_ref(), &plan.order.target).is_none() {
                let number = plan.number;
                actions.push(Action::Propose(Command::PlanDue { number }));
            }
        }
    }
}

/// Whether a window's sessions have not had their whole drain time. The wall clock says when the
/// window begins, and a step of that clock must not cut jobs.
pub fn must_drain(
    inputs: &Inputs,
    drains: &Drains,
    now: Instant,
    plan: &PlannedMaintenance,
) -> bool {
    let PlanStep::Drains(since) = plan.step else {
        return false;
    };
    let drain_time = plan.order.from.saturating_since(plan.order.drain);
    inputs.age_of_drain(now, since) < drain_time
        && drains.waits_for(&inputs.facts, &plan.order.target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ServerId;
    use crate::model::AdminState;
    use crate::state::command::AdminTarget;
    use crate::state::{ClusterState, MaintenancePlan};
    use crate::testing::{
        apply_at, backend, config, configure, node, server, set_admin, three_members,
    };
    use std::time::Duration;

    /// Noon before the night in which Central Europe sets its clocks an hour ahead:
    /// 2027-03-27T12:00:00Z.
    const NOON: u64 = 1_806_148_800;
    const HOUR: u64 = 3600;

    /// Three nodes with a server each, and the leader's scheduler.
    struct Night {
        state: ClusterState,
        planned: PlanScheduler,
        /// The states of the second node, with the hour after noon at which each began.
        seen: Vec<(f64, AdminState)>,
    }

    impl Night {
        fn new() -> Night {
            let mut state = three_members();
            let servers = (1..=3).map(server).collect();
            apply_at(
                &mut state,
                Timestamp(2),
                configure(config(vec![backend("b", servers)])),
            );
            Night {
                state,
                planned: PlanScheduler::default(),
                seen: vec![(0.0, AdminState::Ready)],
            }
        }

        fn plan(&mut self, at: f64, from: f64, until: f64) {
            let order = MaintenancePlan {
                target: AdminTarget::Node(node(2)),
                drain: stamp(from - 0.5),
                from: stamp(from),
                until: stamp(until),
                reason: "disks".into(),
            };
            apply_at(&mut self.state, stamp(at), Command::Plan(order));
        }

        fn set(&mut self, at: f64, i: u8, state: AdminState) {
            let command = set_admin(AdminTarget::Node(node(i)), state, false);
            apply_at(&mut self.state, stamp(at), command);
        }

        /// Advances minute by minute, with a new leader every hour.
        fn pass(&mut self, from: f64, to: f64) {
            let (from, to) = ((from * 60.0) as u64, (to * 60.0) as u64);
            for minute in from..to {
                if minute % 60 == 7 {
                    self.planned = PlanScheduler::default();
                }
                let wall = Timestamp((NOON + 60 * minute) * 1000);
                // The new leader booted at a different time.
                let boot = Instant::from(Duration::from_secs(60 * minute + minute / 60 * 7));
                let mut actions = Vec::new();
                let facts = self.state.facts.clone();
                self.planned.reconcile(
                    boot,
                    wall,
                    &facts,
                    Overlay::default,
                    |_| false,
                    &mut actions,
                );
                for action in actions {
                    let Action::Propose(command) = action else {
                        panic!("{action:?}")
                    };
                    apply_at(&mut self.state, wall, command);
                }
                let now = self.state.facts.admin_of(node(2));
                if self.seen.last().is_none_or(|(_, state)| *state != now) {
                    self.seen.push((minute as f64 / 60.0, now));
                }
            }
        }
    }

    fn stamp(hours: f64) -> Timestamp {
        Timestamp((NOON + (hours * HOUR as f64) as u64) * 1000)
    }

    /// From 01:30 to 04:30 local time, which is two hours.
    #[test]
    fn plan_survives_leader_changes_and_daylight_saving() {
        let mut night = Night::new();
        night.plan(0.0, 12.5, 14.5);
        night.pass(0.0, 24.0);
        let expected = [
            (0.0, AdminState::Ready),
            (12.0, AdminState::Drain),
            (12.5, AdminState::Maintenance),
            (14.5, AdminState::Ready),
        ];
        assert_eq!(night.seen, expected);
        assert!(night.state.facts.planned.is_empty());
    }

    #[test]
    fn a_window_empties_its_machine() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.pass(0.0, 1.75);
        assert!(night.state.facts.is_being_emptied(node(2)));
    }

    #[test]
    fn a_late_window_drains_first_and_still_ends() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.set(0.1, 3, AdminState::Drain);
        night.pass(0.0, 3.0);
        night.set(3.0, 3, AdminState::Ready);
        night.pass(3.0, 3.25);
        let end = Command::DrainEnded {
            target: AdminTarget::Node(node(2)),
            began: stamp(3.0),
            end: crate::state::command::DrainEnd::Empty,
        };
        apply_at(&mut night.state, stamp(3.25), end);
        night.pass(3.25, 5.0);
        let expected = [
            (3.0, AdminState::Drain),
            (3.25, AdminState::Maintenance),
            (4.0, AdminState::Ready),
        ];
        assert_eq!(night.seen[1..], expected);
    }

    #[test]
    fn plan_waits_while_another_node_is_out() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.set(0.1, 3, AdminState::Drain);
        night.pass(0.0, 3.0);
        let facts = &night.state.facts;
        assert!(facts.planned[0].waits.contains("node-3 is out already"));
        let waits =
            |e: &&crate::state::events::EventRecord| e.what.to_string().contains(" waits: ");
        assert_eq!(facts.events.kept().filter(waits).count(), 1, "once");
        assert_eq!(facts.admin_of(node(2)), AdminState::Ready);
        night.set(3.0, 3, AdminState::Ready);
        night.pass(3.0, 3.5);
        let facts = &night.state.facts;
        assert_eq!(facts.admin_of(node(2)), AdminState::Drain);
    }

    #[test]
    fn a_clock_that_jumps_past_the_window_takes_no_node_out() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.pass(0.0, 1.0);
        night.pass(24.0, 25.0);
        assert_eq!(night.seen, [(0.0, AdminState::Ready)]);
        assert!(night.state.facts.planned.is_empty());
    }

    #[test]
    fn plans_for_every_node_take_only_one_out() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        for i in [1, 3] {
            let order = MaintenancePlan {
                target: AdminTarget::Node(node(i)),
                ..night.state.facts.planned[0].order.clone()
            };
            apply_at(&mut night.state, stamp(0.0), Command::Plan(order));
        }
        let states = |night: &Night| [1, 2, 3].map(|i| night.state.facts.admin_of(node(i)));
        let ready = AdminState::Ready;
        night.pass(0.0, 3.0);
        assert_eq!(states(&night), [ready, AdminState::Maintenance, ready]);
        night.pass(3.0, 5.0);
        assert_eq!(states(&night), [ready; 3]);
    }

    #[test]
    fn manual_change_overrides_a_running_plan() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.pass(0.0, 1.75);
        night.set(1.75, 2, AdminState::Ready);
        night.pass(1.75, 6.0);
        let expected = [
            (0.0, AdminState::Ready),
            (1.5, AdminState::Drain),
            (1.75, AdminState::Ready),
        ];
        assert_eq!(night.seen, expected);
        assert!(night.state.facts.planned.is_empty());
        // A user can also keep the node out beyond the plan.
        night.plan(6.0, 8.0, 9.0);
        night.pass(6.0, 8.5);
        night.set(8.5, 2, AdminState::Maintenance);
        night.pass(8.5, 12.0);
        assert_eq!(night.seen.last(), Some(&(8.0, AdminState::Maintenance)));
    }

    #[test]
    fn a_window_returns_nothing_that_a_user_has_taken_out() {
        for (state, hour) in [
            (AdminState::Maintenance, 1.0),
            (AdminState::Drain, 1.0),
            (AdminState::Maintenance, 1.75),
            (AdminState::Maintenance, 3.0),
        ] {
            let mut night = Night::new();
            night.plan(0.0, 2.0, 4.0);
            night.pass(0.0, hour);
            night.set(hour, 2, state);
            night.pass(hour, 5.0);
            let record = &night.state.facts.node_admin[&node(2)];
            assert_eq!(record.since, stamp(hour), "it is still the user's");
            assert_eq!(record.then.unwrap_or(state), AdminState::Maintenance);
            assert!(night.state.facts.planned.is_empty());
        }
    }

    #[test]
    fn a_window_of_several_servers_returns_only_its_own() {
        let servers =
            |ids: &[u32]| AdminTarget::Servers(ids.iter().copied().map(ServerId).collect());
        for hour in [1.0, 3.0] {
            let mut night = Night::new();
            let order = MaintenancePlan {
                target: servers(&[1, 2]),
                drain: stamp(1.5),
                from: stamp(2.0),
                until: stamp(4.0),
                reason: String::new(),
            };
            apply_at(&mut night.state, stamp(0.0), Command::Plan(order));
            night.pass(0.0, hour);
            let by_hand = set_admin(servers(&[1]), AdminState::Maintenance, false);
            apply_at(&mut night.state, stamp(hour), by_hand);
            night.pass(hour, 3.5);
            assert!(night.state.facts.in_maintenance(ServerId(2)));
            night.pass(3.5, 5.0);
            let out = Vec::from_iter(night.state.facts.server_admin.keys().copied());
            assert_eq!(out, [ServerId(1)], "taken out at {hour}");
        }
    }

    #[test]
    fn a_return_ends_a_running_window_at_once() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.pass(0.0, 3.0);
        night.set(3.0, 2, AdminState::Ready);
        assert!(night.state.facts.planned.is_empty());
    }

    #[test]
    fn manual_change_ends_a_blocked_plan() {
        let mut night = Night::new();
        night.plan(0.0, 2.0, 4.0);
        night.set(0.1, 3, AdminState::Drain);
        night.pass(0.0, 3.0);
        night.set(3.0, 2, AdminState::Ready);
        night.set(3.0, 3, AdminState::Ready);
        night.pass(3.0, 5.0);
        assert_eq!(night.seen.len(), 1, "it never went: {:?}", night.seen);
    }

    #[test]
    fn several_nights_can_be_planned() {
        let mut night = Night::new();
        night.plan(0.0, 26.0, 28.0);
        night.plan(0.0, 2.0, 4.0);
        assert_eq!(night.state.facts.planned.len(), 2);
        night.pass(0.0, 30.0);
        let out = night
            .seen
            .iter()
            .filter(|(_, s)| *s == AdminState::Maintenance);
        let hours: Vec<f64> = out.map(|(hour, _)| *hour).collect();
        assert_eq!(hours, [2.0, 26.0]);
    }

    #[test]
    fn plan_can_be_cancelled_before_and_during_its_window() {
        let mut night = Night::new();
        let cancel = || Command::Unplan(AdminTarget::Node(node(2)));
        night.plan(0.0, 2.0, 4.0);
        night.plan(0.5, 3.0, 5.0);
        assert_eq!(night.state.facts.planned.len(), 1, "the later plan wins");
        night.pass(0.0, 2.25);
        apply_at(&mut night.state, stamp(2.25), cancel());
        night.pass(2.25, 6.0);
        assert_eq!(night.seen.len(), 1);
        night.plan(6.0, 7.0, 9.0);
        night.pass(6.0, 8.0);
        apply_at(&mut night.state, stamp(8.0), cancel());
        night.pass(8.0, 10.0);
        assert_eq!(night.seen.last(), Some(&(8.0, AdminState::Ready)));
        let again = cancel().stamp(stamp(10.0), "");
        assert!(night.state.apply(&again).is_err(), "there is none");
    }
}
