//! Tests of what counts as an unanswered request, and of the limit on reports.

use super::*;
use crate::testing::at_ms;

fn waiting(seconds: u64) -> SessionEvidence {
    SessionEvidence {
        unanswered_for: Some(Duration::from_secs(seconds)),
        ..SessionEvidence::default()
    }
}

/// The seconds at which a request is reported within a minute.
fn reported(change: impl Fn(u64, &mut SessionEvidence)) -> Vec<u64> {
    let mut watch = ReplyWatch::default();
    Vec::from_iter((1..60).filter(|second| {
        let mut seen = waiting(*second);
        change(*second, &mut seen);
        watch.review(&seen).is_some()
    }))
}

#[test]
fn a_request_is_unanswered_once_its_client_gives_up_or_after_15_s() {
    assert_eq!(reported(|_, _| {}), [15]);
    assert_eq!(reported(|at, s| s.has_client_closed = at >= 5), [5]);
    assert_eq!(reported(|_, s| s.has_client_closed = true), [15]);
}

#[test]
fn a_document_an_idle_connection_and_a_frozen_machine_prove_no_hang() {
    assert!(reported(|at, s| s.is_bulk_upload = at < 30).is_empty());
    assert!(reported(|_, s| s.unanswered_for = None).is_empty());
    assert!(reported(|at, s| s.held_bytes = u32::from(at < 10)).is_empty());
}

#[test]
fn an_end_counts_if_the_server_resets_or_the_client_has_waited() {
    let unanswered = |seconds| Some(Outcome::Unanswered(Duration::from_secs(seconds)));
    for (reason, seconds, expected) in [
        (CloseReason::ServerAbort, 0, unanswered(0)),
        (CloseReason::ClientAbort, 1, None),
        (CloseReason::ClientAbort, 3, unanswered(3)),
        (CloseReason::LeaseEnded, 9, None),
        (CloseReason::Finished, 9, Some(Outcome::OneWay)),
    ] {
        let outcome = ReplyWatch::default().on_end(reason, &waiting(seconds));
        assert_eq!(outcome, expected, "{reason:?}");
    }
}

#[test]
fn a_flood_causes_few_reports_and_hides_no_other_client() {
    let mut filter = ReplyFilter::default();
    let mut admit = |ms, client: u8, outcome| {
        filter.admit(
            at_ms(ms),
            (ServerId(1), 80),
            [10, 0, 0, client].into(),
            outcome,
        )
    };
    let reset = Outcome::Unanswered(Duration::ZERO);
    assert_eq!(
        (0..100)
            .filter_map(|ms| admit(ms, 1, Outcome::Prompt))
            .count(),
        1
    );
    let reports = Vec::from_iter((100..200).filter_map(|ms| admit(ms, 1, reset)));
    assert_eq!(reports.len(), 1);
    assert_eq!((reports[0].prompt, reports[0].replied_at), (99, at_ms(99)));
    assert_eq!(
        (2..200)
            .filter_map(|client| admit(200, client, reset))
            .count(),
        15
    );
    assert!(admit(201, 1, Outcome::Bytes).is_some());
}
