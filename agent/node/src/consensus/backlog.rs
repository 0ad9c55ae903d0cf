//! What a survivor cannot commit, and its way into the Raft log once there is a leader.
//! The event of a former owner takes the same way.
//!
//! ```text
//!   binder --> survivor's backlog --Call::Merge--> leader's backlog --propose--> Raft log
//!                    `--> View                          `--> View
//! ```
//!
//! The leader routes by the sticky sessions as soon as it has received them. The survivor waits
//! for that before it reports its release of the VIP, so that clients keep their servers. It
//! keeps its copy of a sticky session until its own replicated table has it.
//!
//! An owner on a full disk has a backlog too. Every other server gets a copy of such sticky sessions,
//! and treats it as its own backlog, so they outlast the owner's restart or failure.

use super::Consensus;
use super::types::Runtime;
use crate::environment::{Call, CallTarget};
use crate::publisher::Publisher;
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::units::{millis, span};
use ha_core::base::version::CURRENT;
use ha_core::control::carry_over;
use ha_core::control::controller::RaftStatus;
use ha_core::state::command::{Command, StampedCommand};
use ha_core::state::events::EventKind;
use ha_core::state::events::filter::SPLIT_BRAIN;
use ha_core::state::failover_report::SurvivorTakeover;
use ha_core::state::stick::{LocalBindings, StickEntry, StickKey, StickTable};
use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The kind of the event that records a period of serving without quorum.
const EVENT_KIND: &str = "survivor";
/// Beyond this, the oldest unrecorded event or report is dropped.
const EPISODES_MAX: usize = 32;
/// Sticky sessions per message and per log entry.
const BATCH_MAX: usize = 1000;
/// The longest time by which the sticky sessions delay a handover.
const HANDOVER_WAIT: Duration = Duration::from_millis(300);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a failure doubles from the first value to the second.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(2));
/// How often and how many times the sender looks for acknowledged entries in its replicated table,
/// before it sends them again.
const APPLIED_POLLS: (Duration, u32) = (Duration::from_millis(500), 10);

/// The uncommitted data of one node. The lease thread reads only `progress`.
#[derive(Default)]
pub(crate) struct Backlog {
    data: Mutex<Data>,
    progress: watch::Sender<Progress>,
    view: OnceLock<Publisher>,
    has_unshared: Notify,
}

#[derive(Default)]
struct Data {
    bindings: LocalBindings,
    /// This node's own decisions, until they have been sent to the other servers.
    unshared: LocalBindings,
    /// The events and failover reports to record, oldest first.
    episodes: VecDeque<Command>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    #[default]
    Empty,
    Acknowledged,
    UnsentEpisodes,
    UnsentBindings,
}

impl Backlog {
    pub(crate) fn publish_to(&self, view: Publisher) {
        self.view.get_or_init(|| view);
    }

    fn lock(&self) -> MutexGuard<'_, Data> {
        lock(&self.data)
    }

    fn update(&self, change: impl FnOnce(&mut Data)) {
        let mut data = self.lock();
        change(&mut data);
        let table = data.bindings.table();
        self.progress.send_replace(match &table {
            _ if data.bindings.unsent().next().is_some() => Progress::UnsentBindings,
            _ if !data.episodes.is_empty() => Progress::UnsentEpisodes,
            Some(_) => Progress::Acknowledged,
            None => Progress::Empty,
        });
        if let Some(view) = self.view.get() {
            view.set_local_bindings(table);
        }
    }

    pub(super) fn add_episode(&self, command: Command) {
        self.update(|data| {
            if !data.episodes.contains(&command) {
                data.episodes.push_back(command);
            }
            if data.episodes.len() > EPISODES_MAX {
                data.episodes.pop_front();
            }
        });
    }

    fn next_command(&self) -> Option<Command> {
        let data = self.lock();
        let batch: Vec<_> = data.bindings.unsent().take(BATCH_MAX).collect();
        if !batch.is_empty() {
            return Some(Command::MergeBindings(batch));
        }
        data.episodes.front().cloned()
    }

    async fn wait_for(&self, is_reached: impl Fn(Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        progress.wait_for(|p| is_reached(*p)).await.ok();
    }
}

