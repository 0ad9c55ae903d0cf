//! Tests of the probe schedule and of the message.

use super::*;
use crate::model::{PortRange, Protocol, VirtualIp};
use crate::state::{Facts, OwnerRecord};
use crate::testing::{at_ms, config, frontend, node, three_members};
use std::sync::Arc;

const REFUSED: ProbeOutcome = ProbeOutcome::Failed(ProbeFault::Refused);

#[test]
fn a_vip_whose_frontends_turn_direct_is_no_longer_probed_or_reported() {
    let mut standby = Standby::new("10.0.0.100");
    standby.run(9, |_| REFUSED);
    assert!(!standby.schedule.observation().failures.is_empty());
    for frontend in &mut Arc::make_mut(&mut standby.facts.config).frontends {
        frontend.forward = crate::model::ForwardMode::Direct;
    }
    assert_eq!(standby.run(9, |_| REFUSED), []);
    let seen = standby.schedule.observation();
    assert!(seen.failures.is_empty() && seen.watched.is_empty());
}

/// node-2, which polls its schedule once a second.
struct Standby {
    schedule: Schedule,
    facts: Facts,
    cx: ProbeContext,
    second: u64,
}

impl Standby {
    /// The VIP has ten ports, and node-1 owns it.
    fn new(vip: &str) -> Standby {
        let mut config = config(Vec::new());
        config.virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: vip.parse().unwrap(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }];
        config.frontends = (5000..5010).map(|p| frontend("f", "b", p)).collect();
        let mut facts = Facts::clone(&three_members().facts);
        facts.config = Arc::new(config);
        let mut standby = Standby {
            schedule: Schedule::new(node(2), true, true),
            facts,
            cx: ProbeContext {
                hears_owner: true,
                ..ProbeContext::default()
            },
            second: 0,
        };
        standby.set_owner(1, 1);
        standby
    }

    fn set_owner(&mut self, owner: u8, epoch: u64) {
        self.facts.owner = Some(OwnerRecord {
            node: node(owner),
            epoch: Epoch(epoch),
            since: Default::default(),
            reason: String::new(),
        });
    }

    /// Returns the probes that were sent.
    fn run(&mut self, seconds: u64, network: impl Fn(u16) -> ProbeOutcome) -> Vec<ProbeTarget> {
        let mut sent = Vec::new();
        for _ in 0..seconds {
            self.second += 1;
            let now = at_ms(self.second * 1000);
            if self.schedule.is_due(now, &self.facts) {
                let targets = self.schedule.begin(now, &self.facts, &self.cx);
                let outcomes = targets.iter().map(|t| (*t, network(t.at.port())));
                let outcomes: Vec<_> = outcomes.collect();
                self.schedule.finish(now, self.cx.hears_owner, &outcomes);
                sent.extend(targets);
            }
        }
        sent
    }

    /// The reported ports, with their epochs.
    fn failures(&self) -> Vec<(u16, u64)> {
        let failures = self.schedule.observation().failures;
        failures.iter().map(|f| (f.at.port(), f.epoch.0)).collect()
    }
}

const fn reached(_: u16) -> ProbeOutcome {
    ProbeOutcome::Reached
}

fn blocked(port: u16) -> impl Fn(u16) -> ProbeOutcome {
    move |p| if p == port { REFUSED } else { reached(p) }
}

#[test]
fn ten_ports_take_twelve_probes_in_nine_seconds() {
    let sent = Standby::new("10.0.0.100").run(9, reached);
    let ports: BTreeSet<u16> = sent.iter().map(|t| t.at.port()).collect();
    assert_eq!((sent.len(), ports.len()), (12, 10));
    assert_eq!(sent.iter().filter(|t| t.full_size).count(), 3);
}

#[test]
fn a_blocked_port_is_reported_and_withdrawn_in_time() {
    for (port, phase) in (5000..5010).flat_map(|p| (1..10).map(move |phase| (p, phase))) {
        let mut standby = Standby::new("10.0.0.100");
        standby.run(phase, reached);
        standby.run(11, blocked(port));
        assert_eq!(standby.failures(), [(port, 1)], "phase {phase}");
        standby.run(1, reached);
        assert_eq!(standby.failures(), []);
    }
}

#[test]
fn the_owner_a_disabled_node_and_an_isolated_node_do_not_probe() {
    let mut owner = Standby::new("10.0.0.100");
    owner.set_owner(2, 2);
    let mut disabled = Standby::new("10.0.0.100");
    disabled.schedule = Schedule::new(node(2), false, true);
    let mut isolated = Standby::new("10.0.0.100");
    isolated.cx.hears_owner = false;
    let (loopback, other_family) = (Standby::new("127.0.0.9"), Standby::new("fd00::9"));
    for mut node in [owner, disabled, isolated, loopback, other_family] {
        assert_eq!(node.run(10, reached), []);
    }
}

