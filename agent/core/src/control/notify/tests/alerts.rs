//! Tests of urgent alerts, of the ends of conditions, and of messages that cannot be delivered.

use super::*;
use crate::control::conditions::ConditionKind;
use crate::control::notify::channel::{GIVE_UP_AFTER, LOGIN_PAUSE};
use crate::control::notify::deferred::DEFERRED_MAX;
use crate::state::events::condition::ConditionNote;
use crate::state::trust::TrustCommand;
use crate::testing::{backend, server, vip_owner};
use std::sync::Arc;

fn by_default() -> NotifyChannel {
    NotifyChannel {
        wants: EventFilter::From(NotifyChannel::DEFAULT_SEVERITY),
        ..mail("a")
    }
}

fn condition(kind: ConditionKind, severity: Severity, has_ended: bool) -> TypedEvent {
    let note = ConditionNote {
        kind,
        subject: "x",
        severity,
        has_ended,
        text: "text",
    };
    note.to_event()
}

fn kinds(attempt: &DeliveryAttempt) -> Vec<&str> {
    attempt.events.iter().map(|e| e.event.what.kind()).collect()
}

impl World {
    fn event(&mut self, what: impl Into<EventKind>) {
        let what = what.into();
        let facts = Arc::make_mut(&mut self.state.facts);
        Arc::make_mut(&mut facts.events).add(Timestamp(self.now * 1000), what, "");
    }

    fn fail(&mut self, attempt: &DeliveryAttempt, kind: FailureKind) -> Option<String> {
        let why = "refused".to_owned();
        let dropped = self.with(0, |t, m| t.ended(attempt, Err(Failure { kind, why }), m));
        dropped.as_ref().map(TypedEvent::display)
    }

    /// Ends an attempt in which the mail server refused some recipients temporarily.
    fn defer(&mut self, attempt: &DeliveryAttempt, recipients: &[&str]) -> Option<String> {
        let receipt = Receipt {
            deferred: recipients.iter().map(|to| (*to).to_owned()).collect(),
            ..Receipt::default()
        };
        let dropped = self.with(0, |t, m| t.ended(attempt, Ok(receipt), m));
        dropped.as_ref().map(TypedEvent::display)
    }

    fn queue(&mut self) -> QueueStatus {
        self.with(0, |t, m| t.queue(&m.facts.config.notifies[0], m))
    }

    fn counts(&mut self, seconds: u64) -> Vec<usize> {
        self.sent_within(seconds)
            .into_iter()
            .map(|(_, n)| n)
            .collect()
    }
}

#[test]
fn rate_limit_and_hours_delay_neither_a_failover_nor_a_critical_alert() {
    let mut world = World::new(vec![NotifyChannel {
        hours: Some(TimeWindow {
            from: 120,
            to: 125,
            zone: "two hours ahead".into(),
        }),
        ..per_hour(1)
    }]);
    world.note("x");
    assert_eq!(world.counts(10), [1]);
    world.note("y");
    assert_eq!(world.counts(10), []);
    assert!(
        world
            .queue()
            .waits_for
            .starts_with("rate limit reached until ")
    );
    world.now += 600;
    assert!(world.queue().waits_for.contains("hours, 02:00-02:05"));
    for epoch in 1..=20 {
        world.now += 100;
        world.apply(vip_owner(epoch % 2, epoch.into(), "elected"));
        assert_eq!(world.counts(11), [1], "an email waits for the cause");
        for has_ended in [false, true] {
            world.event(condition(
                ConditionKind::VipDown,
                Severity::Critical,
                has_ended,
            ));
            assert_eq!(world.counts(1), [1]);
        }
    }
    assert_eq!(world.queue().waiting, 1);
}

#[test]
fn a_planned_move_reaches_only_channels_that_ask_for_it() {
    let listed = NotifyChannel {
        wants: EventFilter::Events(vec!["holder-changed".into()]),
        ..mail("listed")
    };
    let mut world = World::new(vec![by_default(), listed]);
    let text = "node-0 hands over to node-1: requested by alice".to_owned();
    world.apply(Command::Note {
        kind: "holder".into(),
        text,
    });
    world.apply(vip_owner(1, 1, "handed over by node-0"));
    world.now += 5;
    let sent = world.turn(0);
    assert_eq!((sent.len(), sent[0].key.0.as_str()), (1, "listed"));
    assert_eq!(sent[0].events[0].severity, Severity::Notice);
}

