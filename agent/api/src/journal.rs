//! Searches the connection history and erases clients from it. A query is recorded in the event log
//! before it is answered.

mod contacts;

pub(crate) use contacts::ClusterContacts;

use crate::context::{Context, Destination};
use crate::error::RequestError;
use crate::validate::network;
use crate::work_queue::WorkQueue;
use ha_connection_history::{
    Contact, ContactGap, Contacts, EntryPosition, JournalFilter, JournalMatch, search,
};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::Controller;
use ha_core::state::command::Command;
use ha_proto::control as pb;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Default and largest page size, in sessions. A page fits into one message.
const PAGE: usize = 100;
const PAGE_MAX: usize = 5000;
/// An identical query within this time is audited only once.
const SAME_QUERY: Duration = Duration::from_secs(600);
/// Queries remembered for that purpose.
const QUERIES_MAX: usize = 64;
/// The file in the history's directory that keeps the time of the last loss across a restart.
const LAST_LOSS: &str = "lost";

/// The outputs to which ended sessions are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionOutput {
    Journal = 0,
    Log = 1,
}

/// This node's connection history, and the write status of it and of the session log.
pub struct LocalJournal {
    pub dir: PathBuf,
    /// When this agent was started.
    pub life: Timestamp,
    queue_drops: Box<dyn Fn(SessionOutput) -> u64 + Send + Sync>,
    /// The current write error of each output.
    errors: Mutex<[Option<String>; 2]>,
    lost: [AtomicU64; 2],
    erased: AtomicU64,
    /// Locked while the disk is read, so only by low-priority threads.
    contacts: Mutex<Contacts>,
    /// How many entries the history has lost, and when that was noticed. Locked like `contacts`.
    last_loss: Mutex<(u64, Timestamp)>,
}

impl LocalJournal {
    /// `queue_drops` returns how many entries the data plane dropped before they reached a writer.
    pub fn new(
        data_dir: &Path,
        life: Timestamp,
        queue_drops: impl Fn(SessionOutput) -> u64 + Send + Sync + 'static,
    ) -> Arc<LocalJournal> {
        Arc::new(LocalJournal {
            dir: data_dir.join("journal"),
            life,
            queue_drops: Box::new(queue_drops),
            errors: Mutex::default(),
            lost: Default::default(),
            erased: AtomicU64::new(0),
            contacts: Mutex::default(),
            last_loss: Mutex::default(),
        })
    }

    /// Counts `lost` entries, and sets or clears the output's write error.
    pub fn note(&self, writes: SessionOutput, lost: u64, why: Option<String>) {
        self.note_lost(writes, lost);
        let stood = std::mem::replace(&mut lock(&self.errors)[writes as usize], why.clone());
        match (stood, why) {
            (None, Some(why)) => {
                tracing::warn!(?writes, error = why, "session records not written")
            }
            (Some(_), None) => tracing::info!(?writes, "session records are being written again"),
            _ => {}
        }
    }

    /// Counts `lost` entries without changing the write error.
    pub fn note_lost(&self, writes: SessionOutput, lost: u64) {
        self.lost[writes as usize].fetch_add(lost, Relaxed);
    }

    fn lost_of(&self, writes: SessionOutput) -> u64 {
        self.lost[writes as usize].load(Relaxed) + (self.queue_drops)(writes)
    }

    /// Lines of the session log that were lost.
    pub fn lost_lines(&self) -> u64 {
        self.lost_of(SessionOutput::Log)
    }

    /// Describes write errors and losses for `status`; empty if there are none.
    pub fn problem(&self) -> String {
        let errors = lock(&self.errors).clone();
        let mut problems = Vec::new();
        for (writes, name, of) in [
            (SessionOutput::Journal, "connection history", "sessions"),
            (SessionOutput::Log, "session log", "lines"),
        ] {
            if let Some(why) = &errors[writes as usize] {
                problems.push(format!("cannot write the {name} ({why})"));
            }
            let lost = self.lost_of(writes);
            if lost > 0 {
                problems.push(format!("the {name} is missing {lost} {of}"));
            }
        }
        problems.join("; ")
    }

    /// The number of the last erasure that this node has completed.
    pub fn erased(&self) -> u64 {
        self.erased.load(Relaxed)
    }

    pub fn set_erased(&self, up_to: u64) {
        self.erased.store(up_to, Relaxed);
    }

