//! The alerts that a node sends by itself, because it has no quorum or no disk to record them.

use super::channel::{Backoff, Hold, Verdict};
use super::{DeliveryAttempt, Outgoing, Route};
use crate::base::time::{Instant, Timestamp};
use crate::model::{NotifyChannel, Severity};
use crate::state::notify::Lane;
use std::collections::VecDeque;

/// An alert that is older than its predecessor by more than this shows that the clock was set back.
const BURST_MS: u64 = 1000;

/// The queue of one channel. It keeps only the latest alert of each condition: a node that was
/// isolated must not raise an alarm after it has reconnected.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    waiting: VecDeque<Outgoing>,
    /// The time of the newest alert. It identifies the message, so no two may share it.
    newest: Timestamp,
    sending: Option<Outgoing>,
    shortened: bool,
    pub(super) backoff: Option<Backoff>,
}

impl Outbox {
    pub(super) fn push(&mut self, mut alert: Outgoing) {
        if (alert.event.at.0..alert.event.at.0 + BURST_MS).contains(&self.newest.0) {
            alert.event.at = Timestamp(self.newest.0 + 1);
        }
        (self.newest, self.shortened, self.backoff) = (alert.event.at, false, None);
        self.waiting.retain(|old| old.key() != alert.key());
        self.waiting.push_back(alert);
    }

    /// Outside the channel's hours, the beginning of a warning waits. Its end does not, because a
    /// restart would lose it, and a late one could close a newer alert from the log.
    pub(super) fn step(
        &mut self,
        notify: &NotifyChannel,
        hold: Hold,
        is_outside_hours: bool,
        now: Instant,
    ) -> Option<DeliveryAttempt> {
        let waits = match hold {
            Hold::Nothing => self.backoff.as_ref().is_some_and(|b| b.again > now),
            Hold::Routine => self.backoff.is_some(),
            Hold::Everything => true,
        };
        if waits || self.is_busy() {
            return None;
        }
        let is_due = |alert: &Outgoing| {
            !is_outside_hours || alert.severity == Severity::Critical || alert.begins().is_none()
        };
        let next = self.waiting.iter().position(is_due)?;
        let alert = self.waiting.remove(next)?;
        self.sending = Some(alert.clone());
        let key = (notify.name.clone(), Lane::Urgent);
        Some(DeliveryAttempt {
            shortened: self.shortened,
            ..DeliveryAttempt::new(key, Route::Local, vec![alert])
        })
    }

    pub(super) fn ended(&mut self, verdict: &Verdict) {
        let Some(sent) = self.sending.take() else {
            return;
        };
        if self.waiting.iter().any(|newer| newer.key() == sent.key()) {
            self.backoff = None;
        } else if matches!(verdict, Verdict::Retry | Verdict::Shrink) {
            self.waiting.push_front(sent);
            self.shortened |= matches!(verdict, Verdict::Shrink);
        } else {
            self.shortened = false;
        }
    }

    pub(super) fn has_beginning(&self) -> bool {
        self.waiting.iter().any(|alert| alert.begins().is_some())
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.sending.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.iter().chain(&self.sending).count()
    }
}