#[test]
fn the_cause_of_an_unplanned_handover_is_sent_once_as_a_warning() {
    let mut world = World::new(vec![by_default()]);
    for _ in 0..3 {
        world.apply(Command::Note {
            kind: "holder".into(),
            text: "node-0 hands over to node-1: check the MTU".into(),
        });
    }
    world.now += 10;
    let sent = world.turn(0);
    assert_eq!((sent.len(), sent[0].key.1), (1, Lane::Urgent));
    assert_eq!(kinds(&sent[0]), ["holder"]);
    assert_eq!(sent[0].events[0].severity, Severity::Warning);
}

/// In the data of release 0.2.0, the cursor of the urgent lane lags behind.
#[test]
fn a_failover_that_the_usual_lane_has_passed_is_not_sent_again() {
    let mut world = World::new(vec![by_default()]);
    world.apply(vip_owner(1, 1, "elected"));
    let was = world.state.facts.delivery_cursors[&("a".to_owned(), Lane::Usual)].clone();
    let now = was.with(
        None,
        world.state.facts.events.last_seq(),
        was.audit_head,
        Timestamp(0),
    );
    let (notify, lane) = ("a".to_owned(), Lane::Usual);
    assert!(world.apply(Command::Notify(NotifyStep {
        notify,
        lane,
        was,
        now
    })));
    assert_eq!(world.counts(30), []);

    // So the usual lane must not pass a failover that is still to be sent.
    world.apply(vip_owner(0, 2, "elected"));
    world.note("dns");
    for _ in 0..20 {
        for attempt in world.turn(0) {
            assert_eq!(attempt.key.1, Lane::Urgent);
            world.end(0, &attempt, Err("timeout"));
        }
        world.now += 1;
    }
    assert_eq!(world.counts(60), [1, 1]);
}

#[test]
fn an_end_reaches_the_channels_that_got_the_beginning() {
    let server = || ("b/s".to_owned(), "L4CON".into());
    let down = |(server, why)| EventKind::ServerWentDown { server, why };
    let up = |(server, why)| EventKind::ServerWentUp { server, why };
    let node = |severity, has_ended| {
        EventKind::Typed(condition(ConditionKind::NodeDown, severity, has_ended))
    };
    let mesh = |result| EventKind::Note {
        kind: "mesh".into(),
        text: format!("m: node-0 to node-1 at port 1: {result}"),
    };
    let named = |name: &str| EventFilter::Events(vec![name.to_owned()]);
    let (warning, notice) = (Severity::Warning, Severity::Notice);
    let default = || EventFilter::From(warning);
    for (wants, events, expected) in [
        (default(), vec![down(server()), up(server())], 2),
        (default(), vec![up(server())], 0),
        (
            default(),
            vec![node(warning, false), node(warning, true)],
            2,
        ),
        (default(), vec![node(notice, false), node(notice, true)], 0),
        (
            default(),
            vec![mesh("L4CON: refused"), mesh("well again")],
            2,
        ),
        (named("server-down"), vec![down(server()), up(server())], 2),
        (named("server-up"), vec![down(server()), up(server())], 1),
        (
            named("node-down"),
            vec![node(warning, false), node(warning, true)],
            2,
        ),
        (
            named("outage"),
            vec![node(warning, false), node(warning, true), down(server())],
            2,
        ),
        (
            EventFilter::From(Severity::Critical),
            vec![down(server()), up(server())],
            0,
        ),
    ] {
        let row = format!("{wants:?} {events:?}");
        let mut world = World::new(vec![NotifyChannel { wants, ..mail("a") }]);
        events.into_iter().for_each(|what| world.event(what));
        world.now += 5;
        let sent: Vec<Outgoing> = world.turn(0).into_iter().flat_map(|a| a.events).collect();
        assert_eq!(sent.len(), expected, "{row}");
        if let [began, ended] = &sent[..] {
            let (key, _) = began.condition.clone().unwrap();
            assert_eq!(
                (&ended.condition, ended.severity),
                (&Some((key, true)), notice),
                "{row}"
            );
        }
    }
}

