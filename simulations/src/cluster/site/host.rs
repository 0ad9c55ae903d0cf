//! What one agent's proxy and kernel keep in order to carry connections over a move of the VIP.

use super::now;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler;
use crate::cluster::trace;
use crate::cluster::universe::VIP;
use crate::cluster::world::wall_of;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::base::units::millis;
use ha_core::control::carry_over::{
    CarriedSession, Connections, EarlyDepartures, FINISH_MAX, LIST_WAIT, PERMIT, PassedConnections,
    Remainder, SessionOrder,
};
use ha_core::control::cut_jobs::Job;
use ha_core::control::emptying::{OpenSession, Path, SessionState};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::close::CloseReason;
use ha_core::routing::connects::{Connect, ConnectFilter};
use ha_core::routing::gate::Gate;
use ha_core::routing::jobs::{BULK_BYTES, Occasion};
use ha_core::routing::replies::ReplyFilter;
use ha_core::routing::trials::Trials;
use ha_core::routing::view::Routes;
use ha_core::state::cut_jobs::JobId;
use ha_core::state::direct::Mac;
use ha_node::environment::CarryOverHost;
use ha_node::environment::ReleaseReason;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub struct Host {
    pub(super) node: usize,
    pub(super) gate: Arc<Gate>,
    planted: Planted,
    state: Mutex<State>,
    pub(super) replies: Mutex<BTreeMap<ServerId, ReplyFilter>>,
    /// Indexed by server ID.
    pub(super) trials: [Mutex<Trials>; 32],
}

#[derive(Default)]
struct State {
    own: BTreeMap<ClientConnection, CarriedSession>,
    accepted_at: BTreeMap<ClientConnection, Instant>,
    /// The sessions whose client awaits a reply, and the idle ones that the agent has closed.
    unanswered: BTreeSet<ClientConnection>,
    closed: BTreeSet<ClientConnection>,
    /// The unfinished documents, and those whose session has ended.
    documents: BTreeMap<ClientConnection, Job>,
    ended: Vec<(Job, CloseReason)>,
    /// Until when a stop wants to know which sessions are jobs.
    reviews_until: Instant,
    orders: BTreeMap<ClientConnection, SessionOrder>,
    passed: PassedConnections,
    /// The passed connections whose client has moved since the last `pass_on`.
    left: Vec<ClientConnection>,
    early: EarlyDepartures,
    withhold_until: Option<Instant>,
    handover: Option<Handover>,
    is_losing_lists: bool,
    /// The gate's count of resets when the sessions paused, until the next hold.
    paused_with: Option<u64>,
    /// The connections that the standbys know as idle.
    listed_idle: BTreeSet<ClientConnection>,
    connects: BTreeMap<ServerId, ConnectFilter>,
}

impl State {
    fn state_of(&self, connection: &ClientConnection) -> SessionState {
        if self
            .own
            .get(connection)
            .is_none_or(|session| session.is_job)
        {
            SessionState::Job
        } else if self.unanswered.contains(connection) {
            SessionState::Unanswered
        } else {
            SessionState::Idle
        }
    }
}

/// A handover after which the node has not regained the VIP. Each `Instant` is on its own clock.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    pub at: u64,
    /// When the kernel's element for the open connections expires. `None`: they were reset.
    pub element: Option<Instant>,
    /// When the network last brought a reply from a true VIP owner. Only the judge reads it.
    pub heard_at: Instant,
    /// When the agent last sent a list. Only the judge reads it.
    pub asked_at: Instant,
}

/// What a VIP owner does with a segment of another node's connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    Drop,
    Reset,
}

impl Host {
    pub fn new(node: usize, gate: Arc<Gate>, planted: Planted) -> Arc<Host> {
        Arc::new(Host {
            node,
            gate,
            planted,
            state: Mutex::default(),
            replies: Mutex::default(),
            trials: Default::default(),
        })
    }

    pub fn on_hold(&self) {
        let mut state = lock(&self.state);
        state.handover = None;
        state.paused_with = None;
    }

    pub fn pause(&self) {
        self.gate.pause();
        lock(&self.state).paused_with = Some(self.gate.resets());
    }

