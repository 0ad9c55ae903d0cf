//! Logs rejected messages from members, with a rate limit per member.

use crate::environment::Call;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Mutex;
use std::time::Duration;

/// Minimum time between two warnings about one member.
const INTERVAL: Duration = Duration::from_secs(10);
/// Maximum tracked members; more than a cluster has. At the limit the table is cleared.
const MEMBERS_MAX: usize = 256;

/// For each member, the time of the last warning and the number of rejections since.
#[derive(Debug, Default)]
pub struct WarningThrottle(Mutex<BTreeMap<NodeId, (Instant, u64)>>);

impl WarningThrottle {
    /// Logs the rejection, so that an administrator can identify a faulty or compromised member.
    pub fn warn(&self, now: Instant, from: NodeId, call: Call, why: &dyn Display) {
        if let Some(times) = self.note(now, from) {
            tracing::warn!(%from, ?call, error = %why, times, "rejected a message from a member");
        }
    }

    /// Counts a rejection. If a warning is due, returns the rejections since the previous one.
    pub fn note(&self, now: Instant, from: NodeId) -> Option<u64> {
        let mut seen = lock(&self.0);
        if seen.len() >= MEMBERS_MAX && !seen.contains_key(&from) {
            seen.clear();
        }
        match seen.get_mut(&from) {
            Some((warned_at, since)) if now.saturating_since(*warned_at) < INTERVAL => {
                *since = since.saturating_add(1);
                None
            }
            before => {
                let times = before.map_or(0, |(_, since)| *since) + 1;
                seen.insert(from, (now, 0));
                Some(times)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_rate_limited_per_member() {
        let (one, two) = (NodeId::from_random(1), NodeId::from_random(2));
        let at = |s| Instant::from(Duration::from_secs(s));
        let warnings = WarningThrottle::default();
        assert_eq!(warnings.note(at(1), one), Some(1));
        assert_eq!(warnings.note(at(2), one), None);
        assert_eq!(warnings.note(at(2), two), Some(1));
        assert_eq!(warnings.note(at(3), one), None);
        assert_eq!(warnings.note(at(11), one), Some(3));
    }
}