    /// Reads the next part of the history into the summary by client, and returns whether the
    /// summary is now up to date.
    pub fn update_contacts(&self, now: Timestamp) -> io::Result<bool> {
        self.notice_loss(now);
        lock(&self.contacts).update(&self.dir)
    }

    /// The data plane only counts what it drops, so a loss gets the time at which it is noticed.
    fn notice_loss(&self, now: Timestamp) {
        let mut last = lock(&self.last_loss);
        let lost = self.lost_of(SessionOutput::Journal);
        if lost > last.0 {
            *last = (lost, now);
            if let Err(error) = std::fs::write(self.dir.join(LAST_LOSS), now.0.to_string()) {
                tracing::debug!(%error, "time of the lost session records not saved");
            }
        }
    }

    /// When the history last lost an entry, in this run or an earlier one. 0 if it never has.
    fn last_loss(&self) -> Timestamp {
        let last = lock(&self.last_loss);
        let saved = std::fs::read_to_string(self.dir.join(LAST_LOSS)).unwrap_or_default();
        last.1.max(Timestamp(saved.parse().unwrap_or(0)))
    }

    /// Returns the current summary by client. Blocks on the disk.
    fn contacts(&self, now: Timestamp) -> io::Result<pb::NodeContacts> {
        self.update_contacts(now)?;
        let last_loss = self.last_loss();
        let cannot_write = lock(&self.errors)[SessionOutput::Journal as usize].is_some();
        let contacts = lock(&self.contacts);
        let gap = match contacts.gap() {
            Some(ContactGap::Masked) => "its connection history has networks instead of addresses",
            Some(ContactGap::TooManyClients) => "its connection history has too many clients",
            Some(ContactGap::Unread) => {
                "it is still reading its connection history, so try again shortly"
            }
            None if cannot_write => "it cannot write its connection history",
            None => "",
        };
        let clients = contacts.iter().map(|(client, all)| pb::ClientContacts {
            client: client.to_string(),
            servers: all.iter().map(server_contact).collect(),
        });
        Ok(pb::NodeContacts {
            clients: clients.collect(),
            gap: gap.to_owned(),
            complete_since_ms: last_loss
                .max(contacts.complete_since().unwrap_or_default())
                .0,
        })
    }
}

/// Recently audited queries.
#[derive(Debug, Default)]
pub(crate) struct RecentReads(Mutex<VecDeque<(String, Instant)>>);

impl RecentReads {
    /// Returns whether the same query was made recently, and remembers it otherwise.
    fn is_known(&self, query: &str, now: Instant) -> bool {
        let mut known = lock(&self.0);
        known.retain(|(_, at)| now.saturating_since(*at) < SAME_QUERY);
        if known.iter().any(|(before, _)| before == query) {
            return true;
        }
        if known.len() >= QUERIES_MAX {
            known.pop_front();
        }
        known.push_back((query.to_owned(), now));
        false
    }

    fn forget(&self, query: &str) {
        lock(&self.0).retain(|(before, _)| before != query);
    }
}

fn search_filter(r: &pb::JournalRequest) -> Result<JournalFilter, RequestError> {
    let clients = (!r.client.is_empty()).then(|| network(&r.client));
    let is_path = r.server.split('/').filter(|part| !part.is_empty()).count() == 2;
    if !r.server.is_empty() && !is_path {
        return Err(RequestError::invalid_argument(format!(
            "invalid server {:?}: use BACKEND/SERVER, or BACKEND/* for a whole backend",
            r.server
        )));
    }
    Ok(JournalFilter {
        clients: clients.transpose()?,
        server: (!r.server.is_empty()).then(|| r.server.clone()),
        since: Timestamp(r.since_ms),
        until: (r.until_ms > 0).then_some(Timestamp(r.until_ms)),
    })
}

/// Audits and answers queries of the connection history.
pub(crate) struct JournalService {
    cx: Arc<Context>,
    local: Arc<LocalJournal>,
    recent_queries: RecentReads,
    /// Runs one search at a time.
    queue: Arc<WorkQueue>,
}

impl JournalService {
    pub(crate) fn new(cx: Arc<Context>, local: Arc<LocalJournal>, queue: Arc<WorkQueue>) -> Self {
        JournalService {
            recent_queries: RecentReads::default(),
            cx,
            local,
            queue,
        }
    }

