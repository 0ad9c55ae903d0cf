//! Tests of the messages that people get for each problem.

use super::*;
use crate::control::conditions::{Tracker, Viewpoint};
use crate::control::drill::lock_owner;
use crate::control::problem::{Card, ProblemId, Symptom};
use crate::model::OnQuorumLoss;
use crate::state::events::condition::ConditionNote;
use crate::testing::vip_owner;
use ConditionKind::{BackendDown, Connectivity, NodeDown, QuorumLost, ServerDown};
use Severity::{Critical, Warning};
use std::sync::Arc;

type Fault = (ConditionKind, &'static str, Severity);

const NODE: Fault = (NodeDown, "node-0", Warning);
const SERVER: Fault = (ServerDown, "b/s", Warning);
const SECOND: Fault = (ServerDown, "c/s", Warning);
const PATH: Fault = (Connectivity, "path", Warning);
const OUTAGE: Fault = (BackendDown, "b", Critical);
const QUORUM: Fault = (QuorumLost, "node-0", Critical);
const NOTHING: [&str; 0] = [];

/// A cluster whose faults are all one problem, which is named after the first.
struct Mailbox {
    world: World,
    faults: Vec<Fault>,
}

fn note((kind, subject, severity): Fault, has_ended: bool) -> TypedEvent {
    let text = "event";
    ConditionNote {
        kind,
        subject,
        severity,
        has_ended,
        text,
    }
    .to_event()
}

impl Mailbox {
    fn new(channel: NotifyChannel) -> Mailbox {
        let wants = EventFilter::From(Warning);
        let world = World::new(vec![NotifyChannel { wants, ..channel }]);
        Mailbox {
            world,
            faults: Vec::new(),
        }
    }

    /// Logs the changes that lead to `faults`, and returns the messages of the next `seconds`.
    fn change(&mut self, faults: &[Fault], seconds: u64) -> Vec<String> {
        let before = std::mem::replace(&mut self.faults, faults.to_vec());
        for new in faults.iter().rev().filter(|f| !before.contains(f)) {
            self.world.apply(Command::Record(note(*new, false)));
        }
        for old in before.iter().filter(|f| !faults.contains(f)) {
            self.world.apply(Command::Record(note(*old, true)));
        }
        self.read(self.world.leader, seconds)
    }

    fn problem(&self) -> Option<Problem> {
        let symptom = |&(kind, subject, severity): &Fault| Symptom {
            id: ProblemId::new(kind, subject),
            severity,
            text: String::new(),
            since: None,
        };
        let id = symptom(self.faults.first()?).id;
        Some(Problem {
            card: Card {
                what: id.subject.clone(),
                ..Card::default()
            },
            severity: self.faults.iter().map(|fault| fault.2).max()?,
            symptoms: self.faults.iter().map(symptom).collect(),
            id,
        })
    }

    fn read(&mut self, sender: usize, seconds: u64) -> Vec<String> {
        let problems = Vec::from_iter(self.problem());
        let mut messages = Vec::new();
        for _ in 0..seconds {
            for mut attempt in self.world.turn(sender) {
                self.world
                    .with(sender, |n, m| n.brief(&mut attempt, Some(&problems), m));
                self.world.end(sender, &attempt, Ok(()));
                if !attempt.is_silent() {
                    messages.push(summary(&attempt.briefing.unwrap()));
                }
            }
            self.world.now += 1;
        }
        messages
    }

    /// Queues an alert on the leader that bypasses the log.
    fn raise(&mut self, fault: Fault, has_ended: bool) {
        self.world
            .with(0, |n, m| n.send_directly(note(fault, has_ended), m));
    }

    /// The leader has reported its loss of quorum a minute ago.
    fn without_quorum() -> Mailbox {
        let mut mailbox = Mailbox::new(mail("a"));
        mailbox.raise(QUORUM, false);
        assert_eq!(mailbox.read(0, 60), ["crit event"]);
        mailbox
    }

    /// Logs the verdict of the checks on `SERVER`.
    fn fail_checks(&mut self) {
        let verdict = EventKind::ServerWentDown {
            server: "b/s".to_owned(),
            why: "L4CON".into(),
        };
        let at = Timestamp(self.world.now * 1000);
        let facts = Arc::make_mut(&mut self.world.state.facts);
        Arc::make_mut(&mut facts.events).add(at, verdict, "");
    }

    fn change_leader(&mut self) {
        self.world.nodes = Default::default();
        self.world.leader = 1 - self.world.leader;
    }
}

fn summary(briefing: &Briefing) -> String {
    let news = briefing.news.iter().map(|news| match news {
        News::Began { problem, severity } => format!("{} {}", severity.word(), problem.card.what),
        News::Ended { headline, .. } => {
            format!("ended {}", headline.as_deref().unwrap_or("outage"))
        }
        News::Failover { owner, .. } => format!("moved to {owner}"),
        News::Drill(_) => "drill".to_owned(),
        News::Event(_) => "other".to_owned(),
    });
    let remaining = briefing.remaining.iter();
    let remaining = remaining.map(|p| format!("still {} {}", p.severity.word(), p.card.what));
    Vec::from_iter(news.chain(remaining)).join(", ")
}

#[test]
fn a_problem_has_one_beginning_and_one_end_under_any_leader() {
    // The silent steps do not count for the limit.
    let mut mailbox = Mailbox::new(per_hour(2));
    assert_eq!(mailbox.change(&[SERVER], 5), ["warning b/s"]);
    for faults in [
        &[SERVER, SECOND][..],
        &[SERVER, SECOND, PATH],
        &[SECOND, PATH],
    ] {
        mailbox.change_leader();
        assert_eq!(mailbox.change(faults, 100), NOTHING);
    }
    assert_eq!(mailbox.change(&[], 100), ["ended b/s"]);
}

#[test]
fn an_outage_that_ends_before_its_mail_is_resolved_in_one_message() {
    let mut mailbox = Mailbox::new(mail("a"));
    mailbox.change(&[OUTAGE, SERVER], 0);
    let messages = mailbox.change(&[], 100);
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].starts_with("ended"), "{messages:?}");
}

