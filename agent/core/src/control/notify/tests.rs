//! Tests of notification scheduling, with a shared log and a simulated clock.

mod alerts;
mod periodic;
mod problems;

use super::*;
use crate::model::{ClusterConfig, Destination, EventFilter, Rate, TimeWindow, Transport};
use crate::state::ClusterState;
use crate::state::command::Command;
use crate::testing::{config, configure, member, new_cluster, node};

const HOUR: u64 = 3600;
/// Midnight in UTC, in seconds.
const DAY: u64 = 20_000 * 86_400;

struct World {
    state: ClusterState,
    nodes: [Notifier; 2],
    leader: usize,
    /// The number of periodic tests that have begun.
    tests: usize,
    lost: BTreeSet<NodeId>,
    /// Seconds since the test began.
    now: u64,
}

fn mail(name: &str) -> NotifyChannel {
    NotifyChannel {
        name: name.into(),
        to: Destination::Mail {
            to: vec!["ops@example.org".into()],
            from: "ha@example.org".into(),
            mailer: "mail:25".into(),
            user: None,
        },
        wants: EventFilter::From(Severity::Notice),
        at_most: None,
        hours: None,
        secret: None,
        options: Default::default(),
    }
}

fn per_hour(count: u32) -> NotifyChannel {
    let per = Duration::from_secs(HOUR);
    NotifyChannel {
        at_most: Some(Rate { count, per }),
        ..mail("a")
    }
}

impl World {
    fn new(notifies: Vec<NotifyChannel>) -> World {
        let mut world = World {
            state: new_cluster(),
            nodes: [Notifier::default(), Notifier::default()],
            leader: 0,
            tests: 0,
            lost: BTreeSet::new(),
            now: DAY,
        };
        world.apply(Command::AddMember(member(0)));
        world.apply(Command::AddMember(member(1)));
        world.apply(configure(with(notifies)));
        world
    }

    fn apply(&mut self, command: Command) -> bool {
        self.state
            .apply(&command.stamp(Timestamp(self.now * 1000), ""))
            .is_ok()
    }

    fn note(&mut self, kind: &str) {
        let (kind, text) = (kind.to_owned(), format!("at {}", self.now));
        assert!(self.apply(Command::Note { kind, text }));
    }

    /// Logs one event and waits until its message is due. Returns the first node's deliveries.
    fn first_attempts(&mut self) -> Vec<DeliveryAttempt> {
        self.note("x");
        self.now += 5;
        self.turn(0)
    }

