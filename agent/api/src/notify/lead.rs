//! Words the subject and the first paragraphs of a message to people.
//!
//! The subject must be enough for somebody who has read no other message. It therefore begins with
//! `CRITICAL` for as long as a critical problem is open, and it names what remains.

use ha_admin_client::drill::{Outcome, StoredReport, Verdict};
use ha_core::base::text::abbreviated;
use ha_core::base::time::Timestamp;
use ha_core::base::units::{count, measured, millis, span};
use ha_core::control::availability::CRITICAL_AFTER;
use ha_core::control::notify::{Briefing, News, OpenProblem};
use ha_core::control::problem::Card;
use ha_core::model::Severity;
use ha_core::state::Facts;
use ha_core::state::failover_report::{FailoverReport, FailoverSubject};
use ha_notify::{Label, Lead, MessageEvent};
use ha_proto::control as pb;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The characters of one statement in a subject.
const STATEMENT_MAX: usize = 120;
/// The error between the dates of a fault, an outage and a move of the VIP that belong together.
pub(super) const NOTICED_WITHIN_MS: u64 = 5000;

/// What the cluster has recorded about the past.
pub(super) struct Records<'a> {
    pub(super) facts: &'a Facts,
    /// Empty if the outage history is not available.
    pub(super) outages: &'a [pb::ServiceOutages],
    /// Newest first.
    pub(super) drills: &'a [StoredReport],
}

/// The order of the statements that are not critical, least important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Routine,
    Warning,
    Move,
    End,
    Beginning,
}

struct Statement {
    label: Label,
    rank: Rank,
    headline: String,
    paragraph: String,
}

impl Statement {
    fn is_critical(&self) -> bool {
        self.label == Label::Open(Severity::Critical)
    }

    /// The headline after another one.
    fn aside(&self) -> String {
        match self.label {
            Label::Resolved => format!("Resolved: {}", self.headline),
            Label::Open(_) => self.headline.clone(),
        }
    }
}

/// Returns `None` if the briefing has no news.
pub(super) fn compose(
    briefing: &Briefing,
    events: &[MessageEvent],
    records: &Records<'_>,
) -> Option<Lead> {
    let statements = briefing
        .news
        .iter()
        .filter_map(|news| state(news, events, records));
    let mut statements = Vec::from_iter(statements);
    let warning = Label::Open(Severity::Warning);
    statements.sort_by_key(|s| Reverse((s.is_critical(), s.rank, s.label == warning)));
    let mut remaining = briefing.remaining.as_slice();
    if !statements.first()?.is_critical()
        && let [outage, rest @ ..] = remaining
        && outage.severity == Severity::Critical
    {
        let mut reminder = began(outage, outage.severity);
        reminder.headline += " (still open)";
        statements.insert(0, reminder);
        remaining = rest;
    }
    let (first, others) = statements.split_first()?;
    let is_alike = |s: &&Statement| s.rank == first.rank && s.label == first.label;
    let alike = others
        .iter()
        .filter(|s| s.rank >= Rank::End && is_alike(s))
        .count();
    let aside = others.iter().find(|s| s.rank >= Rank::Move && !is_alike(s));
    let unnamed = others.len() - alike - usize::from(aside.is_some());
    let has_more_outages = alike > 0 || remaining.iter().any(|p| p.severity == Severity::Critical);
    let failed = briefing.failed_services.len();
    let mut subject = if first.is_critical() && has_more_outages && failed > 1 {
        // A phone shows only the start of a subject.
        vec![
            format!("{failed} services are down"),
            first.headline.clone(),
        ]
    } else {
        let more = match first.rank {
            Rank::End => "more resolved problem",
            _ => "more new problem",
        };
        let more = (alike > 0).then(|| count(alike as u64, more));
        [first.headline.clone()].into_iter().chain(more).collect()
    };
    if let [worst, rest @ ..] = remaining {
        let headline = and_more(&headline(&worst.card.what), rest.len());
        subject.push(format!("Still open: {headline}"));
    } else if briefing.is_complete && first.rank == Rank::Move && first.label == warning {
        // No message follows that would call this warning off.
        subject.push("No problem is open".to_owned());
    }
    subject.extend(aside.map(Statement::aside));
    subject.extend((unnamed > 0).then(|| count(unnamed as u64, "more change")));
    let mut paragraphs = vec![first.paragraph.clone()];
    let mut open = remaining
        .iter()
        .map(|p| format!("Still open: {}", card_text(&p.card)));
    paragraphs.extend(open.next());
    paragraphs.extend(others.iter().map(|s| s.paragraph.clone()));
    paragraphs.extend(open);
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    Some(Lead {
        label: first.label,
        headline: subject.join(". "),
        paragraphs,
    })
}