    /// Whether connections have outlasted the last release.
    pub fn has_remainder(&self) -> bool {
        self.gate.is_finishing() || lock(&self.state).paused_with == Some(self.gate.resets())
    }

    /// Ends the lease, and resets the open connections or lets them finish.
    pub fn hand_over(&self, why: ReleaseReason) {
        if self.gate.is_shut() {
            return self.gate.close();
        }
        lock(&self.state).handover = Some(Handover {
            at: now(),
            element: None,
            heard_at: self.clock(),
            asked_at: self.clock(),
        });
        if why == ReleaseReason::Finish && self.planted != Planted::HandoverResetsJobs {
            trace::note(&format!("node-{} finishes its connections", self.node));
            self.finish(self.clock() + PERMIT);
        } else {
            self.gate.close();
        }
    }

    fn finish(&self, mut until: Instant) {
        if self.planted == Planted::OutlastsElement {
            until = self.clock() + FINISH_MAX;
        }
        if let Some(handover) = &mut lock(&self.state).handover {
            handover.element = Some(until);
        }
        if self.planted == Planted::FormerOwnerAccepts {
            self.gate.open(until);
        } else {
            self.gate.finish(until);
        }
    }

    /// The server of each session that a former owner is finishing.
    pub fn passed_servers(&self) -> Vec<ServerId> {
        let state = lock(&self.state);
        Vec::from_iter(state.passed.values().filter_map(|c| c.session?.server))
    }

    pub fn open_sessions(&self) -> Vec<OpenSession> {
        let mut state = lock(&self.state);
        state.reviews_until = self.clock() + Duration::from_secs(5);
        let sessions = state
            .own
            .iter()
            .filter(|_| self.planted != Planted::ShutdownCutsJobs);
        let forgets = self.planted == Planted::ForgetsIdleSessions;
        // Another start makes it a new session for each review.
        let error = Duration::from_nanos(if forgets { now() } else { 0 });
        let open = sessions.map(|(connection, session)| OpenSession {
            connection: *connection,
            path: Path::Proxy,
            server: session.server,
            began: Some(state.accepted_at[connection] + error),
            state: state.state_of(connection),
            bytes_in: session.bytes_in,
            progress: session.bytes_in,
        });
        open.collect()
    }

    pub fn close_idle(&self, connections: &BTreeSet<ClientConnection>) {
        let mut state = lock(&self.state);
        for connection in connections {
            if state.state_of(connection) != SessionState::Idle {
                continue;
            }
            if self.planted == Planted::KeepsIdleConnections {
                state.unanswered.insert(*connection);
            } else {
                state.closed.insert(*connection);
            }
        }
    }

    pub fn running_jobs(&self) -> Vec<Job> {
        let state = lock(&self.state);
        let jobs = state.documents.values().copied();
        jobs.filter(|_| self.planted != Planted::HidesCutJobs)
            .collect()
    }

    pub fn take_ended_jobs(&self) -> Vec<(Job, CloseReason)> {
        let mut ended = std::mem::take(&mut lock(&self.state).ended);
        ended.retain(|_| self.planted != Planted::HidesCutJobs);
        ended
    }

    /// Why the proxy finds out which sessions are jobs, if it does.
    pub(super) fn review_occasion(&self) -> Option<Occasion> {
        if self.sends_as_former_owner() {
            return Some(Occasion::VipMoved);
        }
        (self.owns_vip() && self.clock() < lock(&self.state).reviews_until)
            .then_some(Occasion::Stop)
    }

    /// The client and the server of each session that this proxy counts.
    pub(super) fn counted(&self) -> Vec<(IpAddr, ServerId)> {
        let state = lock(&self.state);
        let passed = state.passed.values().filter_map(|c| c.session);
        let all = state.own.values().copied().chain(passed);
        Vec::from_iter(all.filter_map(|s| Some((s.client.ip(), s.server?))))
    }

