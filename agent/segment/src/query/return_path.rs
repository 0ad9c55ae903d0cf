//! Detects a second VIP owner that this node cannot hear, as on isolated switch ports.
//!
//! The gateway sends its traffic for a VIP to the machine that announced the VIP last. If its echo
//! reply arrives only after a new announcement, then another machine had the gateway's entry. A
//! gateway that never replies proves nothing.

use crate::echo;
use crate::frames::{self, AddressClaim};
use crate::io::{FrameIo, Nic, next};
use std::io;
use std::time::Duration;

/// A burst must go unanswered before the announcement and be answered whole after it. Packet loss
/// or a gateway's ICMP rate limit hardly ever does that.
const BURST: usize = 3;

/// Uses the sequence numbers `before` and `before + 1`, and blocks until `end` at most.
pub(super) fn is_contested(
    io: &dyn FrameIo,
    nic: Nic,
    (vip, gateway): (AddressClaim, AddressClaim),
    before: u16,
    end: Duration,
) -> io::Result<bool> {
    let after = before.wrapping_add(1);
    let steps = [
        (echo::request(vip, gateway, before), 1),
        (echo::request(vip, gateway, before), BURST),
        (
            frames::gateway_request(vip.address, nic.mac, gateway.address),
            1,
        ),
        (echo::request(vip, gateway, after), BURST),
    ];
    let pause = end.saturating_sub(io.now()) / steps.len() as u32;
    let mut replies = 0;
    for (frame, times) in &steps {
        for frame in std::iter::repeat_n(frame, *times).flatten() {
            io.send_from_vip(nic, frame)?;
        }
        let step_end = io.now() + pause;
        while let Some((_, frame)) = next(io, step_end)? {
            let sequence = echo::read_reply(&frame).filter(|_| frame.starts_with(&nic.mac));
            if sequence == Some(before) {
                return Ok(false);
            }
            replies += usize::from(sequence == Some(after));
        }
    }
    Ok(replies >= BURST)
}
