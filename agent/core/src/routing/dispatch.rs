//! The state machine that takes a session to its server: choose, bind, queue, connect, retry.
//!
//! ```text
//!   Arrived --> choose --> Bind (if new) --> Wait (a slot) --> Connect --> Commit (if new) --> Forward
//!                 ^   \      |  an older binding of this      |    |
//!                 |    \     +-- session first: Settle        |    +-- fails: Pause and retry,
//!                 |     \                                     |        or redispatch --> choose
//!                 |      +-- all full: Wait (any) --> Bind ---+
//!                 +---- queue full, server changed -----------+
//! ```
//!
//! A new client is bound before it connects, so that its concurrent sessions agree. An existing
//! binding moves only after the connect, so that a port on which no server listens moves nobody.
//! A client that any server could take reserves a limited slot before `Bind`, and skips `Wait`.
//! `retry` decides what follows a failed connect, and `departure` when a silent server is left.
//! `job_wait` starts over for a job that has found no server. `hung` avoids a server that hangs.
//!
//! A UDP connect proves nothing. A closed port shows only after the first datagram, and the caller
//! then reports [`StepResult::ConnectFailed`]. Such a flow is redispatched immediately, because
//! closed ports are reported rarely (once a second on Linux). Its client keeps its sticky session,
//! because its TCP traffic may still work there.
//!
//! [`Dispatch`] performs no I/O. The proxy and the simulation both execute each [`Step`] and pass
//! back a [`StepResult`]. [`crate::routing::balance`] chooses the server.

mod binding;
mod departure;
mod hung;
mod job_wait;
mod retry;
mod step;

pub use hung::binding_after_trial;
pub(crate) use retry::TURN_AROUND;
pub use step::{
    AskAgent, BindingState, COMMIT_WAIT, DispatchContext, Forward, PendingBindings, QueueRequest,
    RecentBinding, Step, StepResult,
};

use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::{Mode, Protocol};
use crate::routing::balance::{ClientInfo, GroupClient, Pick, member, open_to_new_clients, pick};
use crate::routing::close::CloseReason;
use crate::routing::replies;
use crate::routing::view::{BackendView, ClientKind, FrontendView, ServerView, Target, View};
use crate::routing::waiters::Queue;
use crate::state::overlay::Liveness;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The dispatch state of one session.
#[derive(Debug)]
pub struct Dispatch {
    protocol: Protocol,
    client: IpAddr,
    local: SocketAddr,
    phase: Phase,
    /// The route of the current attempt.
    route: Option<Route>,
    /// Servers to which the connection failed.
    failed: Vec<ServerId>,
    /// Servers whose queue was full.
    full: Vec<ServerId>,
    /// Hung servers that the current choice avoids, and the one that it tries.
    hung: Vec<ServerId>,
    trial: Option<ServerId>,
    /// The client keeps failing on some of those, so any other server is a trial.
    is_searching: bool,
    /// The server to retry.
    again: Option<ServerId>,
    retried: u32,
    /// The server of the pending binding.
    asked: Option<ServerId>,
    /// The server on which the session holds a slot.
    slot: Option<ServerId>,
    tie: Tie,
    /// The algorithm chose the current server, not a binding, a pin or a retry.
    balanced: bool,
    /// The sticky server that this session could not use, although the binding stays: local ports
    /// ran out, or its UDP port is closed.
    set_aside: Option<ServerId>,
    diversion: retry::Diversion,
    /// When the current connect asks the server's agent.
    asks: AskAgent,
    binding_move: BindingMove,
    /// The server to which the client's binding led at the last choice.
    followed: Option<ServerId>,
    /// Only a server with a worse liveness makes the session choose again.
    noticed: Liveness,
    abandoned: Vec<ServerId>,
}

/// The client's relation to the current server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tie {
    /// Any server would do.
    Free,
    /// A binding, a pin or its hash ties the client to this server.
    Belongs,
    /// Its sticky server is unavailable for a reason other than its health, so the binding stays.
    Diverted,
}

/// The progress of a move of the client's binding to the current server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BindingMove {
    None,
    AwaitsConnect,
    /// The session is connected to the server of its slot, and must not connect again after it binds.
    Connected,
}

