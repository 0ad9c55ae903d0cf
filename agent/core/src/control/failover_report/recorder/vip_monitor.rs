//! Probes the VIP from outside, as a client would, to measure its downtime.
//!
//! ```text
//!   idle --owner is silent, disconnects or releases--> probe every 5 ms
//!        --after 3 s--> probe every 100 ms, for up to a minute
//!        --answered for a second after the failover, or this node owns the VIP--> idle
//! ```

use super::{Observation, ObservationKind};
use crate::base::time::Instant;
use std::time::Duration;

/// Probe interval at the start of a failover.
const FAST_INTERVAL: Duration = Duration::from_millis(5);
const FAST_PHASE: Duration = Duration::from_secs(3);
/// Probe interval while no node takes over.
const SLOW_INTERVAL: Duration = Duration::from_millis(100);
const PROBING_MAX: Duration = Duration::from_secs(60);
/// The VIP counts as down after this long without an answer. It spans several probes, so one late
/// answer does not count.
const SILENT_AFTER: Duration = FAST_INTERVAL.saturating_mul(4);
/// Probing stops after the VIP has answered for this long.
const STEADY: Duration = Duration::from_secs(1);
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// Schedules the probes and interprets their answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VipMonitor {
    since: Option<Instant>,
    answered: Option<Instant>,
    /// Since when every probe has been answered.
    steady: Option<Instant>,
    /// The leader is silent, but its kernel may answer until its lease ends.
    expects_outage: bool,
}

impl VipMonitor {
    /// Handles a local observation and returns whether it starts the probing.
    pub fn on_seen(&mut self, now: Instant, sight: ObservationKind) -> bool {
        if let ObservationKind::LastHeard(_) | ObservationKind::Heard(_) = sight {
            self.expects_outage = matches!(sight, ObservationKind::LastHeard(_));
            self.steady = None;
        }
        match sight {
            // The owner cannot probe the VIP from outside.
            ObservationKind::Held(_) | ObservationKind::Survived { .. } => {
                *self = VipMonitor::default()
            }
            ObservationKind::LastHeard(_)
            | ObservationKind::Disconnected(_)
            | ObservationKind::Released(_)
                if self.since.is_none() =>
            {
                self.since = Some(now);
                return true;
            }
            _ => {}
        }
        false
    }

    /// The delay before the next probe. `None` if probing has stopped.
    pub fn next_delay(&mut self, now: Instant) -> Option<Duration> {
        let looked = now.saturating_since(self.since?);
        let is_steady = self
            .steady
            .zip(self.answered)
            .is_some_and(|(since, last)| last.saturating_since(since) >= STEADY);
        if (is_steady && !self.expects_outage) || looked > PROBING_MAX {
            *self = VipMonitor::default();
            return None;
        }
        Some(if looked < FAST_PHASE {
            FAST_INTERVAL
        } else {
            SLOW_INTERVAL
        })
    }

    /// Records an answer at `at`. Returns observations if the VIP was down before it.
    pub fn on_answered(&mut self, at: Instant) -> Vec<Observation> {
        let Some(since) = self.since else {
            return Vec::new();
        };
        let last = self.answered.filter(|last| *last <= at);
        let before = last.unwrap_or(since);
        self.answered = Some(self.answered.map_or(at, |last| last.max(at)));
        let allowed = if at.saturating_since(since) < FAST_PHASE {
            SILENT_AFTER
        } else {
            SILENT_AFTER + SLOW_INTERVAL
        };
        if at.saturating_since(before) <= allowed {
            self.steady.get_or_insert(at);
            return Vec::new();
        }
        self.steady = Some(at);
        let silent = last.map(|at| Observation {
            at,
            kind: ObservationKind::AddressSilent,
        });
        let again = Observation {
            at,
            kind: ObservationKind::AddressAnswers,
        };
        silent.into_iter().chain([again]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Epoch;
    use crate::testing::node;

    fn ms(ms: u64) -> Instant {
        Instant(ms * 1_000_000)
    }

    /// Probes from 1000 ms at the requested pace. Returns the observations and when probing stops.
    fn watch(answers: impl Fn(u64) -> bool) -> (Vec<(u64, ObservationKind)>, u64) {
        let mut lookout = VipMonitor::default();
        assert_eq!(lookout.next_delay(ms(1000)), None);
        assert!(lookout.on_seen(ms(1000), ObservationKind::Disconnected(node(1))));
        assert!(!lookout.on_seen(ms(1001), ObservationKind::LastHeard(node(1))));
        let (mut now, mut seen) = (1000, Vec::new());
        while let Some(pace) = lookout.next_delay(ms(now)) {
            if now == 1500 {
                lookout.on_seen(ms(now), ObservationKind::Heard(node(2)));
            }
            if answers(now) {
                seen.extend(lookout.on_answered(ms(now)));
            }
            now += pace.as_millis() as u64;
        }
        let seen = seen.iter().map(|s| (s.at.0 / 1_000_000, s.kind));
        (seen.collect(), now)
    }

    #[test]
    fn downtime_runs_from_the_last_answer_to_the_next() {
        // A partitioned owner keeps answering for a while.
        let (seen, end) = watch(|now| now <= 1200 || now >= 1500);
        let silence = [
            (1200, ObservationKind::AddressSilent),
            (1500, ObservationKind::AddressAnswers),
        ];
        assert_eq!(seen, silence);
        assert_eq!(end, 2505, "the first probe after a second of answers");
    }

    #[test]
    fn late_start_still_sees_the_recovery() {
        let (seen, _) = watch(|now| now >= 1300);
        assert_eq!(seen, [(1300, ObservationKind::AddressAnswers)]);
    }

    #[test]
    fn late_answer_is_not_downtime() {
        let (seen, end) = watch(|now| now % 15 == 0);
        assert_eq!((seen, end < 2550), (vec![], true), "{end}");
    }

    #[test]
    fn answers_from_the_kernel_of_a_silent_owner_do_not_end_the_probing() {
        let mut monitor = VipMonitor::default();
        monitor.on_seen(ms(0), ObservationKind::LastHeard(node(1)));
        // The first answer is late, which does not end the outage.
        for now in (50..=1200).step_by(5) {
            monitor.on_answered(ms(now));
            assert!(monitor.next_delay(ms(now)).is_some(), "{now}");
        }
        monitor.on_seen(ms(1990), ObservationKind::Heard(node(2)));
        assert!(monitor.next_delay(ms(1995)).is_some());
        assert_eq!(monitor.on_answered(ms(2000)).len(), 2);
    }

    #[test]
    fn probing_stops_eventually() {
        let (seen, end) = watch(|_| false);
        assert_eq!(seen, []);
        assert!((61_000..61_200).contains(&end), "{end}");
        let (seen, _) = watch(|now| now > 30_000);
        assert_eq!(seen.len(), 1, "late, and seen all the same");
    }

    #[test]
    fn vip_owner_does_not_probe() {
        let mut lookout = VipMonitor::default();
        lookout.on_seen(ms(10), ObservationKind::LastHeard(node(1)));
        lookout.on_seen(ms(300), ObservationKind::Held(Epoch(4)));
        assert_eq!(lookout.next_delay(ms(301)), None);
        assert_eq!(lookout.on_answered(ms(302)), []);
    }
}
