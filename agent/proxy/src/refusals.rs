//! Counts the connections that a frontend rejects, and limits how often they are logged.

use ha_core::base::sync::lock;
use ha_core::routing::proxy_stats::RefusalCount;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Minimum time between two warnings, per frontend and reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The rejections of one frontend for one reason.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    connections: AtomicU64,
    /// The last rejected client, and the time of the last warning.
    last: Mutex<Option<(IpAddr, Instant)>>,
}

impl Refusals {
    pub(super) fn counted(&self) -> RefusalCount {
        RefusalCount {
            connections: self.connections.load(Relaxed),
            last: self.last().map(|(client, _)| client),
        }
    }

    /// Counts a rejection. Returns the total if a warning is due.
    pub(super) fn note(&self, client: IpAddr) -> Option<u64> {
        let all = self.connections.fetch_add(1, Relaxed) + 1;
        let now = now();
        let mut last = self.last();
        let is_due = last.is_none_or(|(_, warned_at)| now - warned_at >= WARNING_INTERVAL);
        let warned_at = last.map_or(now, |(_, warned_at)| if is_due { now } else { warned_at });
        *last = Some((client, warned_at));
        is_due.then_some(all)
    }

    /// Ignores poisoning: the data is consistent between updates.
    fn last(&self) -> MutexGuard<'_, Option<(IpAddr, Instant)>> {
        lock(&self.last)
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "only limits the rate of warnings"
)]
pub(super) fn now() -> Instant {
    Instant::now()
}
