//! Converts one node's Raft log without contacting the other nodes.
//!
//! Entries that the node knows to be committed become a snapshot. Each later entry becomes an
//! imported entry with the same term and index, because only the next leader can decide whether it
//! is committed or discarded. The vote is kept. To Raft, the upgrade is thus an ordinary restart.

use crate::TARGET;
use crate::decode::{Decode, corrupt, record};
use crate::records::{OldEntry, OldPayload};
use crate::replay::Replay;
use ha_format::entry::{Entry, Payload};
use ha_format::membership::MembershipRecord;
use ha_format::snapshot::Header;
use ha_format::vote::{LogId, Vote};
use ha_format::{ENTRY_MAX, encode};
use ha_node::log_store::{Batch, FlushCallback, LogStore, Meta, StoredSnapshot};
use std::io;
use std::sync::{Arc, mpsc};

/// Fills the empty store `new` from `old`. The result is durable on return.
pub fn convert(old: &dyn LogStore, new: &dyn LogStore) -> io::Result<()> {
    let (mut header, state): (Header, _) = match old.load_snapshot()? {
        Some(snapshot) => (record(&snapshot.header)?, record(&snapshot.data)?),
        None => Default::default(),
    };
    let mut entries = entries_after(old, header.last)?;
    let commit_mark = meta::<Option<LogId>>(old, Meta::Committed)?.flatten();
    let uncommitted = entries.split_off(committed_count(&entries, commit_mark));

    let mut replay = Replay::new(state);
    for entry in entries {
        header.last = Some(entry.id);
        if let Payload::Membership(membership) = import(&mut replay, entry)?.payload {
            header.membership = MembershipRecord {
                at: header.last,
                membership,
            };
        }
    }
    let mut metadata = Batch::default();
    if header.last.is_some() {
        let snapshot = StoredSnapshot {
            header: encode(TARGET, &header)?,
            data: encode(TARGET, &replay.state)?,
        };
        wait_until_durable(|done| {
            new.save_snapshot(snapshot, done);
            Ok(())
        })?;
        for key in [Meta::Purged, Meta::Committed] {
            metadata.meta.push((key, encode(TARGET, &header.last)?));
        }
    }
    for entry in uncommitted {
        let index = entry.id.index;
        let bytes = encode(TARGET, &import(&mut replay, entry)?)?;
        if bytes.len() > ENTRY_MAX {
            return Err(io::Error::other(format!(
                "uncommitted Raft log entry {index} is too large to convert. \
                 If the upgraded nodes have quorum, run `ha-agent rejoin` here. \
                 Otherwise run 0.1 until the cluster has a leader, stop it and upgrade again"
            )));
        }
        new.write(
            Batch {
                put: vec![(index, bytes)],
                ..Batch::default()
            },
            None,
        )?;
    }
    if let Some(vote) = meta::<Vote>(old, Meta::Vote)? {
        metadata.meta.push((Meta::Vote, encode(TARGET, &vote)?));
    }
    wait_until_durable(|done| new.write(metadata, Some(done)))
}

fn entries_after(old: &dyn LogStore, snapshot: Option<LogId>) -> io::Result<Vec<OldEntry>> {
    if meta::<LogId>(old, Meta::Purged)? > snapshot {
        return Err(corrupt("the snapshot file is missing or outdated"));
    }
    let first = snapshot.map_or(0, |id| id.index + 1);
    let mut entries = Vec::new();
    for (bytes, index) in old.read(first..u64::MAX)?.iter().zip(first..) {
        let entry: OldEntry = record(bytes)?;
        if entry.id.index != index {
            return Err(corrupt(format!("Raft log entry {index} is missing")));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Counts the entries that are certainly committed. The mark may name an entry that never reached
/// this disk, and then covers only entries of its own term. Entry 0 is the same on every node.
fn committed_count(entries: &[OldEntry], mark: Option<LogId>) -> usize {
    let is_committed = |id: LogId| {
        id.index == 0 || mark.is_some_and(|mark| id.term == mark.term && id.index <= mark.index)
    };
    let last = entries.iter().rposition(|entry| is_committed(entry.id));
    last.map_or(0, |position| position + 1)
}

fn import(replay: &mut Replay, entry: OldEntry) -> io::Result<Entry> {
    let payload = match entry.payload {
        OldPayload::Blank => Payload::Blank,
        OldPayload::Membership(membership) => Payload::Membership(membership),
        OldPayload::Command { at, by, command } => {
            Payload::Command(Arc::new(replay.apply(at, &by, *command)?))
        }
    };
    Ok(Entry {
        version: TARGET,
        id: entry.id,
        payload,
    })
}

fn meta<T: Decode>(store: &dyn LogStore, key: Meta) -> io::Result<Option<T>> {
    store.meta(key)?.map(|bytes| record(&bytes)).transpose()
}

fn wait_until_durable(write: impl FnOnce(FlushCallback) -> io::Result<()>) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    write(Box::new(move |result| drop(sender.send(result))))?;
    receiver.recv().map_err(io::Error::other)?
}
