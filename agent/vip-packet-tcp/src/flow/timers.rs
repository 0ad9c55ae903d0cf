//! Does the work that is due on a connection, and finds the time of the next.

use super::{Fin, Flow};
use crate::recovery::Action;
use crate::segment::{HEADERS, MIN_MTU};
use std::io::ErrorKind;
use std::time::Duration;

/// An empty engine is dropped after this time, with its buffers and its congestion window.
const IDLE: Duration = Duration::from_millis(500);
/// The same when memory is tight, in addition to two round trips.
const BRIEFLY_IDLE: Duration = Duration::from_millis(10);
/// The first and the longest pause between window probes, or between repetitions of a FIN.
const FIRST_PROBE: Duration = Duration::from_millis(250);
const LONGEST_PROBE: Duration = Duration::from_secs(20);
/// A peer that leaves data unanswered for this long is gone. Linux waits about as long.
const GIVE_UP: Duration = Duration::from_secs(15 * 60);
/// A dropped connection is reset when it has made no progress for this long.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a repeated FIN is still acknowledged. Later it gets a reset.
const TIME_WAIT: Duration = Duration::from_secs(30);
/// The pause between answers to segments without data, so that two hosts cannot trade ACKs.
const CHALLENGE_PAUSE: Duration = Duration::from_millis(100);
/// The MTUs that are tried on a path that drops large packets silently. The first fits any tunnel
/// that can carry IPv6.
const FALLBACK_MTUS: [u16; 2] = [1280, MIN_MTU];
const KEEPALIVE_PROBES: u32 = 4;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Timers {
    /// When data last moved to the peer.
    pub(super) moved: Duration,
    /// When the engine last had work.
    pub(super) used: Duration,
    /// When the engine's retransmission timer expires.
    pub(super) engine: Option<Duration>,
    /// When that timer last expired, unless the peer has acknowledged more since.
    timed_out: Option<Duration>,
    /// When the peer last sent a valid segment, or was last given something to answer.
    heard: Duration,
    /// Window and keepalive probes since then.
    unanswered: u32,
    last_keepalive: Duration,
    keepalive: Option<Duration>,
    /// When the next window probe or repeated FIN is due, and the pause before it.
    probe: Option<(Duration, Duration)>,
    next_challenge: Duration,
}

impl Timers {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            moved: now,
            heard: now,
            ..Self::default()
        }
    }

    pub(super) const fn hear(&mut self, now: Duration) {
        (self.heard, self.unanswered) = (now, 0);
    }

    /// Brings the repetition of a FIN forward, as a closed window may have refused it.
    pub(super) fn probe_at(&mut self, now: Duration) {
        self.probe = self.probe.map(|(_, pause)| (now, pause));
    }

    /// The peer has acknowledged more.
    pub(super) const fn restart(&mut self) {
        (self.probe, self.engine, self.timed_out) = (None, None, None);
    }
}

impl Flow {
    /// Sends what is due. Returns when to call again, if no other event comes first.
    pub(crate) fn settle(&mut self) -> Option<Duration> {
        let deadlines = [
            self.unless_ended(Self::run_timeouts),
            self.unless_ended(Self::run_engine),
            self.unless_ended(Self::run_probes),
            self.unless_ended(Self::run_keepalive),
        ];
        self.send_due_ack();
        let closing = self.unless_ended(Self::run_time_wait);
        let idle = self.release_engine();
        let deadlines = deadlines.into_iter().chain([closing, idle]);
        deadlines.flatten().min().filter(|_| !self.ended)
    }

    pub(crate) fn keep_alive(&mut self, every: Duration) {
        if !every.is_zero() {
            // The upper limit is that of Linux.
            self.timers.keepalive = Some(every.clamp(SECOND, 32_767 * SECOND));
        }
    }

    pub(crate) fn silent_for(&self) -> Option<Duration> {
        if self.ended || self.unacknowledged() == 0 {
            return None;
        }
        // One unanswered probe may just be in flight.
        if self.timers.probe.is_some() && self.timers.unanswered <= 1 {
            return Some(Duration::ZERO);
        }
        Some(self.now - self.timers.heard)
    }

    /// Starts to measure the peer's silence, unless it already owes an answer.
    pub(super) fn start_waiting(&mut self) {
        if self.unacknowledged() == 0 {
            self.timers.hear(self.now);
        }
    }

    /// Answers a segment that carries nothing new.
    pub(super) fn challenge(&mut self) {
        if self.now >= self.timers.next_challenge {
            self.timers.next_challenge = self.now + CHALLENGE_PAUSE;
            self.ack_due = true;
        }
    }

    fn unless_ended(&mut self, run: fn(&mut Self) -> Option<Duration>) -> Option<Duration> {
        if self.ended { None } else { run(self) }
    }