#[test]
fn a_node_without_quorum_sends_from_its_own_queue() {
    let quorum = |has_ended| condition(ConditionKind::QuorumLost, Severity::Critical, has_ended);
    let audit = NotifyChannel {
        to: Destination::Syslog {
            over: Transport::Tls,
            at: "log:6514".into(),
        },
        wants: EventFilter::Events(vec!["audit".into()]),
        ..mail("audit")
    };
    let mut world = World::new(vec![by_default(), audit]);
    world.leader = 1;
    world.with(0, |t, m| t.send_directly(quorum(false), m));
    let sent = world.turn(0);
    assert_eq!((sent.len(), kinds(&sent[0])), (1, vec!["quorum-lost"]));
    world.end(0, &sent[0], Err("network is unreachable"));
    world.now += 1;
    assert_eq!(world.turn(0), sent);
    world.end(0, &sent[0], Err("network is unreachable"));
    // An alarm that is over is not raised late.
    world.with(0, |t, m| t.send_directly(quorum(true), m));
    let sent = world.turn(0);
    assert_eq!(kinds(&sent[0]), ["quorum-restored"]);
    world.end(0, &sent[0], Ok(()));
    world.now += 60;
    assert_eq!(world.turn(0), []);
}

#[test]
fn a_warning_from_the_own_queue_waits_for_the_hours_and_an_outage_overtakes_it() {
    let mut world = World::new(vec![NotifyChannel {
        hours: Some(TimeWindow {
            from: 7 * 60,
            to: 18 * 60,
            zone: "two hours ahead".into(),
        }),
        ..by_default()
    }]);
    (world.leader, world.now) = (1, DAY + HOUR);
    let warning = condition(ConditionKind::DiskFault, Severity::Warning, false);
    let outage = condition(ConditionKind::BackendDown, Severity::Critical, false);
    for alert in [warning, outage] {
        world.with(0, |t, m| t.send_directly(alert, m));
    }
    let sent = world.turn(0);
    assert_eq!(kinds(&sent[0]), ["backend-down"]);
    world.end(0, &sent[0], Ok(()));
    assert_eq!(world.turn(0), []);
    world.now = DAY + 5 * HOUR;
    let sent = world.turn(0);
    assert_eq!(kinds(&sent[0]), ["disk-fault"]);
    world.end(0, &sent[0], Ok(()));
    world.now = DAY + 20 * HOUR;
    let end = condition(ConditionKind::DiskFault, Severity::Warning, true);
    world.with(0, |t, m| t.send_directly(end, m));
    assert_eq!(kinds(&world.turn(0)[0]), ["disk-recovered"]);
}

#[test]
fn a_survivors_alerts_do_not_displace_each_other() {
    let mut world = World::new(vec![by_default()]);
    world.leader = 1;
    for kind in [ConditionKind::BackendDown, ConditionKind::QuorumLost] {
        world.with(0, |t, m| {
            t.send_directly(condition(kind, Severity::Critical, false), m)
        });
    }
    let first = world.turn(0);
    world.end(0, &first[0], Err("network is unreachable"));
    world.now += 1;
    assert_eq!(world.turn(0), first);
    world.end(0, &first[0], Ok(()));
    let second = world.turn(0);
    assert_eq!(
        [kinds(&first[0]), kinds(&second[0])],
        [["backend-down"], ["quorum-lost"]]
    );
    assert_ne!(first[0].events[0].event.at, second[0].events[0].event.at);
}

#[test]
fn the_claim_of_a_lost_node_is_taken_over_at_once() {
    let mut world = World::new(vec![by_default()]);
    world.note("claim");
    let first = world.turn(0);
    world.leader = 1;
    assert_eq!(world.turn(1), []);
    world.lost.insert(node(0));
    assert_eq!(world.turn(1), first);
}