/// The result that the session waits for. Servers are indexes into the route's backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    New,
    Reserving(usize),
    Settling(usize, u8),
    Binding(usize, u8),
    Refreshing(usize),
    Queued(usize),
    QueuedForAny,
    Connecting(usize),
    Pausing,
    Committing(usize),
    /// A UDP flow whose server has not answered yet.
    Unproven(usize),
    Over,
}

impl Dispatch {
    /// Starts dispatching a client that connected to `local`.
    pub fn new(protocol: Protocol, client: IpAddr, local: SocketAddr) -> Dispatch {
        Dispatch {
            protocol,
            client,
            local,
            phase: Phase::New,
            route: None,
            failed: Vec::new(),
            full: Vec::new(),
            hung: Vec::new(),
            trial: None,
            is_searching: false,
            again: None,
            retried: 0,
            asked: None,
            slot: None,
            tie: Tie::Free,
            balanced: false,
            set_aside: None,
            diversion: retry::Diversion::Untried,
            asks: AskAgent::Never,
            binding_move: BindingMove::None,
            followed: None,
            noticed: Liveness::Suspect,
            abandoned: Vec::new(),
        }
    }

    /// Returns the next step, given the result of the last one. An unexpected result is a bug and
    /// ends the session.
    pub fn step(&mut self, result: StepResult, ctx: &mut DispatchContext<'_>) -> Step {
        use StepResult as H;
        let step = match (std::mem::replace(&mut self.phase, Phase::Over), result) {
            (Phase::New, H::Arrived) => {
                ctx.pending.note_arrival(self.client);
                self.choose(ctx)
            }
            (Phase::Pausing, H::Paused) => self.choose(ctx),
            (Phase::Reserving(i), H::GotSlot(server)) => {
                self.slot = Some(server);
                self.go_to(i, false, ctx)
            }
            (Phase::Reserving(_), H::SlotTaken | H::ServerChanged) => self.choose(ctx),
            (Phase::Settling(i, round), H::Settled) => self.settled(i, round, ctx),
            (Phase::Binding(i, round), H::Bound(entry)) => self.bound(i, round, entry, ctx),
            (Phase::Refreshing(i), H::Refreshed) => self.wait(i),
            // Ending the sessions of a former active server hands their slots to its queue.
            (Phase::Queued(i), H::GotSlot(_)) if self.is_superseded(i, ctx.view) => {
                self.choose(ctx)
            }
            (Phase::Queued(i), H::GotSlot(server)) => {
                self.slot = Some(server);
                self.connect(i)
            }
            (Phase::QueuedForAny, H::GotSlot(server)) => self.got_any(server, ctx),
            (Phase::Queued(i), H::QueueFull) => {
                self.full.extend(self.server(i).map(|s| s.id));
                self.choose(ctx)
            }
            (Phase::QueuedForAny, H::ServerChanged) => self.choose(ctx),
            (Phase::Queued(i) | Phase::Connecting(i), H::ServerChanged) => {
                let current = self.server(i).and_then(|s| ctx.view.routes.server(s.id));
                if let Some((_, server)) = current {
                    self.notice_silence(server);
                }
                self.choose(ctx)
            }
            (Phase::Queued(_) | Phase::QueuedForAny, H::QueueTimeout) => {
                Step::GiveUp(CloseReason::QueueTimeout)
            }
            (Phase::Connecting(i), H::Connected)
                if self.binding_move == BindingMove::AwaitsConnect =>
            {
                self.move_binding(i, ctx)
            }
            (Phase::Connecting(_), H::Connected) if self.has_left(self.slot, ctx) => {
                self.choose(ctx)
            }
            (Phase::Connecting(i), H::Connected) => self.connected(i),
            (
                Phase::Connecting(i) | Phase::Unproven(i),
                H::ConnectFailed | H::ConnectTimedOut | H::NotListening | H::NoPortLeft,
            ) => self.failed(i, result, ctx),
            (Phase::Committing(i), H::Committed) => self.forward(i, BindingState::Committed),
            (Phase::Committing(i), H::Uncommitted) => self.forward(i, BindingState::Uncommitted),
            _ => Step::GiveUp(CloseReason::Internal),
        };
        debug_assert!(step != Step::GiveUp(CloseReason::Internal), "{result:?}");
        let step = match step {
            // Connecting to the frontend's own address would loop forever.
            Step::Connect { address, .. }
                if address == self.local || self.is_agent_port(address, ctx) =>
            {
                self.phase = Phase::Over;
                Step::GiveUp(CloseReason::AgentsPort)
            }
            Step::Connect {
                server,
                address,
                source,
                within,
                ..
            } => {
                self.asks = self.ask_agent(server, ctx.view);
                Step::Connect {
                    server,
                    address,
                    source,
                    within,
                    ask_agent: self.asks,
                }
            }
            Step::GiveUp(
                CloseReason::ConnectFailed | CloseReason::QueueFull | CloseReason::QueueTimeout,
            ) => self.undo_diversion().unwrap_or(step),
            step => step,
        };
        self.check_invariants();
        step
    }

