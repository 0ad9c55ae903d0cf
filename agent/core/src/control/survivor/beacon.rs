//! The message with which members tell each other who answers for the VIPs.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use std::cmp::Reverse;

/// A node's part on the VIPs' segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentRole {
    #[default]
    Standby,
    /// The node hears no owner, and claims the VIPs at the end of its wait.
    Candidate,
    /// The node answers for the VIPs without a quorum.
    Survivor,
    /// The node is a leader that lacks only the segment's permit.
    Ready,
    /// The node answers for the VIPs with a quorum.
    Owner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeaconKind {
    Role(SegmentRole),
    /// The sender has stopped answering, in favour of this node.
    ReleasedTo(NodeId),
    /// This node was removed from the cluster.
    Removed(NodeId),
    /// The sender has paused sessions, and asks to claim first. This and the next two kinds use
    /// only the peer port, because switches limit ARP frames.
    Resuming,
    /// The sender does not answer, and has restarted its wait in favour of this node.
    CededTo(NodeId),
    /// The sender tells this candidate that it hears an owner with quorum.
    OwnerHeard(NodeId),
}

/// An authenticated message on the segment or the peer port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VipBeacon {
    pub node: NodeId,
    pub kind: BeaconKind,
    pub generation: u64,
    /// The end of a leader's log, or another node's commit index. A candidate may repeat an earlier one.
    pub log: u64,
    /// False for a sole voter whose log no member has confirmed since it started.
    pub is_confirmed: bool,
    /// The sender's clock. A reply to one node repeats the value of the beacon that caused it.
    pub stamp: Instant,
    /// A ready leader asks a survivor to keep serving, because it hopes to hand the leadership over.
    pub offers_leadership: bool,
    /// A candidate asks returning nodes to let it finish its wait.
    pub expects_to_claim: bool,
}

impl VipBeacon {
    /// Whether the sender takes precedence over `other`, a candidate or a survivor. Both nodes
    /// compute this, so that exactly one yields.
    pub(super) fn outranks(&self, other: &VipBeacon) -> bool {
        if self.generation != other.generation {
            return self.generation > other.generation;
        }
        match self.kind {
            // A leader that lacks a committed entry was reverted or deposed.
            BeaconKind::Role(SegmentRole::Ready | SegmentRole::Owner) => {
                self.is_confirmed && self.log >= other.log
            }
            _ => (self.log, Reverse(self.node)) > (other.log, Reverse(other.node)),
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let nobody = NodeId::default();
        let (kind, subject) = match self.kind {
            BeaconKind::Role(SegmentRole::Standby) => (0, nobody),
            BeaconKind::Role(SegmentRole::Candidate) => (1, nobody),
            BeaconKind::Role(SegmentRole::Survivor) => (2, nobody),
            BeaconKind::Role(SegmentRole::Ready) => (3, nobody),
            BeaconKind::Role(SegmentRole::Owner) => (4, nobody),
            BeaconKind::ReleasedTo(node) => (5, node),
            BeaconKind::Removed(node) => (6, node),
            BeaconKind::Resuming => (7, nobody),
            BeaconKind::CededTo(node) => (8, node),
            BeaconKind::OwnerHeard(node) => (9, node),
        };
        let fields: [&[u8]; 7] = [
            &[kind, self.is_confirmed.into()],
            self.node.0.as_bytes(),
            subject.0.as_bytes(),
            &self.generation.to_be_bytes(),
            &self.log.to_be_bytes(),
            &self.stamp.0.to_be_bytes(),
            &[self.offers_leadership.into(), self.expects_to_claim.into()],
        ];
        fields.concat()
    }

    /// Ignores trailing bytes, so that a later release can add fields.
    pub fn from_bytes(bytes: &[u8]) -> Option<VipBeacon> {
        let node = |at: usize| NodeId::from_slice(bytes.get(at..at + 16)?);
        let number = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let [kind, is_confirmed] = *bytes.first_chunk()?;
        Some(VipBeacon {
            node: node(2)?,
            kind: match kind {
                0 => BeaconKind::Role(SegmentRole::Standby),
                1 => BeaconKind::Role(SegmentRole::Candidate),
                2 => BeaconKind::Role(SegmentRole::Survivor),
                3 => BeaconKind::Role(SegmentRole::Ready),
                4 => BeaconKind::Role(SegmentRole::Owner),
                5 => BeaconKind::ReleasedTo(node(18)?),
                6 => BeaconKind::Removed(node(18)?),
                7 => BeaconKind::Resuming,
                8 => BeaconKind::CededTo(node(18)?),
                9 => BeaconKind::OwnerHeard(node(18)?),
                _ => return None,
            },
            generation: number(34)?,
            log: number(42)?,
            is_confirmed: is_confirmed == 1,
            stamp: Instant(number(50)?),
            // A survivor that missed a stopped cluster's upgrade may send neither byte. To ignore
            // its beacon would give two owners.
            offers_leadership: bytes.get(58) == Some(&1),
            expects_to_claim: bytes.get(59) == Some(&1),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::SegmentRole::*;
    use super::*;
    use crate::testing::node;

    #[test]
    fn each_kind_keeps_its_number_and_a_truncated_beacon_is_refused() {
        let roles = [Standby, Candidate, Survivor, Ready, Owner].map(BeaconKind::Role);
        let replies = [
            BeaconKind::ReleasedTo(node(2)),
            BeaconKind::Removed(node(3)),
            BeaconKind::Resuming,
            BeaconKind::CededTo(node(2)),
            BeaconKind::OwnerHeard(node(3)),
        ];
        for (number, kind) in (0..).zip(roles.into_iter().chain(replies)) {
            let beacon = VipBeacon {
                node: node(1),
                kind,
                generation: 2,
                log: 3,
                is_confirmed: number % 2 == 0,
                stamp: Instant(4),
                offers_leadership: true,
                expects_to_claim: true,
            };
            let bytes = beacon.to_bytes();
            assert_eq!(
                [bytes[0], bytes[41], bytes[49], bytes[57]],
                [number, 2, 3, 4]
            );
            assert_eq!(VipBeacon::from_bytes(&bytes), Some(beacon));
            let shortest = VipBeacon::from_bytes(&bytes[..58]).unwrap();
            assert!(!shortest.offers_leadership && !shortest.expects_to_claim);
            assert!((0..58).all(|end| VipBeacon::from_bytes(&bytes[..end]).is_none()));
        }
    }
}
