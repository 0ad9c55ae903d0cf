//! The ruling on each kind of session, on each occasion.

use super::*;
use crate::testing::at_ms;

/// The second in which a session ceases to be a job, given each second's evidence.
fn ends_at(occasion: Occasion, mut describe: impl FnMut(u64, &mut SessionEvidence)) -> Option<u64> {
    let mut watch = JobWatch::default();
    let mut seen = quiet();
    (0..3600).find(|second| {
        describe(*second, &mut seen);
        watch.review(at_ms(second * 1000), occasion, &seen) != Ruling::Job
    })
}

fn reset_at(describe: impl FnMut(u64, &mut SessionEvidence)) -> Option<u64> {
    ends_at(Occasion::ServerDown, describe)
}

#[test]
fn an_idle_session_and_a_small_request_are_reset_at_once() {
    assert_eq!(reset_at(|_, _| {}), Some(0));
    assert_eq!(reset_at(|_, seen| seen.held_bytes = 200), Some(0));
}

#[test]
fn a_job_continues_without_a_limit() {
    let jobs: [fn(u64, &mut SessionEvidence); 4] = [
        |_, seen| seen.is_bulk_upload = true,
        |_, seen| seen.has_client_closed = true,
        |_, seen| seen.held_bytes = 8192,
        |_, seen| {
            seen.held_bytes = 1;
            seen.is_backed_up = true;
        },
    ];
    assert_eq!(jobs.map(reset_at), [None; 4]);
}

#[test]
fn a_session_is_reset_once_its_job_is_over() {
    assert_eq!(
        reset_at(|second, seen| seen.is_bulk_upload = second < 50),
        Some(50)
    );
    let paper_out = |second, seen: &mut SessionEvidence| {
        seen.held_bytes = if second <= 600 { 100_000 } else { 0 }
    };
    assert_eq!(reset_at(paper_out), Some(630));
}

#[test]
fn only_a_lasting_silence_of_a_down_server_ends_a_job() {
    let job = |occasion, silence: fn(u64) -> u64| {
        ends_at(occasion, |second, seen| {
            seen.held_bytes = 100_000;
            seen.server_silent_for = Duration::from_secs(silence(second));
        })
    };
    assert_eq!(job(Occasion::ServerDown, |second| 27 + second), Some(1));
    assert_eq!(job(Occasion::ServerDown, |second| second), Some(13));
    assert_eq!(job(Occasion::ServerDown, |second| second % 13), None);
    assert_eq!(job(Occasion::ClientMoved, |second| second), None);
}

#[test]
fn bulk_is_8_kib_within_30_seconds_whenever_they_begin() {
    for start in (0..10_000).step_by(250) {
        let mut meter = BulkMeter::default();
        meter.record(at_ms(start), 8191);
        assert!(!meter.is_bulk(at_ms(start), BULK_WINDOW));
        meter.record(at_ms(start + 30_000), 1);
        assert!(meter.is_bulk(at_ms(start + 30_000), BULK_WINDOW));
        assert!(!meter.is_bulk(at_ms(start + 35_000), BULK_WINDOW));
    }
}

#[test]
fn polls_never_add_up_to_bulk() {
    let mut meter = BulkMeter::default();
    for second in 0..600 {
        meter.record(at_ms(second * 1000), 200);
        assert!(!meter.is_bulk(at_ms(second * 1000), BULK_WINDOW));
    }
}

fn quiet() -> SessionEvidence {
    SessionEvidence {
        age: Duration::from_secs(60),
        ..SessionEvidence::default()
    }
}

#[test]
fn each_sign_of_a_job_counts_after_a_move() {
    let review = |change: fn(&mut SessionEvidence)| {
        let mut seen = quiet();
        change(&mut seen);
        JobWatch::default().review(at_ms(0), Occasion::VipMoved, &seen)
    };
    let jobs = [
        review(|seen| seen.age = Duration::from_millis(999)),
        review(|seen| seen.is_bulk_upload = true),
        review(|seen| seen.has_client_closed = true),
        review(|seen| seen.held_bytes = BULK_BYTES),
        review(|seen| seen.unanswered_for = Some(Duration::from_secs(9))),
    ];
    assert_eq!(jobs, [Ruling::Job; 5]);
    let others = [
        review(|seen| seen.age = Duration::from_secs(1)),
        review(|seen| seen.held_bytes = BULK_BYTES - 1),
        review(|seen| seen.unanswered_for = Some(Duration::from_secs(10))),
    ];
    assert_eq!(others, [Ruling::NoJob; 3]);
}

#[test]
fn a_download_continues_unless_its_server_is_down() {
    for (occasion, last, end) in [
        (Occasion::VipMoved, 100, 110),
        (Occasion::ClientMoved, 20, 22),
        (Occasion::ClientMoved, 100, 60),
        (Occasion::ServerDown, 20, 0),
    ] {
        let found = ends_at(occasion, |second, seen| {
            dialogue(last)(second, seen);
            seen.is_bulk_download = true;
        });
        assert_eq!(found, Some(end), "{occasion:?}");
    }
}

