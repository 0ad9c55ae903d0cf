//! What the event log says about each condition that a channel selects.

use super::Outgoing;
use crate::base::time::Timestamp;
use crate::control::conditions::ConditionKind;
use crate::control::problem::{Problem, ProblemId, Symptom};
use crate::model::{NotifyChannel, Severity};
use crate::state::Facts;
use crate::state::events::EventRecord;
use crate::state::events::open::{Episode, Episodes};
use crate::state::events::rating::{Rated, rated};
use crate::state::faults::Faults;
use crate::state::notify::{ConditionKey, SentAlert};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    episodes: Episodes,
    /// The channel did not exist at the beginning of these, or did not select them then.
    older: BTreeSet<ConditionKey>,
}

impl History {
    pub(super) fn of(notify: &NotifyChannel, facts: &Facts) -> History {
        let mut history = History::default();
        for r in rated(facts).filter(|r| r.is_wanted_by(notify)) {
            history.episodes.add(&r);
            let Some(change) = r.change.filter(|change| !change.has_ended) else {
                continue;
            };
            let key = (change.kind, change.subject.to_owned());
            if predates(&r, notify, facts) {
                history.older.insert(key);
            } else {
                history.older.remove(&key);
            }
        }
        history
    }

    /// Adds an alert that this node sends by itself. Its condition has the given `severity`.
    pub(super) fn add_local(&mut self, alert: &Outgoing, severity: Severity) {
        self.episodes.forget_ended();
        if let Some(key) = alert.begins() {
            // Such an alert is repeated without an end when its severity falls.
            self.episodes.begin(key, severity, &alert.event).severity = severity;
        } else if let Some(key) = alert.ends() {
            self.episodes.end(&key, &alert.event);
        }
    }

    pub(super) fn latest(&self, key: &ConditionKey) -> Option<&Episode> {
        self.episodes.latest(key)
    }

    pub(super) fn open(&self, key: &ConditionKey) -> Option<&Episode> {
        self.episodes.open(key)
    }

    /// The failures of servers that are over and were part of a backend's latest outage, each with
    /// its last event. Empty for any other condition.
    pub(super) fn servers_behind(&self, key: &ConditionKey) -> Vec<(ConditionKey, u64)> {
        let is_outage = key.0 == ConditionKind::BackendDown;
        let Some(outage) = self.latest(key).filter(|_| is_outage) else {
            return Vec::new();
        };
        let prefix = format!("{}/", key.1);
        let parts = self.episodes.iter().filter(|((kind, server), failure)| {
            *kind == ConditionKind::ServerDown
                && server.starts_with(&prefix)
                && failure.ended >= Some(outage.announced_at)
                && Some(failure.announced_at) <= outage.ended
        });
        Vec::from_iter(parts.map(|(key, failure)| (key.clone(), failure.last_event)))
    }

    pub(super) fn predates_channel(&self, key: &ConditionKey) -> bool {
        self.older.contains(key)
    }

    /// Whether people can hear of the end of any of the problems. A fault that is over within its delay
    /// has no event, and a reboot hides its events.
    pub(super) fn will_end_any(&self, problems: &[Problem], facts: &Facts) -> bool {
        // A channel that selects only outages is still told which warnings remain.
        let logged = facts.open_conditions();
        let symptoms = problems.iter().flat_map(|p| &p.symptoms);
        symptoms.filter(|s| is_fault(s)).any(|symptom| {
            let key = key_of(&symptom.id);
            let selected = self.open(&key).map(|episode| episode.severity);
            let visible = logged.get(&key).filter(|open| open.restart_of.is_none());
            selected.max(visible.map(|open| open.severity)) >= Some(Severity::Warning)
        })
    }

    /// The start and the end of the latest occurrence. The events follow both by some seconds, and
    /// count only where the record has no date.
    pub(super) fn dates(
        &self,
        key: &ConditionKey,
        faults: &Faults,
    ) -> Option<(Timestamp, Option<Timestamp>)> {
        let episode = self.latest(key)?;
        let ended = episode.ended;
        let Some(fault) = faults.announced_at(key.0, &key.1, episode.raised_at) else {
            return Some((episode.raised_at, ended));
        };
        Some((fault.start, ended.map(|at| fault.end.unwrap_or(at).min(at))))
    }

    /// When the problem that an alert names was over.
    pub(super) fn end_of(&self, alert: &SentAlert, faults: &Faults) -> Option<Timestamp> {
        let end = |key: &ConditionKey| self.dates(key, faults)?.1;
        // A node is back before its servers have warmed up. An outage lasts until one of them serves.
        let is_only_absence = alert.cause.0 == ConditionKind::NodeDown
            && alert.severity < Severity::Critical
            && alert.conditions.contains_key(&alert.cause);
        let returned_at = end(&alert.cause).filter(|_| is_only_absence);
        returned_at.or_else(|| alert.conditions.keys().filter_map(end).max())
    }

    /// The open condition that became critical with this event.
    pub(super) fn outage_raised_by(&self, event: &EventRecord) -> Option<ConditionKey> {
        let change = Rated::alone(event).change?;
        let key = (change.kind, change.subject.to_owned());
        let episode = self.open(&key)?;
        (episode.raised_by == event.seq && episode.severity == Severity::Critical).then_some(key)
    }

    /// Whether the alert has reported the condition, which has neither ended nor worsened since.
    pub(super) fn is_unchanged(&self, alert: &SentAlert, key: &ConditionKey) -> bool {
        let both = self.open(key).zip(alert.conditions.get(key));
        !alert.has_ended && both.is_some_and(|(episode, known)| episode.raised_by <= *known)
    }

    /// The severity at which an alert is still true. A leader can fail before it has stored the end
    /// of an alert, and that outdated record must not silence a relapse.
    pub(super) fn standing(&self, alert: &SentAlert) -> Option<Severity> {
        let unchanged = alert
            .conditions
            .keys()
            .filter(|key| self.is_unchanged(alert, key));
        let highest = unchanged
            .filter_map(|key| Some(self.open(key)?.severity))
            .max()?;
        Some(highest.min(alert.severity))
    }
}

/// Whether the channel was added, or began to select the event, after that happened.
/// A renamed channel keeps its readers.
fn predates(r: &Rated<'_>, notify: &NotifyChannel, facts: &Facts) -> bool {
    let is_same = |then: &NotifyChannel| then.name == notify.name || then.to == notify.to;
    let then = facts.history.iter().find(|h| h.version >= r.config_version);
    then.is_some_and(|then| {
        !then
            .config
            .notifies
            .iter()
            .any(|then| is_same(then) && r.is_wanted_by(then))
    })
}

pub(super) fn key_of(id: &ProblemId) -> ConditionKey {
    (id.kind.as_condition(), id.subject.clone())
}

/// Advisories and planned work appear in no alert about something else.
pub(super) fn needs_attention(problem: &Problem) -> bool {
    problem.symptoms.iter().any(is_fault)
}

fn is_fault(symptom: &Symptom) -> bool {
    symptom.severity >= Severity::Warning && !symptom.is(ConditionKind::Advisory)
}
