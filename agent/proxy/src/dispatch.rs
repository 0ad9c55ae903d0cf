//! Executes the steps of `ha_core::routing::dispatch` until a TCP or UDP session has a server.
//!
//! The core decides the order: this module performs each [`Step`] and reports the result. A
//! [`Connector`] supplies the protocol-specific parts.

use crate::binder;
use crate::entry::SessionEntry;
use crate::events::ProxyEvent;
use crate::listener_query::Attempt;
use crate::pool::{Acquired, QueueTicket, Slot};
use crate::records::SessionClose;
use crate::stats::ServerStats;
use crate::trace::SessionTrace;
use crate::worker::Worker;
use ha_core::base::id::ServerId;
use ha_core::routing::close::CloseReason;
use ha_core::routing::connects::{self, Connect};
use ha_core::routing::dispatch::{
    AskAgent, BindingState, COMMIT_WAIT, Dispatch, Forward, QueueRequest, Step, StepResult,
};
use ha_core::routing::waiters::Queue;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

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

    /// Whether the client, whose dispatch `began` then, is sending a job. Its bytes stay unread.
    async fn has_job(&self, _began: Instant) -> bool {
        false
    }

    /// Keeps that job for `pause`, until the next attempt to find a server.
    async fn keep_job(&self, _pause: Duration) -> Result<(), CloseReason> {
        Err(CloseReason::Internal)
    }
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
    server: Option<S>,
    slot: Option<Slot>,
    stats: Option<Arc<ServerStats>>,
    trace: SessionTrace,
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

impl<S> ServerHold<S> {
    /// Creates the hold for an HTTP request that needs a new server connection.
    pub(super) fn for_request(worker: &Worker, entry: &SessionEntry) -> Self {
        let asked = worker.now();
        entry.history().note_server_change(entry.wall_time(asked));
        ServerHold {
            trace: SessionTrace::for_request(asked),
            ..ServerHold::default()
        }
    }

    pub(super) const fn server(&self) -> Option<&S> {
        self.server.as_ref()
    }

    /// The connection and its server's stats, after a successful dispatch.
    pub(super) fn connected(&mut self) -> Result<(&mut S, &Arc<ServerStats>), CloseReason> {
        self.server
            .as_mut()
            .zip(self.stats.as_ref())
            .ok_or(CloseReason::Internal)
    }

    /// Takes the connection and leaves the slot. The caller must close the connection first.
    pub(super) const fn take_server(&mut self) -> Option<S> {
        self.server.take()
    }

    /// Reverses [`ServerHold::take_server`].
    pub(super) fn with_server(self, server: S) -> Self {
        ServerHold {
            server: Some(server),
            ..self
        }
    }

    pub(super) fn trace(&self) -> &SessionTrace {
        &self.trace
    }

    /// Leaves the backend, and returns the trace for the request's log line.
    pub(super) fn take_trace(&mut self) -> SessionTrace {
        let mut trace = std::mem::take(&mut self.trace);
        trace.rest();
        trace
    }

    /// Frees the slot and leaves the backend between two HTTP requests.
    pub(super) fn rest(&mut self, entry: &SessionEntry, server: ServerId) {
        self.slot = None;
        self.trace.rest();
        entry.wait_for(Some(server));
    }

    /// Takes a slot for the next HTTP request. Returns `false` if none is free.
    pub(super) fn resume(
        &mut self,
        worker: &Worker,
        entry: &SessionEntry,
        server: ServerId,
    ) -> bool {
        if self.slot.is_none()
            && let Some(stats) = &self.stats
            && let Some(slot) = stats.pool().try_acquire()
        {
            self.slot = Some(slot);
            entry.set_server(server);
            self.trace.again(worker, entry);
        }
        self.slot.is_some()
    }

