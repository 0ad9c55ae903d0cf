//! Decides what the events of a message tell a person who has read the earlier messages.
//!
//! ```text
//!   events + current problems + sent alerts --> news, remaining problems, new list of sent alerts
//! ```
//!
//! The problems say which conditions belong together. The event log alone says how severe an alert
//! is and when it ends, because only an event causes the next message. An event is news unless a
//! sent alert accounts for it.

use super::drills::{DrillRun, is_part_of_drill};
use super::history::{History, key_of, needs_attention};
use super::quorum_loss::QuorumLoss;
use super::{NotifyContext, Outgoing};
use crate::base::text::abbreviated;
use crate::base::time::Timestamp;
use crate::control::conditions::ConditionKind;
use crate::control::problem::{Card, Problem, ProblemId, Symptom};
use crate::model::Severity;
use crate::state::events::typed::TypedEvent;
use crate::state::events::{EventKind, EventRecord};
use crate::state::failover_report::{FailoverReport, FailoverSubject};
use crate::state::notify::{ConditionKey, SentAlert};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The checks of one fault reach their verdicts within this time.
pub(super) const SYMPTOMS_WITHIN: Duration = Duration::from_secs(60);
/// The characters of a stored headline.
const HEADLINE_MAX: usize = 200;

/// The content of a message to people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Briefing {
    /// If this is empty, the message is not sent.
    pub news: Vec<News>,
    /// The other problems, most severe first.
    pub remaining: Vec<OpenProblem>,
    /// The services whose backends have failed.
    pub failed_services: BTreeSet<String>,
    /// The sender knew the current problems, so `remaining` lacks none.
    pub is_complete: bool,
    /// The channel's alerts after this message.
    pub(super) alerts: Vec<SentAlert>,
    /// The same before it.
    pub(super) alerts_before: Vec<SentAlert>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// A problem has begun or become worse. `severity` is at least that of the event.
    Began {
        problem: OpenProblem,
        severity: Severity,
    },
    Ended {
        /// `None` if only the outage has ended, and its cause remains.
        headline: Option<String>,
        since: Option<Timestamp>,
        until: Timestamp,
    },
    Failover {
        severity: Severity,
        owner: String,
        /// The first owner of a cluster has none.
        report: Option<Arc<FailoverReport>>,
        /// Why the previous owner handed over or was silent, if an event says so.
        cause: Option<String>,
    },
    /// A drill has ended. If it has a report, that was stored in this period.
    Drill(Range<Timestamp>),
    /// The message's event with this index belongs to no problem.
    Event(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenProblem {
    pub cause: ConditionKey,
    pub severity: Severity,
    pub card: Card,
}

impl Briefing {
    pub(super) fn add_remaining(&mut self, other: Briefing) {
        self.remaining.extend(other.remaining);
        self.tidy_remaining();
    }

    /// Lists each problem once, at its highest severity.
    fn tidy_remaining(&mut self) {
        let mut listed = Vec::from_iter(self.news.iter().filter_map(|news| match news {
            News::Began { problem, .. } => Some(problem.cause.clone()),
            _ => None,
        }));
        self.remaining.sort_by_key(|p| Reverse(p.severity));
        self.remaining.retain(|problem| {
            let is_new = !listed.contains(&problem.cause);
            listed.push(problem.cause.clone());
            is_new
        });
    }
}

/// Builds one [`Briefing`].
pub(super) struct Editor<'a> {
    alerts: Vec<SentAlert>,
    history: &'a History,
    problems: &'a [Problem],
    knows_problems: bool,
    /// The message may call the problems open, because an event will end at least one of them.
    lists_problems: bool,
    quorum_loss: Option<&'a QuorumLoss>,
    m: &'a NotifyContext<'a>,
    news: Vec<News>,
}

