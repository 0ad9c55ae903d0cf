//! Derives the address lifetime from the lease. Does no I/O.

use ha_core::base::time::Instant;
use std::time::Duration;

pub use ha_core::model::native::FAILOVER_TIMEOUT_MIN;

/// How late Windows may end a lifetime without an overlap between two owners.
pub const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// The lifetime ends at least this long before the lease.
const BEFORE_LEASE_END: Duration = Duration::from_millis(300);

/// How long a call may take before the lifetime that it sets is too long.
const CALL_MAX: Duration = Duration::from_millis(90);

/// Whether a slow call has moved the end of a lifetime too close to the end of the lease.
pub(crate) fn is_too_long(end: Instant, until: Instant) -> bool {
    end + BEFORE_LEASE_END > until + CALL_MAX
}

/// The longest lifetime in whole seconds that a lease allows, if it allows any.
pub(crate) fn seconds(now: Instant, until: Instant) -> Option<u32> {
    let left = lifetime_of(until.saturating_since(now)).as_secs();
    u32::try_from(left).ok().filter(|left| *left > 0)
}

/// The lifetime of an address whose lease has this much time left.
pub const fn lifetime_of(lease: Duration) -> Duration {
    Duration::from_secs(lease.saturating_sub(BEFORE_LEASE_END).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use ha_core::control::controller::ControllerSettings;

    #[test]
    fn a_late_expiry_precedes_the_end_of_the_grant() {
        let drift_and_call = Duration::from_millis(100);
        for timeout in (0..=6).map(|more| FAILOVER_TIMEOUT_MIN + Duration::from_secs(more)) {
            let until = at(0) + ControllerSettings::lease_of(timeout);
            assert!(seconds(at(0), until) >= Some(2));
            for now in (0..11_000).map(at) {
                let Some(seconds) = seconds(now, until) else {
                    continue;
                };
                let gone = now + Duration::from_secs(seconds.into()) + EXPIRY_DELAY_MAX;
                assert!(gone + drift_and_call <= at(0) + timeout, "{now:?}");
            }
        }
    }
}