    /// Describes the end of this connection, for the history and the log.
    pub(super) fn ending<'a>(
        &'a self,
        worker: &'a Worker,
        entry: &'a SessionEntry,
        reason: CloseReason,
    ) -> SessionClose<'a> {
        SessionClose::new(worker, entry, &self.trace, self.slot.is_some(), reason)
    }

    /// Closes before freeing the slot, or the server could briefly exceed its `maxconn`.
    pub(super) fn close(&mut self) {
        self.server = None;
        self.slot = None;
    }

    /// Keeps a granted slot, unless its server has left the view.
    fn keep_slot(
        &mut self,
        worker: &Worker,
        entry: &SessionEntry,
        slot: Slot,
    ) -> Result<StepResult, CloseReason> {
        let server = slot.server().ok_or(CloseReason::Internal)?;
        self.stats = worker.counted_view().server(server).cloned();
        if self.stats.is_none() {
            return Ok(StepResult::ServerChanged);
        }
        entry.wait_for(Some(server));
        self.slot = Some(slot);
        Ok(StepResult::GotSlot(server))
    }

    /// Frees the slot, and resets a connection that is unused because the client was bound elsewhere.
    fn release_server(&mut self, entry: &SessionEntry) {
        if self.server.take().is_some() {
            self.trace.disconnected();
            entry.wait_for(entry.server());
        }
        self.slot = None;
    }

    /// Frees the slot. Ending the server's sessions then no longer affects this one.
    pub(super) fn release_slot(&mut self, entry: &SessionEntry, server: ServerId) {
        self.slot = None;
        entry.wait_for(Some(server));
    }

    fn note_reached(&mut self, worker: &Worker) {
        self.trace.connected(worker.now());
        if let Some(stats) = &self.stats {
            stats.count_connected();
        }
    }

    /// Records that the server is alive, and reports it if the previous connect had failed.
    pub(super) fn note_working(&self, worker: &Worker, server: ServerId) {
        let Some(stats) = &self.stats else { return };
        if stats.clear_failure() {
            let report = worker.shared().events();
            report.send(ProxyEvent::ConnectWorked { server });
        }
    }

    /// Reports whether the port was open, if the result says so.
    fn note_port(
        &self,
        worker: &Worker,
        entry: &SessionEntry,
        attempt: &Attempt,
        result: StepResult,
    ) {
        let Some(stats) = &self.stats else { return };
        let has_worked = match result {
            StepResult::Connected => true,
            StepResult::ConnectFailed | StepResult::ConnectTimedOut | StepResult::NotListening => {
                false
            }
            _ => return,
        };
        let connect = Connect {
            server: attempt.server,
            port: attempt.address.port(),
            began: attempt.began,
            has_worked,
        };
        let is_single = || connects::is_single(&worker.counted_view().view().routes, entry.local());
        if stats.note_connect(worker.now(), &connect, is_single) {
            worker
                .shared()
                .events()
                .send(ProxyEvent::ClientConnect(connect));
        }
    }

    /// Counts and reports a failed connect.
    pub(super) fn note_failed(&self, worker: &Worker, server: ServerId) {
        let Some(stats) = &self.stats else { return };
        stats.count_connect_error();
        let report = worker.shared().events();
        report.send(ProxyEvent::ConnectFailed { server });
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
    Dispatch::new(entry.protocol(), entry.client().ip(), entry.local())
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
    entry.set_dispatching(true);
    let found = run_steps(worker, entry, client, dispatch, held, happened).await;
    entry.set_dispatching(false);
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
    let began = Instant::now();
    let mut gave_up_at = None;
    loop {
        happened = match worker.next_step(dispatch, happened) {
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
                let binding = worker.shared().binder().bind(key, proposal, remembered);
                let bound = binding.entry;
                pending = Some(AwaitedBinding::of(binding));
                StepResult::Bound(bound)
            }
            Step::Refresh(key, used) => {
                pending = Some(AwaitedBinding::of(
                    worker.shared().binder().refresh(key, used),
                ));
                StepResult::Refreshed
            }
            Step::Reserve(server) => {
                let backend = dispatch.backend().map(|b| b.name.as_str());
                held.trace.enter(worker, entry, backend);
                held.release_server(entry);
                let counted = worker.counted_view();
                match counted.server(server).map(|s| s.pool().try_acquire()) {
                    Some(Some(slot)) => held.keep_slot(worker, entry, slot)?,
                    Some(None) => StepResult::SlotTaken,
                    None => StepResult::ServerChanged,
                }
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
                    began: worker.now(),
                    server,
                    address,
                    within,
                    ask_agent,
                };
                if let Some(stats) = &held.stats {
                    held.trace
                        .connects(worker, entry, stats, dispatch.is_balanced());
                }
                let query = worker.shared().listener_query();
                let mut result = tokio::select! {
                    biased;
                    // This comes first, because a purge does not see a session that is connecting.
                    () = server_changed(worker, dispatch) => StepResult::ServerChanged,
                    outcome = client.connect(address, source, within) => {
                        note_outcome::<C>(worker, entry, held, &attempt, outcome)?
                    }
                    () = attempt.found_closed(query), if ask_agent != AskAgent::Never => {
                        held.note_failed(worker, server);
                        StepResult::NotListening
                    }
                };
                if C::PROVES_LIVENESS {
                    held.note_port(worker, entry, &attempt, result);
                }
                if result != StepResult::Connected {
                    held.release_slot(entry, server);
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
                held.release_server(entry);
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
            Step::Forward(forward) => {
                if forward.binding == BindingState::Uncommitted {
                    worker.shared().stats().count_uncommitted_binding();
                }
                for server in dispatch.abandoned_servers() {
                    let counted = worker.counted_view();
                    if let Some((backend, _)) = counted.view().routes.server(*server) {
                        let sessions = worker.shared().client_sessions();
                        sessions.leave(worker.now(), entry.client().ip(), *server, backend.on_down);
                    }
                }
                return Ok(forward);
            }
            Step::GiveUp(reason) => {
                let is_first_round = gave_up_at.is_none();
                let since = *gave_up_at.get_or_insert_with(Instant::now);
                let pause = dispatch
                    .start_over(reason, since.elapsed(), worker.counted_view().view())
                    .ok_or(reason)?;
                held.release_server(entry);
                if is_first_round && !client.has_job(began).await {
                    return Err(reason);
                }
                client.keep_job(pause).await?;
                StepResult::Paused
            }
        }
    }
}

