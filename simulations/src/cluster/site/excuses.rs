//! What the judge counts instead of reporting it. docs/dev/site-simulation.md explains each entry.
//!
//! An exception is a limit of the design. A defect of the product gets a fix, and no entry.

use super::Site;
use crate::cluster::trace;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excuse {
    /// The name of the counter of runs that needed it.
    pub name: &'static str,
    /// The largest share of a sweep's runs that may need it.
    pub percent: u64,
}

impl Excuse {
    /// How many of `runs` may need it, with about three standard deviations for chance.
    pub const fn limit(self, runs: u64) -> u64 {
        let expected = runs * self.percent / 100;
        expected + 3 * (expected + 1).isqrt()
    }
}

macro_rules! excuses {
    ($($excuse:ident $percent:literal $name:literal,)*) => {
        $(pub(super) const $excuse: Excuse = Excuse { name: $name, percent: $percent };)*
        pub const EXCUSES: &[Excuse] = &[$($excuse),*];
    };
}

excuses! {
    UNRECORDED_ISOLATION 1 "exception: the last running node records no outage when it is cut off",
    UNRECORDED_WAIT 1 "exception: the history lacks a wait in which no connect has failed",
    BRIEF_AGENT 1 "exception: an agent that stops right after its start or a failure records no outage",
    UNSEEN_RESTART 1 "exception: no node sees a restart until the agent returns",
    UNREPORTED_PORT 1 "exception: a device waits longer at a closed port without an agent",
    COLD_SERVER 3 "exception: a device stays on a warming server",
    SPLIT_KEPT 1 "exception: a session outlasts its device's move by another backend",
    STRANDED_JOB 1 "exception: a job waits on a former owner without source ports",
    CLOCK_AFTER_BOOT 1 "exception: a clock steps soon after a boot",
    OWNER_CUT_OFF 1 "exception: a cut-off only voter moves devices",
    SURVIVOR_RESTART 1 "exception: a survivor that restarts loses its sticky sessions",
    LATE_MERGE 1 "exception: the sticky sessions of a cut-off survivor arrive late",
    LOST_OWNER 1 "exception: the VIP owner fails before it has reported a failing service",
    LOST_EVIDENCE 1 "exception: all agents restart while a device waits",
    UNLISTED_JOB 15 "exception: the last list of a failed node lacks a job, or is lost with a second node",
    UNSTORED_MOVE 1 "exception: a full disk or a lost quorum loses a sticky session",
}

impl Site {
    /// Counts the run once for each excuse, and reports a violation if there is none.
    pub(super) fn violate_unless(&self, excuse: Option<Excuse>, what: String) {
        let Some(excuse) = excuse else {
            return self.violate(what);
        };
        if self.with(|m| m.excuses.insert(excuse)) {
            trace::note(&format!("{}: {what}", excuse.name));
            self.count(excuse.name, 1);
        }
    }
}
