//! A planted bug with what belongs to it: where it shows, and what must find it.

use super::Planted;
use crate::cluster::plan::Theme;
use crate::cluster::{LONG_PROMISE, Run};

/// One of them, as the table has it.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    pub word: &'static str,
    pub planted: Planted,
    /// The plans in which it shows.
    pub theme: Theme,
    /// What shall find it: what a violation begins with.
    pub found_by: &'static [&'static str],
}

impl Bug {
    /// A run with it.
    pub fn run(&self, seed: u64, length: u64) -> Run {
        let mut run = Run {
            planted: self.planted,
            theme: self.theme,
            ..Run::of(seed, length)
        };
        // A promise that is broken does harm only if another is elected while the lease lasts.
        if let Planted::NoWaitAfterRestart | Planted::ReleasesFromAnyone = self.planted {
            run.promise = LONG_PROMISE;
        }
        match (self.planted, run.nodes) {
            // A witness is needed to see one hold.
            (Planted::WitnessHolds, _) => Run {
                nodes: 3,
                witness: true,
                ..run
            },
            // One node alone has nobody to be at odds with.
            (_, 1) => Run {
                nodes: 3,
                witness: false,
                ..run
            },
            _ => run,
        }
    }

    /// Whether that is what it was to be found by.
    pub fn is_found_by(&self, violation: &str) -> bool {
        self.found_by
            .iter()
            .any(|beginning| violation.starts_with(beginning))
    }
}

pub(super) const fn bug(
    word: &'static str,
    planted: Planted,
    theme: Theme,
    found_by: &'static [&'static str],
) -> Bug {
    Bug {
        word,
        planted,
        theme,
        found_by,
    }
}
