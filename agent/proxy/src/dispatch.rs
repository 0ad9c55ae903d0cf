//! Executes the steps of `ha_core::routing::dispatch` until a TCP or UDP session has a server.
//!
//! The core decides the order: this module performs each [`Step`] and reports the result. A
//! [`Connector`] supplies the protocol-specific parts.

use crate::binder;
use crate::entry::SessionEntry;
use crate::events::ProxyEvent;
use crate::listener_query::Attempt;
use crate::pool::{Acquired, QueueTicket, Slot};
use crate::stats::{RouteStats, ServerStats};
use crate::trace::SessionTrace;
use crate::worker::Worker;
use ha_core::base::id::ServerId;
use ha_core::routing::balance::Loads;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::{
    AskAgent, COMMIT_WAIT, Dispatch, DispatchContext, Forward, QueueRequest, Step, StepResult,
};
use ha_core::routing::view::ServerView;
use ha_core::routing::waiters::Queue;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The protocol-specific parts of connecting a client to a server.
pub(super) trait Connector {
    /// The connection to a server.
    type Server;
    /// Whether a successful connect proves that the server is alive.
    const PROVES_LIVENESS: bool;

    /// Connects with the timeout `within`, from the address `source` if given.
    async fn connect(
        &self,
        address: SocketAddr,
        source: Option<IpAddr>,
        within: Duration,
    ) -> Result<Self::Server, ConnectError>;

    /// Completes when the client aborts, if the protocol can detect that.
    async fn gone(&self);
}

/// Why a connect failed.
pub(super) enum ConnectError {
    /// The server refused or was not reachable.
    Server(io::Error),
    TimedOut,
    /// This machine has no source port left towards that address.
    NoPort(io::Error),
    /// This machine has no descriptor or memory left.
    Resources(io::Error),
    ClientGone,
}

/// A session's server connection and slot. It lives outside the future, so that it is still
/// available when the session is aborted.
pub(super) struct ServerHold<S> {
    pub(super) server: Option<S>,
    pub(super) slot: Option<Slot>,
    pub(super) stats: Option<Arc<ServerStats>>,
    pub(super) trace: SessionTrace,
}

impl<S> Default for ServerHold<S> {
    fn default() -> Self {
        ServerHold {
            server: None,
            slot: None,
            stats: None,
            trace: SessionTrace::default(),
        }
    }
}

/// A binding that this session requested.
struct AwaitedBinding {
    committed: oneshot::Receiver<()>,
    deadline: Instant,
}

impl AwaitedBinding {
    fn of(binding: binder::Binding) -> AwaitedBinding {
        AwaitedBinding {
            committed: binding.committed,
            deadline: Instant::now() + COMMIT_WAIT,
        }
    }

    /// Whether the binding is committed before the deadline.
    async fn committed(mut self) -> bool {
        match self.committed.try_recv() {
            Ok(()) => true,
            Err(oneshot::error::TryRecvError::Closed) => false,
            Err(oneshot::error::TryRecvError::Empty) => matches!(
                timeout_at(self.deadline, &mut self.committed).await,
                Ok(Ok(()))
            ),
        }
    }
}

/// Starts the dispatch of a new session.
pub(super) fn begin(entry: &SessionEntry) -> Dispatch {
    Dispatch::new(entry.protocol, entry.client().ip(), entry.local)
}

/// Finds a server and connects to it. `happened` is the result of the previous step.
pub(super) async fn find_server<C: Connector>(
    worker: &Worker,
    entry: &SessionEntry,
    client: &C,
    dispatch: &mut Dispatch,
    held: &mut ServerHold<C::Server>,
    happened: StepResult,
) -> Result<Forward, CloseReason> {
    let found = run_steps(worker, entry, client, dispatch, held, happened).await;
    found.inspect_err(|reason| {
        let backend = dispatch.backend().map(|b| b.name.as_str());
        held.trace.enter(worker, entry, backend);
        held.trace.gave_up(*reason);
    })
}

