//! Polls for conditions with a timeout, and reports the last observation on failure.

use std::time::{Duration, Instant};

use crate::turn;

const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Polls until `look` succeeds. Panics with its last error after `bound`.
#[track_caller]
pub fn until<T>(what: &str, bound: Duration, look: impl FnMut() -> Result<T, String>) -> T {
    match try_until(bound, look) {
        Ok(value) => value,
        Err(seen) => panic!("waited {bound:?} for {what}; last seen: {seen}"),
    }
}

/// Polls until `look` succeeds. Returns its last error after `bound`.
pub fn try_until<T>(bound: Duration, look: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    // A test that runs alone may be measuring the wait.
    match turn::is_alone() {
        true => poll(bound, SHORTEST_PAUSE, look),
        false => poll(bound, LONGEST_PAUSE, look),
    }
}

/// The pause grows with the wait, but only for a costly `look`, such as one that starts programs.
fn poll<T>(
    bound: Duration,
    longest_pause: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        let round = Instant::now();
        match look() {
            Ok(value) => return Ok(value),
            Err(seen) if began.elapsed() >= bound => return Err(seen),
            Err(_) => {
                let pause = (10 * round.elapsed()).min(began.elapsed() / 2);
                std::thread::sleep(pause.clamp(SHORTEST_PAUSE, longest_pause));
            }
        }
    }
}

/// Like [`throughout`], for a condition that a stalled machine can break. The first failure ends
/// the wait and counts as a failed timing assertion.
#[track_caller]
pub fn stable_for(what: &str, span: Duration, look: impl FnMut() -> Result<(), String>) {
    if let Some(seen) = first_failure(span, look) {
        let message = format!("expected {what} for {span:?}, but saw: {seen}");
        ha_test_support::timing_failed(ha_test_support::Timing::Stability, &message);
    }
}

/// Panics if `look` fails at any time during `span`.
#[track_caller]
pub fn throughout(what: &str, span: Duration, look: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();
    if let Some(seen) = first_failure(span, look) {
        let after = began.elapsed();
        panic!("{what} must hold for {span:?} but after {after:?}: {seen}");
    }
}

/// Never backs off, because the sampling rate is part of the assertion.
fn first_failure(span: Duration, mut look: impl FnMut() -> Result<(), String>) -> Option<String> {
    let failure = || look().err().ok_or_else(String::new);
    poll(span, SHORTEST_PAUSE, failure).ok()
}
