//! Limits how often clients try a hung server.

use crate::base::time::{Instant, Timestamp};
use std::time::Duration;

pub(crate) const TRIAL_EVERY: Duration = Duration::from_secs(60);

/// When clients have tried one hung server. All workers share it.
#[derive(Debug, Default)]
pub struct Trials {
    /// Identifies the hang.
    avoided_since: Option<Instant>,
    /// When the first connection avoided the server.
    pub(super) began_at: Timestamp,
    pub(super) tried_at: Timestamp,
}

impl Trials {
    /// Whether a client may try. The first call during a hang begins the first minute.
    pub(super) fn is_due(&mut self, now: Timestamp, avoided_since: Option<Instant>) -> bool {
        // A clock that has stepped back begins the minute again.
        if self.avoided_since != avoided_since || now + TRIAL_EVERY < self.tried_at {
            *self = Trials {
                avoided_since,
                began_at: now,
                tried_at: now,
            };
        }
        now >= self.tried_at + TRIAL_EVERY
    }

    /// Lets the next client try, because the last one sent nothing. A monitor would take every trial.
    pub const fn withdraw(&mut self) {
        self.tried_at = self.began_at;
    }
}
