//! Reassembles IPv4 fragments in bounded memory.

use super::ipv4::{Header, PAYLOAD_MAX};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Incomplete packets of up to 64 KiB each. A further one displaces the oldest.
const PACKETS_MAX: usize = 64;
/// Enough for the largest packet at an MTU of 576.
const FRAGMENTS_MAX: usize = 128;
/// Short, because the sender reuses its 16-bit identifiers.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Reassembly {
    /// The oldest comes first.
    partial: VecDeque<Partial>,
}

#[derive(Debug)]
struct Partial {
    /// The header of the whole packet, which also identifies its fragments.
    header: Header,
    started: Duration,
    payload: Vec<u8>,
    received: Vec<Range<usize>>,
    /// Known once the last fragment has arrived.
    length: Option<usize>,
}

impl Reassembly {
    /// Adds a fragment, and returns the whole packet once it is complete.
    pub(crate) fn add(&mut self, fragment: Header, bytes: &[u8], now: Duration) -> Option<Vec<u8>> {
        self.partial.retain(|p| now < p.started + TIMEOUT);
        let header = Header {
            offset: 0,
            more: false,
            ..fragment
        };
        let known = self.partial.iter().position(|p| p.header == header);
        let at = known.unwrap_or_else(|| {
            if self.partial.len() == PACKETS_MAX {
                self.partial.pop_front();
            }
            self.partial.push_back(Partial {
                header,
                started: now,
                payload: Vec::new(),
                received: Vec::new(),
                length: None,
            });
            self.partial.len() - 1
        });
        let partial = &mut self.partial[at];
        let is_consistent = partial.add(fragment, bytes);
        let received = partial.received.iter().map(Range::len).sum();
        if is_consistent && partial.length != Some(received) {
            return None;
        }
        let partial = self.partial.remove(at)?;
        is_consistent.then(|| header.packet(&[&partial.payload]))
    }
}

impl Partial {
    /// Returns false if the fragment contradicts the others. Overlaps count as such, because a
    /// firewall on the path may have resolved them differently.
    fn add(&mut self, fragment: Header, bytes: &[u8]) -> bool {
        let range = fragment.offset..fragment.offset + bytes.len();
        if self.received.contains(&range) {
            return self.payload[range] == *bytes;
        }
        let overlaps = |other: &Range<usize>| other.start < range.end && range.start < other.end;
        let fits = match self.length {
            Some(length) => fragment.more && range.end <= length,
            None if fragment.more => range.end <= PAYLOAD_MAX,
            None => (self.payload.len()..=PAYLOAD_MAX).contains(&range.end),
        };
        let is_full = self.received.len() == FRAGMENTS_MAX;
        if !fits || is_full || bytes.is_empty() || self.received.iter().any(overlaps) {
            return false;
        }
        if !fragment.more {
            self.length = Some(range.end);
        }
        if self.payload.len() < range.end {
            self.payload.reserve_exact(range.end - self.payload.len());
            self.payload.resize(range.end, 0);
        }
        self.payload[range.clone()].copy_from_slice(bytes);
        self.received.push(range);
        true
    }
}