async fn run_steps<C: Connector>(
    worker: &Worker,
    entry: &SessionEntry,
    client: &C,
    dispatch: &mut Dispatch,
    held: &mut ServerHold<C::Server>,
    mut happened: StepResult,
) -> Result<Forward, CloseReason> {
    let mut pending: Option<AwaitedBinding> = None;
    // How long the last refusal waited for the server's agent.
    let mut waited = Duration::ZERO;
    loop {
        happened = match next(worker, dispatch, happened) {
            Step::Settle => {
                if let Some(older) = pending.take() {
                    older.committed().await;
                }
                StepResult::Settled
            }
            Step::Bind {
                key,
                proposal,
                remembered,
            } => {
                let binding = worker.shared.binder.bind(key, proposal, remembered);
                let bound = binding.entry;
                pending = Some(AwaitedBinding::of(binding));
                StepResult::Bound(bound)
            }
            Step::Refresh(key, used) => {
                pending = Some(AwaitedBinding::of(worker.shared.binder.refresh(key, used)));
                StepResult::Refreshed
            }
            Step::Wait(request) => {
                let backend = dispatch.backend().map(|b| b.name.as_str());
                held.trace.enter(worker, entry, backend);
                slot(worker, entry, client, dispatch, request, held).await?
            }
            Step::Connect {
                server,
                address,
                source,
                within,
                ask_agent,
            } => {
                let attempt = Attempt {
                    server,
                    address,
                    within,
                };
                if let Some(stats) = &held.stats {
                    held.trace
                        .connects(worker, entry, stats, dispatch.is_balanced());
                }
                let query = worker.shared.listener_query.get();
                let mut result = tokio::select! {
                    biased;
                    // This comes first, because a purge does not see a session that is connecting.
                    () = server_changed(worker, dispatch) => StepResult::ServerChanged,
                    outcome = client.connect(address, source, within) => {
                        note_outcome::<C>(worker, entry, held, &attempt, outcome)?
                    }
                    () = attempt.found_closed(query), if ask_agent != AskAgent::Never => {
                        note_failed(worker, held, server);
                        StepResult::NotListening
                    }
                };
                if result != StepResult::Connected {
                    release_slot(entry, held, server);
                }
                if result == StepResult::ConnectFailed && ask_agent == AskAgent::IfSlowOrRefused {
                    let refused = Instant::now();
                    if attempt.is_closed(query).await {
                        result = StepResult::NotListening;
                    }
                    waited = refused.elapsed();
                }
                if result == StepResult::NotListening {
                    tracing::debug!(client = %entry.client(), %address, "the server's agent reports that the application is not listening");
                }
                result
            }
            Step::Pause(pause) => {
                release_server(entry, held);
                sleep(pause.saturating_sub(std::mem::take(&mut waited))).await;
                StepResult::Paused
            }
            Step::Commit => {
                let committed = match pending.take() {
                    Some(binding) => binding.committed().await,
                    None => false,
                };
                if committed {
                    StepResult::Committed
                } else {
                    StepResult::Uncommitted
                }
            }
            Step::Forward(forward) => return Ok(forward),
            Step::GiveUp(reason) => return Err(reason),
        }
    }
}

/// Completes when the server that the session is connecting to may no longer get it.
async fn server_changed(worker: &Worker, dispatch: &Dispatch) {
    loop {
        let changed = worker.routes_changed.notified();
        if !dispatch.still_connects(&worker.counted_view().view) {
            return;
        }
        changed.await;
    }
}

