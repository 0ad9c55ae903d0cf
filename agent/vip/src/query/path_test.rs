//! Tests whether a switch answers for the VIP from its cache, and whether the gateway relays.
//!
//! A cached reply looks like the owner's own. The tester therefore marks one request for the VIP and
//! one datagram through the gateway, and then asks the owner what has arrived. The owner replies once
//! to each copy of the request, so any further reply is a cache's. Without the owner's receipt, the
//! test has no result.
//!
//! The messages are not authenticated, because a joining machine has no key. They never decide who
//! owns the VIP.

#[cfg(test)]
mod tests;

use super::segment::Segment;
use crate::frames::{self, AddressClaim, Mac};
use crate::io::{FrameIo, next};
use ha_core::control::survivor::PathTest;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

/// An owner with a second adapter on the segment replies from both.
const REPLIERS_MAX: usize = 2;
/// The ARP frames of one test.
pub(super) const FRAMES_MAX: usize = 1 + REPLIERS_MAX;
/// Anybody can ask for a receipt, so they must not use up the ARP rate that a switch allows.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(500);
/// Enough for all members to test at once.
const ARRIVALS_MAX: usize = 64;

type TestId = [u8; 4];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Message {
    Request,
    Relayed,
    Inquiry,
    Receipt { requests: u8, is_relayed: bool },
}

impl Message {
    /// The result fits into the padding of an ARP frame, so a marked request has the usual length.
    fn write(self, id: TestId) -> Vec<u8> {
        let body = match self {
            Message::Request => [0, 0, 0],
            Message::Relayed => [1, 0, 0],
            Message::Inquiry => [2, 0, 0],
            Message::Receipt {
                requests,
                is_relayed,
            } => [3, requests, is_relayed.into()],
        };
        [&b"pt"[..], &id, &body].concat()
    }

    fn read(payload: &[u8]) -> Option<(TestId, Message)> {
        let (id, body) = payload.strip_prefix(b"pt")?.split_first_chunk()?;
        let message = match *body {
            [0, _, _] => Message::Request,
            [1, _, _] => Message::Relayed,
            [2, _, _] => Message::Inquiry,
            [3, requests, relayed] => Message::Receipt {
                requests,
                is_relayed: relayed != 0,
            },
            _ => return None,
        };
        Some((*id, message))
    }
}

/// The owner's part in a test. Does no I/O.
#[derive(Debug, Default)]
pub struct PathResponder {
    arrivals: VecDeque<(TestId, Message)>,
    next_receipt: Duration,
}

impl PathResponder {
    /// Takes the payload of any beacon, and returns the payload to broadcast in response.
    pub fn receive(&mut self, payload: &[u8], now: Duration) -> Option<Vec<u8>> {
        let (id, message) = Message::read(payload)?;
        match message {
            Message::Request | Message::Relayed => {
                self.arrivals.push_front((id, message));
                self.arrivals.truncate(ARRIVALS_MAX);
                None
            }
            Message::Inquiry if now >= self.next_receipt => {
                self.next_receipt = now + RECEIPT_INTERVAL;
                let count = |kind| self.arrivals.iter().filter(|a| **a == (id, kind)).count();
                let receipt = Message::Receipt {
                    requests: count(Message::Request) as u8,
                    is_relayed: count(Message::Relayed) > 0,
                };
                Some(receipt.write(id))
            }
            Message::Inquiry | Message::Receipt { .. } => None,
        }
    }
}

/// Repeats the test until its result counts, for a joining machine.
pub(super) fn finds_cache(
    io: &dyn FrameIo,
    segment: &Segment<'_>,
    gateway: Option<Mac>,
) -> io::Result<bool> {
    let test = || run(io, segment, gateway, RECEIPT_INTERVAL * 6 / 5);
    for _ in 0..PathTest::CONFIRMATIONS {
        let mut result = test()?;
        if result.is_none() {
            // A standby may have got the last receipt.
            result = test()?;
        }
        if !result.is_some_and(|result| result.is_cached) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs one test, which blocks for about `within`.
pub(super) fn run(
    io: &dyn FrameIo,
    segment: &Segment<'_>,
    gateway: Option<Mac>,
    within: Duration,
) -> io::Result<Option<PathTest>> {
    let nic = segment.nic;
    let vip = segment.vips[0].address;
    let id = (io.now().as_micros() as u32).to_be_bytes();
    let request = segment.sender_for(vip).and_then(|address| {
        let own = AddressClaim {
            address,
            mac: nic.mac,
        };
        frames::marked_request(own, vip, &Message::Request.write(id))
    });
    let Some(request) = request else {
        return Ok(None);
    };
    io.send(nic, &request)?;
    // Nothing is relayed to an owner outside this node's subnets.
    let owner = segment.query.leader.iter().copied();
    let datagrams = gateway.map_or_else(Vec::new, |gateway| {
        segment.relayed(gateway, owner, &Message::Relayed.write(id))
    });
    for frame in &datagrams {
        io.send(nic, frame)?;
    }

    let is_probe = frames::read_arp_request(&request).is_some_and(|r| r.from.is_unspecified());
    let mut replies = BTreeMap::<Mac, usize>::new();
    listen(io, segment, within / 2, |frame| {
        // A drill probes the VIP from 0.0.0.0 at the same time.
        let is_unrelated = vip.is_ipv4() && frames::is_private_answer(frame, nic.mac) != is_probe;
        if let Some(claim) = frames::read_claim(frame)
            && claim.address == vip
            && Some(claim.mac) != gateway
            && frames::is_reply_to(frame, nic.mac)
            && !is_unrelated
        {
            *replies.entry(claim.mac).or_default() += 1;
        }
    })?;

    // The inquiry is unicast, so that only the owner answers, even if the switch floods no ARP.
    let mut inquiry = frames::beacon(nic.mac, &Message::Inquiry.write(id));
    for replier in replies.keys().take(REPLIERS_MAX) {
        inquiry[..6].copy_from_slice(replier);
        io.send(nic, &inquiry)?;
    }
    let mut explained = 0;
    let mut result = None;
    listen(io, segment, within / 2, |frame| {
        if let Some((of, message)) = frames::read_beacon(frame).and_then(Message::read)
            && of == id
            && let Message::Receipt {
                requests,
                is_relayed,
            } = message
            && let Some(received) = frames::source(frame).and_then(|mac| replies.get(&mac))
        {
            // A network that duplicates the owner's replies also duplicates its receipt.
            explained += usize::from(requests);
            result = Some(PathTest {
                is_cached: *received > explained,
                is_relayed: (!datagrams.is_empty()).then_some(is_relayed),
            });
        }
    })?;
    Ok(result)
}

fn listen(
    io: &dyn FrameIo,
    segment: &Segment<'_>,
    time: Duration,
    mut on_frame: impl FnMut(&[u8]),
) -> io::Result<()> {
    let end = io.now() + time;
    while let Some((index, frame)) = next(io, end)? {
        if index == segment.nic.index {
            on_frame(&frame);
        }
    }
    Ok(())
}
