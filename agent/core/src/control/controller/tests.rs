//! Tests of when a node acquires, keeps and releases the VIP.
mod application;
mod candidates;
mod carry_over;
mod direct;
mod failures;
mod handover;
mod isolation;
mod pause;
mod possible_owners;
mod safeguards;
mod survivor;
mod suspicion;
mod timing;
mod vip_check;
mod vip_watch;
mod voters;

use super::*;
use crate::base::id::Epoch;
use crate::control::lease::Lease;
use crate::model::{AdminState, Role, Timing};
use crate::state::command::{AdminChange, AdminTarget, Command};
use crate::testing::{at_ms as at, node as n, set_admin, state_with, three_members, vip_owner};
use std::collections::BTreeMap;
use std::time::Duration;

const LEASE: Duration = Duration::from_millis(240);
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between `Lease` messages, in milliseconds.
const EVERY: u64 = 96;

struct Node {
    c: Controller,
    now: u64,
    /// The unchanging report of every other node.
    healthy: Arc<NodeReport>,
}

impl Node {
    fn new(role: Role) -> Self {
        Node::with_timeout(role, FAILOVER_TIMEOUT)
    }
    fn with_timeout(role: Role, failover_timeout: Duration) -> Self {
        let settings = ControllerSettings::of(n(1), role, failover_timeout);
        let mut node = Node {
            c: Controller::new(settings, at(0)),
            now: 0,
            healthy: Arc::new(NodeReport {
                eligible: true,
                ..NodeReport::default()
            }),
        };
        node.feed(Event::Applied(three_members().facts));
        node.feed(Event::Own(Arc::new(NodeReport::clone(&node.healthy))));
        node
    }
    /// Puts these nodes into maintenance.
    fn maintain(&mut self, nodes: &[u8]) {
        for node in nodes {
            self.set(*node, AdminState::Maintenance);
        }
    }
    /// Sets a node's administrative state.
    fn set(&mut self, node: u8, state: AdminState) -> Vec<Action> {
        self.applied(set_admin(AdminTarget::Node(n(node)), state, true))
    }
    /// Applies a command from the user alice.
    fn applied(&mut self, command: Command) -> Vec<Action> {
        let mut state = state_with(self.c.facts());
        state.apply(&command.stamp(Timestamp(2), "alice")).unwrap();
        self.feed(Event::Applied(state.facts))
    }
    fn feed(&mut self, event: Event) -> Vec<Action> {
        self.c.step(at(self.now), Timestamp(self.now), event)
    }
    fn wait(&mut self, ms: u64) -> Vec<Action> {
        self.now += ms;
        self.feed(Event::Tick)
    }
    fn news(role: RaftRole, term: u64, applied_term: u64) -> RaftStatus {
        RaftStatus {
            role,
            term,
            applied_term,
            leader: (role == RaftRole::Leader).then_some(n(1)),
            voters: vec![[n(1), n(2), n(3)].into()],
            ..RaftStatus::default()
        }
    }
    fn lead(&mut self, term: u64) -> Vec<Action> {
        self.feed(Event::Raft(Self::news(RaftRole::Leader, term, term)))
    }
    fn answer(&mut self, from: u8, lease: Lease) -> Vec<Action> {
        self.feed(Event::LeaseAnswered {
            from: n(from),
            lease,
            result: Ok(()),
            report: self.healthy.clone(),
        })
    }
    fn answer_all(&mut self, from: &[u8], lease: Lease) {
        for i in from {
            self.answer(*i, lease);
        }
    }
    /// Waits for the next `Lease`, which these nodes grant.
    fn renew(&mut self, from: &[u8]) -> Lease {
        let lease = sent(&self.wait(EVERY)).expect("a lease is due");
        self.answer_all(from, lease);
        lease
    }
    fn move_leader(&mut self, to: u8, reason: HandoverReason) -> Vec<Action> {
        let to = Some(n(to));
        self.feed(Event::MoveLeader { to, reason })
    }
    fn release_answered(&mut self, from: u8, release: Lease) -> Vec<Action> {
        let from = n(from);
        self.feed(Event::ReleaseAnswered { from, release })
    }
    fn out(&self) -> bool {
        self.c.has_lost_quorum(at(self.now))
    }
    fn holding() -> Self {
        Node::holding_under(FAILOVER_TIMEOUT)
    }
    fn holding_under(failover_timeout: Duration) -> Self {
        let mut node = Node::with_timeout(Role::Server, failover_timeout);
        let lease = sent(&node.lead(5)).unwrap();
        node.answer_all(&[1, 2], lease);
        assert!(node.c.holding().is_some());
        node
    }
}

