//! Writes the connection history, deleting the oldest files to stay within its limits at all times.
//!
//! Each file covers 1/[`PARTS`] of the size limit and of the retention, and is deleted whole once
//! its newest entry has expired. Writes are synced after a second. A full disk fails the write, and
//! the next write tries again.

use crate::block::{Block, BlockReader, block_of};
use crate::files::{self, JournalFile};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::model;
use ha_core::routing::journal::JournalEntry;
use ha_os::fs::{AtomicFile, FileMode, free_space};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The number of files into which the size limit and the retention are divided.
const PARTS: u32 = 32;
/// Free disk space, in bytes, that is left for the Raft log.
pub const RESERVE: u64 = 64 << 20;
/// Entries per write: few enough for the smallest size limit.
const BATCH_MAX: usize = 256;
const SYNC_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn below_reserve(reserve: u64) -> io::Error {
    let why = format!("less than {} MB of disk space is free", reserve / 1_000_000);
    io::Error::new(io::ErrorKind::StorageFull, why)
}

/// A node's connection history. There must be only one writer.
#[derive(Debug)]
pub struct Journal {
    dir: PathBuf,
    /// This agent's start time. Sessions from earlier runs are over, even without an end record.
    agent_start: Timestamp,
    settings: model::Journal,
    reserve: u64,
    /// Whether files may be deleted for their age.
    trusts_clock: bool,
    /// Oldest first. The open file, if any, is the last one.
    known: Vec<JournalFile>,
    open: Option<OpenFile>,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    since: Timestamp,
    /// The time of the oldest write that is not synced.
    unsynced: Option<Timestamp>,
}

impl Journal {
    /// Opens the history in `dir`. No file is created until the first write.
    pub fn open(
        dir: &Path,
        agent_start: Timestamp,
        settings: model::Journal,
        reserve: u64,
    ) -> io::Result<Journal> {
        files::remove_unfinished(dir)?;
        Ok(Journal {
            dir: dir.to_owned(),
            agent_start,
            settings,
            reserve,
            trusts_clock: true,
            known: files::list(dir)?,
            open: None,
        })
    }

    /// Applies new settings.
    pub fn set(&mut self, settings: model::Journal) {
        self.settings = settings;
    }

    /// Appends entries.
    ///
    /// # Errors
    /// Fails on an I/O error, or if free space is below the reserve. The batch is then not written.
    pub fn write(&mut self, entries: &[JournalEntry], now: Timestamp) -> io::Result<()> {
        if self.settings.is_enabled() {
            let mut some = entries.chunks(BATCH_MAX);
            some.try_for_each(|some| self.write_batch(some, now))?;
        }
        Ok(())
    }

