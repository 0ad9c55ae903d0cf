//! Searches a node's connection history, newest first, concurrently with the writer.
//!
//! A session is recorded when it ends. Long sessions also have interim records, which count only if
//! the agent stopped before the session did. Open sessions are not returned: the data plane has
//! them.

use crate::block::{Block, BlockReader, BlockSummary, block_of};
use crate::files;
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::model::Journal;
use ha_core::routing::journal::JournalEntry;
use std::collections::HashSet;
use std::fmt;
use std::fs;
use std::io;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

/// The interval between interim records. It must match the one in `ha-proxy`.
const INTERIM_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Shorter sessions have no interim records.
const INTERIM_MIN_DURATION: Duration = Duration::from_millis(50);
/// The most sessions remembered for deduplication. Beyond it, interim records are omitted.
const ENDS_MAX: usize = 1 << 20;

/// Search criteria. The default matches everything.
#[derive(Clone, Debug, Default)]
pub struct JournalFilter {
    /// Matches entries whose masked client address overlaps this network.
    pub clients: Option<Network>,
    /// `BACKEND/SERVER`, or `BACKEND/*` for all of a backend's servers.
    pub server: Option<String>,
    /// Matches sessions that were open at this time or later.
    pub since: Timestamp,
    /// Matches sessions that began at this time or earlier.
    pub until: Option<Timestamp>,
}

/// A pagination cursor. Positions are stable, except that an erasure shifts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryPosition {
    file: u64,
    entry: u32,
}

impl fmt::Display for EntryPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.file, self.entry)
    }
}