/// Completes when the server that the session is connecting to may no longer get it.
async fn server_changed(worker: &Worker, dispatch: &Dispatch) {
    loop {
        let changed = worker.routes_changed();
        if !dispatch.still_connects(worker.counted_view().view()) {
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
            held.note_reached(worker);
            if C::PROVES_LIVENESS {
                held.note_working(worker, server);
            }
            Ok(StepResult::Connected)
        }
        Err(ConnectError::ClientGone) => Err(CloseReason::ClientGone),
        Err(ConnectError::Resources(error)) => {
            tracing::warn!(%address, %error, "failed to connect to server: this machine is out of resources");
            worker.shared().note_shed();
            Err(CloseReason::Resources)
        }
        Err(ConnectError::NoPort(error)) => {
            tracing::warn!(%address, %error, "no source port left towards this server; trying another server");
            Ok(StepResult::NoPortLeft)
        }
        Err(ConnectError::Server(error)) => {
            held.note_failed(worker, server);
            tracing::debug!(client = %entry.client(), %address, %error, "connect failed");
            Ok(StepResult::ConnectFailed)
        }
        Err(ConnectError::TimedOut) => {
            held.note_failed(worker, server);
            held.trace.note_connect_timeout();
            tracing::debug!(client = %entry.client(), %address, "connect timed out");
            Ok(StepResult::ConnectTimedOut)
        }
    }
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
    held.release_server(entry);
    let Some(acquired) = acquire(worker, dispatch, &request) else {
        return Ok(StepResult::ServerChanged);
    };
    let slot = match acquired {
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
    held.keep_slot(worker, entry, slot)
}

/// Returns `None` if the requested servers have left the view since the choice.
fn acquire(worker: &Worker, dispatch: &Dispatch, request: &QueueRequest) -> Option<Acquired> {
    let counted = worker.counted_view();
    match &request.queue {
        Queue::Server(server) => {
            let stats = counted.server(*server)?;
            Some(stats.pool().acquire(request.longest))
        }
        Queue::Backend { except } => {
            let of_backend = dispatch.backend().into_iter().flat_map(|b| &b.servers);
            let pools: Vec<_> = of_backend
                .filter_map(|s| counted.server(s.id))
                .map(|stats| stats.pool())
                .collect();
            let queue = pools.first()?.wait_queue();
            Some(queue.acquire_any(pools.into_iter(), except.clone()))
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
    let waited = worker.shared().gate().queue_timeout(request.within);
    tokio::pin!(waited);
    loop {
        let changed = worker.routes_changed();
        let now = worker.shared().wall_time();
        if !dispatch.still_wants(&request.queue, worker.counted_view().view(), now) {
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
