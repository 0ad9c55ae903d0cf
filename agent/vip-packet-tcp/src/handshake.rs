//! Answers SYNs without allocating buffers: from a bounded table, or with SYN cookies once that
//! table is full.

use crate::budget::SMALLEST;
use crate::segment::{HEADERS, Key, MIN_MTU, Origin, number};
use crate::{Hop, Wire};
use siphasher::sip::SipHasher24;
use smoltcp::wire::{TcpControl, TcpRepr};
use std::collections::{BTreeSet, HashMap};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// The most half-open connections. Each takes about 200 bytes.
pub(crate) const MAX_HALF_OPEN: usize = 1024;
/// A SYN-ACK is repeated after 1, 3, 7 and 15 s, and the handshake is dropped after 31 s.
const REPEATS: u32 = 4;
/// A cookie is valid in the period in which it was made and in the next.
const COOKIE_PERIOD: Duration = Duration::from_secs(32);
/// The segment sizes that a cookie can express.
const COOKIE_MSS: [u16; 8] = [216, 536, 1200, 1300, 1360, 1400, 1440, 1460];
/// Smaller segments than Linux accepts would only multiply the number of packets.
const MIN_MSS: u16 = 48;
/// The scale of the windows that this side advertises. It allows 1 MiB.
pub(crate) const WINDOW_SHIFT: u8 = 4;

/// What the peer's SYN offered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) mss: u16,
    pub(crate) scale: Option<u8>,
    pub(crate) sack: bool,
}

impl Options {
    fn of(syn: &TcpRepr<'_>) -> Self {
        let mss = syn.max_seg_size.filter(|&mss| mss > 0);
        Self {
            mss: mss.unwrap_or(536).max(MIN_MSS),
            scale: syn.window_scale.map(|scale| scale.min(14)),
            sack: syn.sack_permitted,
        }
    }

    /// Three bits of segment size, four of scale and one for SACK.
    fn to_bits(self) -> u8 {
        let mss = COOKIE_MSS.iter().rposition(|&mss| mss <= self.mss);
        (mss.unwrap_or(0) as u8) << 5 | self.scale.unwrap_or(15) << 1 | u8::from(self.sack)
    }

    fn from_bits(bits: u8) -> Self {
        Self {
            mss: COOKIE_MSS[usize::from(bits >> 5)],
            scale: Some(bits >> 1 & 15).filter(|&scale| scale < 15),
            sack: bits & 1 == 1,
        }
    }
}

/// What both sides agree on in a handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Agreement {
    pub(crate) key: Key,
    pub(crate) options: Options,
    pub(crate) outgoing: Origin,
    pub(crate) incoming: Origin,
}

impl Agreement {
    fn answer(&self, hop: Hop, wire: &dyn Wire) {
        let (seq, ack) = (self.outgoing.seq(-1), self.incoming.seq(0));
        let window = (SMALLEST - (1 << WINDOW_SHIFT)) as u16;
        let segment = TcpRepr {
            max_seg_size: Some(hop.mtu.max(MIN_MTU) - HEADERS as u16),
            window_scale: self.options.scale.map(|_| WINDOW_SHIFT),
            sack_permitted: self.options.sack,
            ..self.key.segment(TcpControl::Syn, seq, Some(ack), window)
        };
        wire.send(hop, &self.key.packet(&segment));
    }
}

struct HalfOpen {
    agreement: Agreement,
    hop: Hop,
    /// When the SYN-ACK was sent, unless it was sent more than once.
    answered: Option<Duration>,
    repeats: u32,
    is_silent: bool,
    due: Duration,
}

/// What a segment without a connection means for the handshakes.
pub(crate) enum Completion {
    /// It completes one. The round trip is known unless a cookie or repetition hides it.
    Complete(Agreement, Option<Duration>),
    /// It has the addresses of one, but not its sequence numbers.
    Mismatch,
    /// The same for a silenced handshake: the peer may have taken the SYN-ACK of another node.
    Superseded,
    Unknown,
}

pub(crate) struct Handshakes {
    secret: SipHasher24,
    half_open: HashMap<Key, HalfOpen>,
    timers: BTreeSet<(Duration, Key)>,
    /// Cookies are accepted only until then, so that they cannot be guessed at other times.
    cookies_until: Duration,
    pub(crate) cookies_sent: u64,
}

impl Handshakes {
    pub(crate) fn new(secret: &[u8; 16]) -> Self {
        Self {
            secret: SipHasher24::new_with_key(secret),
            half_open: HashMap::new(),
            timers: BTreeSet::new(),
            cookies_until: Duration::ZERO,
            cookies_sent: 0,
        }
    }

