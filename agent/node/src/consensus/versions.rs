//! Chooses the record version for storage and for each peer.
//!
//! ```text
//!   stored (entries, votes, snapshots)    the active version, as applied on this node
//!   sent to a peer                        the highest version that both ends support
//! ```
//!
//! Every message states its sender's supported versions, so one exchange informs both ends. A peer
//! gets the oldest version before that, and again after a failed call, because its agent may have
//! been replaced.
//!
//! A node that starts with data below its oldest version is *outdated* until a leader has raised
//! the version. That entry would halt any older agent, so the node exchanges messages only with
//! peers that support its newest version, and in that version. Older agents then neither vote for
//! it nor hear from it.

use crate::log_store::LogStore;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_format::{Record, RecordError, sender_versions, version_of};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum tracked peers; more than a cluster has.
const PEERS_MAX: usize = 256;

/// The local and per-peer record versions. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Versions(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    record_versions: VersionRange,
    active: AtomicU32,
    is_outdated: AtomicBool,
    peers: Mutex<BTreeMap<NodeId, VersionRange>>,
    halted: Mutex<Option<String>>,
}

impl Versions {
    /// The initial state for a build with these record versions.
    pub fn of(record_versions: VersionRange) -> Versions {
        Versions(Arc::new(Inner {
            record_versions,
            active: AtomicU32::new(0),
            is_outdated: AtomicBool::new(false),
            peers: Mutex::default(),
            halted: Mutex::default(),
        }))
    }

    /// The versions that this build supports.
    pub fn record_versions(&self) -> VersionRange {
        self.0.record_versions
    }

    /// The version for stored records: the active one, or the first until that is known.
    pub fn writes(&self) -> RecordVersion {
        RecordVersion(self.0.active.load(Ordering::Acquire)).max(RecordVersion::FIRST)
    }

    /// Sets the active version after applying an entry or snapshot.
    pub(super) fn applied(&self, active: RecordVersion) {
        self.0.active.store(active.0, Ordering::Release);
        if active >= self.0.record_versions.min {
            self.0.is_outdated.store(false, Ordering::Release);
        }
    }

    /// The version that a peer must support.
    fn required(&self) -> RecordVersion {
        if self.0.is_outdated.load(Ordering::Acquire) {
            self.0.record_versions.max
        } else {
            self.0.record_versions.min
        }
    }

    /// Encodes a message for a peer.
    ///
    /// # Errors
    /// The message has a field that the peer's version lacks. Senders leave such fields empty until
    /// that version is active.
    pub fn encode_for<T: Record>(&self, peer: NodeId, message: &T) -> Result<Vec<u8>, RecordError> {
        ha_format::encode_message(self.to(peer), self.0.record_versions, message)
    }

    /// Decodes a peer's message. The peer's supported versions are noted even if decoding fails.
    ///
    /// # Errors
    /// The message is malformed or has a newer version, or the peer's release is too old.
    pub fn decode_from<T: Record>(&self, peer: NodeId, bytes: &[u8]) -> Result<T, RecordError> {
        self.note_version(peer, bytes);
        if let Some(supported) = sender_versions(bytes).filter(|s| s.max < self.required()) {
            return Err(RecordError::OlderPeer(supported));
        }
        ha_format::decode_message(self.0.record_versions, bytes)
    }

    /// Notes the peer's supported versions without decoding the message.
    pub(crate) fn note_version(&self, peer: NodeId, bytes: &[u8]) {
        if let Some(supported) = sender_versions(bytes) {
            self.note(peer, supported);
        }
    }

    /// Handles an unreadable message from the leader. If the envelope has a supported version, its
    /// contents use a version that was activated without this node, and the node halts.
    pub(super) fn halt_if_unsupported(&self, bytes: &[u8], why: &RecordError) {
        let carried = version_of(bytes).is_some_and(|v| v <= self.0.record_versions.max);
        if let (RecordError::Newer { found, .. }, true) = (why, carried) {
            self.halt(*found);
        }
    }

    fn to(&self, peer: NodeId) -> RecordVersion {
        let newest = self.peers().get(&peer).map(|supported| supported.max);
        let newest = newest.unwrap_or_default();
        newest.clamp(self.required(), self.0.record_versions.max)
    }

    fn note(&self, peer: NodeId, supported: VersionRange) {
        let mut peers = self.peers();
        if peers.get(&peer) == Some(&supported) {
            return;
        }
        if peers.len() >= PEERS_MAX {
            peers.clear();
        }
        peers.insert(peer, supported);
    }