#[test]
fn a_critical_alert_overtakes_a_slow_message_and_each_is_sent_once() {
    let mut world = World::new(vec![by_default()]);
    world.note("claim");
    let slow = world.turn(0).remove(0);
    world.now += 2;
    world.event(condition(ConditionKind::VipDown, Severity::Critical, false));
    let fast = world.turn(0).remove(0);
    assert_eq!(kinds(&fast), ["vip-down"]);
    world.end(0, &fast, Ok(()));
    assert_eq!(world.counts(600), []);
    assert!(world.queue().waits_for.contains("node-0 is sending"));
    world.end(0, &slow, Ok(()));
    assert_eq!(world.counts(60), []);
    world.leader = 1;
    assert_eq!(world.counts(60), []);
}

#[test]
fn a_critical_alert_does_not_wait_for_a_backoff() {
    let mut world = World::new(vec![by_default()]);
    world.note("claim");
    for _ in 0..10 {
        world.now += 60;
        let attempt = world.turn(0).remove(0);
        world.end(0, &attempt, Err("451 try later"));
    }
    assert_eq!(world.turn(0), []);
    let queue = world.queue();
    assert!(queue.waits_for.starts_with("retry at ") && queue.waits_for.ends_with("451 try later"));
    world.event(condition(ConditionKind::VipDown, Severity::Critical, false));
    let both = world.turn(0).remove(0);
    assert_eq!(kinds(&both), ["claim", "vip-down"]);
    world.end(0, &both, Err("451 try later"));
    assert_eq!(world.turn(0), [], "the backoff applies again");
}

#[test]
fn an_undeliverable_message_is_dropped_with_a_record() {
    let mut world = World::new(vec![per_hour(1)]);
    let attempt = world.first_attempts().remove(0);
    let text = world.fail(&attempt, FailureKind::Permanent).unwrap();
    assert_eq!(
        text,
        "notification channel a: a message with 1 event was dropped (refused)"
    );
    world.apply(Command::Note {
        kind: "notify-dropped".into(),
        text,
    });
    assert_eq!(world.counts(60), [], "not to the channel itself");
    assert!(world.nodes[0].warnings()[0].contains("was dropped"));

    let attempt = world.first_attempts().remove(0);
    let temporary = FailureKind::Temporary { retry_after: None };
    assert_eq!(world.fail(&attempt, temporary), None);
    world.now += GIVE_UP_AFTER.as_secs();
    let attempt = world.turn(0).remove(0);
    assert!(
        world
            .fail(&attempt, temporary)
            .unwrap()
            .contains("failed for 4h")
    );
    world.note("y");
    assert_eq!(world.counts(60), [1]);
    assert_eq!(
        (world.queue().dropped, world.nodes[0].warnings()),
        (2, vec![])
    );
}

#[test]
fn an_undelivered_alert_is_kept_while_its_fault_lasts() {
    let mut world = World::new(vec![by_default()]);
    let outage = |has_ended| condition(ConditionKind::BackendDown, Severity::Critical, has_ended);
    let temporary = FailureKind::Temporary { retry_after: None };
    world.apply(Command::Record(outage(false)));
    for _ in 0..3 {
        let attempt = world.turn(0).remove(0);
        assert_eq!(kinds(&attempt), ["backend-down"]);
        assert_eq!(world.fail(&attempt, temporary), None);
        world.now += GIVE_UP_AFTER.as_secs();
    }
    world.apply(Command::Record(outage(true)));
    let attempt = world.turn(0).remove(0);
    assert!(world.fail(&attempt, temporary).is_some());
}

#[test]
fn retry_after_holds_the_retries_of_both_lanes() {
    let mut world = World::new(vec![mail("a")]);
    let attempt = world.first_attempts().remove(0);
    let retry_after = Some(Duration::from_secs(120));
    world.fail(&attempt, FailureKind::Temporary { retry_after });
    world.note("claim");
    let urgent = world.turn(0).remove(0);
    world.end(0, &urgent, Err("timeout"));
    assert!(world.queue().waits_for.contains("Retry-After"));
    assert_eq!(world.counts(120), []);
    assert_eq!(world.counts(1), [1, 1]);
}

