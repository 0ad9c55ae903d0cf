//! Limits password attempts per address and per user name.
//!
//! The limit of a name applies only to the addresses that have themselves failed with that name.
//! A device that keeps guessing therefore cannot lock the user out.

use crate::base::limiter::{RateLimiter, limit_key};
use crate::base::time::Instant;
use crate::state::trust::Digest;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

pub const ADDRESS_FAILURES_MAX: u32 = 10;
pub const ADDRESS_WINDOW: Duration = Duration::from_secs(60);
const NAME_FAILURES_MAX: usize = 20;
const NAME_WINDOW: Duration = Duration::from_secs(600);
/// The failures that each address is allowed with a name that has reached its limit.
const PAIR_FAILURES_MAX: usize = 3;
/// Limits the events that one name and address can cause in [`NAME_WINDOW`].
const PAIR_SUCCESSES_MAX: usize = 60;
const ATTEMPTS_MAX: usize = 16_384;

/// One attempt. It counts as a failure from its beginning, so that concurrent attempts cannot
/// bypass a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    at: Instant,
    from: IpAddr,
    name: Digest,
    has_failed: bool,
}

#[derive(Debug)]
pub struct SignInThrottle {
    addresses: RateLimiter,
    /// Oldest first.
    attempts: VecDeque<Attempt>,
}

impl Default for SignInThrottle {
    fn default() -> Self {
        SignInThrottle {
            addresses: RateLimiter::new(ADDRESS_FAILURES_MAX, ADDRESS_WINDOW),
            attempts: VecDeque::new(),
        }
    }
}

impl SignInThrottle {
    /// Admits an attempt for the name with this digest, whether or not the user exists.
    ///
    /// # Errors
    /// A limit is reached. The error is the longest time that it can last.
    pub fn begin(&mut self, now: Instant, from: IpAddr, name: Digest) -> Result<Attempt, Duration> {
        if self.addresses.is_over(now, from) {
            return Err(ADDRESS_WINDOW);
        }
        let from = limit_key(from);
        self.attempts
            .retain(|a| now.saturating_since(a.at) < NAME_WINDOW);
        let (mut failures, mut own_failures, mut own_successes) = (0, 0, 0);
        for attempt in self.attempts.iter().filter(|a| a.name == name) {
            failures += usize::from(attempt.has_failed);
            own_failures += usize::from(attempt.from == from && attempt.has_failed);
            own_successes += usize::from(attempt.from == from && !attempt.has_failed);
        }
        if failures >= NAME_FAILURES_MAX && own_failures >= PAIR_FAILURES_MAX
            || own_successes >= PAIR_SUCCESSES_MAX
        {
            return Err(NAME_WINDOW);
        }
        if self.attempts.len() >= ATTEMPTS_MAX {
            self.attempts.pop_front();
        }
        let attempt = Attempt {
            at: now,
            from,
            name,
            has_failed: true,
        };
        self.attempts.push_back(attempt);
        self.addresses.note(now, from);
        Ok(attempt)
    }

    /// Whether the address has a recent failure, or an attempt in progress.
    pub fn has_failures(&self, now: Instant, from: IpAddr) -> bool {
        let from = limit_key(from);
        self.attempts
            .iter()
            .any(|a| a.has_failed && a.from == from && now.saturating_since(a.at) < NAME_WINDOW)
    }

    pub fn succeed(&mut self, attempt: Attempt) {
        self.addresses.undo(attempt.from);
        if let Some(found) = self.attempts.iter_mut().rfind(|a| **a == attempt) {
            found.has_failed = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessing_is_limited_without_locking_the_user_out() {
        let mut throttle = SignInThrottle::default();
        let mut admitted = |second, host: u8, name: u8, is_right: bool| {
            let (now, from) = (
                Instant::from(Duration::from_secs(second)),
                IpAddr::from([10, 0, 0, host]),
            );
            let mut count = 0;
            while let Ok(attempt) = throttle.begin(now, from, Digest([name; 32])) {
                count += 1;
                if is_right {
                    throttle.succeed(attempt);
                }
            }
            count
        };
        assert_eq!(admitted(0, 1, 1, false), 10);
        assert_eq!(admitted(0, 1, 2, true), 0, "the address is over its limit");
        assert_eq!(admitted(60, 1, 1, false), 10);
        assert_eq!(admitted(120, 1, 1, false), 0, "the name is over its limit");
        assert_eq!(admitted(120, 2, 1, false), PAIR_FAILURES_MAX);
        assert_eq!(admitted(120, 3, 1, true), PAIR_SUCCESSES_MAX);
        assert_eq!(admitted(720, 1, 1, false), 10);
    }
}
