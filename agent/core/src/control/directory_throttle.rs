//! Limits the failed sign-ins of each domain account, so that the form cannot lock it.
//!
//! A node sends a password only after it and every member that it reaches have admitted the
//! attempt. Each of them admits [`FAILURES_MAX`], which therefore also limits concurrent attempts
//! on several nodes. The counts are not replicated state: they must work without quorum, and a
//! typed name may be a password, so not even its digest may reach a disk.

use crate::base::time::Instant;
use crate::state::trust::Digest;
use std::collections::VecDeque;
use std::time::Duration;

pub const FAILURES_MAX: usize = 3;
/// A count ends this long after its last failure, as in Active Directory. If each failure expired by
/// itself, slow guessing would lock the account. The extra seconds cover the time until the bind.
pub const WINDOW: Duration = Duration::from_secs(30 * 60 + 10);
/// The age up to which a failure can be part of a count.
const RETENTION: Duration = WINDOW.saturating_mul(FAILURES_MAX as u32);
/// One address can cause 900 failures on a node within [`RETENTION`].
const ATTEMPTS_MAX: usize = 65_536;
const ALIASES_MAX: usize = 1024;

#[derive(Debug)]
struct Attempt {
    at: Instant,
    account: Digest,
    /// The name exactly as typed.
    spelling: Digest,
    id: u64,
}

#[derive(Debug, Default)]
pub struct DirectoryThrottle {
    /// Those that have failed or are in progress, oldest first.
    attempts: VecDeque<Attempt>,
    /// Pairs of names that belong to one account, least recently confirmed first.
    aliases: VecDeque<[Digest; 2]>,
}

impl DirectoryThrottle {
    /// Returns whether the attempt is admitted. It counts as a failure until it is withdrawn.
    pub fn begin(&mut self, now: Instant, account: Digest, spelling: Digest, id: u64) -> bool {
        let expired = self
            .attempts
            .partition_point(|a| now.saturating_since(a.at) >= RETENTION);
        self.attempts.drain(..expired);
        let pairs = self.aliases.iter().filter(|pair| pair.contains(&account));
        let names = Vec::from_iter(pairs.flatten().copied().chain([account]));
        let own = self.attempts.iter().filter(|a| names.contains(&a.account));
        let mut failures = 0;
        let mut later = now;
        for attempt in own.rev() {
            if later.saturating_since(attempt.at) >= WINDOW {
                break;
            }
            if attempt.id == id {
                return true;
            }
            failures += 1;
            later = attempt.at;
        }
        // A full table refuses, because an eviction would let a flood of names reset a count.
        if failures >= FAILURES_MAX || self.attempts.len() >= ATTEMPTS_MAX {
            return false;
        }
        self.attempts.push_back(Attempt {
            at: now,
            account,
            spelling,
            id,
        });
        true
    }

    /// Forgets the failures before the successful attempt `id`, as the domain does. Those with
    /// another spelling remain, because they may belong to another account.
    pub fn clear(&mut self, spelling: Digest, id: u64) {
        let mut is_earlier = self.attempts.iter().any(|a| a.id == id);
        self.attempts.retain(|a| {
            is_earlier &= a.id != id;
            !(is_earlier && a.spelling == spelling)
        });
    }

    /// Forgets an attempt that had the right password or sent none.
    pub fn withdraw(&mut self, account: Digest, id: u64) {
        self.attempts.retain(|a| a.id != id || a.account != account);
    }

    /// Gives one count to an account's logon name and principal name. These can be unrelated, and
    /// the directory reveals them only after a successful sign-in.
    pub fn link(&mut self, names: &[Digest]) {
        let Some(&pair) = names.first_chunk::<2>() else {
            return;
        };
        self.aliases.retain(|known| *known != pair);
        if self.aliases.len() >= ALIASES_MAX {
            self.aliases.pop_front();
        }
        self.aliases.push_back(pair);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);
    const ALICE: Digest = Digest([1; 32]);
    const OTHER: Digest = Digest([2; 32]);
    const TYPED: Digest = Digest([3; 32]);

    #[test]
    fn an_account_has_three_failures_in_the_window() {
        let mut throttle = DirectoryThrottle::default();
        assert!(
            [1, 2, 2, 3]
                .iter()
                .all(|id| throttle.begin(START, ALICE, TYPED, *id))
        );
        assert!(!throttle.begin(START, ALICE, TYPED, 4));
        throttle.withdraw(ALICE, 3);
        assert!(throttle.begin(START, ALICE, TYPED, 5));
        assert!(throttle.begin(START, OTHER, TYPED, 6));
        throttle.link(&[ALICE, OTHER]);
        assert!(!throttle.begin(START + WINDOW / 2, OTHER, TYPED, 7));
        assert!((8..11).all(|id| throttle.begin(START + WINDOW, ALICE, TYPED, id)));
    }

    #[test]
    fn slow_guessing_pauses_for_a_whole_window() {
        let mut throttle = DirectoryThrottle::default();
        let mut minutes = vec![0, 29, 58, 61, 88, 89, 90, 91, 92];
        minutes.retain(|&minute| {
            throttle.begin(
                START + Duration::from_secs(60 * minute),
                ALICE,
                TYPED,
                minute,
            )
        });
        assert_eq!(minutes, [0, 29, 58, 89, 90, 91]);
    }

    #[test]
    fn a_flood_resets_no_count() {
        let mut throttle = DirectoryThrottle::default();
        assert!((1..=3).all(|id| throttle.begin(START, ALICE, TYPED, id)));
        throttle.attempts.resize_with(ATTEMPTS_MAX, || Attempt {
            at: START,
            account: Digest::default(),
            spelling: TYPED,
            id: 0,
        });
        assert!(!throttle.begin(START, OTHER, TYPED, 4));
        assert!(!throttle.begin(START, ALICE, TYPED, 5));
        assert!(throttle.begin(START + RETENTION, OTHER, TYPED, 6));
    }
}
