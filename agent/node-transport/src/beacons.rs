//! Seals the beacons that members broadcast on the segment with the cluster's key.

use ha_core::base::id::NodeId;
use ha_core::control::revert_guard::Beacon;
use ha_core::control::survivor::VipBeacon;
use ha_trust::seal::SealKey;

/// Each kind is authenticated with its own label. A changed layout needs a new label, unless it
/// only appends bytes that older releases ignore.
const HISTORY: &[u8] = b"beacon 1";
const VIP: &[u8] = b"vip beacon 1";
const RELAYED: &[u8] = b"relayed vip beacon 1";
const TEST: &[u8] = b"test beacon 1";

/// A broadcast from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentBeacon {
    History(Beacon),
    Vip(VipBeacon),
    /// Sent through the gateway, so it says nothing about its frame's source or the direct path.
    Relayed(VipBeacon),
    /// Shows that beacons arrive, before the cluster depends on them.
    Test {
        node: NodeId,
        wants_reply: bool,
    },
}

impl SegmentBeacon {
    /// `None`: the system's random number generator failed.
    pub fn seal(self, key: &SealKey) -> Option<Vec<u8>> {
        let (label, plain) = match self {
            SegmentBeacon::History(beacon) => {
                let numbers = [beacon.lineage, beacon.membership_index].map(u64::to_be_bytes);
                (
                    HISTORY,
                    [numbers.as_flattened(), beacon.node.0.as_bytes()].concat(),
                )
            }
            SegmentBeacon::Vip(beacon) => (VIP, beacon.to_bytes()),
            SegmentBeacon::Relayed(beacon) => (RELAYED, beacon.to_bytes()),
            SegmentBeacon::Test { node, wants_reply } => (
                TEST,
                [&[wants_reply.into()][..], node.0.as_bytes()].concat(),
            ),
        };
        key.encrypt(label, &plain).ok()
    }

    /// `None`: no member of this cluster made `sealed`.
    pub fn open(key: &SealKey, sealed: &[u8]) -> Option<SegmentBeacon> {
        if let Ok(plain) = key.decrypt(VIP, sealed) {
            return VipBeacon::from_bytes(&plain).map(SegmentBeacon::Vip);
        }
        if let Ok(plain) = key.decrypt(RELAYED, sealed) {
            return VipBeacon::from_bytes(&plain).map(SegmentBeacon::Relayed);
        }
        if let Ok(plain) = key.decrypt(TEST, sealed) {
            let (wants_reply, node) = plain.split_first()?;
            return Some(SegmentBeacon::Test {
                node: NodeId::from_slice(node)?,
                wants_reply: *wants_reply != 0,
            });
        }
        let plain = key.decrypt(HISTORY, sealed).ok()?;
        let (lineage, rest) = plain.split_first_chunk()?;
        let (membership_index, node) = rest.split_first_chunk()?;
        Some(SegmentBeacon::History(Beacon {
            node: NodeId::from_slice(node)?,
            lineage: u64::from_be_bytes(*lineage),
            membership_index: u64::from_be_bytes(*membership_index),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_beacon_of_the_same_cluster_opens() {
        let (node, key) = (NodeId::from_random(1), SealKey([1; 32]));
        for beacon in [
            SegmentBeacon::History(Beacon {
                node,
                lineage: 2,
                membership_index: 3,
            }),
            SegmentBeacon::Test {
                node,
                wants_reply: true,
            },
        ] {
            let sealed = beacon.seal(&key).unwrap();
            assert_eq!(SegmentBeacon::open(&key, &sealed), Some(beacon));
            assert_eq!(SegmentBeacon::open(&SealKey([2; 32]), &sealed), None);
            for at in 0..sealed.len() {
                let mut changed = sealed.clone();
                changed[at] ^= 1;
                assert_eq!(SegmentBeacon::open(&key, &changed), None);
                assert_eq!(SegmentBeacon::open(&key, &sealed[..at]), None);
            }
        }
    }
}
