//! The lock-free counters of one frontend, backend or server, shared by all workers.
//!
//! A session updates about ten words. Sums are exact. A moving average may lose a sample when two
//! workers write at the same moment.

use ha_core::base::time::{Instant, Timestamp};
use ha_core::routing::counters::{
    Counters, Mean, PeakCounter, SUMS, SumCounter, TIMING_PHASES, TimingPhase,
};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const SECOND: u64 = 1_000_000_000;

/// Peak concurrency is not here: [`super::pool`] tracks it.
#[derive(Debug)]
pub(crate) struct AtomicCounters {
    sums: [AtomicU64; SUMS],
    sessions: Rate,
    requests: Rate,
    means: [AtomicU64; TIMING_PHASES.len()],
    longest: [AtomicU32; TIMING_PHASES.len()],
    last: AtomicU64,
}

impl Default for AtomicCounters {
    fn default() -> Self {
        AtomicCounters {
            sums: std::array::from_fn(|_| AtomicU64::new(0)),
            sessions: Rate::default(),
            requests: Rate::default(),
            means: Default::default(),
            longest: Default::default(),
            last: AtomicU64::new(0),
        }
    }
}

impl AtomicCounters {
    pub(crate) fn one(&self, of: SumCounter) {
        self.add(of, 1);
    }

    pub(crate) fn add(&self, of: SumCounter, more: u64) {
        self.sums[of as usize].fetch_add(more, Relaxed);
    }

    pub(crate) fn sum(&self, of: SumCounter) -> u64 {
        self.sums[of as usize].load(Relaxed)
    }

    /// Counts a session. `now` is the boot time and `at` the wall time.
    pub(crate) fn session(&self, now: Instant, at: Timestamp) {
        self.arrival(now);
        self.note_last(at);
    }

    /// Counts a session that has no server yet.
    pub(crate) fn arrival(&self, now: Instant) {
        let before = self.sums[SumCounter::Sessions as usize].fetch_add(1, Relaxed);
        self.sessions.note(before, now);
    }

    /// Records when a session last got a server.
    pub(crate) fn note_last(&self, at: Timestamp) {
        self.last.store(at.0, Relaxed);
    }

    pub(crate) fn request(&self, now: Instant) {
        let before = self.sums[SumCounter::Requests as usize].fetch_add(1, Relaxed);
        self.requests.note(before, now);
    }

    /// Records the duration of a session phase.
    pub(crate) fn took(&self, part: TimingPhase, long: Duration) {
        let ms = u32::try_from(long.as_millis()).unwrap_or(u32::MAX);
        let word = &self.means[part as usize];
        let mut mean = Mean::unpacked(word.load(Relaxed));
        mean.take(ms.into());
        word.store(mean.packed(), Relaxed);
        raise(&self.longest[part as usize], ms);
    }

    /// Sessions in the last second.
    pub(crate) fn rate(&self, now: Instant) -> u32 {
        let all = self.sum(SumCounter::Sessions);
        self.sessions.at(all, now)
    }

    /// Requests in the last second.
    pub(crate) fn request_rate(&self, now: Instant) -> u32 {
        let all = self.sum(SumCounter::Requests);
        self.requests.at(all, now)
    }

    /// A snapshot that includes the given peaks.
    pub(crate) fn numbers(&self, sessions: &Peak, queue: &Peak) -> Counters {
        let mut numbers = Counters {
            sums: std::array::from_fn(|i| self.sums[i].load(Relaxed)),
            means: std::array::from_fn(|i| Mean::unpacked(self.means[i].load(Relaxed))),
            last: Timestamp(self.last.load(Relaxed)),
            ..Counters::default()
        };
        let mut most = |of: PeakCounter, n: u32| numbers.peaks[of as usize] = n.into();
        most(PeakCounter::Sessions, sessions.get());
        most(PeakCounter::Queue, queue.get());
        most(PeakCounter::Rate, self.sessions.peak.get());
        most(PeakCounter::RequestRate, self.requests.peak.get());
        for part in TIMING_PHASES {
            most(part.peak(), self.longest[part as usize].load(Relaxed));
        }
        numbers
    }

    /// Resets the peak rates and durations.
    pub(crate) fn reset_peaks(&self) {
        self.sessions.peak.reset(0);
        self.requests.peak.reset(0);
        self.longest.iter().for_each(|ms| ms.store(0, Relaxed));
    }
}

/// The highest value seen.
#[derive(Debug, Default)]
pub(crate) struct Peak(AtomicU32);

impl Peak {
    pub(crate) fn note(&self, now: u32) {
        raise(&self.0, now);
    }

    pub(crate) fn get(&self) -> u32 {
        self.0.load(Relaxed)
    }

    /// Resets the peak to `now`.
    pub(crate) fn reset(&self, now: u32) {
        self.0.store(now, Relaxed);
    }
}

fn raise(most: &AtomicU32, now: u32) {
    // The peak rarely changes, and skipping the write keeps the cache line shared.
    if now > most.load(Relaxed) {
        most.fetch_max(now, Relaxed);
    }
}

/// Events in the last second, computed as in HAProxy: the current second plus the share of the
/// previous second that is still in the window.
///
/// It has no counter of its own, and only records the total at the start of each second.
#[derive(Debug, Default)]
struct Rate {
    /// The current second (upper half) and the total at its start (lower half). Both wrap.
    began: AtomicU64,
    /// Events in the previous second.
    before: AtomicU32,
    peak: Peak,
}

