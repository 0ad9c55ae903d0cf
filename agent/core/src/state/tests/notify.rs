//! Tests of alarms, notification cursors and secrets.

use super::*;
use crate::model::{Destination, EventFilter, NotifyChannel, Severity};
use crate::state::notify::{DeliveryCursor, Lane, NotifyStep};
use crate::state::trust::{SECRETS_MAX, TrustCommand};

fn logged(log: &Log, part: &str) -> usize {
    let events = log.state.facts.events.kept();
    events.filter(|e| e.what.to_string().contains(part)).count()
}

#[test]
fn backend_down_is_logged_once() {
    let mut log = Log::new();
    let lost = "backend b has no server left";
    for (server, up, times) in [
        ("s1", false, 0),
        ("s2", false, 0),
        ("s3", false, 1),
        ("s3", false, 1),
        ("s3", true, 1),
        ("s3", false, 2),
    ] {
        log.health(server, up);
        assert_eq!(logged(&log, lost), times, "{server} {up}");
    }
}

#[test]
fn a_failure_during_a_warm_up_has_its_own_reason_and_event() {
    for (version, reason, events) in [(5, "L4TOUT", 0), (6, "L4CON", 1)] {
        let mut log = Log::new();
        Arc::make_mut(&mut log.state.facts).active_version.0 = version;
        let server = log.server("s1");
        let mut change = health_change(server, false, "L4TOUT");
        log.ok(Command::Health(vec![change.clone()]));
        change.warms = true;
        log.ok(Command::Health(vec![change]));
        log.health("s1", false);
        log.health("s1", false);
        assert_eq!(log.state.facts.health[&server].why, reason.into());
        assert_eq!(logged(&log, "L4CON"), events);
    }
}

#[test]
fn two_moves_within_a_minute_are_an_alarm() {
    let mut log = Log::new();
    let mut epoch = 0;
    let mut hold = |log: &mut Log, n: u8, seconds: u64| {
        log.at += seconds * 1000;
        epoch += 1;
        log.ok(vip_owner(n, epoch, "elected"));
        logged(log, "moved twice within a minute")
    };
    assert_eq!(hold(&mut log, 1, 0), 0, "the first is no move");
    assert_eq!(hold(&mut log, 2, 10), 0, "one move");
    assert_eq!(hold(&mut log, 2, 10), 0, "it stays where it is");
    assert_eq!(hold(&mut log, 3, 10), 1);
    assert_eq!(hold(&mut log, 1, 100), 1, "a while later");
}

#[test]
fn new_channel_starts_now_and_steps_must_match() {
    let mut log = Log::new();
    let notify = |name: &str| NotifyChannel {
        name: name.into(),
        to: Destination::Action { name: "a".into() },
        wants: EventFilter::From(Severity::Warning),
        at_most: None,
        hours: None,
        secret: None,
        options: Default::default(),
    };
    let with = |names: &[&str]| {
        let mut config = config(3);
        config.notifies = names.iter().map(|n| notify(n)).collect();
        configure(config)
    };
    log.ok(with(&["a", "b"]));
    let last = log.state.facts.events.last_seq();
    let key = |name: &str| (name.to_owned(), Lane::Usual);
    let was = log.state.facts.delivery_cursors[&key("a")].clone();
    assert_eq!(was.up_to, last);
    let step = |was: &DeliveryCursor, up_to| {
        let now = DeliveryCursor {
            up_to,
            ..DeliveryCursor::default()
        };
        Command::Notify(NotifyStep {
            notify: "a".into(),
            lane: Lane::Usual,
            was: was.clone(),
            now,
        })
    };
    log.ok(step(&was, last + 5));
    let refused = Err(Rejection::CursorMoved("a".into()));
    assert_eq!(
        log.apply(step(&was, last + 6)),
        refused,
        "another was faster"
    );
    log.ok(with(&["a"]));
    assert_eq!(
        log.state.facts.delivery_cursors[&key("a")].up_to,
        last + 5,
        "it goes on"
    );
    assert!(!log.state.facts.delivery_cursors.contains_key(&key("b")));
}

#[test]
fn secrets_are_set_replaced_removed_and_bounded() {
    let mut log = Log::new();
    let set = |name: &str, byte| {
        Command::Trust(TrustCommand::SetSecret {
            name: name.into(),
            sealed: vec![byte],
        })
    };
    for n in 0..SECRETS_MAX {
        log.ok(set(&format!("s{n}"), 1));
    }
    assert_rejected!(log, set("one-more", 1), TooMany);
    log.ok(set("s0", 2));
    let kept = &log.state.facts.trust.secrets["s0"];
    assert_eq!((kept.sealed.as_slice(), kept.by.as_str()), (&[2][..], "me"));
    let remove = || Command::Trust(TrustCommand::RemoveSecret("s0".into()));
    log.ok(remove());
    assert_eq!(
        log.apply(remove()),
        Err(Rejection::SecretUnknown("s0".into()))
    );
    assert_eq!(logged(&log, "secret s0 set"), 2);
}
