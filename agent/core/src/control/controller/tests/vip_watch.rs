//! Tests of which failed probes move the VIP.
use super::*;
use crate::control::vip_probe::{ProbeFailure, ProbeFault, VipObservation};
use crate::model::{Floating, LocalPorts, PortRange, VirtualIp};
use std::net::{IpAddr, Ipv4Addr};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));

/// A node that has just acquired a VIP with the local ports 1 to `ports`.
fn owner(ports: u16) -> Node {
    let mut node = Node::holding();
    let mut facts = Facts::clone(node.c.facts());
    facts.active_version.0 = 3;
    Arc::make_mut(&mut facts.config).virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: VIP,
        prefix: 24,
        floating: Floating {
            local_ports: LocalPorts::Listed((1..=ports).map(PortRange::tcp).collect()),
            ..Floating::default()
        },
    }];
    node.tell(Event::Applied(Arc::new(facts)));
    node
}

/// Both standbys report these failures for some time. Returns whether the owner hands over.
fn hands_over(node: &mut Node, seconds: u64, failures: &[(u16, ProbeFault)]) -> bool {
    let epoch = Epoch(node.c.raft().term);
    let failures = failures.iter().map(|(port, fault)| ProbeFailure {
        at: (VIP, *port).into(),
        fault: *fault,
        epoch,
    });
    node.healthy = Arc::new(NodeReport {
        eligible: true,
        vip_probe: VipObservation {
            epoch,
            watched: [VIP].into(),
            failures: failures.collect(),
            ..VipObservation::default()
        },
        ..NodeReport::default()
    });
    let until = node.now + seconds * 1000;
    while node.now < until && node.c.handing_over_to().is_none() {
        if let Some(lease) = sent(&node.wait(EVERY)) {
            node.answer_all(&[1, 2, 3], lease);
        }
    }
    node.c.handing_over_to().is_some()
}

#[test]
fn a_late_timeout_on_a_local_port_may_be_overload_but_a_rejection_is_not() {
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
