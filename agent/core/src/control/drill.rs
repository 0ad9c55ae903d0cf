//! The rules of the failover drill that the agents and `ha-admin-client` share.
//!
//! A drill holds the maintenance lock, whose owner text names the initial VIP owner. A running drill
//! has no other replicated state, so any leader can finish a drill that its user has abandoned.
//!
//! The drill adds three requests to the protocol of the VIP probe:
//!
//! ```text
//!   observer --IDENTIFY_REQUEST--> proxy      observer --TRANSFER_REQUEST--> proxy
//!            <--GREETING, node ID--                    <--GREETING, node ID--
//!                                                      --TRANSFER_BYTES-->
//!                                                      <--their SHA-256--
//!                                                      <--TRANSFER_BYTES, their SHA-256--
//!   observer --HOLD_REQUEST--> proxy
//!            <--GREETING, node ID--
//!               (the VIP moves)
//!            --HOLD_BYTES-->
//!            <--the same bytes--
//! ```

use crate::base::time::{Instant, Timestamp, outlasting};
use crate::control::survivor::SegmentTiming;
use crate::model::OnQuorumLoss;
use crate::state::Facts;
use std::time::Duration;

pub const IDENTIFY_REQUEST: &[u8; 16] = b"\0ha-agent probe\x03";
pub const TRANSFER_REQUEST: &[u8; 16] = b"\0ha-agent probe\x04";
pub const HOLD_REQUEST: &[u8; 16] = b"\0ha-agent probe\x05";
/// Fills a jumbo frame, so that the new owner has to pass on packets of full size.
pub const HOLD_BYTES: usize = 16 << 10;
/// An observation that nobody collects ends after this long. `ha-cli` gives up on a step earlier.
pub const WATCH_MAX: Duration = outlasting(180, &[SUSPENSION_MAX, TRANSFER_TIMEOUT]);
/// In each direction. It exceeds the buffers of both ends, so that their windows must reopen.
pub const TRANSFER_BYTES: usize = 4 << 20;
/// A divisor of [`TRANSFER_BYTES`].
pub const TRANSFER_CHUNK: usize = 64 << 10;
/// Allows for a link of 5 Mbit/s.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest suspension, which is that for a survivor with the longest failover timeout.
pub const SUSPENSION_MAX: Duration = Duration::from_secs(22);

/// A suspension outlasts the failover timeout by at least this, which covers the election.
const ELECTION_MARGIN: Duration = Duration::from_millis(1500);
/// The same for a survivor's takeover, whose first and last rounds can each be late.
const SURVIVOR_MARGIN: Duration = Duration::from_secs(1);
/// The watchdog may have been reset a second before the suspension, and is reset late after it.
const WATCHDOG_MARGIN: Duration = Duration::from_secs(3);
/// How long after the expiry of its lock the leader tries to restore an abandoned drill's owner.
const RESTORE_FOR: Duration = Duration::from_secs(300);
const LOCK_PREFIX: &str = "drill ";
/// A timeline keeps this many runs. More than three already show a double answer.
const RUNS_MAX: usize = 256;

/// A way to take the VIP from its owner.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Fault {
    Handover,
    Suspend,
    Kill,
}

impl Fault {
    /// In the order of a drill.
    pub const ALL: [Fault; 3] = [Fault::Handover, Fault::Suspend, Fault::Kill];

    pub const fn word(self) -> &'static str {
        match self {
            Fault::Handover => "handover",
            Fault::Suspend => "suspend",
            Fault::Kill => "kill",
        }
    }

    pub fn from_word(word: &str) -> Option<Fault> {
        Fault::ALL.into_iter().find(|fault| fault.word() == word)
    }
}

/// The owner text of a drill's maintenance lock. `unique` has no spaces.
pub fn lock_owner(unique: &str, initial_owner: &str) -> String {
    format!("{LOCK_PREFIX}{unique} {initial_owner}")
}

/// The initial VIP owner that a lock's owner text names, if the lock is a drill's.
pub fn initial_owner(lock_owner: &str) -> Option<&str> {
    let mut words = lock_owner.strip_prefix(LOCK_PREFIX)?.split(' ');
    words.nth(1).filter(|_| words.next().is_none())
}

/// Whether a drill is running, or has been abandoned and is not cleaned up yet.
pub fn is_running(facts: &Facts) -> bool {
    let lock = facts.maintenance.as_ref();
    lock.is_some_and(|lock| initial_owner(&lock.owner).is_some())
}