#[test]
fn a_stopped_service_is_reported_as_such_although_a_path_fails_first() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[PATH], 8), NOTHING);
    assert_eq!(mailbox.change(&[SERVER, PATH], 5), ["warning b/s"]);
    assert_eq!(mailbox.change(&[], 100), ["ended b/s"]);

    // With slow health checks, the first message cannot wait for them.
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[PATH], 30), ["warning path"]);
    let second_path = (Connectivity, "second", Warning);
    let faults = [SERVER, PATH, second_path];
    assert_eq!(mailbox.change(&faults, 5), ["warning b/s"]);
    assert_eq!(mailbox.change(&[], 100), ["ended b/s"]);
}

#[test]
fn a_problem_that_gets_worse_is_sent_again() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[SERVER], 100), ["warning b/s"]);
    assert_eq!(mailbox.change(&[SERVER, SECOND], 5), ["warning b/s"]);
    assert_eq!(
        mailbox.change(&[NODE, SERVER, SECOND], 5),
        ["warning node-0"]
    );
    assert_eq!(
        mailbox.change(&[NODE, OUTAGE, SERVER, SECOND], 1),
        ["crit node-0"]
    );
    // The verdict repeats the beginning of an outage that the connections have shown.
    assert_eq!(mailbox.read(0, 100), NOTHING);
    mailbox.world.apply(Command::Record(note(OUTAGE, false)));
    assert_eq!(mailbox.read(0, 5), NOTHING);
    assert_eq!(mailbox.change(&[OUTAGE, SERVER], 10), NOTHING);
    assert_eq!(mailbox.change(&[], 100), ["ended node-0"]);
}

#[test]
fn an_end_names_what_is_left_of_the_problem() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[NODE, OUTAGE, SERVER], 60), ["crit node-0"]);
    assert_eq!(
        mailbox.change(&[OUTAGE, SERVER], 60),
        ["ended node-0, still crit b"]
    );
    assert_eq!(
        mailbox.change(&[SERVER], 60),
        ["ended b, still warning b/s"]
    );
    assert_eq!(mailbox.change(&[], 60), ["ended b/s"]);
}

