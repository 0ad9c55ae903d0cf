//! Tests of a leader that meets a survivor, and of a survivor that cannot write.

use super::*;
use crate::base::version::{CURRENT, RecordVersion};
use crate::control::survivor::{BeaconKind, SegmentAnswer, SegmentRole, VipBeacon};
use crate::model::check::{CheckClose, CheckKind};
use crate::model::{OnQuorumLoss, VirtualIp};
use crate::testing::{backend, check, config, configure, health_change, server};

fn serving_node() -> Node {
    let mut node = Node::new(Role::Server);
    let mut config = config(vec![backend("b", (1..=3).map(server).collect())]);
    config.on_quorum_loss = OnQuorumLoss::Serve;
    config.backends[0].check = Some(check(CheckKind::Tcp {
        port: Some(5022),
        close: CheckClose::Rst,
    }));
    config.virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: [10, 0, 0, 100].into(),
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    }];
    node.applied(configure(config));
    node
}

fn full_disk() -> NodeReport {
    NodeReport {
        obstacle: ObstacleKind::Disk,
        cannot_write: true,
        ..NodeReport::default()
    }
}

fn beacon(kind: BeaconKind, stamp: Instant) -> Event {
    let beacon = VipBeacon {
        node: n(2),
        kind,
        generation: Facts::default().generation(),
        log: 0,
        is_confirmed: true,
        stamp,
        offers_leadership: false,
        expects_to_claim: false,
    };
    Event::Beacon {
        beacon,
        on_segment: None,
    }
}

/// Runs for `ms` on a live segment. With a report, node 2 is a survivor until it has to yield.
fn run(node: &mut Node, ms: u64, mut survivor: Option<Arc<NodeReport>>) -> Vec<Action> {
    let mut seen = Vec::new();
    for _ in 0..ms / 50 {
        let mut actions = node.wait(50);
        if survivor.is_some() {
            actions.extend(node.feed(beacon(BeaconKind::Role(SegmentRole::Survivor), at(0))));
        }
        while let Some(action) = actions.pop() {
            match action {
                Action::QuerySegment { round, .. } => {
                    let answer = SegmentAnswer {
                        is_live: !node.c.ownership.is_unplugged(),
                        vip_answered: survivor.is_some(),
                        has_member_mac: true,
                        gateway_answered: false,
                        paths: None,
                    };
                    actions.extend(node.feed(Event::SegmentAnswered { round, answer }));
                }
                Action::SendLease { lease, .. } => {
                    let report = survivor.clone().unwrap_or_else(|| node.healthy.clone());
                    actions.extend(node.feed(Event::LeaseAnswered {
                        from: n(2),
                        lease,
                        result: Ok(()),
                        report,
                    }));
                    actions.extend([1, 3].map(|from| node.answer(from, lease)).concat());
                }
                Action::SendBeacon { beacon: ready, .. }
                    if ready.kind == BeaconKind::Role(SegmentRole::Ready)
                        && !ready.offers_leadership
                        && survivor.is_some() =>
                {
                    survivor = None;
                    actions.extend(node.feed(beacon(BeaconKind::ReleasedTo(n(1)), ready.stamp)));
                }
                other => seen.push(other),
            }
        }
    }
    seen
}

fn lead(node: &mut Node, survivors_log: u64) {
    node.feed(Event::Raft(RaftStatus {
        last_log: 10,
        committed: 10,
        matched: [(n(2), survivors_log), (n(3), 10)].into(),
        ..Node::news(RaftRole::Leader, 5, 5)
    }));
}

fn serving_node_at(version: RecordVersion) -> Node {
    let mut node = serving_node();
    let mut facts = node.c.facts().clone();
    Arc::make_mut(&mut facts).active_version = version;
    node.feed(Event::Applied(facts));
    node
}

const UNSUPPORTED: RecordVersion = RecordVersion(CURRENT.min.0 - 1);

fn announces_candidate(action: &Action) -> bool {
    let candidate = BeaconKind::Role(SegmentRole::Candidate);
    matches!(action, Action::SendBeacon { beacon, .. } if beacon.kind == candidate)
}

#[test]
fn a_node_with_data_below_the_supported_versions_is_no_candidate_or_survivor() {
    for (version, survives) in [(UNSUPPORTED, false), (CURRENT.min, true)] {
        let mut node = serving_node_at(version);
        let actions = run(&mut node, 20_000, None);
        assert_eq!(
            actions.iter().any(announces_candidate),
            survives,
            "{version}"
        );
        assert_eq!(held(&actions).is_some(), survives, "{version}");
    }
}

#[test]
fn a_leader_with_data_below_the_supported_versions_serves_and_proposes() {
    let mut node = serving_node_at(UNSUPPORTED);
    lead(&mut node, 10);
    let actions = run(&mut node, 3000, None);
    assert!(held(&actions).is_some());
    let proposes_owner = |action: &Action| matches!(action, Action::Propose(Command::Owner { .. }));
    assert!(actions.iter().any(proposes_owner));
}

