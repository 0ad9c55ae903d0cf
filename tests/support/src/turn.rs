//! A file lock that lets timing-sensitive tests run alone and other tests run in parallel.
//!
//! Nextest schedules the same classes, so that no test waits for the lock in one of its slots. The
//! lock still orders the tests under plain `cargo test`, and those of two runs on one machine.

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::stalls;

const LOCK: &str = "/tmp/ha-tests.lock";
/// Longer than any test run.
const BOUND: Duration = Duration::from_secs(1800);
/// The group of [`Turn::Alone`] in `.config/nextest.toml`.
const EXCLUSIVE_GROUP: &str = "exclusive";

static EXCLUSIVE_TURNS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// For tests that have a tight time limit or use every CPU.
    Alone,
    /// For tests that mostly wait, and have generous limits.
    BesideOthers,
}

/// Released on drop or when the process exits.
#[derive(Debug)]
pub struct Taken {
    _lock: File,
    turn: Turn,
}

impl Drop for Taken {
    fn drop(&mut self) {
        if self.turn == Turn::Alone {
            EXCLUSIVE_TURNS.fetch_sub(1, Ordering::Relaxed);
        }
        if std::thread::panicking() {
            eprintln!("during this test, {}", stalls::measured());
        }
    }
}

/// Whether a test of this process has taken [`Turn::Alone`].
pub fn is_alone() -> bool {
    EXCLUSIVE_TURNS.load(Ordering::Relaxed) > 0
}

impl Turn {
    /// Waits for the turn.
    ///
    /// # Panics
    /// After half an hour, or if nextest runs a test beside others that must run alone.
    #[allow(clippy::disallowed_methods, reason = "the wait is in real time")]
    pub fn take(self) -> Taken {
        if let (Turn::Alone, Ok(group)) = (self, std::env::var("NEXTEST_TEST_GROUP")) {
            assert!(
                group == EXCLUSIVE_GROUP,
                "this test must run alone: add it to the group `{EXCLUSIVE_GROUP}` in .config/nextest.toml"
            );
        }
        // Another user may own the file, and a lock needs only read access.
        let file = File::open(LOCK)
            .or_else(|_| File::create(LOCK))
            .expect("lock file opens");
        let try_lock = match self {
            Turn::Alone => File::try_lock,
            Turn::BesideOthers => File::try_lock_shared,
        };
        let began = Instant::now();
        let mut is_reported = false;
        while try_lock(&file).is_err() {
            assert!(
                began.elapsed() < BOUND,
                "waited {BOUND:?} for {LOCK}: another run holds it"
            );
            if !is_reported && began.elapsed() > Duration::from_secs(1) {
                is_reported = true;
                eprintln!("waiting for other end-to-end tests on this machine ({LOCK})");
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        if self == Turn::Alone {
            EXCLUSIVE_TURNS.fetch_add(1, Ordering::Relaxed);
        }
        // A benchmark takes its turn on the main thread. The measuring threads would disturb it.
        if std::thread::current().name() != Some("main") {
            stalls::start();
        }
        Taken {
            _lock: file,
            turn: self,
        }
    }
}
