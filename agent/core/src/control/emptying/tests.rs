//! What a wait for jobs counts, closes and gives up.

use super::*;
use crate::testing::at_ms;
use SessionState::{Idle, Job, Unanswered};
use std::time::Duration;

const STEP: usize = 200;

fn session(port: u16, state: SessionState) -> OpenSession {
    OpenSession {
        connection: ClientConnection::new(
            ([10, 0, 0, 100], 9100).into(),
            ([10, 0, 7, 1], port).into(),
        ),
        path: Path::Proxy,
        server: Some(ServerId(1)),
        began: Some(Instant::ZERO),
        state,
        bytes_in: 0,
        progress: 0,
    }
}

/// Reviews at `ms`, and returns the number of remaining sessions and of those to close.
fn review(
    emptying: &mut Emptying,
    ms: u64,
    open: Vec<OpenSession>,
    may_close: bool,
) -> (usize, usize) {
    let closing = emptying.review(at_ms(ms), open, false, |_| may_close);
    emptying.end_review(at_ms(ms));
    (emptying.remaining(Instant::ZERO).count(), closing.len())
}

#[test]
fn a_crowd_that_is_never_quiet_holds_up_nothing() {
    let mut emptying = Emptying::default();
    // Each of 500 terminals polls every 30 s, and then counts as a job for 2 s.
    let polls = |terminal: u16, ms: u64| (ms + u64::from(terminal) * 60) % 30_000 < 2000;
    let ends_at = (0..60_000).step_by(STEP).find(|&ms| {
        let open =
            Vec::from_iter((0..500).map(|n| session(n, if polls(n, ms) { Job } else { Idle })));
        assert!(open.iter().any(|session| session.state == Job));
        review(&mut emptying, ms, open, false).0 == 0
    });
    assert_eq!(ends_at, Some(2000));
}

#[test]
fn a_poller_on_a_local_port_gets_a_minute_and_a_job_gets_more() {
    let ends_at = |bytes_per_second: Option<u64>| {
        let mut emptying = Emptying::default();
        (0..120_000).step_by(STEP).find(|&ms| {
            let traffic = bytes_per_second.map(|rate| LocalTraffic {
                idle_for: Duration::ZERO,
                bytes: 1_000_000 + rate * ms / 1000,
            });
            let open = OpenSession::local(at_ms(ms), session(1, Job).connection, traffic);
            review(&mut emptying, ms, vec![open], true).0 == 0
        })
    };
    assert_eq!(ends_at(Some(200)), Some(60_000));
    assert_eq!(ends_at(Some(1000)), None);
    assert_eq!(ends_at(None), None);
}

#[test]
fn an_idle_session_remains_until_it_is_closed_and_an_unanswered_one_stays_open() {
    let mut emptying = Emptying::default();
    let open = vec![session(1, Idle), session(2, Unanswered), session(3, Job)];
    assert_eq!(review(&mut emptying, 0, open, true), (2, 1));
    // A job has begun before the proxy could close the first.
    let open = vec![session(1, Job), session(2, Unanswered)];
    assert_eq!(review(&mut emptying, 200, open, true), (1, 0));
    assert_eq!(
        review(&mut emptying, 400, vec![session(2, Idle)], true),
        (1, 1)
    );
    assert_eq!(review(&mut emptying, 600, Vec::new(), true), (0, 0));
}

#[test]
fn a_later_document_counts_again_and_a_later_poll_does_not() {
    let mut emptying = Emptying::default();
    let sent = |bytes_in| {
        vec![OpenSession {
            bytes_in,
            ..session(1, Job)
        }]
    };
    assert_eq!(review(&mut emptying, 0, vec![session(1, Idle)], false).0, 0);
    assert_eq!(review(&mut emptying, 200, sent(100), false).0, 0);
    assert_eq!(
        emptying.remaining(at_ms(100)).count(),
        1,
        "for a later wait"
    );
    assert_eq!(review(&mut emptying, 400, sent(9000), false).0, 1);
}

#[test]
fn a_session_that_a_pause_has_silenced_is_not_idle() {
    for is_frozen in [false, true] {
        let mut emptying = Emptying::default();
        review(&mut emptying, 0, vec![session(1, Job)], true);
        for ms in (200..4000).step_by(STEP).filter(|_| !is_frozen) {
            assert!(
                emptying
                    .review(at_ms(ms), vec![session(1, Idle)], true, |_| true)
                    .is_empty()
            );
            emptying.end_review(at_ms(ms));
        }
        let mut times = (4000..20_000).step_by(STEP);
        let closed_at =
            times.find(|ms| review(&mut emptying, *ms, vec![session(1, Idle)], true).1 == 1);
        assert!(
            closed_at.is_some_and(|ms| (8000..11_000).contains(&ms)),
            "{closed_at:?}"
        );
    }
}

#[test]
fn a_job_stalls_after_a_minute_without_progress() {
    let mut emptying = Emptying::default();
    let stalls_at = (0..200_000).step_by(STEP).find(|&ms| {
        let job = OpenSession {
            progress: ms.min(70_000),
            ..session(1, Job)
        };
        review(&mut emptying, ms, vec![job], true);
        emptying.count(at_ms(ms), Instant::ZERO, |_| true).stalled == 1
    });
    assert_eq!(stalls_at, Some(130_000));
}

#[test]
fn the_limit_falls_back_to_a_minute_only_for_a_machine_that_stays_alone() {
    let ends_at = |alone: std::ops::Range<u64>| {
        let mut limit = WaitLimit::new(Instant::ZERO, Duration::from_secs(300));
        (0..400).find(|second| limit.is_reached(at_ms(second * 1000), alone.contains(second)))
    };
    assert_eq!(ends_at(0..0), Some(300));
    assert_eq!(ends_at(0..400), Some(60));
    assert_eq!(ends_at(100..130), Some(300), "a pause");
    assert_eq!(ends_at(100..400), Some(135));
}