#[test]
fn a_survivor_gets_the_leadership_once_it_has_the_log() {
    let mut node = serving_node();
    let report = Some(node.healthy.clone());
    for (log, target) in [(9, None), (10, Some(n(2)))] {
        lead(&mut node, log);
        assert_eq!(held(&run(&mut node, 2000, report.clone())), None);
        assert_eq!(node.c.handing_over_to(), target);
    }
}

#[test]
fn a_survivor_that_cannot_write_yields_with_its_verdicts() {
    let mut node = serving_node();
    node.applied(Command::Health(vec![health_change(
        ServerId(2),
        false,
        "outdated",
    )]));
    lead(&mut node, 10);
    let verdicts = [
        (ServerId(2), SurvivorVerdict::Up),
        (ServerId(3), SurvivorVerdict::Down),
    ]
    .into();
    let report = Some(Arc::new(NodeReport {
        verdicts,
        ..full_disk()
    }));
    assert_eq!(held(&run(&mut node, 7000, report.clone())), None);
    for action in run(&mut node, 2500, report) {
        if let Action::Propose(health @ Command::Health(_)) = action {
            node.applied(health);
        }
    }
    assert!(node.c.holding().is_some());
    for (server, up) in [(ServerId(2), true), (ServerId(3), false)] {
        assert_eq!(node.c.overlay().health[&server], up);
        assert_eq!(node.c.facts().health[&server].up, up);
    }
}

#[test]
fn the_last_node_serves_with_a_full_disk_and_hands_over_if_it_is_elected() {
    let mut node = serving_node();
    node.feed(Event::Own(full_disk().into()));
    assert_eq!(dropped(&run(&mut node, 10_000, None)), None);
    assert!(node.c.serving_without_quorum().is_some());
    assert!(node.c.is_needed_without_log(at(node.now), false));
    lead(&mut node, 10);
    let is_owners = |action: &Action| matches!(action, Action::SendBeacon { beacon, .. } if beacon.kind == BeaconKind::Role(SegmentRole::Owner));
    assert!(run(&mut node, 2000, None).iter().any(is_owners));
    assert!(node.c.handing_over_to().is_some());
}

#[test]
fn a_leader_records_no_health_while_a_survivor_serves() {
    let mut node = serving_node();
    lead(&mut node, 9);
    let report = NodeReport {
        down: [(ServerId(2), "refused".into())].into(),
        config_version: node.c.facts().config_version,
        ..full_disk()
    };
    for (ms, expected) in [(7000, false), (2500, true)] {
        let actions = run(&mut node, ms, Some(report.clone().into()));
        let is_health = |action: &Action| matches!(action, Action::Propose(Command::Health(_)));
        assert_eq!(actions.iter().any(is_health), expected);
    }
}

#[test]
fn a_node_without_sockets_stays_a_survivor_but_does_not_become_one() {
    let mut node = serving_node();
    for (lacks_sockets, serves) in [(true, false), (false, true), (true, true)] {
        node.feed(Event::Own(Arc::new(NodeReport {
            eligible: !lacks_sockets,
            lacks_sockets,
            ..NodeReport::default()
        })));
        assert_eq!(dropped(&run(&mut node, 15_000, None)), None);
        assert_eq!(node.c.serving_without_quorum().is_some(), serves);
    }
}

#[test]
fn an_owner_that_wakes_without_a_lease_does_not_answer_as_the_owner() {
    for rival in [SegmentRole::Candidate, SegmentRole::Survivor] {
        let mut node = serving_node();
        lead(&mut node, 10);
        run(&mut node, 15_000, None);
        assert!(node.c.holding().is_some());
        node.now += 5000;
        for action in node.feed(beacon(BeaconKind::Role(rival), at(0))) {
            if let Action::SendBeacon { beacon, .. } = action {
                assert_ne!(beacon.kind, BeaconKind::Role(SegmentRole::Owner));
            }
        }
    }
}

/// Runs for `ms` on a live segment, with lease grants from these voters only.
fn run_with_grants(node: &mut Node, ms: u64, voters: &[u8]) {
    for _ in 0..ms / 50 {
        let mut actions = node.wait(50);
        while let Some(action) = actions.pop() {
            match action {
                Action::QuerySegment { round, .. } => {
                    let answer = SegmentAnswer {
                        is_live: true,
                        ..SegmentAnswer::default()
                    };
                    actions.extend(node.feed(Event::SegmentAnswered { round, answer }));
                }
                Action::SendLease { lease, .. } => {
                    actions.extend(voters.iter().flat_map(|from| node.answer(*from, lease)));
                }
                _ => {}
            }
        }
    }
}