#[test]
fn an_outdated_record_does_not_silence_a_relapse() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[OUTAGE], 5), ["crit b"]);
    // The leader fails before it has recorded its message.
    assert_eq!(mailbox.change(&[], 1), ["ended b"]);
    mailbox.change_leader();
    mailbox.world.lost.insert(node(0));
    assert_eq!(mailbox.change(&[OUTAGE], 2), ["crit b"]);
}

#[test]
fn a_slow_warning_erases_no_outage_and_a_second_outage_is_sent() {
    let mut mailbox = Mailbox::new(mail("a"));
    mailbox.change(&[SERVER], 2);
    let mut slow = mailbox.world.turn(0).remove(0);
    mailbox.world.with(0, |n, m| n.brief(&mut slow, None, m));
    assert_eq!(mailbox.change(&[OUTAGE, SERVER], 2), ["crit b"]);
    mailbox.world.end(0, &slow, Ok(()));
    mailbox.world.apply(Command::Record(note(OUTAGE, false)));
    assert_eq!(mailbox.read(0, 5), NOTHING);
    let second = (BackendDown, "c", Critical);
    assert_eq!(mailbox.change(&[OUTAGE, second, SERVER], 1), ["crit b"]);
}

#[test]
fn a_follower_that_regains_quorum_names_a_logged_outage() {
    let mut world = Mailbox::new(mail("a")).world;
    world.apply(Command::Record(note(OUTAGE, false)));
    let restored = note((QuorumLost, "node-1", Critical), true);
    world.with(1, |n, m| n.send_directly(restored, m));
    let mut attempt = world.turn(1).remove(0);
    world.with(1, |n, m| n.brief(&mut attempt, None, m));
    assert_eq!(
        summary(&attempt.briefing.unwrap()),
        "ended node-1 had no quorum, still crit event"
    );
}

#[test]
fn a_server_that_fails_during_its_warm_up_is_sent_again() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[SERVER, PATH], 5), ["warning b/s"]);
    mailbox.fail_checks();
    assert_eq!(mailbox.read(0, 5), ["warning b/s"]);
}

#[test]
fn the_warm_up_after_an_outage_sends_no_second_end() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[OUTAGE, SERVER], 60), ["crit b"]);
    mailbox.faults = vec![(ServerDown, "b/s", Severity::Notice)];
    mailbox.world.apply(Command::Record(note(OUTAGE, true)));
    assert_eq!(mailbox.read(0, 120), ["ended b"]);
    mailbox.faults = vec![SERVER];
    assert_eq!(mailbox.change(&[], 60), NOTHING);
    assert_eq!(mailbox.change(&[SERVER], 5), ["warning b/s"]);
}

#[test]
fn the_morning_does_not_repeat_an_outage_of_the_night() {
    let hours = TimeWindow {
        from: 130,
        to: 600,
        zone: "two hours ahead".into(),
    };
    let mut mailbox = Mailbox::new(NotifyChannel {
        hours: Some(hours),
        ..mail("a")
    });
    assert_eq!(mailbox.change(&[SERVER], 60), NOTHING);
    assert_eq!(mailbox.change(&[OUTAGE, SERVER], 60), ["crit b"]);
    assert_eq!(mailbox.change(&[], 60), ["ended b"]);
    mailbox.world.note("dns");
    assert_eq!(mailbox.read(0, 600), ["other"]);
}

#[test]
fn a_failover_waits_for_its_cause_but_an_outage_does_not_wait() {
    let mut mailbox = Mailbox::new(mail("a"));
    mailbox.world.apply(vip_owner(0, 1, "elected"));
    assert_eq!(mailbox.read(0, 100), ["moved to node-0"]);
    mailbox.world.apply(vip_owner(1, 2, "elected"));
    assert_eq!(mailbox.read(0, 8), NOTHING);
    assert_eq!(
        mailbox.change(&[NODE], 20),
        ["warning node-0, moved to node-1"]
    );
    assert_eq!(mailbox.change(&[NODE, SERVER], 60), NOTHING);
    assert_eq!(mailbox.change(&[], 60), ["ended node-0"]);
    mailbox.world.apply(vip_owner(0, 3, "elected"));
    assert_eq!(mailbox.change(&[OUTAGE], 1), ["moved to node-0, crit b"]);
}