#[test]
fn each_urgent_event_makes_one_attempt_during_an_http_pause() {
    let retry_after = Some(LOGIN_PAUSE);
    for refusal in [
        FailureKind::LoginRefused,
        FailureKind::Temporary { retry_after },
    ] {
        let url = "https://chat.example.org/".into();
        let to = Destination::Webhook { url };
        let mut world = World::new(vec![NotifyChannel { to, ..mail("a") }]);
        let routine = world.first_attempts().remove(0);
        world.fail(&routine, refusal);
        let refuse_one = |world: &mut World, expected: &[&str]| {
            let sent = world.turn(0);
            assert_eq!(sent.iter().map(kinds).collect::<Vec<_>>(), [expected]);
            world.fail(&sent[0], refusal);
            assert_eq!(world.counts(60), []);
        };
        world.note("claim");
        refuse_one(&mut world, &["claim"]);
        world.event(condition(ConditionKind::VipDown, Severity::Critical, false));
        refuse_one(&mut world, &["claim", "vip-down"]);
        let alert = condition(ConditionKind::QuorumLost, Severity::Critical, false);
        world.with(0, |t, m| t.send_directly(alert, m));
        refuse_one(&mut world, &["quorum-lost"]);
        world.note("claim");
        assert_eq!(world.counts(60), [3], "the routine message still waits");
    }
}

#[test]
fn a_refused_mail_login_holds_urgent_events_too() {
    let mut world = World::new(vec![mail("a")]);
    let routine = world.first_attempts().remove(0);
    world.fail(&routine, FailureKind::LoginRefused);
    world.note("claim");
    let alert = condition(ConditionKind::QuorumLost, Severity::Critical, false);
    world.with(0, |t, m| t.send_directly(alert, m));
    assert_eq!(world.counts(60), []);
}

fn mail_to(recipients: &[&str]) -> NotifyChannel {
    let mut channel = mail("a");
    if let Destination::Mail { to, .. } = &mut channel.to {
        *to = recipients.iter().map(|to| (*to).to_owned()).collect();
    }
    channel
}

#[test]
fn only_greylisted_recipients_get_a_retry_and_later_messages_do_not_wait() {
    let mut world = World::new(vec![mail_to(&["a@x", "b@x", "c@x"])]);
    let first = world.first_attempts().remove(0);
    world.defer(&first, &["b@x", "c@x"]);
    assert_eq!(world.turn(0), []);
    assert!(world.queue().waits_for.ends_with("refused b@x, c@x"));
    world.now += 1;
    let retry = world.turn(0).remove(0);
    assert_eq!(retry.only_to, ["b@x", "c@x"]);
    assert_eq!((retry.up_to, &retry.events), (first.up_to, &first.events));

    let later = world.first_attempts();
    assert_eq!((later.len(), later[0].only_to.len()), (1, 0));
    world.end(0, &later[0], Ok(()));
    world.defer(&retry, &["c@x"]);
    assert_eq!(world.counts(2), [], "the delay doubles");
    world.leader = 1;
    let retry = world.turn(0).remove(0);
    assert_eq!(retry.only_to, ["c@x"]);
    world.end(0, &retry, Ok(()));
    world.leader = 0;
    assert_eq!(world.counts(600), []);
    assert_eq!(world.queue(), QueueStatus::default());
}

#[test]
fn retries_for_a_recipient_are_limited_and_end_when_it_is_removed() {
    let mut world = World::new(vec![mail_to(&["a@x", "b@x"])]);
    for n in 0..=DEFERRED_MAX {
        world.note("claim");
        let attempt = world.turn(0).remove(0);
        let displaced = world.defer(&attempt, &["b@x"]);
        assert_eq!(displaced.is_some(), n == DEFERRED_MAX);
    }
    world.now += GIVE_UP_AFTER.as_secs();
    let oldest = world.turn(0);
    assert_eq!(oldest.len(), 1);
    let dropped = world.fail(&oldest[0], FailureKind::Temporary { retry_after: None });
    assert!(dropped.unwrap().contains("failed for 4h"));
    assert_eq!(world.queue().waiting, DEFERRED_MAX - 1);
    assert!(world.apply(configure(with(vec![mail_to(&["a@x"])]))));
    assert!(world.turn(0).iter().all(|a| a.only_to.is_empty()));
}