    pub(crate) fn answer(
        &mut self,
        key: Key,
        hop: Hop,
        syn: &TcpRepr<'_>,
        now: Duration,
        wire: &dyn Wire,
    ) {
        let incoming = Origin(number(syn.seq_number + 1));
        if let Some(known) = self.half_open.get_mut(&key)
            && known.agreement.incoming.0 == incoming.0
        {
            (known.answered, known.hop) = (None, hop);
            known.is_silent = false;
            return known.agreement.answer(hop, wire);
        }
        self.remove(key);
        let options = Options::of(syn);
        let full = self.half_open.len() >= MAX_HALF_OPEN;
        let outgoing = Origin(if full {
            self.cookie(key, incoming, options.to_bits(), period(now))
        } else {
            // RFC 6528: a secret offset for each connection, and a clock with steps of 4 µs.
            self.hash(key).wrapping_add((now.as_micros() / 4) as u32)
        });
        let agreement = Agreement {
            key,
            options,
            outgoing,
            incoming,
        };
        if full {
            self.cookies_sent += 1;
            self.cookies_until = now + 2 * COOKIE_PERIOD;
        } else {
            let due = now + Duration::from_secs(1);
            let half_open = HalfOpen {
                agreement,
                hop,
                answered: Some(now),
                repeats: 0,
                is_silent: false,
                due,
            };
            self.half_open.insert(key, half_open);
            self.timers.insert((due, key));
        }
        agreement.answer(hop, wire);
    }

    /// Checks a segment that has the ACK flag. The handshake stays until [`Self::remove`].
    pub(crate) fn complete(&self, key: Key, seq: u32, ack: u32, now: Duration) -> Completion {
        let known = self.half_open.get(&key);
        if let Some(known) = known
            && ack == known.agreement.outgoing.0
            && seq.wrapping_sub(known.agreement.incoming.0) as usize <= SMALLEST
        {
            let round_trip = known.answered.map(|at| now.saturating_sub(at));
            return Completion::Complete(known.agreement, round_trip);
        }
        // The cookie covers `seq`, so a later segment cannot pass for the start of the stream.
        let (incoming, bits) = (Origin(seq), ack as u8);
        let made_in = |period| self.cookie(key, incoming, bits, period) == ack;
        if now < self.cookies_until
            && (made_in(period(now)) || made_in(period(now).wrapping_sub(1)))
        {
            let agreement = Agreement {
                key,
                options: Options::from_bits(bits),
                outgoing: Origin(ack),
                incoming,
            };
            return Completion::Complete(agreement, None);
        }
        match known {
            None => Completion::Unknown,
            Some(known) if known.is_silent => Completion::Superseded,
            Some(_) => Completion::Mismatch,
        }
    }

    /// Whether a reset with this sequence number ends a handshake.
    pub(crate) fn is_reset_by(&self, key: Key, seq: u32) -> bool {
        let known = self.half_open.get(&key);
        known.is_some_and(|known| known.agreement.incoming.0 == seq)
    }

    pub(crate) fn remove(&mut self, key: Key) {
        if let Some(known) = self.half_open.remove(&key) {
            self.timers.remove(&(known.due, key));
        }
    }

    /// Drops the chosen handshakes. With a wire it resets them, as the peer may be connected. The
    /// peer of a silenced one may instead be about to repeat its SYN to another node.
    pub(crate) fn end(&mut self, chosen: impl Fn(&Key) -> bool, wire: Option<&dyn Wire>) {
        self.timers.retain(|(_, key)| !chosen(key));
        for (key, known) in self.half_open.extract_if(|key, _| chosen(key)) {
            if let Some(wire) = wire.filter(|_| !known.is_silent) {
                let (seq, ack) = (known.agreement.outgoing.0, known.agreement.incoming.0);
                let reset = key.segment(TcpControl::Rst, seq, Some(ack), 0);
                wire.send(known.hop, &key.packet(&reset));
            }
        }
    }

    pub(crate) fn silence(&mut self) {
        for known in self.half_open.values_mut() {
            known.is_silent = true;
        }
    }

    /// Repeats the SYN-ACKs that are due, and returns the time of the next.
    pub(crate) fn poll(&mut self, now: Duration, wire: &dyn Wire) -> Option<Duration> {
        loop {
            let &(due, key) = self.timers.first()?;
            if due > now {
                return Some(due);
            }
            self.timers.pop_first();
            match self.half_open.get_mut(&key) {
                Some(known) if known.repeats < REPEATS => {
                    known.repeats += 1;
                    known.answered = None;
                    known.due = now + Duration::from_secs(1 << known.repeats);
                    self.timers.insert((known.due, key));
                    if !known.is_silent {
                        known.agreement.answer(known.hop, wire);
                    }
                }
                _ => self.remove(key),
            }
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        self.half_open.keys().copied()
    }

    pub(crate) fn hop_of(&self, key: Key) -> Option<Hop> {
        Some(self.half_open.get(&key)?.hop)
    }

    fn cookie(&self, key: Key, incoming: Origin, bits: u8, period: u64) -> u32 {
        self.hash((key, incoming.0, bits, period)) << 8 | u32::from(bits)
    }

    fn hash(&self, value: impl Hash) -> u32 {
        let mut hasher = self.secret;
        value.hash(&mut hasher);
        hasher.finish() as u32
    }
}

const fn period(now: Duration) -> u64 {
    now.as_secs() / COOKIE_PERIOD.as_secs()
}