/// How long the standby needs to take over as a survivor, if the drill tests that. A larger cluster
/// needs a survivor only while it is degraded, and then no step may run.
pub fn survivor_takeover(facts: &Facts, failover_timeout: Duration) -> Option<Duration> {
    let is_tested = facts.members.len() == 2 && facts.config.on_quorum_loss == OnQuorumLoss::Serve;
    is_tested.then(|| takeover_time(failover_timeout))
}

fn takeover_time(failover_timeout: Duration) -> Duration {
    let timing = SegmentTiming::of(failover_timeout);
    timing.silence + timing.survivor_wait
}

/// What the leader does about a drill whose lock has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup<'a> {
    MoveTo(&'a str),
    Unlock,
}

/// The next step of the leader named `leader`, given the lock's owner text and expiry.
pub fn cleanup<'a>(
    lock_owner: &'a str,
    expires: Timestamp,
    now: Timestamp,
    leader: &str,
) -> Option<Cleanup<'a>> {
    let initial = initial_owner(lock_owner).filter(|_| expires <= now)?;
    match initial == leader || now.saturating_since(expires) > RESTORE_FOR {
        true => Some(Cleanup::Unlock),
        false => Some(Cleanup::MoveTo(initial)),
    }
}

/// The service manager does not permit the shortest useful suspension.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the service's watchdog of {watchdog:?} would kill the agent during a suspension of {shortest:?}: raise WatchdogSec"
)]
pub struct WatchdogTooShort {
    watchdog: Duration,
    shortest: Duration,
}

/// How long to suspend an agent whose service manager kills it after `watchdog` without a report.
///
/// # Errors
/// The watchdog would fire before another node has taken over.
pub fn suspension(
    failover_timeout: Duration,
    survivor_takeover: Option<Duration>,
    watchdog: Option<Duration>,
) -> Result<Duration, WatchdogTooShort> {
    let shortest = match survivor_takeover {
        Some(takeover) => takeover + SURVIVOR_MARGIN,
        None => failover_timeout + ELECTION_MARGIN,
    };
    let wanted = match survivor_takeover {
        // If the survivor fails, clients wait for the whole suspension.
        Some(_) => shortest + SURVIVOR_MARGIN,
        None => shortest.max(failover_timeout * 2),
    };
    let wanted = wanted.min(SUSPENSION_MAX);
    match watchdog {
        Some(watchdog) if watchdog < shortest + WATCHDOG_MARGIN => {
            Err(WatchdogTooShort { watchdog, shortest })
        }
        Some(watchdog) => Ok(wanted.min(watchdog - WATCHDOG_MARGIN)),
        None => Ok(wanted),
    }
}

/// Fills `chunk` with the next bytes of a sequence that does not repeat, so that a lost, repeated
/// or misplaced segment changes the hash. The generator is SplitMix64.
pub fn fill(state: &mut u64, chunk: &mut [u8]) {
    for word in chunk.chunks_mut(8) {
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word.copy_from_slice(&(mixed ^ (mixed >> 31)).to_le_bytes()[..word.len()]);
    }
}

/// Consecutive answers from one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// A node name or a MAC address.
    pub from: String,
    pub first: Instant,
    pub last: Instant,
    pub answers: u32,
    /// One of the answers was a gratuitous ARP.
    pub announced: bool,
}

/// Who answered for a VIP, in order, as one observer saw it with one protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    pub runs: Vec<Run>,
    /// The longest time between two answers.
    pub longest_gap: Duration,
}

