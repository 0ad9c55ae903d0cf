//! Tests of fault tolerance, demotion and promotion of voters, and moving a sole vote.

mod absence;

use super::*;
use crate::model::{ClusterConfig, Member};
use crate::testing::{apply, configure, member};
use std::collections::BTreeSet;

fn set(nodes: &[u8]) -> BTreeSet<NodeId> {
    nodes.iter().map(|i| n(*i)).collect()
}

/// `n(1)` owns the VIP. Every 40 ms the nodes in `live` answer and report `unheard` as unreachable.
struct Led {
    node: Node,
    news: RaftStatus,
    live: Vec<u8>,
    unheard: Vec<u8>,
    stopping: Vec<u8>,
    asked: Vec<BTreeSet<NodeId>>,
    seen: Vec<Action>,
}

impl Led {
    fn of(voters: &[u8], learners: &[u8]) -> Led {
        Led::within(voters, learners, None)
    }

    fn within(voters: &[u8], learners: &[u8], voter_timeout: Option<Duration>) -> Led {
        let mut node = Node::new(Role::Server);
        let mut state = state_with(node.c.facts());
        for i in 4..=6 {
            let role = if i == 6 { Role::Witness } else { Role::Server };
            if voters.contains(&i) || learners.contains(&i) {
                apply(&mut state, Command::AddMember(Member { role, ..member(i) }));
            }
        }
        let config = ClusterConfig {
            voter_timeout,
            ..ClusterConfig::default()
        };
        apply(&mut state, configure(config));
        node.feed(Event::Applied(state.facts));
        let news = RaftStatus {
            voters: vec![set(voters)],
            learners: set(learners),
            last_log: 1000,
            committed: 1000,
            matched: (2..=6).map(|i| (n(i), 1000)).collect(),
            ..Node::news(RaftRole::Leader, 5, 5)
        };
        let mut led = Led {
            node,
            news,
            live: voters.iter().chain(learners).copied().collect(),
            unheard: Vec::new(),
            stopping: Vec::new(),
            asked: Vec::new(),
            seen: Vec::new(),
        };
        // The learners joined after the election.
        let came = std::mem::take(&mut led.news.learners);
        led.feed_news();
        led.news.learners = came;
        led.feed_news();
        led.pass(80);
        led
    }

    fn feed_news(&mut self) {
        let news = self.news.clone();
        let actions = self.node.feed(Event::Raft(news));
        self.note(actions);
    }

    fn note(&mut self, actions: Vec<Action>) {
        for action in &actions {
            if let Action::ChangeVoters { from, to } = action {
                assert_eq!(Some(from), self.news.voters.first());
                self.asked.push(to.clone());
            }
        }
        self.seen.extend(actions);
    }

    /// Advances the time while the live nodes answer.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 40 {
            let actions = self.node.wait(40);
            let lease = sent(&actions);
            self.note(actions);
            let Some(lease) = lease else { continue };
            for from in self.live.clone() {
                let report = NodeReport {
                    eligible: from != 6,
                    unheard: set(&self.unheard),
                    is_stopping: self.stopping.contains(&from),
                    ..NodeReport::default()
                };
                let answered = Event::LeaseAnswered {
                    from: n(from),
                    lease,
                    result: Ok(()),
                    report: report.into(),
                };
                let actions = self.node.feed(answered);
                self.note(actions);
            }
        }
    }

    /// Completes the last requested change.
    fn change(&mut self) {
        let to = self.asked.last().expect("asked").clone();
        let all: BTreeSet<NodeId> = &self.news.voters[0] | &self.news.learners;
        self.news.learners = &all - &to;
        self.news.voters = vec![to];
        self.feed_news();
    }

    fn dies(&mut self, node: u8) {
        self.live.retain(|n| *n != node);
        self.unheard.push(node);
    }

    fn comes_back(&mut self, node: u8) {
        self.live.push(node);
        self.stopping.retain(|n| *n != node);
        self.unheard.retain(|n| *n != node);
    }

    fn tolerance(&self) -> (usize, Vec<u8>) {
        let now = at(self.node.now);
        let tolerance = self.node.c.fault_tolerance(now).expect("leader");
        let critical = (1..=6).filter(|i| tolerance.critical.contains(&n(*i)));
        (tolerance.deaths, critical.collect())
    }
}

const MINUTE: u64 = 60_000;