    /// Records the query in the event log. If that fails, the query must be refused.
    pub(crate) async fn audit_query(
        &self,
        r: &pb::JournalRequest,
        to: Destination,
    ) -> Result<(), RequestError> {
        let wanted = search_filter(r)?;
        let mut text = "connection history queried".to_owned();
        if let Some(clients) = wanted.clients {
            text += &format!(": client {clients}");
        }
        match wanted.server {
            Some(server) => text += &format!(": server {server}"),
            None if wanted.clients.is_none() => text += ": all clients",
            None => {}
        }
        let (query, now) = (format!("{} {text}", r.by), self.cx.env.clock.now());
        if self.recent_queries.is_known(&query, now) {
            return Ok(());
        }
        let kind = ha_core::state::erasures::HISTORY_EVENT.to_owned();
        let (at, note) = (self.cx.env.clock.wall(), Command::Note { kind, text });
        let recorded = self.cx.submit(to, at, &r.by, None, note).await;
        recorded
            .map(drop)
            .inspect_err(|_| self.recent_queries.forget(&query))
    }

    /// Searches the replicated record of the cut jobs.
    pub(crate) fn cut_jobs(
        &self,
        r: &pb::JournalRequest,
    ) -> Result<pb::JournalReply, RequestError> {
        let (facts, now) = (self.cx.consensus.facts(), self.cx.env.clock.wall());
        Ok(pb::JournalReply {
            cut_jobs: crate::cut_jobs::search(&facts, &search_filter(r)?, now),
            ..pb::JournalReply::default()
        })
    }

    /// Searches this node's history, newest first, or summarises it for the list of devices.
    pub(crate) async fn journal_of_node(
        &self,
        r: pb::JournalRequest,
    ) -> Result<pb::JournalReply, RequestError> {
        let here = self.local.clone();
        if r.devices.is_some() {
            let place = self.queue.reserve(true)?;
            let now = self.cx.env.clock.expiry_time();
            let (contacts, _place) = self.queue.run(place, move || here.contacts(now)).await?;
            return Ok(pb::JournalReply {
                contacts: Some(contacts.map_err(unreadable)?),
                ..pb::JournalReply::default()
            });
        }
        let wanted = search_filter(&r)?;
        let after = (!r.after.is_empty()).then(|| r.after.parse::<EntryPosition>());
        let after = after.transpose().map_err(|()| invalid_cursor(&r.after))?;
        let limit = page_size(r.limit);
        let place = self.queue.reserve(true)?;
        let look = move || search(&here.dir, here.life, &wanted, after, limit);
        let (page, _place) = self.queue.run(place, look).await?;
        let page = page.map_err(unreadable)?;
        let more = if page.more { "more" } else { "" };
        let node = &self.cx.member.name;
        let sessions = page.found.into_iter().map(|f| session(f, node));
        Ok(pb::JournalReply {
            sessions: sessions.collect(),
            next: more.to_owned(),
            ..pb::JournalReply::default()
        })
    }

    pub(crate) async fn erase_journal(
        &self,
        r: pb::EraseJournalRequest,
    ) -> Result<pb::EraseJournalReply, RequestError> {
        let clients = network(&r.client)?;
        let command = Command::Erase { clients };
        self.cx
            .propose_once(&r.by, r.asked.as_ref(), command)
            .await?;
        let silent = self.cx.driver.ask(Controller::unreachable).await;
        let facts = self.cx.consensus.facts();
        let names = silent.into_iter().flatten().map(|id| facts.node_name(id));
        Ok(pb::EraseJournalReply {
            clients: clients.to_string(),
            waiting_for: names.collect(),
        })
    }

    /// On the leader, completes erasures periodically.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.cx.env.clock.rest(Duration::from_secs(1)).await;
            self.end_erasures().await;
        }
    }

    /// Removes the erased addresses from the replicated state once every member has erased them.
    pub async fn end_erasures(&self) {
        let facts = self.cx.consensus.facts();
        if facts.erasures.open.is_empty() {
            return;
        }
        let of_all = {
            let facts = facts.clone();
            move |c: &Controller| facts.erased_everywhere(|id| c.report_of(id).map(|r| r.erased))
        };
        if let Some(up_to) = self.cx.driver.ask(of_all).await.flatten() {
            // Each node's audit log must first take the erasure's event, which loses its address now.
            self.cx.env.clock.sleep(crate::audit::EVERY * 2).await;
            // Only the leader has the reports. A failed proposal is repeated on the next call.
            let done = self.cx.propose("", Command::Erased { up_to }).await;
            tracing::debug!(up_to, ?done, "erasure completed on all nodes");
        }
    }
}