impl<'a> Editor<'a> {
    pub(super) fn new(
        alerts: Vec<SentAlert>,
        history: &'a History,
        problems: Option<&'a [Problem]>,
        quorum_loss: Option<&'a QuorumLoss>,
        m: &'a NotifyContext<'a>,
    ) -> Self {
        Editor {
            alerts,
            history,
            problems: problems.unwrap_or_default(),
            knows_problems: problems.is_some(),
            lists_problems: problems.is_some_and(|all| history.will_end_any(all, m.facts)),
            quorum_loss,
            m,
            news: Vec::new(),
        }
    }

    pub(super) fn brief(mut self, events: &[Outgoing]) -> Briefing {
        // Ends come first, so that what is left of a problem can join a new one.
        for event in events {
            if let Some(key) = event.ends() {
                self.review(&key, event);
            }
        }
        for (index, event) in events.iter().enumerate() {
            if !self.is_known(event) {
                self.read(index, events);
            }
        }
        // The move that ends a loss of quorum is mentioned only beside other news.
        let mut moves = events.iter().filter(|e| is_move(e) || is_handover(e));
        let is_about_move = |news: &News| match news {
            News::Event(index) => is_handover(&events[*index]),
            other => matches!(other, News::Failover { .. }),
        };
        if self.news.iter().all(is_about_move) && moves.all(|e| self.loss_behind(e).is_some()) {
            self.news.clear();
        }
        if !self.news.is_empty() {
            self.adopt_older_problems();
        }
        let mut briefing = Briefing {
            failed_services: self.failed_services(),
            remaining: self.remaining(),
            is_complete: self.lists_problems
                || (self.knows_problems && !self.problems.iter().any(needs_attention)),
            news: self.news,
            alerts: self.alerts,
            alerts_before: Vec::new(),
        };
        briefing.tidy_remaining();
        briefing
    }

    /// A message lists the problems that predate the channel as open, so their ends become news.
    fn adopt_older_problems(&mut self) {
        for problem in self.problems.iter().filter(|p| needs_attention(p)) {
            let is_older = |s: &Symptom| {
                let key = key_of(&s.id);
                self.history.open(&key).is_some() && self.history.predates_channel(&key)
            };
            let has_alert = self.alerts.iter().any(|a| self.is_about(a, problem));
            if !has_alert && problem.symptoms.iter().any(is_older) {
                self.open_alert(problem);
            }
        }
    }

    fn failed_services(&self) -> BTreeSet<String> {
        let symptoms = self.problems.iter().flat_map(|p| &p.symptoms);
        symptoms
            .filter(|s| s.is(ConditionKind::BackendDown) && s.severity == Severity::Critical)
            .flat_map(|s| self.m.facts.frontends_of(&s.id.subject))
            .map(|frontend| frontend.name.clone())
            .collect()
    }

    /// Whether an alert has reported the event ahead of its turn.
    fn is_known(&self, event: &Outgoing) -> bool {
        let keys = [topic(event, self.history, self.m), event.ends()];
        // A node's own alerts all have the number 0, so the number cannot show a repetition.
        let is_local_beginning = event.event.seq == 0 && event.begins().is_some();
        let is_reported = |key: &ConditionKey| {
            self.alerts
                .iter()
                .any(|a| a.conditions.get(key) >= Some(&event.event.seq))
        };
        !is_local_beginning && keys.iter().flatten().any(is_reported)
    }

