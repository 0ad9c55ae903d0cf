//! Tests of which failed probes move the VIP.
use super::*;
use crate::control::vip_probe::{ProbeFailure, ProbeFault, VipObservation, VipVerdict};
use crate::model::{Floating, LocalPorts, PortRange, VirtualIp};
use crate::state::events::typed::{HandoverCause, TypedEvent};
use std::net::{IpAddr, Ipv4Addr};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));

/// A node that has just acquired a VIP with the local ports 1 to `ports`.
fn owner(ports: u16) -> Node {
    let mut node = Node::holding();
    let mut facts = Facts::clone(node.c.facts());
    Arc::make_mut(&mut facts.config).virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: VIP,
        prefix: 24,
        routing: Default::default(),
        floating: Floating {
            local_ports: LocalPorts::Listed((1..=ports).map(PortRange::tcp).collect()),
            ..Floating::default()
        },
    }];
    node.feed(Event::Applied(Arc::new(facts)));
    node
}

/// The report of a standby with these failures under the present owner.
fn standby(node: &Node, failures: &[(u16, ProbeFault)]) -> VipObservation {
    let epoch = Epoch(node.c.raft().term);
    let failures = failures.iter().map(|(port, fault)| ProbeFailure {
        at: (VIP, *port).into(),
        fault: *fault,
        epoch,
    });
    VipObservation {
        epoch,
        watched: [VIP].into(),
        failures: failures.collect(),
        ..VipObservation::default()
    }
}

fn report(vip_probe: VipObservation) -> Arc<NodeReport> {
    Arc::new(NodeReport {
        eligible: true,
        vip_probe,
        ..NodeReport::default()
    })
}

/// Nodes 2 and 3 report this for some time. Returns the node to which the owner hands over.
fn successor(node: &mut Node, seconds: u64, seen: [&VipObservation; 2]) -> Option<NodeId> {
    successor_among(node, seconds, seen.map(|seen| report(seen.clone())))
}

fn successor_among(node: &mut Node, seconds: u64, reports: [Arc<NodeReport>; 2]) -> Option<NodeId> {
    let until = node.now + seconds * 1000;
    while node.now < until && node.c.handing_over_to().is_none() {
        let Some(lease) = sent(&node.wait(EVERY)) else {
            continue;
        };
        node.answer(1, lease);
        for (from, report) in (2..).zip(&reports) {
            node.healthy = report.clone();
            node.answer(from, lease);
        }
    }
    node.c.handing_over_to()
}

/// Both standbys report these failures for some time. Returns whether the owner hands over.
fn hands_over(node: &mut Node, seconds: u64, failures: &[(u16, ProbeFault)]) -> bool {
    let seen = standby(node, failures);
    successor(node, seconds, [&seen; 2]).is_some()
}

/// A client connects to the owner's port once.
fn connect(node: &mut Node, port: u16) {
    for served in [vec![(VIP, port).into()], Vec::new()] {
        node.feed(Event::Own(report(VipObservation {
            served,
            ..VipObservation::default()
        })));
    }
}

/// Node 2 owns the VIP for one term, and hands it back.
fn get_vip_back(node: &mut Node, cause: HandoverCause) {
    let term = node.c.raft().term;
    node.feed(Event::Raft(Node::news(
        RaftRole::Follower,
        term + 1,
        term + 1,
    )));
    node.applied(vip_owner(2, term + 1, ""));
    node.applied(Command::Record(TypedEvent::Handover {
        from: "node-2".into(),
        to: "node-1".into(),
        cause,
        reason: String::new(),
    }));
    lead(node, term + 2, &[1, 2, 3]);
}

/// Neither is a local port.
const LPD: (u16, ProbeFault) = (515, ProbeFault::NoAnswer);
const RAW: (u16, ProbeFault) = (9100, ProbeFault::NoAnswer);