fn sent(actions: &[Action]) -> Option<Lease> {
    actions.iter().find_map(|a| match a {
        Action::SendLease { lease, .. } => Some(*lease),
        _ => None,
    })
}
fn held(actions: &[Action]) -> Option<Instant> {
    actions.iter().find_map(|a| match a {
        Action::Hold { until, .. } => Some(*until),
        _ => None,
    })
}
fn dropped(actions: &[Action]) -> Option<DropReason> {
    actions.iter().find_map(|a| match a {
        Action::Drop { why, .. } => Some(*why),
        _ => None,
    })
}

fn drop_number(actions: &[Action]) -> u64 {
    actions
        .iter()
        .find_map(|a| match a {
            Action::Drop { number, .. } => Some(*number),
            _ => None,
        })
        .expect("dropped")
}
fn released(actions: &[Action]) -> Option<Lease> {
    actions.iter().find_map(|a| match a {
        Action::SendRelease { release, .. } => Some(*release),
        _ => None,
    })
}
fn transferred(actions: &[Action]) -> Option<NodeId> {
    actions.iter().find_map(|a| match a {
        Action::Transfer { to } => Some(*to),
        _ => None,
    })
}

#[test]
fn vip_needs_a_quorum_of_grants() {
    let mut node = Node::new(Role::Server);
    let lease = sent(&node.lead(5)).expect("a new leader asks at once");
    assert_eq!(
        held(&node.answer(1, lease)),
        None,
        "one of three is no quorum"
    );
    node.now = 30;
    assert_eq!(
        held(&node.answer(3, lease)),
        Some(lease.sent + LEASE),
        "counted from when it was sent"
    );
}

#[test]
fn vip_needs_an_applied_entry_of_the_term() {
    let mut node = Node::new(Role::Server);
    let lease = sent(&node.feed(Event::Raft(Node::news(RaftRole::Leader, 5, 4)))).unwrap();
    node.answer(1, lease);
    assert_eq!(held(&node.answer(2, lease)), None);
    let applied = node.feed(Event::Raft(Node::news(RaftRole::Leader, 5, 5)));
    assert!(held(&applied).is_some());
}

#[test]
fn grant_from_an_older_term_is_ignored() {
    let mut node = Node::holding();
    let old = sent(&node.wait(EVERY)).unwrap();
    let new = sent(&node.lead(7)).unwrap();
    assert_eq!(node.c.holding(), None);
    node.answer(2, old);
    node.answer(3, old);
    assert_eq!(node.c.holding(), None);
    node.answer(1, new);
    assert!(held(&node.answer(3, new)).is_some());
}

#[test]
fn vip_is_released_when_the_lease_expires() {
    let mut node = Node::holding();
    assert_eq!(dropped(&node.wait(239)), None);
    assert_eq!(dropped(&node.wait(1)), Some(DropReason::LeaseRanOut));
    assert_eq!(node.c.holding(), None);
}

#[test]
fn vip_is_released_when_another_node_leads() {
    let mut node = Node::holding();
    assert_eq!(
        dropped(&node.feed(Event::Raft(Node::news(RaftRole::Follower, 6, 5)))),
        Some(DropReason::NotLeader)
    );
}

