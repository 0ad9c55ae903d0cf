//! Decides whether dropped frames amount to a fault. Does no I/O.

use std::time::Duration;

/// A healthy network also damages a frame now and then.
const FRAMES_MIN: u64 = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// Longer than the pause between most print jobs, so that the condition does not flap.
const HOLD: Duration = Duration::from_secs(600);

/// Watches one total of dropped frames.
#[derive(Debug, Default)]
pub(crate) struct DropWatch {
    /// The total when the window began, and that time.
    start: (u64, Duration),
    faulty_until: Duration,
}

impl DropWatch {
    pub(crate) fn is_faulty(&mut self, total: u64, now: Duration) -> bool {
        let dropped = total - self.start.0;
        if dropped >= FRAMES_MIN {
            self.faulty_until = now + HOLD;
        }
        // A window begins with its first drop.
        if !(1..FRAMES_MIN).contains(&dropped) || now >= self.start.1 + WINDOW {
            self.start = (total, now);
        }
        now < self.faulty_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_drops_in_a_minute_are_a_fault_for_ten_minutes() {
        let mut watch = DropWatch::default();
        let mut at = |second, total| watch.is_faulty(total, Duration::from_secs(second));
        assert!(!(0..=1000).any(|second| at(second, second / 10)));
        assert!(!at(1100, 100) && !at(1102, 109));
        assert!(at(1104, 110) && at(1703, 110));
        assert!(!at(1704, 110));
    }
}