#[test]
fn udp_ports_and_the_middle_of_long_ranges_are_left_out() {
    let mut standby = Standby::new("10.0.0.100");
    let config = Arc::make_mut(&mut standby.facts.config);
    config.frontends.truncate(1);
    let range = PortRange {
        last: 65535,
        ..PortRange::tcp(1)
    };
    config.frontends[0].listeners = vec![range, PortRange::one(Protocol::Udp, 161)];
    let sent = standby.run(30, reached);
    let ports: BTreeSet<u16> = sent.iter().map(|t| t.at.port()).collect();
    assert_eq!(ports, [1, 65535].into());
}

#[test]
fn failures_on_both_sides_of_a_failover_do_not_add_up() {
    let mut standby = Standby::new("10.0.0.100");
    standby.run(2, |_| REFUSED);
    standby.set_owner(3, 2);
    standby.run(2, |_| REFUSED);
    assert_eq!(standby.failures(), []);
}

#[test]
fn a_reported_failure_keeps_its_epoch_until_the_next_owner_has_failed() {
    let mut standby = Standby::new("10.0.0.100");
    standby.run(3, blocked(5000));
    standby.set_owner(3, 2);
    standby.run(2, blocked(5000));
    assert_eq!(standby.failures(), [(5000, 1)]);
    standby.run(1, blocked(5000));
    assert_eq!(standby.failures(), [(5000, 2)]);
}

#[test]
fn a_removed_port_is_withdrawn() {
    let mut standby = Standby::new("10.0.0.100");
    standby.run(3, blocked(5000));
    Arc::make_mut(&mut standby.facts.config).frontends.remove(0);
    standby.run(1, blocked(5000));
    assert_eq!(standby.failures(), []);
}

#[test]
fn a_node_in_another_subnet_counts_after_reaching_the_owner() {
    let mut standby = Standby::new("10.9.0.100");
    assert_eq!(standby.run(90, |_| REFUSED).len(), 8, "it slows down");
    assert_eq!(standby.schedule.observation().watched, [].into());
    standby.run(30, reached);
    standby.run(12, blocked(5004));
    assert_eq!(standby.failures(), [(5004, 1)]);
    standby.run(1, reached);
    standby.set_owner(3, 2);
    standby.run(30, |_| REFUSED);
    assert_eq!(standby.failures(), [], "the route has not followed yet");
}

#[test]
fn a_node_in_another_subnet_reports_a_vip_that_has_left_its_subnet() {
    let mut standby = Standby::new("10.9.0.100");
    let members = Arc::make_mut(&mut standby.facts.members);
    members.get_mut(&node(1)).unwrap().address = [10, 9, 0, 1].into();
    standby.run(9, reached);
    standby.set_owner(3, 2);
    standby.run(3, |_| REFUSED);
    assert!(standby.failures().contains(&(5000, 2)));
}

#[test]
fn a_node_behind_nat_probes_each_owner_once() {
    let mut standby = Standby::new("10.9.0.100");
    let sent = standby.run(90, |_| ProbeOutcome::Failed(ProbeFault::Silent));
    assert_eq!(sent.len(), 1);
}

#[test]
fn missing_routes_are_isolated_below_half_of_the_remote_networks() {
    let mut owner = Standby::new("10.0.0.100");
    owner.set_owner(2, 2);
    owner.run(1, reached);
    let path = |network: u8| ClientPath {
        vip: [10, 0, 0, 100].into(),
        client: [10, 0, network, 1].into(),
    };
    // Network 0 is the VIP's subnet.
    let served: Vec<ClientPath> = (0..=20).map(path).collect();
    for (missing, is_isolated) in [(1, true), (9, true), (10, false)] {
        let has_route = |p: ClientPath| !(1..=missing).any(|network| path(network) == p);
        let schedule = &mut owner.schedule;
        schedule.check_routes(&owner.facts, served.clone(), &owner.cx, has_route);
        let seen = schedule.observation();
        let found: Vec<bool> = seen.failures.iter().map(|f| f.is_isolated()).collect();
        assert_eq!(found, vec![is_isolated; missing.into()]);
        let reported: Vec<bool> = seen.clients.into_iter().map(has_route).collect();
        assert_eq!(reported, [is_isolated; CLIENTS_MAX]);
    }
}

#[test]
fn the_message_for_a_blocked_port_names_the_firewall_and_the_setting() {
    use ProbeFault::{NoAnswer, NoRoute, Refused};
    for fault in [Refused, NoAnswer, NoRoute] {
        let remedy = fault.remedy("node-1");
        assert!(remedy.contains("firewall on node-1") && remedy.contains("`probe_vip = false`"));
    }
}

#[test]
fn the_message_names_the_cause_and_the_suspect() {
    let mut fault = VipFault {
        owner: "node-1".into(),
        observers: vec!["node-2".into(), "node-3".into()],
        failures: vec![ProbeFailure {
            at: "10.0.0.100:5022".parse().unwrap(),
            fault: ProbeFault::LargePackets,
            epoch: Epoch(1),
        }],
        is_unanimous: true,
        is_listening: None,
        pause: None,
        route: None,
    };
    assert_eq!(
        fault.to_string(),
        "node-2, node-3 cannot reach the VIP on node-1 at 10.0.0.100:5022: small packets pass but full-size packets do not. Check that the MTU of node-1 matches the MTU of the switch ports. On Windows, also disable receive segment coalescing (`Disable-NetAdapterRsc`)"
    );
    fault.observers.pop();
    assert!(fault.to_string().contains("the MTU of node-1 and node-2"));
    fault.is_unanimous = false;
    assert!(fault.to_string().contains("the MTU of node-2 matches"));
}

