//! Decides when smoltcp is made to retransmit before its timeout.
//!
//! On its own, smoltcp repairs one loss in a window, and only after three duplicate ACKs with
//! equal windows. Any other loss costs a timeout. These rules add partial ACKs (RFC 6582) and a
//! probe timer (after RFC 8985).

use std::time::Duration;

/// Scheduling delays below this must not look like a loss.
const MIN_PROBE_DELAY: Duration = Duration::from_millis(10);
/// The shortest delay of the first probe on a lossy path, where silence probably means a loss.
const LOSSY_PROBE_DELAY: Duration = Duration::from_millis(2);
/// A path counts as lossy for this many segments after a SACK. A needless probe halves the
/// congestion window, so one loss must not shorten the delay for good.
const LOSSY_SEGMENTS: i64 = 512;
/// The longest time for which Windows delays the ACK of a single segment.
const DELAYED_ACK: Duration = Duration::from_millis(200);
/// After this many probes without progress, smoltcp's timeout takes over.
const MAX_PROBES: u32 = 4;
/// Each repair takes a round trip. Beyond this many in one window, sending it again is faster.
const MAX_REPAIRS: u32 = 8;
/// The round trip that is assumed until one is measured.
const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(100);

/// The step that loss recovery applies to the smoltcp socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    /// A segment has left the network, so another may be sent.
    Duplicate,
    /// Send the oldest segment again.
    Repair,
    /// Send everything again.
    Rewind,
}

/// The bytes that have been sent and not acknowledged.
#[derive(Clone, Copy)]
pub(crate) struct Flight {
    pub(crate) acked: i64,
    pub(crate) sent: i64,
    pub(crate) mss: i64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Normal,
    Repairing,
    /// Duplicate ACKs mean nothing here, because the peer receives bytes that it already has.
    Rewound,
}

#[derive(Default)]
pub(crate) struct Recovery {
    phase: Phase,
    /// The phase ends when this position is acknowledged.
    until: i64,
    repairs: u32,
    duplicates: u32,
    probes: u32,
    /// The path counts as lossy until this position is acknowledged.
    lossy_until: i64,
    /// When the probe timer was started.
    since: Duration,
    round_trip: Option<Duration>,
    /// The end of the segment that is being timed, and when it was sent.
    timed: Option<(i64, Duration)>,
}

impl Recovery {
    pub(crate) fn new(round_trip: Option<Duration>) -> Self {
        Self {
            round_trip,
            ..Self::default()
        }
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.unwrap_or(INITIAL_ROUND_TRIP)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.phase != Phase::Normal
    }

    /// New bytes up to `end` are sent in addition to `flight`.
    pub(crate) fn sending(&mut self, flight: Flight, end: i64, now: Duration) {
        self.timed.get_or_insert((end, now));
        if !self.is_active() && self.duplicates == 0 || flight.acked == flight.sent {
            self.since = now;
        }
    }

    /// The peer has acknowledged more. `gap` says that it may still lack the next segment.
    pub(crate) fn progress(&mut self, flight: Flight, gap: bool, now: Duration) -> Action {
        if let Some((_, at)) = self.timed.take_if(|(end, _)| *end <= flight.acked) {
            let sample = now.saturating_sub(at);
            self.round_trip = Some(self.round_trip.map_or(sample, |old| (old * 7 + sample) / 8));
        }
        (self.duplicates, self.probes, self.since) = (0, 0, now);
        if flight.acked >= self.until {
            (self.phase, self.repairs) = (Phase::Normal, 0);
        }
        if self.phase == Phase::Repairing && gap {
            return self.repair(flight, 1, now);
        }
        Action::Nothing
    }

    /// The peer has received a segment beyond a gap. It reports `beyond` such bytes by SACK.
    pub(crate) fn duplicate(&mut self, flight: Flight, beyond: i64, now: Duration) -> Action {
        match self.phase {
            Phase::Rewound => Action::Nothing,
            Phase::Repairing => Action::Duplicate,
            Phase::Normal => {
                if beyond > 0 {
                    self.lossy_until = flight.sent + LOSSY_SEGMENTS * flight.mss;
                }
                self.duplicates += 1;
                if self.duplicates == 1 {
                    self.since = now;
                }
                if self.duplicates >= 3 || beyond > 2 * flight.mss {
                    return self.repair(flight, 1, now);
                }
                Action::Nothing
            }
        }
    }

    /// When [`Self::probe`] is due.
    pub(crate) fn deadline(&self, flight: Flight) -> Option<Duration> {
        if flight.acked == flight.sent || self.probes >= MAX_PROBES {
            return None;
        }
        // Later probes keep their longer delays, so that they outlast a short outage.
        let shortest = match self.probes == 0 && flight.acked < self.lossy_until {
            false => MIN_PROBE_DELAY,
            true => LOSSY_PROBE_DELAY,
        };
        let usual = (2 * self.round_trip()).max(shortest) * (1 << self.probes);
        let delay = match self.phase {
            // Too few segments may follow the gap for three duplicates. This allows for reordering.
            Phase::Normal if self.duplicates > 0 => {
                self.round_trip() / 4 + Duration::from_millis(1)
            }
            Phase::Normal if flight.sent - flight.acked <= flight.mss => usual + DELAYED_ACK,
            _ => usual,
        };
        Some(self.since + delay)
    }

    pub(crate) fn probe(&mut self, flight: Flight, now: Duration) -> Action {
        self.probes += 1;
        // Several segments in a row that each need the timer suggest that the whole tail is lost.
        let weight = if self.probes == 1 { 3 } else { 0 };
        self.repair(flight, weight, now)
    }

    /// The socket sends everything again. After its own timeout, no probes follow.
    pub(crate) fn rewound(&mut self, flight: Flight, timed_out: bool, now: Duration) {
        (self.phase, self.until, self.repairs) = (Phase::Rewound, flight.sent, 0);
        (self.timed, self.since) = (None, now);
        if timed_out {
            self.probes = MAX_PROBES;
        }
    }

    fn repair(&mut self, flight: Flight, weight: u32, now: Duration) -> Action {
        if self.phase == Phase::Normal {
            (self.phase, self.until) = (Phase::Repairing, flight.sent);
        }
        (self.timed, self.since) = (None, now);
        self.repairs += weight;
        if self.phase == Phase::Repairing && self.repairs > MAX_REPAIRS {
            return Action::Rewind;
        }
        Action::Repair
    }
}