    /// Records that this proxy has moved a client away from `servers`.
    pub(super) fn leave(&self, client: IpAddr, servers: &[ServerId]) {
        let is_left = |s: CarriedSession| {
            s.client.ip() == client && s.server.is_some_and(|id| servers.contains(&id))
        };
        let state = &mut *lock(&self.state);
        for server in servers {
            state.early.record(self.clock(), client, *server);
        }
        for (connection, session) in &state.own {
            if is_left(*session) {
                state
                    .orders
                    .entry(*connection)
                    .or_insert(SessionOrder::Leave);
            }
        }
        for (connection, passed) in &state.passed {
            if passed.session.is_some_and(is_left) {
                state.left.push(*connection);
            }
        }
    }

    /// Whether the controller hears of a finished connect.
    pub(super) fn reports(&self, connect: &Connect) -> bool {
        let mut state = lock(&self.state);
        let filter = state.connects.entry(connect.server).or_default();
        // The devices use too few ports to reach the limit.
        filter.admits(self.clock(), connect, || false)
    }

    pub(super) fn verdict(&self, entry: &Entry) -> Verdict {
        let state = lock(&self.state);
        let passed = state.passed.get(&entry.connection);
        if passed.is_some_and(|to| to.mac == entry.host.mac()) {
            return Verdict::Pass;
        }
        let withholds = state.withhold_until > Some(self.clock());
        drop(state);
        let is_tickled = entry.host.is_tickled(&entry.connection);
        let is_forgotten =
            self.planted == Planted::TakeoverResetsJobs && entry.host.handover().is_none();
        if withholds && !is_tickled && !is_forgotten {
            Verdict::Drop
        } else {
            Verdict::Reset
        }
    }

    /// Whether the next owner has tickled a connection of this node, if it lacks the list.
    fn is_tickled(&self, connection: &ClientConnection) -> bool {
        let state = lock(&self.state);
        let is_list_late = |handover: Handover| now() >= handover.at + millis(LIST_WAIT);
        state.listed_idle.contains(connection) && state.handover.is_none_or(is_list_late)
    }

    pub(super) fn handover(&self) -> Option<Handover> {
        lock(&self.state).handover
    }

    /// Whether both the proxy and the kernel let the connections from before a move send.
    pub(super) fn sends_as_former_owner(&self) -> bool {
        let element = self.handover().and_then(|handover| handover.element);
        element > Some(self.clock()) && self.gate.carries_sessions(self.clock())
    }

    pub(super) fn set_losing_lists(&self, is_losing: bool) {
        lock(&self.state).is_losing_lists = is_losing;
    }

    pub(super) fn is_losing_lists(&self) -> bool {
        lock(&self.state).is_losing_lists
    }

    pub(super) fn on_list_sent(&self) {
        if let Some(handover) = &mut lock(&self.state).handover {
            handover.asked_at = self.clock();
        }
    }

    pub(super) fn on_owner_heard(&self) {
        let mut state = lock(&self.state);
        // That owner has the list, which ends its tickles.
        state.listed_idle.clear();
        if state.paused_with.is_some() {
            // For the judge, this reply is the handover. It holds back no SYN.
            state.handover.get_or_insert(Handover {
                at: 0,
                element: None,
                heard_at: self.clock(),
                asked_at: self.clock(),
            });
        }
        if let Some(handover) = &mut state.handover {
            handover.heard_at = self.clock();
        }
    }

    pub(super) fn clock(&self) -> Instant {
        Instant(scheduler::clock_of(self.node))
    }

    const fn mac(&self) -> Mac {
        [2, 0, 0, 0, 0, self.node as u8]
    }
}

impl CarryOverHost for Host {
    fn owns_vip(&self) -> bool {
        self.gate.is_open(self.clock())
    }

    fn connections(&self) -> Connections {
        let state = lock(&self.state);
        state.own.iter().map(|(c, s)| (*c, Some(*s))).collect()
    }

    fn remainder(&self) -> Option<Remainder> {
        self.has_remainder().then(|| Remainder {
            macs: [(VIP, self.mac())].into(),
            connections: self.connections().into_keys().collect(),
        })
    }

    fn prolong(&self, until: Instant) {
        if self.has_remainder() {
            self.finish(until);
        }
    }

    /// The devices follow every announcement.
    fn misdirected_since(&self) -> Option<Instant> {
        None
    }

    fn obey(&self, orders: &BTreeMap<ClientConnection, SessionOrder>, _: &Routes) {
        let mut state = lock(&self.state);
        for (&connection, &order) in orders {
            if state.own.contains_key(&connection) {
                let known = state.orders.entry(connection).or_insert(order);
                *known = order.max(*known);
            }
        }
    }

