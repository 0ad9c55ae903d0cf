//! Admission control: limits handshakes and connections, by source address until a client is
//! authenticated.
//!
//! ```text
//!   other address ---> handshake --+--> no valid certificate: few connections, short-lived
//!   node's address --> handshake --+--> node or user, identified by its certificate
//! ```
//!
//! Each of these four classes has its own slots, so none can starve another.

use super::connection_limits::{self, SharedSlots, SlotGuard, SlotOwner, make_room, new_slots};
use ha_core::base::limiter::{RateLimiter, limit_key};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;

/// Concurrent handshakes from addresses that are not nodes': per address, total.
pub const HANDSHAKES: (usize, usize) = (16, 128);
/// The same for nodes' addresses. These prove nothing: any program on a node can use them.
pub const MEMBERS_HANDSHAKES: (usize, usize) = (32, 256);
/// Unauthenticated connections: per address, total.
pub const ANONYMOUS_CONNECTIONS: (usize, usize) = (16, 256);
/// Authenticated connections: per node or user, total.
pub const AUTHENTICATED_CONNECTIONS: (usize, usize) = (32, 512);
/// Failed handshakes per address and [`FAILURES_WINDOW`]. The address is then blocked for the rest
/// of the window.
pub const FAILURES_MAX: u32 = 20;
pub const FAILURES_WINDOW: Duration = Duration::from_secs(10);
/// Unauthenticated handshakes per address and [`FAILURES_WINDOW`]. They cost as much as any other.
pub const ANONYMOUS_HANDSHAKES_MAX: u32 = 100;

/// Concurrent handshakes per node address on the lease thread. Each takes about a millisecond, and
/// a node makes two.
pub const PRIORITY_HANDSHAKES_MAX: u32 = 8;

/// A slot and the signal for its eviction.
pub(super) type SlotGrant = (SlotGuard, oneshot::Receiver<()>);

/// Counts connections and failed handshakes.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    failures: RateLimiter,
    anonymous_clients: RateLimiter,
    handshakes: SharedSlots,
    members_handshakes: SharedSlots,
    anonymous_slots: SharedSlots,
    known: SharedSlots,
    /// Handshakes in progress on the lease thread.
    preferred: BTreeMap<IpAddr, u32>,
}

impl Default for ConnectionLimiter {
    fn default() -> Self {
        let of = |(per_owner, all)| new_slots(per_owner, all);
        ConnectionLimiter {
            failures: RateLimiter::new(FAILURES_MAX, FAILURES_WINDOW),
            anonymous_clients: RateLimiter::new(ANONYMOUS_HANDSHAKES_MAX, FAILURES_WINDOW),
            handshakes: of(HANDSHAKES),
            members_handshakes: of(MEMBERS_HANDSHAKES),
            anonymous_slots: of(ANONYMOUS_CONNECTIONS),
            known: of(AUTHENTICATED_CONNECTIONS),
            preferred: BTreeMap::new(),
        }
    }
}

impl ConnectionLimiter {
    /// A slot for a handshake, evicting the oldest of its class if necessary. `None`: refused.
    pub(super) fn admit_handshake(
        &self,
        now: Instant,
        from: IpAddr,
        is_node_address: bool,
    ) -> Option<SlotGrant> {
        let owner = SlotOwner::Address(limit_key(from));
        // A program that shares a node's address must not get that node blocked.
        if is_node_address {
            return connection_limits::take(&self.members_handshakes, owner);
        }
        let over = self.failures.is_over(now, from) || self.anonymous_clients.is_over(now, from);
        if over {
            return None;
        }
        connection_limits::take(&self.handshakes, owner)
    }

    /// A slot for an unauthenticated connection from any address. `None`: all slots are busy.
    pub(super) fn admit_anonymous(&mut self, now: Instant, from: IpAddr) -> Option<SlotGrant> {
        self.anonymous_clients.note(now, from);
        connection_limits::take(&self.anonymous_slots, SlotOwner::Address(limit_key(from)))
    }

