//! The spare file descriptors with which the workers reset clients once no others are left.

use crate::platform::sockets::{ReserveFd, ReserveOutcome};
use ha_core::base::sync::lock;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard};

/// Using a spare frees it for a moment, in which another thread can take it. If that happens to all
/// of them, clients wait in the backlog until a descriptor is closed.
const SPARES: usize = 4;

/// All workers share the spares, because each may have a listener of its own.
#[derive(Default)]
pub(crate) struct Reserves {
    spares: Mutex<[ReserveFd; SPARES]>,
    /// False from before a spare is freed until all are open again.
    is_full: AtomicBool,
}

impl Reserves {
    pub(crate) fn open() -> Reserves {
        let reserves = Reserves::default();
        reserves.refill();
        reserves
    }

    /// Reopens missing spares, and returns false if no descriptor is left for one. A connection
    /// that was just accepted may then have the place of a spare, and must not become a session.
    pub(crate) fn refill(&self) -> bool {
        if self.is_full.load(SeqCst) {
            return true;
        }
        let mut spares = self.lock();
        let is_full = spares.iter_mut().all(ReserveFd::refill);
        self.is_full.store(is_full, SeqCst);
        is_full
    }

    /// Uses one spare to accept a connection, which `close` gets.
    pub(crate) fn spend(
        &self,
        listener: &TcpListener,
        close: impl FnOnce(TcpStream),
    ) -> ReserveOutcome {
        let mut spares = self.lock();
        self.is_full.store(false, SeqCst);
        let open = spares
            .iter_mut()
            .find_map(|spare| spare.refill().then_some(spare));
        open.map_or(ReserveOutcome::NoReserve, |spare| {
            spare.spend(listener, close)
        })
    }

    fn lock(&self) -> MutexGuard<'_, [ReserveFd; SPARES]> {
        lock(&self.spares)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_reset_although_one_spare_is_lost() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let reserves = Reserves::open();
        reserves.lock()[0] = ReserveFd::default();
        assert!(matches!(
            reserves.spend(&listener, drop),
            ReserveOutcome::Reset
        ));
    }
}
