//! The problems of a status.

use crate::control::{Condition, Problem, StatusReply};
use crate::{Service, Verdict};

impl Problem {
    /// The kind for members that have not rejoined since a recovery.
    pub const REJOIN: &str = "rejoin";
    /// The kind for servers on nodes that have never joined, or were removed.
    pub const NOT_JOINED: &str = "not-joined";
    /// The kind for a frontend at its connection limit.
    pub const FRONTEND_FULL: &str = "frontend-full";
    /// The kind for repeated moves of the VIP.
    pub const VIP_FLAPPING: &str = "vip-flapping";
    /// The kind for a timing change that is incomplete.
    pub const TIMING_CHANGE: &str = "timing-change";
    /// The kind for a channel whose rate limit or hours hold back an alert.
    pub const ALERTS_HELD: &str = "alerts-held";

    /// A problem that has only the words of its condition.
    pub fn of(condition: Condition) -> Problem {
        Problem {
            kind: condition.kind.clone(),
            subject: condition.subject.clone(),
            severity: condition.severity.clone(),
            what: condition.text.clone(),
            symptoms: vec![condition],
            ..Problem::default()
        }
    }

    /// The symptoms that the other fields do not quote.
    pub fn details(&self) -> impl Iterator<Item = &Condition> {
        self.symptoms
            .iter()
            .filter(|c| c.text != self.what && c.text != self.cause)
    }
}

impl Condition {
    /// Wraps a warning that has no beginning and no end.
    pub fn advisory(text: String) -> Condition {
        Condition {
            kind: "advisory".to_owned(),
            severity: "warning".to_owned(),
            text,
            ..Condition::default()
        }
    }
}

impl StatusReply {
    /// The problems, after the findings of the [`Verdict`] if no problem is severe enough to explain
    /// it.
    pub fn problems_with_findings(&self) -> Vec<Problem> {
        let mut problems = self.problems.clone();
        let verdict = Verdict::without_conditions(self);
        let severity = match verdict.service {
            Service::Well | Service::Degraded | Service::Unknown => "warning",
            Service::None | Service::CutOff => "crit",
        };
        if problems.iter().all(|p| p.severity != severity) {
            let finding = |text| {
                Problem::of(Condition {
                    severity: severity.to_owned(),
                    ..Condition::advisory(text)
                })
            };
            problems.splice(..0, verdict.findings.into_iter().map(finding));
        }
        problems
    }
}