#[test]
fn clients_outweigh_standbys_that_reach_no_port() {
    for (failure, reaches_nothing, client, moves) in [
        (LPD, true, None, true),
        (LPD, true, Some(9100), false),
        (LPD, false, Some(515), false),
        // The owner's firewall blocks one port.
        (LPD, false, Some(9100), true),
        ((515, ProbeFault::LargePackets), true, Some(515), true),
    ] {
        let mut node = owner(0);
        connect(&mut node, 515);
        let seen = VipObservation {
            reaches_nothing,
            ..standby(&node, &[failure])
        };
        assert_eq!(successor(&mut node, 1, [&seen; 2]), None);
        client.into_iter().for_each(|port| connect(&mut node, port));
        let moved = successor(&mut node, 60, [&seen; 2]).is_some();
        assert_eq!(moved, moves, "{seen:?} {client:?}");
        assert!(moves || matches!(node.c.vip_verdict(), VipVerdict::Doubtful(_)));
    }
}

#[test]
fn the_vip_returns_to_the_first_owner_once() {
    let tried = |node: &Node, wants_vip_back| VipObservation {
        gave_up: true,
        wants_vip_back,
        may_have_routes: true,
        ..standby(node, &[LPD, RAW])
    };
    let wants_vip_back = |node: &Node| node.c.probe_context(at(node.now)).wants_vip_back;
    for has_client in [false, true] {
        let mut last = owner(0);
        let seen = [&tried(&last, false), &tried(&last, true)];
        successor(&mut last, 1, seen);
        if has_client {
            connect(&mut last, 515);
        }
        assert_eq!(
            successor(&mut last, 60, seen),
            (!has_client).then_some(n(3))
        );
        assert!(!wants_vip_back(&last));
    }
    let mut first = owner(0);
    assert!(hands_over(&mut first, 10, &[LPD, RAW]) && wants_vip_back(&first));
    get_vip_back(&mut first, HandoverCause::Fault);
    let seen = tried(&first, false);
    assert_eq!(successor(&mut first, 60, [&seen; 2]), None);
    assert!(!wants_vip_back(&first));
}

#[test]
fn a_users_move_overrides_known_failures_but_not_new_ones() {
    for (between, later) in [(&[LPD][..], &[LPD, RAW][..]), (&[], &[LPD])] {
        let mut node = owner(0);
        assert!(hands_over(&mut node, 10, &[LPD]));
        get_vip_back(&mut node, HandoverCause::Requested);
        assert!(!hands_over(&mut node, 60, &[LPD]));
        // The standbys restart.
        assert!(!hands_over(&mut node, 5, &[]) && !hands_over(&mut node, 10, &[LPD]));
        assert!(!hands_over(&mut node, 20, between));
        assert!(hands_over(&mut node, 10, later), "{later:?}");
    }
}

#[test]
fn a_port_that_was_never_open_does_not_prolong_the_hold_down() {
    for (fault, is_held_down) in [(ProbeFault::NeverOpen, false), (ProbeFault::NoAnswer, true)] {
        let mut node = owner(1);
        assert!(hands_over(&mut node, 10, &[LPD]));
        node.feed(Event::Raft(Node::news(RaftRole::Follower, 6, 6)));
        node.feed(Event::Own(report(standby(&node, &[(1, fault)]))));
        node.wait(3_600_000);
        assert_eq!(node.c.probe_context(at(node.now)).gave_up, is_held_down);
    }
}

#[test]
fn a_standby_that_cannot_probe_a_port_has_no_veto() {
    for is_proxy_only in [false, true] {
        let mut node = owner(1);
        let failing = standby(&node, &[(1, ProbeFault::NoAnswer)]);
        let silent = VipObservation {
            is_proxy_only,
            ..standby(&node, &[])
        };
        assert_eq!(
            successor(&mut node, 10, [&failing, &silent]).is_some(),
            is_proxy_only
        );
    }
}

#[test]
fn only_a_timeout_on_a_local_port_may_be_overload() {
    use ProbeFault::{NoAnswer, NoRoute};
    for (ports, after, fault, moves) in [
        (2, 5, NoAnswer, true),
        (2, 20, NoAnswer, false),
        (2, 60, NoRoute, true),
        // The standbys need longer to get to one of many ports.
        (30, 20, NoAnswer, true),
        (30, 60, NoAnswer, false),
    ] {
        let mut node = owner(ports);
        assert!(!hands_over(&mut node, after, &[]));
        let moved = hands_over(&mut node, 10, &[(1, fault)]);
        assert_eq!(moved, moves, "{fault:?} on 1 of {ports} after {after} s");
    }
}