    /// A slot for an authenticated connection. `None`: all slots are busy.
    pub(super) fn admit_authenticated(&self, owner: SlotOwner) -> Option<SlotGrant> {
        connection_limits::take(&self.known, owner)
    }

    /// Frees a file descriptor by evicting the oldest idle unauthenticated connection or handshake.
    pub(super) fn make_room(&self) -> bool {
        [
            &self.anonymous_slots,
            &self.handshakes,
            &self.members_handshakes,
        ]
        .into_iter()
        .any(make_room)
    }

    /// A permit to run a handshake from a node's address on the lease thread. `None`: the limit is
    /// reached, so it runs on the control threads.
    pub(super) fn prefer(
        this: &Arc<Mutex<ConnectionLimiter>>,
        from: IpAddr,
    ) -> Option<PriorityPermit> {
        let mut limiter = lock(this);
        let in_progress = limiter.preferred.entry(from).or_default();
        if *in_progress >= PRIORITY_HANDSHAKES_MAX {
            return None;
        }
        *in_progress += 1;
        Some(PriorityPermit(this.clone(), from))
    }

    pub(super) fn record_failure(
        &mut self,
        now: Instant,
        from: IpAddr,
        is_node_address: bool,
        why: &str,
    ) {
        tracing::debug!(%from, error = why, "TLS handshake failed");
        let was_over = self.failures.is_over(now, from);
        self.failures.note(now, from);
        if was_over || !self.failures.is_over(now, from) {
            return;
        }
        if is_node_address {
            tracing::warn!(%from, error = why, "{FAILURES_MAX} TLS handshakes from a node's address failed within {FAILURES_WINDOW:?}");
        } else {
            tracing::warn!(%from, error = why, "address blocked for {FAILURES_WINDOW:?} after {FAILURES_MAX} failed TLS handshakes");
        }
    }
}

/// Held during a handshake on the lease thread.
pub(super) struct PriorityPermit(Arc<Mutex<ConnectionLimiter>>, IpAddr);

