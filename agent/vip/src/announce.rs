//! Schedules gratuitous ARP and unsolicited neighbour advertisements.
//!
//! A VIP is announced when it is acquired and after any event that may have corrupted neighbour
//! caches: an address conflict, a link that came up, or a new MAC address. Announcements repeat
//! every second for 10 s and then every 2 s, so a wrong cache entry is corrected within 2.5 s.
//! Keepalived calls this `garp_master_refresh`.
//!
//! Two owners that both did this would take the gateway's entry in turns, and cut every job. A
//! survivor that cannot rule out such a rival therefore announces twice, and then once a minute.

use crate::conflict::ConflictTracker;
use std::time::Duration;

const BURST_INTERVAL: Duration = Duration::from_secs(1);
const BURST_LENGTH: Duration = Duration::from_secs(10);
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const SPARSE_BURST_LENGTH: Duration = Duration::from_millis(1500);
const SPARSE_INTERVAL: Duration = Duration::from_secs(60);

/// The announcement schedule for one period of ownership. Does no I/O.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnnounceSchedule {
    claimed: Duration,
    /// Start of the latest burst of frequent announcements.
    burst_start: Duration,
    due: Duration,
    last_sent: Duration,
}

impl AnnounceSchedule {
    /// Starts a schedule whose first announcement is due immediately.
    pub fn claimed(now: Duration) -> Self {
        Self {
            claimed: now,
            burst_start: now,
            due: now,
            last_sent: now,
        }
    }

    /// Time since the VIPs were acquired.
    pub fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.claimed)
    }

    pub fn due(&self) -> Duration {
        self.due
    }

    /// Whether nothing has been announced yet.
    pub fn is_first(&self) -> bool {
        self.due == self.claimed
    }

    /// Whether announcements are frequent. The gateways are addressed only meanwhile.
    pub fn is_in_burst(&self, now: Duration) -> bool {
        now < self.burst_start + BURST_LENGTH
    }

    /// Postpones a due announcement that would only fight with an unheard rival.
    pub fn thin_out(&mut self, now: Duration, conflicts: &ConflictTracker) {
        let unwanted = self.burst_start + SPARSE_BURST_LENGTH..self.last_sent + SPARSE_INTERVAL;
        if conflicts.has_steady_gateway
            && conflicts.may_have_unheard_rival
            && self.due <= now
            && unwanted.contains(&self.due)
        {
            self.due = now + BURST_INTERVAL;
        }
    }

    /// Records an announcement and schedules the next.
    pub fn announced(&mut self, now: Duration) {
        self.last_sent = now;
        self.due = now
            + if self.is_in_burst(now) {
                BURST_INTERVAL
            } else {
                REFRESH_INTERVAL
            };
    }

    /// Starts a new burst, because neighbour caches may be wrong.
    pub fn restart_burst(&mut self, now: Duration) {
        self.burst_start = now;
        self.due = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announces_every_second_in_a_burst_and_then_every_2_s() {
        let start = Duration::from_secs(100);
        let mut schedule = AnnounceSchedule::claimed(start);
        let mut sent = Vec::new();
        assert!(schedule.is_first());
        for _ in 0..13 {
            let now = schedule.due();
            sent.push((now - start).as_secs());
            schedule.announced(now);
            assert!(!schedule.is_first());
        }
        assert_eq!(sent, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 14]);
        let burst_start = start + Duration::from_millis(14_700);
        schedule.restart_burst(burst_start);
        assert_eq!(schedule.due(), burst_start, "at once");
        for _ in 0..10 {
            schedule.announced(schedule.due());
        }
        let burst_end = burst_start + BURST_LENGTH;
        assert_eq!(schedule.due(), burst_end);
        schedule.announced(schedule.due());
        assert_eq!(schedule.due(), burst_end + REFRESH_INTERVAL);
    }

    #[test]
    fn a_survivor_with_a_possible_rival_announces_once_a_minute() {
        let (mut schedule, mut conflicts) = (
            AnnounceSchedule::claimed(Duration::ZERO),
            ConflictTracker::default(),
        );
        let mut sent = Vec::new();
        conflicts.has_steady_gateway = true;
        for now in (0..74).map(Duration::from_secs) {
            conflicts.may_have_unheard_rival = now.as_secs() < 70;
            schedule.thin_out(now, &conflicts);
            if schedule.due() <= now {
                sent.push(now.as_secs());
                schedule.announced(now);
            }
        }
        assert_eq!(sent, [0, 1, 61, 70, 72]);
    }
}