impl FromStr for EntryPosition {
    type Err = ();
    fn from_str(text: &str) -> Result<EntryPosition, ()> {
        let (file, entry) = text.split_once('.').ok_or(())?;
        Ok(EntryPosition {
            file: file.parse().map_err(|_| ())?,
            entry: entry.parse().map_err(|_| ())?,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalMatch {
    pub entry: JournalEntry,
    /// The client's address, or its network if addresses were masked.
    pub client: Network,
    /// When the session ended or, if the agent stopped first, when that agent last wrote.
    pub until: Timestamp,
    pub position: EntryPosition,
}

/// One page of matches, newest first.
#[derive(Clone, Debug, Default)]
pub struct Page {
    pub found: Vec<JournalMatch>,
    /// Whether there are older matches.
    pub more: bool,
}

/// Returns at most `limit` entries older than `after`. `agent_start` identifies the running agent.
///
/// # Errors
/// Fails if the directory or one of its files cannot be read.
pub fn search(
    dir: &Path,
    agent_start: Timestamp,
    wanted: &JournalFilter,
    after: Option<EntryPosition>,
    limit: usize,
) -> io::Result<Page> {
    let mut search = Search {
        wanted,
        agent_start,
        after,
        limit,
        ended: HashSet::new(),
        last_seen: (Timestamp(u64::MAX), Timestamp(0)),
        page: Page::default(),
    };
    // An older file matters only if its agent stopped with sessions still open.
    let earliest = Timestamp(
        wanted
            .since
            .0
            .saturating_sub(INTERIM_INTERVAL.as_millis() as u64),
    );
    for known in files::list(dir)?.into_iter().rev() {
        if known.newest < earliest || search.page.more {
            break;
        }
        match fs::read(files::path(dir, known.number)) {
            // The writer has just deleted the file.
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            bytes => search.file(known.number, &bytes?),
        }
    }
    Ok(search.page)
}

/// Counts the readable entries in a file. For fuzzing.
pub fn read_file(bytes: &[u8]) -> usize {
    let contents = BlockReader::of(bytes);
    contents.map(|(_, content)| read_content(content)).sum()
}

/// Counts the entries in a block's payload. For fuzzing, which could not get past the checksum.
pub fn read_content(bytes: &[u8]) -> usize {
    Block::read(bytes).map_or(0, |block| block.entries.len())
}

/// Encodes entries as a file. For fuzzing.
pub fn file_of(entries: &[JournalEntry]) -> Vec<u8> {
    let (mut bytes, at) = (Vec::new(), Timestamp(1_800_000_000_000));
    block_of(at, at, &Journal::default(), entries).write(&mut bytes);
    bytes
}

struct Search<'a> {
    wanted: &'a JournalFilter,
    agent_start: Timestamp,
    after: Option<EntryPosition>,
    limit: usize,
    /// Sessions whose latest record has been seen.
    ended: HashSet<(Timestamp, u64, Timestamp)>,
    /// The start time of the agent whose blocks are being read, and the time of its last block.
    last_seen: (Timestamp, Timestamp),
    page: Page,
}

impl Search<'_> {
    fn file(&mut self, file: u64, bytes: &[u8]) {
        let mut first = 0_u32;
        let contents = BlockReader::of(bytes).map(|(entries, content)| {
            let begins = first;
            first = first.saturating_add(entries);
            (begins, content)
        });
        let contents: Vec<(u32, &[u8])> = contents.collect();
        let clients = self.wanted.clients;
        let only_client = clients.filter(|c| *c == Network::of(c.address, u8::MAX));
        for (first, content) in contents.into_iter().rev() {
            // Few blocks have any one client, and decoding the others would take most of the time.
            let skipped = only_client.and_then(|c| BlockSummary::if_without(content, c.address));
            if let Some(block) = skipped {
                self.note_block(Timestamp(block.agent_start_ms), Timestamp(block.at_ms));
            } else if let Some(block) = Block::read(content) {
                self.block(file, first, &block);
            }
            if self.page.more {
                return;
            }
        }
    }

    fn note_block(&mut self, agent_start: Timestamp, at: Timestamp) {
        if self.last_seen.0 != agent_start {
            self.last_seen = (agent_start, at);
        }
    }

    fn block(&mut self, file: u64, first: u32, block: &Block) {
        self.note_block(block.agent_start, block.at);
        for (n, entry) in block.entries.iter().enumerate().rev() {
            let entry_place = EntryPosition {
                file,
                entry: first.saturating_add(n as u32),
            };
            let client = block.known_as(entry.client);
            let Some(until) = self.until(block.agent_start, client, entry) else {
                continue;
            };
            if self.after.is_some_and(|after| entry_place >= after) {
                continue;
            }
            if self.page.found.len() >= self.limit {
                self.page.more = true;
                return;
            }
            self.page.found.push(JournalMatch {
                entry: entry.clone(),
                client,
                until,
                position: entry_place,
            });
        }
    }

    /// When the session was last open. `None`: it does not match or was already returned.
    fn until(
        &mut self,
        agent_start: Timestamp,
        client: Network,
        entry: &JournalEntry,
    ) -> Option<Timestamp> {
        let wanted = self.wanted;
        let at_server = |wanted: &String| {
            let Some(server) = entry.server.as_deref() else {
                return false;
            };
            match wanted.strip_suffix('*') {
                Some(backend) => server.starts_with(backend),
                None => server == wanted,
            }
        };
        let is_match = wanted.clients.is_none_or(|c| c.overlaps(client))
            && wanted.server.as_ref().is_none_or(at_server)
            && wanted.until.is_none_or(|until| entry.began <= until);
        if !is_match {
            return None;
        }
        let session = (agent_start, entry.session, entry.began);
        let until = match entry.end {
            Some(end) => {
                if end.at.saturating_since(entry.began) >= INTERIM_MIN_DURATION
                    && self.ended.len() < ENDS_MAX
                {
                    self.ended.insert(session);
                }
                end.at
            }
            // The session is still open, or a later record of it was already seen.
            None if agent_start == self.agent_start || self.ended.len() >= ENDS_MAX => return None,
            None if !self.ended.insert(session) => return None,
            None => self.last_seen.1,
        };
        (until >= wanted.since).then_some(until)
    }
}
