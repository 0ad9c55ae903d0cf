//! Decides what the emptying of a machine waits for. A shutdown, the stop of a VIP owner and a patch
//! share this rule: each session that was open has ended, or has been seen idle once.
//!
//! ```text
//!   proxy, former owners, local ports --OpenSession--> Emptying --> the sessions that remain
//!                                                          `------> the idle sessions to close
//! ```
//!
//! [`crate::routing::jobs`] says whether a session is a job at one moment. A wait for a moment without
//! any job would never end at a site whose terminals poll.

mod limit;
mod targets;
#[cfg(test)]
mod tests;

pub use limit::{ALONE_WAIT, WaitLimit};
pub use targets::{Emptied, Targets, has_other_server};

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, PAUSED_AFTER};
use crate::control::tickle::ClientConnection;
use crate::routing::jobs::{
    BULK_BYTES, BulkMeter, JOB_SHOWS_WITHIN, JobCount, LocalTraffic, SILENCE_MAX, is_local_job,
    is_local_poller,
};
use std::collections::{BTreeMap, BTreeSet};

/// What a session was doing at its last review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    Job,
    /// It is no job, and its client awaits no reply.
    Idle,
    /// It is no job, but a reset might lose a request.
    Unanswered,
}

/// How a session passes through this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    Proxy,
    /// This node passes its packets on to a former owner.
    Passed(NodeId),
    /// It ends at a local port of a VIP.
    Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSession {
    pub connection: ClientConnection,
    pub path: Path,
    pub server: Option<ServerId>,
    /// `None` if that is unknown. The session then begins with its first review.
    pub began: Option<Instant>,
    pub state: SessionState,
    pub bytes_in: u64,
    /// A number that grows by the bytes that the session moves.
    pub progress: u64,
}

impl OpenSession {
    /// A connection to a local port. Without `traffic`, it counts as a job that moves in bulk.
    pub fn local(
        now: Instant,
        connection: ClientConnection,
        traffic: Option<LocalTraffic>,
    ) -> OpenSession {
        OpenSession {
            connection,
            path: Path::Local,
            server: None,
            began: None,
            state: if is_local_job(traffic) {
                SessionState::Job
            } else {
                SessionState::Unanswered
            },
            bytes_in: 0,
            progress: traffic.map_or(now.0, |traffic| traffic.bytes),
        }
    }
}

/// What the reviews have shown of one session.
#[derive(Clone, Copy, Debug)]
pub struct Reviewed {
    pub session: OpenSession,
    pub began: Instant,
    moved_at: Instant,
    meter: BulkMeter,
    /// When it was last idle, and what its client had sent by then.
    idle: Option<(Instant, u64)>,
}

/// Follows the sessions of one node, for as long as anything is being emptied.
#[derive(Debug, Default)]
pub struct Emptying {
    sessions: BTreeMap<ClientConnection, Reviewed>,
    reviewed_at: Option<Instant>,
    paused_at: Option<Instant>,
    /// Until then, a session may seem idle only because TCP has not yet repeated what a pause lost.
    recovered_at: Instant,
}

impl Emptying {
    /// Takes the sessions that were open at `now`, and returns those that the proxy must close.
    ///
    /// `may_close` says whether the emptying would end a session anyway, and its client can go
    /// elsewhere. Such a session remains until it is closed, or its next job would be cut.
    pub fn review(
        &mut self,
        now: Instant,
        open: Vec<OpenSession>,
        is_paused: bool,
        may_close: impl Fn(&OpenSession) -> bool,
    ) -> BTreeSet<ClientConnection> {
        self.follow_pauses(now, is_paused);
        let is_trusted = !is_paused && now >= self.recovered_at;
        let mut before = std::mem::take(&mut self.sessions);
        let mut closing = BTreeSet::new();
        for session in open {
            let mut reviewed = Reviewed::after(before.remove(&session.connection), now, session);
            match reviewed.state(now) {
                SessionState::Job => {}
                _ if !is_trusted => {}
                SessionState::Idle if may_close(&session) => {
                    reviewed.idle = None;
                    closing.insert(session.connection);
                }
                SessionState::Idle | SessionState::Unanswered => {
                    reviewed.idle = Some((now, session.bytes_in))
                }
            }
            self.sessions.insert(session.connection, reviewed);
        }
        closing
    }

