//! The notice that pauses of the VIP owner keep causing failovers.
//!
//! It is a problem without a condition, so it neither raises the verdict nor sends an alert.

use crate::base::time::{Timestamp, format_duration};
use crate::control::problem::{Card, Problem, ProblemId, ProblemKind};
use crate::model::{Severity, Timing};
use crate::state::Facts;
use crate::state::events::EventKind;
use crate::state::events::rating::rated;
use crate::state::events::typed::TypedEvent;
use crate::state::stored_text::pause_length;
use std::collections::BTreeSet;
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;
/// Long enough to show a weekly backup.
const PERIOD: Duration = Duration::from_millis(30 * DAY_MS);
const DAYS_MIN: usize = 3;
const LISTED_MAX: usize = 5;
/// A pause and its failover are both recorded only after the election, in either order.
const RECORDED_WITHIN: Duration = Duration::from_secs(15);

struct Pause<'a> {
    node: &'a str,
    recorded: Timestamp,
    length: Duration,
}

impl Pause<'_> {
    /// An owner tolerates a pause of just under half the failover timeout.
    fn covering_timeout(&self) -> Duration {
        Duration::from_secs((self.length.as_secs_f64() * 2.0) as u64 + 1)
    }

    fn coincides_with(&self, at: Timestamp) -> bool {
        at <= self.recorded + RECORDED_WITHIN && self.recorded <= at + self.length + RECORDED_WITHIN
    }
}

/// The pauses during which their node lost the VIP to another, oldest first.
fn pauses_with_failover(facts: &Facts) -> Vec<Pause<'_>> {
    let mut owner = None;
    let mut losses = Vec::new();
    let mut pauses = Vec::new();
    for entry in rated(facts) {
        let recorded = entry.event.at;
        if let EventKind::OwnerChanged { node, .. } = &entry.event.what {
            let former = owner.replace(node).filter(|former| *former != node);
            if entry.is_failover() && !entry.is_during_drill {
                losses.extend(former.map(|former| (former, recorded)));
            }
        } else if let Some(TypedEvent::Stall { node, text }) = entry.event.what.typed() {
            pauses.extend(pause_length(text).map(|length| Pause {
                node,
                recorded,
                length,
            }));
        }
    }
    pauses.retain(|p| {
        losses
            .iter()
            .any(|(node, at)| *node == p.node && p.coincides_with(*at))
    });
    pauses
}

/// Pauses that `failover_timeout` covers do not count, so raising it ends the notice.
pub fn notice(facts: &Facts, failover_timeout: Duration, now: Timestamp) -> Option<Problem> {
    let mut pauses = pauses_with_failover(facts);
    pauses.retain(|p| {
        now.saturating_since(p.recorded) < PERIOD && p.covering_timeout() > failover_timeout
    });
    let days = BTreeSet::from_iter(pauses.iter().map(|p| p.recorded.0 / DAY_MS)).len();
    if days < DAYS_MIN {
        return None;
    }
    let latest = pauses.iter().rev().take(LISTED_MAX).map(|p| {
        format!(
            "{} paused for {:.1} s at {}",
            p.node,
            p.length.as_secs_f64(),
            p.recorded
        )
    });
    Some(Problem {
        id: ProblemId::new(ProblemKind::OwnerPauses, ""),
        severity: Severity::Notice,
        card: Card {
            what: format!("Pauses of its owner have moved the virtual IP on {days} days."),
            cause: Vec::from_iter(latest).join("; "),
            effect: "Each such move resets the open connections.".to_owned(),
            next_step: advice(&pauses),
            command: "ha-cli events --grep stall".to_owned(),
            ..Card::default()
        },
        symptoms: Vec::new(),
    })
}

fn advice(pauses: &[Pause<'_>]) -> String {
    let timeouts = pauses.iter().map(Pause::covering_timeout);
    let allowed = Vec::from_iter(timeouts.filter(|t| *t <= Timing::FAILOVER_TIMEOUT_MAX));
    let Some(timeout) = allowed.iter().copied().max().map(format_duration) else {
        return "No failover timeout reliably covers such long pauses. Move the virtual IP away before a snapshot or a migration.".to_owned();
    };
    format!(
        "`failover_timeout = \"{timeout}\"` would have covered {} of the {} pauses. Set it under Settings > Timing if a failover after a power loss may take that long.",
        allowed.len(),
        pauses.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Epoch;
    use crate::state::stored_text::STALLED;

    /// The VIP alternates between `a` and `b`, and each move comes with one of the `pauses`.
    fn history(every_ms: u64, pauses: [(&str, f64); 3]) -> Facts {
        let mut facts = Facts::default();
        let events = std::sync::Arc::make_mut(&mut facts.events);
        let acquired = |turn: u64| EventKind::OwnerChanged {
            node: ["a", "b"][turn as usize % 2].into(),
            epoch: Epoch(turn),
            reason: String::new(),
        };
        events.add(Timestamp(0), acquired(0), "");
        for (turn, (node, seconds)) in (1..).zip(pauses) {
            let at = Timestamp(turn * every_ms);
            let pause = EventKind::Note {
                kind: "stall".into(),
                text: STALLED.fill(&[&node, &seconds, &turn]),
            };
            events.add(at, acquired(turn), "");
            events.add(at + Duration::from_secs_f64(seconds), pause, "");
        }
        facts
    }

    fn card(facts: &Facts, timeout: u64, day: u64) -> Option<Card> {
        Some(notice(facts, Duration::from_secs(timeout), Timestamp(day * DAY_MS))?.card)
    }

    #[test]
    fn the_notice_names_the_pauses_and_the_timeout_that_covers_them() {
        for ([first, second, third], expected) in [
            ([3.0, 4.2, 2.5], "\"9s\"` would have covered 3 of the 3"),
            ([3.0, 60.0, 2.5], "\"7s\"` would have covered 2 of the 3"),
            ([9.0, 60.0, 8.0], "No failover timeout"),
        ] {
            let facts = history(DAY_MS, [("a", first), ("b", second), ("a", third)]);
            let card = card(&facts, 2, 4).unwrap();
            let pause = format!("b paused for {second:.1} s at 1970-01-03");
            assert!(card.cause.contains(&pause), "{card:?}");
            assert!(card.next_step.contains(expected), "{card:?}");
        }
    }

    #[test]
    fn only_recent_uncovered_pauses_of_the_owner_on_several_days_count() {
        let owners = [("a", 3.0), ("b", 3.0), ("a", 3.0)];
        assert!(card(&history(DAY_MS, owners), 5, 30).is_some());
        assert_eq!(card(&history(DAY_MS, owners), 7, 4), None);
        assert_eq!(card(&history(DAY_MS, owners), 2, 32), None);
        assert_eq!(card(&history(DAY_MS / 24, owners), 2, 4), None);
        assert_eq!(card(&history(DAY_MS, [("c", 3.0); 3]), 2, 4), None);
    }
}
