//! Keeps the alerts that the readers of a channel have received, and replicates them for the next
//! leader. A lost or dropped record causes a further message, never a missing one.

use super::briefing::{Briefing, Editor, SYMPTOMS_WITHIN, topic};
use super::gathering::FAILOVER_WAIT;
use super::history::History;
use super::quorum_loss::QuorumLoss;
use super::{DeliveryAttempt, NotifyAction, NotifyContext, Outgoing, Route};
use crate::base::time::Timestamp;
use crate::control::conditions::ConditionKind;
use crate::control::problem::{Problem, ProblemId};
use crate::model::{NotifyChannel, Severity};
use crate::state::events::rating::rated;
use crate::state::notify::{DeliveryCursor, Lane, NotifyStep, SentAlert};
use std::collections::BTreeSet;

/// Limits on one channel's record, which every step of its cursor repeats.
const ALERTS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The leader's alerts, while they differ from the stored ones.
    unsaved: Option<Vec<SentAlert>>,
    /// The alerts that this node has sent by itself, and their conditions.
    local: Vec<SentAlert>,
    local_history: History,
    quorum_loss: Option<QuorumLoss>,
    /// The first step. `local` lacks the alerts that an earlier run of the agent sent.
    started: Option<Timestamp>,
}

impl Ledger {
    /// Follows an alert that this node will send by itself.
    pub(super) fn on_queued(&mut self, alert: &Outgoing, m: &NotifyContext<'_>) {
        QuorumLoss::on_queued(&mut self.quorum_loss, alert, m);
    }

    pub(super) fn awaits_checks(&self, m: &NotifyContext<'_>) -> bool {
        self.quorum_loss
            .as_ref()
            .is_some_and(|loss| loss.awaits_checks(m))
    }

    pub(super) fn brief(
        &mut self,
        notify: &NotifyChannel,
        attempt: &DeliveryAttempt,
        problems: Option<&[Problem]>,
        m: &NotifyContext<'_>,
    ) -> Briefing {
        let history = History::of(notify, m.facts);
        let alerts_before = self.alerts(notify, m).to_vec();
        let alerts = relevant(&alerts_before, &history, notify, m);
        let logged = Editor::new(alerts, &history, problems, self.quorum_loss.as_ref(), m);
        if attempt.route != Route::Local {
            return Briefing {
                alerts_before,
                ..logged.brief(&attempt.events)
            };
        }
        let events = &attempt.events;
        for event in events {
            self.local_history
                .add_local(event, true_severity(event, problems));
        }
        let local = Editor::new(self.local.clone(), &self.local_history, problems, None, m);
        let mut briefing = local.brief(events);
        if events
            .iter()
            .all(|e| self.is_left_to_leader(notify, e, &history, m))
        {
            briefing.news.clear();
        }
        // With quorum, the log knows what remains. A follower has no other source.
        if m.leads || problems.is_none() {
            briefing.add_remaining(logged.brief(&[]));
        }
        briefing
    }

    fn alerts<'a>(&'a self, notify: &NotifyChannel, m: &NotifyContext<'a>) -> &'a [SentAlert] {
        self.unsaved
            .as_deref()
            .unwrap_or_else(|| stored_alerts(notify, m))
    }

    /// Whether a message of the leader also ends this node's own alert.
    fn is_left_to_leader(
        &self,
        notify: &NotifyChannel,
        event: &Outgoing,
        history: &History,
        m: &NotifyContext<'_>,
    ) -> bool {
        let Some(key) = event.ends() else {
            return false;
        };
        if let Some(sent) = self.local.iter().find(|a| a.conditions.contains_key(&key)) {
            // The fault has outlasted the return of quorum.
            let mut logged = self.alerts(notify, m).iter();
            let is_known_to_leader =
                logged.any(|a| a.severity >= Severity::Warning && a.conditions.contains_key(&key));
            return history.latest(&key).is_some_and(|e| {
                (e.severity == Severity::Critical || is_known_to_leader)
                    && e.ended > Some(sent.sent_at)
            });
        }
        // A node whose cable was pulled could not report its loss of quorum, and the leader has
        // reported that node as unreachable.
        let absence = history.latest(&(ConditionKind::NodeDown, key.1));
        let was_absent =
            absence.is_some_and(|e| e.ended.is_none_or(|at| m.wall < at + SYMPTOMS_WITHIN));
        key.0 == ConditionKind::QuorumLost
            && (was_absent || self.has_started_into_failover(notify, m))
    }

    /// Whether this agent has just started, and the message about a failover is newer than any
    /// alert of its earlier run. That message says who serves the VIP, and what is still open.
    fn has_started_into_failover(&self, notify: &NotifyChannel, m: &NotifyContext<'_>) -> bool {
        let started = self.started.unwrap_or(m.wall);
        let mut failovers = rated(m.facts).filter(|r| r.is_failover() && r.is_wanted_by(notify));
        m.wall < started + SYMPTOMS_WITHIN
            && failovers.any(|r| r.event.at + FAILOVER_WAIT > started)
    }

