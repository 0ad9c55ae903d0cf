//! Reports whether a session's server replies, by the rules of [`ha_core::routing::replies`].

use super::{ServerLink, SessionEntry};
use crate::events::ProxyEvent;
use crate::shared::Shared;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::Forward;
use ha_core::routing::jobs::REVIEW_EVERY;
use ha_core::routing::replies::{Outcome, ReplyWatch};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

/// Milliseconds between two reviews of a request, and between two reports of a session's replies.
pub(crate) const REPLY_INTERVAL: u32 = REVIEW_EVERY.as_millis() as u32;

/// The watch on one server connection.
#[derive(Debug)]
pub(super) struct Reply {
    target: (ServerId, u16),
    watch: ReplyWatch,
    asked_at: Option<Instant>,
    is_trial: bool,
}

/// Lets the relay decide without a lock whether its bytes concern the watch.
#[derive(Debug, Default)]
pub(crate) struct ReplyHints {
    is_awaited: AtomicBool,
    reported_at: AtomicU32,
}

impl ReplyHints {
    pub(super) fn begin(&self, forward: &Forward, now: u32) -> Option<Reply> {
        self.is_awaited
            .store(forward.watched_port.is_some(), Relaxed);
        self.reported_at
            .store(now.wrapping_sub(REPLY_INTERVAL), Relaxed);
        Some(Reply {
            target: (forward.server, forward.watched_port?),
            watch: ReplyWatch::default(),
            asked_at: None,
            is_trial: forward.is_trial,
        })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Relaxed)
    }

    pub(crate) fn is_report_due(&self, now: u32) -> bool {
        now.wrapping_sub(self.reported_at.load(Relaxed)) >= REPLY_INTERVAL
    }
}

impl SessionEntry {
    pub(crate) const fn reply(&self) -> &ReplyHints {
        &self.reply
    }

    /// Reports bytes of the server. Returns that server if they end a trial.
    pub(crate) fn note_reply(&self, shared: &Shared, now: u32) -> Option<ServerId> {
        self.reply.is_awaited.store(false, Relaxed);
        self.reply.reported_at.store(now, Relaxed);
        let mut link = self.link();
        let link = link.as_mut()?;
        let reply = link.reply.as_mut()?;
        let outcome = reply.watch.on_reply();
        // A client that has given up is already using its other server again.
        let has_passed = reply.is_trial && outcome != Outcome::Bytes;
        let target = reply.target;
        self.report(shared, link, target, outcome);
        has_passed.then_some(target.0)
    }

    /// Reviews the first request, or its `end` while the sockets are still open. Returns whether the
    /// request needs another review.
    pub(crate) fn review_request(
        &self,
        shared: &Shared,
        now: u32,
        end: Option<CloseReason>,
    ) -> bool {
        if !self.reply.is_awaited() {
            return false;
        }
        let mut link = self.link();
        let Some(link) = &mut *link else {
            return false;
        };
        let at = shared.now();
        self.record_traffic(link, at);
        let mut seen = self.evidence(link, now, at);
        let Some(reply) = &mut link.reply else {
            return false;
        };
        if let Some(waited) = &mut seen.unanswered_for {
            // A heartbeat or a TLS alert of the client must not begin the wait again.
            let sent_at = at.saturating_sub(*waited);
            *waited = at - *reply.asked_at.get_or_insert(sent_at);
        } else if reply.is_trial && end.is_some() {
            lock(link.stats.trials()).withdraw();
        }
        let outcome = match end {
            None => reply.watch.review(&seen),
            Some(reason) => reply.watch.on_end(reason, &seen),
        };
        let is_awaited = reply.watch != ReplyWatch::Ended;
        self.reply.is_awaited.store(is_awaited, Relaxed);
        let target = reply.target;
        if let Some(outcome) = outcome {
            self.report(shared, link, target, outcome);
        }
        is_awaited && seen.unanswered_for.is_some()
    }

    fn report(
        &self,
        shared: &Shared,
        link: &ServerLink,
        target: (ServerId, u16),
        outcome: Outcome,
    ) {
        let now = shared.now();
        let mut filter = link.stats.replies();
        // The lock keeps the reports of all workers in order.
        if let Some(exchange) = filter.admit(now, target, self.client().ip(), outcome) {
            shared.events().send(ProxyEvent::Exchange(exchange));
        }
    }
}