#[test]
fn a_message_that_is_too_large_is_split_then_shortened_then_dropped() {
    let mut world = World::new(vec![mail("a")]);
    (0..3).for_each(|_| world.note("x"));
    let mut attempt = world.first_attempts().remove(0);
    let mut sizes = vec![(attempt.events.len(), attempt.shortened)];
    while world.fail(&attempt, FailureKind::TooLarge).is_none() {
        attempt = world.turn(0).remove(0);
        sizes.push((attempt.events.len(), attempt.shortened));
    }
    assert_eq!(sizes, [(4, false), (2, false), (1, false), (1, true)]);
    assert_eq!(world.counts(10), [1, 1, 1]);
    (0..3).for_each(|_| world.note("x"));
    assert_eq!(world.counts(10), [3]);
}

#[test]
fn a_refused_login_pauses_the_channel_until_its_secret_changes() {
    let channel = NotifyChannel {
        secret: Some("smtp".into()),
        ..mail("a")
    };
    let mut world = World::new(vec![channel.clone()]);
    let attempt = world.first_attempts().remove(0);
    world.fail(&attempt, FailureKind::LoginRefused);
    assert!(world.queue().waits_for.starts_with("login refused"));
    assert!(world.nodes[0].warnings()[0].contains("login refused"));
    assert!(world.apply(configure(with(vec![channel]))));
    assert_eq!(world.counts(LOGIN_PAUSE.as_secs()), []);
    let attempt = world.turn(0).remove(0);
    world.fail(&attempt, FailureKind::LoginRefused);
    assert_eq!(world.turn(0), []);
    let (name, sealed) = ("smtp".to_owned(), vec![1]);
    assert!(world.apply(Command::Trust(TrustCommand::SetSecret { name, sealed })));
    assert_eq!(world.turn(0).len(), 1);
}

#[test]
fn a_failed_channel_stays_a_condition_across_leaders_until_it_delivers() {
    let mut world = World::new(vec![mail("x")]);
    world.event(condition(
        ConditionKind::ChannelFailed,
        Severity::Warning,
        false,
    ));
    world.leader = 1;
    assert_eq!(world.sent_within(120), []);
    assert_eq!(world.nodes[1].conditions().len(), 1);
    world.note("y");
    world.sent_within(10);
    assert_eq!(world.nodes[1].conditions(), []);
}

#[test]
fn a_paused_channel_waits_only_briefly_for_a_former_leaders_message() {
    let to = Destination::Webhook {
        url: "https://chat.example.org/".into(),
    };
    let mut world = World::new(vec![NotifyChannel { to, ..mail("a") }]);
    world.leader = 1;
    world.event(condition(ConditionKind::VipDown, Severity::Warning, false));
    world.now += 5;
    assert_eq!(world.turn(1).len(), 1);
    let alert = condition(ConditionKind::QuorumLost, Severity::Critical, false);
    world.with(0, |t, m| t.send_directly(alert, m));
    let refused = world.turn(0).remove(0);
    world.fail(&refused, FailureKind::LoginRefused);
    world.leader = 0;
    world.event(condition(ConditionKind::VipDown, Severity::Critical, false));
    assert_eq!(world.counts(20), []);
    assert_ne!(world.counts(20), []);
}

impl World {
    fn with_default_limit() -> World {
        World::new(vec![NotifyChannel {
            at_most: Some(NotifyChannel::DEFAULT_RATE_LIMIT),
            ..by_default()
        }])
    }

    /// Lets a server fail and recover several times. Returns the number of messages.
    fn flap(&mut self, subject: &str, times: usize) -> usize {
        let mut messages = 0;
        for has_ended in [false, true].repeat(times) {
            let note = ConditionNote {
                kind: ConditionKind::ServerDown,
                subject,
                severity: Severity::Warning,
                has_ended,
                text: "text",
            };
            self.event(note.to_event());
            messages += self.counts(5).len();
        }
        messages
    }

