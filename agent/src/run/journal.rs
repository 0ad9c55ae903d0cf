//! The threads that write the connection history and the session log, and summarise the history.
//!
//! ```text
//!   proxy --JournalEntry--> ha-journal ----> data_dir/journal (also applies erasures)
//!   proxy --LogLine-------> ha-log-lines --> the target of `log`
//!   data_dir/journal -----> ha-contacts ---> each client's last contacts, in memory
//! ```
//!
//! All run at low priority and independently, and nothing waits for them.

use ha_api::Consensus;
use ha_api::journal::{LocalJournal, SessionOutput};
use ha_config::LogConfig;
use ha_connection_history::{Journal, RESERVE, SessionLog};
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::state::{Erasure, Facts};
use ha_os::clock::{is_expiry_confirmed, local_offset};
use ha_os::fs::free_space;
use ha_os::process::lower_thread_priority;
use ha_os::{boot_now, expiry_now};
use ha_proxy::{OutboxReader, SessionFeeds};
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Wake-up interval when idle.
const EVERY: Duration = Duration::from_secs(1);
/// Delay after a disk error.
const AGAIN: Duration = Duration::from_secs(1);
/// Without a successful write, an error is reported for at least this long.
const ERROR_LASTS: Duration = Duration::from_secs(10);
/// Delay before an erasure, so that queued entries of those clients are included.
const SETTLES: Duration = Duration::from_secs(1);
/// How often the summary by client catches up with the history.
const SUMMARISE_EVERY: Duration = Duration::from_secs(10);
/// The pause between the parts of a long catch-up, in which a query gets the lock.
const SUMMARISE_PAUSE: Duration = Duration::from_millis(10);
/// How long shutdown waits for both writers.
const END_WITHIN: Duration = Duration::from_secs(1);
/// The file in the history's directory that records the last completed erasure.
const ERASED: &str = "erased";

/// The two writer threads.
pub(super) struct Writers {
    ending: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Starts the threads. `node` is the host name in log lines.
    pub(super) fn start(
        feed: SessionFeeds,
        node: &str,
        log: &LogConfig,
        local: &Arc<LocalJournal>,
        consensus: Consensus,
    ) -> io::Result<Writers> {
        let ending = Arc::<AtomicBool>::default();
        let program = (log.tag.as_str(), std::process::id());
        let log = SessionLog::new(log.target.clone(), node, program, local_offset);
        let lines = SessionLogWriter {
            feed: feed.log,
            log,
            local: local.clone(),
        };
        let keeper = JournalWriter {
            journal: None,
            failed: None,
            erases: None,
            local: local.clone(),
        };
        let (ends, feed) = (ending.clone(), feed.journal);
        let journal = move || keeper.run(feed, &consensus, &ends);
        let ends = ending.clone();
        let threads = vec![
            Builder::new()
                .name("ha-journal".to_owned())
                .spawn(journal)?,
            Builder::new()
                .name("ha-log-lines".to_owned())
                .spawn(move || lines.run(&ends))?,
        ];
        // It only reads, so a shutdown does not wait for it.
        let summarised = Arc::downgrade(local);
        Builder::new()
            .name("ha-contacts".to_owned())
            .spawn(move || summarise(&summarised))?;
        Ok(Writers { ending, threads })
    }

    /// Flushes the queues, and abandons a thread that takes too long.
    pub(super) async fn end(self) {
        self.ending.store(true, SeqCst);
        self.threads.iter().for_each(|t| t.thread().unpark());
        let ended = async {
            while !self.threads.iter().all(JoinHandle::is_finished) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(END_WITHIN, ended).await.ok();
    }
}

/// Keeps the summary current, so that a query has little left to read, and so that erased and
/// expired clients leave the memory even if nobody asks.
fn summarise(local: &Weak<LocalJournal>) {
    lower_thread_priority();
    while let Some(updated) = local
        .upgrade()
        .map(|local| local.update_contacts(expiry_now()))
    {
        // A query reports the error to its user.
        let is_behind = updated.is_ok_and(|is_current| !is_current);
        std::thread::sleep(if is_behind {
            SUMMARISE_PAUSE
        } else {
            SUMMARISE_EVERY
        });
    }
}

/// Writes the lines of the session log.
struct SessionLogWriter {
    feed: OutboxReader<LogLine>,
    log: SessionLog,
    local: Arc<LocalJournal>,
}

impl SessionLogWriter {
    fn run(mut self, ending: &AtomicBool) {
        lower_thread_priority();
        loop {
            // Read the flag before draining, so that nothing queued before the stop is lost.
            let last = ending.load(SeqCst);
            let (log, local) = (&mut self.log, &self.local);
            self.feed.take(|lines| {
                let lost = log.write(lines, expiry_now());
                local.note(SessionOutput::Log, lost, log.failure());
            });
            if last {
                return;
            }
            self.feed.wait(EVERY * 10);
        }
    }
}

/// Writes the connection history and erases clients from it.
struct JournalWriter {
    /// `None` until it has been opened.
    journal: Option<Journal>,
    failed: Option<Instant>,
    /// Since when an erasure has been pending.
    erases: Option<Timestamp>,
    local: Arc<LocalJournal>,
}

impl JournalWriter {
    fn run(
        mut self,
        mut feed: OutboxReader<JournalEntry>,
        consensus: &Consensus,
        ending: &AtomicBool,
    ) {
        lower_thread_priority();
        let (cluster, erased) = read_erased(&self.local.dir);
        let mut is_known = false;
        loop {
            let last = ending.load(SeqCst);
            let facts = consensus.facts();
            if !is_known && facts.cluster_id != NodeId::default() {
                is_known = true;
                // Erasure numbers start again in another cluster.
                self.local.set_erased(if cluster == Some(facts.cluster_id) {
                    erased
                } else {
                    0
                });
            }
            let now = expiry_now();
            feed.take(|entries| self.write(&facts, entries, now));
            let tidied = self.with_journal(&facts, |journal| journal.maintain(now));
            self.note(0, tidied);
            if is_known {
                self.erase(&facts, &mut feed, now);
            }
            if last {
                let synced = self.with_journal(&facts, Journal::sync);
                return self.note(0, synced);
            }
            feed.wait(EVERY);
        }
    }

