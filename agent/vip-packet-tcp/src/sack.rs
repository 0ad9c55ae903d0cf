//! Remembers which bytes have arrived beyond a gap, for the SACK option of each ACK (RFC 2018).
//!
//! smoltcp reports one block, and only in its answer to the segment. A list of the latest blocks
//! lets one ACK answer many segments, and makes up for an ACK that is lost.

use crate::segment::Origin;

/// The first position of a run of received bytes, and the position after its last.
pub(crate) type Block = (i64, i64);

/// This many segments after a gap get an ACK each. A peer that counts duplicate ACKs needs three
/// (RFC 5681), and does not count one that acknowledges more or changes the window.
const ANSWERED_AT_ONCE: u32 = 6;

#[derive(Default)]
pub(crate) struct Sack {
    /// The block that smoltcp reported last comes first.
    blocks: [Option<Block>; 3],
    /// How many consecutive segments have started or extended the first block.
    segments: u32,
}

impl Sack {
    /// Notes the block that smoltcp reports. Returns whether the ACK may wait, because
    /// the peer has already been told of the gap before the block.
    pub(crate) fn note(&mut self, block: Block, received: i64) -> bool {
        let (from, to) = block;
        let has_grown = self.blocks[0].is_some_and(|(start, end)| start == from && end < to);
        self.segments = if has_grown { self.segments + 1 } else { 1 };
        let earlier = self.beyond(received);
        let mut others = earlier.filter(|&(start, end)| end < from || to < start);
        self.blocks = [Some(block), others.next(), others.next()];
        self.segments > ANSWERED_AT_ONCE
    }

    /// The sequence numbers of the blocks that lie beyond `received`.
    pub(crate) fn ranges(&self, received: i64, origin: Origin) -> [Option<(u32, u32)>; 3] {
        let ahead = self.beyond(received);
        let mut ranges = ahead.map(|(from, to)| (origin.seq(from), origin.seq(to)));
        std::array::from_fn(|_| ranges.next())
    }

    fn beyond(&self, received: i64) -> impl Iterator<Item = Block> + use<> {
        let blocks = self.blocks.into_iter().flatten();
        blocks.filter(move |&(from, _)| from > received)
    }
}
