//! The emails that some recipients have yet to get, because the mail server refused their addresses
//! temporarily. RFC 5321, section 4.5.4.1, requires a retry. The lane has moved on, so only the
//! node that sent a message knows of it.

use super::channel::{Backoff, ChannelState, Verdict};
use super::{DeliveryAttempt, Failure, FailureKind, NotifyContext, Outgoing, Receipt, Route};
use crate::base::time::Instant;
use crate::model::{Destination, NotifyChannel};

/// Limit on the messages per channel. One more displaces the oldest.
pub(super) const DEFERRED_MAX: usize = 64;

/// The messages of one channel, oldest first.
#[derive(Debug, Default)]
pub(super) struct Deferred(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    attempt: DeliveryAttempt,
    backoff: Option<Backoff>,
    is_sending: bool,
}

impl Deferred {
    /// The retries that are due. Messages of one lane to the same recipients stay in order.
    pub(super) fn step(&mut self, notify: &NotifyChannel, now: Instant) -> Vec<DeliveryAttempt> {
        let configured: &[String] = match &notify.to {
            Destination::Mail { to, .. } => to,
            _ => &[],
        };
        for entry in self.0.iter_mut().filter(|e| !e.is_sending) {
            entry.attempt.only_to.retain(|to| configured.contains(to));
        }
        self.0.retain(|e| !e.attempt.only_to.is_empty());
        let (mut queues, mut due) = (Vec::new(), Vec::new());
        for entry in &mut self.0 {
            let queue = (entry.attempt.key.1, entry.attempt.only_to.clone());
            let waits = entry.is_sending || entry.backoff.as_ref().is_some_and(|b| b.again > now);
            if !waits && !queues.contains(&queue) {
                entry.is_sending = true;
                due.push(entry.attempt.clone());
            }
            queues.push(queue);
        }
        due
    }

    /// Queues a message for the recipients `only_to`. Returns the verdict on one that it displaces.
    pub(super) fn push(
        &mut self,
        channel: &mut ChannelState,
        notify: &NotifyChannel,
        attempt: DeliveryAttempt,
        m: &NotifyContext<'_>,
    ) -> Option<Verdict> {
        let mut backoff = None;
        let refusal = Err(refusal(&attempt.only_to));
        channel.judge(notify, &attempt, refusal, &mut backoff, m);
        self.0.push(Entry {
            attempt,
            backoff,
            is_sending: false,
        });
        let oldest = self.0.iter().position(|e| !e.is_sending);
        let oldest = oldest.filter(|_| self.0.len() > DEFERRED_MAX)?;
        let oldest = self.0.remove(oldest).attempt;
        let to = oldest.only_to.join(", ");
        let why = format!("too many messages wait for a retry to {to}");
        Some(channel.give_up(&oldest, &why, m.wall))
    }

    /// Records the result of a retry.
    pub(super) fn ended(
        &mut self,
        channel: &mut ChannelState,
        notify: &NotifyChannel,
        attempt: &DeliveryAttempt,
        outcome: Result<Receipt, Failure>,
        m: &NotifyContext<'_>,
    ) -> Option<Verdict> {
        let at = self.0.iter().position(|e| e.attempt == *attempt)?;
        let entry = &mut self.0[at];
        entry.is_sending = false;
        let failure = match outcome {
            Err(failure) => failure,
            Ok(receipt) => {
                // A retry says nothing about an address that was refused for good.
                channel.problem = receipt.refused.or(channel.problem.take());
                if receipt.deferred.is_empty() {
                    self.0.remove(at);
                    return None;
                }
                entry.attempt.only_to = receipt.deferred;
                refusal(&entry.attempt.only_to)
            }
        };
        let verdict = channel.judge(notify, attempt, Err(failure), &mut entry.backoff, m);
        entry.attempt.shortened |= matches!(verdict, Verdict::Shrink);
        if matches!(verdict, Verdict::Dropped(_)) {
            self.0.remove(at);
        }
        Some(verdict)
    }

    /// Forgets the alerts from the outbox that `newer` supersedes.
    pub(super) fn forget_local(&mut self, newer: &Outgoing) {
        self.0.retain(|e| {
            e.attempt.route != Route::Local
                || e.attempt.events.iter().all(|old| old.key() != newer.key())
        });
    }

    pub(super) fn events(&self) -> usize {
        self.0.iter().map(|e| e.attempt.events.len()).sum()
    }

    pub(super) fn backoffs(&self) -> impl Iterator<Item = &Backoff> {
        self.0.iter().filter_map(|e| e.backoff.as_ref())
    }

    pub(super) fn retry_now(&mut self, now: Instant) {
        for backoff in self.0.iter_mut().filter_map(|e| e.backoff.as_mut()) {
            backoff.again = now;
        }
    }
}

fn refusal(recipients: &[String]) -> Failure {
    let to = recipients.join(", ");
    Failure {
        kind: FailureKind::Temporary { retry_after: None },
        why: format!("the mail server temporarily refused {to}"),
    }
}