fn state(news: &News, events: &[MessageEvent], records: &Records<'_>) -> Option<Statement> {
    Some(match news {
        News::Began { problem, severity } => began(problem, *severity),
        News::Ended {
            headline,
            since,
            until,
        } => ended(headline.as_deref(), *since, *until, records),
        News::Failover {
            severity,
            owner,
            report,
            cause,
        } => report
            .as_ref()
            .and_then(|report| quorum_restored(owner, report.at, records.outages))
            .unwrap_or_else(|| {
                failover(
                    *severity,
                    owner,
                    report.as_deref(),
                    cause.as_deref(),
                    records.facts,
                )
            }),
        News::Drill(period) => {
            let mut reports = records.drills.iter();
            drill(reports.rfind(|d| period.contains(&Timestamp(d.at_ms))))
        }
        News::Event(index) => {
            let event = events.get(*index)?;
            Statement {
                label: Label::Open(event.severity),
                rank: rank(event.severity, Rank::Warning),
                headline: headline(event.summary.as_ref().unwrap_or(&event.text)),
                // The list of events has the whole text.
                paragraph: String::new(),
            }
        }
    })
}

/// Planned work hides no warning.
fn rank(severity: Severity, as_warning: Rank) -> Rank {
    if severity >= Severity::Warning {
        as_warning
    } else {
        Rank::Routine
    }
}

fn began(problem: &OpenProblem, severity: Severity) -> Statement {
    let mut title = headline(&problem.card.what);
    // The loss of quorum is a critical event even if a survivor serves, which the effect says.
    if severity > problem.severity && !problem.card.effect.is_empty() {
        title = format!("{title}. {}", headline(&problem.card.effect));
    }
    Statement {
        label: Label::Open(severity),
        rank: rank(severity, Rank::Beginning),
        headline: title,
        paragraph: card_text(&problem.card),
    }
}

fn ended(
    what: Option<&str>,
    since: Option<Timestamp>,
    until: Timestamp,
    records: &Records<'_>,
) -> Statement {
    let mut title = headline(what.unwrap_or("The outage has ended"));
    let mut paragraph = format!("Resolved: {title}.");
    if let Some(since) = since {
        let loss = Loss::between(since, until, records);
        if what.is_some() {
            let length = span(until.0.saturating_sub(since.0));
            title += &format!(" (lasted {length})");
            paragraph += &format!(" The problem lasted {length}.");
        } else if let Some(longest) = loss.downtime_ms.values().max() {
            title += &format!(" (lasted {})", span(*longest));
        }
        paragraph = sentences([paragraph, loss.describe()]);
    }
    Statement {
        label: Label::Resolved,
        rank: Rank::End,
        headline: title,
        paragraph,
    }
}

/// Words a move of the VIP as the end of an outage, if the cluster had no quorum until then.
fn quorum_restored(
    owner: &str,
    moved_at: Timestamp,
    outages: &[pb::ServiceOutages],
) -> Option<Statement> {
    let periods = outages.iter().flat_map(|service| &service.periods);
    // After a power loss, the application may start later than the agent.
    if periods.clone().any(|p| p.is_ongoing && !p.is_unknown) {
        return None;
    }
    let downtime_ms = periods
        .filter(|p| p.cause == "quorum-lost" && p.end_ms.abs_diff(moved_at.0) <= NOTICED_WITHIN_MS)
        .map(|p| p.end_ms.saturating_sub(p.start_ms))
        .max()
        .filter(|ms| *ms >= millis(CRITICAL_AFTER))?;
    let title = format!(
        "The cluster had no quorum (downtime {}). {owner} now serves the virtual IP",
        measured(downtime_ms)
    );
    Some(Statement {
        label: Label::Resolved,
        rank: Rank::End,
        paragraph: format!("Resolved: {title}."),
        headline: title,
    })
}