    fn with<T>(&mut self, n: usize, f: impl FnOnce(&mut Notifier, &NotifyContext<'_>) -> T) -> T {
        let facts = self.state.facts.clone();
        let (now, leads) = (self.now, self.leader == n);
        // Two hours ahead of UTC.
        let minute = move |_: &str| u16::try_from((now / 60 + 120) % 1440).ok();
        let moment = NotifyContext {
            now: Duration::from_secs(now - DAY + 1000).into(),
            wall: Timestamp(now * 1000),
            me: node(n as u8),
            leads,
            facts: &facts,
            faults: &facts.faults,
            lost: &self.lost,
            awaits_condition: false,
            minute: &minute,
        };
        f(&mut self.nodes[n], &moment)
    }

    /// Performs a node's actions, except for deliveries, which it returns.
    fn turn(&mut self, n: usize) -> Vec<DeliveryAttempt> {
        let mut attempts = Vec::new();
        for _ in 0..10 {
            let steps = self.with(n, |notifying, m| notifying.step(m));
            if steps.is_empty() {
                return attempts;
            }
            let reports = steps
                .iter()
                .any(|s| matches!(s, NotifyAction::Report { .. }));
            for step in steps {
                match step {
                    NotifyAction::Propose(step) => drop(self.apply(Command::Notify(step))),
                    NotifyAction::Test(_) => self.tests += 1,
                    NotifyAction::Send(attempt) => attempts.push(attempt),
                    NotifyAction::Report {
                        key,
                        up_to,
                        delivered,
                    } => {
                        let leader = self.leader;
                        self.with(leader, |t, m| {
                            t.on_peer_result(key, up_to, delivered, m.now)
                        });
                    }
                }
            }
            if reports {
                // The report is repeated until the leader has committed it.
                return attempts;
            }
        }
        panic!("the notifier does not settle");
    }

    fn end(&mut self, n: usize, attempt: &DeliveryAttempt, outcome: Result<(), &str>) {
        let failure = |why: &str| Failure {
            kind: FailureKind::Temporary { retry_after: None },
            why: why.to_owned(),
        };
        let receipt = Receipt {
            audit_head: attempt.audit_head,
            ..Receipt::default()
        };
        let outcome = outcome.map(|()| receipt).map_err(failure);
        self.with(n, |t, m| t.ended(attempt, outcome, m));
    }

    /// Runs for some seconds with successful deliveries. Returns the number of events in each
    /// message.
    fn sent_within(&mut self, seconds: u64) -> Vec<(u64, usize)> {
        let mut delivered = Vec::new();
        for _ in 0..seconds {
            loop {
                let attempts = self.turn(self.leader);
                if attempts.is_empty() {
                    break;
                }
                for attempt in attempts {
                    delivered.push((self.now, attempt.events.len()));
                    self.end(self.leader, &attempt, Ok(()));
                }
            }
            self.now += 1;
        }
        delivered
    }
}

impl Notifier {
    fn warnings(&self) -> Vec<String> {
        self.conditions().into_iter().map(|c| c.text).collect()
    }
}

fn with(notifies: Vec<NotifyChannel>) -> ClusterConfig {
    ClusterConfig {
        notifies,
        ..config(Vec::new())
    }
}

fn urgent(attempts: &[DeliveryAttempt]) -> Vec<bool> {
    let lanes = attempts.iter().map(|a| a.key.1 == Lane::Urgent);
    lanes.collect()
}

#[test]
fn related_events_are_sent_once_in_one_message() {
    let mut world = World::new(vec![mail("a"), mail("b")]);
    assert_eq!(world.sent_within(60), [], "no earlier events");
    world.note("x");
    world.now += 1;
    world.note("y");
    let delivered = world.sent_within(60);
    let at = DAY + 63;
    assert_eq!(delivered, [(at, 2), (at, 2)], "one for each");
    // A steady stream of events does not delay the message forever.
    for _ in 0..30 {
        world.note("z");
        world.sent_within(1);
    }
    let lane = ("a".to_owned(), Lane::Usual);
    assert!(world.state.facts.delivery_cursors[&lane].up_to > 20);
}

#[test]
fn former_leader_finishes_its_message_without_a_duplicate() {
    let mut world = World::new(vec![mail("a")]);
    let attempts = world.first_attempts();
    assert_eq!(attempts.len(), 1);
    world.leader = 1;
    for _ in 0..10 {
        world.now += 1;
        assert_eq!(world.turn(1), [], "another node is sending it");
        assert_eq!(world.turn(0), []);
    }
    world.end(0, &attempts[0], Ok(()));
    assert_eq!(world.turn(0), []);
    assert_eq!(world.sent_within(60), []);
    world.note("y");
    assert_eq!(world.sent_within(60).len(), 1, "by the other from now on");
}

#[test]
fn new_leader_retries_a_failed_message_immediately() {
    let mut world = World::new(vec![mail("a")]);
    let attempts = world.first_attempts();
    world.leader = 1;
    assert_eq!(world.turn(1), []);
    world.end(0, &attempts[0], Err("refused"));
    assert_eq!(world.turn(0), []);
    let again = world.turn(1);
    assert_eq!(again.len(), 1);
    assert_eq!(again[0], attempts[0], "the same message");
}

/// The outcome is unknown, so delivery is at least once.
#[test]
fn message_claimed_by_a_failed_node_is_resent() {
    let mut world = World::new(vec![mail("a")]);
    let attempts = world.first_attempts();
    world.leader = 1;
    world.note("y");
    let began = world.now;
    let again = loop {
        let found = world.turn(1);
        if !found.is_empty() {
            break found;
        }
        world.now += 1;
    };
    assert_eq!(world.now - began, CLAIM_TIMEOUT.as_secs());
    assert_eq!(again[0], attempts[0], "with nothing new in it");
    world.end(1, &again[0], Ok(()));
    assert_eq!(world.sent_within(60).len(), 1, "what came later");
    // A restarted agent has forgotten its attempt.
    world.note("z");
    world.now += 5;
    let before = world.turn(1);
    world.nodes[1] = Notifier::default();
    assert_eq!(world.turn(1), before);
}

#[test]
fn rate_limit_combines_messages_per_lane() {
    let mut world = World::new(vec![per_hour(3)]);
    let mut delivered = Vec::new();
    for _ in 0..60 {
        world.note("x");
        delivered.extend(world.sent_within(60));
    }
    let first = delivered[0].0;
    assert_eq!(
        delivered.iter().map(|(_, n)| *n).collect::<Vec<_>>(),
        [1, 1, 1]
    );
    world.note("claim");
    assert_eq!(
        world.sent_within(1).len(),
        1,
        "an IP address conflict is urgent"
    );
    let rest = world.sent_within(HOUR);
    assert_eq!(rest, [(first + HOUR, 57)]);
}

#[test]
fn the_last_allowed_message_announces_the_rate_limit() {
    let mut world = World::new(vec![per_hour(1)]);
    let attempts = world.first_attempts();
    let until = Timestamp((world.now + HOUR) * 1000);
    assert_eq!(attempts[0].silent_until, Some(until));
}

#[test]
fn non_urgent_events_wait_for_the_time_window() {
    let mut world = World::new(vec![NotifyChannel {
        hours: Some(TimeWindow {
            from: 7 * 60,
            to: 18 * 60,
            zone: "two hours ahead".into(),
        }),
        ..mail("a")
    }]);
    for day in 0..3 {
        let midnight = DAY + day * 24 * HOUR;
        world.now = midnight + HOUR;
        world.note("x");
        world.note("claim");
        let found = world.turn(0);
        assert_eq!(urgent(&found), [true]);
        world.end(0, &found[0], Ok(()));
        world.note("y");
        assert_eq!(world.sent_within(8 * HOUR), [(midnight + 5 * HOUR, 2)]);
    }
}

#[test]
fn failing_channel_backs_off_without_blocking_others() {
    let mut world = World::new(vec![mail("a"), mail("b")]);
    world.note("x");
    let mut tries = Vec::new();
    let mut heard = 0;
    for _ in 0..HOUR {
        for attempt in world.turn(0) {
            if attempt.key.0 == "a" {
                tries.push(world.now);
                world.end(0, &attempt, Err("connection refused"));
            } else {
                heard += 1;
                world.end(0, &attempt, Ok(()));
            }
        }
        world.now += 1;
    }
    assert_eq!(heard, 1);
    let pauses: Vec<u64> = tries.windows(2).map(|t| t[1] - t[0]).collect();
    assert_eq!(pauses[..5], [1, 2, 4, 8, 16]);
    assert_eq!(pauses.last(), Some(&300));
    let warnings = world.nodes[0].warnings();
    assert!(warnings.len() == 1 && warnings[0].contains("connection refused"));
    // A new configuration ends the backoff.
    assert!(world.apply(configure(with(vec![mail("a")]))));
    assert_eq!(world.turn(0).len(), 1);
}

#[test]
fn syslog_gets_every_event_in_order() {
    let syslog = Destination::Syslog {
        over: Transport::Tls,
        at: "log:6514".into(),
    };
    let mut world = World::new(vec![NotifyChannel {
        to: syslog,
        wants: EventFilter::Events(vec!["audit".into()]),
        ..mail("a")
    }]);
    for _ in 0..150 {
        world.note("x");
        world.note("claim");
        world.note("dns");
    }
    let mut seen = Vec::new();
    for _ in 0..5 {
        for attempt in world.turn(0) {
            let lines = attempt.audit_head.lines + attempt.events.len() as u64;
            let audit_head = AuditHead {
                lines,
                ..attempt.audit_head
            };
            seen.extend(attempt.events.iter().map(|e| e.event.seq));
            let refused = None;
            world.with(0, |t, m| {
                let receipt = Receipt {
                    audit_head,
                    refused,
                    deferred: Vec::new(),
                };
                t.ended(&attempt, Ok(receipt), m)
            });
        }
    }
    assert!(seen.is_sorted() && seen.len() == 300, "{}", seen.len());
    let lane = ("a".to_owned(), Lane::Usual);
    assert_eq!(
        world.state.facts.delivery_cursors[&lane].audit_head.lines,
        300
    );
}

#[test]
fn evicted_events_are_reported() {
    let mut world = World::new(vec![mail("a")]);
    let attempt = world.first_attempts().remove(0);
    world.end(0, &attempt, Err("refused"));
    for _ in 0..crate::state::events::EVENTS_MAX + 100 {
        world.note("y");
    }
    world.now += 10;
    let again = world.turn(0).remove(0);
    assert!(again.events.is_empty() && again.forgotten > 0);
    world.end(0, &again, Ok(()));
    let rest = world.turn(0).remove(0);
    assert_eq!(rest.events.len(), crate::state::events::EVENTS_MAX);
    assert!(rest.forgotten >= 99, "{}", rest.forgotten);
}
