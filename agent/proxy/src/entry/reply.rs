//! Reports whether a session's server replies, by the rules of [`ha_core::routing::replies`].

use super::{ServerLink, SessionEntry, Side};
use crate::events::ProxyEvent;
use crate::shared::Shared;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::Forward;
use ha_core::routing::jobs::REVIEW_EVERY;
use ha_core::routing::replies::{Exchange, Outcome, ReplyWatch};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Milliseconds between two reviews of a request.
pub(crate) const REPLY_INTERVAL: u32 = REVIEW_EVERY.as_millis() as u32;

/// The watch on one server connection.
#[derive(Debug)]
pub(super) struct Reply {
    target: (ServerId, u16),
    watch: ReplyWatch,
    /// In the worker's coarse time.
    opened_at: u32,
    asked_at: Option<Instant>,
    is_trial: bool,
}

/// Lets the relay decide without a lock whether its bytes concern the watch.
#[derive(Debug, Default)]
pub(crate) struct ReplyHints {
    is_awaited: AtomicBool,
}

impl ReplyHints {
    pub(super) fn begin(&self, forward: &Forward, now: u32) -> Option<Reply> {
        self.is_awaited
            .store(forward.watched_port.is_some(), Relaxed);
        Some(Reply {
            target: (forward.server, forward.watched_port?),
            watch: ReplyWatch::default(),
            opened_at: now,
            asked_at: None,
            is_trial: forward.is_trial,
        })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Relaxed)
    }
}

impl SessionEntry {
    pub(crate) const fn reply(&self) -> &ReplyHints {
        &self.reply
    }

    /// Reports the server's first bytes. Returns that server if they end a trial.
    pub(crate) fn note_reply(&self, shared: &Shared, now: u32) -> Option<ServerId> {
        self.reply.is_awaited.store(false, Relaxed);
        let mut link = self.link();
        let link = link.as_mut()?;
        let reply = link.reply.as_mut()?;
        // A server that speaks first answers no request, so its silence would not show.
        let outcome = reply
            .watch
            .on_reply()
            .filter(|_| self.bytes(Side::Client) > 0)?;
        let age = Duration::from_millis(now.wrapping_sub(reply.opened_at).into());
        let tried = reply.is_trial.then_some(reply.target.0);
        self.report(shared, link, outcome, shared.now().saturating_sub(age));
        tried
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
        let is_awaited = !reply.watch.has_ended();
        self.reply.is_awaited.store(is_awaited, Relaxed);
        if let Some((outcome, asked_at)) = outcome.zip(reply.asked_at) {
            self.report(shared, link, outcome, asked_at);
        }
        is_awaited && seen.unanswered_for.is_some()
    }

    fn report(&self, shared: &Shared, link: &ServerLink, outcome: Outcome, began: Instant) {
        let Some(reply) = &link.reply else {
            return;
        };
        let (server, port) = reply.target;
        let exchange = Exchange {
            server,
            port,
            local: self.local(),
            client: self.client().ip(),
            outcome,
            began,
        };
        let mut filter = link.stats.replies();
        // The lock keeps the reports of all workers in order.
        if filter.admits(shared.now(), &exchange, reply.is_trial) {
            shared.events().send(ProxyEvent::Exchange(exchange));
        }
    }
}