#[test]
fn a_drill_is_one_message_and_hides_no_outage() {
    for failovers in [0, 3] {
        let mut mailbox = Mailbox::new(mail("a"));
        let owner = lock_owner("1", "node-0");
        mailbox.world.apply(Command::Lock {
            owner: owner.clone(),
            purpose: "a drill".to_owned(),
            expires: Timestamp((DAY + 200) * 1000),
        });
        let step = "a step".to_owned();
        mailbox
            .world
            .apply(Command::Record(TypedEvent::Drill { step }));
        assert_eq!(mailbox.change(&[OUTAGE], 1), ["crit b"]);
        assert_eq!(mailbox.change(&[], 5), ["ended b"]);
        for epoch in 1..=failovers {
            mailbox
                .world
                .apply(vip_owner(epoch % 2, epoch.into(), "elected"));
            mailbox.change_leader();
            assert_eq!(mailbox.change(&[NODE], 15), NOTHING);
            assert_eq!(mailbox.change(&[], 15), NOTHING);
        }
        mailbox.world.apply(Command::Unlock { owner });
        assert_eq!(mailbox.change(&[], 60), ["drill"]);
    }
}

#[test]
fn a_survivor_reports_an_outage_beside_its_loss_of_quorum() {
    let mut mailbox = Mailbox::new(mail("a"));
    let mut send = |faults: &[Fault], alert: TypedEvent| {
        mailbox.faults = faults.to_vec();
        mailbox.world.with(1, |n, m| n.send_directly(alert, m));
        mailbox.read(1, 1)
    };
    let serves = (QuorumLost, "node-1", Warning);
    let lost = (QuorumLost, "node-1", Critical);
    assert_eq!(send(&[serves], note(lost, false)), ["crit node-1"]);
    assert_eq!(
        send(&[serves, OUTAGE], note(OUTAGE, false)),
        ["crit node-1"]
    );
    assert_eq!(
        send(&[serves], note(OUTAGE, true)),
        ["ended outage, still warning node-1"]
    );
    assert_eq!(send(&[lost], note(lost, false)), ["crit node-1"]);
    assert_eq!(send(&[], note(lost, true)), ["ended node-1"]);
}

#[test]
fn the_move_that_ends_a_loss_of_quorum_has_no_message_of_its_own() {
    let mut mailbox = Mailbox::without_quorum();
    mailbox.world.apply(vip_owner(0, 1, "elected"));
    assert_eq!(mailbox.read(0, 2), NOTHING);
    mailbox.raise(QUORUM, true);
    assert_eq!(mailbox.read(0, 100), ["ended event"]);
    mailbox.world.apply(vip_owner(1, 2, "elected"));
    assert_eq!(mailbox.read(0, 20), ["moved to node-1"]);
}

#[test]
fn the_return_of_quorum_repeats_no_outage_but_reports_a_relapse() {
    let mut mailbox = Mailbox::without_quorum();
    mailbox.raise(OUTAGE, false);
    assert_eq!(mailbox.read(0, 60).len(), 1);
    mailbox.world.apply(vip_owner(0, 1, "elected"));
    assert_eq!(mailbox.change(&[OUTAGE], 2), NOTHING);
    mailbox.raise(QUORUM, true);
    assert_eq!(mailbox.read(0, 1), ["ended event, still crit b"]);
    assert_eq!(mailbox.change(&[], 2), ["ended b"]);
    assert_eq!(mailbox.change(&[OUTAGE], 1), ["crit b"]);

    let mut unreported = Mailbox::without_quorum();
    assert_eq!(unreported.change(&[OUTAGE], 1), ["crit b"]);
}

