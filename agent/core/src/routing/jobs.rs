//! The rule of `on_down = "finish"`: which open TCP sessions outlast their server's failed checks,
//! its warm-up, or their client's move.
//!
//! A server that takes no new connection may just be busy, so each session is judged by its own
//! evidence. One that is delivering a job continues. Any other is reset, so that its client
//! reconnects to a usable server.

use crate::base::time::Instant;
use std::time::Duration;

/// A client that sends this many bytes within [`BULK_WINDOW`] is sending a job.
pub const BULK_BYTES: u32 = 8 * 1024;
pub const BULK_WINDOW: Duration = Duration::from_secs(30);
/// The longest time for which a job continues on a down server. It equals the default idle timeout.
pub const FINISH_WITHIN: Duration = Duration::from_secs(35 * 60);
/// A machine that acknowledges nothing for this long is dead, and not frozen for a snapshot.
pub const SILENCE_MAX: Duration = Duration::from_secs(12);
/// The interval between two calls of [`JobWatch::continues`].
pub const REVIEW_EVERY: Duration = Duration::from_secs(1);

const SLOT_SECONDS: u64 = 5;
/// One more than the window needs, because the newest slot has only begun.
const SLOTS: usize = (BULK_WINDOW.as_secs() / SLOT_SECONDS) as usize + 1;

/// Counts a client's recent bytes. It forgets them up to one slot late, and never early.
#[derive(Clone, Copy, Debug, Default)]
pub struct UploadMeter {
    /// Newest first. A slot saturates far above [`BULK_BYTES`].
    slots: [u16; SLOTS],
    newest: u32,
}

impl UploadMeter {
    pub fn record(&mut self, now: Instant, bytes: u64) {
        let slot = (now.saturating_since(Instant(0)).as_secs() / SLOT_SECONDS) as u32;
        let passed = (slot.saturating_sub(self.newest) as usize).min(SLOTS);
        self.slots.rotate_right(passed);
        self.slots[..passed].fill(0);
        self.slots[0] = self.slots[0].saturating_add(bytes.try_into().unwrap_or(u16::MAX));
        self.newest = self.newest.max(slot);
    }

    pub fn is_bulk(mut self, now: Instant) -> bool {
        self.record(now, 0);
        self.slots.into_iter().map(u32::from).sum::<u32>() >= BULK_BYTES
    }
}

/// What the proxy knows about one session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// The server is down, warms up or seems dead. Otherwise only the client has moved.
    pub is_server_down: bool,
    /// See [`UploadMeter::is_bulk`].
    pub is_bulk: bool,
    pub has_client_closed: bool,
    /// The client's bytes that the server has not acknowledged.
    pub held_bytes: u32,
    /// The server's machine answers, but its application does not read.
    pub is_window_closed: bool,
    /// The time since the server's last acknowledgement, while one is outstanding.
    pub silent_for: Duration,
}

/// Follows one session from the moment at which `on_down` applies to it.
#[derive(Clone, Copy, Debug)]
pub struct JobWatch {
    began: Instant,
    backlog_at: Option<Instant>,
    was_silent: bool,
}

impl JobWatch {
    pub const fn new(now: Instant) -> JobWatch {
        JobWatch {
            began: now,
            backlog_at: None,
            was_silent: false,
        }
    }

    /// Whether the session continues until the next review.
    pub fn continues(&mut self, now: Instant, seen: Evidence) -> bool {
        if !seen.is_server_down {
            // A healthy server may take as long as it needs for the job of a client that has moved.
            self.began = now;
        }
        // A few bytes that are merely in flight are a poll or a small request.
        if seen.held_bytes >= BULK_BYTES || (seen.held_bytes > 0 && seen.is_window_closed) {
            self.backlog_at = Some(now);
        }
        // After its kernel has taken the last bytes, the application needs time to read and confirm
        // them, although the client may have sent them long ago.
        let has_backlog = self.backlog_at.is_some_and(|at| now < at + BULK_WINDOW);
        let is_delivering = has_backlog || seen.has_client_closed || seen.is_bulk;

        // After a pause, the last acknowledgement is old for one round trip, so it takes two reviews
        // to prove silence.
        let is_silent =
            seen.is_server_down && seen.held_bytes > 0 && seen.silent_for >= SILENCE_MAX;
        let is_dead = is_silent && self.was_silent;
        self.was_silent = is_silent;

        is_delivering && !is_dead && now < self.began + FINISH_WITHIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_ms;

    /// The second in which a session on a down server is reset, given each second's evidence.
    fn reset_at(mut describe: impl FnMut(u64, &mut Evidence)) -> Option<u64> {
        let mut watch = JobWatch::new(at_ms(0));
        (0..3600).find(|second| {
            let mut seen = Evidence {
                is_server_down: true,
                ..Evidence::default()
            };
            describe(*second, &mut seen);
            !watch.continues(at_ms(second * 1000), seen)
        })
    }

    #[test]
    fn an_idle_session_and_a_small_request_are_reset_at_once() {
        assert_eq!(reset_at(|_, _| {}), Some(0));
        assert_eq!(reset_at(|_, seen| seen.held_bytes = 200), Some(0));
    }

    #[test]
    fn a_job_continues_for_35_minutes() {
        let jobs: [fn(u64, &mut Evidence); 4] = [
            |_, seen| seen.is_bulk = true,
            |_, seen| seen.has_client_closed = true,
            |_, seen| seen.held_bytes = 8192,
            |_, seen| {
                seen.held_bytes = 1;
                seen.is_window_closed = true;
            },
        ];
        assert_eq!(jobs.map(reset_at), [Some(2100); 4]);
    }

    #[test]
    fn a_session_is_reset_once_its_job_is_over() {
        assert_eq!(
            reset_at(|second, seen| seen.is_bulk = second < 50),
            Some(50)
        );
        let paper_out =
            |second, seen: &mut Evidence| seen.held_bytes = if second <= 600 { 100_000 } else { 0 };
        assert_eq!(reset_at(paper_out), Some(630));
    }

    #[test]
    fn only_a_lasting_silence_of_a_down_server_ends_a_job() {
        let job = |is_server_down, silence: fn(u64) -> u64| {
            reset_at(|second, seen| {
                seen.is_server_down = is_server_down;
                seen.held_bytes = 100_000;
                seen.silent_for = Duration::from_secs(silence(second));
            })
        };
        assert_eq!(job(true, |second| 27 + second), Some(1));
        assert_eq!(job(true, |second| second), Some(13));
        assert_eq!(job(true, |second| second % 13), Some(2100));
        assert_eq!(job(false, |second| second), None);
    }

    #[test]
    fn bulk_is_8_kib_within_30_seconds_whenever_they_begin() {
        for start in (0..10_000).step_by(250) {
            let mut meter = UploadMeter::default();
            meter.record(at_ms(start), 8191);
            assert!(!meter.is_bulk(at_ms(start)));
            meter.record(at_ms(start + 30_000), 1);
            assert!(meter.is_bulk(at_ms(start + 30_000)));
            assert!(!meter.is_bulk(at_ms(start + 35_000)));
        }
    }

    #[test]
    fn polls_never_add_up_to_bulk() {
        let mut meter = UploadMeter::default();
        for second in 0..600 {
            meter.record(at_ms(second * 1000), 200);
            assert!(!meter.is_bulk(at_ms(second * 1000)));
        }
    }
}