    fn reset_remainder(&self) {
        if self.has_remainder() {
            trace::note(&format!("node-{} stops finishing", self.node));
            self.gate.close();
        }
    }

    fn withhold_resets(&self, until: Option<Instant>) {
        let mut state = lock(&self.state);
        state.withhold_until = until;
        if let Some(until) = until {
            state.early.on_awaited(self.clock(), until);
        }
    }

    fn pass_on(&self, passed: &PassedConnections, _: &Routes) -> Vec<ClientConnection> {
        let mut state = lock(&self.state);
        state.passed.clone_from(passed);
        let mut left = std::mem::take(&mut state.left);
        for (connection, passed) in passed {
            if let Some(server) = passed.session.and_then(|session| session.server)
                && state
                    .early
                    .has_left(self.clock(), connection.client.ip(), server)
            {
                left.push(*connection);
            }
        }
        left
    }
}

/// Keeps a connection in its proxy's table, from the accept until this is dropped.
pub(super) struct Entry {
    pub host: Arc<Host>,
    pub id: JobId,
    /// In world time.
    pub accepted_at: u64,
    connection: ClientConnection,
}

impl Entry {
    pub fn new(host: Arc<Host>, connection: ClientConnection) -> Entry {
        let session = CarriedSession {
            client: connection.client,
            server: None,
            uses_slot: true,
            // The proxy takes every session for a job until it has reviewed it.
            is_job: true,
            started: wall_of(host.node),
            bytes_in: 0,
            bytes_out: 0,
        };
        lock(&host.state).own.insert(connection, session);
        lock(&host.state)
            .accepted_at
            .insert(connection, host.clock());
        let id = JobId {
            started: session.started,
            session: connection.client.port().into(),
        };
        Entry {
            host,
            id,
            accepted_at: now(),
            connection,
        }
    }

    pub fn has_document(&self) -> bool {
        lock(&self.host.state)
            .documents
            .contains_key(&self.connection)
    }

    /// Lists the session's document, or removes it once it is delivered.
    pub fn set_document(&self, is_unfinished: bool, server: Option<ServerId>) {
        let documents = &mut lock(&self.host.state).documents;
        if !is_unfinished {
            documents.remove(&self.connection);
            return;
        }
        let job = Job {
            id: self.id,
            client: self.connection.client.ip(),
            local: self.connection.vip,
            server,
            bytes: BULK_BYTES.into(),
        };
        documents.insert(self.connection, job);
    }

    pub fn end_document(&self, reason: CloseReason) {
        let mut state = lock(&self.host.state);
        if let Some(job) = state.documents.remove(&self.connection) {
            state.ended.push((job, reason));
        }
    }

    pub fn set_unanswered(&self, is_unanswered: bool) {
        let unanswered = &mut lock(&self.host.state).unanswered;
        if is_unanswered {
            unanswered.insert(self.connection);
        } else if self.host.planted != Planted::KeepsIdleConnections {
            unanswered.remove(&self.connection);
        }
    }

    /// Only the VIP owner tells the standbys.
    pub fn list_as(&self, is_idle: bool) {
        let listed = &mut lock(&self.host.state).listed_idle;
        if !is_idle {
            listed.remove(&self.connection);
        } else if self.host.owns_vip() {
            listed.insert(self.connection);
        }
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.host.state).closed.contains(&self.connection)
    }

    pub fn update(&self, change: impl FnOnce(&mut CarriedSession)) {
        if let Some(session) = lock(&self.host.state).own.get_mut(&self.connection) {
            change(session);
        }
    }

    pub fn order(&self) -> Option<SessionOrder> {
        lock(&self.host.state).orders.get(&self.connection).copied()
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut state = lock(&self.host.state);
        state.own.remove(&self.connection);
        state.accepted_at.remove(&self.connection);
        state.orders.remove(&self.connection);
        state.unanswered.remove(&self.connection);
        state.closed.remove(&self.connection);
        state.listed_idle.remove(&self.connection);
        state.documents.remove(&self.connection);
    }
}
