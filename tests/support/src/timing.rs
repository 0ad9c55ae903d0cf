//! Timing assertions, which are the only failures that `tests/run` retries.
//!
//! [`assert_timing!`](crate::assert_timing) is an `assert!`, unless the machine has stalled during
//! the test. Under `tests/run`, the failure is then recorded and the test continues, so every safety
//! assertion after it still runs. `tests/run` repeats the recorded tests at the end.

use std::io;
use std::ops::RangeInclusive;
use std::panic::Location;
use std::time::{Duration, Instant};

use crate::{append, current_test, print_uncaptured, stalls};

/// The kinds of assertion that a stalled machine can fail. No other assertion is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// An upper limit on the time for which clients get no service.
    Downtime,
    /// A limit on how long an operation takes or how late a timer fires.
    Latency,
    /// No failover or visible connection error happens beyond those that the test causes.
    Stability,
    /// The run collected enough data for a verdict.
    Coverage,
}

/// Like `assert!`, but `tests/run` retries the test after a stall. The first argument names a
/// [`Timing`].
///
/// Never use it for two VIP owners, a lost write, corrupt data or a panic.
#[macro_export]
macro_rules! assert_timing {
    ($kind:ident, $condition:expr $(,)?) => {
        $crate::assert_timing!($kind, $condition, "{}", stringify!($condition))
    };
    ($kind:ident, $condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            $crate::timing_failed($crate::Timing::$kind, &format!($($message)+));
        }
    }};
}

/// Queues the current test for a retry and returns.
///
/// # Panics
/// If the test cannot be retried, or if the machine did not stall.
#[track_caller]
pub fn timing_failed(kind: Timing, message: &str) {
    let stalls = stalls::measured();
    assert!(
        stalls.has_harmful(),
        "no stall explains this failure ({kind:?}): {message}"
    );
    let assertion = format!("{kind:?} at {}", Location::caller());
    let summary: String = message
        .lines()
        .take(1)
        .flat_map(str::chars)
        .take(200)
        .collect();
    assert!(
        queue_retry(&format!("{assertion}: {summary}; {stalls}")).is_ok(),
        "timing assertion failed ({kind:?}): {message}"
    );
    let test = current_test::name();
    print_uncaptured(&format!("TIMING: {test}: {assertion}: {message}; {stalls}"));
}

/// Asserts that `are_allowed` accepts the failures, as a [`Timing::Stability`] assertion.
///
/// The test is retried only if `are_allowed` accepts those that remain without the failures that a
/// stall explains. `span_of` returns the start and the end of a failure.
#[track_caller]
pub fn assert_failures<F>(
    mut failures: Vec<F>,
    span_of: impl Fn(&F) -> RangeInclusive<Instant>,
    are_allowed: impl Fn(&[F]) -> bool,
    message: &str,
) {
    if are_allowed(&failures) {
        return;
    }
    let stalls = stalls::measured();
    failures.retain(|failure| !stalls.explain(&span_of(failure)));
    assert!(
        are_allowed(&failures),
        "no stall explains {} of the failures: {message}",
        failures.len()
    );
    timing_failed(Timing::Stability, message);
}

/// Runs another test, and asserts its duration as a [`Timing::Latency`] assertion.
///
/// That test stays free of upper limits on real time, so it passes on a busy machine. Ignore the
/// caller with the reason "bounds real time: use tests/run".
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "the limit is in real time")]
pub fn assert_ends_within(test: fn(), limit: Duration) {
    stalls::start();
    let began = Instant::now();
    test();
    let took = began.elapsed();
    if took >= limit {
        timing_failed(Timing::Latency, &format!("{took:?}, over {limit:?}"));
    }
}

fn queue_retry(assertion: &str) -> io::Result<()> {
    std::env::var_os("HA_TEST_RETRIES").ok_or(io::ErrorKind::NotFound)?;
    // Only a test's own thread has its name. A retry under another name would run nothing and pass.
    if !current_test::is_listed(&[])? {
        return Err(io::Error::other("not on the thread of a test"));
    }
    let program = std::env::current_exe()?;
    let directory = std::env::current_dir()?;
    let line = format!(
        "{}\t{}\t{}\t{assertion}",
        directory.display(),
        program.display(),
        current_test::name()
    );
    append("HA_TEST_RETRIES", &line)
}
