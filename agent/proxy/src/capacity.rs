//! The node's limits on sessions, UDP flows and pipes, and how much of each is in use.

use crate::atomic_counters::Peak;
use crate::platform::{self, splice::Pipes};
use ha_core::model::Protocol;
use ha_core::routing::proxy_stats::ProxyCounters;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Descriptors left to the rest of the agent when `sessions_max` is derived.
const FILES_FOR_OTHERS: u64 = 256;

/// UDP flows are limited to the sessions divided by this, so that spoofed addresses cannot crowd
/// out TCP.
const FLOWS_SHARE: u64 = 2;

pub(super) struct Capacity {
    /// The gate reads this counter too.
    sessions: Arc<AtomicU64>,
    sessions_max: u64,
    peak: Peak,
    flows: AtomicU64,
    flows_max: u64,
    pipes: Arc<AtomicUsize>,
    pipes_max: usize,
}

impl Capacity {
    /// Raises the limit on open files, which replaces a `sessions_max` of zero.
    pub(super) fn new(sessions: Arc<AtomicU64>, sessions_max: u64) -> Capacity {
        let limits = Limits::of_open_files(platform::sockets::raise_open_files());
        let sessions_max = if sessions_max > 0 {
            sessions_max
        } else {
            limits.sessions
        };
        Capacity {
            sessions,
            sessions_max,
            peak: Peak::default(),
            flows: AtomicU64::new(0),
            flows_max: sessions_max.div_ceil(FLOWS_SHARE),
            pipes: Arc::default(),
            pipes_max: limits.pipes,
        }
    }

    /// Counts a new session if there is room. Both results have the number of other sessions.
    pub(super) fn reserve(&self, protocol: Protocol) -> Result<u64, u64> {
        let others = self.sessions.fetch_add(1, Relaxed);
        let too_many_flows =
            protocol == Protocol::Udp && self.flows.fetch_add(1, Relaxed) >= self.flows_max;
        if others >= self.sessions_max || too_many_flows {
            self.release(protocol);
            return Err(others);
        }
        Ok(others)
    }

    /// Reverses a successful [`Capacity::reserve`].
    pub(super) fn release(&self, protocol: Protocol) {
        if protocol == Protocol::Udp {
            self.flows.fetch_sub(1, Relaxed);
        }
        self.sessions.fetch_sub(1, Relaxed);
    }

    pub(super) fn sessions(&self) -> u64 {
        self.sessions.load(Relaxed)
    }

    pub(super) fn sessions_max(&self) -> u64 {
        self.sessions_max
    }

    pub(super) fn peak(&self) -> &Peak {
        &self.peak
    }

    /// Creates the pipe pool of one worker.
    pub(super) fn pipe_pool(&self) -> Pipes {
        Pipes::new(self.pipes.clone(), self.pipes_max)
    }

    /// The limits and their use. All other counters are zero.
    pub(super) fn counters(&self) -> ProxyCounters {
        ProxyCounters {
            sessions: self.sessions(),
            sessions_max: self.sessions_max,
            flows: self.flows.load(Relaxed),
            flows_max: self.flows_max,
            pipes: (self.pipes.load(Relaxed) as u64, self.pipes_max as u64),
            ..ProxyCounters::default()
        }
    }
}

/// The default `sessions_max` for a limit on open files. Preflight reports the same number.
pub fn sessions_for(open_files: u64) -> u64 {
    Limits::of_open_files(open_files).sessions
}

/// What the limit on open files allows.
struct Limits {
    sessions: u64,
    pipes: usize,
}

impl Limits {
    /// A quarter for pipes, the rest for sessions of two sockets each.
    fn of_open_files(files: u64) -> Limits {
        let files = files.saturating_sub(FILES_FOR_OTHERS.min(files / 2));
        let pipes = usize::try_from(files / 8).unwrap_or(usize::MAX);
        Limits {
            sessions: (files * 3 / 8).max(1),
            pipes: if platform::splice::AVAILABLE {
                pipes
            } else {
                0
            },
        }
    }
}