impl<R: Runtime> Consensus<R> {
    /// The sticky sessions by which this node routes, including those of a survivor.
    pub fn sticky_sessions(&self) -> StickTable {
        let local = self.backlog.lock().bindings.table();
        self.read().stick.with_local(local)
    }

    /// Stores and publishes bindings that the VIP owner cannot commit.
    pub(crate) fn bind_locally(&self, batch: &[(StickKey, StickEntry)]) {
        let (applied, now) = (self.read(), self.env.clock.expiry_time());
        let max = applied.facts.config.bindings_max;
        self.backlog
            .update(|data| data.bindings.bind(batch, &applied.stick, max, now));
        // A former owner has a leader that commits them at once. After a failed write, it no longer
        // learns who that is.
        if !self.carry_over().former_owner.is_finishing() || self.has_storage_failed() {
            let mut data = self.backlog.lock();
            data.unshared.bind(batch, &applied.stick, max, now);
            self.backlog.has_unshared.notify_one();
        }
    }

    /// Queues the report for the leader. A leader that fails may lose it.
    pub fn report_takeover(&self, takeover: SurvivorTakeover) {
        self.backlog
            .add_episode(Command::ReportTakeover(takeover.into()));
    }

    /// Queues an event for the leader, which records the same text only once.
    fn note_event(&self, kind: &str, text: String) {
        let kind = kind.to_owned();
        self.backlog.add_episode(Command::Note { kind, text });
    }

    /// Queues the event that this node was one of two VIP owners.
    pub fn note_split_brain(&self, text: String) {
        self.note_event(SPLIT_BRAIN, text);
    }

    /// Handles [`Call::Merge`].
    pub(super) fn receive_backlog(&self, body: &[u8]) -> io::Result<()> {
        let stamped: StampedCommand = ha_format::decode(CURRENT, body)?;
        match stamped.command {
            Command::MergeBindings(batch) if batch.len() <= BATCH_MAX => {
                let (facts, now) = (self.facts(), self.env.clock.expiry_time());
                self.backlog.update(|data| {
                    data.bindings.merge(&batch, facts.config.bindings_max, now);
                    data.bindings.forget_cleared(&facts);
                });
            }
            Command::Note { kind, text }
                if [EVENT_KIND, SPLIT_BRAIN, carry_over::EVENT_KIND].contains(&kind.as_str()) =>
            {
                self.backlog.add_episode(Command::Note { kind, text })
            }
            report @ Command::ReportTakeover(_) => self.backlog.add_episode(report),
            _ => {
                let why = "the request has neither sticky sessions nor a known event";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
        }
        Ok(())
    }

    /// Calls `done` once the leader has this node's sticky sessions, or after [`HANDOVER_WAIT`].
    pub(crate) fn after_bindings_are_sent(&self, done: impl FnOnce() + Send + 'static) {
        let are_sent = |progress| progress < Progress::UnsentBindings;
        if are_sent(*self.backlog.progress.borrow()) {
            return done();
        }
        let (backlog, clock) = (self.backlog.clone(), self.env.clock.clone());
        let waiting = async move {
            tokio::select! {
                biased;
                () = backlog.wait_for(are_sent) => {}
                () = clock.sleep(HANDOVER_WAIT) => {}
            }
            done();
        };
        self.env.tasks.spawn("handover-bindings", Box::pin(waiting));
    }

    /// Notes each period as a survivor and delivers the backlog, until the node stops.
    pub(crate) async fn run_backlog(self, survivor: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            () = self.note_episodes(survivor.clone()) => {}
            () = self.follow_leaders(survivor) => {}
            () = self.share_bindings() => {}
        }
    }

    /// Sends each of this node's uncommitted sticky sessions once to every other server. A server that
    /// misses one gets it from the backlog if it becomes the leader.
    async fn share_bindings(&self) {
        loop {
            let batch = Vec::from_iter(self.backlog.lock().unshared.unsent().take(BATCH_MAX));
            if batch.is_empty() {
                self.backlog.has_unshared.notified().await;
                continue;
            }
            self.backlog.lock().unshared.forget(&batch);
            let command = Command::MergeBindings(batch);
            let servers = self.other_servers().into_iter();
            join_all(servers.map(|node| self.submit(node, &command))).await;
        }
    }

