//! Totals of the frames that packet mode has handled.

use crate::engine::Dropped;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Totals since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters<T = u64> {
    /// Frames that passed the capture filter.
    pub received: T,
    /// Frames that were sent for a VIP.
    pub sent: T,
    /// Received frames with a wrong checksum. Offloads can cause these as well as corruption.
    pub bad_checksums: T,
    /// Frames for a VIP with the tag of a VLAN that is not the adapter's.
    pub other_vlan: T,
    /// Received frames with invalid headers or an impossible source address.
    pub malformed: T,
    /// Frames that had been queued before the node acquired the VIPs.
    pub stale: T,
    /// Pings, beacons and datagrams for closed ports that exceeded their rate limit.
    pub rate_limited: T,
    /// SYNs, connections and datagrams that found the proxy's queue full.
    pub overflows: T,
    /// Frames that were not sent because the lease had ended.
    pub fenced: T,
    /// Frames that the adapter refused, or that found its queue full.
    pub send_errors: T,
    /// How often an adapter was opened again after a failure or a change.
    pub reopened: T,
}

#[derive(Debug, Default)]
pub(crate) struct Total(AtomicU64);

impl Total {
    pub(crate) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

pub(crate) type Totals = Counters<Total>;

pub(crate) fn count_drop(totals: &Totals, why: Dropped) {
    let total = match why {
        Dropped::Malformed => &totals.malformed,
        Dropped::BadChecksum => &totals.bad_checksums,
        Dropped::OtherVlan => &totals.other_vlan,
        Dropped::Stale => &totals.stale,
        Dropped::RateLimited => &totals.rate_limited,
    };
    total.add(1);
}

pub(crate) fn read(totals: &Totals) -> Counters {
    Counters {
        received: totals.received.get(),
        sent: totals.sent.get(),
        bad_checksums: totals.bad_checksums.get(),
        malformed: totals.malformed.get(),
        other_vlan: totals.other_vlan.get(),
        stale: totals.stale.get(),
        rate_limited: totals.rate_limited.get(),
        overflows: totals.overflows.get(),
        fenced: totals.fenced.get(),
        send_errors: totals.send_errors.get(),
        reopened: totals.reopened.get(),
    }
}