fn failover(
    severity: Severity,
    owner: &str,
    report: Option<&FailoverReport>,
    cause: Option<&str>,
    facts: &Facts,
) -> Statement {
    let (mut title, usual_cause) = match report.map(|r| &r.what) {
        Some(FailoverSubject::Owner { from, .. }) if from != owner => (
            format!("The virtual IP moved from {from} to {owner}"),
            format!("{from} stopped answering"),
        ),
        Some(_) => (
            format!("{owner} serves the virtual IP again"),
            format!("{owner} was restarted, paused or without quorum"),
        ),
        None => (format!("{owner} serves the virtual IP"), String::new()),
    };
    let course = report.and_then(|r| r.course.as_deref());
    if let Some(gap) = course.and_then(|c| c.gap.as_ref()) {
        let wait = if facts.config.has_routed_vip() {
            ", plus the wait for the network"
        } else {
            ""
        };
        title += &format!(" (downtime {}{wait})", measured(millis(gap.length)));
    }
    let cause = match cause {
        Some(cause) => format!("Cause: {cause}"),
        None if severity >= Severity::Warning => usual_cause,
        None => String::new(),
    };
    let cut = course.and_then(|c| c.sessions).unwrap_or(0);
    Statement {
        label: Label::Open(severity),
        rank: rank(severity, Rank::Move),
        paragraph: sentences([title.clone(), cause, cut_connections(cut.into())]),
        headline: title,
    }
}

fn drill(stored: Option<&StoredReport>) -> Statement {
    let report = stored.map(|stored| &stored.report);
    let (severity, result) = match report.map(|report| report.outcome()) {
        Some(Outcome::Passed) => (Severity::Notice, "passed"),
        Some(Outcome::Incomplete) => (Severity::Notice, "skipped some steps, and is no pass"),
        Some(Outcome::Interrupted) => (Severity::Notice, "was interrupted"),
        Some(Outcome::Failed) => (Severity::Warning, "failed"),
        None => (Severity::Warning, "ended without a report"),
    };
    let mut title = format!("The failover drill {result}");
    let steps = report.iter().flat_map(|report| &report.steps);
    if let Some(longest) = steps.clone().filter_map(|step| step.downtime_ms).max() {
        title += &format!(" (longest downtime {})", measured(longest));
    }
    let mut parts = vec![title.clone()];
    parts.extend(stored.map(|s| format!("{} ran it. Steps: {}", s.by, s.report.tally())));
    parts.extend(
        steps
            .filter(|s| s.result == Verdict::Failed)
            .map(|s| s.summary()),
    );
    Statement {
        label: Label::Open(severity),
        rank: Rank::Warning,
        headline: title,
        paragraph: sentences(parts),
    }
}

/// What the devices lost while a problem lasted.
struct Loss<'a> {
    /// By the service's display name.
    downtime_ms: BTreeMap<&'a str, u64>,
    has_gaps: bool,
    connections: u64,
}

impl<'a> Loss<'a> {
    fn between(since: Timestamp, until: Timestamp, records: &Records<'a>) -> Self {
        let earliest = since.0.saturating_sub(NOTICED_WITHIN_MS);
        let reports = records.facts.failovers.kept.iter();
        let reports = reports.filter(|r| (earliest..=until.0).contains(&r.at.0));
        let mut loss = Loss {
            downtime_ms: BTreeMap::new(),
            has_gaps: records.outages.is_empty(),
            connections: reports
                .filter_map(|r| r.course.as_ref()?.sessions)
                .map(u64::from)
                .sum(),
        };
        for service in records.outages {
            let names = &records.facts.config.display_names;
            let name = match service.last_name.as_str() {
                "" if service.is_floating_ip => names.virtual_ip_name(&service.service),
                "" => names.service_name(&service.service),
                removed => removed,
            };
            let overlaps = |p: &&pb::OutagePeriod| p.end_ms >= earliest && p.start_ms < until.0;
            for period in service.periods.iter().filter(overlaps) {
                if period.is_unknown {
                    loss.has_gaps = true;
                    continue;
                }
                // An outage that began much earlier belongs to another problem.
                let is_own = period.start_ms > earliest;
                let start = if is_own { period.start_ms } else { since.0 };
                *loss.downtime_ms.entry(name).or_default() +=
                    period.end_ms.min(until.0).saturating_sub(start);
            }
        }
        loss
    }

