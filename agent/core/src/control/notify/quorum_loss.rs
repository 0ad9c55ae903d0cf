//! Recognises the events that only repeat the alerts which this node sent without quorum.
//!
//! When quorum returns, the leader logs what happened meanwhile: the move of the VIP, the failed
//! servers and any outage. The message that ends the loss of quorum stands for these events.

use super::{NotifyContext, Outgoing};
use crate::base::time::Timestamp;
use crate::control::conditions::ConditionKind;
use crate::control::problem::Problem;
use crate::model::Severity;
use crate::state::events::rating::Rated;
use crate::state::events::{EventKind, EventRecord};
use crate::state::notify::ConditionKey;
use std::collections::BTreeSet;
use std::time::Duration;

/// The leader logs those events at most this long after it ends its alert. The end may wait for its
/// search for the other nodes, so they can be three times as much earlier.
const LOGGED_WITHIN: Duration = Duration::from_secs(5);
/// The server of a node that has returned needs two checks to recover, at the profiles' interval.
const RECHECKED_WITHIN: Duration = Duration::from_secs(12);

/// This node's latest loss of quorum.
#[derive(Debug)]
pub(super) struct QuorumLoss {
    /// The last event that was logged before it.
    last_event: u64,
    restored_at: Option<Timestamp>,
    /// The conditions that the channel has received from this node, except for ended faults.
    delivered: BTreeSet<ConditionKey>,
    /// The problems that this node's latest message lists as still open. Their ends are news.
    pub(super) left_open: BTreeSet<ConditionKey>,
}

impl QuorumLoss {
    /// Follows an alert that this node has queued.
    pub(super) fn on_queued(loss: &mut Option<Self>, alert: &Outgoing, m: &NotifyContext<'_>) {
        let is_quorum = |key: ConditionKey| key.0 == ConditionKind::QuorumLost;
        if alert.begins().is_some_and(is_quorum) {
            loss.take_if(|loss| loss.restored_at.is_some());
            loss.get_or_insert_with(|| QuorumLoss {
                last_event: m.facts.events.last_seq(),
                restored_at: None,
                delivered: BTreeSet::new(),
                left_open: BTreeSet::new(),
            });
        } else if alert.ends().is_some_and(is_quorum) {
            // If a follower becomes the leader later, that is a failover of its own.
            loss.take_if(|_| !m.leads);
            if let Some(loss) = loss {
                loss.restored_at = Some(m.wall);
            }
        }
    }

    pub(super) fn on_delivered(&mut self, alerts: &[Outgoing]) {
        for alert in alerts {
            self.delivered.extend(alert.begins());
            if let Some(outage) = alert
                .ends()
                .filter(|key| key.0 != ConditionKind::QuorumLost)
            {
                self.delivered.remove(&outage);
            }
        }
    }

    /// Whether the readers know of the loss, and the event was logged as quorum returned.
    pub(super) fn covers(&self, event: &EventRecord, m: &NotifyContext<'_>) -> bool {
        let restored_at = self.restored_at.unwrap_or(m.wall);
        let is_near =
            event.at <= restored_at + LOGGED_WITHIN && restored_at <= event.at + LOGGED_WITHIN * 3;
        !self.delivered.is_empty() && event.seq > self.last_event && is_near
    }

    /// Whether this node has reported every part of an outage, or every server of a lesser problem.
    pub(super) fn has_reported(
        &self,
        problem: &Problem,
        event: &Outgoing,
        m: &NotifyContext<'_>,
    ) -> bool {
        let mut open = self.delivered.clone();
        // After a logged end, the same condition is a relapse.
        let logged = m.facts.events.after(self.last_event);
        let changes = logged.filter_map(|event| Rated::alone(event).change);
        for end in changes.filter(|change| change.has_ended) {
            open.remove(&(end.kind, end.subject.to_owned()));
        }
        let severity = problem.severity;
        // A failed server can take the redundancy with it, which only a leader observes.
        let symptoms = problem.symptoms.iter();
        let mut worst =
            symptoms.filter(|s| s.severity == severity && !s.is(ConditionKind::RedundancyLost));
        // The problem may lag behind the event.
        let is_new =
            event.severity >= severity && event.begins().is_some_and(|key| !open.contains(&key));
        severity >= Severity::Warning
            && !is_new
            && worst.all(|s| open.contains(&(s.id.kind.as_condition(), s.id.subject.clone())))
    }

    /// Whether a survivor has just logged failed servers, which may be back with their nodes.
    pub(super) fn awaits_checks(&self, m: &NotifyContext<'_>) -> bool {
        let is_fresh_failure = |event: &EventRecord| {
            matches!(event.what, EventKind::ServerWentDown { .. })
                && (event.at..event.at + RECHECKED_WITHIN).contains(&m.wall)
                && self.covers(event, m)
        };
        m.leads
            && m.facts.survivors_possible()
            && m.facts.events.after(self.last_event).any(is_fresh_failure)
    }
}