    /// The reported loss of quorum at whose end the event was logged.
    fn loss_behind(&self, event: &Outgoing) -> Option<&'a QuorumLoss> {
        self.quorum_loss
            .filter(|loss| loss.covers(&event.event, self.m))
    }

    fn was_left_open(&self, cause: &ConditionKey) -> bool {
        self.quorum_loss
            .is_some_and(|loss| loss.left_open.contains(cause))
    }

    /// The position of the open alert that has a condition.
    fn alert_with(&self, key: &ConditionKey) -> Option<usize> {
        self.alerts
            .iter()
            .rposition(|a| !a.has_ended && a.conditions.contains_key(key))
    }

    fn read(&mut self, index: usize, events: &[Outgoing]) {
        let event = &events[index];
        if is_part_of_drill(event, self.history) {
            return self.drill(event);
        }
        let Some(key) = topic(event, self.history, self.m) else {
            return self.read_other(index, events);
        };
        let is_open = self.history.open(&key).is_some();
        let has_alert = self.alert_with(&key).is_some();
        if is_open && (event.begins().is_some() || is_flapping_alarm(event)) {
            self.begin(key, event);
        } else if has_alert && event.severity < Severity::Critical {
            // A symptom has come or gone, and its problem continues.
        } else if event.condition.is_none() {
            self.news.push(News::Event(index));
        } else if !is_open {
            self.end_unannounced(key, event);
        }
    }

    fn read_other(&mut self, index: usize, events: &[Outgoing]) {
        let event = &events[index];
        if let EventKind::OwnerChanged { node, .. } = &event.event.what {
            self.failover(node, event, &events[..index]);
        } else if !(is_handover(event) && events[index..].iter().any(is_move)) {
            self.news.push(News::Event(index));
        }
    }

    /// Announces the problem of a condition, or adds the condition to that problem's alert.
    fn begin(&mut self, key: ConditionKey, event: &Outgoing) {
        let explained = self.problems.iter().find(|p| p.explains(key.0, &key.1));
        let problem = explained
            .cloned()
            .unwrap_or_else(|| bare_problem(&key, event));
        let cause = key_of(&problem.id);
        let is_relapse = self.alert_with(&key).is_some();
        let accounts_for_it = |alert: &SentAlert| {
            let standing = if alert.conditions.is_empty() {
                Some(alert.severity)
            } else {
                self.history.standing(alert)
            };
            let is_consequence = key.0 != cause.0;
            let is_worse = match key.0 {
                // The loss of a whole machine is worse than any earlier fault on it.
                ConditionKind::NodeDown => alert.cause != cause,
                // A broken path between two nodes has moved no device.
                ConditionKind::ServerDown => alert.cause.0 == ConditionKind::Connectivity,
                _ => false,
            };
            let is_same_fault =
                alert.is_younger(SYMPTOMS_WITHIN, self.m.wall) && !is_relapse && !is_worse;
            // Each critical condition takes another service from the devices.
            let adds_nothing =
                event.severity < Severity::Critical && (is_consequence || is_same_fault);
            self.is_about(alert, &problem)
                && standing >= Some(event.severity)
                && (adds_nothing || self.history.is_unchanged(alert, &key))
        };
        let is_repetition = self.loss_behind(event).is_some_and(|loss| {
            let only_warms_up =
                cause.0 == ConditionKind::ServerDown && problem.severity == Severity::Notice;
            only_warms_up || loss.has_reported(&problem, event, self.m)
        });
        match self.alerts.iter().position(accounts_for_it) {
            Some(at) => {
                // One more broken path must not make the alert pass for that of a failed server.
                if key.0 != ConditionKind::Connectivity || cause.0 != ConditionKind::ServerDown {
                    self.alerts[at].cause = cause;
                }
                self.alerts[at].conditions.insert(key, event.event.seq);
            }
            None if is_repetition && self.was_left_open(&cause) => self.open_alert(&problem),
            None if is_repetition => self.open_silently(&problem),
            None => self.announce(&problem, event.severity),
        }
    }

    /// Whether the alert reported this problem, or one that it has absorbed.
    fn is_about(&self, alert: &SentAlert, problem: &Problem) -> bool {
        let has_own_problem = || self.problems.iter().any(|p| key_of(&p.id) == alert.cause);
        !alert.has_ended
            && (alert.cause == key_of(&problem.id)
                || (shares_symptom(alert, problem) && !has_own_problem()))
    }

    fn announce(&mut self, problem: &Problem, severity: Severity) {
        self.open_alert(problem);
        let problem = self.describe(problem);
        let severity = severity.max(problem.severity);
        self.news.push(News::Began { problem, severity });
    }

    /// Records that the readers know a problem as it is now.
    fn open_alert(&mut self, problem: &Problem) {
        let logged = BTreeMap::from_iter(problem.symptoms.iter().filter_map(|symptom| {
            let key = key_of(&symptom.id);
            let last_event = self.history.open(&key)?.last_event;
            Some((key, last_event))
        }));
        let mut conditions = BTreeMap::new();
        for mut alert in std::mem::take(&mut self.alerts) {
            if self.is_about(&alert, problem) {
                conditions.append(&mut alert.conditions);
                continue;
            }
            if !alert.has_ended {
                alert.conditions.retain(|key, _| !logged.contains_key(key));
            }
            self.alerts.push(alert);
        }
        conditions.extend(logged);
        self.alerts.push(SentAlert {
            cause: key_of(&problem.id),
            headline: abbreviated(&problem.card.what, HEADLINE_MAX),
            severity: self.describe(problem).severity,
            since: problem.since().unwrap_or(self.m.wall),
            sent_at: self.m.wall,
            has_ended: false,
            conditions,
        });
    }

    fn logged_severity(&self, problem: &Problem) -> Option<Severity> {
        let logged = problem
            .symptoms
            .iter()
            .filter_map(|s| self.history.open(&key_of(&s.id)));
        logged.map(|episode| episode.severity).max()
    }

    /// A problem is not called critical before its event, because no end might follow.
    fn describe(&self, problem: &Problem) -> OpenProblem {
        let unconfirmed = problem.severity.min(Severity::Warning);
        OpenProblem {
            cause: key_of(&problem.id),
            severity: self.logged_severity(problem).unwrap_or(unconfirmed),
            card: problem.card.clone(),
        }
    }

    /// Ends the alert of a condition that has ended, if its problem is over, has become less
    /// severe, or has another cause now. What is left of it gets new alerts.
    fn review(&mut self, ended: &ConditionKey, event: &Outgoing) {
        let Some(at) = self.alert_with(ended) else {
            return;
        };
        let history = self.history;
        let alert = &self.alerts[at];
        let is_heir = |p: &&Problem| key_of(&p.id) == alert.cause || shares_symptom(alert, p);
        let heirs = Vec::from_iter(self.problems.iter().filter(is_heir));
        let own = alert
            .conditions
            .keys()
            .filter_map(|key| Some(history.open(key)?.severity));
        let severity = own
            .chain(heirs.iter().filter_map(|p| self.logged_severity(p)))
            .max();
        // The problem of a machine's servers is named after the first of them.
        let keeps_cause = heirs.iter().map(|p| key_of(&p.id)).any(|cause| {
            cause == alert.cause || [cause.0, alert.cause.0] == [ConditionKind::ServerDown; 2]
        });
        // An application that is only warming up needs no new advice.
        let has_new_cause = *ended == alert.cause
            && history.open(ended).is_none()
            && !keeps_cause
            && heirs.iter().any(|p| p.severity >= Severity::Warning);
        if severity >= Some(alert.severity) && !has_new_cause {
            return;
        }
        let is_only_eased = keeps_cause && alert.severity == Severity::Critical;
        // The end of the outage has already called off the failure of a server that was warming up.
        let was_called_off = alert.severity == Severity::Notice
            && alert.cause.0 == ConditionKind::ServerDown
            && history
                .latest(ended)
                .is_some_and(|e| e.severity == Severity::Warning);
        if !was_called_off {
            self.news.push(News::Ended {
                headline: (!is_only_eased).then(|| alert.headline.clone()),
                since: Some(alert.since),
                until: history
                    .end_of(alert, self.m.faults)
                    .unwrap_or(event.event.at),
            });
        }
        let alert = &mut self.alerts[at];
        alert.has_ended = true;
        for (key, known) in &mut alert.conditions {
            if history.open(key).is_none() {
                *known = self.m.facts.events.last_seq();
            }
        }
        for heir in heirs {
            self.open_silently(heir);
        }
    }

    /// Opens the alert of a problem that the end of another alert lists as still open.
    fn open_silently(&mut self, problem: &Problem) {
        self.open_alert(problem);
        // No message lists a notice as open.
        if let Some(unlisted) = self.alerts.last_mut()
            && (problem.severity == Severity::Notice || !self.lists_problems)
        {
            unlisted.severity = Severity::Notice;
        }
    }

    /// Reports a condition that ended before its turn, or whose alert this node does not know.
    fn end_unannounced(&mut self, key: ConditionKey, event: &Outgoing) {
        let episode = self.history.latest(&key);
        let is_back_with_node = matches!(event.event.what, EventKind::ServerWentDown { .. })
            && self.loss_behind(event).is_some()
            && !self.was_left_open(&key);
        if !is_back_with_node && !self.history.predates_channel(&key) {
            let headline = match &key {
                (ConditionKind::QuorumLost, node) if event.event.seq == 0 => {
                    format!("{node} had no quorum")
                }
                (ConditionKind::ServerDown, server) if event.begins().is_some() => {
                    format!("Server {server} was down")
                }
                _ => event.event.what.to_string(),
            };
            let dates = self.history.dates(&key, self.m.faults);
            self.news.push(News::Ended {
                headline: Some(headline),
                since: dates.map(|(start, _)| start),
                until: dates.and_then(|(_, end)| end).unwrap_or(event.event.at),
            });
        }
        // The other lane has the failures of the outage's servers, and would report a second end.
        let servers = self.history.servers_behind(&key);
        self.mark_known(key, episode.map_or(event.event.seq, |e| e.last_event));
        if let Some(known) = self.alerts.last_mut() {
            known.conditions.extend(servers);
        }
    }

    fn mark_known(&mut self, key: ConditionKey, up_to: u64) {
        self.alerts.push(SentAlert {
            cause: key.clone(),
            headline: String::new(),
            severity: Severity::Notice,
            since: self.m.wall,
            sent_at: self.m.wall,
            has_ended: true,
            conditions: BTreeMap::from([(key, up_to)]),
        });
    }

    /// Reports a move of the VIP together with the problem of the previous owner.
    fn failover(&mut self, owner: &str, event: &Outgoing, earlier: &[Outgoing]) {
        let facts = self.m.facts;
        let report = facts.failovers.moves().find(|r| r.at == event.event.at);
        let previous = match report.map(|r| &r.what) {
            Some(FailoverSubject::Owner { from, .. }) => from.as_str(),
            _ => "",
        };
        // Without a logged condition, no event would end the alert.
        let is_cause = |p: &&Problem| {
            p.id.subject == previous
                && !previous.is_empty()
                && self.logged_severity(p) >= Some(Severity::Warning)
        };
        if let Some(problem) = self.problems.iter().find(is_cause)
            && event.severity >= Severity::Warning
            && !self
                .alerts
                .iter()
                .any(|a| !a.has_ended && a.cause == key_of(&problem.id))
        {
            self.announce(problem, event.severity);
        }
        let handover = earlier
            .iter()
            .rev()
            .find_map(|e| match e.event.what.typed()? {
                TypedEvent::Handover { from, reason, .. } if from == previous => {
                    Some(reason.to_owned())
                }
                _ => None,
            });
        let is_pause = |e: &&EventRecord| matches!(e.what.typed(), Some(TypedEvent::Stall { node, .. }) if node == previous);
        let pause = facts.events.after(event.event.seq).find(is_pause);
        let absence = (ConditionKind::NodeDown, previous.to_owned());
        if let Some(pause) = pause.filter(|_| self.history.open(&absence).is_none()) {
            self.mark_known(absence, pause.seq);
        }
        self.news.push(News::Failover {
            severity: event.severity,
            owner: owner.to_owned(),
            report: report.cloned(),
            cause: pause.map(|e| e.what.to_string()).or(handover),
        });
    }

    /// The result stands for all events of a drill, in both lanes.
    fn drill(&mut self, event: &Outgoing) {
        let run = DrillRun::of(&event.event, self.m.facts);
        if run.is_over(self.m) {
            self.mark_known(run.key(), self.m.facts.events.last_seq());
            self.news.push(News::Drill(run.period));
        }
    }

    fn remaining(&self) -> Vec<OpenProblem> {
        let current = self
            .problems
            .iter()
            .filter(|p| self.lists_problems && needs_attention(p));
        let mut remaining = Vec::from_iter(current.map(|p| self.describe(p)));
        // This node may be unable to observe what an alert has reported.
        for alert in &self.alerts {
            let is_observed = self.problems.iter().any(|p| shares_symptom(alert, p));
            if let Some(severity) = self.history.standing(alert).filter(|_| !is_observed) {
                remaining.push(OpenProblem {
                    cause: alert.cause.clone(),
                    severity,
                    card: bare_card(alert.headline.clone()),
                });
            }
        }
        // An outage counts even if its alert is not stored.
        for event in self.m.facts.known_events() {
            let Some(key) = self.history.outage_raised_by(event) else {
                continue;
            };
            let is_observed = self.problems.iter().any(|p| p.explains(key.0, &key.1));
            let is_listed = self
                .alerts
                .iter()
                .any(|a| self.history.is_unchanged(a, &key));
            if !is_observed && !is_listed {
                remaining.push(OpenProblem {
                    cause: key,
                    severity: Severity::Critical,
                    card: bare_card(event.what.to_string()),
                });
            }
        }
        remaining
    }
}