    /// Call after a failure: an agent of another version may answer the next call.
    pub fn forget(&self, peer: NodeId) {
        self.peers().remove(&peer);
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, VersionRange>> {
        lock(&self.0.peers)
    }

    /// Halts the node because the next record has an unsupported version. None of it was applied.
    pub(super) fn halt(&self, needed: RecordVersion) -> RecordError {
        let why = unsupported_message(needed, self.0.record_versions);
        let mut halted = lock(&self.0.halted);
        if halted.is_none() {
            tracing::warn!(error = why, "node halted");
            *halted = Some(why);
        }
        RecordError::Newer {
            found: needed,
            record_versions: self.0.record_versions,
        }
    }

    /// Why the node halted, if it did.
    pub fn halted(&self) -> Option<String> {
        lock(&self.0.halted).clone()
    }

    /// Checks that this build can start on `store`, and notes whether its data is outdated.
    ///
    /// # Errors
    /// The cluster's active version is too new.
    pub fn check(&self, store: &dyn LogStore) -> io::Result<()> {
        let Some(active) = store.active()? else {
            return Ok(());
        };
        let supported = self.0.record_versions;
        if active > supported.max {
            let why = unsupported_message(active, supported);
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        let is_outdated = active < supported.min;
        self.0.is_outdated.store(is_outdated, Ordering::Release);
        Ok(())
    }
}

fn unsupported_message(needed: RecordVersion, record_versions: VersionRange) -> String {
    format!(
        "the cluster uses data format version {needed}, but this node's ha-agent supports {record_versions}: install an ha-agent that supports version {needed} on this node. No data of that version was applied, and the Raft log is intact"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_format::lease::Released;

    fn record_versions(min: u32, max: u32) -> VersionRange {
        VersionRange {
            min: RecordVersion(min),
            max: RecordVersion(max),
        }
    }

    fn node(i: u128) -> NodeId {
        NodeId::from_random(i)
    }

    #[test]
    fn a_peer_gets_the_oldest_version_at_first_and_after_a_failure() {
        let (old, new) = (
            Versions::of(record_versions(1, 1)),
            Versions::of(record_versions(1, 2)),
        );
        let (me, peer) = (node(1), node(2));
        let first = new.encode_for(peer, &Released).unwrap();
        assert_eq!(version_of(&first), Some(RecordVersion(1)));
        // The receiver learns the sender's versions from the first message.
        let other = Versions::of(record_versions(1, 3));
        other.decode_from::<Released>(me, &first).unwrap();
        let answer = other.encode_for(me, &Released).unwrap();
        assert_eq!(version_of(&answer), Some(RecordVersion(2)));
        new.decode_from::<Released>(peer, &answer).unwrap();
        let second = new.encode_for(peer, &Released).unwrap();
        assert_eq!(version_of(&second), Some(RecordVersion(2)));
        // The peer is downgraded and cannot decode the message.
        assert!(old.decode_from::<Released>(me, &second).is_err());
        assert_eq!(old.halted(), None, "the sender falls back on its next call");
        new.forget(peer);
        let third = new.encode_for(peer, &Released).unwrap();
        old.decode_from::<Released>(me, &third).unwrap();
        new.decode_from::<Released>(peer, &old.encode_for(me, &Released).unwrap())
            .unwrap();
        assert_eq!(
            version_of(&new.encode_for(peer, &Released).unwrap()),
            Some(RecordVersion(1))
        );
    }

    #[test]
    fn outdated_data_excludes_the_previous_release_until_it_is_rebased() {
        let store = crate::log_store::memory::MemoryStore::default();
        store.note_active(RecordVersion(5), Box::new(drop));
        let own = Versions::of(record_versions(6, 7));
        own.check(&store).unwrap();
        let exchange = |min, max| {
            let peer = Versions::of(record_versions(min, max));
            let heard = peer.encode_for(node(1), &Released).unwrap();
            let heard = own.decode_from::<Released>(node(2), &heard);
            let sent = own.encode_for(node(2), &Released).unwrap();
            let sent = peer.decode_from::<Released>(node(1), &sent);
            (heard.is_ok(), sent.is_ok())
        };
        own.applied(RecordVersion(5));
        assert_eq!(exchange(1, 5), (false, false));
        assert_eq!(exchange(1, 6), (false, false));
        assert_eq!(exchange(6, 7), (true, true));
        own.applied(RecordVersion(6));
        assert_eq!(exchange(1, 5), (false, false));
        assert_eq!(exchange(1, 6), (true, true));
    }

    #[test]
    fn an_entry_of_a_newer_version_halts_the_node_with_a_reason() {
        use ha_format::entry::{Entry, Payload};
        let (old, new) = (
            Versions::of(record_versions(1, 1)),
            Versions::of(record_versions(1, 2)),
        );
        let append = ha_format::peer::Append {
            vote: Default::default(),
            previous: None,
            committed: None,
            entries: vec![Entry {
                version: RecordVersion(2),
                id: Default::default(),
                payload: Payload::Blank,
            }],
        };
        let bytes = new.encode_for(node(1), &append).unwrap();
        let unread = old.decode_from::<ha_format::peer::Append>(node(2), &bytes);
        assert_eq!(old.halted(), None, "only the leader can halt a node");
        old.halt_if_unsupported(&bytes, &unread.unwrap_err());
        let why = old.halted().unwrap();
        assert!(
            why.contains("format version 2") && why.contains("supports version 1"),
            "{why}"
        );
    }
}