#[test]
fn the_return_of_quorum_repeats_neither_the_failure_of_a_server_nor_its_end() {
    let mut mailbox = Mailbox::without_quorum();
    mailbox.faults = vec![SERVER];
    mailbox.raise(SERVER, false);
    assert_eq!(mailbox.read(0, 60).len(), 1);
    mailbox.fail_checks();
    mailbox.raise(QUORUM, true);
    assert_eq!(mailbox.read(0, 60), ["ended event, still warning b/s"]);
    assert_eq!(mailbox.change(&[], 2), NOTHING);
    mailbox.raise(SERVER, true);
    assert_eq!(mailbox.read(0, 60), ["ended b/s"]);
}

#[test]
fn an_end_has_the_dates_of_the_record() {
    let mut mailbox = Mailbox::new(mail("a"));
    let start = Timestamp((mailbox.world.now - 12) * 1000);
    mailbox.world.apply(Command::Record(note(NODE, false)));
    mailbox.world.now += 20;
    let end = Timestamp((mailbox.world.now - 3) * 1000);
    let fault = crate::state::faults::Fault {
        kind: NodeDown,
        subject: NODE.1.to_owned(),
        severity: Warning,
        machine: NODE.1.to_owned(),
        backend: String::new(),
        start,
        end: Some(end),
        is_planned: false,
        is_drill: false,
        cause: String::new(),
        devices: None,
        jobs_cut: 0,
    };
    mailbox.world.apply(Command::RecordFaults(vec![fault]));
    mailbox.world.apply(Command::Record(note(NODE, true)));
    let mut attempt = loop {
        mailbox.world.now += 1;
        if let Some(attempt) = mailbox.world.turn(0).pop() {
            break attempt;
        }
    };
    mailbox
        .world
        .with(0, |n, m| n.brief(&mut attempt, Some(&[]), m));
    let [News::Ended { since, until, .. }] = attempt.briefing.unwrap().news[..] else {
        panic!("the message is no single end");
    };
    assert_eq!((since, until), (Some(start), end));
}

#[test]
fn a_former_survivor_reports_only_the_servers_that_stay_down() {
    let after_checks = |severity| {
        let mut mailbox = Mailbox::without_quorum();
        assert!(mailbox.world.apply(configure(ClusterConfig {
            on_quorum_loss: OnQuorumLoss::Serve,
            ..with(mailbox.world.state.facts.config.notifies.clone())
        })));
        mailbox.faults = vec![SERVER];
        mailbox.fail_checks();
        mailbox.raise(QUORUM, true);
        assert_eq!(mailbox.read(0, 10), NOTHING);
        mailbox.faults = vec![(ServerDown, "b/s", severity)];
        let first = mailbox.read(0, 120);
        mailbox.faults = vec![SERVER];
        [first, mailbox.change(&[], 60)].concat()
    };
    assert_eq!(after_checks(Severity::Notice), ["ended event"]);
    assert_eq!(
        after_checks(Warning),
        ["ended event, still warning b/s", "warning b/s", "ended b/s"]
    );
}

#[test]
fn the_return_of_quorum_reports_an_outage_that_the_status_still_calls_a_warning() {
    let mut mailbox = Mailbox::without_quorum();
    mailbox.raise(OUTAGE, false);
    assert_eq!(mailbox.read(0, 60).len(), 1);
    assert_eq!(mailbox.change(&[OUTAGE], 2), NOTHING);
    mailbox.faults.push((BackendDown, "c", Warning));
    let second = note((BackendDown, "c", Critical), false);
    mailbox.world.apply(Command::Record(second));
    assert_eq!(mailbox.read(0, 1), ["crit b"]);
}

#[test]
fn two_quick_failovers_are_one_warning_with_an_end() {
    let mut mailbox = Mailbox::new(mail("a"));
    for epoch in 1..=3 {
        mailbox.read(0, 20);
        mailbox
            .world
            .apply(vip_owner(epoch % 2, epoch.into(), "elected"));
    }
    assert_eq!(mailbox.read(0, 2), NOTHING);
    let flapping = (ConditionKind::VipFlapping, "", Warning);
    assert_eq!(
        mailbox.change(&[flapping], 600),
        ["moved to node-1, warning "]
    );
    assert_eq!(mailbox.change(&[], 60), ["ended "]);
}

