//! Sends the lists of a former VIP owner, and prolongs its connections while an owner answers.
//!
//! A node that has lost the VIP by accident lists its paused connections too. It becomes a former
//! owner with the first reply from an owner.

use super::{CarryOverHost, blocking};
use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::environment::{Boxed, Call, CallTarget, Environment};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::control::carry_over::{
    CarriedList, FinishEnd, Finishing, LIST_WAIT, ListReply, list_interval,
};
use ha_core::control::controller::{Event, SessionFate};
use ha_core::control::emptying::{OpenSession, SessionState};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::view::View;
use ha_core::state::placement;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, watch};

/// How often the empty list is sent. A server that misses them all forgets this node by itself.
const LAST_ROUNDS: u32 = 3;

/// What the driver has done with the VIPs. The lease thread takes the lock, so nobody keeps it long.
#[derive(Default)]
pub struct FormerOwner {
    state: Mutex<State>,
    /// The jobs of the last list.
    listed_jobs: Mutex<BTreeSet<ClientConnection>>,
    changed: Notify,
}

#[derive(Clone, Copy, Default)]
struct State {
    stage: Stage,
    /// Counts the times that this node has gained the VIPs.
    ownership: u64,
    /// The term of the last release, or 0.
    term: u64,
    dropped_at: Instant,
    /// No owner has answered since an accidental loss, so this node may still regain the VIPs.
    is_paused: bool,
    has_jobs: bool,
    is_overdue: bool,
    is_stopping: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Standby,
    Owner,
    /// The node may still accept a connection, so no list would be complete.
    Releasing,
    Finishing,
}

impl FormerOwner {
    /// Whether connections from before a move still pass through this node.
    pub fn is_finishing(&self) -> bool {
        let state = lock(&self.state);
        matches!(state.stage, Stage::Releasing | Stage::Finishing) && !state.is_paused
    }

    /// Whether one of those connections is delivering a job.
    pub fn has_jobs(&self) -> bool {
        self.is_finishing() && lock(&self.state).has_jobs
    }

    /// Whether a job has paused with the loss of the VIP, and may yet continue.
    pub(crate) fn has_paused_jobs(&self) -> bool {
        let state = lock(&self.state);
        matches!(state.stage, Stage::Releasing | Stage::Finishing)
            && state.is_paused
            && state.has_jobs
    }

    /// Whether those connections have had all their time.
    pub(crate) fn is_overdue(&self) -> bool {
        self.is_finishing() && lock(&self.state).is_overdue
    }

    /// Marks the sessions that only a pause makes look idle. The lists allow for that.
    pub(crate) fn correct(&self, sessions: &mut [OpenSession]) {
        if !self.is_finishing() {
            return;
        }
        let jobs = lock(&self.listed_jobs);
        for session in sessions.iter_mut().filter(|s| jobs.contains(&s.connection)) {
            session.state = SessionState::Job;
        }
    }

    /// Call before the VIPs are acquired or renewed.
    pub(crate) fn on_hold(&self) {
        let mut state = lock(&self.state);
        if state.stage != Stage::Owner {
            state.stage = Stage::Owner;
            state.ownership += 1;
            self.changed.notify_one();
        }
    }

    /// Call before the VIPs are released. Returns the argument for [`FormerOwner::on_released`].
    pub(crate) fn on_drop(&self, now: Instant, sessions: SessionFate) -> u64 {
        let mut state = lock(&self.state);
        if sessions == SessionFate::Reset {
            state.stage = Stage::Standby;
        } else if state.stage == Stage::Owner {
            state.stage = Stage::Releasing;
            state.dropped_at = now;
            state.is_paused = sessions == SessionFate::Pause;
            (state.has_jobs, state.is_overdue) = (true, false);
        }
        state.ownership
    }

    /// The next owner waits for a list after every release, even for an empty one.
    pub(crate) fn on_released(&self, ownership: u64, term: u64) {
        let mut state = lock(&self.state);
        if state.ownership == ownership {
            if state.stage == Stage::Releasing {
                state.stage = Stage::Finishing;
            }
            state.term = term;
            self.changed.notify_one();
        }
    }

    /// Asks the task to reset the connections and send an empty list.
    pub(crate) fn stop(&self) {
        lock(&self.state).is_stopping = true;
        self.changed.notify_one();
    }