    fn run_timeouts(&mut self) -> Option<Duration> {
        let silent = (self.unacknowledged() > 0).then(|| self.timers.heard + GIVE_UP);
        let stuck = self.orphan.then(|| self.timers.moved + ORPHAN_TIMEOUT);
        let due = silent.into_iter().chain(stuck).min()?;
        if due <= self.now {
            // After a whole stream, a reset would only make Windows discard what is still unread.
            self.abort(ErrorKind::TimedOut, self.fin != Fin::Acked);
        }
        Some(due)
    }

    fn run_engine(&mut self) -> Option<Duration> {
        let timed_out = self.timers.engine.is_some_and(|due| due <= self.now);
        self.transmit();
        self.grow();
        self.transmit();
        if self.window == 0 || self.written == self.acked {
            self.timers.engine = None;
            return None;
        }
        if timed_out {
            self.detect_black_hole();
        }
        let probe = self.recovery.deadline(self.flight());
        if probe.is_some_and(|due| due <= self.now) {
            let action = self.recovery.probe(self.flight(), self.now);
            self.act(action);
        }
        self.timers.engine = self.engine.as_mut()?.deadline();
        if self.timers.engine.is_none() {
            // smoltcp loses its timer when the window closes on bytes in flight and opens again.
            self.act(Action::Rewind);
            self.timers.engine = self.engine.as_mut()?.deadline();
        }
        let probe = self.recovery.deadline(self.flight());
        probe.into_iter().chain(self.timers.engine).min()
    }

    /// Follows a timeout with an empty probe. If the peer answers that and the data times out
    /// again, the path drops large packets. An outage drops both, and so leaves the MTU alone.
    fn detect_black_hole(&mut self) {
        let largest = self.flight().mss.min(self.sent - self.acked) + HEADERS as i64;
        let Some(&smaller) = FALLBACK_MTUS.iter().find(|&&mtu| i64::from(mtu) < largest) else {
            return;
        };
        match self.timers.timed_out.replace(self.now) {
            Some(before) if self.timers.heard > before => {
                self.timers.timed_out = None;
                self.lower_mtu(smaller);
            }
            _ => self.send_probe(),
        }
    }

    /// Sends the FIN and repeats it, or probes a closed window.
    fn run_probes(&mut self) -> Option<Duration> {
        if self.fin == Fin::Queued && self.sent == self.written {
            self.send_fin();
        }
        let only_fin = self.fin == Fin::Sent && self.acked == self.written;
        if !only_fin && !self.is_blocked() {
            self.timers.probe = None;
            return None;
        }
        let pause = match self.timers.probe {
            Some((due, _)) if due > self.now => return Some(due),
            Some((_, pause)) => {
                self.timers.unanswered += 1;
                match only_fin {
                    true => self.send_fin(),
                    false => self.send_probe(),
                }
                pause * 2
            }
            None => FIRST_PROBE + 2 * self.recovery.round_trip(),
        };
        let pause = pause.min(LONGEST_PROBE);
        self.timers.probe = Some((self.now + pause, pause));
        Some(self.now + pause)
    }

    fn run_keepalive(&mut self) -> Option<Duration> {
        let idle = self.unacknowledged() == 0 && !self.is_complete();
        let every = self.timers.keepalive.filter(|_| idle)?;
        let interval = (every / KEEPALIVE_PROBES).max(SECOND);
        let due = match self.timers.unanswered {
            0 => self.timers.heard + every,
            _ => self.timers.last_keepalive + interval,
        };
        if due > self.now {
            return Some(due);
        }
        if self.timers.unanswered >= KEEPALIVE_PROBES {
            self.abort(ErrorKind::TimedOut, true);
            return None;
        }
        self.timers.unanswered += 1;
        self.timers.last_keepalive = self.now;
        self.send_probe();
        Some(self.now + interval)
    }

    fn run_time_wait(&mut self) -> Option<Duration> {
        let due = self.is_complete().then(|| self.timers.heard + TIME_WAIT)?;
        self.ended = due <= self.now || !self.closed_first || self.environment.is_crowded();
        Some(due)
    }

    fn release_engine(&mut self) -> Option<Duration> {
        self.engine.as_ref()?;
        let over = self.ended || self.is_complete();
        let empty = self.acked == self.written && self.furthest == self.received;
        if self.unread() > 0 && !self.orphan || !(over || empty) {
            return None;
        }
        let idle = match self.environment.budget.is_tight() {
            true => IDLE.min(BRIEFLY_IDLE + 2 * self.recovery.round_trip()),
            false => IDLE,
        };
        let due = self.timers.used + idle;
        if over || due <= self.now {
            self.engine = None;
            return None;
        }
        Some(due)
    }
}
