//! The availability strip: one segment for each day of a service's history.

use super::{age, prose, time};
use crate::form::encoded;
use crate::snapshot::{OUTAGE_DAYS, Snapshot};
use ha_admin_client::availability::{PeriodKind, availability_percent, length_ms, outages};
use ha_config::month::Day;
use ha_core::base::units::measured;
use ha_proto::control::{OutagesReply, ServiceOutages};
use maud::{Html, html};
use std::collections::{BTreeMap, BTreeSet};

pub fn of_service(snapshot: &Snapshot, name: &str) -> Html {
    strip(snapshot, name, false)
}

pub fn of_floating_ip(snapshot: &Snapshot, name: &str) -> Html {
    strip(snapshot, name, true)
}

fn strip(snapshot: &Snapshot, name: &str, is_floating_ip: bool) -> Html {
    let reply = &snapshot.outages;
    let mut recorded = reply.services.iter().filter(|s| s.since_ms < s.until_ms);
    let Some(history) = recorded.rfind(|s| s.service == name && s.is_floating_ip == is_floating_ip)
    else {
        return html! {};
    };
    let axis = html! {
        p.axis aria-hidden="true" {
            @if let Some(first) = snapshot.days.first() { span { (first.name) } }
            span { "Today" }
        }
    };
    html! {
        div.strip {
            p.head {
                span {
                    strong { (availability_percent(history)) "%" }
                    span.quiet {
                        @if history.since_ms > reply.since_ms { " since recording began" }
                        @else { " in the last " (OUTAGE_DAYS) " days" }
                    }
                }
                a href={ "/availability#" (encoded(&anchor(history))) } { "Monthly report" }
            }
            (bar(history, &snapshot.days, &axis))
            p { (summary(reply, history)) }
        }
    }
}

/// States the last outage, and any unknown period after it.
fn summary(reply: &OutagesReply, history: &ServiceOutages) -> Html {
    let unknown = history
        .periods
        .last()
        .filter(|period| PeriodKind::of(period) == PeriodKind::Unknown);
    html! {
        @if let Some(outage) = outages(history).next_back() {
            @let start = outage[0].start_ms;
            @if outage.iter().any(|period| period.is_ongoing) {
                // The other nodes may be serving without this one.
                @let state = if reply.may_be_old.is_empty() { "Down" } else { "Probably down" };
                strong.bad { (state) " for " (age(start, reply.until_ms)) } ", since " (time(start)) "."
            } @else {
                "Last outage: " strong { (measured(outage.iter().map(length_ms).sum())) } " at " (time(start)) ". "
                @if let Some(longest) = outage.iter().max_by_key(|period| length_ms(period)) {
                    span.quiet { (prose(&longest.text)) }
                }
            }
        } @else {
            "No outage " @if unknown.is_some() { "was observed " }
            @if history.since_ms > reply.since_ms { "since " (time(history.since_ms)) "." }
            @else { "in the last " (OUTAGE_DAYS) " days." }
        }
        @if let Some(period) = unknown {
            @if period.is_ongoing { " The state has been unknown since " }
            @else { " The state was unknown for " (measured(length_ms(period))) " from " }
            (time(period.start_ms)) "."
        }
        @if !reply.may_be_old.is_empty() { " This node cannot confirm the recent history." }
    }
}

/// The id of the service's section in the monthly report.
pub fn anchor(history: &ServiceOutages) -> String {
    let kind = if history.is_floating_ip {
        "vip"
    } else {
        "service"
    };
    format!("{kind}-{}", history.service)
}

pub const fn tone(kind: PeriodKind) -> &'static str {
    match kind {
        PeriodKind::Removed | PeriodKind::Unknown => "unknown",
        PeriodKind::Planned => "planned",
        PeriodKind::Failover => "warning",
        PeriodKind::Outage => "bad",
    }
}

/// Draws a segment for each day, then `axis`, and a legend if any day lost time.
pub fn bar(history: &ServiceOutages, days: &[Day], axis: &Html) -> Html {
    let segments = Vec::from_iter(days.iter().map(|day| Segment::of(history, day)));
    let kinds = BTreeSet::from_iter(segments.iter().filter_map(Segment::kind));
    let affected = segments.iter().filter_map(Segment::kind).count();
    html! {
        div.days role="img" aria-label={ "Days with downtime or unknown time: " (affected) } {
            @for (day, segment) in days.iter().zip(&segments) {
                i class=[segment.class()] title={ (day.name) ": " (segment.describe()) } {}
            }
        }
        (axis)
        @if !kinds.is_empty() { p.marks aria-hidden="true" {
            span { i.good {} "Available" }
            @for kind in kinds.iter().rev() { span { i class=(tone(*kind)) {} (kind.label()) } }
        } }
    }
}

/// One day of a service's history.
struct Segment {
    is_recorded: bool,
    lost_ms: BTreeMap<PeriodKind, u64>,
}

