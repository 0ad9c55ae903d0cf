//! Decides when a machine is empty enough for a hook's action.
//!
//! A shutdown waits only for the sessions that were open. A hook is in no hurry, so it waits again
//! for those that have begun meanwhile, which happens on a last server because it keeps its clients.

use crate::base::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitStep {
    /// Count the same sessions again after a pause.
    Wait,
    /// Note the sessions that are open now, and count those at once.
    Recount,
    Empty,
    /// Jobs still run at the limit.
    Busy,
}

#[derive(Debug)]
pub struct ActionWait {
    deadline: Instant,
    /// No time has passed since the sessions were noted, so the next count misses none.
    is_fresh: bool,
}

impl ActionWait {
    /// Call when the open sessions have been noted.
    pub const fn until(deadline: Instant) -> ActionWait {
        ActionWait {
            deadline,
            is_fresh: true,
        }
    }

    /// `jobs` is the number of noted sessions that have neither ended nor been idle.
    pub fn review(&mut self, now: Instant, jobs: u64) -> WaitStep {
        let was_fresh = std::mem::replace(&mut self.is_fresh, jobs == 0);
        match jobs {
            0 if was_fresh => WaitStep::Empty,
            0 => WaitStep::Recount,
            _ if now >= self.deadline => WaitStep::Busy,
            _ => WaitStep::Wait,
        }
    }
}
