//! The spare file descriptors with which the workers reset clients once no others are left.

use crate::platform::sockets::{ReserveFd, ReserveOutcome};
use std::net::TcpListener;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One spare for each worker. Using a spare frees it for a moment, in which another thread can take
/// it. If that happens to all of them, clients wait in the backlog until a session ends.
pub(crate) struct Reserves(Vec<Mutex<ReserveFd>>);

impl Reserves {
    pub(crate) fn open(workers: usize) -> Reserves {
        let reserves = Reserves((0..workers).map(|_| Mutex::default()).collect());
        (0..workers).for_each(|worker| reserves.refill(worker));
        reserves
    }

    /// Reopens a worker's spare if it was lost. Call it before each accept, so that sessions do not
    /// take the last descriptors.
    pub(crate) fn refill(&self, worker: usize) {
        self.of(worker).refill();
    }

    /// Accepts and resets one connection, with the worker's own spare or else with another's.
    pub(crate) fn spend(&self, worker: usize, listener: &TcpListener) -> ReserveOutcome {
        (worker..self.0.len())
            .chain(0..worker)
            .map(|owner| self.of(owner).spend(listener))
            .find(|outcome| !matches!(outcome, ReserveOutcome::NoReserve))
            .unwrap_or(ReserveOutcome::NoReserve)
    }

    fn of(&self, worker: usize) -> MutexGuard<'_, ReserveFd> {
        let reserve = self.0[worker].lock();
        reserve.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With interception, each worker has a listener that no other worker accepts from.
    #[test]
    fn a_worker_without_a_spare_uses_that_of_another() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let reserves = Reserves::open(2);
        *reserves.of(1) = ReserveFd::default();
        let outcome = reserves.spend(1, &listener);
        assert!(matches!(outcome, ReserveOutcome::Reset));
    }
}
