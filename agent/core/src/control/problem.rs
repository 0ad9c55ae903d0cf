//! What is wrong with the cluster: one problem for each cause, with all its symptoms.
//!
//! ```text
//!   conditions, advisories --> symptoms --grouped by cause--> problems --> cards, alerts
//!                                  `--> `conditions`, `warnings`, `advisories` --> verdict
//! ```

use crate::base::time::Timestamp;
use crate::control::conditions::{Condition, ConditionKind};
use crate::model::Severity;
use std::collections::{BTreeMap, BTreeSet};

/// One cause, and everything that follows from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The cause. It stays the same until a deeper cause takes the symptoms over.
    pub id: ProblemId,
    /// The effect: critical if clients are not served, a notice if the problem is planned.
    pub severity: Severity,
    pub card: Card,
    /// The first one is closest to the cause.
    pub symptoms: Vec<Symptom>,
}

impl Problem {
    /// When the cause or its outage began. The other symptoms do not count, because a server may
    /// have been down long before its node was lost.
    pub fn since(&self) -> Option<Timestamp> {
        let (first, others) = self.symptoms.split_first()?;
        let outages = others.iter().filter(|s| s.severity == Severity::Critical);
        outages.chain([first]).filter_map(|s| s.since).min()
    }

    /// Whether a condition is among the symptoms.
    pub fn explains(&self, kind: ConditionKind, subject: &str) -> bool {
        let mut symptoms = self.symptoms.iter();
        symptoms.any(|s| s.is(kind) && s.id.subject == subject)
    }
}

/// Identifies a problem or a symptom. Plain advisories may share one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProblemId {
    pub kind: ProblemKind,
    /// As in [`Condition::subject`].
    pub subject: String,
}

impl ProblemId {
    pub fn new(kind: impl Into<ProblemKind>, subject: &str) -> ProblemId {
        ProblemId {
            kind: kind.into(),
            subject: subject.to_owned(),
        }
    }
}

/// The kind of a condition, or of an advisory that has a card of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    Condition(ConditionKind),
    /// Members have not rejoined since a recovery.
    Rejoin,
    /// A server is on a node that is not a member.
    NotJoined,
    /// A service has reached `maxconn`, so new connections must wait.
    FrontendFull,
    /// A change of the timing is incomplete.
    TimingChange,
    /// A channel's rate limit or hours hold back an alert.
    AlertsHeld,
}

impl ProblemKind {
    /// The kind that a symptom has among the conditions.
    pub const fn as_condition(self) -> ConditionKind {
        match self {
            ProblemKind::Condition(kind) => kind,
            _ => ConditionKind::Advisory,
        }
    }
}

impl From<ConditionKind> for ProblemKind {
    fn from(kind: ConditionKind) -> ProblemKind {
        ProblemKind::Condition(kind)
    }
}

/// A condition or an advisory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Symptom {
    pub id: ProblemId,
    pub severity: Severity,
    pub text: String,
    /// `None` if its start is unknown.
    pub since: Option<Timestamp>,
}

impl Symptom {
    pub fn of(condition: Condition, since: Option<Timestamp>) -> Symptom {
        Symptom {
            id: ProblemId::new(condition.kind, &condition.subject),
            severity: condition.severity,
            text: condition.text,
            since,
        }
    }

    pub fn warning(kind: ProblemKind, subject: &str, text: String) -> Symptom {
        Symptom {
            id: ProblemId::new(kind, subject),
            severity: Severity::Warning,
            text,
            since: None,
        }
    }

    /// A warning whose text is its whole card.
    pub fn advisory(text: String) -> Symptom {
        Symptom::warning(ConditionKind::Advisory.into(), "", text)
    }

    pub fn is(&self, kind: ConditionKind) -> bool {
        self.id.kind.as_condition() == kind
    }
}

/// A problem in words. No decision may depend on them. All but `what` may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Card {
    /// The headline, in one sentence.
    pub what: String,
    /// The text of a symptom, if the next step depends on it.
    pub cause: String,
    /// What the problem means for the devices.
    pub effect: String,
    pub next_step: String,
    /// A command that helps with the next step.
    pub command: String,
    /// Where the web UI offers a restart.
    pub failed_services: FailedServices,
}

/// The nodes whose application has stopped or hangs, each with the ports that are known to fail.
pub type FailedServices = BTreeMap<String, BTreeSet<u16>>;
