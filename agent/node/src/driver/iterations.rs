//! Records the driver's slowest iterations, by elapsed time and by time attributable to the driver.
//!
//! Waiting for a CPU on a busy machine is not the driver's fault. CPU time is, and so is the whole
//! of an iteration in which the thread blocked on a lock, memory or a disk.

use crate::environment::ThreadUsage;
use ha_core::base::sync::lock;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The handling of one input by the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Iteration {
    /// The kind of input.
    pub what: &'static str,
    pub took: Duration,
    /// CPU time of the thread.
    pub computed: Duration,
    /// The part of `took` that is attributable to the driver.
    pub own: Duration,
}

impl Iteration {
    /// An iteration too short to analyse. All of it is attributed to the driver.
    pub(super) const fn short(what: &'static str, took: Duration) -> Iteration {
        Iteration {
            what,
            took,
            computed: took,
            own: took,
        }
    }

    /// `before` and `after` are the thread's usage at the start and end of the iteration.
    pub(super) fn of(
        what: &'static str,
        took: Duration,
        before: ThreadUsage,
        after: ThreadUsage,
    ) -> Iteration {
        let slept = before.slept != after.slept;
        let computed = after.processor.saturating_sub(before.processor);
        Iteration {
            what,
            took,
            computed,
            own: if slept { took } else { computed.min(took) },
        }
    }
}

/// The slowest iteration by each measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowestIterations {
    pub by_clock: Iteration,
    /// The iteration with the most time attributable to the driver.
    pub own: Iteration,
}

/// A shared [`SlowestIterations`].
#[derive(Debug, Default)]
pub(super) struct IterationStats(Mutex<SlowestIterations>);

impl IterationStats {
    pub(super) fn note(&self, iteration: Iteration) {
        let mut longest = self.lock();
        let before = *longest;
        if iteration.took > longest.by_clock.took {
            longest.by_clock = iteration;
        }
        if iteration.own > longest.own.own {
            longest.own = iteration;
        }
        let is_new = *longest != before;
        drop(longest);
        if is_new {
            // Logged at once, because benchmarks kill the agent at the end.
            let Iteration {
                what,
                took,
                computed,
                own,
            } = iteration;
            tracing::debug!(
                ?took,
                ?own,
                ?computed,
                what,
                "new slowest iteration of the driver"
            );
        }
    }

    pub(super) fn longest(&self) -> SlowestIterations {
        *self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, SlowestIterations> {
        // The values are consistent between updates, so poisoning is harmless.
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn iteration(what: &'static str, took: u32, computed: u32, slept: u64) -> Iteration {
        let used = |processor, slept| ThreadUsage { processor, slept };
        let before = used(5 * MS, 9);
        Iteration::of(
            what,
            took * MS,
            before,
            used((5 + computed) * MS, 9 + slept),
        )
    }

    #[test]
    fn blocking_counts_against_the_driver_but_cpu_wait_does_not() {
        let rows = [
            ("it computed", iteration("", 30, 30, 0), 30),
            ("it waited for a processor", iteration("", 30, 2, 0), 2),
            ("it waited for a lock", iteration("", 30, 2, 1), 30),
            ("two clocks", iteration("", 2, 3, 0), 2),
        ];
        for (what, iteration, own) in rows {
            assert_eq!(iteration.own, own * MS, "{what}");
        }
    }

    #[test]
    fn the_longest_by_either_measure_are_kept() {
        let noted = IterationStats::default();
        let (held_up, heavy) = (
            iteration("held up", 40, 1, 0),
            iteration("heavy", 20, 19, 0),
        );
        for iteration in [
            iteration("first", 3, 3, 0),
            held_up,
            heavy,
            iteration("last", 1, 1, 0),
        ] {
            noted.note(iteration);
        }
        let longest = SlowestIterations {
            by_clock: held_up,
            own: heavy,
        };
        assert_eq!(noted.longest(), longest);
    }
}
