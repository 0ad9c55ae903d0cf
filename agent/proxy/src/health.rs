//! The data plane's self-check: the listeners have responded once, and the workers are running.
//!
//! Each worker records the time in its tick and while it serves sessions, so checking it is free.
//! An overloaded worker therefore passes: its load would follow the VIP to the next node. The
//! listeners are tested over the network only once, after startup. A single late reading may mean
//! that the machine was paused, so only several in a row count as a failure.

use super::shared::Shared;
use crate::platform::sockets as sys;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// A listener's response to the self-check. The worker's index follows.
pub(super) const BANNER: &str = "ha-agent proxy worker ";
/// Consecutive late readings that count as a failure.
const MISSES: u32 = 3;
/// Timeout of the network test.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the data plane fails its self-check.
#[derive(Debug, thiserror::Error)]
pub enum SelfCheckError {
    #[error("the proxy does not respond on {at}: {error}")]
    Listener { at: SocketAddr, error: io::Error },
    #[error("not all proxy workers responded within {PROBE_TIMEOUT:?}")]
    TimedOut,
    #[error("proxy workers {0:?} are stalled")]
    Stalled(Vec<usize>),
}

/// The state of the self-check.
#[derive(Debug, Default)]
pub(super) struct ProxyHealth {
    at: Vec<SocketAddr>,
    listeners_answered: AtomicBool,
    misses: AtomicU32,
}

impl ProxyHealth {
    /// Adds listeners to the network test.
    pub(super) fn add_listeners(&mut self, listeners: impl Iterator<Item = SocketAddr>) {
        self.at.extend(listeners);
    }

    /// See [`super::Proxy::self_check`].
    pub(super) async fn check(&self, shared: &Shared) -> Result<(), SelfCheckError> {
        if !self.listeners_answered.load(Relaxed) {
            let shed = shared.events().shed();
            // A shed connection is counted just after its reset, so recent shedding counts too.
            let is_full = |e: &io::Error| {
                let report = shared.events();
                sys::is_out_of_resources(e) || report.is_shedding() || report.shed() > shed
            };
            match tokio::time::timeout(PROBE_TIMEOUT, self.probe_all(shared.tables().len())).await {
                Ok(Ok(())) => self.listeners_answered.store(true, Relaxed),
                // A full proxy still serves its sessions. The test is repeated later.
                Ok(Err((_, error))) if is_full(&error) => {}
                Ok(Err((at, error))) => return Err(SelfCheckError::Listener { at, error }),
                Err(_) => return Err(SelfCheckError::TimedOut),
            }
        }
        let late = late_workers(shared);
        if late.is_empty() {
            self.misses.store(0, Relaxed);
            return Ok(());
        }
        let misses = self.misses.fetch_add(1, Relaxed) + 1;
        tracing::warn!(workers = ?late, misses, "proxy workers stalled for more than a second");
        if misses < MISSES {
            return Ok(());
        }
        Err(SelfCheckError::Stalled(late))
    }

    /// Connects to the listeners until every worker has responded.
    async fn probe_all(&self, workers: usize) -> Result<(), (SocketAddr, io::Error)> {
        let mut silent: BTreeSet<usize> = (0..workers).collect();
        // The kernel chooses the worker for a shared port, so repeat until each has had a
        // connection.
        for at in self.at.iter().cycle() {
            let worker = probe(*at).await.map_err(|e| (*at, e))?;
            silent.remove(&worker);
            if silent.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

fn late_workers(shared: &Shared) -> Vec<usize> {
    (0..shared.tables().len())
        .filter(|worker| shared.is_late(*worker))
        .collect()
}

/// Returns the index of the worker that responds at `at`.
async fn probe(at: SocketAddr) -> std::io::Result<usize> {
    let mut answer = String::new();
    ha_os::source_ports::connect(at)
        .await?
        .take(64)
        .read_to_string(&mut answer)
        .await?;
    let worker = answer
        .strip_prefix(BANNER)
        .and_then(|rest| rest.trim_end().parse().ok());
    worker.ok_or_else(|| std::io::Error::other(format!("unexpected response {answer:?}")))
}