#[test]
fn a_reverted_follower_adds_no_fault_tolerance() {
    let led = Led::of(&[1, 2, 3], &[]);
    let (now, reverted) = (at(led.node.now), BTreeSet::from([n(3)]));
    let tolerance = led.node.c.fault_tolerance_without(now, &reverted).unwrap();
    assert_eq!(tolerance.deaths, 0);
    assert_eq!(tolerance.critical, BTreeSet::from([n(1), n(2)]));
}

#[test]
fn three_voters_shrink_to_one_and_grow_back() {
    let mut led = Led::of(&[1, 2, 3], &[]);
    assert_eq!(led.tolerance(), (1, vec![]));
    led.dies(3);
    led.pass(MINUTE);
    assert_eq!(led.asked, [], "not before its time");
    assert_eq!(led.tolerance(), (0, vec![1, 2]));
    led.pass(1000);
    assert_eq!(led.asked, [set(&[1])], "through {{1, 2}} would be worse");
    led.change();
    led.dies(2);
    led.pass(MINUTE);
    assert!(led.node.c.holding().is_some(), "no downtime");
    assert_eq!(led.tolerance(), (0, vec![1]));
    led.comes_back(2);
    led.pass(MINUTE);
    assert_eq!(led.asked.len(), 1, "two voters are less available than one");
    led.comes_back(3);
    led.pass(9_000);
    assert_eq!(led.asked.len(), 1, "it must be steady for a while");
    led.pass(2_000);
    assert_eq!(led.asked.last(), Some(&set(&[1, 2, 3])), "in one step");
    led.change();
    assert_eq!(led.tolerance(), (1, vec![]));
}

#[test]
fn voters_change_only_to_raise_fault_tolerance() {
    // Voters, learners, failed nodes, and the voters after 90 s if they change.
    type Row<'a> = (&'a [u8], &'a [u8], &'a [u8], Option<&'a [u8]>);
    let rows: [Row<'_>; 9] = [
        (&[1], &[2], &[], None),
        (&[1], &[2, 3], &[], Some(&[1, 2, 3])),
        (&[1, 2], &[], &[], Some(&[1])),
        (&[1, 2, 3], &[4], &[], None),
        (&[1, 2, 3], &[4], &[3], Some(&[1, 2, 4])),
        (&[1, 2, 3, 4, 5], &[], &[5], None),
        (&[1, 2, 3, 4, 5], &[], &[4, 5], Some(&[1, 2, 3])),
        (&[1, 2, 3, 4], &[], &[4], Some(&[1, 2, 3])),
        (&[1, 2, 3], &[], &[2, 3], None),
    ];
    for (voters, learners, dead, wanted) in rows {
        let mut led = Led::of(voters, learners);
        dead.iter().for_each(|n| led.dies(*n));
        led.pass(MINUTE + MINUTE / 2);
        let asked = led.asked.first().cloned();
        assert_eq!(asked, wanted.map(set), "{voters:?} {learners:?} {dead:?}");
    }
}

#[test]
fn node_has_failed_when_a_majority_cannot_reach_it() {
    let mut led = Led::of(&[1, 2, 3], &[]);
    led.live.retain(|n| *n != 3);
    led.pass(2000);
    assert_eq!(
        led.node.c.failed_nodes(),
        set(&[]),
        "only the link to it is bad"
    );
    led.unheard.push(3);
    led.pass(400);
    assert_eq!(led.node.c.failed_nodes(), set(&[3]));
    led.pass(MINUTE);
    led.change();
    assert_eq!(
        led.node.c.failed_nodes(),
        set(&[3]),
        "it has lost its vote over it"
    );
    led.comes_back(3);
    led.pass(400);
    assert_eq!(led.node.c.failed_nodes(), set(&[]));
    led.dies(2);
    led.dies(3);
    led.node
        .feed(Event::Raft(Node::news(RaftRole::Follower, 9, 9)));
    assert_eq!(led.node.c.failed_nodes(), set(&[]), "not the VIP owner");
}

#[test]
fn a_voter_that_another_voter_reaches_keeps_its_vote() {
    let mut led = Led::of(&[1, 2, 3], &[]);
    led.live.retain(|n| *n != 3);
    led.pass(3 * MINUTE);
    assert_eq!(led.asked, [], "only the link to it is bad");
    led.unheard.push(3);
    led.pass(1000);
    assert_eq!(led.asked, [set(&[1])]);
}