    /// A release that fails is never confirmed. Its sessions end with their pause.
    pub(crate) fn on_release_overdue(&self, ownership: u64) {
        let mut state = lock(&self.state);
        if state.ownership == ownership && state.stage == Stage::Releasing {
            state.stage = Stage::Standby;
        }
    }

    /// Runs until the process exits.
    pub(crate) async fn run<R: Runtime>(
        consensus: Consensus<R>,
        env: Environment,
        host: Arc<dyn CarryOverHost>,
        view: watch::Receiver<Arc<View>>,
        send_event: Box<dyn Fn(Event) + Send + Sync>,
    ) {
        let shared = consensus.carry_over().clone();
        // The previous run may have owned the VIPs, and its connections have ended with it.
        shared
            .former_owner
            .on_released(0, consensus.raft_status().term);
        let mut task = Task {
            shared: &shared.former_owner,
            consensus,
            env,
            host,
            view,
            send_event,
            finishing: None,
            sequence: 0,
            busy: BTreeSet::new(),
            replies: FuturesUnordered::new(),
        };
        while task.send_lists().await.is_some() {}
    }
}

/// A server's reply to the list that was sent at that time.
type Reply = (NodeId, Instant, Option<ListReply>);

struct Task<'a, R: Runtime> {
    shared: &'a FormerOwner,
    consensus: Consensus<R>,
    env: Environment,
    host: Arc<dyn CarryOverHost>,
    view: watch::Receiver<Arc<View>>,
    send_event: Box<dyn Fn(Event) + Send + Sync>,
    /// With the number of the ownership that it follows.
    finishing: Option<(u64, Finishing)>,
    sequence: u64,
    /// The servers with a list in flight.
    busy: BTreeSet<NodeId>,
    replies: FuturesUnordered<Boxed<Reply>>,
}