#[test]
fn stalled_log_causes_a_handover() {
    let mut node = Node::holding();
    let mut news = Node::news(RaftRole::Leader, 5, 5);
    (news.last_log, news.committed) = (10, 9);
    node.feed(Event::Raft(news));
    let mut held_for = 0;
    while node.c.handing_over_to().is_none() {
        let Some(lease) = sent(&node.wait(EVERY)) else {
            break;
        };
        node.answer_all(&[1, 2], lease);
        held_for += EVERY;
        assert!(held_for < 60_000, "never gave up");
    }
    assert!(
        held_for >= 29_000,
        "a stall of seconds must not move the VIP: {held_for} ms"
    );
}

#[test]
fn abandoned_joint_membership_is_settled() {
    let completed =
        |actions: &[Action]| actions.contains(&Action::SettleMembership { forward: true });
    let mut node = Node::new(Role::Server);
    let joint = RaftStatus {
        voters: vec![[n(1), n(2), n(3)].into(), [n(1), n(2)].into()],
        ..Node::news(RaftRole::Leader, 5, 5)
    };
    assert!(!completed(&node.feed(Event::Raft(joint))));
    assert!(
        !completed(&node.wait(1999)),
        "it may be a change that is under way here"
    );
    assert!(completed(&node.wait(1)));
    assert!(
        !completed(&node.wait(1999)) && completed(&node.wait(1)),
        "again while it lasts"
    );
    let without_it = RaftStatus {
        voters: vec![[n(1), n(2), n(3)].into(), [n(2), n(3)].into()],
        ..Node::news(RaftRole::Leader, 5, 5)
    };
    node.feed(Event::Raft(without_it));
    assert!(
        node.wait(2000)
            .contains(&Action::SettleMembership { forward: false }),
        "the leader does not remove itself"
    );
    node.lead(5);
    assert!(
        !node
            .wait(5000)
            .iter()
            .any(|a| matches!(a, Action::SettleMembership { .. })),
        "it is done"
    );
}

#[test]
fn lease_ends_before_the_grant_with_margin_for_drift() {
    for timing in [Timing::Lan, Timing::Fast, Timing::Wan] {
        let settings = ControllerSettings::of(n(1), Role::Server, timing.failover_timeout());
        let (lease, failover_timeout) = (
            settings.lease.as_secs_f64(),
            settings.failover_timeout.as_secs_f64(),
        );
        let (rho, stop) = (0.01, 0.020);
        assert!(
            lease * (1.0 + rho) + stop <= failover_timeout * (1.0 - rho),
            "{timing:?}"
        );
        assert!(
            settings.lease_every * 4 < settings.lease,
            "several per lease: {timing:?}"
        );
    }
}

#[test]
fn no_wakeup_without_work() {
    let mut node = Node::holding();
    assert!(
        node.c.next_deadline(at(node.now)) <= at(node.now + EVERY),
        "the next lease"
    );
    node.move_leader(2, HandoverReason::Shutdown);
    node.wait(100);
    assert_eq!(
        node.c.next_deadline(at(node.now)),
        at(node.now + 250),
        "no lease is sent during a handover"
    );
}

#[test]
fn only_the_vip_owner_proposes_agent_versions() {
    let report = |version: &str| NodeReport {
        eligible: true,
        agent_version: version.into(),
        record_versions: crate::base::version::CURRENT,
        checks: crate::model::check::CheckKind::known_set(),
        ..NodeReport::default()
    };
    let answers = |node: &mut Node, lease| {
        node.feed(Event::LeaseAnswered {
            from: n(2),
            lease,
            result: Ok(()),
            report: report("2").into(),
        })
    };
    let described = |actions: &[Action]| {
        actions
            .iter()
            .any(|a| matches!(a, Action::Propose(Command::Describe { node, .. }) if *node == n(2)))
    };
    let mut node = Node::holding();
    let lease = sent(&node.wait(EVERY)).unwrap();
    assert!(described(&answers(&mut node, lease)));
    assert!(!described(&answers(&mut node, lease)), "once");

    let mut leader = Node::new(Role::Witness);
    let lease = sent(&leader.lead(5)).unwrap();
    leader.answer(1, lease);
    assert!(!described(&answers(&mut leader, lease)));
}