#[test]
fn ineligible_node_does_not_become_sole_voter() {
    for row in 0..3 {
        let mut led = Led::of(&[1, 2, 3], &[]);
        match row {
            0 => drop(led.node.set(1, AdminState::Drain)),
            1 => drop(led.node.feed(Event::Own(Arc::default()))),
            _ => drop(led.node.applied(Command::RemoveMember(n(1)))),
        }
        led.dies(3);
        led.pass(2 * MINUTE);
        assert_eq!(led.asked, [], "{row}");
    }
}

#[test]
fn no_demotion_when_disabled_or_with_a_witness() {
    let mut never = Led::within(&[1, 2, 3], &[], Some(Duration::ZERO));
    never.dies(3);
    let mut witness = Led::of(&[1, 2, 6], &[]);
    witness.dies(2);
    for led in [&mut never, &mut witness] {
        led.pass(3 * MINUTE);
        assert_eq!(led.asked, []);
    }
    let mut asked_for = Led::within(&[1, 2, 6], &[], Some(Duration::from_secs(10)));
    asked_for.dies(2);
    asked_for.pass(11_000);
    assert_eq!(asked_for.asked, [set(&[1])], "never the witness");
    let mut immediate = Led::within(&[1], &[2], Some(Duration::ZERO));
    immediate.pass(80);
    assert_eq!(immediate.asked, [set(&[1, 2])]);
}

/// With two voters, the failure of either one stops the cluster.
#[test]
fn a_witness_and_the_second_server_become_voters_in_one_step() {
    let together = Led::of(&[1], &[2, 6]);
    assert_eq!(together.asked, [set(&[1, 2, 6])]);
    for late in [2, 6] {
        let mut led = Led::of(&[1], &[2, 6]);
        led.dies(late);
        led.pass(400);
        led.asked.clear();
        led.pass(MINUTE);
        assert_eq!(led.asked, [], "node-{late} is unreachable");
        led.comes_back(late);
        led.pass(11_000);
        assert_eq!(led.asked, [set(&[1, 2, 6])]);
    }
}

#[test]
fn new_learner_is_promoted_once_caught_up() {
    let mut led = Led::of(&[1], &[]);
    led.news.learners = set(&[2, 3]);
    led.live = vec![1, 2];
    led.news.matched.insert(n(3), 10);
    led.feed_news();
    led.pass(200);
    assert_eq!(led.asked, [], "far behind");
    led.news.matched.insert(n(3), 1000);
    led.feed_news();
    led.pass(200);
    assert_eq!(led.asked, [], "it does not grant the lease yet");
    led.live.push(3);
    led.pass(200);
    assert_eq!(led.asked, [set(&[1, 2, 3])]);
    led.pass(1000);
    assert_eq!(led.asked.len(), 1, "asked once, not at each answer");
}

#[test]
fn change_without_a_quorum_names_the_missing_nodes() {
    let mut led = Led::within(&[1, 2, 3], &[], Some(Duration::ZERO));
    let may = |led: &Led, to: &[u8]| {
        let behind = LagPolicy::IsMissing;
        led.node.c.may_change_to(at(led.node.now), &set(to), behind)
    };
    assert_eq!(may(&led, &[1, 2]), Ok(()));
    led.dies(2);
    led.pass(400);
    assert_eq!(may(&led, &[1, 3]), Ok(()));
    let refused = may(&led, &[1, 2]).unwrap_err().to_string();
    assert!(
        refused.contains("1 of 2 voters") && refused.contains("Bring back node-2 first"),
        "{refused}"
    );
    led.news.matched.insert(n(3), 900);
    led.feed_news();
    let refused = may(&led, &[1, 3]).unwrap_err().to_string();
    assert!(refused.contains("node-2, node-3"), "{refused}");
    let forgiven = |to: &[u8]| {
        let behind = LagPolicy::IsForgiven;
        led.node.c.may_change_to(at(led.node.now), &set(to), behind)
    };
    assert_eq!(forgiven(&[1, 3]), Ok(()));
    assert!(forgiven(&[1, 2]).is_err(), "a user's change needs it too");
}