impl<R: Runtime> Task<'_, R> {
    /// Waits for a change, and sends lists until they have been empty for [`LAST_ROUNDS`].
    async fn send_lists(&mut self) -> Option<()> {
        self.shared.changed.notified().await;
        let mut empty_rounds = 0;
        while empty_rounds < LAST_ROUNDS {
            let list = self.next_list().await?;
            empty_rounds = if list.connections.is_empty() {
                empty_rounds + 1
            } else {
                0
            };
            if list.term > 0 {
                self.send(&list);
            }
            let mut due = self.env.clock.sleep(list_interval(list.connections.len()));
            loop {
                tokio::select! {
                    biased;
                    () = self.shared.changed.notified() => {
                        // The first list after a handover must not wait for an older one.
                        self.abandon_calls();
                        empty_rounds = 0;
                        break;
                    }
                    Some(reply) = self.replies.next() => self.on_reply(reply).await?,
                    () = &mut due => break,
                }
            }
        }
        self.abandon_calls();
        Some(())
    }

    fn abandon_calls(&mut self) {
        self.replies.clear();
        self.busy.clear();
    }

    async fn next_list(&mut self) -> Option<CarriedList> {
        let state = *lock(&self.shared.state);
        self.sequence += 1;
        let mut list = CarriedList {
            term: state.term,
            sequence: self.sequence,
            has_released: matches!(state.stage, Stage::Standby | Stage::Finishing),
            ..CarriedList::default()
        };
        let known = self
            .finishing
            .take()
            .filter(|(ownership, _)| *ownership == state.ownership);
        if state.stage != Stage::Finishing {
            return Some(list);
        }
        let host = self.host.clone();
        let is_first = known.is_none();
        let read = move || {
            (
                is_first.then(|| host.remainder()).flatten(),
                host.connections(),
            )
        };
        let (remainder, open) = blocking(&self.env, read).await?;
        let now = self.env.clock.now();
        let facts = self.consensus.facts();
        let mut finishing = match known {
            Some((_, finishing)) => finishing,
            None => Finishing::new(now, &facts, remainder.unwrap_or_default(), &open),
        };
        if is_first {
            finishing.allow_for_pause(state.dropped_at, state.is_paused);
        }
        let connections = finishing.list(now, &open);
        let sessions = connections.values().flatten().count();
        if is_first && !state.is_paused && sessions > 0 {
            tracing::info!(
                sessions,
                "finishing the connections from before the move of the virtual IP"
            );
        }
        let end = finishing.end(
            now,
            &facts,
            self.consensus.me(),
            self.host.misdirected_since(),
        );
        match end.or(state.is_stopping.then_some(FinishEnd::Stop)) {
            // The gate ends a pause by itself.
            Some(FinishEnd::Done | FinishEnd::NoOwner) if state.is_paused => {
                self.while_finishing(state.ownership, |state| state.stage = Stage::Standby);
            }
            Some(end) if !state.is_paused => self.end(state.ownership, end, sessions),
            _ => {
                // One look at a session cannot show a download.
                self.while_finishing(state.ownership, |state| {
                    state.has_jobs = is_first || finishing.has_jobs();
                    state.is_overdue = finishing.is_overdue(now);
                });
                let jobs = connections
                    .iter()
                    .filter(|(_, s)| s.is_some_and(|s| s.is_job));
                *lock(&self.shared.listed_jobs) = jobs.map(|(connection, _)| *connection).collect();
                list.macs = finishing.macs().clone();
                list.connections = connections;
                self.finishing = Some((state.ownership, finishing));
            }
        }
        Some(list)
    }

    fn end(&self, ownership: u64, end: FinishEnd, sessions: usize) {
        self.while_finishing(ownership, |state| {
            state.stage = Stage::Standby;
            self.host.reset_remainder();
        });
        let facts = self.consensus.facts();
        if let Some(event) = end.event(&facts, self.consensus.me(), self.env.clock.wall()) {
            self.consensus.backlog.add_episode(event);
        }
        if sessions > 0 && matches!(end, FinishEnd::Stop | FinishEnd::Maintenance) {
            tracing::info!(sessions, "reset the remaining connections, because {end}");
        } else if sessions > 0 || end == FinishEnd::Misdirected {
            tracing::warn!(
                sessions,
                "reset the connections from before the move of the virtual IP, because {end}"
            );
        }
    }

    /// The lock keeps a late decision away from the connections of a later ownership.
    fn while_finishing(&self, ownership: u64, act: impl FnOnce(&mut State)) {
        let mut state = lock(&self.shared.state);
        if state.ownership == ownership && state.stage == Stage::Finishing {
            act(&mut state);
        }
    }

    fn send(&mut self, list: &CarriedList) {
        let Ok(body) = ha_format::encode(CURRENT.min, list) else {
            return;
        };
        let sent = self.env.clock.now();
        for node in self.consensus.other_servers() {
            if let Some(at) = self.consensus.address_of(node)
                && self.busy.insert(node)
            {
                let call = self.env.peers.call(
                    CallTarget { node, at },
                    Call::CarryOver,
                    body.clone(),
                    LIST_WAIT,
                );
                let decode = |body: Vec<u8>| ha_format::decode(CURRENT, &body).ok();
                self.replies.push(Box::pin(async move {
                    (node, sent, call.await.ok().and_then(decode))
                }));
            }
        }
    }

    async fn on_reply(&mut self, (from, sent, reply): Reply) -> Option<()> {
        self.busy.remove(&from);
        let (Some(mut reply), Some((ownership, finishing))) = (reply, &mut self.finishing) else {
            return Some(());
        };
        let ownership = *ownership;
        if reply.is_owner {
            let until = finishing.on_owner(from, sent);
            self.while_finishing(ownership, |state| {
                if std::mem::take(&mut state.is_paused) {
                    tracing::info!("finishing the paused connections through the new VIP owner");
                }
                self.host.prolong(until);
            });
            // After a freeze, this machine itself still seems dead to the owner.
            let facts = self.consensus.facts();
            let is_here = |place| facts.hosts(self.consensus.me(), &place);
            reply
                .dead
                .retain(|id| !placement::of(&facts, *id).is_some_and(is_here));
            if !reply.dead.is_empty() {
                (self.send_event)(Event::DeadServers(reply.dead));
            }
        }
        if !reply.orders.is_empty() {
            let host = self.host.clone();
            let routes = self.view.borrow().routes.clone();
            blocking(&self.env, move || host.obey(&reply.orders, &routes)).await?;
        }
        Some(())
    }
}
