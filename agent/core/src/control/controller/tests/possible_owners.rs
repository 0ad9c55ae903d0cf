//! Tests of clusters with servers that cannot own the VIP.
use super::*;
use crate::testing::{apply, member, obstacle_kind};
use std::collections::BTreeSet;

/// An obstacle that the configuration asks for, and one that a running server has found.
const OBSTACLES: [&str; 2] = [NEVER_OWNS_VIP, "Npcap is not installed"];

fn report(obstacle: Option<&str>) -> Arc<NodeReport> {
    Arc::new(NodeReport {
        eligible: obstacle.is_none(),
        why_not: obstacle.unwrap_or_default().to_owned(),
        obstacle: obstacle_kind(obstacle.unwrap_or_default()),
        ..NodeReport::default()
    })
}

fn set(nodes: &[u8]) -> BTreeSet<NodeId> {
    nodes.iter().map(|i| n(*i)).collect()
}

/// Lets `n(1)` lead the voters 1 to 3 and the learner 4 for `ms`, while the `live` nodes answer.
/// The `unable` nodes report the obstacle `why`.
fn lead(why: &str, unable: &[u8], live: &[u8], ms: u64) -> (Node, Vec<Action>) {
    let obstacle = |i: u8| unable.contains(&i).then_some(why);
    let mut node = Node::new(match obstacle(1) {
        Some(NEVER_OWNS_VIP) => Role::Witness,
        _ => Role::Server,
    });
    let mut state = state_with(node.c.facts());
    apply(&mut state, Command::AddMember(member(4)));
    node.feed(Event::Applied(state.facts));
    node.feed(Event::Own(report(obstacle(1))));
    let mut step = node.feed(Event::Raft(RaftStatus {
        learners: set(&[4]),
        last_log: 1000,
        committed: 1000,
        matched: (2..=4).map(|i| (n(i), 1000)).collect(),
        ..Node::news(RaftRole::Leader, 5, 5)
    }));
    let mut seen = Vec::new();
    for _ in 0..ms / 40 {
        let lease = sent(&step);
        seen.append(&mut step);
        for (from, lease) in live.iter().filter_map(|from| Some((*from, lease?))) {
            let unheard = (1..=4).filter(|i| !live.contains(i)).map(n).collect();
            seen.extend(node.feed(Event::LeaseAnswered {
                from: n(from),
                lease,
                result: Ok(()),
                report: Arc::new(NodeReport {
                    unheard,
                    ..NodeReport::clone(&report(obstacle(from)))
                }),
            }));
        }
        step = node.wait(40);
    }
    (node, seen)
}

fn new_voters(actions: &[Action]) -> Option<BTreeSet<NodeId>> {
    actions.iter().find_map(|action| match action {
        Action::ChangeVoters { to, .. } => Some(to.clone()),
        _ => None,
    })
}

#[test]
fn a_leader_that_cannot_own_the_vip_hands_over_at_once() {
    for why in OBSTACLES {
        let (_, seen) = lead(why, &[1, 2], &[1, 2, 3], 200);
        assert_eq!(dropped(&seen), Some(DropReason::Handover), "{why}");
        let note = format!("node-1 hands over to node-3: this node cannot own the VIP: {why}");
        let is_note = |a: &Action| matches!(a, Action::Propose(Command::Record(event)) if event.display() == note);
        assert!(seen.iter().any(is_note), "{seen:?}");
        assert!(held(&seen).is_none() || why != NEVER_OWNS_VIP);
    }
}

#[test]
fn vip_none_everywhere_leaves_no_owner_and_keeps_the_voters() {
    let (node, seen) = lead(NEVER_OWNS_VIP, &[1, 2], &[1, 2], 70_000);
    assert_eq!((held(&seen), new_voters(&seen)), (None, None));
    let tolerance = node.c.fault_tolerance(at(node.now)).unwrap();
    assert_eq!((tolerance.deaths, tolerance.critical), (0, set(&[])));
}

#[test]
fn an_eligible_learner_is_promoted_when_the_last_eligible_voter_fails() {
    for why in OBSTACLES {
        let (_, seen) = lead(why, &[1, 2], &[1, 2, 4], 600);
        assert_eq!(new_voters(&seen), Some(set(&[1, 2, 3, 4])), "{why}");
    }
}

#[test]
fn fault_tolerance_counts_the_possible_owners() {
    for why in OBSTACLES {
        let tolerance = |live: &[u8]| {
            let (node, _) = lead(why, &[2, 3], live, 400);
            let found = node.c.fault_tolerance(at(node.now)).unwrap();
            (found.deaths, found.critical, found.sole_owner)
        };
        assert_eq!(tolerance(&[1, 2, 3]), (0, set(&[1]), Some(n(1))));
        assert_eq!(tolerance(&[1, 2, 3, 4]), (1, set(&[]), None));
    }
}

#[test]
fn survivors_raise_the_fault_tolerance() {
    let tolerance = |unable: &[u8], live: &[u8], segment_fault| {
        let (mut node, _) = lead(NEVER_OWNS_VIP, unable, live, 1000);
        let config = &mut Arc::make_mut(&mut node.c.inputs.facts).config;
        Arc::make_mut(config).on_quorum_loss = crate::model::OnQuorumLoss::Serve;
        Arc::make_mut(node.c.term.reports.get_mut(&n(2)).unwrap()).segment_fault = segment_fault;
        let found = node.c.fault_tolerance(at(node.now)).unwrap();
        (found.deaths, found.without_quorum, found.critical)
    };
    assert_eq!(tolerance(&[], &[1, 2, 3], None), (2, 1, set(&[])));
    assert_eq!(tolerance(&[], &[1, 2], None), (1, 1, set(&[])));
    assert_eq!(tolerance(&[2], &[1, 2], None), (0, 0, set(&[1])));
    let no_gateway = Some(crate::control::survivor::SegmentFault::NoHost);
    assert_eq!(tolerance(&[], &[1, 2], no_gateway), (0, 0, set(&[1, 2])));
}

#[test]
fn no_survivor_counts_behind_arp_suppression() {
    for (live, deaths) in [(&[1, 2][..], 0), (&[1, 2, 3], 1)] {
        let (mut node, _) = lead(NEVER_OWNS_VIP, &[], live, 1000);
        let config = &mut Arc::make_mut(&mut node.c.inputs.facts).config;
        Arc::make_mut(config).on_quorum_loss = crate::model::OnQuorumLoss::Serve;
        let report = Arc::make_mut(node.c.term.reports.get_mut(&n(2)).unwrap());
        report.paths.has_arp_cache = true;
        let found = node.c.fault_tolerance(at(node.now)).unwrap();
        assert_eq!((found.deaths, found.without_quorum), (deaths, 0));
    }
}
