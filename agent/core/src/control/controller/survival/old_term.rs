//! Keeps a survivor from relying on a term that is about to end.
//!
//! A leader that lost quorum can regain its lease just before a voter with a later term deposes it.
//! An owner must then drop the VIP, whereas a survivor serves through the election.

use crate::base::time::Instant;
use crate::control::controller::inputs::Inputs;
use crate::control::lease::LeaseGrants;
use crate::control::survivor::SegmentTiming;

/// An unbroken series of leases.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RegainedLease {
    since: Instant,
    until: Instant,
}

impl RegainedLease {
    pub fn extend(&mut self, now: Instant, until: Instant) {
        if now >= self.until {
            self.since = now;
        }
        self.until = until;
    }

    /// A voter that grants the lease has no later term. For the others, one segment lease is enough
    /// time to answer a heartbeat.
    pub fn is_settled(self, inputs: &Inputs, grants: &LeaseGrants, now: Instant) -> bool {
        let timeout = inputs.settings.failover_timeout;
        let is_granting = |voter| grants.heard(voter).is_some_and(|at| now < at + timeout);
        inputs.other_voters().all(is_granting)
            || now >= self.since + SegmentTiming::of(timeout).lease
    }
}