    /// Records a message that was delivered, or that had no news.
    pub(super) fn record(
        &mut self,
        notify: &NotifyChannel,
        attempt: &DeliveryAttempt,
        m: &NotifyContext<'_>,
    ) {
        let Some(briefing) = &attempt.briefing else {
            return;
        };
        let mut alerts = briefing.alerts.clone();
        if attempt.route == Route::Local {
            alerts.retain(|alert| !alert.has_ended && !alert.conditions.is_empty());
            self.local = bounded(alerts);
            if let Some(loss) = &mut self.quorum_loss {
                loss.on_delivered(&attempt.events);
                loss.left_open = briefing.remaining.iter().map(|p| p.cause.clone()).collect();
            }
            return;
        }
        // An urgent message may have overtaken this one, and its changes must stay.
        let current = self.alerts(notify, m);
        let before = &briefing.alerts_before;
        alerts.retain(|alert| current.contains(alert) || !before.contains(alert));
        alerts.extend(current.iter().filter(|a| !before.contains(a)).cloned());
        self.unsaved = Some(bounded(alerts));
    }

    /// The proposal that stores the alerts.
    pub(super) fn step(
        &mut self,
        notify: &NotifyChannel,
        m: &NotifyContext<'_>,
    ) -> Option<NotifyAction> {
        self.started.get_or_insert(m.wall);
        let was = cursor(notify, Lane::Usual, m)?;
        self.unsaved
            .take_if(|alerts| !m.leads || *alerts == was.alerts);
        let alerts = self.unsaved.clone()?;
        Some(NotifyAction::Propose(NotifyStep {
            notify: notify.name.clone(),
            lane: Lane::Usual,
            was: was.clone(),
            now: DeliveryCursor {
                alerts,
                ..was.clone()
            },
        }))
    }
}

fn cursor<'a>(
    notify: &NotifyChannel,
    lane: Lane,
    m: &NotifyContext<'a>,
) -> Option<&'a DeliveryCursor> {
    m.facts.delivery_cursors.get(&(notify.name.clone(), lane))
}

pub(super) fn stored_alerts<'a>(notify: &NotifyChannel, m: &NotifyContext<'a>) -> &'a [SentAlert] {
    cursor(notify, Lane::Usual, m).map_or(&[], |cursor| &cursor.alerts)
}

/// The alert about a lost quorum is a critical event, even while a survivor serves the clients.
fn true_severity(event: &Outgoing, problems: Option<&[Problem]>) -> Severity {
    let id = event
        .begins()
        .map(|(kind, subject)| ProblemId::new(kind, &subject));
    let mut symptoms = problems.into_iter().flatten().flat_map(|p| &p.symptoms);
    let own = symptoms.find(|symptom| Some(&symptom.id) == id.as_ref());
    own.map_or(event.severity, |symptom| symptom.severity)
}

/// The alerts that are still true, or that have events which a lane has yet to pass.
fn relevant(
    alerts: &[SentAlert],
    history: &History,
    notify: &NotifyChannel,
    m: &NotifyContext<'_>,
) -> Vec<SentAlert> {
    let [urgent, usual] = Lane::ALL.map(|lane| cursor(notify, lane, m).map_or(0, |c| c.up_to));
    let pending = rated(m.facts).filter(|r| {
        let passed = if r.is_urgent { urgent } else { usual };
        r.event.seq > passed && r.is_wanted_by(notify)
    });
    let pending = pending.map(|r| Outgoing::of(&r));
    let topics = BTreeSet::from_iter(
        pending
            .flat_map(|e| [topic(&e, history, m), e.ends()])
            .flatten(),
    );
    let is_relevant = |alert: &&SentAlert| {
        let awaits_conditions =
            alert.conditions.is_empty() && alert.is_younger(SYMPTOMS_WITHIN, m.wall);
        awaits_conditions
            || history.standing(alert).is_some()
            || alert.conditions.keys().any(|key| topics.contains(key))
    };
    alerts.iter().filter(is_relevant).cloned().collect()
}

/// Keeps the newest alerts. The most important kinds of condition sort first.
fn bounded(mut alerts: Vec<SentAlert>) -> Vec<SentAlert> {
    alerts.drain(..alerts.len().saturating_sub(ALERTS_MAX));
    let mut room = CONDITIONS_MAX;
    for alert in alerts.iter_mut().rev() {
        while alert.conditions.len() > room.max(1) {
            alert.conditions.pop_last();
        }
        room = room.saturating_sub(alert.conditions.len());
    }
    alerts
}
