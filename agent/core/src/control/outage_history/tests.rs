//! Tests of merging and bounding the outage history.

use super::*;
use crate::model::Frontend;
use crate::state::Facts;
use crate::state::outage_history::RETENTION;
use ServiceState::{Available, NoServer, QuorumLost};
use std::sync::Arc;

const UP: Finding = (Evidence::Owner, Available);
const DOWN: Finding = (Evidence::Owner, NoServer);

fn span(start: u64, end: u64, finding: Finding) -> Span {
    Span {
        start: Timestamp(start),
        end: Timestamp(end),
        finding,
    }
}

#[test]
fn the_strongest_finding_wins_in_any_order() {
    let ranges = (0..5).flat_map(|start| (start..5).map(move |end| (start, end)));
    let findings = [UP, DOWN, (Evidence::Silence, QuorumLost)];
    let all = Vec::from_iter(ranges.flat_map(|(start, end)| findings.map(|f| span(start, end, f))));
    let at = |spans: &[Span], ms| {
        let covering = spans.iter().filter(|s| (s.start.0..s.end.0).contains(&ms));
        covering.map(|s| s.finding).max()
    };
    for n in 0..all.len().pow(3) {
        let added = [0, 1, 2].map(|digit| all[n / all.len().pow(digit) % all.len()]);
        let mut timeline = Timeline::default();
        for span in added {
            timeline.add(span);
        }
        assert!(
            (0..5).all(|ms| at(&timeline.spans, ms) == at(&added, ms)),
            "{added:?}"
        );
        let is_minimal =
            |a: &Span, b: &Span| a.end < b.start || (a.end == b.start && a.finding != b.finding);
        assert!(timeline.spans.is_sorted_by(is_minimal), "{added:?}");
    }
}

#[test]
fn a_flapping_service_loses_only_its_own_history_which_becomes_unknown() {
    let mut facts = Facts::default();
    let [calm, flapping] = ["calm", "flapping"].map(|name| {
        let frontend = Frontend {
            name: name.to_owned(),
            ..Frontend::default()
        };
        Arc::make_mut(&mut facts.config).frontends.push(frontend);
        Service::new(name, false)
    });
    let flaps =
        (0..5000).flat_map(|n| [span(2 * n, 2 * n + 1, UP), span(2 * n + 1, 2 * n + 2, DOWN)]);
    let (start, end) = (Timestamp(0), Timestamp(10_000));
    facts.record_availability(
        &vec![
            (calm.clone(), vec![span(0, 5, DOWN)]),
            (flapping.clone(), flaps.collect()),
        ],
        end,
    );
    let late = [&calm, &flapping].map(|s| (s.clone(), vec![span(0, end.0, UP)]));
    facts.record_availability(&late.into(), end);
    let first = |service| {
        let period = periods(&facts.availability[service].timeline, start, end)[0];
        (period.end.0, period.state)
    };
    assert_eq!(first(&calm), (5, Some(NoServer)));
    assert_eq!(first(&flapping), (6000, None));
}

#[test]
fn spans_expire_by_observed_time_and_not_by_a_clock_step() {
    let (mut timeline, kept) = (Timeline::default(), RETENTION.as_secs() * 1000);
    timeline.add(span(0, 5, DOWN));
    for (observed, spans) in [(1, 2), (kept, 1)] {
        timeline.add(span(9 * kept, 9 * kept + observed, UP));
        timeline.limit(1);
        assert_eq!(timeline.spans.len(), spans);
    }
}