    async fn note_episodes(&self, mut survivor: watch::Receiver<bool>) {
        let clock = &self.env.clock;
        while survivor.wait_for(|serves| *serves).await.is_ok() {
            let (from, began, facts) = (clock.wall(), clock.now(), self.facts());
            survivor.wait_for(|serves| !serves).await.ok();
            let text = format!(
                "{} served without quorum for {} from {from}, with configuration version {}",
                facts.node_name(self.me),
                span(millis(clock.now().saturating_since(began))),
                facts.config_version
            );
            self.note_event(EVENT_KIND, text);
        }
    }

    async fn follow_leaders(&self, mut survivor: watch::Receiver<bool>) {
        let office = |status: &RaftStatus| (status.leader, status.term);
        let mut status = self.status.clone();
        loop {
            self.backlog.wait_for(|p| p != Progress::Empty).await;
            let (known, serves) = (office(&status.borrow()), *survivor.borrow());
            // A survivor may still be the leader of an old term, in which it can commit nothing.
            let leader = known.0.filter(|leader| !serves || *leader != self.me);
            let delivery = async {
                match leader {
                    Some(leader) => self.deliver(leader).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // Raft ends after a failed write, but its last leader still takes the backlog.
                true = async { status.wait_for(|s| office(s) != known).await.is_ok() } => {
                    self.backlog.update(|data| data.bindings.resend());
                }
                _ = async { survivor.wait_for(|now| *now != serves).await.is_ok() } => {}
                () = delivery => {}
            }
        }
    }

    /// Sends all that is unsent, and then waits for more or for the leader's commit.
    async fn deliver(&self, leader: NodeId) {
        let (clock, mut delay) = (&self.env.clock, RETRY_DELAYS.0);
        let facts = self.facts();
        self.backlog
            .update(|data| data.bindings.forget_cleared(&facts));
        while let Some(command) = self.backlog.next_command() {
            if self.submit(leader, &command).await.is_none() {
                clock.sleep(delay).await;
                delay = (delay * 2).min(RETRY_DELAYS.1);
                continue;
            }
            self.backlog.update(|data| match &command {
                Command::MergeBindings(batch) if leader == self.me => data.bindings.forget(batch),
                Command::MergeBindings(batch) => data.bindings.acknowledge(batch),
                _ => drop(data.episodes.pop_front()),
            });
        }
        for _ in 0..APPLIED_POLLS.1 {
            tokio::select! {
                biased;
                () = self.backlog.wait_for(|p| p != Progress::Acknowledged) => return,
                () = clock.sleep(APPLIED_POLLS.0) => {}
            }
            let (applied, now) = (self.read(), clock.expiry_time());
            self.backlog.update(|data| {
                data.bindings
                    .forget_applied(&applied.stick, &applied.facts, now)
            });
        }
        self.backlog.update(|data| data.bindings.resend());
    }

    /// Commits the command, or passes it to another node. `None`: try again.
    async fn submit(&self, node: NodeId, command: &Command) -> Option<()> {
        if self.is_recorded(command) {
            return Some(());
        }
        let stamped = command.clone().stamp(self.env.clock.expiry_time(), "");
        if node == self.me {
            return self.propose(stamped).await.ok().map(drop);
        }
        let to = CallTarget {
            node,
            at: self.address_of(node)?,
        };
        let body = ha_format::encode(self.versions.writes(), &stamped).ok()?;
        let reply = self.env.peers.call(to, Call::Merge, body, CALL_TIMEOUT);
        reply.await.ok().map(drop)
    }

    /// Whether an earlier attempt, whose reply was lost, has recorded the event.
    fn is_recorded(&self, command: &Command) -> bool {
        let Command::Note { kind, text } = command else {
            return false;
        };
        let note = EventKind::Note {
            kind: kind.clone(),
            text: text.clone(),
        };
        self.facts().events.kept().any(|event| event.what == note)
    }
}
