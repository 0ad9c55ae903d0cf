//! Skips a test unless it runs as root and the programs that it needs are installed.
//! With `CI=true`, and outside `tests/run`, the test fails instead.

pub use ha_test_support::{find_program, print_uncaptured as say, skip};

/// Skips the calling test unless it may create namespaces and these programs are installed.
#[macro_export]
macro_rules! require_root {
    ($($tool:expr),* $(,)?) => {
        if !$crate::guard::ready(&[$($tool),*]) {
            return;
        }
    };
}

/// The condition of [`require_root!`]. A `false` result has been reported as a skip.
#[track_caller]
pub fn ready(tools: &[&str]) -> bool {
    ha_test_support::require_namespaces() && ha_test_support::require_programs(tools)
}
