//! The `timing` of a test cluster, and the bounds that depend on it.

use std::time::Duration;

use crate::survivor::is_full;

const FIRST_TIER: &str = include_str!("../../../.ci/tiers.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Lan,
    Fast,
    Wan,
}

impl Default for Timing {
    /// `wan` in a test of `.ci/run`, so that a short stall of the machine fails no commit. Other
    /// tests, the long versions and the benchmarks get `lan`, whose tight timers find more races.
    fn default() -> Timing {
        if is_in_first_tier() && !is_full() {
            Timing::Wan
        } else {
            Timing::Lan
        }
    }
}

/// Asks `.ci/tiers.txt`, so that a test has the same timing however it was started.
fn is_in_first_tier() -> bool {
    // libtest names the thread of a test after the test. `.ci/tier check` keeps the names unique.
    let thread = std::thread::current();
    let lines = FIRST_TIER.lines().filter(|line| !line.starts_with('#'));
    let mut tests = lines.filter_map(|line| line.split_whitespace().nth(1));
    tests.any(|test| thread.name() == Some(test))
}

impl Timing {
    pub fn word(self) -> &'static str {
        match self {
            Timing::Lan => "lan",
            Timing::Fast => "fast",
            Timing::Wan => "wan",
        }
    }

    pub fn failover_timeout(self) -> Duration {
        Duration::from_millis(match self {
            Timing::Lan => 300,
            Timing::Fast => 160,
            Timing::Wan => 2000,
        })
    }

    /// The longest downtime after a failure of the VIP owner. About three failover timeouts allow
    /// for a second election. `docs/dev/design.md#failover-bounds` promises the figure for `lan`.
    pub fn downtime_max(self) -> Duration {
        Duration::from_millis(match self {
            Timing::Lan => 1000,
            Timing::Fast => 500,
            Timing::Wan => 6000,
        })
    }
}