    fn describe(&self) -> String {
        let each = self
            .downtime_ms
            .iter()
            .map(|(name, ms)| format!("{name} for {}", span(*ms)));
        let services = Vec::from_iter(each).join(", ");
        let mut parts = Vec::new();
        if !services.is_empty() {
            parts.push(format!("In that time, devices could not use {services}"));
        }
        if self.has_gaps {
            parts.push("The outage history does not cover all of that time".to_owned());
        }
        if parts.is_empty() {
            parts.push("No service had an outage".to_owned());
        }
        parts.push(cut_connections(self.connections));
        sentences(parts)
    }
}

fn cut_connections(number: u64) -> String {
    match number {
        0 => String::new(),
        _ => format!("Devices lost {}", count(number, "open connection")),
    }
}

fn card_text(card: &Card) -> String {
    let labelled = |label: &str, text: &str| match text {
        "" => String::new(),
        _ => format!("{label}: {text}"),
    };
    sentences([
        card.what.clone(),
        card.effect.clone(),
        card.next_step.clone(),
        labelled("Command", &card.command),
        // It comes last, because a long paragraph is cut.
        labelled("Cause", &card.cause),
    ])
}

/// Joins the parts that are not empty, and ends each with a full stop.
fn sentences(parts: impl IntoIterator<Item = String>) -> String {
    let parts = parts.into_iter().filter(|part| !part.is_empty());
    Vec::from_iter(parts.map(|part| format!("{}.", part.trim_end_matches('.')))).join(" ")
}

fn headline(sentence: &str) -> String {
    abbreviated(sentence.trim_end_matches('.'), STATEMENT_MAX)
}