impl Timeline {
    /// Records an answer that arrived `at` to a request that was sent at `asked`.
    pub fn record(&mut self, from: &str, asked: Instant, at: Instant, announced: bool) {
        if let Some(run) = self.runs.last_mut() {
            // Requests overlap, so this answer may have been sent before the latest run began.
            if run.from != from && asked < run.first {
                return;
            }
            self.longest_gap = self.longest_gap.max(at.saturating_since(run.last));
            if run.from == from {
                (run.last, run.answers) = (at, run.answers.saturating_add(1));
                run.announced |= announced;
                return;
            }
        }
        if self.runs.len() == RUNS_MAX {
            self.runs.remove(RUNS_MAX / 2);
        }
        self.runs.push(Run {
            from: from.to_owned(),
            first: at,
            last: at,
            answers: 1,
            announced,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn only_the_lock_of_a_drill_names_an_initial_owner() {
        assert_eq!(initial_owner(&lock_owner("1f", "node-2")), Some("node-2"));
        // A rolling restart's owner text is the user, the process ID and the time.
        for other in ["alice 12 1700", "drill 12", "drill 1 2 3", ""] {
            assert_eq!(initial_owner(other), None, "{other}");
        }
    }

    #[test]
    fn an_abandoned_drill_is_restored_and_then_unlocked() {
        let owner = lock_owner("1f", "node-2");
        let step = |now, leader| cleanup(&owner, Timestamp(1000), Timestamp(now), leader);
        assert_eq!(step(999, "node-1"), None);
        assert_eq!(step(1000, "node-1"), Some(Cleanup::MoveTo("node-2")));
        assert_eq!(step(1000, "node-2"), Some(Cleanup::Unlock));
        assert_eq!(step(302_000, "node-1"), Some(Cleanup::Unlock));
        assert_eq!(cleanup("bob 1 2", Timestamp(0), Timestamp(1), "a"), None);
    }

    #[test]
    fn a_suspension_outlasts_the_failover_but_not_the_watchdog() {
        let packaged = Some(ms(10_000));
        assert_eq!(suspension(ms(300), None, packaged), Ok(ms(1800)));
        assert_eq!(suspension(ms(2000), None, packaged), Ok(ms(4000)));
        assert_eq!(suspension(ms(5000), None, packaged), Ok(ms(7000)));
        assert_eq!(suspension(ms(10_000), None, None), Ok(ms(20_000)));
        let refusal = suspension(ms(6000), None, packaged)
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("WatchdogSec"), "{refusal}");
    }

    #[test]
    fn a_suspension_outlasts_the_takeover_of_a_survivor() {
        let packaged = Some(ms(10_000));
        for (timeout, watchdog) in [(300, packaged), (2000, packaged), (10_000, None)] {
            let takeover = takeover_time(ms(timeout));
            let length = suspension(ms(timeout), Some(takeover), watchdog).unwrap();
            assert!(length >= takeover + SURVIVOR_MARGIN, "{timeout}");
        }
        assert!(suspension(ms(3000), Some(takeover_time(ms(3000))), packaged).is_err());
    }

    #[test]
    fn no_two_words_of_a_transfer_are_equal() {
        let (mut state, mut bytes) = (7, vec![0; 2 * TRANSFER_CHUNK]);
        for chunk in bytes.chunks_mut(TRANSFER_CHUNK) {
            fill(&mut state, chunk);
        }
        let words: std::collections::BTreeSet<_> = bytes.chunks(8).collect();
        assert_eq!(words.len(), bytes.len() / 8);
    }

    fn timeline(answers: &[(&str, u64, u64)]) -> Timeline {
        let mut timeline = Timeline::default();
        for (from, asked, at) in answers {
            timeline.record(from, ms(*asked).into(), ms(*at).into(), false);
        }
        timeline
    }

    fn order(timeline: &Timeline) -> String {
        timeline.runs.iter().map(|run| run.from.as_str()).collect()
    }

    #[test]
    fn a_timeline_shows_the_gap_and_an_owner_that_returns() {
        let clean = timeline(&[("a", 0, 1), ("a", 20, 21), ("b", 400, 421)]);
        assert_eq!((order(&clean), clean.longest_gap), ("ab".into(), ms(400)));
        let double = timeline(&[("a", 0, 1), ("b", 20, 21), ("a", 40, 41)]);
        assert_eq!(order(&double), "aba");
    }

    #[test]
    fn an_overtaken_answer_is_no_double_answer() {
        let overtaken = timeline(&[("a", 0, 1), ("b", 40, 41), ("a", 20, 42), ("b", 60, 61)]);
        assert_eq!(order(&overtaken), "ab");
    }

    #[test]
    fn a_full_timeline_keeps_its_beginning_and_its_end() {
        let flapping = (0..1000).map(|i| (["a", "b"][i as usize % 2], i, i));
        let runs = timeline(&flapping.collect::<Vec<_>>()).runs;
        assert_eq!(runs.len(), RUNS_MAX);
        assert_eq!(runs[0].first, Instant::ZERO);
        assert_eq!(runs[RUNS_MAX - 1].last, ms(999).into());
    }
}