impl Segment {
    fn of(history: &ServiceOutages, day: &Day) -> Segment {
        let overlap = |start: u64, end: u64| {
            end.min(day.bounds.end)
                .saturating_sub(start.max(day.bounds.start))
        };
        let mut lost_ms: BTreeMap<PeriodKind, u64> = BTreeMap::new();
        for period in &history.periods {
            let ms = overlap(period.start_ms, period.end_ms);
            if ms > 0 {
                *lost_ms.entry(PeriodKind::of(period)).or_default() += ms;
            }
        }
        let removed_ms = lost_ms.remove(&PeriodKind::Removed).unwrap_or(0);
        Segment {
            is_recorded: overlap(history.since_ms, history.until_ms) > removed_ms,
            lost_ms,
        }
    }

    /// Any outage marks the day. Otherwise the longest kind does, so that a failover cannot hide
    /// the unknown hours of a power loss.
    fn kind(&self) -> Option<PeriodKind> {
        let kinds = self.lost_ms.keys().copied();
        kinds.max_by_key(|kind| (*kind == PeriodKind::Outage, self.lost_ms[kind]))
    }

    fn class(&self) -> Option<&'static str> {
        self.is_recorded.then(|| self.kind().map_or("good", tone))
    }

    fn describe(&self) -> String {
        if !self.is_recorded {
            return "Not recorded".to_owned();
        }
        if self.lost_ms.is_empty() {
            return "Available".to_owned();
        }
        let lost = self.lost_ms.iter().rev();
        Vec::from_iter(lost.map(|(kind, ms)| format!("{} {}", kind.label(), measured(*ms))))
            .join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_config::time_text::TimeZone;
    use ha_proto::control::OutagePeriod;

    /// 10 February 1970 in UTC.
    const MIDNIGHT: u64 = 40 * 86_400_000;
    const NOW: u64 = MIDNIGHT + 3_600_000;

    fn render(since_ms: u64, until_ms: u64, periods: Vec<OutagePeriod>) -> String {
        let outages = OutagesReply {
            services: vec![ServiceOutages {
                since_ms,
                until_ms,
                periods,
                ..ServiceOutages::default()
            }],
            until_ms,
            ..OutagesReply::default()
        };
        let snapshot = Snapshot {
            outages,
            days: Day::latest(OUTAGE_DAYS, until_ms, &TimeZone::UTC),
            ..Snapshot::default()
        };
        of_service(&snapshot, "").into_string()
    }

    fn second(start_ms: u64) -> OutagePeriod {
        OutagePeriod {
            start_ms,
            end_ms: start_ms + 1000,
            text: "<b>".into(),
            ..OutagePeriod::default()
        }
    }

    #[test]
    fn an_outage_at_midnight_marks_both_days_and_causes_no_further_update() {
        let at = |now| render(0, now, vec![second(MIDNIGHT - 300)]);
        let strip = at(NOW);
        for part in [
            ">99.999%<",
            r#"class="good" title="8 Feb: Available""#,
            r#"class="bad" title="9 Feb: Outage 300 ms""#,
            r#"class="bad" title="10 Feb: Outage 700 ms""#,
            "Last outage: <strong>1.0 s",
            "&lt;b&gt;",
        ] {
            assert!(strip.contains(part), "{part}: {strip}");
        }
        assert_eq!(strip, at(NOW + 59_000));
    }

    #[test]
    fn unknown_time_outweighs_a_shorter_failover_but_no_outage() {
        for (cause, class) in [("failover", "unknown"), ("no-server", "bad")] {
            let short = OutagePeriod {
                cause: cause.into(),
                ..second(MIDNIGHT)
            };
            let unknown = OutagePeriod {
                is_unknown: true,
                is_ongoing: true,
                end_ms: NOW,
                ..second(NOW - 60_000)
            };
            let strip = render(0, NOW, vec![short, unknown]);
            assert!(
                strip.contains(&format!(r#"{class}" title="10 Feb"#)),
                "{strip}"
            );
            assert!(strip.contains("unknown since"), "{strip}");
        }
    }

    #[test]
    fn an_isolated_node_does_not_state_an_outage_as_a_fact() {
        let (mut reply, mut history) = (OutagesReply::default(), ServiceOutages::default());
        history.periods.push(OutagePeriod {
            is_ongoing: true,
            ..second(0)
        });
        assert!(
            summary(&reply, &history)
                .into_string()
                .contains(">Down for")
        );
        reply.may_be_old = "no quorum".into();
        assert!(
            summary(&reply, &history)
                .into_string()
                .contains(">Probably down for")
        );
    }

    #[test]
    fn a_new_service_claims_only_its_recorded_time() {
        let strip = render(NOW - 5000, NOW, Vec::new());
        assert!(
            strip.contains("No outage since") && !strip.contains("30 days"),
            "{strip}"
        );
        assert_eq!(strip.matches("Not recorded").count(), OUTAGE_DAYS - 1);
    }
}