/// Counts a finished connect, and keeps its connection.
fn note_outcome<C: Connector>(
    worker: &Worker,
    entry: &SessionEntry,
    held: &mut ServerHold<C::Server>,
    &Attempt {
        server, address, ..
    }: &Attempt,
    outcome: Result<C::Server, ConnectError>,
) -> Result<StepResult, CloseReason> {
    match outcome {
        Ok(connected) => {
            held.server = Some(connected);
            entry.set_server(server);
            note_reached(worker, held);
            if C::PROVES_LIVENESS {
                note_working(worker, held, server);
            }
            Ok(StepResult::Connected)
        }
        Err(ConnectError::ClientGone) => Err(CloseReason::ClientGone),
        Err(ConnectError::Resources(error)) => {
            tracing::warn!(%address, %error, "failed to connect to server: this machine is out of resources");
            let shared = &worker.shared;
            shared.report.note_shed(shared.stats.sessions.load(Relaxed));
            Err(CloseReason::Resources)
        }
        Err(ConnectError::NoPort(error)) => {
            tracing::warn!(%address, %error, "no source port left towards this server; trying another server");
            Ok(StepResult::NoPortLeft)
        }
        Err(ConnectError::Server(error)) => {
            note_failed(worker, held, server);
            tracing::debug!(client = %entry.client(), %address, %error, "connect failed");
            Ok(StepResult::ConnectFailed)
        }
        Err(ConnectError::TimedOut) => {
            note_failed(worker, held, server);
            held.trace.timed_out = true;
            tracing::debug!(client = %entry.client(), %address, "connect timed out");
            Ok(StepResult::ConnectTimedOut)
        }
    }
}

/// Frees the slot, and resets a connection that is unused because the client was bound elsewhere.
fn release_server<S>(entry: &SessionEntry, held: &mut ServerHold<S>) {
    if held.server.take().is_some() {
        held.trace.disconnected();
        entry.wait_for(entry.server());
    }
    held.slot = None;
}

/// Frees the slot. Ending the server's sessions then no longer affects this one.
pub(super) fn release_slot<S>(entry: &SessionEntry, held: &mut ServerHold<S>, server: ServerId) {
    held.slot = None;
    entry.wait_for(Some(server));
}

fn next(worker: &Worker, dispatch: &mut Dispatch, happened: StepResult) -> Step {
    let counted = worker.counted_view();
    let mut loads = WorkerLoads {
        worker,
        stats: &counted.stats,
    };
    dispatch.step(
        happened,
        &mut DispatchContext {
            view: &counted.view,
            now: (worker.shared.clock.wall)(),
            turns: &mut worker.turns.borrow_mut(),
            loads: &mut loads,
            pending: &*worker.shared.binder,
        },
    )
}

fn note_reached<S>(worker: &Worker, held: &mut ServerHold<S>) {
    held.trace.connected((worker.shared.clock.now)());
    if let Some(stats) = &held.stats {
        stats.total.fetch_add(1, Relaxed);
    }
}

/// Records that the server is alive, and reports it if the previous connect had failed.
pub(super) fn note_working<S>(worker: &Worker, held: &ServerHold<S>, server: ServerId) {
    let Some(stats) = &held.stats else { return };
    if stats.failing.load(Relaxed) && stats.failing.swap(false, Relaxed) {
        let report = &worker.shared.report;
        report.send(ProxyEvent::ConnectWorked { server });
    }
}

/// Counts and reports a failed connect.
pub(super) fn note_failed<S>(worker: &Worker, held: &ServerHold<S>, server: ServerId) {
    let Some(stats) = &held.stats else { return };
    stats.connect_errors.fetch_add(1, Relaxed);
    stats.failing.store(true, Relaxed);
    let report = &worker.shared.report;
    report.send(ProxyEvent::ConnectFailed { server });
}

struct WorkerLoads<'a> {
    worker: &'a Worker,
    stats: &'a Rc<RouteStats>,
}

impl Loads for WorkerLoads<'_> {
    fn sessions(&self, server: &ServerView) -> u32 {
        self.stats
            .servers
            .get(&server.id)
            .map_or(0, |s| s.pool.used().saturating_add(s.pool.waiting()))
    }

    fn limit(&self, server: &ServerView) -> u32 {
        let stats = self.stats.servers.get(&server.id);
        // The session being dispatched counts towards its backend.
        stats.map_or(server.maxconn, |s| s.pool.limit(1))
    }

    fn random(&mut self) -> u64 {
        self.worker.random()
    }
}

/// Maximum accepted sessions that wait for a frontend at its `maxconn`. Further ones are rejected.
const FRONTEND_QUEUE: u32 = 1024;