fn and_more(headline: &str, others: usize) -> String {
    match others {
        0 => headline.to_owned(),
        _ => format!("{headline} (and {others} more)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::control::conditions::ConditionKind;
    use ha_core::model::Naming;
    use ha_core::state::ClusterState;
    use std::sync::Arc;

    /// The lead after n3 was unreachable from second 100 to 160, with an outage from 98 to 130.
    fn after_the_end(remaining: Option<Severity>) -> Lead {
        let mut briefing = Briefing::default();
        briefing.news.push(News::Ended {
            headline: Some("n3 is unreachable.".to_owned()),
            since: Some(Timestamp(100_000)),
            until: Timestamp(160_000),
        });
        briefing
            .remaining
            .extend(remaining.map(|severity| OpenProblem {
                cause: (ConditionKind::BackendDown, "b".to_owned()),
                severity,
                card: Card {
                    what: "Phoenix is not answering.".to_owned(),
                    next_step: "Start it.".to_owned(),
                    ..Card::default()
                },
            }));
        let period = |(start_ms, end_ms)| pb::OutagePeriod {
            start_ms,
            end_ms,
            ..Default::default()
        };
        let outages = [pb::ServiceOutages {
            service: "print".to_owned(),
            periods: [(70_000, 80_000), (98_000, 130_000)].map(period).into(),
            ..Default::default()
        }];
        let state = ClusterState::default();
        let records = Records {
            facts: &state.facts,
            outages: &outages,
            drills: &[],
        };
        compose(&briefing, &[], &records).unwrap()
    }

    #[test]
    fn an_end_has_the_length_and_the_loss() {
        let lead = after_the_end(None);
        assert_eq!(lead.label, Label::Resolved);
        assert_eq!(lead.headline, "n3 is unreachable (lasted 1m)");
        assert!(
            lead.paragraphs[0].ends_with("devices could not use print for 32s."),
            "{lead:?}"
        );
    }

    /// Describes an outage of 30 seconds.
    fn loss_of(service: pb::ServiceOutages, facts: &Facts) -> String {
        let outages = [pb::ServiceOutages {
            periods: vec![pb::OutagePeriod {
                start_ms: 10_000,
                end_ms: 40_000,
                ..Default::default()
            }],
            ..service
        }];
        let records = Records {
            facts,
            outages: &outages,
            drills: &[],
        };
        Loss::between(Timestamp(10_000), Timestamp(40_000), &records).describe()
    }

    #[test]
    fn a_removed_service_keeps_its_display_name() {
        let removed = pb::ServiceOutages {
            service: "print".to_owned(),
            last_name: "Printing".to_owned(),
            ..Default::default()
        };
        assert_eq!(
            loss_of(removed, &Facts::default()),
            "In that time, devices could not use Printing for 30s."
        );
    }

    #[test]
    fn a_floating_ip_goes_by_its_display_name() {
        let naming = Naming {
            display_name: Some("Archive".to_owned()),
            ..Default::default()
        };
        let mut facts = Facts::default();
        let names = &mut Arc::make_mut(&mut facts.config).display_names;
        names.virtual_ips.insert("vip2".to_owned(), naming);
        let floating = pb::ServiceOutages {
            service: "vip2".to_owned(),
            is_floating_ip: true,
            ..Default::default()
        };
        assert_eq!(
            loss_of(floating, &facts),
            "In that time, devices could not use Archive for 30s."
        );
    }

    #[test]
    fn the_subject_of_an_end_names_what_remains() {
        let lead = after_the_end(Some(Severity::Warning));
        assert_eq!(lead.label, Label::Resolved);
        assert!(
            lead.headline
                .ends_with(". Still open: Phoenix is not answering")
        );

        let lead = after_the_end(Some(Severity::Critical));
        assert_eq!(lead.label, Label::Open(Severity::Critical));
        assert!(
            lead.headline
                .starts_with("Phoenix is not answering (still open). Resolved: n3")
        );
        assert_eq!(lead.paragraphs[0], "Phoenix is not answering. Start it.");
    }

    #[test]
    fn only_the_move_that_ends_a_loss_of_quorum_is_resolved() {
        let mut outages = [pb::ServiceOutages {
            periods: vec![pb::OutagePeriod {
                start_ms: 1000,
                end_ms: 40_000,
                cause: "quorum-lost".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        }];
        let statement = quorum_restored("n1", Timestamp(40_100), &outages).unwrap();
        assert_eq!(statement.label, Label::Resolved);
        assert!(statement.headline.contains("(downtime 39.0 s)"));
        assert!(quorum_restored("n1", Timestamp(60_000), &outages).is_none());
        outages[0].periods.push(pb::OutagePeriod {
            is_ongoing: true,
            ..Default::default()
        });
        assert!(quorum_restored("n1", Timestamp(40_100), &outages).is_none());
    }

    fn problem(what: &str, severity: Severity) -> OpenProblem {
        OpenProblem {
            cause: (ConditionKind::ServerDown, what.to_owned()),
            severity,
            card: Card {
                what: what.to_owned(),
                ..Card::default()
            },
        }
    }

    fn subject(briefing: &Briefing) -> String {
        let records = Records {
            facts: &ClusterState::default().facts,
            outages: &[],
            drills: &[],
        };
        compose(briefing, &[], &records).unwrap().headline
    }

    #[test]
    fn a_new_warning_is_named_after_the_open_outage() {
        let mut briefing = Briefing::default();
        briefing.remaining.push(problem("Old", Severity::Critical));
        briefing.news.push(News::Began {
            problem: problem("New", Severity::Warning),
            severity: Severity::Warning,
        });
        assert_eq!(subject(&briefing), "Old (still open). New");
    }

    #[test]
    fn the_subject_counts_the_failed_services() {
        let mut briefing = Briefing::default();
        briefing.failed_services = (1..=30).map(|n| format!("s{n}")).collect();
        let began = |n| News::Began {
            problem: problem(&format!("s{n} has no usable server"), Severity::Critical),
            severity: Severity::Critical,
        };
        briefing.news = (1..=21).map(began).collect();
        assert_eq!(
            subject(&briefing),
            "30 services are down. s1 has no usable server"
        );
    }
}
