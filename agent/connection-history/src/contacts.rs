//! Summarises a node's connection history by client, so that a list of all devices need not read
//! millions of entries.
//!
//! The summary exists only in memory, and follows the files: it reads what was appended, forgets
//! what expired, and starts again after an erasure.

use crate::block::{Block, BlockReader};
use crate::files::{self, JournalFile};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::JournalEntry;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// The most contacts. Further ones are a [`ContactGap`].
const CONTACTS_MAX: usize = 100_000;
/// An update begins no further file after this many bytes, so that a query never waits for the
/// whole history.
const STEP_BYTES: u64 = 1 << 20;

/// The last time at which a client began a session with one server, or ended one normally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// As `BACKEND/SERVER`. `None` if the client got no server.
    pub server: Option<Arc<str>>,
    pub at: Timestamp,
    /// The file with the entry. The contact expires with it.
    file: u64,
}

impl Contact {
    fn backend(&self) -> Option<&str> {
        let (backend, _) = self.server.as_deref()?.split_once('/')?;
        Some(backend)
    }
}

/// Why the summary lacks some of the history's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContactGap {
    /// They have only the client's network.
    Masked,
    TooManyClients,
    /// They need another [`Contacts::update`].
    Unread,
}

/// For each client and backend, the last two servers that the client used.
#[derive(Debug, Default)]
pub struct Contacts {
    clients: HashMap<IpAddr, Vec<Contact>>,
    count: usize,
    /// The newest file with each gap.
    gaps: BTreeMap<ContactGap, u64>,
    /// The time of each file's first block.
    starts: BTreeMap<u64, Timestamp>,
    oldest: Option<JournalFile>,
    /// A standby writes nothing, so this can be long before the oldest entry.
    deleted_until: Option<Timestamp>,
    /// The size that each file had when it was read.
    sizes: BTreeMap<u64, u64>,
    position: Position,
    is_behind: bool,
}

/// The end of the last block that was read.
#[derive(Debug, Default)]
struct Position {
    /// 0 before the first file.
    file: u64,
    offset: u64,
    /// The block's payload. If the file no longer has it there, the file was replaced.
    payload: Vec<u8>,
}

impl Contacts {
    /// Reads the next part of the files in `dir`, and returns whether that was the last one.
    ///
    /// # Errors
    /// Fails if the directory or one of its files cannot be read.
    pub fn update(&mut self, dir: &Path) -> io::Result<bool> {
        let files = files::list(dir)?;
        if !self.matches(dir, &files)? {
            *self = Contacts::default();
        }
        self.forget_before(files.first().map_or(0, |oldest| oldest.number));
        self.oldest = files.first().copied();
        self.deleted_until = self
            .oldest
            .and_then(|oldest| files::deleted_until(dir, oldest.number.checked_sub(1)?));
        let first = self.position.file;
        let mut begun = 0;
        self.is_behind = true;
        for known in files.iter().filter(|known| known.number >= first) {
            if begun >= STEP_BYTES {
                return Ok(false);
            }
            self.read(dir, known.number)?;
            if known.number > first {
                begun += known.size;
            }
        }
        self.is_behind = false;
        Ok(true)
    }

