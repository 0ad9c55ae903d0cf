//! Receives the lists of former VIP owners, and keeps this node ready to pass their packets on.

use super::{CarryOverHost, blocking};
use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::environment::Environment;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::CURRENT;
use ha_core::control::carry_over::{
    AwaitedLists, CARRIED_MAX, CarriedList, Ledger, ListReply, PassedConnection, PassedConnections,
    SessionOrder, check_cluster, list_interval,
};
use ha_core::control::emptying::{OpenSession, Path, SessionState};
use ha_core::control::tickle::ClientConnection;
use ha_core::model::{OnDown, Protocol};
use ha_core::routing::sticky_use::StickyUse;
use ha_core::routing::view::View;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_core::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The longest time between two checks of the deadlines.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(350);
/// How long before the next list the sessions are reviewed, so that its reply has the new orders.
const AHEAD_OF_LIST: Duration = Duration::from_millis(50);

/// Replicates a use of a sticky session.
type Refresh = dyn Fn(StickKey, StickEntry) + Send + Sync;

#[derive(Default)]
pub struct NextOwner {
    host: OnceLock<Arc<dyn CarryOverHost>>,
    started: OnceLock<Instant>,
    ledger: Mutex<Ledger>,
    /// The servers of passed sessions that seem dead.
    dead: Mutex<BTreeSet<ServerId>>,
    /// This run has held the VIPs, or has received a `Release`.
    has_seen_move: AtomicBool,
    /// The lease thread takes this lock and the next, so nobody keeps them long.
    awaited: Mutex<AwaitedLists>,
    installed: Mutex<Installed>,
    last_thaw: Mutex<Option<(NodeId, Instant)>>,
    changed: Notify,
    /// The connections whose clients need a tickle.
    stranded: Mutex<Vec<ClientConnection>>,
    has_stranded: Notify,
}

#[derive(Default)]
struct Installed {
    passed: Arc<PassedConnections>,
    sessions_by_node: BTreeMap<NodeId, u32>,
}

impl NextOwner {
    /// The connections that former owners are finishing.
    pub fn passed(&self) -> Arc<PassedConnections> {
        lock(&self.installed).passed.clone()
    }

    /// Whether one of those connections is delivering a job.
    pub(crate) fn passes_jobs(&self) -> bool {
        self.passed()
            .values()
            .any(|c| c.session.is_some_and(|session| session.is_job))
    }

    /// The sessions among them. Only their own node knows whether one is answered.
    pub(crate) fn open_sessions(&self) -> Vec<OpenSession> {
        let mut open = Vec::new();
        for (&connection, passed) in self.passed().iter() {
            open.extend(passed.session.map(|session| OpenSession {
                connection,
                path: Path::Passed(passed.node),
                server: session.server,
                began: Some(Instant::ZERO),
                state: if session.is_job {
                    SessionState::Job
                } else {
                    SessionState::Unanswered
                },
                bytes_in: session.bytes_in,
                progress: session.bytes_in.wrapping_add(session.bytes_out),
            }));
        }
        open
    }

    /// The number of sessions of each former owner that has any.
    pub fn sessions_by_node(&self) -> BTreeMap<NodeId, u32> {
        lock(&self.installed).sessions_by_node.clone()
    }

    /// Whether the counts still lack the sessions of a node that has just handed over, or that
    /// has lost the VIPs in silence. See [`AwaitedLists`].
    pub fn awaits_list(&self) -> bool {
        lock(&self.awaited).until().is_some()
    }

    /// See [`AwaitedLists::awaits_handover`].
    pub fn awaits_handover(&self, now: Instant) -> bool {
        lock(&self.awaited).awaits_handover(now)
    }

    /// Has the former owner reset a session, within a second.
    pub fn kill(&self, connection: ClientConnection) {
        lock(&self.ledger).order(connection, SessionOrder::Kill);
    }

    /// Waits for connections whose clients may wait in vain: those that are no longer passed on, and
    /// the handshakes of an owner that has thawed. Only one task may wait, and it may cancel the wait.
    pub async fn stranded(&self) -> Vec<ClientConnection> {
        self.has_stranded.notified().await;
        std::mem::take(&mut lock(&self.stranded))
    }

    pub(crate) fn attach(&self, host: Arc<dyn CarryOverHost>) {
        self.host.get_or_init(|| host);
    }

    pub(crate) fn has_host(&self) -> bool {
        self.host.get().is_some()
    }