#[test]
fn services_that_return_together_share_one_message() {
    let mut mailbox = Mailbox::new(mail("a"));
    let mut log = |fault, has_ended| {
        mailbox.world.apply(Command::Record(note(fault, has_ended)));
        mailbox.read(0, 3)
    };
    let second = (BackendDown, "c", Critical);
    log(OUTAGE, false);
    log(second, false);
    assert_eq!(log(OUTAGE, true), NOTHING);
    assert_eq!(log(second, true), ["ended event, ended event"]);
}

#[test]
fn a_fault_without_an_event_is_not_left_open() {
    let mut mailbox = Mailbox::without_quorum();
    mailbox.faults = vec![NODE];
    mailbox.raise(QUORUM, true);
    assert_eq!(mailbox.read(0, 8), ["ended event"]);
    mailbox.world.apply(Command::Record(note(NODE, false)));
    assert_eq!(mailbox.read(0, 5), ["warning node-0"]);
}

#[test]
fn a_new_channel_resolves_only_what_its_readers_know() {
    let replaced_by = |channel: NotifyChannel| {
        let mut mailbox = Mailbox::new(mail("a"));
        mailbox.change(&[SERVER], 60);
        let wants = EventFilter::From(Warning);
        let notifies = vec![NotifyChannel { wants, ..channel }];
        assert!(mailbox.world.apply(configure(with(notifies))));
        mailbox
    };
    assert_eq!(replaced_by(mail("renamed")).change(&[], 60).len(), 1);

    let mut new = mail("b");
    if let Destination::Mail { to, .. } = &mut new.to {
        to[0] = "other@example.org".into();
    }
    assert_eq!(replaced_by(new.clone()).change(&[], 60), NOTHING);

    let mut informed = replaced_by(new);
    informed.world.note("dns");
    assert_eq!(informed.read(0, 60), ["other, still warning b/s"]);
    assert_eq!(informed.change(&[], 60), ["ended b/s"]);
}

#[test]
fn each_drill_has_its_message_although_the_next_follows_at_once() {
    for failovers in [[0, 0], [0, 1], [1, 0], [1, 1]] {
        // The longest drills end just as the wait for their first event does.
        for seconds in [1, 60, 298] {
            let mut mailbox = Mailbox::new(mail("a"));
            let mut messages = Vec::new();
            for (number, failovers) in (1..).zip(failovers) {
                let world = &mut mailbox.world;
                let owner = lock_owner(&format!("{number}"), "node-0");
                assert!(world.apply(Command::Lock {
                    owner: owner.clone(),
                    purpose: "a drill".to_owned(),
                    expires: Timestamp((world.now + 400) * 1000),
                }));
                let step = "a step".to_owned();
                world.apply(Command::Record(TypedEvent::Drill { step }));
                if failovers > 0 {
                    world.apply(vip_owner(number % 2, number.into(), "elected"));
                }
                messages.extend(mailbox.read(0, seconds));
                mailbox.world.apply(Command::Unlock { owner });
                messages.extend(mailbox.read(0, 1));
            }
            messages.extend(mailbox.read(0, 60));
            assert_eq!(
                messages.join(", "),
                "drill, drill",
                "{failovers:?}, {seconds} s"
            );
        }
    }
}

#[test]
fn a_restarted_node_leaves_the_end_of_its_alert_to_the_message_of_a_failover() {
    let after_restart = |least, seconds_since_move: u64| {
        let wants = EventFilter::From(least);
        let mut mailbox = Mailbox {
            world: World::new(vec![NotifyChannel { wants, ..mail("a") }]),
            faults: Vec::new(),
        };
        mailbox.world.apply(vip_owner(0, 1, "elected"));
        mailbox.world.now += seconds_since_move;
        mailbox.read(1, 6);
        let restored = note((QuorumLost, "node-1", Critical), true);
        mailbox.world.with(1, |n, m| n.send_directly(restored, m));
        mailbox.read(1, 1)
    };
    assert_eq!(after_restart(Warning, 5), NOTHING);
    assert_eq!(after_restart(Warning, 30), ["ended node-1 had no quorum"]);
    assert_eq!(after_restart(Critical, 5), ["ended node-1 had no quorum"]);
}