    /// States what holds after each step. The tests and the simulation check it.
    fn check_invariants(&self) {
        match self.phase {
            // A session that held one slot while it waited for another could deadlock.
            Phase::Reserving(_) | Phase::Queued(_) | Phase::QueuedForAny => {
                debug_assert_eq!(self.slot, None)
            }
            // Every connection counts towards its server's `maxconn`.
            Phase::Connecting(i) | Phase::Committing(i) | Phase::Unproven(i) => {
                debug_assert_eq!(self.slot, self.server(i).map(|s| s.id))
            }
            Phase::Settling(..) | Phase::Refreshing(_) => debug_assert!(self.asked.is_some()),
            // A diverted session leaves the binding alone, and any other moves it only once connected.
            Phase::Binding(..) => {
                debug_assert_ne!(self.tie, Tie::Diverted);
                debug_assert_ne!(self.binding_move, BindingMove::AwaitsConnect);
            }
            Phase::New | Phase::Pausing | Phase::Over => {}
        }
        // A UDP connect proves nothing.
        debug_assert!(self.protocol == Protocol::Tcp || self.binding_move == BindingMove::None);
    }

    /// Agents listen only on TCP.
    fn is_agent_port(&self, address: SocketAddr, ctx: &DispatchContext<'_>) -> bool {
        self.protocol == Protocol::Tcp && ctx.view.routes.agents.contains(&address)
    }

    /// The backend of the current attempt.
    pub fn backend(&self) -> Option<&BackendView> {
        self.route.as_ref().map(|r| r.backend.as_ref())
    }

    /// Whether the algorithm chose the current server, for HAProxy's `lbtot`.
    pub const fn is_balanced(&self) -> bool {
        self.balanced
    }

    /// Servers to which the connection failed.
    pub fn failures(&self) -> &[ServerId] {
        &self.failed
    }

    fn server(&self, i: usize) -> Option<&ServerView> {
        self.backend()?.servers.get(i)
    }

    fn is_superseded(&self, i: usize, view: &View) -> bool {
        self.server(i)
            .is_some_and(|s| view.routes.is_superseded(s.id, (s.address, s.port)))
    }

