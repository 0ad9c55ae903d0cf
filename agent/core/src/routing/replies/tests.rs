//! Tests of what counts as a failed request, and of the limit on reports.

use super::*;
use crate::testing::at_ms;
use Outcome::{Answered, AnsweredLate, Failed, Overdue};

fn waiting(seconds: u64) -> SessionEvidence {
    SessionEvidence {
        unanswered_for: Some(Duration::from_secs(seconds)),
        ..SessionEvidence::default()
    }
}

/// The reports on a request within 100 s, with their times. Then the reply arrives.
fn reported(change: impl Fn(u64, &mut SessionEvidence)) -> Vec<(u64, Outcome)> {
    let mut watch = ReplyWatch::default();
    let mut reports = Vec::new();
    for second in 1..100 {
        let mut seen = waiting(second);
        change(second, &mut seen);
        reports.extend(watch.review(&seen).map(|outcome| (second, outcome)));
    }
    reports.extend(watch.on_reply().map(|outcome| (100, outcome)));
    reports
}

#[test]
fn a_request_fails_when_its_client_gives_up_and_is_overdue_after_a_minute() {
    let late = [(60, Overdue), (100, AnsweredLate)];
    assert_eq!(reported(|_, _| {}), late);
    assert_eq!(reported(|_, s| s.has_client_closed = true), late);
    let gives_up = reported(|at, s| s.has_client_closed = at >= 5);
    assert_eq!(gives_up, [(5, Failed)]);
    let gives_up_late = reported(|at, s| s.has_client_closed = at >= 70);
    assert_eq!(gives_up_late, [(60, Overdue), (70, Failed)]);
}

#[test]
fn a_document_an_idle_connection_and_a_frozen_machine_prove_no_hang() {
    assert_eq!(reported(|at, s| s.is_bulk_upload = at < 30), []);
    assert_eq!(reported(|at, s| s.held_bytes = u32::from(at < 10)), []);
    assert_eq!(reported(|_, s| s.unanswered_for = None), [(100, Answered)]);
}

#[test]
fn every_end_without_a_byte_fails_unless_the_client_expected_none() {
    for (reason, seconds, has_client_closed, fails) in [
        (CloseReason::ServerAbort, 0, false, true),
        (CloseReason::Finished, 0, false, true),
        (CloseReason::Finished, 5, true, true),
        (CloseReason::Finished, 0, true, false),
        (CloseReason::ClientAbort, 1, false, false),
        (CloseReason::ClientAbort, 3, false, true),
        (CloseReason::LeaseEnded, 9, false, false),
    ] {
        let seen = SessionEvidence {
            has_client_closed,
            ..waiting(seconds)
        };
        let outcome = ReplyWatch::default().on_end(reason, &seen);
        assert_eq!(outcome, fails.then_some(Failed), "{reason:?} {seconds}");
    }
}

#[test]
fn a_flood_causes_few_reports_and_hides_no_other_kind() {
    let mut filter = ReplyFilter::default();
    let mut admits = |ms, client: u8, outcome, is_trial| {
        let seen = Exchange {
            server: ServerId(1),
            port: 80,
            local: ([10, 0, 0, 100], 80).into(),
            client: [10, 0, 0, client].into(),
            outcome,
            began: at_ms(ms),
        };
        filter.admits(at_ms(ms), &seen, is_trial)
    };
    assert_eq!(
        (0..99).filter(|ms| admits(*ms, 1, Answered, false)).count(),
        1
    );
    assert_eq!(
        (2..99).filter(|c| admits(100, *c, Answered, false)).count(),
        3
    );
    assert!(admits(101, 1, Failed, false));
    assert!(admits(102, 99, Answered, true));
    assert!(admits(2000, 1, Answered, false));
}
