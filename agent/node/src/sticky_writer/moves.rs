//! Orders the moves of a rebalancing against new sessions, so that no client uses two servers.

use super::LogBinder;
use ha_core::base::sync::lock;
use ha_core::state::stick::{StickEntry, StickKey};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::sync::oneshot;

/// With this many clients in one round, any client may be among the arrivals.
const ARRIVALS_MAX: usize = 65_536;

/// The clients that have opened a session since the last round.
#[derive(Default)]
pub(super) struct Arrivals {
    /// Outside a rebalancing, a session pays only for reading this flag.
    is_recording: AtomicBool,
    clients: Mutex<BTreeSet<IpAddr>>,
}

impl Arrivals {
    pub(super) fn note(&self, client: IpAddr) {
        if self.is_recording.load(SeqCst) {
            let mut clients = lock(&self.clients);
            if clients.len() < ARRIVALS_MAX {
                clients.insert(client);
            }
        }
    }
}

impl LogBinder {
    /// Returns the arrivals since the last call, or `None` if some are missing. Starts the recording.
    pub(crate) fn take_arrivals(&self) -> Option<BTreeSet<IpAddr>> {
        self.arrivals.is_recording.store(true, SeqCst);
        let clients = std::mem::take(&mut *lock(&self.arrivals.clients));
        (clients.len() < ARRIVALS_MAX).then_some(clients)
    }

    pub(crate) fn stop_recording_arrivals(&self) {
        self.arrivals.is_recording.store(false, SeqCst);
        lock(&self.arrivals.clients).clear();
    }

    /// Queues the bindings that `choose` returns for the latest arrivals. No session begins
    /// meanwhile. Returns the commit notification of the last one.
    pub(crate) fn move_clients(
        &self,
        choose: impl FnOnce(&BTreeSet<IpAddr>) -> Vec<(StickKey, StickEntry)>,
    ) -> Option<oneshot::Receiver<()>> {
        let arrived = lock(&self.arrivals.clients);
        let moves = (arrived.len() < ARRIVALS_MAX).then(|| choose(&arrived))?;
        let (mut pending, mut last) = (self.lock(), None);
        pending.expire_committed((self.now)());
        for (key, entry) in moves {
            let (sender, committed) = oneshot::channel();
            if !pending.by_key.contains_key(&key) && pending.queue(key, entry, vec![sender]) {
                last = Some(committed);
            }
        }
        self.wake.notify_one();
        last
    }
}