impl Rate {
    /// Records an event. `others` is the total before it.
    fn note(&self, others: u64, now: Instant) {
        let (second, others) = ((now.0 / SECOND) as u32, others as u32);
        let mut seen = self.began.load(Relaxed);
        let (then, at_begin) = halves(seen);
        // Workers read the clock at different moments, so never move back to an earlier second.
        if second.wrapping_sub(then) as i32 > 0 {
            let next = u64::from(second) << 32 | u64::from(others);
            let first = self.began.compare_exchange(seen, next, Relaxed, Relaxed);
            if first.is_ok() {
                let just_before = second.wrapping_sub(then) == 1;
                let came = if just_before {
                    others.wrapping_sub(at_begin)
                } else {
                    0
                };
                self.before.store(came, Relaxed);
            }
            seen = first.map_or_else(|newer| newer, |_| next);
        }
        let come = others.wrapping_add(1).wrapping_sub(halves(seen).1);
        // An event counted before another worker started this second does not belong to it.
        if come as i32 > 0 {
            self.peak.note(come);
        }
    }

    /// Events in the second before `now`, given the total `all`.
    fn at(&self, all: u64, now: Instant) -> u32 {
        let (then, at_begin) = halves(self.began.load(Relaxed));
        let came = (all as u32).wrapping_sub(at_begin);
        let (this, before) = match ((now.0 / SECOND) as u32).wrapping_sub(then) {
            0 => (came, self.before.load(Relaxed)),
            1 => (0, came),
            _ => (0, 0),
        };
        let left = SECOND - now.0 % SECOND;
        this.saturating_add((u64::from(before) * left / SECOND) as u32)
    }
}

const fn halves(word: u64) -> (u32, u32) {
    ((word >> 32) as u32, word as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(5 * SECOND + ms * 1_000_000)
    }

    #[test]
    fn the_rate_covers_the_last_second_and_keeps_its_peak() {
        let counts = AtomicCounters::default();
        let come = |n: u32, ms| (0..n).for_each(|_| counts.session(at(ms), Timestamp(ms)));
        come(30, 100);
        assert_eq!(counts.rate(at(900)), 30);
        // A quarter of the previous second is still in the window.
        assert_eq!(counts.rate(at(1750)), 7);
        come(10, 1750);
        assert_eq!(counts.rate(at(1750)), 17);
        // A worker that read its clock slightly earlier.
        come(1, 999);
        assert_eq!(counts.rate(at(2999)), 0);
        assert_eq!(counts.rate(at(60_000)), 0);
        come(1, 60_000);
        assert_eq!(counts.rate(at(60_000)), 1);
        let numbers = counts.numbers(&Peak::default(), &Peak::default());
        let seen = (
            numbers.sum(SumCounter::Sessions),
            numbers.peak(PeakCounter::Rate),
        );
        assert_eq!((seen, numbers.last), ((42, 30), Timestamp(60_000)));
        counts.reset_peaks();
        come(2, 60_500);
        let numbers = counts.numbers(&Peak::default(), &Peak::default());
        assert_eq!(numbers.peak(PeakCounter::Rate), 3);
    }

    #[test]
    fn workers_that_count_at_once_lose_nothing() {
        const EACH: u64 = 50_000;
        let counts = AtomicCounters::default();
        // If two workers start a second at once, an event may count for the second before.
        counts.session(at(0), Timestamp(0));
        std::thread::scope(|s| {
            for _ in 0..4 {
                let counts = &counts;
                s.spawn(move || {
                    for n in 0..EACH {
                        counts.session(at(n / 100), Timestamp(n));
                        counts.took(TimingPhase::Total, Duration::from_millis(7));
                    }
                });
            }
        });
        let numbers = counts.numbers(&Peak::default(), &Peak::default());
        assert_eq!(numbers.sum(SumCounter::Sessions), 4 * EACH + 1);
        assert_eq!(numbers.peak(PeakCounter::Rate), 4 * EACH + 1);
        assert_eq!(numbers.mean(TimingPhase::Total), 7);
    }

    /// Measures the counting cost per session while two workers share all counters. Compare it with
    /// the CPU time of a whole session from `bench-proxy`.
    #[test]
    #[ignore = "prints how long it takes: run it in a release build"]
    fn the_cost_of_counting_a_session() {
        const SESSIONS: u32 = 2_000_000;
        let all_counts: [AtomicCounters; 4] = Default::default();
        let [all, frontend, backend, server] = &all_counts;
        let count = |from: u32| {
            for n in 0..SESSIONS {
                let now = Instant(u64::from(from + n) * 10_000);
                let at = Timestamp(u64::from(n));
                all.session(now, at);
                frontend.session(now, at);
                backend.arrival(now);
                server.session(now, at);
                backend.note_last(at);
                for counts in [server, backend] {
                    counts.one(SumCounter::Connects);
                    counts.one(SumCounter::Balanced);
                    let took = Duration::from_millis(u64::from(n % 50));
                    for part in [TimingPhase::Queue, TimingPhase::Connect, TimingPhase::Total] {
                        counts.took(part, took);
                    }
                }
                for counts in [server, backend, frontend] {
                    counts.add(SumCounter::BytesIn, 100);
                    counts.add(SumCounter::BytesOut, 100);
                }
            }
        };
        #[allow(clippy::disallowed_methods, reason = "benchmark")]
        let began = std::time::Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| count(0));
            scope.spawn(|| count(SESSIONS));
        });
        let each = began.elapsed().as_nanos() / u128::from(SESSIONS);
        assert_eq!(server.sum(SumCounter::Sessions), u64::from(2 * SESSIONS));
        println!("{each} ns for each session of a worker");
    }
}
