//! Sends the proxy's events to the driver. Events are dropped when the bounded channel is full.

use super::entry::{SessionEntry, Side};
use super::settings::Clock;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::routing::close::CloseReason;
use ha_core::routing::connects::Connect;
use ha_core::routing::replies::Exchange;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc;

/// An event from the data plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyEvent {
    /// A connect for a client failed or timed out. Sent for each failure.
    ConnectFailed { server: ServerId },
    /// A connect succeeded after one or more failures.
    ConnectWorked { server: ServerId },
    /// A TCP connect has finished. An unchanged result of a port is sent only now and then.
    ClientConnect(Connect),
    /// A server has answered a client, or has failed to. Each port sends only a few a second.
    Exchange(Exchange),
    /// A session received a packet from a silent server. Each worker sends at most one a second.
    ServerHeard { server: ServerId, at: Instant },
    /// New connections are being reset for lack of capacity. Sent at most once a second.
    Shedding {
        /// Resets since the last such event.
        shed: u64,
        sessions: u64,
    },
    /// No connection has been shed for a second.
    Recovered,
    /// A listener cannot be opened. It is retried every 20 ms and reported once a second.
    BindFailed {
        address: SocketAddr,
        /// The operating system's error.
        error: String,
    },
    /// A worker exited unexpectedly. Its share of the traffic is not served.
    WorkerEnded { worker: usize },
}

/// Logs the end of a session at debug level.
pub(super) fn ended(entry: &SessionEntry, reason: CloseReason) {
    tracing::debug!(
        protocol = entry.protocol().word(),
        client = %entry.client(),
        local = %entry.local(),
        frontend = %entry.frontend().name(),
        id = entry.id(),
        server = entry.server().map(|s| s.0),
        reason = ?reason,
        code = reason.code(),
        bytes_in = entry.bytes(Side::Client),
        bytes_out = entry.bytes(Side::Server),
        "session ended"
    );
}

/// Sends events, and limits the rate of those that repeat.
#[derive(Debug)]
pub(super) struct EventSender {
    events: mpsc::Sender<ProxyEvent>,
    clock: Clock,
    shed: AtomicU64,
    reported: AtomicU64,
    reported_at: AtomicU64,
    last_shed_at: AtomicU64,
    shedding: AtomicBool,
}

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl EventSender {
    pub(super) fn new(events: mpsc::Sender<ProxyEvent>, clock: Clock) -> EventSender {
        let zero = || AtomicU64::new(0);
        EventSender {
            events,
            clock,
            shed: zero(),
            reported: zero(),
            reported_at: zero(),
            last_shed_at: zero(),
            shedding: AtomicBool::new(false),
        }
    }

    pub(super) fn send(&self, event: ProxyEvent) {
        tracing::trace!(?event, "proxy event");
        // A full channel means that the driver is behind. The counters remain exact.
        let _ = self.events.try_send(event);
    }

    /// The number of connections shed so far.
    pub(super) fn shed(&self) -> u64 {
        self.shed.load(Relaxed)
    }

    /// Whether a connection was shed within about the last second.
    pub(super) fn is_shedding(&self) -> bool {
        self.shedding.load(Relaxed)
    }

    /// Counts a connection that was reset for lack of capacity.
    pub(super) fn note_shed(&self, sessions: u64) {
        let now = (self.clock.now)();
        self.shed.fetch_add(1, Relaxed);
        self.last_shed_at.store(now.0, Relaxed);
        let first = !self.shedding.swap(true, Relaxed);
        let reported_at = self.reported_at.load(Relaxed);
        let due = first || now - Instant(reported_at) >= REPORT_INTERVAL;
        if due
            && self
                .reported_at
                .compare_exchange(reported_at, now.0, Relaxed, Relaxed)
                .is_ok()
        {
            let all = self.shed();
            let shed = all - self.reported.swap(all, Relaxed).min(all);
            tracing::warn!(
                shed,
                sessions,
                "rejecting new connections: too many sessions or too few file descriptors"
            );
            self.send(ProxyEvent::Shedding { shed, sessions });
        }
    }

    /// Reports the end of shedding. Call periodically.
    pub(super) fn settle(&self) {
        if self.shedding.load(Relaxed)
            && (self.clock.now)() - Instant(self.last_shed_at.load(Relaxed)) >= REPORT_INTERVAL
        {
            self.shedding.store(false, Relaxed);
            tracing::info!("accepting new connections again");
            self.send(ProxyEvent::Recovered);
        }
    }
}