#[test]
fn a_survivor_that_regains_the_lease_of_an_old_term_keeps_the_vip_if_it_is_deposed() {
    for is_deposed in [true, false] {
        let mut node = serving_node();
        lead(&mut node, 10);
        run_with_grants(&mut node, 10_000, &[1]);
        assert!(node.c.serving_without_quorum().is_some());
        while node.c.term.grants.heard(n(2)).is_none() {
            assert!(node.now < 20_000, "the leader requests no lease");
            run_with_grants(&mut node, 50, &[1, 2]);
        }
        run_with_grants(&mut node, 300, &[1, 2]);
        if is_deposed {
            let actions = node.feed(Event::Raft(Node::news(RaftRole::Follower, 6, 5)));
            assert_eq!(dropped(&actions), None);
        }
        run_with_grants(&mut node, 5000, &[1, 2]);
        assert_eq!(node.c.serving_without_quorum().is_some(), is_deposed);
        assert_eq!(node.c.holding().is_none(), is_deposed);
    }
}

#[test]
fn a_leader_without_a_carrier_keeps_the_vip_but_does_not_take_it() {
    for mut node in [Node::new(Role::Server), serving_node()] {
        lead(&mut node, 10);
        for (is_unplugged, owns) in [(true, false), (false, true), (true, true)] {
            node.c.set_unplugged(is_unplugged);
            run(&mut node, 15_000, None);
            assert_eq!(node.c.holding().is_some(), owns);
        }
    }
}

fn beacon_from(sender: u8, role: SegmentRole) -> Event {
    let mut event = beacon(BeaconKind::Role(role), at(0));
    if let Event::Beacon { beacon, .. } = &mut event {
        beacon.node = n(sender);
    }
    event
}

/// Whether the node claims within 10 s in which something answers every request for the VIP.
fn claims_despite_replies(
    mut node: Node,
    others: &[(u8, SegmentRole)],
    has_member_mac: bool,
) -> bool {
    let answer = SegmentAnswer {
        is_live: true,
        vip_answered: true,
        has_member_mac,
        gateway_answered: false,
        paths: None,
    };
    (0..200).any(|_| {
        let mut actions = node.wait(50);
        for (sender, role) in others {
            actions.extend(node.feed(beacon_from(*sender, *role)));
        }
        while let Some(action) = actions.pop() {
            match action {
                Action::QuerySegment { round, .. } => {
                    actions.extend(node.feed(Event::SegmentAnswered { round, answer }));
                }
                Action::SendLease { lease, .. } => {
                    actions.extend([1, 2].map(|from| node.answer(from, lease)).concat());
                }
                _ => {}
            }
        }
        node.c.holding().is_some() || node.c.serving_without_quorum().is_some()
    })
}

#[test]
fn only_a_leader_that_hears_every_server_claims_despite_a_cached_reply() {
    use SegmentRole::{Candidate, Standby, Survivor};
    let all = [(2, Candidate), (3, Standby)];
    let with_clone = [(1, Survivor), (2, Candidate), (3, Standby)];
    for (case, others, has_member_mac, claims) in [
        ("a cache", &all[..], true, true),
        ("an address conflict", &all, false, false),
        ("a silent server", &all[..1], true, false),
        ("a survivor", &[(2, Candidate), (3, Survivor)], true, false),
        ("a clone", &with_clone, true, false),
    ] {
        let mut node = serving_node();
        lead(&mut node, 10);
        assert_eq!(
            claims_despite_replies(node, others, has_member_mac),
            claims,
            "{case}"
        );
    }
    let standbys = [(2, Standby), (3, Standby)];
    assert!(!claims_despite_replies(serving_node(), &standbys, true));
}

#[test]
fn an_ineligible_node_answers_a_waiting_leader() {
    let mut node = serving_node();
    node.feed(Event::Own(Arc::default()));
    node.wait(50);
    let actions = node.feed(beacon_from(2, SegmentRole::Ready));
    let denial = BeaconKind::Role(SegmentRole::Standby);
    assert!(
        actions
            .iter()
            .any(|a| matches!(a, Action::SendBeacon { beacon, .. } if beacon.kind == denial))
    );
}

#[test]
fn a_survivor_that_yields_to_an_owner_keeps_its_sessions_if_it_can_finish_them() {
    for (can_carry_over, expected) in [(true, SessionFate::Pause), (false, SessionFate::Reset)] {
        let mut node = serving_node();
        let mut facts = Facts::clone(node.c.facts());
        Arc::make_mut(&mut facts.config).frontends = vec![crate::testing::frontend("f", "b", 9100)];
        node.feed(Event::Applied(Arc::new(facts)));
        node.feed(Event::Own(Arc::new(NodeReport {
            eligible: true,
            can_carry_over,
            ..NodeReport::default()
        })));
        run(&mut node, 5000, None);
        assert!(node.c.serving_without_quorum().is_some());
        let actions = node.feed(beacon_from(2, SegmentRole::Owner));
        let fate = actions.iter().find_map(|action| match action {
            Action::Drop { sessions, .. } => Some(*sessions),
            _ => None,
        });
        assert_eq!(fate, Some(expected));
    }
}