    /// Call when a review has ended, so that a slow one does not look like a pause of this node.
    pub const fn end_review(&mut self, now: Instant) {
        self.reviewed_at = Some(now);
    }

    pub fn sessions(&self) -> impl Iterator<Item = &Reviewed> {
        self.sessions.values()
    }

    /// The sessions of the clients whose connections are all idle, and all in this node's proxy.
    pub fn of_idle_clients(&self, now: Instant) -> Vec<OpenSession> {
        if self.paused_at.is_some() || now < self.recovered_at {
            return Vec::new();
        }
        let all = self.sessions.values().map(|reviewed| reviewed.session);
        let (mut idle, busy): (Vec<_>, Vec<_>) =
            all.partition(|s| s.path == Path::Proxy && s.state == SessionState::Idle);
        let busy = BTreeSet::from_iter(busy.iter().map(|s| s.connection.client.ip()));
        idle.retain(|session| !busy.contains(&session.connection.client.ip()));
        idle
    }

    /// The sessions that have not been idle since a wait began.
    pub fn remaining(&self, since: Instant) -> impl Iterator<Item = &Reviewed> {
        let sessions = self.sessions.values();
        sessions.filter(move |reviewed| reviewed.idle.is_none_or(|(at, _)| at < since))
    }

    /// Counts the remaining sessions that concern a wait.
    pub fn count(
        &self,
        now: Instant,
        since: Instant,
        concerns: impl Fn(&Reviewed) -> bool,
    ) -> JobCount {
        let mut count = JobCount::default();
        for reviewed in self.remaining(since).filter(|reviewed| concerns(reviewed)) {
            count.jobs += 1;
            count.stalled += u64::from(now >= reviewed.moved_at.max(since) + ALONE_WAIT);
        }
        count
    }

    fn follow_pauses(&mut self, now: Instant, is_paused: bool) {
        let frozen_at = self.reviewed_at.filter(|at| now > *at + PAUSED_AFTER);
        self.paused_at = self.paused_at.or(frozen_at);
        if is_paused {
            self.paused_at.get_or_insert(now);
        } else if let Some(paused_at) = self.paused_at.take() {
            // TCP doubles its timeout, so the next retransmission can take as long again. The pause
            // began up to a lease before it showed.
            let length = (now - paused_at + PAUSED_AFTER).min(SILENCE_MAX);
            self.recovered_at = now + length + JOB_SHOWS_WITHIN;
        }
    }
}

impl Reviewed {
    fn after(before: Option<Reviewed>, now: Instant, session: OpenSession) -> Reviewed {
        // A client may use the same port again.
        let Some(before) = before.filter(|before| before.session.began == session.began) else {
            return Reviewed {
                session,
                began: session.began.unwrap_or(now),
                moved_at: now,
                meter: BulkMeter::default(),
                idle: None,
            };
        };
        let has_moved = session.progress != before.session.progress;
        let mut meter = before.meter;
        meter.record(
            now,
            session.progress.saturating_sub(before.session.progress),
        );
        // A document on a connection that could not be closed is worth another wait. A poll is not.
        let has_document = |sent: u64| session.bytes_in >= sent + u64::from(BULK_BYTES);
        Reviewed {
            session,
            began: before.began,
            moved_at: if has_moved { now } else { before.moved_at },
            meter,
            idle: before.idle.filter(|(_, sent)| !has_document(*sent)),
        }
    }

    /// No proxy tells a local port's pollers from its jobs, so the reviews do.
    fn state(&self, now: Instant) -> SessionState {
        if self.session.path == Path::Local && is_local_poller(now, self.began, self.meter) {
            return SessionState::Unanswered;
        }
        self.session.state
    }
}
