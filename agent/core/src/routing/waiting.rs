//! Bounds the jobs that wait: for a server, or for one that has stopped reading.
//!
//! No timeout ends such a job, so each port gets a share of the node's sessions and memory. A port
//! whose share is full refuses new connections, and its clients keep their jobs.

use super::view::Routes;
use crate::model::Protocol;
use crate::state::Facts;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A longer wait gets a warning. Loading paper takes less.
const LONG_WAIT: Duration = Duration::from_secs(300);
/// The node's sessions are divided by this for one port's share.
const PORT_SHARES: u64 = 8;
const PORT_BYTES: u64 = 256 << 20;
/// All ports together get this many shares, so that the other services keep half of the sessions.
const ALL_SESSION_SHARES: u64 = PORT_SHARES / 2;
const ALL_BYTE_SHARES: u64 = 2;

/// One job that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingJob {
    /// The address to which it was sent.
    pub local: SocketAddr,
    /// What it occupies in the agent's and the kernel's memory.
    pub bytes: u64,
    pub waited: Duration,
}

/// The waiting jobs of one port, as a node reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WaitingJobs {
    pub jobs: u32,
    /// One of them has waited for five minutes.
    pub is_long: bool,
    pub is_full: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    jobs: u64,
    long_jobs: u64,
    bytes: u64,
}

/// What the waiting jobs of one proxy occupy.
#[derive(Debug)]
pub struct Shares {
    port_sessions: u64,
    ports: BTreeMap<SocketAddr, Usage>,
    all: Usage,
}

impl Shares {
    pub fn new(sessions_max: u64) -> Shares {
        Shares {
            port_sessions: sessions_max.div_ceil(PORT_SHARES),
            ports: BTreeMap::new(),
            all: Usage::default(),
        }
    }

    pub fn add(&mut self, job: WaitingJob) {
        for usage in [self.ports.entry(job.local).or_default(), &mut self.all] {
            usage.jobs += 1;
            usage.long_jobs += u64::from(job.waited >= LONG_WAIT);
            usage.bytes += job.bytes;
        }
    }

    /// Reverses [`Shares::add`] of the same value.
    pub fn remove(&mut self, job: WaitingJob) {
        let Some(port) = self.ports.get_mut(&job.local) else {
            return;
        };
        for usage in [&mut *port, &mut self.all] {
            usage.jobs -= 1;
            usage.long_jobs -= u64::from(job.waited >= LONG_WAIT);
            usage.bytes -= job.bytes;
        }
        if port.jobs == 0 {
            self.ports.remove(&job.local);
        }
    }

    /// Whether the proxy may read more of a port's waiting jobs into its memory.
    pub fn has_memory(&self, local: SocketAddr) -> bool {
        self.usage(local).bytes < PORT_BYTES && self.all.bytes < PORT_BYTES * ALL_BYTE_SHARES
    }

    /// Whether one more job may begin to wait. The VIP has already accepted it, because a refusal
    /// takes a moment to begin, so it may exceed the share by half.
    pub fn admits(&self, local: SocketAddr) -> bool {
        self.has_sessions(local, self.port_sessions + self.port_sessions.div_ceil(2))
    }

    /// A port without waiting jobs is never full.
    pub fn report(&self) -> BTreeMap<SocketAddr, WaitingJobs> {
        let mut report = BTreeMap::new();
        for (&local, usage) in &self.ports {
            let waiting = WaitingJobs {
                jobs: usage.jobs.try_into().unwrap_or(u32::MAX),
                is_long: usage.long_jobs > 0,
                is_full: !self.has_memory(local) || !self.has_sessions(local, self.port_sessions),
            };
            report.insert(local, waiting);
        }
        report
    }

    fn has_sessions(&self, local: SocketAddr, share: u64) -> bool {
        self.usage(local).jobs < share && self.all.jobs < share * ALL_SESSION_SHARES
    }

    fn usage(&self, local: SocketAddr) -> Usage {
        self.ports.get(&local).copied().unwrap_or_default()
    }
}

/// Whether a client of this address could ever have been served.
pub fn has_worked(facts: &Facts, routes: &Routes, local: SocketAddr) -> bool {
    let Some(frontend) = routes.frontend_at(Protocol::Tcp, local) else {
        return false;
    };
    routes.behind(frontend).any(|backend| {
        let mut ports = backend
            .servers
            .iter()
            .map(|s| s.port.unwrap_or(local.port()));
        ports.any(|port| facts.has_worked(&backend.name, port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(port: u16, bytes: u64) -> WaitingJob {
        WaitingJob {
            local: ([10, 0, 0, 100], port).into(),
            bytes,
            waited: Duration::ZERO,
        }
    }

    fn full_ports(shares: &Shares) -> Vec<u16> {
        let full = shares.report().into_iter().filter(|(_, w)| w.is_full);
        full.map(|(local, _)| local.port()).collect()
    }

    #[test]
    fn a_port_is_full_at_its_share_of_the_sessions_or_the_memory() {
        let mut shares = Shares::new(16);
        shares.add(job(515, 1));
        shares.add(job(9100, 1));
        assert!(full_ports(&shares).is_empty());
        shares.add(job(9100, 1));
        assert_eq!(full_ports(&shares), [9100]);
        assert!(
            shares.admits(job(9100, 0).local),
            "the refusal takes a moment"
        );
        shares.add(job(9100, 1));
        assert!(!shares.admits(job(9100, 0).local) && shares.admits(job(515, 0).local));

        shares.add(job(631, PORT_BYTES));
        assert_eq!(full_ports(&shares), [631, 9100]);
        assert!(!shares.has_memory(job(631, 0).local) && shares.has_memory(job(515, 0).local));
        shares.remove(job(631, PORT_BYTES));
        shares.remove(job(9100, 1));
        shares.remove(job(9100, 1));
        assert!(full_ports(&shares).is_empty());
    }

    #[test]
    fn all_ports_together_leave_half_of_the_sessions() {
        let mut shares = Shares::new(16);
        (1..8).for_each(|port| shares.add(job(port, 1)));
        assert!(full_ports(&shares).is_empty());
        shares.add(job(8, 1));
        assert_eq!(full_ports(&shares), Vec::from_iter(1..=8));
    }

    #[test]
    fn a_wait_of_five_minutes_is_long() {
        let mut shares = Shares::new(1000);
        let old = WaitingJob {
            waited: LONG_WAIT,
            ..job(9100, 1)
        };
        shares.add(job(9100, 1));
        shares.add(old);
        assert!(shares.report()[&old.local].is_long);
        shares.remove(old);
        assert!(!shares.report()[&old.local].is_long);
    }
}
