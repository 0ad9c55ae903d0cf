//! The controller's settings and their defaults.

use crate::base::id::NodeId;
use crate::model::{Role, Timers};
use std::time::Duration;

/// Only the timers of the lease change while a node runs.
#[derive(Clone, Debug)]
pub struct ControllerSettings {
    pub me: NodeId,
    pub role: Role,
    /// How long a voter's lease grant lasts: the failover timeout.
    pub failover_timeout: Duration,
    /// How long this node may own the VIP after sending a `Lease` that a quorum grants.
    pub lease: Duration,
    /// Interval between `Lease` messages while a reply is missing.
    pub lease_every: Duration,
    /// Interval between `Lease` messages when all have replied. This is most of an idle cluster's
    /// work.
    pub lease_answered_every: Duration,
    /// A leader hands over if its log stalls for this long. It exceeds any expected disk stall.
    pub log_stall_max: Duration,
    /// Learners are promoted automatically up to this number of voters.
    pub voters_max: usize,
    /// A returning node regains its vote after it has been reachable and caught up for this long.
    pub steady_for: Duration,
    /// A newer record version is activated after all members have been reachable and supported it
    /// for this long.
    pub activate_after: Duration,
    /// As the VIP owner, this node probes the direct ports of the other nodes.
    pub probe_vip: bool,
}

impl ControllerSettings {
    /// After this silence, a `Lease` or its reply has been missed.
    pub(super) fn lease_overdue_after(&self) -> Duration {
        self.lease_answered_every + self.lease_every
    }

    /// The production settings. The lease is four fifths of the timeout and is renewed after a fifth
    /// of its length. When all nodes have replied, a short lease is renewed after up to two fifths,
    /// and still survives two lost messages in a row.
    ///
    /// `lease * (1 + rho) + stop <= timeout * (1 - rho)`: four fifths leave 20 % for clock drift
    /// and for stopping.
    pub fn of(me: NodeId, role: Role, failover_timeout: Duration) -> Self {
        let lease = Self::lease_of(failover_timeout);
        let fifths = |many| Duration::from_millis(lease.as_millis() as u64 * many / 5);
        ControllerSettings {
            me,
            role,
            failover_timeout,
            lease,
            lease_every: fifths(1),
            lease_answered_every: IDLE_RENEWAL_INTERVAL.clamp(fifths(1), fifths(2)),
            log_stall_max: LOG_STALL_MAX,
            voters_max: VOTERS_MAX,
            steady_for: STEADY_FOR,
            activate_after: ACTIVATE_AFTER,
            probe_vip: true,
        }
    }

    /// The longest lease that a grant of this length covers.
    pub const fn lease_of(grant: Duration) -> Duration {
        Duration::from_millis(grant.as_millis() as u64 * 4 / 5)
    }

    pub(super) fn set_timers(&mut self, timers: Timers) {
        let shortest = Self::of(self.me, self.role, timers.shortest_grant);
        self.failover_timeout = timers.grant;
        self.lease = shortest.lease;
        self.lease_every = shortest.lease_every;
        self.lease_answered_every = shortest.lease_answered_every;
    }
}

/// Longer renewal intervals save little. Also, a VIP that is fenced only by its one-second lifetime
/// is refreshed only after a renewal.
const IDLE_RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// Default of [`ControllerSettings::log_stall_max`].
pub const LOG_STALL_MAX: Duration = Duration::from_secs(30);

/// Default of [`ControllerSettings::voters_max`]. Seven voters tolerate three failures, and each
/// further voter makes entries and leases wait for more replies. A user may promote more.
pub const VOTERS_MAX: usize = 7;

/// Default of [`ControllerSettings::steady_for`]. Each change of voters costs two log entries that
/// all voters need, which a flapping node does not justify.
pub const STEADY_FOR: Duration = Duration::from_secs(10);

/// Default of [`ControllerSettings::activate_after`]. It leaves time to notice a faulty agent and
/// downgrade.
pub const ACTIVATE_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn renewed_every(failover_timeout_ms: u64) -> Duration {
        let failover_timeout = Duration::from_millis(failover_timeout_ms);
        ControllerSettings::of(NodeId::default(), Role::Server, failover_timeout)
            .lease_answered_every
    }

    #[test]
    fn one_second_lifetime_survives_two_late_renewals() {
        // The shortest failover timeout of `fence = "lifetime"`, and that of `wan`.
        for failover_timeout in [1600, 2000] {
            assert!(renewed_every(failover_timeout) * 3 < Duration::from_secs(1));
        }
    }

    #[test]
    fn a_short_lease_that_was_answered_is_renewed_after_two_fifths() {
        assert_eq!(renewed_every(300), Duration::from_millis(96));
    }
}