#[test]
fn a_client_stalls_after_owing_an_acknowledgement_for_16_seconds() {
    let mut watch = JobWatch::default();
    assert_eq!(
        watch.review(at_ms(60_000), Occasion::VipMoved, &quiet()),
        Ruling::NoJob
    );
    let mut silent = SessionEvidence {
        client_silent_for: Duration::from_secs(75),
        ..quiet()
    };
    assert_eq!(
        watch.review(at_ms(75_999), Occasion::VipMoved, &silent),
        Ruling::NoJob
    );
    assert_eq!(
        watch.review(at_ms(76_000), Occasion::VipMoved, &silent),
        Ruling::Stalled
    );
    silent.has_client_closed = true;
    assert_eq!(
        watch.review(at_ms(76_000), Occasion::VipMoved, &silent),
        Ruling::Job
    );
}

#[test]
fn a_slow_server_has_time_to_confirm_a_job() {
    let mut watch = JobWatch::default();
    for (ms, held_bytes, expected) in [
        (0, 100_000, Ruling::Job),
        (29_999, 0, Ruling::Job),
        (30_000, 0, Ruling::NoJob),
    ] {
        let seen = SessionEvidence {
            age: Duration::from_secs(600),
            held_bytes,
            ..SessionEvidence::default()
        };
        assert_eq!(
            watch.review(at_ms(ms), Occasion::VipMoved, &seen),
            expected,
            "{ms} ms"
        );
    }
}

#[test]
fn a_few_bytes_behind_a_closed_window_are_a_job_after_a_move() {
    let end = ends_at(Occasion::VipMoved, |_, seen| {
        seen.held_bytes = 2048;
        seen.is_backed_up = true;
    });
    assert_eq!(end, None);
}

/// Sends small blocks until second `last`, and each is confirmed at once.
fn dialogue(last: u64) -> impl Fn(u64, &mut SessionEvidence) {
    move |second, seen| {
        seen.age = Duration::from_secs(2 + second);
        seen.answered_for = Some(Duration::from_secs(second.saturating_sub(last)));
    }
}

#[test]
fn a_former_owner_waits_for_a_small_job_but_only_a_minute_for_a_poller() {
    assert_eq!(ends_at(Occasion::VipMoved, dialogue(3)), Some(5));
    assert_eq!(ends_at(Occasion::VipMoved, dialogue(u64::MAX)), Some(58));
    let on_permanent_connection = ends_at(Occasion::Stop, |_, seen| {
        seen.answered_for = Some(Duration::ZERO)
    });
    assert_eq!(on_permanent_connection, Some(10));
    assert_eq!(reset_at(dialogue(3)), Some(0));
}

#[test]
fn a_stop_waits_for_the_reply_to_a_document_that_lies_in_a_busy_server() {
    let unanswered = |second, seen: &mut SessionEvidence| {
        seen.is_upload_unanswered = true;
        seen.unanswered_for = Some(Duration::from_secs(40 + second));
    };
    assert_eq!(ends_at(Occasion::Stop, unanswered), Some(260));
    assert_eq!(reset_at(unanswered), Some(0));
}

#[test]
fn a_document_is_unfinished_until_its_end_has_arrived_or_is_answered() {
    let bulk = SessionEvidence {
        is_bulk_upload: true,
        ..quiet()
    };
    let ago = |seconds| Some(Duration::from_secs(seconds));
    for (seen, was_unfinished, is_unfinished) in [
        (
            SessionEvidence {
                unanswered_for: ago(20),
                ..bulk
            },
            false,
            true,
        ),
        (
            SessionEvidence {
                answered_for: ago(1),
                ..bulk
            },
            true,
            true,
        ),
        (
            SessionEvidence {
                answered_for: ago(2),
                ..bulk
            },
            true,
            false,
        ),
        (
            SessionEvidence {
                has_client_closed: true,
                unanswered_for: ago(0),
                ..bulk
            },
            true,
            false,
        ),
        (
            SessionEvidence {
                has_client_closed: true,
                held_bytes: 1,
                ..quiet()
            },
            false,
            true,
        ),
        (
            SessionEvidence {
                held_bytes: 100,
                ..quiet()
            },
            true,
            true,
        ),
        (
            SessionEvidence {
                held_bytes: 100,
                ..quiet()
            },
            false,
            false,
        ),
    ] {
        assert_eq!(
            seen.is_unfinished(was_unfinished),
            is_unfinished,
            "{seen:?}"
        );
    }
}

#[test]
fn a_moved_client_finishes_a_small_job_only_while_its_server_answers() {
    assert_eq!(ends_at(Occasion::ClientMoved, dialogue(3)), Some(5));
    assert_eq!(ends_at(Occasion::ClientMoved, dialogue(u64::MAX)), Some(8));
    let on_silent_server = ends_at(Occasion::ClientMoved, |_, seen| {
        seen.age = Duration::from_secs(6);
        seen.unanswered_for = Some(Duration::ZERO);
        seen.server_silent_for = Duration::from_secs(5);
    });
    assert_eq!(on_silent_server, Some(0));
}