/// The condition under which an alert accounts for the event.
pub(super) fn topic(
    event: &Outgoing,
    history: &History,
    m: &NotifyContext<'_>,
) -> Option<ConditionKey> {
    if is_part_of_drill(event, history) {
        Some(DrillRun::of(&event.event, m.facts).key())
    } else if is_flapping_alarm(event) {
        Some((ConditionKind::VipFlapping, String::new()))
    } else if let Some(TypedEvent::Stall { node, .. }) = event.event.what.typed() {
        Some((ConditionKind::NodeDown, node.to_owned()))
    } else {
        event.typed_key().filter(|_| event.condition.is_some())
    }
}

const fn is_move(event: &Outgoing) -> bool {
    matches!(event.event.what, EventKind::OwnerChanged { .. })
}

fn is_flapping_alarm(event: &Outgoing) -> bool {
    matches!(event.event.what, EventKind::OwnerFlapping { .. })
        && event.severity >= Severity::Warning
}

fn is_handover(event: &Outgoing) -> bool {
    matches!(event.event.what.typed(), Some(TypedEvent::Handover { .. }))
}

fn shares_symptom(alert: &SentAlert, problem: &Problem) -> bool {
    problem
        .symptoms
        .iter()
        .any(|s| alert.conditions.contains_key(&key_of(&s.id)))
}

/// The problem of a condition that the status does not explain.
fn bare_problem((kind, subject): &ConditionKey, event: &Outgoing) -> Problem {
    let symptom = Symptom {
        id: ProblemId::new(*kind, subject),
        severity: event.severity,
        text: event.event.what.to_string(),
        since: Some(event.event.at),
    };
    Problem {
        id: symptom.id.clone(),
        severity: symptom.severity,
        card: bare_card(symptom.text.clone()),
        symptoms: vec![symptom],
    }
}

fn bare_card(what: String) -> Card {
    Card {
        what,
        ..Card::default()
    }
}