#[test]
fn sole_voter_moves_its_vote_before_leadership() {
    let mut led = Led::of(&[1], &[2]);
    assert_eq!(led.node.c.successor(Urgency::Forced), Some(n(2)));
    let actions = led.node.move_leader(2, HandoverReason::Shutdown);
    let number = drop_number(&actions);
    let actions = led.node.feed(Event::Dropped { number });
    let released = actions.iter().find_map(|a| match a {
        Action::SendRelease { release, to } => Some((*release, to.clone())),
        _ => None,
    });
    let (release, to) = released.expect("released");
    assert!(to.contains(&n(2)), "it has granted the lease too");
    let actions = led.node.release_answered(2, release);
    assert_eq!(transferred(&actions), None, "it could not win");
    led.note(actions);
    assert_eq!(led.asked, [set(&[2])]);
    led.news.voters = vec![set(&[1]), set(&[2])];
    led.feed_news();
    let settles = |led: &Led| {
        led.seen
            .contains(&Action::SettleMembership { forward: true })
    };
    assert!(!settles(&led), "it is under way");
    led.pass(3000);
    assert!(settles(&led), "it may have been given up half way");
    assert_eq!(
        led.node.c.handing_over_to(),
        Some(n(2)),
        "there is no way back while it is joint"
    );
    assert_eq!(led.node.c.holding(), None);
    led.news.voters = vec![set(&[2])];
    led.news.learners = set(&[1]);
    let news = led.news.clone();
    assert_eq!(transferred(&led.node.feed(Event::Raft(news))), Some(n(2)));
}

#[test]
fn failed_vote_move_keeps_the_vote_and_the_vip() {
    let mut led = Led::of(&[1], &[2]);
    led.live = vec![1];
    let actions = led.node.move_leader(2, HandoverReason::Shutdown);
    let number = drop_number(&actions);
    led.node.feed(Event::Dropped { number });
    led.pass(1000);
    assert_eq!(led.node.c.holding(), None);
    led.pass(400);
    assert_eq!(led.node.c.handing_over_to(), None);
    assert!(led.node.c.holding().is_some(), "it goes on");
    assert!(led.asked.is_empty(), "the target never answered");
}

#[test]
fn leader_that_loses_its_vote_is_not_current() {
    let mut led = Led::of(&[1, 2, 3], &[]);
    let is_current = |led: &Led| led.node.c.is_current(at(led.node.now));
    assert!(is_current(&led));
    led.news.voters = vec![set(&[1, 2, 3]), set(&[2])];
    led.feed_news();
    assert!(!is_current(&led), "node-2 may have elected itself");
    led.news.voters = vec![set(&[2])];
    led.feed_news();
    assert!(!is_current(&led));
}

/// A sole voter whose learner answers one `Lease` in three, including the latest.
fn sole_voter_with_lossy_learner() -> Led {
    let mut led = Led::of(&[1], &[2]);
    for _ in 0..5 {
        led.live = vec![1];
        led.pass(200);
        led.live = vec![1, 2];
        led.pass(120);
    }
    led
}

#[test]
fn a_sole_voter_hands_over_only_on_a_stable_link() {
    let reason = || HandoverReason::Operator("alice".into());
    let mut led = sole_voter_with_lossy_learner();
    led.node.move_leader(2, reason());
    assert!(led.node.c.holding().is_some());
    let refusal = led.node.c.may_take_over(n(2)).unwrap_err().to_string();
    assert!(refusal.contains("node-2 is unstable"), "{refusal}");
    led.pass(480);
    assert_eq!(led.node.c.may_take_over(n(2)), Ok(()));
    led.node.move_leader(2, reason());
    assert_eq!(led.node.c.handing_over_to(), Some(n(2)));
}

#[test]
fn a_sole_voter_refuses_an_absent_standby_as_unreachable() {
    let mut led = Led::of(&[1], &[2]);
    led.dies(2);
    led.pass(1000);
    let refusal = led.node.c.may_take_over(n(2)).unwrap_err().to_string();
    assert!(refusal.starts_with("node-2 is unreachable"), "{refusal}");
}

#[test]
fn a_stopping_sole_voter_hands_over_on_a_lossy_link() {
    let mut led = sole_voter_with_lossy_learner();
    led.node.feed(Event::MoveLeader {
        to: led.node.c.successor(Urgency::Forced),
        reason: HandoverReason::Shutdown,
    });
    assert_eq!(led.node.c.handing_over_to(), Some(n(2)));
}