    fn held(&mut self) -> Option<Restriction> {
        self.with(0, |_, m| Restriction::of(&m.facts.config.notifies[0], m))
    }
}

#[test]
fn the_default_limit_holds_the_repeated_failures_of_a_server() {
    let mut world = World::with_default_limit();
    assert_eq!(world.flap("b/1", 5), 10);
    assert_eq!(world.held(), None, "nothing waits yet");
    assert_eq!(world.flap("b/1", 5), 0);
    let until = Timestamp((DAY + 2 + HOUR) * 1000);
    assert_eq!(world.held(), Some(Restriction::RateLimit(until)));
    assert_eq!(world.flap("b/2", 5), 2);
    world.leader = 1;
    assert_eq!(world.flap("b/2", 5), 0);
    assert_eq!(world.flap("b/3", 5), 2);
    world.now += HOUR;
    assert_eq!(world.counts(5), [8]);
    assert_eq!(world.held(), None);

    let mut strict = World::new(vec![per_hour(1)]);
    assert_eq!([strict.flap("b/1", 1), strict.flap("b/2", 1)], [1, 0]);
}

#[test]
fn a_drill_spends_neither_the_limit_nor_the_first_failure() {
    let mut world = World::with_default_limit();
    assert_eq!(world.flap("b/1", 1), 2);
    assert!(world.apply(Command::Lock {
        owner: "drill".to_owned(),
        purpose: "a drill".to_owned(),
        expires: Timestamp((world.now + 120) * 1000)
    }));
    let step = "a step".to_owned();
    world.event(TypedEvent::Drill { step });
    assert_eq!(world.flap("b/2", 6), 12);
    world.event(EventKind::LockReturned);
    assert_eq!(world.flap("b/1", 6), 8);
    assert_eq!(world.flap("b/2", 2), 2);
}

#[test]
fn the_default_limit_passes_each_new_warning_once() {
    let mut world = World::with_default_limit();
    assert_eq!(world.flap("b/1", 6), 10);
    for messages in [1, 0] {
        for kind in [ConditionKind::ServerHung, ConditionKind::DiskFault] {
            world.event(condition(kind, Severity::Warning, false));
            assert_eq!(world.counts(5).len(), messages, "{kind:?}");
        }
        for name in ["a", "b"] {
            world.event(EventKind::Note {
                kind: "certificate".to_owned(),
                text: format!("{name} expires"),
            });
            assert_eq!(world.counts(5).len(), messages, "{name}");
        }
    }
    let ever_changing = (0..30).flat_map(|_| {
        world.note("dns");
        world.counts(5)
    });
    assert_eq!(ever_changing.count(), 10);
}

#[test]
fn a_failure_after_a_reboot_is_a_new_problem() {
    let mut world = World::with_default_limit();
    let notifies = world.state.facts.config.notifies.clone();
    assert!(world.apply(configure(ClusterConfig {
        notifies,
        ..config(vec![backend("b", vec![server(1)])])
    })));
    assert_eq!(world.flap("b/s1", 6), 10);
    for has_ended in [false, true] {
        let note = ConditionNote {
            kind: ConditionKind::NodeDown,
            subject: "node-1",
            severity: Severity::Warning,
            has_ended,
            text: "text",
        };
        world.event(note.to_event());
    }
    assert_eq!(world.counts(5).len(), 1);
    assert_eq!(world.flap("b/s1", 3), 2);
}

#[test]
fn a_lasting_relapse_corrects_the_last_end() {
    let mut world = World::with_default_limit();
    assert_eq!(world.flap("x", 6), 10);
    let mut messages = Vec::new();
    for has_ended in [false, true, false] {
        world.event(condition(
            ConditionKind::ServerDown,
            Severity::Warning,
            has_ended,
        ));
        messages.push(world.counts(60).len());
    }
    assert_eq!(messages, [1, 0, 0]);
}