/// Makes the node the leader in `term`, with voters that all answer.
fn lead(node: &mut Node, term: u64, voters: &[u8]) {
    let news = RaftStatus {
        voters: vec![voters.iter().map(|i| n(*i)).collect()],
        ..Node::news(RaftRole::Leader, term, term)
    };
    let actions = node.feed(Event::Raft(news));
    let asked = sent(&actions).or_else(|| sent(&node.wait(EVERY)));
    let lease = asked.expect("a lease is requested");
    node.answer_all(voters, lease);
    assert!(node.c.holding().is_some(), "term {term}");
}

#[test]
fn first_owner_probes_for_a_conflict() {
    let mut node = Node::new(Role::Server);
    lead(&mut node, 5, &[1, 2, 3]);
    assert!(node.c.probes_for_conflict());
    node.applied(vip_owner(1, 1, ""));
    assert!(
        !node.c.probes_for_conflict(),
        "the other nodes' grants rule out a conflict"
    );
}

#[test]
fn sole_voter_probes_once_per_start() {
    let mut node = Node::new(Role::Server);
    node.applied(vip_owner(1, 1, ""));
    lead(&mut node, 5, &[1]);
    assert!(node.c.probes_for_conflict());
    // In the same run of the agent, no other node can have taken over unnoticed.
    node.wait(1000);
    assert!(node.c.holding().is_none());
    lead(&mut node, 6, &[1]);
    assert!(!node.c.probes_for_conflict());
}

/// Probing would interrupt the VIP whenever other nodes fail.
#[test]
fn owner_that_becomes_sole_voter_does_not_probe() {
    let mut node = Node::new(Role::Server);
    node.applied(vip_owner(1, 1, ""));
    lead(&mut node, 5, &[1, 2, 3]);
    lead(&mut node, 5, &[1]);
    assert!(!node.c.probes_for_conflict());
}

#[test]
fn tracks_when_the_quorum_was_lost() {
    let mut node = Node::new(Role::Server);
    node.wait(5000);
    assert_eq!((node.c.last_quorum_contact(), node.out()), (at(0), true));
    node.feed(Event::LeaseGranted { to: n(2) });
    node.wait(600);
    assert_eq!(
        (node.c.last_quorum_contact(), node.out()),
        (at(5000), false)
    );
    node.wait(1);
    assert!(node.out(), "a follower that hears no leader");

    let lease = sent(&node.lead(5)).unwrap();
    node.answer_all(&[1, 2], lease);
    let led = node.now;
    assert_eq!((node.c.last_quorum_contact(), node.out()), (at(led), false));
    node.wait(EVERY);
    node.wait(800);
    assert!(node.out(), "a leader without replies");
}

/// Lease renewal is most of an idle cluster's work. A lost message is repeated within half a lease.
#[test]
fn lease_is_repeated_sooner_while_a_reply_is_missing() {
    let mut node = Node::holding();
    node.renew(&[1, 2]);
    assert!(sent(&node.wait(47)).is_none());
    let second = sent(&node.wait(1)).expect("node 3 has not answered");
    node.answer_all(&[1, 2, 3], second);
    assert!(sent(&node.wait(EVERY - 1)).is_none(), "all voters replied");
    assert!(sent(&node.wait(1)).is_some());
}