    fn write_batch(&mut self, entries: &[JournalEntry], now: Timestamp) -> io::Result<()> {
        let mut bytes = Vec::new();
        block_of(self.agent_start, now, &self.settings, entries).write(&mut bytes);
        let more = bytes.len() as u64;
        self.make_room(more, now)?;
        if self.open.is_none() {
            fs::create_dir_all(&self.dir)?;
        }
        if free_space(&self.dir)? < self.reserve {
            return Err(below_reserve(self.reserve));
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let open = match self.reopen_newest(more, now) {
                    Some(open) => open,
                    None => begin(&self.dir, &mut self.known, now)?,
                };
                self.open.insert(open)
            }
        };
        // The open file is always listed.
        let Some(known) = self.known.last_mut() else {
            return Err(io::Error::other(
                "the connection history lost track of its newest file",
            ));
        };
        if let Err(error) = open.file.write_all(&bytes) {
            // Readers skip a partial block, so this only saves space and may fail.
            // Windows cannot truncate through a handle that only appends.
            let path = files::path(&self.dir, known.number);
            let _ = File::options()
                .write(true)
                .open(path)
                .and_then(|file| file.set_len(known.size));
            self.open = None;
            return Err(error);
        }
        known.size += bytes.len() as u64;
        known.newest = now;
        open.unsynced.get_or_insert(now);
        Ok(())
    }

    /// Sets whether files are deleted for their age. The size limit always applies.
    pub const fn trust_clock(&mut self, is_trusted: bool) {
        self.trusts_clock = is_trusted;
    }

    /// Enforces the retention and size limits, and syncs. Call it periodically.
    pub fn maintain(&mut self, now: Timestamp) -> io::Result<()> {
        self.make_room(0, now)?;
        let since = self.open.as_ref().and_then(|o| o.unsynced);
        if since.is_some_and(|since| now.saturating_since(since) >= SYNC_EVERY) {
            self.sync()?;
        }
        Ok(())
    }

    /// Reopens the newest file if it is neither full nor old, so that restarts do not add files.
    fn reopen_newest(&self, more: u64, now: Timestamp) -> Option<OpenFile> {
        let newest = self.known.last()?;
        if newest.size + more > self.settings.size / u64::from(PARTS) {
            return None;
        }
        let path = files::path(&self.dir, newest.number);
        let bytes = fs::read(&path).ok()?;
        let since =
            BlockReader::of(&bytes).find_map(|(_, content)| Some(Block::read(content)?.at))?;
        let young = now.saturating_since(since) < self.settings.keep / PARTS;
        let file = File::options().append(true).open(path).ok()?;
        young.then_some(OpenFile {
            file,
            since,
            unsynced: None,
        })
    }

    /// Syncs pending writes to disk.
    pub fn sync(&mut self) -> io::Result<()> {
        if let Some(open) = &mut self.open
            && open.unsynced.take().is_some()
        {
            open.file.sync_data()?;
        }
        Ok(())
    }

    /// Closes the open file if it is full or old, and deletes the oldest files until `more` bytes
    /// fit.
    fn make_room(&mut self, more: u64, now: Timestamp) -> io::Result<()> {
        let (size, keep) = (self.settings.size, self.settings.keep);
        let full = self
            .known
            .last()
            .is_some_and(|k| k.size + more > size / u64::from(PARTS));
        let is_old = |open: &OpenFile| now.saturating_since(open.since) >= keep / PARTS;
        if full || self.open.as_ref().is_some_and(is_old) {
            self.sync()?;
            self.open = None;
        }
        let mut all: u64 = self.known.iter().map(|k| k.size).sum();
        let may_expire = self.trusts_clock || keep.is_zero();
        let too_old = |k: &JournalFile| may_expire && now.saturating_since(k.newest) >= keep;
        let mut gone = 0;
        for known in &self.known {
            if !too_old(known) && all + more <= size {
                break;
            }
            match ha_os::fs::remove_file(&files::path(&self.dir, known.number)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            }
            all -= known.size;
            gone += 1;
        }
        if let Some(last) = self.known.drain(..gone).next_back() {
            // Without the note, readers only claim less.
            files::note_deleted(&self.dir, last).ok();
        }
        if self.known.is_empty() {
            self.open = None;
        }
        Ok(())
    }

    /// Deletes the entries of `clients`, including masked entries whose network overlaps them, and
    /// returns their number. `pause` is called between files.
    ///
    /// # Errors
    /// Fails on an I/O error. The erasure must then be repeated.
    pub fn erase(
        &mut self,
        clients: Network,
        mut pause: impl FnMut(&mut Journal),
    ) -> io::Result<u64> {
        let mut erased = 0;
        let numbers: Vec<u64> = self.known.iter().map(|k| k.number).collect();
        for number in numbers {
            self.sync()?;
            self.open = None;
            // The file may have been deleted meanwhile.
            if let Some(place) = self.known.iter().position(|k| k.number == number) {
                let known = self.known[place];
                if let Some((size, entries)) = rewrite(&self.dir, known, clients)? {
                    self.known[place].size = size;
                    erased += entries;
                }
            }
            pause(self);
        }
        Ok(erased)
    }
}

/// Creates the next file.
fn begin(dir: &Path, known: &mut Vec<JournalFile>, now: Timestamp) -> io::Result<OpenFile> {
    let number = known.last().map_or(1, |k| k.number + 1);
    let path = files::path(dir, number);
    let file = File::options().append(true).create_new(true).open(path)?;
    known.push(JournalFile {
        number,
        size: 0,
        newest: now,
    });
    Ok(OpenFile {
        file,
        since: now,
        unsynced: None,
    })
}