#[test]
fn a_local_port_that_has_never_passed_is_reported_as_such() {
    use crate::model::LocalPorts;
    let mut standby = Standby::new("10.0.0.100");
    let config = Arc::make_mut(&mut standby.facts.config);
    config.frontends.clear();
    let range = PortRange {
        last: 50_100,
        ..PortRange::tcp(50_000)
    };
    config.virtual_ips[0].floating.local_ports =
        LocalPorts::Listed(vec![PortRange::tcp(21), range]);
    let faults = |standby: &Standby| {
        let failures = standby.schedule.observation().failures;
        Vec::from_iter(failures.iter().map(|f| (f.at.port(), f.fault)))
    };
    standby.run(10, |_| REFUSED);
    assert_eq!(faults(&standby), [(21, ProbeFault::NeverOpen)]);
    standby.run(4, reached);
    standby.run(10, |_| REFUSED);
    assert_eq!(faults(&standby), [(21, ProbeFault::Refused)]);
    standby.run(10, |_| ProbeOutcome::Failed(ProbeFault::NoAnswer));
    assert_eq!(
        faults(&standby),
        [21, 50_000, 50_100].map(|port| (port, ProbeFault::NoAnswer))
    );
}

#[test]
fn ports_that_were_never_open_do_not_hide_a_new_failure() {
    let mut standby = Standby::new("10.0.0.100");
    Arc::make_mut(&mut standby.facts.config).virtual_ips[0]
        .floating
        .local_ports = crate::model::LocalPorts::Listed((1..=16).map(PortRange::tcp).collect());
    standby.run(30, |port| if port <= 16 { REFUSED } else { reached(port) });
    standby.run(30, |port| {
        if port <= 16 {
            REFUSED
        } else {
            blocked(5004)(port)
        }
    });
    assert!(standby.failures().contains(&(5004, 1)));
}

#[test]
fn a_standby_reaches_nothing_until_any_probe_passes() {
    let mut standby = Standby::new("10.0.0.100");
    let mut reaches_nothing_but = |open: std::ops::Range<u16>| {
        standby.run(12, |port| {
            if open.contains(&port) {
                reached(port)
            } else {
                REFUSED
            }
        });
        standby.schedule.observation().reaches_nothing
    };
    assert_eq!(
        [5000..5010, 0..0, 5007..5008].map(&mut reaches_nothing_but),
        [false, true, false]
    );
}

fn standby_with_local_ports() -> Standby {
    let mut standby = Standby::new("10.0.0.100");
    let config = Arc::make_mut(&mut standby.facts.config);
    config.frontends.clear();
    config.virtual_ips[0].floating.local_ports =
        crate::model::LocalPorts::Listed((1..=3).map(PortRange::tcp).collect());
    standby
}

#[test]
fn a_new_owner_of_local_ports_has_time_for_duplicate_detection() {
    let mut standby = standby_with_local_ports();
    standby.run(10, reached);
    standby.set_owner(3, 2);
    standby.run(5, blocked(1));
    assert_eq!(standby.failures(), []);
    standby.run(1, blocked(1));
    assert_eq!(standby.failures(), [(1, 2)]);
}

#[test]
fn a_closed_port_opens_one_round_after_a_program_listens() {
    let Standby {
        mut schedule,
        facts,
        ..
    } = standby_with_local_ports();
    let mut closed = |third: &str| {
        let listeners = ["[::]:1", "10.0.0.100:2", third].map(|at| at.parse().unwrap());
        schedule.check_listeners(&facts, &facts.members[&node(2)], &listeners);
        Vec::from_iter(
            schedule
                .observation()
                .native
                .unwrap()
                .closed
                .iter()
                .map(SocketAddr::port),
        )
    };
    assert_eq!(closed("10.0.0.2:3"), [3]);
    assert_eq!(closed("0.0.0.0:3"), [3]);
    assert!(closed("0.0.0.0:3").is_empty());
}

#[test]
fn silent_range_ports_add_no_probes_and_hide_no_port() {
    for is_blocked in [false, true] {
        let mut standby = standby_with_local_ports();
        let range = PortRange {
            last: 16,
            ..PortRange::tcp(1)
        };
        Arc::make_mut(&mut standby.facts.config).virtual_ips[0]
            .floating
            .local_ports = crate::model::LocalPorts::Listed(vec![range, PortRange::tcp(515)]);
        let network = |port| match port == 515 && !is_blocked {
            true => reached(port),
            false => ProbeOutcome::Failed(ProbeFault::NoAnswer),
        };
        standby.run(60, network);
        assert_eq!(standby.failures().contains(&(515, 1)), is_blocked);
        assert!(is_blocked || standby.run(9, network).len() == 12);
    }
}
