//! Limits the open connections of the web listeners.

use ha_core::base::limiter::limit_key;
use ha_core::base::sync::lock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Notify;

/// The maximum number of concurrent connections: per source address, and in total.
pub const CONNECTIONS_MAX: (usize, usize) = (64, 512);

/// Enforces the limits on the open connections, which it lists oldest first.
#[derive(Clone, Default)]
pub struct ConnectionCounts(Arc<Mutex<Vec<Weak<Permit>>>>);

impl ConnectionCounts {
    /// Returns a permit for one more connection, unless its address is at the limit or all
    /// connections are authenticated and at the limit.
    pub(crate) fn take(&self, from: IpAddr) -> Option<Arc<Permit>> {
        let share = limit_key(from);
        let mut taken = lock(&self.0);
        let mut open: Vec<_> = taken.iter().filter_map(Weak::upgrade).collect();
        if open.iter().filter(|p| p.share == share).count() >= CONNECTIONS_MAX.0 {
            return None;
        }
        if open.len() >= CONNECTIONS_MAX.1 {
            let index = to_evict(&open)?;
            open.remove(index).evicted.notify_one();
        }
        let permit = Arc::new(Permit {
            share,
            is_authenticated: AtomicBool::new(false),
            evicted: Notify::new(),
        });
        open.push(permit.clone());
        *taken = open.iter().map(Arc::downgrade).collect();
        Some(permit)
    }
}

/// Finds the oldest unauthenticated connection of the address that has most of them. A flood thus
/// closes its own connections, and not that of a user who is still in the TLS handshake.
fn to_evict(open: &[Arc<Permit>]) -> Option<usize> {
    let mut shares: BTreeMap<IpAddr, (usize, usize)> = BTreeMap::new();
    for (index, permit) in open.iter().enumerate() {
        if !permit.is_authenticated.load(Ordering::Relaxed) {
            shares.entry(permit.share).or_insert((0, index)).0 += 1;
        }
    }
    let largest = shares
        .into_values()
        .max_by_key(|&(count, oldest)| (count, std::cmp::Reverse(oldest)));
    largest.map(|(_, oldest)| oldest)
}

/// A connection's place within the limits. Each of its requests carries it as an extension.
pub(crate) struct Permit {
    pub(crate) share: IpAddr,
    is_authenticated: AtomicBool,
    pub(crate) evicted: Notify,
}

/// Protects the request's connection from eviction.
pub fn mark_authenticated(head: &http::request::Parts) {
    if let Some(permit) = head.extensions.get::<Arc<Permit>>() {
        permit.is_authenticated.store(true, Ordering::Relaxed);
    }
}
