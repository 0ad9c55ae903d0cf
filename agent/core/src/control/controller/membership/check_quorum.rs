//! A leader that cannot hear a quorum pauses, so that the other voters can elect a new one.
//!
//! Every `Lease` and log entry that reaches a follower stops it from voting, even if the reply is
//! lost. The consensus library cannot step down, so a paused leader sends only pings. It resumes
//! when a quorum answers them reliably. It also resumes after the time that an election takes,
//! because it may be the only node that can lead.

use crate::base::time::Instant;
use std::time::Duration;

/// The least time that a leader gets to claim the VIP, and that the others get for an election.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);

/// Whether the leader is paused in the current term.
#[derive(Debug)]
pub struct CheckQuorum {
    paused: bool,
    /// The start of the pause. Otherwise the end of the last pause or of the last healthy period.
    since: Instant,
}

impl CheckQuorum {
    pub const fn new(now: Instant) -> Self {
        CheckQuorum {
            paused: false,
            since: now,
        }
    }

    pub const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Pauses or resumes the leader. Returns whether it is paused, if that has changed.
    pub fn update(
        &mut self,
        now: Instant,
        failover_timeout: Duration,
        blocks_election: bool,
    ) -> Option<bool> {
        let attempt = failover_timeout.max(ATTEMPT_MIN);
        let elapsed = now.saturating_since(self.since);
        let paused = if !blocks_election {
            self.since = now;
            false
        } else if self.paused {
            elapsed < failover_timeout + attempt
        } else {
            elapsed >= attempt
        };
        if paused == self.paused {
            return None;
        }
        *self = CheckQuorum { paused, since: now };
        Some(paused)
    }
}
