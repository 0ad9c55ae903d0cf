//! Raft and lease timers for each type of network.

use serde::Serialize;
use std::time::Duration;

/// The Raft timers, which an agent reads when it starts, and the default failover timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Timing {
    /// Physical machines at one site: heartbeat 200 ms, election 220-300 ms.
    #[default]
    Lan,
    /// One switch: heartbeat 60 ms, election 80-160 ms.
    Fast,
    /// Virtual machines or several sites: heartbeat 500 ms, election 1-2 s.
    Wan,
}

impl Timing {
    /// The longest `failover_timeout` that cluster.toml accepts.
    pub const FAILOVER_TIMEOUT_MAX: Duration = Duration::from_secs(10);

    /// The Raft library's heartbeat interval. Followers learn that the leader is alive from its
    /// more frequent `Lease` messages, and ignore their election timer while their lease grant
    /// lasts.
    pub const fn heartbeat(self) -> Duration {
        Duration::from_millis(match self {
            Timing::Lan => 200,
            Timing::Fast => 60,
            Timing::Wan => 500,
        })
    }

    /// The minimum and maximum election timeout.
    pub const fn election(self) -> (Duration, Duration) {
        let (min, max) = match self {
            Timing::Lan => (220, 300),
            Timing::Fast => (80, 160),
            Timing::Wan => (1000, 2000),
        };
        (Duration::from_millis(min), Duration::from_millis(max))
    }

    /// The default duration of a lease grant (`failover_timeout`).
    pub const fn failover_timeout(self) -> Duration {
        self.election().1
    }

    pub const fn word(self) -> &'static str {
        match self {
            Timing::Lan => "lan",
            Timing::Fast => "fast",
            Timing::Wan => "wan",
        }
    }

    pub fn from_word(word: &str) -> Option<Timing> {
        [Timing::Lan, Timing::Fast, Timing::Wan]
            .into_iter()
            .find(|t| t.word() == word)
    }
}

/// The values of `timing` and `failover_timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TimingSettings {
    pub timing: Timing,
    pub failover_timeout: Duration,
}

impl TimingSettings {
    /// The settings of a cluster that is created with these values. It gets `wan`, unless it asks for
    /// another timing, or for a failover timeout that is too short for `wan`.
    pub fn of_new_cluster(timing: Option<Timing>, failover_timeout: Option<Duration>) -> Self {
        let is_short = failover_timeout.is_some_and(|t| t < Timing::Wan.failover_timeout());
        let timing = timing.unwrap_or(if is_short { Timing::Lan } else { Timing::Wan });
        TimingSettings {
            timing,
            failover_timeout: failover_timeout.unwrap_or_else(|| timing.failover_timeout()),
        }
    }

    /// The settings after a user has given these values. A missing value stays, except that a
    /// failover timeout follows the timing unless it was raised above both defaults.
    #[must_use]
    pub fn with(self, timing: Option<Timing>, failover_timeout: Option<Duration>) -> Self {
        let timing = timing.unwrap_or(self.timing);
        let implied = match self.failover_timeout {
            same if timing == self.timing => same,
            usual if usual == self.timing.failover_timeout() => timing.failover_timeout(),
            raised => raised.max(timing.failover_timeout()),
        };
        // A node stores whole milliseconds, and must read back the value that the log has.
        let millis = failover_timeout.unwrap_or(implied).as_millis();
        TimingSettings {
            timing,
            failover_timeout: Duration::from_millis(millis as u64),
        }
    }
}

impl From<Timing> for TimingSettings {
    fn from(timing: Timing) -> Self {
        TimingSettings {
            timing,
            failover_timeout: timing.failover_timeout(),
        }
    }
}

/// The timers of a node. Both durations equal the failover timeout, except during a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Timers {
    /// Increases with each phase of a change. 0 for the timers with which a node was created.
    pub step: u64,
    /// The Raft timers for the next start.
    pub timing: Timing,
    /// How long this node's lease grants last.
    pub grant: Duration,
    /// The shortest grant that a member may give. The lease and its renewals derive from it.
    pub shortest_grant: Duration,
}

impl Timers {
    pub const fn steady(step: u64, settings: TimingSettings) -> Self {
        Timers {
            step,
            timing: settings.timing,
            grant: settings.failover_timeout,
            shortest_grant: settings.failover_timeout,
        }
    }
}

/// The timers on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredTimers {
    pub timers: Timers,
    /// The longest grant that may not have expired. The node waits this long after a start.
    pub longest_grant: Duration,
}

impl StoredTimers {
    /// The timers of a node that has not seen a change.
    pub const fn initial(timing: Timing, failover_timeout: Duration) -> Self {
        let settings = TimingSettings {
            timing,
            failover_timeout,
        };
        StoredTimers {
            timers: Timers::steady(0, settings),
            longest_grant: failover_timeout,
        }
    }

    /// What to store next, if anything. `wanted` comes from the replicated state, which is older
    /// than the disk while the log is replayed.
    pub fn next(self, wanted: Timers, longer_grants_expired: bool) -> Option<Self> {
        let (timers, longest_grant) = if wanted.step > self.timers.step {
            (wanted, self.longest_grant.max(wanted.grant))
        } else if longer_grants_expired {
            (self.timers, self.timers.grant)
        } else {
            return None;
        };
        Some(StoredTimers {
            timers,
            longest_grant,
        })
        .filter(|next| *next != self)
    }
}

/// The timers in a node's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TimersReport {
    /// These are durable and in use. A `Lease` reply with this report grants for `stored.grant`.
    pub stored: Timers,
    /// The Raft timers of the running agent.
    pub raft: Timing,
    /// The shortest failover timeout that the node's fence can enforce.
    pub fence_minimum: Duration,
}