/// Rewrites a file without `clients`. Returns its new size and the number of entries erased, if
/// any.
fn rewrite(dir: &Path, known: JournalFile, clients: Network) -> io::Result<Option<(u64, u64)>> {
    let path = files::path(dir, known.number);
    let bytes = match fs::read(&path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    let (mut left, mut erased) = (Vec::with_capacity(bytes.len()), 0);
    for (_, content) in BlockReader::of(&bytes) {
        let Some(block) = Block::read(content) else {
            continue;
        };
        let stays = |e: &JournalEntry| !block.known_as(e.client).overlaps(clients);
        let entries: Vec<_> = block.entries.iter().filter(|e| stays(e)).cloned().collect();
        erased += (block.entries.len() - entries.len()) as u64;
        Block { entries, ..block }.write(&mut left);
    }
    if erased == 0 {
        return Ok(None);
    }
    let new = path.with_extension(files::UNFINISHED);
    let mut file = AtomicFile::create(&path, &new, FileMode::Default)?;
    file.write_all(&left)?;
    // Keep the file's age, so that it expires on time.
    file.file().set_modified(files::modified(known.newest))?;
    file.commit()?;
    Ok(Some((left.len() as u64, erased)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::search::{EntryPosition, JournalFilter, JournalMatch, search};
    use ha_core::base::expiry_clock::{ExpiryClock, STEP_CONFIRMED_AFTER};
    use ha_core::base::time::Instant;
    use ha_core::model::Protocol;
    use ha_core::routing::close::CloseReason;
    use ha_core::routing::journal::SessionEnd;

    const DAY: Duration = Duration::from_secs(86_400);
    /// In the past, so that real modification times are later than every entry.
    const NOW: Timestamp = Timestamp(1_600_000_000_000);

    fn entry(n: u64, at: Timestamp) -> JournalEntry {
        JournalEntry {
            session: n,
            protocol: Protocol::Tcp,
            client: [10, 0, (n >> 8) as u8, n as u8].into(),
            port: 5022,
            frontend: "f".into(),
            server: Some(format!("b/s{}", n % 3).into()),
            began: at,
            end: Some(SessionEnd {
                at: at + Duration::from_secs(2),
                reason: CloseReason::Finished,
            }),
            bytes_in: 10,
            bytes_out: n,
        }
    }

    fn open(dir: &Path, agent_start: Timestamp, settings: model::Journal) -> Journal {
        Journal::open(dir, agent_start, settings, 0).unwrap()
    }

    fn size_of(dir: &Path) -> u64 {
        files::list(dir).unwrap().iter().map(|k| k.size).sum()
    }

    fn all(dir: &Path, wanted: &JournalFilter) -> Vec<JournalMatch> {
        let (mut after, mut all): (Option<EntryPosition>, Vec<JournalMatch>) = (None, Vec::new());
        loop {
            let page = search(dir, Timestamp(9), wanted, after, 3000).unwrap();
            after = page.found.last().map(|f| f.position);
            all.extend(page.found);
            if !page.more {
                return all;
            }
        }
    }

    fn sessions(found: &[JournalMatch]) -> Vec<u64> {
        found.iter().map(|f| f.entry.session).collect()
    }

    #[test]
    fn a_flood_stays_within_the_size_limit_and_keeps_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let settings = model::Journal {
            size: 1 << 20,
            ..model::Journal::default()
        };
        let mut journal = open(dir.path(), Timestamp(1), settings);
        let mut max_size = 0;
        for lot in 0..100_u64 {
            let entries: Vec<_> = (lot * 1000..(lot + 1) * 1000)
                .map(|n| entry(n, NOW))
                .collect();
            journal.write(&entries, NOW).unwrap();
            max_size = max_size.max(size_of(dir.path()));
        }
        assert!(max_size <= settings.size, "{max_size}");
        assert!(max_size > settings.size * 8 / 10, "{max_size}");
        let found = sessions(&all(dir.path(), &JournalFilter::default()));
        assert!(found.len() > 10_000, "{}", found.len());
        let newest: Vec<u64> = (0..100_000).rev().take(found.len()).collect();
        assert_eq!(found, newest);
    }

    #[test]
    fn entries_expire_without_new_writes() {
        let dir = tempfile::tempdir().unwrap();
        let settings = model::Journal::default();
        let mut journal = open(dir.path(), Timestamp(1), settings);
        for day in 0..90 {
            let at = NOW + DAY * day;
            journal.write(&[entry(day.into(), at)], at).unwrap();
            let files = files::list(dir.path()).unwrap();
            assert!(files.len() <= 33, "{}", files.len());
        }
        let found = sessions(&all(dir.path(), &JournalFilter::default()));
        assert_eq!(found, (60..90).rev().collect::<Vec<u64>>());
        journal.maintain(NOW + DAY * 109).unwrap();
        assert_eq!(all(dir.path(), &JournalFilter::default()).len(), 10);
        journal.set(model::Journal {
            keep: Duration::ZERO,
            ..settings
        });
        journal.write(&[entry(1, NOW)], NOW + DAY * 109).unwrap();
        journal.maintain(NOW + DAY * 109).unwrap();
        assert_eq!(files::list(dir.path()).unwrap(), []);
    }

    #[test]
    fn only_a_lasting_clock_step_expires_entries() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        journal.write(&[entry(1, NOW)], NOW).unwrap();
        let (clock, lasting) = (ExpiryClock::default(), STEP_CONFIRMED_AFTER.as_secs());
        for (second, days_ahead, kept) in [
            (0, 0, 1),
            (1, 55, 1),
            (13, 0, 1),
            (20, 55, 1),
            (19 + lasting, 55, 1),
            (20 + lasting, 55, 0),
        ] {
            let passed = Duration::from_secs(second);
            let wall = NOW + passed + DAY * days_ahead;
            let now = clock.read(Instant::from(DAY + passed), wall);
            journal.maintain(now).unwrap();
            let found = all(dir.path(), &JournalFilter::default());
            assert_eq!(found.len(), kept, "after {second} s");
        }
    }

    #[test]
    fn entries_expire_only_while_the_clock_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        journal.write(&[entry(1, NOW)], NOW).unwrap();
        for (is_trusted, kept) in [(false, 1), (true, 0)] {
            journal.trust_clock(is_trusted);
            journal.maintain(NOW + DAY * 55).unwrap();
            assert_eq!(all(dir.path(), &JournalFilter::default()).len(), kept);
        }
    }

    #[test]
    fn restarts_reuse_the_file_and_keep_interrupted_sessions() {
        let dir = tempfile::tempdir().unwrap();
        for agent_start in 1..=50 {
            let at = NOW + Duration::from_secs(60 * agent_start);
            let mut journal = open(dir.path(), at, model::Journal::default());
            let lasts = JournalEntry {
                end: None,
                ..entry(1000 + agent_start, at)
            };
            // A second interim record, with more bytes transferred.
            let later = JournalEntry {
                bytes_out: 7,
                ..lasts.clone()
            };
            let over = entry(agent_start, at);
            journal.write(&[lasts, over], at).unwrap();
            journal
                .write(&[later], at + Duration::from_secs(5))
                .unwrap();
        }
        assert_eq!(files::list(dir.path()).unwrap().len(), 1);
        let page = search(
            dir.path(),
            NOW + Duration::from_secs(3000),
            &JournalFilter::default(),
            None,
            1000,
        );
        let found = page.unwrap().found;
        // The session of the last run may still be open.
        assert_eq!(found.len(), 99);
        let cut = found.iter().find(|f| f.entry.session == 1001).unwrap();
        let seen = NOW + Duration::from_secs(65);
        assert_eq!(
            (cut.entry.end, cut.until, cut.entry.bytes_out),
            (None, seen, 7)
        );
    }

    #[test]
    fn a_finished_session_is_returned_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        let over = entry(7, NOW);
        let lasts = JournalEntry {
            end: None,
            ..over.clone()
        };
        journal.write(&[lasts], NOW).unwrap();
        journal.write(&[over], NOW).unwrap();
        assert_eq!(all(dir.path(), &JournalFilter::default()).len(), 1);
    }

    #[test]
    fn search_filters_by_client_server_and_time() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        for n in 0..1000 {
            let at = NOW + Duration::from_secs(n);
            journal.write(&[entry(n, at)], at).unwrap();
        }
        let found = |clients: &str, server: &str, since: u64| {
            let wanted = JournalFilter {
                clients: (!clients.is_empty()).then(|| clients.parse().unwrap()),
                server: (!server.is_empty()).then(|| server.to_owned()),
                since: NOW + Duration::from_secs(since),
                until: None,
            };
            sessions(&all(dir.path(), &wanted))
        };
        assert_eq!(found("10.0.1.5", "", 0), [261]);
        assert_eq!(found("10.0.1.0/24", "", 0).len(), 256);
        assert_eq!(found("10.0.0.0/30", "b/s0", 0), [3, 0]);
        assert_eq!(found("", "b/*", 0).len(), 1000);
        assert_eq!(found("", "c/*", 0), []);
        assert_eq!(
            found("", "", 990).len(),
            12,
            "includes sessions still open then"
        );
        let early = JournalFilter {
            until: Some(NOW + Duration::from_secs(2)),
            ..JournalFilter::default()
        };
        assert_eq!(sessions(&all(dir.path(), &early)), [2, 1, 0]);
    }

    #[test]
    fn erasure_removes_only_the_given_client() {
        let dir = tempfile::tempdir().unwrap();
        let masked = model::Journal {
            mask_v4: 24,
            ..model::Journal::default()
        };
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        for day in 0..5 {
            let at = NOW + DAY * day;
            let entries: Vec<_> = (0..600).map(|n| entry(n, at)).collect();
            journal.write(&entries, at).unwrap();
        }
        journal.set(masked);
        let at = NOW + DAY * 5;
        journal
            .write(&(0..600).map(|n| entry(n, at)).collect::<Vec<_>>(), at)
            .unwrap();
        let clients: Network = "10.0.1.5".parse().unwrap();
        let before = files::list(dir.path()).unwrap();
        let mut pauses = 0;
        let erased = journal.erase(clients, |journal| {
            // Sessions keep ending during the erasure.
            let at = NOW + DAY * 5 + Duration::from_secs(1);
            journal.write(&[entry(2, at)], at).unwrap();
            pauses += 1;
        });
        // The last day's entries are masked, so the whole network is erased.
        assert_eq!((erased.unwrap(), pauses), (5 + 256, before.len()));
        let wanted = JournalFilter {
            clients: Some(clients),
            ..JournalFilter::default()
        };
        assert_eq!(all(dir.path(), &wanted), []);
        let left = all(dir.path(), &JournalFilter::default());
        assert_eq!(left.len(), 5 * 599 + 344 + pauses);
        let ages = files::list(dir.path())
            .unwrap()
            .into_iter()
            .map(|k| k.newest);
        let wanted: Vec<_> = (0..5).map(|day| NOW + DAY * day).collect();
        assert_eq!(
            ages.take(5).collect::<Vec<_>>(),
            wanted,
            "files keep their age"
        );
    }

    #[test]
    fn damage_and_foreign_files_are_survived() {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = open(dir.path(), Timestamp(1), model::Journal::default());
        let lot = |from: u64| {
            (from..from + 256)
                .map(|n| entry(n, NOW))
                .collect::<Vec<_>>()
        };
        journal.write(&lot(0), NOW).unwrap();
        let path = files::path(dir.path(), 1);
        let whole = fs::read(&path).unwrap();
        fs::write(dir.path().join("notes.txt"), "somebody's").unwrap();
        fs::create_dir(files::path(dir.path(), 7)).unwrap();
        fs::write(files::path(dir.path(), 8), b"hjb1 and then nothing of ours").unwrap();
        // Half of it is lost, and the next life goes on behind it.
        fs::write(&path, &whole[..whole.len() / 2]).unwrap();
        let mut journal = open(dir.path(), Timestamp(2), model::Journal::default());
        journal.write(&lot(1000), NOW).unwrap();
        let found = sessions(&all(dir.path(), &JournalFilter::default()));
        assert!((1000..1256).all(|n| found.contains(&n)), "{}", found.len());
    }

    #[test]
    fn a_full_disk_fails_without_a_partial_write() {
        let dir = tempfile::tempdir().unwrap();
        let settings = model::Journal::default();
        let mut journal = Journal::open(dir.path(), Timestamp(1), settings, u64::MAX).unwrap();
        let refused = journal.write(&[entry(1, NOW)], NOW).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        assert_eq!(size_of(dir.path()), 0);
        journal.reserve = 0;
        journal.write(&[entry(1, NOW)], NOW).unwrap();
        assert_eq!(all(dir.path(), &JournalFilter::default()).len(), 1);
    }
}
