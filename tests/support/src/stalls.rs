//! Measures when the test machine itself did not run, so that a failure is retried only with a cause.
//!
//! One thread on each processor sleeps in short steps and records each late wake-up. A hypervisor
//! withholds processors one by one, so a single thread would miss most stalls.

#![allow(clippy::disallowed_methods, reason = "the stalls are in real time")]

use std::cell::OnceCell;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

/// The shortest stall that can cost a lease or a connection. The lease of `fast` lasts 128 ms, and
/// part of it has passed when a stall begins.
pub const HARMFUL: Duration = Duration::from_millis(80);
/// For this long after a stall, the election that it caused can still fail a connection.
const AFTERMATH: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(10);

static THREADS: Once = Once::new();
static MEASURED: Mutex<Stalls> = Mutex::new(Stalls::NONE);

thread_local! {
    /// When the test of this thread started its measurement.
    static STARTED: OnceCell<Instant> = const { OnceCell::new() };
}

/// The stalls since the test called [`start`].
#[derive(Clone, Debug)]
pub struct Stalls {
    /// From the start to the end of each stall of at least [`HARMFUL`].
    harmful: Vec<RangeInclusive<Instant>>,
    longest: Duration,
    /// How far the kernel's tick was behind. nftables expires a lease element by that tick.
    tick_lag: Duration,
}

impl Stalls {
    const NONE: Stalls = Stalls {
        harmful: Vec::new(),
        longest: Duration::ZERO,
        tick_lag: Duration::ZERO,
    };

    /// Whether a stall can have caused a failure that lasted for this span.
    pub fn explain(&self, failure: &RangeInclusive<Instant>) -> bool {
        self.harmful.iter().any(|stall| {
            stall.start() <= failure.end() && *failure.start() <= *stall.end() + AFTERMATH
        })
    }

    /// Whether a stall can have caused a failure whose time is unknown.
    pub fn has_harmful(&self) -> bool {
        !self.harmful.is_empty()
    }
}

impl fmt::Display for Stalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !THREADS.is_completed() {
            return f.write_str("the test did not measure stalls");
        }
        write!(
            f,
            "the machine stalled for at most {} ms ({} times for {} ms or more), and its tick lagged by at most {} ms",
            self.longest.as_millis(),
            self.harmful.len(),
            HARMFUL.as_millis(),
            self.tick_lag.as_millis()
        )
    }
}

/// Starts the measurement for the current test. Taking a turn does this too.
pub fn start() {
    STARTED.with(|started| {
        started.get_or_init(Instant::now);
    });
    THREADS.call_once(|| {
        for processor in system::processors() {
            std::thread::spawn(move || watch(processor));
        }
    });
}

/// The stalls so far. Only a thread that has called [`start`] has harmful ones.
pub fn measured() -> Stalls {
    // After a stall of the whole machine, this thread may run before those that record the stall.
    std::thread::sleep(2 * STEP);
    let mut stalls = lock().clone();
    // Under `cargo test`, the process has also measured during earlier tests.
    match STARTED.with(|started| started.get().copied()) {
        Some(started) => stalls.harmful.retain(|stall| *stall.end() >= started),
        None => stalls.harmful.clear(),
    }
    stalls
}

/// Records that a thread which was `due` to run has had to wait until `ran`. A busy thread can wait
/// much longer than the measuring ones, because the scheduler favours those that sleep.
pub fn record(due: Instant, ran: Instant) {
    let stall = ran.saturating_duration_since(due);
    let mut stalls = lock();
    stalls.longest = stalls.longest.max(stall);
    if stall >= HARMFUL {
        stalls.harmful.push(due..=ran);
    }
}

fn watch(processor: usize) {
    system::pin_to(processor);
    let mut woke = Instant::now();
    loop {
        let due = woke + STEP;
        std::thread::sleep(STEP);
        woke = Instant::now();
        let tick_lag = system::tick_lag();
        record(due, woke);
        let mut stalls = lock();
        stalls.tick_lag = stalls.tick_lag.max(tick_lag);
    }
}

fn lock() -> MutexGuard<'static, Stalls> {
    MEASURED.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(target_os = "linux")]
mod system {
    use std::time::Duration;

    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    use rustix::time::{ClockId, clock_gettime};

    pub fn processors() -> Vec<usize> {
        let allowed = sched_getaffinity(None).expect("a thread may read its own affinity");
        let all = 0..CpuSet::MAX_CPU;
        all.filter(|&processor| allowed.is_set(processor)).collect()
    }

    pub fn pin_to(processor: usize) {
        let mut only = CpuSet::new();
        only.set(processor);
        sched_setaffinity(None, &only).expect("a thread may narrow its own affinity");
    }

    pub fn tick_lag() -> Duration {
        let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        // The precise clock comes first, so that a stall between the two calls adds no lag.
        let precise = read(ClockId::Monotonic);
        precise.saturating_sub(read(ClockId::MonotonicCoarse))
    }
}

/// Other systems get one thread, which may run on any processor.
#[cfg(not(target_os = "linux"))]
mod system {
    pub fn processors() -> [usize; 1] {
        [0]
    }

    pub fn pin_to(_processor: usize) {}

    pub fn tick_lag() -> std::time::Duration {
        std::time::Duration::ZERO
    }
}