fn unreadable(error: io::Error) -> RequestError {
    RequestError::internal(format!("cannot read the connection history: {error}"))
}

fn server_contact(contact: &Contact) -> pb::ServerContact {
    pb::ServerContact {
        server: contact.server.as_deref().unwrap_or_default().to_owned(),
        at_ms: contact.at.0,
    }
}

fn session(found: JournalMatch, node: &str) -> pb::JournalSession {
    let entry = found.entry;
    let reason = entry.end.map(|end| end.reason);
    let words = reason.map_or("the agent stopped during the session", |r| r.description());
    pb::JournalSession {
        client: found.client.to_string(),
        protocol: entry.protocol.word().to_owned(),
        frontend: entry.frontend.to_string(),
        port: entry.port.into(),
        server: entry.server.map_or_else(String::new, |s| s.to_string()),
        node: node.to_owned(),
        began_ms: entry.began.0,
        ended_ms: found.until.0,
        bytes_in: entry.bytes_in,
        bytes_out: entry.bytes_out,
        code: reason.map_or_else(String::new, |r| r.code().to_owned()),
        why: words.to_owned(),
        cut: reason.is_none(),
        place: found.position.to_string(),
    }
}

/// Applies the default and the maximum to a requested page size.
pub(crate) fn page_size(limit: u32) -> usize {
    match limit {
        0 => PAGE,
        limit => (limit as usize).min(PAGE_MAX),
    }
}

fn invalid_cursor(found: &str) -> RequestError {
    RequestError::invalid_argument(format!(
        "invalid `after` value {found:?}: use the cursor from the previous page, or omit it"
    ))
}

/// The read position in each node's history, such as `node-1=3.17,node-2=1.4`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor(BTreeMap<String, String>);

impl Cursor {
    /// Parses a cursor. The empty string means the first page.
    pub(crate) fn read(text: &str) -> Result<Cursor, RequestError> {
        let parts = text.split(',').filter(|part| !part.is_empty());
        let one = |part: &str| {
            let (node, place) = part.split_once('=')?;
            place.parse::<EntryPosition>().ok()?;
            Some((node.to_owned(), place.to_owned()))
        };
        let all: Option<BTreeMap<_, _>> = parts.map(one).collect();
        all.map(Cursor).ok_or_else(|| invalid_cursor(text))
    }

    pub(crate) fn of(&self, node: &str) -> String {
        self.0.get(node).cloned().unwrap_or_default()
    }

    fn text(&self) -> String {
        let parts: Vec<String> = self.0.iter().map(|(n, p)| format!("{n}={p}")).collect();
        parts.join(",")
    }
}

/// Merges the nodes' pages, newest first, keeping sessions that `is_shown` accepts.
pub(crate) fn merge_pages(
    pages: Vec<(String, pb::JournalReply)>,
    mut cursor: Cursor,
    limit: usize,
    is_shown: impl Fn(&pb::JournalSession) -> bool,
) -> pb::JournalReply {
    let mut more = pages.iter().any(|(_, page)| !page.next.is_empty());
    let mut heads: Vec<_> = pages
        .into_iter()
        .map(|(node, page)| (node, page.sessions.into_iter().peekable()))
        .collect();
    let mut sessions = Vec::new();
    while sessions.len() < limit {
        let newest = heads
            .iter_mut()
            .filter_map(|(node, rest)| Some((rest.peek()?.ended_ms, node, rest)))
            .max_by_key(|(ended, ..)| *ended);
        let Some((_, node, rest)) = newest else { break };
        if let Some(session) = rest.next() {
            cursor.0.insert(node.clone(), session.place.clone());
            if is_shown(&session) {
                sessions.push(session);
            }
        }
    }
    more |= heads.iter_mut().any(|(_, rest)| rest.peek().is_some());
    pb::JournalReply {
        sessions,
        next: if more { cursor.text() } else { String::new() },
        ..pb::JournalReply::default()
    }
}

#[cfg(test)]
mod tests;
