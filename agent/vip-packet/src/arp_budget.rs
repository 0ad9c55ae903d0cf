//! Limits the rate of an adapter's ARP requests for clients. Does no I/O.
//!
//! With dynamic ARP inspection, Cisco and Dell switches by default disable a port that sends more
//! than 15 ARP frames a second. Announcements, replies, probes and requests for gateways cannot
//! wait, so they are only counted, and requests for clients get the remainder.

use ha_core::base::sync::lock;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

/// Exceeds the switch's second, because queues can bring frames closer together.
const WINDOW: Duration = Duration::from_millis(1100);
/// Leaves room for the operating system's own frames.
const FRAMES_MAX: usize = 12;
/// Leaves room for an announcement that follows the requests.
const REQUESTS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct ArpBudget {
    frames: Recent,
    requests: Recent,
}

impl ArpBudget {
    /// Records any ARP frame, including an admitted request.
    pub(crate) fn count(&self, now: Duration) {
        self.frames.add(now);
    }

    /// Whether a request for a client may be sent now. One in each window always may, so that
    /// other frames cannot starve the clients.
    pub(crate) fn admit(&self, now: Duration) -> bool {
        let requests = self.requests.in_window(now);
        let is_allowed =
            requests == 0 || requests < REQUESTS_MAX && self.frames.in_window(now) < FRAMES_MAX;
        if is_allowed {
            self.requests.add(now);
        }
        is_allowed
    }
}

/// The times of the latest frames.
#[derive(Debug, Default)]
struct Recent(Mutex<VecDeque<Duration>>);

impl Recent {
    fn add(&self, now: Duration) {
        let mut times = lock(&self.0);
        times.push_front(now);
        times.truncate(FRAMES_MAX);
    }

    fn in_window(&self, now: Duration) -> usize {
        lock(&self.0)
            .iter()
            .filter(|at| now < **at + WINDOW)
            .count()
    }
}
