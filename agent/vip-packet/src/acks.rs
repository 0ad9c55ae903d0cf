//! Coalesces queued ACKs, and decides when the sender thread may send them. Does no I/O.
//!
//! Npcap blocks until the adapter has sent each frame. An ACK that is still queued when a later
//! one arrives is therefore replaced, and the ACK rate follows what the adapter can send.

use crate::device::Batch;
use crate::engine::ipv4::{HEADER, TCP, number};
use crate::engine::{ACK, ETHERNET, IPV4, SEGMENT, TCP_HEADER};
use ha_vip_packet_tcp::wire::TcpPacket;
use std::ops::Range;

/// The most ACKs that may wait for the sender thread. Beyond this, the thread that queues them
/// also sends them, so that a slow adapter slows it down and the queue stays short.
const DELEGATED_MAX: usize = 16;
/// How many of the latest frames are searched for a connection's ACKs. The ACKs of concurrent
/// uploads alternate, and each connection keeps two.
const SEARCH_MAX: usize = 64;
/// The addresses and ports in a frame.
const CONNECTION: Range<usize> = ETHERNET + 12..SEGMENT + 4;

/// Whether the queue holds 1 to [`DELEGATED_MAX`] frames, all plain ACKs.
pub(crate) fn may_wait(queue: &Batch) -> bool {
    (1..=DELEGATED_MAX).contains(&queue.count()) && queue.frames().all(is_plain)
}

/// Removes the middle one of a connection's last three frames, if each is an ACK that covers the
/// one before. Two stay, so that the loss of one does not stop the client until its retransmission
/// timeout. Only the connection of the latest frame is affected.
pub(crate) fn thin_out(queue: &mut Batch) {
    if let Some(index) = superseded(queue) {
        queue.remove(index);
    }
}

fn superseded(queue: &Batch) -> Option<usize> {
    let mut recent = queue.frames().enumerate().rev().take(SEARCH_MAX);
    let (_, third) = recent.next().filter(|(_, frame)| is_plain(frame))?;
    let mut own = recent.filter(|(_, frame)| frame.get(CONNECTION) == third.get(CONNECTION));
    let ((index, second), (_, first)) = (own.next()?, own.next()?);
    (covers(third, second) && covers(second, first)).then_some(index)
}

/// Whether a frame is a TCP segment with no data, no options and no flag but ACK. A SACK is not
/// plain, because it reports a loss.
fn is_plain(frame: &[u8]) -> bool {
    frame.len() >= SEGMENT + TCP_HEADER
        && usize::from(number(frame, ETHERNET + 2)) == HEADER + TCP_HEADER
        && frame[12..ETHERNET] == IPV4
        && frame[ETHERNET + 9] == TCP
        && frame[SEGMENT + 13] == ACK
}

/// Whether `later` acknowledges more of the same connection. Duplicate ACKs stay, because they
/// trigger a fast retransmission. A window probe has another sequence number.
fn covers(later: &[u8], earlier: &[u8]) -> bool {
    let addresses_ports_and_sequence = ETHERNET + 12..SEGMENT + 8;
    let acknowledged = |frame: &[u8]| TcpPacket::new_unchecked(&frame[SEGMENT..]).ack_number();
    is_plain(later)
        && is_plain(earlier)
        && later[addresses_ports_and_sequence.clone()] == earlier[addresses_ports_and_sequence]
        && acknowledged(later) > acknowledged(earlier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::tcp_frame;

    fn ack(number: u32) -> Vec<u8> {
        let mut frame = tcp_frame(1, 0, ACK);
        frame[SEGMENT + 8..][..4].copy_from_slice(&number.to_be_bytes());
        frame
    }

    fn queued(frames: &[Vec<u8>]) -> Batch {
        let mut queue = Batch::default();
        for frame in frames {
            queue.push(&[frame]);
            thin_out(&mut queue);
        }
        queue
    }

    #[test]
    fn the_first_and_the_latest_ack_remain() {
        let acks = [u32::MAX - 10, u32::MAX, 10, 20, 30].map(ack);
        assert!(queued(&acks).frames().eq([&acks[0], &acks[4]]));
    }

    #[test]
    fn each_of_two_uploads_keeps_its_first_and_latest_ack() {
        let mut acks = [10, 10, 20, 20, 30, 30, 40, 40].map(ack);
        for other in acks.iter_mut().step_by(2) {
            other[SEGMENT + 3] ^= 1;
        }
        let kept = [0, 1, 6, 7].map(|index| &acks[index]);
        assert!(queued(&acks).frames().eq(kept));
    }

    #[test]
    fn only_an_ack_that_reports_progress_is_replaced() {
        assert_eq!(queued(&[10, 20, 20, 20, 20].map(ack)).count(), 5);
        // The length, the client's address, its port, the sequence number and the flags.
        for at in [
            ETHERNET + 3,
            SEGMENT - 1,
            SEGMENT + 3,
            SEGMENT + 7,
            SEGMENT + 13,
        ] {
            for other in 0..3 {
                let mut frames = [10, 20, 30].map(ack);
                frames[other][at] ^= 1;
                assert_eq!(queued(&frames).count(), 3, "byte {at} of frame {other}");
            }
        }
    }

    #[test]
    fn data_resets_and_long_queues_do_not_wait() {
        const RST: u8 = 4;
        assert!(may_wait(&queued(&[ack(10), ack(20)])));
        assert!(!may_wait(&queued(&[ack(10), tcp_frame(1, 1, ACK)])));
        assert!(!may_wait(&queued(&[tcp_frame(1, 0, ACK | RST)])));
        assert!(!may_wait(&queued(&vec![ack(10); DELEGATED_MAX + 1])));
    }
}