    fn choose(&mut self, ctx: &mut DispatchContext<'_>) -> Step {
        let routes = &ctx.view.routes;
        let frontend = routes.frontend_at(self.protocol, self.local);
        if let Some(frontend) = frontend {
            self.avoid_hung(frontend, ctx);
        }
        let mut own = self.sticky_server(ctx.view, ctx.now);
        let mut suspect = None;
        if let Some(server) = own.filter(|server| server.is_suspect()) {
            suspect = self.try_or_leave_suspect(server, ctx);
            own = self.sticky_server(ctx.view, ctx.now);
        }
        // Since the last attempt, the client may have moved, or its own server may have recovered.
        let again = self.again.take().filter(|id| !self.hung.contains(id));
        let again = self
            .trial
            .or(suspect)
            .or(again.filter(|id| own.is_none_or(|own| own.id == *id || self.is_avoided(own))));
        self.followed = None;
        let backend = frontend.and_then(|f| self.backend_for(f, own, again, ctx));
        let Some((frontend, backend)) = frontend.zip(backend) else {
            return Step::GiveUp(CloseReason::NoFrontend);
        };
        self.slot = None;
        self.binding_move = BindingMove::None;
        self.route = Some(Route::of(frontend, backend.clone(), self.local.port()));
        let again = again.and_then(|again| {
            let same = |s: &ServerView| s.id == again && s.accepts(ClientKind::Bound);
            let pinned = backend.pinned(self.client);
            let there = backend.servers.iter().position(same);
            there.filter(|i| pinned.is_none_or(|p| p == backend.bound_as(*i)))
        });
        let is_away = own.is_some_and(|own| backend.servers.iter().all(|s| s.id != own.id));
        let picked = again.map_or_else(|| self.pick(&backend, is_away, ctx), Pick::Sticky);
        self.balanced = !matches!(picked, Pick::Sticky(_));
        let i = match picked {
            Pick::Sticky(i) | Pick::Balanced(i) | Pick::Wait(i) => i,
            Pick::WaitForAny => {
                self.tie = own.map_or(Tie::Free, |_| Tie::Diverted);
                return self.wait_for_any();
            }
            Pick::Nothing => return Step::GiveUp(self.failure_reason()),
        };
        self.trial.take_if(|id| *id != backend.servers[i].id);
        if self.is_searching {
            self.trial = Some(backend.servers[i].id);
        }
        if self.trial.is_some() {
            // The binding follows only a reply.
            self.tie = Tie::Diverted;
            return self.wait(i);
        }
        if self.is_pinned() {
            // A pinned client needs no binding.
            self.tie = Tie::Belongs;
            self.balanced = false;
            return self.wait(i);
        }
        let is_own = own.is_some_and(|own| own.id == backend.servers[i].id);
        self.followed = own.filter(|_| is_own).map(|own| own.id);
        self.balanced &= !is_own;
        self.tie = match own {
            Some(_) if !is_own => Tie::Diverted,
            None if !backend.balance.is_by_hash() => Tie::Free,
            _ => Tie::Belongs,
        };
        let server = &backend.servers[i];
        // Another worker may take the last slot after the choice. The loser must choose again while
        // no binding ties it to the full server.
        if picked == Pick::Balanced(i) && self.tie != Tie::Belongs && server.maxconn > 0 {
            self.phase = Phase::Reserving(i);
            return Step::Reserve(server.id);
        }
        self.go_to(i, is_own, ctx)
    }

    /// Proceeds to server `i`, and first creates or refreshes the binding if needed.
    ///
    /// A pending binding may name another server than the view does. Sessions may already rely on
    /// it, and it applies once committed, so the binder decides.
    fn go_to(&mut self, i: usize, is_bound: bool, ctx: &DispatchContext<'_>) -> Step {
        if self.tie == Tie::Diverted {
            return self.wait(i);
        }
        if !is_bound && self.protocol == Protocol::Tcp && self.has_binding(ctx) {
            self.binding_move = BindingMove::AwaitsConnect;
            return self.wait(i);
        }
        if !is_bound || self.is_under_way(ctx) {
            return self.bind(i, 0, ctx.now);
        }
        match self.refreshed(i, ctx) {
            Some((key, entry)) => {
                self.asked = Some(entry.server);
                self.phase = Phase::Refreshing(i);
                Step::Refresh(key, entry)
            }
            None => self.wait(i),
        }
    }

    /// Whether the client is bound to any server, usable or not.
    fn has_binding(&self, ctx: &DispatchContext<'_>) -> bool {
        let key = self.backend().and_then(|b| b.stick_key(self.client));
        key.is_some_and(|key| self.asked.is_some() || ctx.view.stick.get(&key, ctx.now).is_some())
    }