#[test]
fn an_early_refusal_does_not_date_a_later_timeout_on_another_port() {
    let (mut node, refused) = (owner(2), (1, ProbeFault::Refused));
    assert!(!hands_over(&mut node, 60, &[refused]));
    let failures = [refused, (2, ProbeFault::NoAnswer)];
    assert!(!hands_over(&mut node, 10, &failures));
}

#[test]
fn a_client_disproves_no_failure_that_begins_later() {
    let mut node = owner(0);
    let seen = [&standby(&node, &[LPD]), &standby(&node, &[])];
    successor(&mut node, 1, seen);
    connect(&mut node, 515);
    assert_eq!(successor(&mut node, 60, seen), None);
    assert!(hands_over(&mut node, 10, &[LPD]));
}

#[test]
fn an_unrouted_owner_retries_a_node_that_had_another_fault() {
    for may_have_routes in [false, true] {
        let mut node = owner(0);
        let unrouted = standby(&node, &[(0, ProbeFault::NoReturnRoute)]);
        node.feed(Event::Own(report(unrouted)));
        let seen = VipObservation {
            gave_up: true,
            may_have_routes,
            ..standby(&node, &[])
        };
        assert_eq!(
            successor(&mut node, 10, [&seen; 2]).is_some(),
            may_have_routes
        );
        assert_eq!(
            node.c.probe_context(at(node.now)).wants_vip_back,
            may_have_routes
        );
    }
}

#[test]
fn a_node_that_is_still_unreachable_returns_the_vip() {
    let mut node = owner(0);
    assert!(hands_over(&mut node, 10, &[LPD]));
    get_vip_back(&mut node, HandoverCause::Fault);
    let seen = [true, false].map(|wants_vip_back| VipObservation {
        gave_up: true,
        wants_vip_back,
        ..standby(&node, &[LPD])
    });
    assert_eq!(successor(&mut node, 10, seen.each_ref()), Some(n(2)));
    get_vip_back(&mut node, HandoverCause::Fault);
    let epoch = Epoch(node.c.raft().term);
    let seen = seen.map(|seen| VipObservation {
        epoch,
        failures: standby(&node, &[LPD]).failures,
        ..seen
    });
    assert_eq!(successor(&mut node, 60, seen.each_ref()), None, "only once");
}

#[test]
fn a_closed_node_prefers_the_unrouted_owner_to_the_first() {
    for own in [&[][..], &[(0, ProbeFault::NoReturnRoute)]] {
        let mut node = owner(0);
        node.feed(Event::Own(report(standby(&node, own))));
        let seen = [true, false].map(|may_have_routes| VipObservation {
            gave_up: true,
            wants_vip_back: true,
            may_have_routes,
            ..standby(&node, &[LPD])
        });
        assert_eq!(
            successor(&mut node, 10, seen.each_ref()),
            Some(n(3)),
            "{own:?}"
        );
    }
}

/// The owner reports itself as a node in native mode.
fn report_native(node: &mut Node, outage: Option<&str>, closed: &[u16]) {
    let mut own = VipObservation::default();
    let native = own.native.get_or_insert_default();
    native.outage = outage.map(str::to_owned);
    native.closed = closed.iter().map(|port| (VIP, *port).into()).collect();
    node.feed(Event::Own(report(own)));
}

const SILENT_PORT: [(u16, ProbeFault); 1] = [(1, ProbeFault::NoAnswer)];

#[test]
fn a_native_owner_distinguishes_a_stopped_program_from_its_firewall() {
    for (closed, moves, advice) in [
        (1, false, "No program on node-1"),
        (2, true, "Windows Firewall on node-1"),
    ] {
        let mut node = owner(2);
        report_native(&mut node, None, &[closed]);
        assert_eq!(hands_over(&mut node, 5, &SILENT_PORT), moves);
        // A later failure moves nothing, so the verdict remains.
        let mut node = owner(2);
        report_native(&mut node, None, &[closed]);
        assert!(!hands_over(&mut node, 20, &[]) && !hands_over(&mut node, 5, &SILENT_PORT));
        let VipVerdict::Unreachable(fault) = node.c.vip_verdict() else {
            panic!("{:?}", node.c.vip_verdict())
        };
        assert!(fault.to_string().contains(advice), "{fault}");
    }
}