    fn write(&mut self, facts: &Facts, entries: &[JournalEntry], now: Timestamp) {
        if self
            .failed
            .is_some_and(|at| boot_now().saturating_since(at) < AGAIN)
        {
            let lost = entries.len() as u64;
            return self.local.note_lost(SessionOutput::Journal, lost);
        }
        let written = self.with_journal(facts, |journal| journal.write(entries, now));
        self.note(entries.len() as u64, written);
    }

    fn with_journal(
        &mut self,
        facts: &Facts,
        act: impl FnOnce(&mut Journal) -> io::Result<()>,
    ) -> io::Result<()> {
        let settings = facts.config.journal;
        let journal = match &mut self.journal {
            Some(journal) => journal,
            None => {
                let (dir, life) = (&self.local.dir, self.local.life);
                self.journal
                    .insert(Journal::open(dir, life, settings, RESERVE)?)
            }
        };
        journal.set(settings);
        journal.trust_clock(is_expiry_confirmed());
        act(journal)
    }

    /// Records the result of a write. `at_stake` entries are lost if it failed.
    fn note(&mut self, at_stake: u64, done: io::Result<()>) {
        match done {
            Ok(()) => {
                // Housekeeping also succeeds on a full disk, so it does not prove a recovery.
                let has_recovered = at_stake > 0 || self.is_error_outdated();
                if has_recovered && self.failed.take().is_some() {
                    self.local.note(SessionOutput::Journal, 0, None);
                }
            }
            Err(error) => {
                self.failed = Some(boot_now());
                let why = format!("{}: {error}", self.local.dir.display());
                self.local.note(SessionOutput::Journal, at_stake, Some(why));
            }
        }
    }

    /// A node that has handed over the VIP has nothing to write, but its warning must end too.
    fn is_error_outdated(&self) -> bool {
        let is_old = |at| boot_now().saturating_since(at) >= ERROR_LASTS;
        self.failed.is_some_and(is_old)
            && !free_space(&self.local.dir).is_ok_and(|free| free < RESERVE)
    }

    /// Applies pending erasures. New sessions are still written in the meantime.
    fn erase(&mut self, facts: &Facts, feed: &mut OutboxReader<JournalEntry>, now: Timestamp) {
        let done = self.local.erased();
        let due: Vec<Erasure> = facts
            .erasures
            .open
            .iter()
            .copied()
            .filter(|e| e.number > done)
            .collect();
        if due.is_empty() {
            self.erases = None;
            if done < facts.erasures.last {
                self.has_erased(facts, facts.erasures.last);
            }
            return;
        }
        if now.saturating_since(*self.erases.get_or_insert(now)) < SETTLES {
            return;
        }
        for Erasure {
            number, clients, ..
        } in due
        {
            let local = self.local.clone();
            let mut lost = 0;
            let erased = self.with_journal(facts, |journal| {
                let entries = journal.erase(clients, |journal| {
                    feed.take(|entries| {
                        if journal.write(entries, expiry_now()).is_err() {
                            lost += entries.len() as u64;
                        }
                    });
                })?;
                tracing::info!(
                    number,
                    entries,
                    "clients erased from the connection history"
                );
                Ok(())
            });
            local.note_lost(SessionOutput::Journal, lost);
            let is_done = erased.is_ok();
            self.note(0, erased);
            // Retry later, without reporting the erasure as complete.
            if !is_done {
                return;
            }
            self.has_erased(facts, number);
        }
    }

    /// Records a completed erasure. If that fails, it is harmlessly repeated after a restart.
    fn has_erased(&self, facts: &Facts, up_to: u64) {
        let noted = std::fs::create_dir_all(&self.local.dir).and_then(|()| {
            let text = format!("{} {up_to}\n", facts.cluster_id);
            std::fs::write(self.local.dir.join(ERASED), text)
        });
        if let Err(error) = noted {
            tracing::debug!(%error, "erasure progress not saved");
        }
        self.local.set_erased(up_to);
    }
}

/// Reads the cluster ID and number of the last completed erasure.
fn read_erased(dir: &Path) -> (Option<NodeId>, u64) {
    let text = std::fs::read_to_string(dir.join(ERASED)).unwrap_or_default();
    let mut words = text.split_whitespace();
    let cluster = words.next().and_then(|id| id.parse().ok());
    let number = words.next().and_then(|n| n.parse().ok());
    (cluster, number.unwrap_or_default())
}
