//! A routed VIP whose route follows late or never.

use super::{Blocked, Site};
use ha_core::control::controller::{Event, HandoverReason};
use ha_core::control::vip_probe::{
    ProbeFault, RouteFault, VipObservation, VipVerdict, is_route_unchecked,
};
use std::sync::Arc;
use std::time::Duration;

/// In seconds, like the other times here.
const GRACE: u64 = 20;
/// Covers a round of probes, the report and the drift of the clocks.
const SLACK: u64 = 5;
const NEVER: u64 = 1000;

impl Site {
    /// Makes the VIP a /32 in no node's subnet. `is_declared` sets `routed = true`.
    fn routed(seed: u64, nodes: u8, is_declared: bool, blocked: Blocked<'_>) -> Site {
        let mut site = Site::new(seed, nodes);
        let facts = Arc::make_mut(&mut site.world.state.facts);
        let vip = &mut Arc::make_mut(&mut facts.config).virtual_ips[0];
        vip.address = [10, 99, 0, 100].into();
        vip.prefix = 32;
        vip.routing.routed = is_declared;
        vip.routing.follow_within = Some(Duration::from_secs(GRACE));
        site.publish();
        site.run(GRACE + SLACK, blocked);
        site
    }

    /// Asks the owner to hand over to the next node.
    fn move_vip(&mut self) {
        let next = (self.owner() + 1) % self.schedules.len();
        let order = Event::MoveLeader {
            to: Some(self.world.nodes[next].id),
            reason: HandoverReason::Operator("test".into()),
        };
        self.world.feed(self.owner(), order, &mut |_, _| {});
    }

    fn is_unchecked(&self) -> bool {
        let facts = &self.world.state.facts;
        let mut standbys =
            Vec::from_iter(self.world.reports.iter().map(|report| &report.vip_probe));
        let own = standbys.remove(self.owner());
        is_route_unchecked(facts, &facts.config.virtual_ips[0], own, &standbys)
    }
}

/// Moves the VIP once, lets the route follow after `delay`, and compares the owner's view with the
/// network every second.
fn judge(seed: u64, delay: u64, tamper: fn(&mut VipObservation)) -> Result<(), &'static str> {
    let nodes = [3, 2, 5][seed as usize % 3];
    let mut site = Site::routed(seed, nodes, seed % 4 < 2, &|_, _, _| false);
    site.tamper = tamper;
    let first = site.owner();
    if nodes > 2 && seed.is_multiple_of(2) {
        site.restart(first, NEVER, true);
    } else {
        site.move_vip();
    }
    for _ in 0..GRACE {
        if site.moves() == 0 {
            site.run(1, &|_, owner, _| owner != first);
        }
    }
    for second in 0..GRACE * 3 {
        let is_down = second < delay;
        site.run(1, &|_, _, _| is_down);
        let is_back = second >= delay + SLACK;
        if site.moves() != 1 {
            return Err("the VIP did not move exactly once");
        }
        if is_back && site.verdict() != VipVerdict::Reachable {
            return Err("the repair is not confirmed");
        }
        let counts_downtime = !site.controller(site.owner()).awaited_routes().is_empty();
        if is_down && second >= SLACK && !counts_downtime {
            return Err("the outage is not recorded");
        }
        if is_down && second >= GRACE + SLACK && !site.is_critical() {
            return Err("the outage is not critical");
        }
        if (site.is_critical() && (is_back || second + SLACK < GRACE))
            || (is_back && counts_downtime)
        {
            return Err("false alarm");
        }
    }
    Ok(())
}

#[test]
fn the_owner_knows_whether_the_route_has_followed() {
    for seed in 0..12 {
        for delay in [seed, GRACE * 2, NEVER] {
            assert_eq!(
                judge(seed, delay, |_| {}),
                Ok(()),
                "seed {seed}, delay {delay}"
            );
        }
    }
}

#[test]
fn the_judge_catches_standbys_that_forget_the_previous_owner() {
    let forget = |seen: &mut VipObservation| {
        for route in seen.routes.values_mut() {
            route.reached.take_if(|epoch| *epoch != seen.epoch);
        }
    };
    assert_eq!(judge(0, NEVER, forget), Err("the outage is not recorded"));
}

#[test]
fn standbys_that_never_reach_the_vip_raise_no_alarm() {
    let mut site = Site::routed(0, 3, true, &|_, _, _| true);
    for moves in 1..=4 {
        site.move_vip();
        site.run(GRACE * 2, &|_, _, _| true);
        assert_eq!(
            (site.moves(), site.verdict()),
            (moves, VipVerdict::Unobserved)
        );
        assert!(site.is_unchecked());
    }
    site.run(GRACE * 2, &|_, _, _| false);
    assert!(!site.is_unchecked());
}

#[test]
fn a_route_that_follows_at_one_site_only_is_a_warning() {
    let mut site = Site::routed(0, 3, true, &|_, _, _| false);
    let remote = (site.owner() + 2) % 3;
    site.move_vip();
    site.run(GRACE * 2, &|standby, _, _| standby == remote);
    assert!(matches!(site.verdict(), VipVerdict::Doubtful(f) if f.route.is_some()));
}

#[test]
fn neither_a_restart_nor_another_move_ends_the_outage() {
    let mut site = Site::routed(0, 3, true, &|_, _, _| false);
    let first = site.owner();
    let stuck = |_, owner, _| owner != first;
    site.move_vip();
    site.run(GRACE * 2, &stuck);
    site.move_vip();
    site.run(SLACK, &stuck);
    assert_eq!(site.verdict(), VipVerdict::Unobserved);
    for standby in [first, (first + 1) % 3] {
        site.run(GRACE, &stuck);
        site.restart(standby, 2, true);
    }
    site.run(GRACE, &stuck);
    assert!(site.is_critical() && site.moves() == 2);
    site.restart(site.owner(), 2, true);
    site.run(GRACE * 3, &|_, _, _| true);
    assert_eq!(site.verdict(), VipVerdict::Unobserved);
}

#[test]
fn a_lost_route_moves_the_vip_once_after_the_grace_period() {
    let mut site = Site::routed(0, 3, true, &|_, _, _| false);
    site.run(GRACE - SLACK, &|_, _, _| true);
    assert!(
        matches!(site.verdict(), VipVerdict::Unreachable(f) if f.route == Some(RouteFault::Lost))
    );
    assert_eq!(site.moves(), 0);
    site.run(GRACE * 5, &|_, _, _| true);
    assert!(site.is_critical() && site.moves() == 1);
}

#[test]
fn a_vip_that_becomes_routed_stays_while_the_network_lacks_the_route() {
    let mut site = Site::routed(0, 3, false, &|_, _, _| false);
    let facts = Arc::make_mut(&mut site.world.state.facts);
    let vip = &mut Arc::make_mut(&mut facts.config).virtual_ips[0];
    vip.routing.routed = true;
    site.publish();
    site.run(GRACE * 3, &|_, _, _| true);
    assert!(site.is_critical());
    assert_eq!(site.moves(), 0);
}

#[test]
fn a_wrong_mtu_on_the_new_owner_does_not_blame_the_route() {
    let mut site = Site::routed(0, 2, true, &|_, _, _| false);
    site.fault = ProbeFault::LargePackets;
    site.move_vip();
    site.run(GRACE * 2, &|_, _, port| port == super::FIRST);
    assert!(matches!(site.verdict(), VipVerdict::Unreachable(f) if f.route.is_none()));
}