/// This is a leader's most frequent event, so it must be the cheapest.
#[test]
fn routine_renewal_extends_the_lease_and_detects_unreachable_nodes() {
    let mut node = Node::holding();
    let first = node.renew(&[1, 2, 3]);
    while node.c.unreachable.is_empty() {
        let Some(lease) = sent(&node.wait(1)) else {
            continue;
        };
        assert!(node.c.unreachable.is_empty(), "time alone does not show it");
        assert_eq!(node.answer(1, lease), []);
        let lengthened = Action::Hold {
            epoch: Epoch(5),
            until: lease.sent + LEASE,
        };
        assert_eq!(node.answer(2, lease), [lengthened]);
        assert!(lease.sent < first.sent + FAILOVER_TIMEOUT * 2, "found late");
    }
    assert_eq!(node.c.unreachable, BTreeSet::from([n(3)]));
}

const PAUSE: Action = Action::PauseReplication(Some(5));
const RESUME: Action = Action::PauseReplication(None);

/// Runs rounds of 50 ms. Node 2 replies in the rounds that `replies` selects.
fn rounds(node: &mut Node, count: u32, replies: impl Fn(u32) -> bool) -> Vec<Action> {
    let mut seen = Vec::new();
    for round in 0..count {
        let mut actions = node.wait(50);
        while let Some(action) = actions.pop() {
            if let Action::SendLease { lease, .. } = action {
                actions.extend(node.answer(1, lease));
            }
            let reply = match action {
                Action::SendLease { lease, .. } => Some((lease, Ok(()))),
                Action::Ping { ping, .. } => Some((ping, Err(LeaseRefusal::LaterTerm(5)))),
                _ => None,
            };
            if let Some((lease, result)) = reply.filter(|_| replies(round)) {
                let (from, report) = (n(2), node.healthy.clone());
                actions.extend(node.feed(Event::LeaseAnswered {
                    from,
                    lease,
                    result,
                    report,
                }));
            }
            seen.push(action);
        }
    }
    seen
}

/// A new leader whose first entry is not committed yet.
fn elected() -> Node {
    let mut node = Node::new(Role::Server);
    node.feed(Event::Raft(Node::news(RaftRole::Leader, 5, 4)));
    node
}

#[test]
fn a_leader_on_a_lossy_link_pauses_for_an_election() {
    let mut node = elected();
    let lossy = |round| round % 3 == 1;
    assert!(!rounds(&mut node, 19, lossy).contains(&PAUSE));
    let paused = rounds(&mut node, 26, lossy);
    assert!(paused.contains(&PAUSE) && !paused.contains(&RESUME));
    assert_eq!(sent(&paused), None);
    let resumed = rounds(&mut node, 1, lossy);
    assert!(resumed.contains(&RESUME) && sent(&resumed).is_some());
}

#[test]
fn a_returning_voter_ends_the_pause_early() {
    let mut node = Node::holding();
    assert!(rounds(&mut node, 26, |_| false).contains(&PAUSE));
    assert!(rounds(&mut node, 4, |_| true).contains(&RESUME));
    assert!(node.c.holding().is_some());
}

#[test]
fn a_slow_commit_over_a_stable_link_causes_no_pause() {
    assert!(!rounds(&mut elected(), 100, |_| true).contains(&PAUSE));
}

#[test]
fn a_leader_that_every_quorum_needs_does_not_pause() {
    let mut node = Node::new(Role::Server);
    node.feed(Event::Raft(RaftStatus {
        voters: vec![[n(1), n(2)].into()],
        ..Node::news(RaftRole::Leader, 5, 5)
    }));
    assert!(!rounds(&mut node, 100, |_| false).contains(&PAUSE));
}

#[test]
fn packet_loss_of_the_owner_is_found_and_moves_nothing() {
    let mut node = Node::holding_under(Timing::Wan.failover_timeout());
    for round in 0..150 {
        let lease = sent(&node.wait(320)).expect("a lease is due");
        node.answer(1, lease);
        if round % 3 == 2 {
            node.wait(205);
        }
        node.answer_all(&[2, 3], lease);
        assert!(node.c.holding().is_some());
    }
    assert!(node.c.link_losses().blames(n(1), n(1)));
}