    /// All contacts, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (IpAddr, &[Contact])> {
        self.clients.iter().map(|(client, all)| (*client, &**all))
    }

    /// A reason why some client may have had a later contact than the summary says.
    pub fn gap(&self) -> Option<ContactGap> {
        let unread = self.is_behind.then_some(ContactGap::Unread);
        self.gaps.keys().next().copied().or(unread)
    }

    /// The time up to which deleted files may have had entries. `None` if no file is missing.
    pub fn complete_since(&self) -> Option<Timestamp> {
        // The writer numbers the files from 1.
        let oldest = self.oldest.filter(|oldest| oldest.number > 1)?;
        let first_entry = self.starts.values().next().unwrap_or(&oldest.newest);
        self.deleted_until.or(Some(*first_entry))
    }

    /// Whether the files still hold what was read from them, apart from those that have expired.
    fn matches(&self, dir: &Path, files: &[JournalFile]) -> io::Result<bool> {
        let Position {
            file,
            offset,
            payload,
        } = &self.position;
        // An erasure makes a file smaller.
        let mut earlier = files.iter().filter(|known| known.number < *file);
        if !earlier.all(|known| self.sizes.get(&known.number) == Some(&known.size)) {
            return Ok(false);
        }
        let start = offset - payload.len() as u64;
        let found = read_part(dir, *file, start, payload.len() as u64)?;
        Ok(found.as_ref() == Some(payload))
    }

    fn forget_before(&mut self, oldest: u64) {
        let has_expired = self.sizes.keys().next().is_some_and(|file| *file < oldest);
        if !has_expired {
            return;
        }
        self.sizes.retain(|file, _| *file >= oldest);
        self.gaps.retain(|_, file| *file >= oldest);
        self.starts.retain(|file, _| *file >= oldest);
        self.clients.retain(|_, contacts| {
            contacts.retain(|contact| contact.file >= oldest);
            !contacts.is_empty()
        });
        self.count = self.clients.values().map(Vec::len).sum();
    }

    /// Reads the new blocks of a file. A block that is still being written is read next time.
    fn read(&mut self, dir: &Path, file: u64) -> io::Result<()> {
        let is_resumed = file == self.position.file;
        let start = if is_resumed { self.position.offset } else { 0 };
        let Some(bytes) = read_part(dir, file, start, u64::MAX)? else {
            return Ok(());
        };
        self.sizes.insert(file, start + bytes.len() as u64);
        if !is_resumed {
            // Even a file without a valid block must not be begun again and again.
            self.position = Position {
                file,
                ..Position::default()
            };
        }
        let mut blocks = BlockReader::of(&bytes);
        while let Some((_, payload)) = blocks.next() {
            if let Some(block) = Block::read(payload) {
                self.add_block(file, &block);
            }
            self.position = Position {
                file,
                offset: start + blocks.offset() as u64,
                payload: payload.to_vec(),
            };
        }
        Ok(())
    }

    fn add_block(&mut self, file: u64, block: &Block) {
        self.starts.entry(file).or_insert(block.at);
        for entry in &block.entries {
            if block.known_as(entry.client) != Network::of(entry.client, u8::MAX) {
                self.gaps.insert(ContactGap::Masked, file);
                continue;
            }
            let contact = Contact {
                server: entry.server.clone(),
                at: last_contact(entry),
                file,
            };
            self.add(entry.client, contact);
        }
    }

    fn add(&mut self, client: IpAddr, new: Contact) {
        let known = self.clients.get_mut(&client);
        if let Some(old) = known.and_then(|known| replaced_by(known, &new)) {
            if old.at <= new.at {
                *old = new;
            }
        } else if self.count < CONTACTS_MAX {
            self.clients.entry(client).or_default().push(new);
            self.count += 1;
        } else {
            let file = self.gaps.entry(ContactGap::TooManyClients).or_default();
            *file = new.file.max(*file);
        }
    }
}

/// Only a normal end shows that the client was still there. A session that was cut or timed out may
/// have outlived its client, and so may one that was still open.
fn last_contact(entry: &JournalEntry) -> Timestamp {
    match entry.end {
        Some(end) if matches!(end.reason, CloseReason::Finished | CloseReason::Idle) => end.at,
        _ => entry.began,
    }
}

/// The contact with the same server, or else the older of two contacts in the same backend.
fn replaced_by<'a>(known: &'a mut [Contact], new: &Contact) -> Option<&'a mut Contact> {
    if let Some(same) = known.iter().position(|old| old.server == new.server) {
        return known.get_mut(same);
    }
    let mut rivals = known
        .iter_mut()
        .filter(|old| old.backend() == new.backend());
    let first = rivals.next()?;
    let second = rivals.next()?;
    Some(std::cmp::min_by_key(first, second, |old| old.at))
}

/// Reads at most `limit` bytes from `start`. `None`: the writer has deleted the file.
fn read_part(dir: &Path, number: u64, start: u64, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let mut file = match File::open(files::path(dir, number)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests;