#[test]
fn a_server_that_is_back_before_its_message_has_a_plain_headline() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[SERVER], 1), NOTHING);
    assert_eq!(mailbox.change(&[], 60), ["ended Server b/s was down"]);
}

#[test]
fn the_absence_of_a_node_excludes_the_warm_up_of_its_servers() {
    let mut mailbox = Mailbox::new(mail("a"));
    assert_eq!(mailbox.change(&[NODE, SERVER], 36), ["warning node-0"]);
    let returned_at = Timestamp(mailbox.world.now * 1000);
    mailbox.faults = vec![(ServerDown, "b/s", Severity::Notice)];
    mailbox.world.apply(Command::Record(note(NODE, true)));
    assert_eq!(mailbox.read(0, 120), NOTHING);
    let mut world = mailbox.world;
    world.apply(Command::Record(note(SERVER, true)));
    world.now += 5;
    let mut attempt = world.turn(0).remove(0);
    world.with(0, |n, m| n.brief(&mut attempt, Some(&[]), m));
    let news = attempt.briefing.unwrap().news;
    assert!(
        matches!(news[..], [News::Ended { until, .. }] if until == returned_at),
        "{news:?}"
    );
}

#[test]
fn a_warning_waits_while_an_outage_is_being_confirmed() {
    let mut world = Mailbox::new(mail("a")).world;
    let mut tracker = world.with(0, |_, m| {
        Tracker::new("node-0", Duration::from_secs(1), m.now)
    });
    let mut awaits = |world: &mut World, severity| {
        let found = vec![Condition::new(BackendDown, "b", severity, String::new())];
        world.with(0, |_, m| {
            tracker.step((m.now, m.wall), m.facts, Viewpoint::Leader, found);
            tracker.awaits_condition(m.facts)
        })
    };
    assert!(!awaits(&mut world, Warning));
    assert!(awaits(&mut world, Critical));
    world.apply(Command::Record(note(OUTAGE, false)));
    assert!(!awaits(&mut world, Critical));
}

#[test]
fn the_alert_of_a_server_waits_for_the_result_of_its_repair() {
    use crate::state::incidents::{IncidentCommand, ManualRun, RunOutcome, RunResult};
    use crate::state::repairs::{Repair, ServiceFault};

    for (lasts, expected) in [
        (10, &["warning b/s, other"][..]),
        (30, &["warning b/s", "other, still warning b/s"]),
    ] {
        let mut mailbox = Mailbox::new(mail("a"));
        let member = crate::testing::member(9);
        let node = member.id;
        mailbox.world.apply(Command::AddMember(member));
        let run = ManualRun {
            node,
            action: "start".to_owned(),
        };
        let repair = Repair {
            service: "spoc".to_owned(),
            fault: ServiceFault::Crashed,
        };
        let begin = IncidentCommand::Begin {
            number: 1,
            node,
            ticket: Default::default(),
            offer: crate::state::incidents::ActionOffer {
                idempotent: true,
                timeout: Duration::from_secs(60),
                is_service: true,
            },
        };
        for step in [IncidentCommand::Repair { run, repair }, begin] {
            mailbox.world.apply(Command::Incident(step));
        }
        let mut messages = mailbox.change(&[SERVER], lasts);
        let ended = RunResult {
            how: RunOutcome::Done,
            text: String::new(),
        };
        mailbox.world.apply(Command::Incident(IncidentCommand::End {
            number: 1,
            turn: 1,
            ended,
        }));
        messages.extend(mailbox.read(0, 60));
        assert_eq!(messages, expected);
    }
}