    /// See [`AwaitedLists::on_owner_heard`].
    pub(crate) fn on_owner_heard<R: Runtime>(
        &self,
        now: Instant,
        node: NodeId,
        consensus: &Consensus<R>,
    ) {
        let Some(host) = self.host.get() else { return };
        let mut awaited = lock(&self.awaited);
        awaited.on_owner_heard(now, node);
        // An owner whose clock had stopped claims the VIPs once more when it thaws. The wait for its
        // list must not lapse until the next hold, because the tickles could not be taken back.
        if host.owns_vip() && awaited.on_hold(now, |node| may_finish(consensus, node)) {
            host.withhold_resets(awaited.until());
            self.changed.notify_one();
        }
    }

    /// Whether `node` has lost the VIPs in silence, and may still list sessions to finish.
    pub fn awaits_thaw(&self, now: Instant, node: NodeId) -> bool {
        let awaited = lock(&self.awaited);
        awaited.silent_owners(now).any(|silent| silent == node)
    }

    /// The last silent owner that has returned in time with sessions to finish, and when.
    pub fn last_thaw(&self) -> Option<(NodeId, Instant)> {
        *lock(&self.last_thaw)
    }

    /// Call before a `Release` is answered, and so before this node can gain the VIPs.
    pub(crate) fn on_release(&self, now: Instant, node: NodeId, term: u64) {
        let Some(host) = self.host.get() else { return };
        // A release names the list to wait for, so `on_hold` need not guess.
        self.has_seen_move.store(true, Relaxed);
        let mut awaited = lock(&self.awaited);
        awaited.on_release(now, node, term);
        host.withhold_resets(awaited.until());
        self.changed.notify_one();
    }

    /// See [`AwaitedLists::on_survivor_release`].
    pub(crate) fn on_survivor_release(&self, now: Instant, node: NodeId) {
        lock(&self.awaited).on_survivor_release(now, node);
    }

    /// Call before each hold of the VIPs.
    pub(crate) fn on_hold<R: Runtime>(&self, now: Instant, consensus: &Consensus<R>) {
        let Some(host) = self.host.get() else { return };
        let mut awaited = lock(&self.awaited);
        if !self.has_seen_move.swap(true, Relaxed) {
            let started = self.started.get().copied().unwrap_or(now);
            let facts = consensus.facts();
            let is_sole_voter = consensus.history().is_sole_voter();
            awaited.on_first_hold(now, started, is_sole_voter, facts.members.keys().copied());
        }
        if awaited.on_hold(now, |node| may_finish(consensus, node)) {
            host.withhold_resets(awaited.until());
            self.changed.notify_one();
        }
    }

    /// See [`AwaitedLists::on_heard`].
    pub(crate) fn on_heard(&self, now: Instant, node: NodeId) {
        lock(&self.awaited).on_heard(now, node);
    }

