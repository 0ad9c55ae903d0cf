//! Reads a Raft log without starting Raft, for startup checks and recovery.

use crate::log_store::{LogStore, Meta};
use crate::old_defaults;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::state::ClusterState;
use ha_format::decode;
use ha_format::entry::{Entry, Payload};
use ha_format::membership::Membership;
use ha_format::snapshot::Header;
use ha_format::vote::{LogId, Vote};
use std::collections::BTreeSet;
use std::io;

/// Entries per read.
const READ_BATCH: u64 = 256;

/// A log with its snapshot, applied to its end.
#[derive(Debug, Default)]
pub struct StoredState {
    /// The state after all entries, including a tail that may be uncommitted. It contains
    /// everything that this node acknowledged or knew to be committed.
    pub state: ClusterState,
    pub last: Option<LogId>,
    /// The highest term that this node has seen.
    pub term: u64,
    /// When the last command was proposed.
    pub last_at: Timestamp,
    /// The last entry known to be committed. May lag.
    pub committed: Option<LogId>,
    /// The latest membership in the log.
    pub membership: Membership,
}

impl StoredState {
    /// Reads the snapshot and applies the log.
    ///
    /// # Errors
    /// The data is unreadable, incomplete or of a newer version.
    pub fn read(store: &dyn LogStore) -> io::Result<StoredState> {
        let mut found = StoredState::default();
        if let Some(stored) = store.load_snapshot()? {
            let header: Header = decode(CURRENT, &stored.header)?;
            found.state = decode(CURRENT, &stored.data)?;
            (found.last, found.membership) = (header.last, header.membership.membership);
            found.last_at = found.state.clock;
        }
        let end = match store.last()? {
            Some(bytes) => decode::<Entry>(CURRENT, &bytes)?.id.index + 1,
            None => 0,
        };
        let mut next = found.last.map_or(0, |l| l.index + 1);
        while next < end {
            let until = end.min(next + READ_BATCH);
            let read = store.read(next..until)?;
            if read.len() as u64 != until - next {
                let what = format!("Raft log entries between {next} and {until} are missing");
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            for bytes in &read {
                found.apply(&decode(CURRENT, bytes)?);
            }
            next = until;
        }
        found.committed = match store.meta(Meta::Committed)? {
            Some(bytes) => decode(CURRENT, &bytes)?,
            None => None,
        };
        let vote: Option<Vote> = match store.meta(Meta::Vote)? {
            Some(bytes) => Some(decode(CURRENT, &bytes)?),
            None => None,
        };
        let terms = [found.last.map(|l| l.term), vote.map(|v| v.term)];
        found.term = terms.into_iter().flatten().max().unwrap_or_default();
        Ok(found)
    }

    fn apply(&mut self, entry: &Entry) {
        self.last = Some(entry.id);
        match &entry.payload {
            Payload::Blank => {}
            // A command that was rejected originally is rejected again.
            Payload::Command(stamped) => {
                drop(old_defaults::apply(&mut self.state, stamped));
                self.last_at = stamped.at;
            }
            Payload::Membership(membership) => self.membership = membership.clone(),
        }
    }

    /// The voters, including both halves of a joint membership.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.membership.voters.iter().flatten().copied().collect()
    }

    /// Describes where the log ends.
    pub fn end(&self) -> String {
        let committed = self.committed.map_or(0, |l| l.index);
        match self.last {
            None => "the Raft log is empty".to_owned(),
            Some(last) => format!(
                "the Raft log ends at index {} (term {}), time {}; it is known to be committed up to index {committed}",
                last.index, last.term, self.last_at
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_store::memory::MemoryStore;
    use crate::log_store::{Batch, StoredSnapshot};
    use ha_core::base::version::RecordVersion;
    use ha_core::model::Timing;
    use ha_core::state::command::{Command, StampedCommand};
    use ha_format::encode;
    use ha_format::membership::MembershipRecord;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::sync::mpsc;

    const V: RecordVersion = CURRENT.min;

    fn note(n: u64) -> StampedCommand {
        let (kind, text) = ("test".into(), format!("note {n}"));
        Command::Note { kind, text }.stamp(Timestamp(n), "alice")
    }

    fn log_id(index: u64) -> LogId {
        LogId { term: 3, index }
    }

    fn entry(index: u64, payload: Payload) -> (u64, Vec<u8>) {
        let (version, id) = (V, log_id(index));
        let entry = Entry {
            version,
            id,
            payload,
        };
        (index, encode(V, &entry).unwrap())
    }

    fn put(store: &MemoryStore, put: Vec<(u64, Vec<u8>)>) {
        let (done, waiting) = mpsc::channel();
        let callback = Box::new(move |r| drop(done.send(r)));
        let batch = Batch {
            put,
            ..Batch::default()
        };
        store.write(batch, Some(callback)).unwrap();
        waiting.recv().unwrap().unwrap();
    }

    /// The snapshot ends inside the remaining log, as after a purge that keeps some entries.
    #[test]
    fn snapshot_and_entries_are_read_fully_and_gaps_are_refused() {
        let store = MemoryStore::default();
        let empty = StoredState::read(&store).unwrap();
        assert_eq!(
            (empty.last, empty.end().as_str()),
            (None, "the Raft log is empty")
        );

        let mut state = ClusterState::default();
        let found = Command::Found {
            cluster_id: NodeId::from_random(9),
            timing: Timing::Lan,
            version: V,
        };
        let mut commands = vec![found.stamp(Timestamp(1), "")];
        commands.extend((2..=400).map(note));
        let voters = |n: u128| Membership {
            voters: vec![BTreeSet::from([NodeId::from_random(n)])],
            nodes: BTreeMap::new(),
        };
        let entries: Vec<_> = commands
            .iter()
            .zip(1..)
            .map(|(c, index)| entry(index, Payload::Command(Arc::new(c.clone()))))
            .collect();
        for c in &commands[..100] {
            state.apply(c).unwrap();
        }
        let header = Header {
            last: Some(log_id(100)),
            membership: MembershipRecord {
                at: None,
                membership: voters(1),
            },
        };
        let snapshot = StoredSnapshot {
            header: encode(V, &header).unwrap(),
            data: encode(V, &state).unwrap(),
        };
        let (done, waiting) = mpsc::channel();
        store.save_snapshot(snapshot, Box::new(move |r| drop(done.send(r))));
        waiting.recv().unwrap().unwrap();
        put(&store, entries[80..].to_vec());
        for c in &commands[100..] {
            state.apply(c).unwrap();
        }
        let read = StoredState::read(&store).unwrap();
        assert_eq!(read.state, state);
        assert_eq!(read.voters(), BTreeSet::from([NodeId::from_random(1)]));
        assert_eq!(read.last, Some(log_id(400)));
        assert_eq!(read.last_at, Timestamp(400));
        put(
            &store,
            vec![
                entry(401, Payload::Membership(voters(2))),
                entry(402, Payload::Blank),
            ],
        );
        let read = StoredState::read(&store).unwrap();
        assert_eq!(read.voters(), BTreeSet::from([NodeId::from_random(2)]));
        assert!(
            read.end()
                .starts_with("the Raft log ends at index 402 (term 3), time 1970"),
            "{}",
            read.end()
        );
        put(&store, vec![entry(404, Payload::Blank)]);
        let gap = StoredState::read(&store).unwrap_err();
        assert!(gap.to_string().contains("are missing"), "{gap}");
    }
}
