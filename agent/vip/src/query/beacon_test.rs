//! Tests whether beacons pass between a joining machine and the members.
//!
//! The machine has no key yet. It therefore listens for any beacon, and probes the VIP with the kind
//! of frame that will carry its own.

use super::ask;
use super::segment::Segment;
use crate::frames::{self, Mac};
use crate::io::{FrameIo, next};
use std::io;
use std::time::Duration;

/// A member that receives the first payload through the gateway broadcasts the second.
pub const RELAY_REQUEST: &[u8] = b"relay request";
pub const RELAY_REPLY: &[u8] = b"relay reply";

const ROUND: Duration = Duration::from_millis(250);
/// A warning needs fewer rounds than a refusal.
const ROUNDS_TO_WARN: u32 = 5;
const ROUNDS_TO_REFUSE: u32 = 12;

/// The ways in which beacons travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeaconPaths {
    /// No VIP owner answered steadily.
    Unknown,
    Blocked,
    DirectOnly,
    DirectAndRelayed,
}

pub(super) fn run(
    io: &dyn FrameIo,
    segment: &Segment<'_>,
    gateway: Option<Mac>,
) -> io::Result<BeaconPaths> {
    let (nic, vip) = (segment.nic, segment.vips[0].address);
    let members = segment.query.members.iter().copied();
    let mut requests =
        gateway.map_or_else(Vec::new, |mac| segment.relayed(mac, members, RELAY_REQUEST));
    // An IPv6 probe is no ARP frame, and so says nothing about beacons.
    requests.extend(vip.is_ipv4().then(|| frames::probe(vip, nic.mac)));
    let (mut sends, mut receives, mut relays) = (vip.is_ipv6(), false, false);
    let mut answered_rounds = 0;
    for round in 1..=ROUNDS_TO_REFUSE {
        ask(io, segment, vip, None)?;
        requests.iter().try_for_each(|frame| io.send(nic, frame))?;
        let (end, mut is_answered) = (io.now() + ROUND, false);
        while let Some((index, frame)) = next(io, end)? {
            if index != nic.index {
                continue;
            }
            if let Some(payload) = frames::read_beacon(&frame) {
                receives = true;
                relays |= payload == RELAY_REPLY;
            } else if frames::read_claim(&frame).is_some_and(|claim| claim.address == vip) {
                is_answered = true;
                sends |= frames::is_private_answer(&frame, nic.mac);
            }
        }
        answered_rounds += u32::from(is_answered);
        match (sends && receives, relays) {
            (true, true) => return Ok(BeaconPaths::DirectAndRelayed),
            (true, false) if round >= ROUNDS_TO_WARN => return Ok(BeaconPaths::DirectOnly),
            _ => {}
        }
    }
    Ok(match answered_rounds > ROUNDS_TO_REFUSE / 2 {
        true => BeaconPaths::Blocked,
        false => BeaconPaths::Unknown,
    })
}