    /// Handles [`Call::CarryOver`](crate::environment::Call::CarryOver).
    pub(crate) fn receive(&self, now: Instant, from: NodeId, body: &[u8]) -> io::Result<Vec<u8>> {
        let list: CarriedList = ha_format::decode(CURRENT, body)?;
        if list.connections.len() > CARRIED_MAX {
            let why = format!("the list has more than {CARRIED_MAX} connections");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let mut reply = ListReply::default();
        if let Some(host) = self.host.get() {
            reply.is_owner = host.owns_vip();
            reply.orders = lock(&self.ledger).receive(now, from, list);
            reply.dead.clone_from(&lock(&self.dead));
            self.changed.notify_one();
        }
        Ok(ha_format::encode(CURRENT.min, &reply)?)
    }

    /// Runs until the process exits.
    pub(crate) async fn run<R: Runtime>(
        consensus: Consensus<R>,
        env: Environment,
        refresh: Arc<Refresh>,
        view: watch::Receiver<Arc<View>>,
        initial_timeout: Duration,
    ) {
        let this = &consensus.carry_over().next_owner;
        this.started.get_or_init(|| env.clock.now());
        let mut pause = EXPIRY_INTERVAL;
        loop {
            let is_busy = this.awaits_list() || !lock(&this.ledger).is_empty();
            tokio::select! {
                biased;
                () = this.changed.notified() => {}
                () = env.clock.sleep(pause), if is_busy => {}
            }
            let now = env.clock.now();
            let facts = consensus.facts();
            let timing = facts.timing_settings(initial_timeout);
            let owns_vip = this.host.get().is_some_and(|host| host.owns_vip());
            let awaited = lock(&this.awaited).clone();
            lock(&this.ledger).forget_regained(&awaited);
            lock(&this.ledger).expire(now, timing.failover_timeout, owns_vip);
            let shared = consensus.carry_over().clone();
            let refresh = refresh.clone();
            let view = view.borrow().clone();
            let wall = env.clock.expiry_time();
            let work = move || {
                let this = &shared.next_owner;
                let Some(host) = this.host.get() else { return };
                this.install(&**host, now, &view);
                if owns_vip {
                    this.supervise(&*refresh, &facts, &view, wall);
                }
            };
            if blocking(&env, work).await.is_none() {
                return;
            }
            // Only the VIP owner gives orders.
            pause = if owns_vip {
                let next_list = list_interval(this.passed().len());
                EXPIRY_INTERVAL.min(next_list - AHEAD_OF_LIST)
            } else {
                EXPIRY_INTERVAL
            };
        }
    }

    fn install(&self, host: &dyn CarryOverHost, now: Instant, view: &View) {
        let own = host.connections();
        let awaited = lock(&self.awaited).clone();
        let ledger = lock(&self.ledger);
        let passed = Arc::new(ledger.passed(&own));
        let completed = awaited.completed(now, &ledger);
        drop(ledger);
        for connection in host.pass_on(&passed, &view.routes) {
            lock(&self.ledger).order(connection, SessionOrder::Leave);
        }
        let servers = passed.values().filter_map(|c| c.session?.server);
        let is_dead = |id: &ServerId| view.routes.server(*id).is_some_and(|(_, s)| s.dead);
        *lock(&self.dead) = servers.filter(is_dead).collect();
        self.publish(passed.clone());
        // A freeze can lose the last ACK of a handshake, and a former owner repeats no SYN-ACK. A
        // client that waits for the server's greeting sends that ACK again only if it is tickled.
        for node in completed.silent_owners(now) {
            let handshakes = passed
                .iter()
                .filter(|(_, c)| c.node == node && c.session.is_none());
            self.strand(handshakes.map(|(connection, _)| connection));
        }
        let finishing = self.sessions_by_node();
        if let Some(node) = completed
            .silent_owners(now)
            .find(|n| finishing.contains_key(n))
        {
            *lock(&self.last_thaw) = Some((node, now));
        }
        let mut awaited = lock(&self.awaited);
        let until = awaited.until();
        awaited.end(&completed);
        if awaited.until() != until {
            host.withhold_resets(awaited.until());
        }
    }

    fn publish(&self, passed: Arc<PassedConnections>) {
        let mut sessions_by_node = BTreeMap::new();
        for connection in passed.values().filter(|c| c.session.is_some()) {
            *sessions_by_node.entry(connection.node).or_default() += 1;
        }
        let before = self.passed();
        *lock(&self.installed) = Installed {
            passed: passed.clone(),
            sessions_by_node,
        };
        self.strand(before.keys().filter(|c| !passed.contains_key(c)));
    }

    fn strand<'a>(&self, connections: impl Iterator<Item = &'a ClientConnection>) {
        let mut stranded = lock(&self.stranded);
        stranded.extend(connections);
        stranded.truncate(CARRIED_MAX);
        if !stranded.is_empty() {
            self.has_stranded.notify_one();
        }
    }

    /// Applies deadlines and keeps the sticky sessions alive, as the proxy does for its own sessions.
    fn supervise(&self, refresh: &Refresh, facts: &Facts, view: &View, wall: Timestamp) {
        for (connection, passed) in self.passed().iter() {
            if passed.has_expired(&view.routes) {
                lock(&self.ledger).order(*connection, SessionOrder::Expire);
            }
            if has_left_former_owner(facts, view, passed, wall) {
                lock(&self.ledger).order(*connection, SessionOrder::Leave);
            }
            let used = passed.session.and_then(|session| {
                let frontend = view.routes.frontend_at(Protocol::Tcp, connection.vip)?;
                StickyUse::of(view, frontend, session.client.ip(), session.server?, wall)?.refresh
            });
            if let Some((key, entry)) = used {
                refresh(key, entry);
            }
        }
    }
}

/// Whether a session still leads to its former owner's machine, although its client has moved on. The
/// owner that moved the client may have failed before it gave its order.
fn has_left_former_owner(
    facts: &Facts,
    view: &View,
    passed: &PassedConnection,
    wall: Timestamp,
) -> bool {
    let routes = &view.routes;
    let session = passed
        .session
        .and_then(|s| Some((s.client.ip(), routes.server(s.server?)?)));
    let Some((client, (backend, server))) = session else {
        return false;
    };
    let bound = backend.bound(&view.stick, client, wall);
    let own = backend.servers.iter().position(|s| s.id == server.id);
    // A hung server keeps its sessions.
    placement::of(facts, server.id).is_some_and(|place| facts.hosts(passed.node, &place))
        && backend.on_down == OnDown::Finish
        && server.hang.is_none()
        && bound
            .zip(own)
            .is_some_and(|(bound, own)| bound != backend.bound_as(own))
}

/// Whether `node` is another server that could finish connections through this one.
fn may_finish<R: Runtime>(consensus: &Consensus<R>, node: NodeId) -> bool {
    let facts = consensus.facts();
    node != consensus.me() && facts.is_server(node) && check_cluster(&facts).is_ok()
}
