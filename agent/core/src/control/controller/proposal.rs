//! Repeats a proposal until it is applied.
//!
//! The controller never learns the fate of a proposal, and a leader that has briefly lost its quorum
//! refuses proposals but keeps its term. Each part therefore compares the replicated state with what
//! it wants at every scan, and asks its [`Proposal`] whether to propose the difference now.

use crate::base::time::Instant;
use std::time::Duration;

/// The last proposal on one subject. The same value is repeated after `RETRY_SECONDS`.
#[derive(Debug)]
pub(super) struct Proposal<T = (), const RETRY_SECONDS: u64 = 2> {
    last: Option<(T, Instant)>,
}

impl<T: PartialEq, const RETRY_SECONDS: u64> Proposal<T, RETRY_SECONDS> {
    /// Records an attempt and returns `true`, unless the same value may still be under way.
    #[must_use]
    pub fn attempt(&mut self, now: Instant, value: T) -> bool {
        let is_due = self.value() != Some(&value) || self.is_overdue(now);
        if is_due {
            self.record(now, value);
        }
        is_due
    }

    /// Records an attempt that must not wait.
    pub fn record(&mut self, at: Instant, value: T) {
        self.last = Some((value, at));
    }

    /// Whether an attempt has been made, and has had the time to be applied.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.last
            .as_ref()
            .is_some_and(|(_, at)| now.saturating_since(*at) > Duration::from_secs(RETRY_SECONDS))
    }

    pub fn value(&self) -> Option<&T> {
        self.last.as_ref().map(|(value, _)| value)
    }
}

impl<T, const RETRY_SECONDS: u64> Default for Proposal<T, RETRY_SECONDS> {
    fn default() -> Self {
        Proposal { last: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_value_waits_for_the_interval() {
        let mut proposal = Proposal::<char>::default();
        for (ms, value, is_due) in [
            (0, 'a', true),
            (2000, 'a', false),
            (2001, 'a', true),
            (2002, 'a', false),
            (2003, 'b', true),
            (2004, 'a', true),
        ] {
            let now = Instant::from(Duration::from_millis(ms));
            assert_eq!(proposal.attempt(now, value), is_due, "at {ms} ms");
        }
    }
}