/// Takes a frontend slot, waiting up to the backend's queue timeout.
pub(crate) async fn take_frontend_slot(
    worker: &Worker,
    entry: &SessionEntry,
    client: &impl Connector,
) -> Result<Slot, CloseReason> {
    match entry.frontend.pool.acquire(FRONTEND_QUEUE) {
        Acquired::Now(place) => Ok(place),
        Acquired::Full => Err(CloseReason::QueueFull),
        Acquired::Later(turn) => {
            let bound = queue_timeout(worker, entry).ok_or(CloseReason::NoFrontend)?;
            tokio::select! {
                biased;
                place = timeout(bound, turn) => place.map_err(|_| CloseReason::QueueTimeout),
                () = client.gone() => Err(CloseReason::ClientGone),
            }
        }
    }
}

fn queue_timeout(worker: &Worker, entry: &SessionEntry) -> Option<Duration> {
    let routes = &worker.counted_view().view.routes;
    let frontend = routes.frontend_at(entry.protocol, entry.local)?;
    // The group member is not chosen yet, so use the longest timeout.
    routes.behind(frontend).map(|b| b.queue_timeout).max()
}

/// Takes a server slot, queueing if necessary.
async fn slot<C: Connector>(
    worker: &Worker,
    entry: &SessionEntry,
    client: &C,
    dispatch: &Dispatch,
    request: QueueRequest,
    held: &mut ServerHold<C::Server>,
) -> Result<StepResult, CloseReason> {
    release_server(entry, held);
    let slot = match acquire(worker, dispatch, &request)? {
        Acquired::Now(slot) => slot,
        Acquired::Full => return Ok(StepResult::QueueFull),
        Acquired::Later(turn) => {
            entry.wait_for(match request.queue {
                Queue::Server(server) => Some(server),
                Queue::Backend { .. } => None,
            });
            held.trace.waits(turn.place());
            match wait_in_queue(worker, client, dispatch, turn, &request).await? {
                Ok(slot) => slot,
                Err(happened) => return Ok(happened),
            }
        }
    };
    let server = slot.server().ok_or(CloseReason::Internal)?;
    held.stats = worker.counted_view().stats.servers.get(&server).cloned();
    if held.stats.is_none() {
        return Ok(StepResult::ServerChanged);
    }
    entry.wait_for(Some(server));
    held.slot = Some(slot);
    Ok(StepResult::GotSlot(server))
}

fn acquire(
    worker: &Worker,
    dispatch: &Dispatch,
    request: &QueueRequest,
) -> Result<Acquired, CloseReason> {
    let counted = worker.counted_view();
    let servers = &counted.stats.servers;
    match &request.queue {
        Queue::Server(server) => {
            let stats = servers.get(server).ok_or(CloseReason::NoServer)?;
            Ok(stats.pool.acquire(request.longest))
        }
        Queue::Backend { except } => {
            let of_backend = dispatch.backend().into_iter().flat_map(|b| &b.servers);
            let pools: Vec<_> = of_backend
                .filter_map(|s| servers.get(&s.id))
                .map(|stats| &stats.pool)
                .collect();
            let queue = pools.first().ok_or(CloseReason::NoServer)?.wait_queue();
            Ok(queue.acquire_any(pools.into_iter(), except.clone()))
        }
    }
}

async fn wait_in_queue(
    worker: &Worker,
    client: &impl Connector,
    dispatch: &Dispatch,
    mut turn: QueueTicket,
    request: &QueueRequest,
) -> Result<Result<Slot, StepResult>, CloseReason> {
    let waited = sleep(request.within);
    tokio::pin!(waited);
    loop {
        let changed = worker.routes_changed.notified();
        let now = (worker.shared.clock.wall)();
        if !dispatch.still_wants(&request.queue, &worker.counted_view().view, now) {
            // Yield, so that a session that rejoins the same queue at once cannot starve the
            // worker.
            tokio::task::yield_now().await;
            return Ok(Err(StepResult::ServerChanged));
        }
        tokio::select! {
            biased;
            slot = &mut turn => return Ok(Ok(slot)),
            () = changed => {}
            () = client.gone() => return Err(CloseReason::ClientGone),
            () = &mut waited => return Ok(Err(StepResult::QueueTimeout)),
        }
    }
}
