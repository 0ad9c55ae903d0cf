//! Tests of what the leader concludes from the rounds of node-2, while node-1 owns the VIP.

use super::SegmentDoubt::{OffSegment, UnknownSubnet, Untested};
use super::*;
use crate::base::id::Epoch;
use crate::control::vip_probe::{ClientPath, ProbeFailure, ProbeFault, SegmentRound, SegmentWatch};
use crate::testing::{apply_at, at_ms, node, three_members, vip_owner};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// No member is listed in this subnet.
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
const NEIGHBOUR: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

struct Site {
    facts: Facts,
    owner: SegmentReport,
    watch: SegmentWatch,
    is_isolated: bool,
    now_ms: u64,
}

impl Site {
    fn new(prefix: u8, owner_is_inside: bool) -> Site {
        let mut state = three_members();
        let mut facts = Facts::clone(&apply_at(
            &mut state,
            Default::default(),
            vip_owner(1, 1, ""),
        ));
        Arc::make_mut(&mut facts.config).virtual_ips = vec![VirtualIp {
            name: "v".into(),
            address: VIP,
            prefix,
            routing: Default::default(),
            floating: Default::default(),
        }];
        Site {
            facts,
            owner: SegmentReport {
                confirmed: [(VIP, owner_is_inside)].into(),
                ..SegmentReport::default()
            },
            watch: SegmentWatch::new(node(2), true),
            is_isolated: false,
            now_ms: 0,
        }
    }

    fn after(&mut self, rounds: u32, round: SegmentRound<'_>) -> Option<SegmentDoubt> {
        for _ in 0..rounds {
            self.now_ms += 3000;
            self.watch.update(at_ms(self.now_ms), &self.facts, &round);
        }
        let reports = BTreeMap::from([
            (node(1), self.owner.clone()),
            (node(2), self.watch.report()),
        ]);
        let evidence = SegmentEvidence {
            facts: &self.facts,
            report_of: |node: NodeId| reports.get(&node),
        };
        self.is_isolated = evidence.is_isolated(node(2));
        evidence.doubt(node(2), &self.facts.config.virtual_ips[0])
    }
}

fn round<'a>(running: &'a [NodeId], heard: &'a [NodeId]) -> SegmentRound<'a> {
    SegmentRound {
        running,
        heard: Some(heard),
        ..SegmentRound::default()
    }
}

#[test]
fn beacons_decide_and_their_result_outlasts_the_sender() {
    let owner = &[node(1)];
    let mut site = Site::new(24, true);
    assert_eq!(site.after(4, round(owner, &[])), Some(Untested));
    assert_eq!(site.after(1, round(owner, &[])), Some(OffSegment));
    assert_eq!(site.after(9, round(&[], &[node(3)])), Some(OffSegment));
    assert_eq!(site.after(1, round(owner, owner)), None);
    assert_eq!(site.after(3, round(owner, &[])), None);
    assert_eq!(site.after(9, round(&[], &[])), None);
}

#[test]
fn a_mode_without_beacons_only_warns() {
    let mut site = Site::new(24, true);
    assert_eq!(site.after(9, SegmentRound::default()), Some(Untested));
    site.owner.lacks_beacons = true;
    assert_eq!(site.after(9, round(&[node(1)], &[])), Some(Untested));
    assert!(!site.is_isolated);
}

#[test]
fn a_routed_vip_is_exempt() {
    let mut site = Site::new(32, false);
    assert_eq!(site.after(9, round(&[node(1)], &[])), None);
    assert!(!site.watch.requests_beacons());
}

#[test]
fn a_subnet_without_a_node_is_doubted_until_the_vip_works() {
    let owner = &[node(1)];
    let idle = round(owner, owner);
    let from = |client| [ClientPath { vip: VIP, client }];
    let local = SegmentRound {
        addresses: &[VIP],
        clients: &from(VIP),
        ..idle
    };
    for proof in [
        SegmentRound {
            clients: &from(NEIGHBOUR),
            ..idle
        },
        SegmentRound {
            reached: &[VIP],
            ..idle
        },
    ] {
        let mut site = Site::new(24, false);
        assert_eq!(site.after(9, local), Some(UnknownSubnet));
        assert_eq!(site.after(1, proof), None);
        assert_eq!(site.after(9, idle), None);
    }
}

#[test]
fn a_node_in_the_subnet_tests_beacons_only_while_the_vip_does_not_answer() {
    let owner = &[node(1)];
    let mut site = Site::new(24, true);
    let inside = SegmentRound {
        addresses: &[NEIGHBOUR],
        ..round(owner, &[])
    };
    let failures = &[ProbeFailure {
        at: (VIP, 515).into(),
        fault: ProbeFault::NoRoute,
        epoch: Epoch(1),
    }];
    assert_eq!(site.after(5, SegmentRound { failures, ..inside }), None);
    assert!(site.is_isolated);
    assert_eq!(site.after(1, inside), None);
    assert!(!site.is_isolated && !site.watch.requests_beacons());
}

#[test]
fn probes_that_keep_passing_outweigh_missing_beacons() {
    let running = &[node(1)];
    let silent = round(running, &[]);
    let probed = SegmentRound {
        passing: &[VIP],
        ..silent
    };
    let mut site = Site::new(24, true);
    site.after(2, probed);
    site.after(5, silent);
    assert_eq!(site.after(3, probed), Some(OffSegment));
    assert_eq!(site.after(1, probed), None);
}

#[test]
fn a_routed_vip_needs_no_segment() {
    let mut site = Site::new(24, true);
    Arc::make_mut(&mut site.facts.config).virtual_ips[0]
        .routing
        .routed = true;
    assert_eq!(site.after(9, round(&[node(1)], &[])), None);
    assert!(!site.watch.requests_beacons());
}