    /// Moves the binding to server `i`, which has accepted the connection. Meanwhile another session
    /// may have moved the client, or its server may have recovered. That server takes precedence.
    fn move_binding(&mut self, i: usize, ctx: &mut DispatchContext<'_>) -> Step {
        self.binding_move = BindingMove::Connected;
        let current = self.slot.and_then(|id| ctx.view.routes.server(id));
        let takes_client = current.is_some_and(|(backend, server)| {
            // `pick` also follows a binding to the same host in another backend.
            let bound = backend.bound(&ctx.view.stick, self.client, ctx.now);
            let kind = match bound
                .and_then(|b| backend.in_place_of(b, |j| backend.servers[j].id == server.id))
            {
                Some(_) => ClientKind::Bound,
                None => ClientKind::New,
            };
            server.accepts(kind) && self.pin(ctx.view, backend).is_none()
        });
        match self.sticky_server(ctx.view, ctx.now) {
            None if takes_client => {
                self.abandon_bound_servers(ctx);
                self.bind(i, 0, ctx.now)
            }
            Some(own) if self.slot == Some(own.id) => self.go_to(i, true, ctx),
            _ => self.choose(ctx),
        }
    }

    /// The client's sticky server, if it is usable and has not failed this session.
    fn sticky_server<'v>(&self, view: &'v View, now: Timestamp) -> Option<&'v ServerView> {
        let routes = &view.routes;
        let frontend = routes.frontend_at(self.protocol, self.local)?;
        let (backend, bound) = routes.bound(frontend, &view.stick, self.client, now)?;
        let own = backend.in_place_of(bound, |i| {
            let server = &backend.servers[i];
            let kept = !self.excludes(server) || self.set_aside == Some(server.id);
            server.accepts(ClientKind::Bound) && kept
        });
        backend.servers.get(own?)
    }

    /// Whether the client is pinned to one server.
    fn is_pinned(&self) -> bool {
        self.backend()
            .is_some_and(|b| b.pinned(self.client).is_some())
    }

    fn is_under_way(&self, ctx: &DispatchContext<'_>) -> bool {
        let key = self.backend().and_then(|b| b.stick_key(self.client));
        key.is_some_and(|key| ctx.pending.is_under_way(&key))
    }

    fn pick(&self, backend: &BackendView, is_away: bool, ctx: &mut DispatchContext<'_>) -> Pick {
        let excluded: Vec<usize> = backend
            .servers
            .iter()
            .enumerate()
            .filter(|(_, s)| self.excludes(s))
            .map(|(i, _)| i)
            .collect();
        pick(
            backend,
            &ctx.view.stick,
            ClientInfo {
                client: self.client,
                to: self.local.ip(),
                is_away,
            },
            ctx.now,
            ctx.turns.of(&backend.name),
            ctx.loads,
            &excluded,
        )
    }

    fn failure_reason(&self) -> CloseReason {
        if !self.full.is_empty() {
            CloseReason::QueueFull
        } else if !self.failed.is_empty() {
            CloseReason::ConnectFailed
        } else {
            CloseReason::NoServer
        }
    }

    fn wait(&mut self, i: usize) -> Step {
        let Some((backend, server)) = self.backend().zip(self.server(i)) else {
            return Step::GiveUp(CloseReason::Internal);
        };
        if server.address.is_none() {
            return Step::GiveUp(CloseReason::NoServer);
        }
        if self.slot == Some(server.id) {
            return if self.binding_move == BindingMove::Connected {
                self.connected(i)
            } else {
                self.connect(i)
            };
        }
        let line = QueueRequest {
            queue: Queue::Server(server.id),
            longest: backend.maxqueue,
            within: backend.queue_timeout,
        };
        self.phase = Phase::Queued(i);
        self.slot = None;
        if self.binding_move == BindingMove::Connected {
            self.binding_move = BindingMove::None;
        }
        Step::Wait(line)
    }

    fn connect(&mut self, i: usize) -> Step {
        let Some((backend, server)) = self.backend().zip(self.server(i)) else {
            return Step::GiveUp(CloseReason::Internal);
        };
        let Some(address) = server.address else {
            return Step::GiveUp(CloseReason::NoServer);
        };
        let source = backend
            .source
            .address(self.client, self.local.ip(), address);
        let is_direct = self.route.as_ref().is_some_and(|route| route.is_direct);
        let step = Step::Connect {
            server: server.id,
            address: SocketAddr::new(address, server.port.unwrap_or(self.local.port())),
            source: source.filter(|_| !is_direct),
            within: backend.connect_timeout,
            // `step` decides this from the current view.
            ask_agent: AskAgent::Never,
        };
        self.phase = Phase::Connecting(i);
        step
    }

    fn connected(&mut self, i: usize) -> Step {
        let commits = self.backend().is_some_and(BackendView::commits_bindings);
        match self.asked {
            None => self.forward(i, BindingState::AsBefore),
            Some(_) if !commits => self.forward(i, BindingState::NotAwaited),
            Some(_) => {
                self.phase = Phase::Committing(i);
                Step::Commit
            }
        }
    }

    fn forward(&mut self, i: usize, binding: BindingState) -> Step {
        // A concurrent binding may have sent the session back.
        if self
            .slot
            .is_some_and(|server| self.abandoned.contains(&server))
        {
            self.abandoned.clear();
        }
        let Some((route, server)) = self.route.as_ref().zip(self.server(i)) else {
            return Step::GiveUp(CloseReason::Internal);
        };
        // The binding names another server, which was unusable, so no binding backs this session.
        let binding = match self.asked {
            Some(asked) if route.backend.bound_as_id(i) != Some(asked) => BindingState::Uncommitted,
            _ => binding,
        };
        if self.protocol == Protocol::Udp {
            let forward = Forward::of_flow(server.id, route.udp_timeout, binding);
            self.phase = Phase::Unproven(i);
            return Step::Forward(forward);
        }
        let port = server.port.unwrap_or(self.local.port());
        let is_watched = route.watches_replies && !replies::RAW_PRINTING.contains(&port);
        Step::Forward(Forward {
            server: server.id,
            client_timeout: route.client_timeout,
            server_timeout: route.backend.server_timeout,
            client_fin_timeout: route.client_fin_timeout,
            server_fin_timeout: route.backend.server_fin_timeout,
            client_keepalive: route.client_keepalive,
            server_keepalive: route.backend.keepalive,
            binding,
            send_proxy: route.backend.send_proxy,
            server_close: route.backend.server_close,
            watched_port: is_watched.then_some(port),
            is_trial: self.trial == Some(server.id),
        })
    }

    fn excludes(&self, server: &ServerView) -> bool {
        server.cut.is_some()
            || self.failed.contains(&server.id)
            || self.full.contains(&server.id)
            || self.hung.contains(&server.id)
    }

    /// The frontend's backend, or the chosen member of its group.
    fn backend_for(
        &self,
        frontend: &FrontendView,
        own: Option<&ServerView>,
        again: Option<ServerId>,
        ctx: &mut DispatchContext<'_>,
    ) -> Option<Arc<BackendView>> {
        let routes = &ctx.view.routes;
        let place = match &frontend.to {
            Target::Backend(place) => *place,
            Target::Group(group) => {
                let request = GroupClient {
                    client: self.client,
                    own,
                    again,
                    current: self.backend().map(|b| b.name.as_str()),
                    excludes: &|s| self.excludes(s),
                };
                member(routes, group, &request, ctx.turns.of(&group.name))?
            }
        };
        routes.backends.get(place).cloned()
    }

    /// Whether a queued session should stay in `queue` under a new view.
    pub fn still_wants(&self, queue: &Queue, view: &View, now: Timestamp) -> bool {
        match queue {
            Queue::Server(server) => {
                let found = view.routes.server(*server);
                found.is_some_and(|(b, s)| {
                    let place = b.servers.iter().position(|other| other.id == s.id);
                    let place = place.map(|i| b.bound_as(i));
                    let pin = self.pin(view, b);
                    let is_right =
                        pin.is_none_or(|(of, pinned)| of.name == b.name && place == Some(pinned));
                    // A backup server that is giving up its sticky clients may still accept new
                    // ones.
                    let takes = s.accepts(ClientKind::Bound) || s.accepts(ClientKind::New);
                    takes
                        && is_right
                        && !self.has_begun_to_hang(s)
                        && !self.has_fallen_silent(s, view)
                })
            }
            Queue::Backend { .. } => self.backend_in(view).is_some_and(|b| {
                let open = open_to_new_clients(b);
                let takes = |i: &usize| queue.takes(b.servers[*i].id, true);
                let own = self.sticky_server(view, now);
                self.pin(view, b).is_none()
                    && open.iter().any(takes)
                    && own.is_none_or(|own| self.is_avoided(own))
                    // A client diverted from a suspect server chooses again once that server is
                    // down.
                    && (self.tie != Tie::Diverted || own.is_some())
            }),
        }
    }

    fn wait_for_any(&mut self) -> Step {
        let Some(backend) = self.backend() else {
            return Step::GiveUp(CloseReason::Internal);
        };
        let excluded = backend.servers.iter().filter(|s| self.excludes(s));
        let line = QueueRequest {
            queue: Queue::Backend {
                except: excluded.map(|s| s.id).collect(),
            },
            longest: 0,
            within: backend.queue_timeout,
        };
        self.phase = Phase::QueuedForAny;
        Step::Wait(line)
    }

    /// Uses a slot from the backend's queue. Meanwhile another session may have bound the client,
    /// or its sticky server may have recovered. That server then takes precedence.
    fn got_any(&mut self, server: ServerId, ctx: &mut DispatchContext<'_>) -> Step {
        // The server may have been added while the session was queued, so the route is renewed.
        let backend = self.backend_in(ctx.view);
        let Some(backend) = backend.filter(|b| self.pin(ctx.view, b).is_none()) else {
            return self.choose(ctx);
        };
        let Some(i) = backend.servers.iter().position(|s| s.id == server) else {
            return self.choose(ctx);
        };
        if let Some(route) = &mut self.route {
            route.backend = backend.clone();
        }
        self.slot = Some(server);
        let own = self.sticky_server(ctx.view, ctx.now);
        match own.filter(|own| !(self.tie == Tie::Diverted && self.is_avoided(own))) {
            None => self.go_to(i, false, ctx),
            Some(own) if own.id == server => {
                self.followed = Some(server);
                self.tie = Tie::Belongs;
                self.balanced = false;
                self.go_to(i, true, ctx)
            }
            Some(_) => self.choose(ctx),
        }
    }

    /// Whether this session avoids the sticky server while the binding stays.
    fn is_avoided(&self, own: &ServerView) -> bool {
        own.is_suspect() || self.excludes(own)
    }

    /// The server that the client is pinned to, in `here` or in another member of its group.
    fn pin<'v>(&self, view: &'v View, here: &'v BackendView) -> Option<(&'v BackendView, usize)> {
        let in_that = |b: &'v BackendView| Some((b, b.pinned(self.client)?));
        match view.routes.frontend_at(self.protocol, self.local) {
            Some(frontend) => view.routes.behind(frontend).find_map(in_that),
            None => in_that(here),
        }
    }

    /// The backend of the current attempt, as it is in `view`.
    fn backend_in<'v>(&self, view: &'v View) -> Option<&'v Arc<BackendView>> {
        let name = &self.backend()?.name;
        view.routes.backends.iter().find(|b| b.name == *name)
    }
}

#[derive(Clone, Debug)]
struct Route {
    backend: Arc<BackendView>,
    /// The frontend is direct, so no rules return the replies to a client's address to the proxy.
    is_direct: bool,
    watches_replies: bool,
    mode: Mode,
    client_timeout: Duration,
    client_fin_timeout: Duration,
    client_keepalive: Duration,
    udp_timeout: Duration,
}

impl Route {
    fn of(frontend: &FrontendView, backend: Arc<BackendView>, port: u16) -> Route {
        Route {
            backend,
            is_direct: frontend.spec.is_direct(),
            watches_replies: replies::is_watched(&frontend.spec, port),
            mode: frontend.spec.mode,
            client_timeout: frontend.spec.client_timeout,
            client_fin_timeout: frontend.spec.client_fin_timeout,
            client_keepalive: frontend.spec.keepalive,
            udp_timeout: frontend.spec.udp_timeout,
        }
    }
}

#[cfg(test)]
mod tests;
