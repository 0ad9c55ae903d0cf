//! The replicated delivery progress of notification channels. The leader decides each step. The
//! state only ensures that the steps of two nodes cannot conflict.

use super::Facts;
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::model::{NotifyChannel, Rate, Severity};
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::events::condition::ConditionKind;
use crate::state::trust::Digest;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A channel's name and one of its lanes.
pub type LaneKey = (String, Lane);

/// Each channel has two lanes, so that urgent events do not wait behind others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Lane {
    /// Sent at any hour, with its own rate limit.
    Urgent,
    /// All other events. A syslog channel also sends urgent events here.
    Usual,
}

impl Lane {
    /// Both lanes, the urgent one first.
    pub const ALL: [Lane; 2] = [Lane::Urgent, Lane::Usual];

    /// The lane's name in message identifiers.
    pub const fn word(self) -> &'static str {
        match self {
            Lane::Urgent => "urgent",
            Lane::Usual => "usual",
        }
    }
}

/// The progress of one lane of a [`NotifyChannel`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DeliveryCursor {
    /// Events up to this number were sent or filtered out.
    pub up_to: u64,
    /// The message that is being sent.
    pub taken: Option<DeliveryClaim>,
    /// The start of the current rate limit window.
    pub counted_since: Timestamp,
    /// Messages sent in that window.
    pub counted: u32,
    /// The head of the audit log, if the channel receives it.
    #[serde(rename = "trail")]
    pub audit_head: AuditHead,
    /// Only the usual lane records this, for the whole channel.
    pub health: ChannelHealth,
    /// What the readers of the channel know, oldest first. Only the usual lane records this.
    pub alerts: Vec<SentAlert>,
}

impl DeliveryCursor {
    /// Whether the rate limit window is still open.
    pub(crate) fn counts(&self, rate: Rate, now: Timestamp) -> bool {
        // A clock that was set back must not block the channel.
        self.counted_since <= now && now.saturating_since(self.counted_since) < rate.per
    }

    /// The cursor after one more message.
    pub(crate) fn with(
        &self,
        rate: Option<Rate>,
        up_to: u64,
        audit_head: AuditHead,
        now: Timestamp,
    ) -> DeliveryCursor {
        let (counted_since, counted) = match rate {
            Some(rate) if self.counts(rate, now) => (self.counted_since, self.counted + 1),
            Some(_) => (now, 1),
            None => (Timestamp::default(), 0),
        };
        DeliveryCursor {
            up_to,
            taken: self.taken.filter(|t| t.up_to > up_to),
            counted_since,
            counted,
            health: self.health,
            alerts: self.alerts.clone(),
            audit_head,
        }
    }
}

/// The kind and the subject of a condition.
pub type ConditionKey = (ConditionKind, String);

/// A problem that a channel has reported to people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SentAlert {
    pub cause: ConditionKey,
    /// The message at the end repeats it.
    pub headline: String,
    pub severity: Severity,
    /// When the problem began.
    pub since: Timestamp,
    pub sent_at: Timestamp,
    /// The end has been sent too. The record stays until both lanes have passed its events.
    pub has_ended: bool,
    /// Its symptoms, each with the number of the last event that needs no further message.
    pub conditions: BTreeMap<ConditionKey, u64>,
}

impl SentAlert {
    /// The sender's clock may have been ahead of `now`.
    pub(crate) fn is_younger(&self, age: Duration, now: Timestamp) -> bool {
        Duration::from_millis(now.0.abs_diff(self.sent_at.0)) < age
    }
}

/// What the next leader must know so that it neither omits nor repeats a test or a login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ChannelHealth {
    /// When the last periodic test began, or the schedule if there has been no test.
    pub tested_at: Option<Timestamp>,
    /// Neither that test nor a later delivery is known to have succeeded.
    pub is_unconfirmed: bool,
    /// When the mail server last refused the current credentials. If it refused a test, this equals
    /// `tested_at`, and alerts do not wait.
    pub login_refused_at: Option<Timestamp>,
}

/// The node that is sending a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct DeliveryClaim {
    pub node: NodeId,
    /// The message's last event, which is the same for every attempt.
    pub up_to: u64,
}

/// The head of a hash-chained audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AuditHead {
    /// Total number of lines, including those that are no longer retained.
    pub lines: u64,
    /// The hash of the last line.
    pub last: Digest,
}

/// A compare-and-swap of a delivery cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NotifyStep {
    /// The channel's name.
    pub notify: String,
    pub lane: Lane,
    /// The step applies only if the cursor still has this value.
    pub was: DeliveryCursor,
    pub now: DeliveryCursor,
}

impl Facts {
    /// Logs an event for each backend in `before` that no longer has a usable server.
    pub(super) fn note_unserved(&mut self, before: Vec<String>, at: Timestamp) {
        if before.is_empty() {
            return;
        }
        let now = self.backends_with_clients();
        for backend in before.into_iter().filter(|b| !now.contains(b)) {
            self.event(at, EventKind::BackendWentDown { backend }, "");
        }
    }

    /// Advances a cursor, if it still has the value that the step expects.
    pub(super) fn advance_cursor(&mut self, step: &NotifyStep) -> CommandResult {
        let key = (step.notify.clone(), step.lane);
        match Arc::make_mut(&mut self.delivery_cursors).get_mut(&key) {
            Some(cursor) if *cursor == step.was => {
                *cursor = step.now.clone();
                Ok(Outcome::Done)
            }
            _ => Err(Rejection::CursorMoved(step.notify.clone())),
        }
    }

    /// Ends the login pause of each channel that `has_changed`, even if the leader fails right after
    /// the change.
    pub(super) fn forget_refused_logins(&mut self, has_changed: impl Fn(&NotifyChannel) -> bool) {
        for notify in self.config.notifies.iter().filter(|n| has_changed(n)) {
            let key = (notify.name.clone(), Lane::Usual);
            if let Some(cursor) = Arc::make_mut(&mut self.delivery_cursors).get_mut(&key) {
                cursor.health.login_refused_at = None;
            }
        }
    }

    /// Adds cursors for new channels, starting at the current event, and drops those of removed
    /// channels.
    pub(super) fn sync_cursors(&mut self) {
        let (config, last) = (self.config.clone(), self.events.last_seq());
        let named = |name: &String| config.notifies.iter().any(|n| n.name == *name);
        let cursors = Arc::make_mut(&mut self.delivery_cursors);
        cursors.retain(|(name, _), _| named(name));
        for notify in &config.notifies {
            for lane in Lane::ALL {
                let key = (notify.name.clone(), lane);
                cursors.entry(key).or_insert_with(|| DeliveryCursor {
                    up_to: last,
                    ..DeliveryCursor::default()
                });
            }
        }
    }
}