impl Drop for PriorityPermit {
    fn drop(&mut self) {
        let mut limiter = lock(&self.0);
        if let Some(in_progress) = limiter.preferred.get_mut(&self.1) {
            *in_progress -= 1;
            if *in_progress == 0 {
                limiter.preferred.remove(&self.1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Instant {
        Instant::from(Duration::from_secs(100))
    }

    fn address(i: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, i])
    }

    fn was_evicted(evicted: &mut oneshot::Receiver<()>) -> bool {
        evicted.try_recv().is_ok()
    }

    /// Without a limit, any program on a node could open thousands.
    #[test]
    fn handshakes_from_a_node_address_are_limited() {
        let limiter = ConnectionLimiter::default();
        let mut grants: Vec<SlotGrant> = (0..MEMBERS_HANDSHAKES.0)
            .map(|_| limiter.admit_handshake(now(), address(1), true).unwrap())
            .collect();
        assert!(grants.iter_mut().all(|(_, evicted)| !was_evicted(evicted)));
        let _newest = limiter.admit_handshake(now(), address(1), true).unwrap();
        assert!(was_evicted(&mut grants[0].1), "the oldest is evicted");
        assert!(!was_evicted(&mut grants[1].1));
        let _other = limiter.admit_handshake(now(), address(2), true).unwrap();
        assert!(!was_evicted(&mut grants[1].1), "the limit is per address");
    }

    #[test]
    fn anonymous_clients_cannot_starve_other_classes() {
        let mut limiter = ConnectionLimiter::default();
        let mut member = limiter
            .admit_authenticated(SlotOwner::User("alice".into()))
            .unwrap();
        let mut member_handshake = limiter.admit_handshake(now(), address(1), true).unwrap();
        let mut anonymous_clients = Vec::new();
        for i in 0..=255 {
            for _ in 0..2 * ANONYMOUS_CONNECTIONS.0 {
                anonymous_clients.extend(limiter.admit_anonymous(now(), address(i)));
                anonymous_clients.extend(limiter.admit_handshake(now(), address(i), false));
            }
        }
        assert!(!was_evicted(&mut member.1) && !was_evicted(&mut member_handshake.1));
        let locked = anonymous_clients
            .iter_mut()
            .filter_map(|(_, evicted)| (!was_evicted(evicted)).then_some(()))
            .count();
        assert_eq!(locked, ANONYMOUS_CONNECTIONS.1 + HANDSHAKES.1);
    }

    #[test]
    fn idle_anonymous_connections_do_not_block_a_join() {
        let mut limiter = ConnectionLimiter::default();
        let mut idle = Vec::new();
        for i in 0..ANONYMOUS_CONNECTIONS.1 {
            idle.push(
                limiter
                    .admit_anonymous(now(), address((i / ANONYMOUS_CONNECTIONS.0) as u8))
                    .unwrap(),
            );
        }
        let mut joins = limiter
            .admit_anonymous(now(), address(200))
            .expect("a joiner");
        assert!(was_evicted(&mut idle[0].1) && !was_evicted(&mut idle[1].1));
        let _asks = joins.0.handle().begin_request();
        for i in 0..2 * ANONYMOUS_CONNECTIONS.1 {
            idle.extend(limiter.admit_anonymous(now(), address((i % 100) as u8)));
        }
        assert!(!was_evicted(&mut joins.1), "it has a request in progress");
    }

    #[test]
    fn only_unauthenticated_connections_are_evicted_for_descriptors() {
        let mut limiter = ConnectionLimiter::default();
        assert!(!limiter.make_room());
        let mut known = limiter
            .admit_authenticated(SlotOwner::User("alice".into()))
            .unwrap();
        let mut member = limiter.admit_handshake(now(), address(1), true).unwrap();
        let mut anonymous = limiter.admit_anonymous(now(), address(2)).unwrap();
        assert!(limiter.make_room());
        assert!(was_evicted(&mut anonymous.1) && !was_evicted(&mut member.1));
        assert!(limiter.make_room() && was_evicted(&mut member.1));
        assert!(!limiter.make_room() && !was_evicted(&mut known.1));
    }

    #[test]
    fn repeated_failures_block_an_address_temporarily() {
        let mut limiter = ConnectionLimiter::default();
        for _ in 0..FAILURES_MAX {
            assert!(limiter.admit_handshake(now(), address(1), false).is_some());
            limiter.record_failure(now(), address(1), false, "a test");
        }
        assert!(limiter.admit_handshake(now(), address(1), false).is_none());
        assert!(
            limiter.admit_handshake(now(), address(1), true).is_some(),
            "a member"
        );
        let later = now() + FAILURES_WINDOW;
        assert!(limiter.admit_handshake(later, address(1), false).is_some());
    }

    #[test]
    fn anonymous_handshakes_are_rate_limited() {
        let mut limiter = ConnectionLimiter::default();
        for _ in 0..ANONYMOUS_HANDSHAKES_MAX {
            assert!(limiter.admit_handshake(now(), address(1), false).is_some());
            assert!(limiter.admit_anonymous(now(), address(1)).is_some());
        }
        assert!(limiter.admit_handshake(now(), address(1), false).is_none());
        let later = now() + FAILURES_WINDOW;
        assert!(limiter.admit_handshake(later, address(1), false).is_some());
    }

    #[test]
    fn handshakes_on_the_lease_thread_are_limited() {
        let limiter: Arc<Mutex<ConnectionLimiter>> = Arc::default();
        let (one, two) = (address(1), address(2));
        let prefer = |from| ConnectionLimiter::prefer(&limiter, from);
        let locked: Vec<PriorityPermit> = (0..PRIORITY_HANDSHAKES_MAX)
            .map(|_| prefer(one).unwrap())
            .collect();
        assert!(prefer(one).is_none());
        assert!(prefer(two).is_some(), "the limit is per address");
        drop(locked);
        assert!(prefer(one).is_some());
        assert!(lock(&limiter).preferred.is_empty());
    }
}