#[test]
fn unused_range_ports_may_be_silent_on_a_native_owner() {
    let mut node = owner(0);
    let mut facts = Facts::clone(node.c.facts());
    Arc::make_mut(&mut facts.config).virtual_ips[0]
        .floating
        .local_ports = LocalPorts::Listed(vec![PortRange {
        last: 9,
        ..PortRange::tcp(1)
    }]);
    node.feed(Event::Applied(Arc::new(facts)));
    report_native(&mut node, None, &[1]);
    assert!(!hands_over(&mut node, 5, &SILENT_PORT));
    assert_eq!(node.c.vip_verdict(), VipVerdict::Reachable);
    report_native(&mut node, None, &[]);
    assert!(hands_over(&mut node, 5, &SILENT_PORT));
}

#[test]
fn probes_of_a_duplicate_address_move_nothing() {
    let mut node = owner(1);
    report_native(&mut node, Some("duplicate"), &[]);
    assert!(!hands_over(&mut node, 5, &SILENT_PORT));
    report_native(&mut node, None, &[]);
    assert!(!hands_over(&mut node, 5, &SILENT_PORT));
    assert!(hands_over(&mut node, 5, &SILENT_PORT));
}

#[test]
fn timeouts_after_a_pause_name_it_and_move_nothing_for_a_minute() {
    let paused = |ms| {
        let mut node = owner(0);
        let stalls = Stalls {
            count: 1,
            last_at: Timestamp(node.now),
            last_for: Duration::from_millis(ms),
        };
        node.feed(Event::Own(Arc::new(NodeReport {
            eligible: true,
            stalls,
            ..NodeReport::default()
        })));
        node
    };
    let mut node = paused(4500);
    assert!(!hands_over(&mut node, 55, &[LPD]));
    let VipVerdict::Unreachable(fault) = node.c.vip_verdict() else {
        panic!("the outage is reported");
    };
    let text = fault.to_string();
    assert!(
        text.contains("paused for 4.5 s") && !text.contains("firewall"),
        "{text}"
    );
    assert!(hands_over(&mut node, 10, &[LPD]));
    assert!(hands_over(&mut paused(600), 5, &[LPD]));
    assert!(hands_over(
        &mut paused(4500),
        5,
        &[(515, ProbeFault::Refused)]
    ));
}

#[test]
fn a_node_on_another_segment_does_not_count_but_only_failed_probes_move_the_vip() {
    let mut inside = VipObservation::default();
    inside.segment.confirmed.insert(VIP, true);
    let outside = |unheard| {
        let mut seen = VipObservation::default();
        seen.segment.confirmed.insert(VIP, false);
        seen.segment.hears.insert(n(unheard), false);
        seen
    };
    let mut node = owner(0);
    node.feed(Event::Own(report(inside.clone())));
    for (third, deaths) in [(&inside, 1), (&outside(1), 0)] {
        assert_eq!(successor(&mut node, 2, [&outside(1), third]), None);
        assert_eq!(node.c.fault_tolerance(at(node.now)).unwrap().deaths, deaths);
    }
    node.feed(Event::Own(report(outside(3))));
    assert_eq!(successor(&mut node, 20, [&outside(3), &inside]), None);
    let failing = VipObservation {
        segment: inside.segment,
        ..standby(&node, &[LPD])
    };
    assert_eq!(successor(&mut node, 5, [&outside(3), &failing]), Some(n(3)));
}

#[test]
fn an_unreachable_vip_moves_to_a_warm_standby_first() {
    let mut node = owner(1);
    let warm = report(standby(&node, &[(1, ProbeFault::NoAnswer)]));
    let mut warming = warm.clone();
    Arc::make_mut(&mut warming).application = crate::control::vip_check::ApplicationPhase::Warming;
    assert_eq!(successor_among(&mut node, 10, [warming, warm]), Some(n(3)));
}
