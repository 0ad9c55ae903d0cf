//! The thread-local state of one worker: its view, cached counters, sessions and buffer.
//!
//! Workers share only [`Shared`] and the handoff queues. `run` has the worker's main loop.

use super::cutoff;
use super::entry::{REPLY_INTERVAL, SessionEntry, Side, SocketWatch};
use super::outbox::Outbox;
use super::pause::PausedSessions;
use super::shared::Shared;
use super::stats::{CountedView, FrontendStats, ServerStats};
use super::sweep::Sweep;
use super::table::Table;
use crate::platform::splice::Pipes;
use crate::signs::SignSearch;
use crate::tcp::stream::Accepted;
use ha_core::base::hash::mix;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::model::Protocol;
use ha_core::routing::balance::{Loads, RoundRobinStates};
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::{
    Dispatch, DispatchContext, Forward, RecentBinding, Step, StepResult, binding_after_trial,
};
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::routing::sticky_use::StickyUse;
use ha_core::routing::trials::Trials;
use ha_core::routing::view::{ServerView, View};
use std::cell::{Cell, RefCell, RefMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

/// The size of the worker's buffer, and so of the largest read, in bytes.
pub(super) const BUFFER: usize = 64 * 1024;

/// Minimum milliseconds between a worker's warnings about peers outside `accept_proxy`.
const UNTRUSTED_WARNING_INTERVAL: u32 = 10_000;

/// The longest interval between gate checks while the worker has sessions.
const TICK: Duration = Duration::from_millis(5);

/// The tick interval of a worker without sessions.
const IDLE_TICK: Duration = Duration::from_millis(500);

/// Shorter than the time after which a connect counts as slow.
const SPARE_TIMER_DELAY: Duration = Duration::from_millis(50);

/// Owns an accepted connection, and admits it on the given worker.
pub(crate) type Handoff = Box<dyn FnOnce(&Rc<Worker>) + Send>;

/// The state of one worker. Never leaves its thread.
pub(super) struct Worker {
    index: usize,
    shared: Arc<Shared>,
    table: Arc<Table>,
    /// The handoff queues of all workers, by index.
    handoffs: Vec<mpsc::Sender<Handoff>>,
    sweep: Sweep,
    paused: PausedSessions,
    buffer: RefCell<Box<[u8]>>,
    pipes: Pipes,
    /// Fires when servers or frontends have changed.
    routes_changed: Notify,
    /// Fires when an idle worker gets a session.
    first_session: Notify,
    /// Connection history entries.
    journal: Outbox<JournalEntry>,
    /// Lines of the session log.
    log: Outbox<LogLine>,
    view: RefCell<watch::Receiver<Arc<View>>>,
    counted: RefCell<Rc<CountedView>>,
    turns: RefCell<RoundRobinStates>,
    random: Cell<u64>,
    sessions_begun: Cell<u64>,
    coarse: Cell<u32>,
    /// The `coarse` time of the last warning about a peer outside `accept_proxy`.
    untrusted_warned_at: Cell<Option<u32>>,
}

impl Worker {
    pub(super) fn new(
        index: usize,
        shared: Arc<Shared>,
        mut view: watch::Receiver<Arc<View>>,
        (journal, log): (Outbox<JournalEntry>, Outbox<LogLine>),
        handoffs: Vec<mpsc::Sender<Handoff>>,
    ) -> Rc<Worker> {
        let first = view.borrow_and_update().clone();
        let counted = CountedView::new(first, shared.stats(), None);
        Rc::new(Worker {
            index,
            table: shared.tables()[index].clone(),
            handoffs,
            sweep: Sweep::default(),
            paused: PausedSessions::new(shared.gate()),
            buffer: RefCell::new(vec![0; BUFFER].into_boxed_slice()),
            pipes: shared.capacity().pipe_pool(),
            routes_changed: Notify::new(),
            first_session: Notify::new(),
            journal,
            log,
            view: RefCell::new(view),
            counted: RefCell::new(Rc::new(counted)),
            turns: RefCell::new(RoundRobinStates::of_worker(index)),
            random: Cell::new(mix(shared.wall_time().0 ^ (index as u64) << 56)),
            sessions_begun: Cell::new(0),
            coarse: Cell::new(0),
            untrusted_warned_at: Cell::new(None),
            shared,
        })
    }

    pub(super) fn counted_view(&self) -> Rc<CountedView> {
        // An error means that the publisher is gone. The last view stays in use.
        if self.view.borrow().has_changed().unwrap_or(false) {
            self.refresh();
        }
        self.counted.borrow().clone()
    }

    fn refresh(&self) {
        let view = self.view.borrow_mut().borrow_and_update().clone();
        let old = self.counted.borrow().clone();
        let (routes, before) = (view.routes.clone(), old.view().routes.clone());
        let counted = Rc::new(CountedView::new(view, self.shared.stats(), Some(&old)));
        self.counted.replace(counted.clone());
        drop(old);
        if !Arc::ptr_eq(&routes, &before) {
            self.shared.stats().forget_all_but(&routes);
            self.turns
                .borrow_mut()
                .keep_only(|name| routes.has_balancer(name));
            cutoff::apply(&self.table, &counted, &before);
            self.routes_changed.notify_waiters();
        }
    }

    /// Returns a session ID that is unique within this proxy.
    fn next_session(&self) -> u64 {
        self.sessions_begun.set(self.sessions_begun.get() + 1);
        // The worker index is in the high bits. The ID stays exact when parsed as a double.
        (self.index as u64 + 1) << 45 | self.sessions_begun.get()
    }

    /// A pseudo-random number, good enough for load balancing.
    pub(super) fn random(&self) -> u64 {
        self.random.set(self.random.get().wrapping_add(1));
        mix(self.random.get())
    }

    /// Milliseconds since the proxy started, as of the last tick. It is at most one tick old while
    /// there are sessions.
    pub(super) fn coarse(&self) -> u32 {
        self.coarse.get()
    }

    fn update_coarse(&self) {
        self.coarse.set(self.shared.coarse());
    }

    /// Warns, with a rate limit, about a peer that is not in the frontend's `accept_proxy`.
    pub(super) fn warn_untrusted_peer(&self, frontend: &str, client: IpAddr) {
        let (now, warned_at) = (self.coarse(), self.untrusted_warned_at.get());
        if warned_at
            .is_none_or(|warned_at| now.wrapping_sub(warned_at) >= UNTRUSTED_WARNING_INTERVAL)
        {
            self.untrusted_warned_at.set(Some(now));
            tracing::warn!(%frontend, %client, "rejected connections from an address outside `accept_proxy`");
        }
    }

    /// Prepares to abort a client's connection. Closing it sends a reset, or nothing if the lease
    /// has expired. Packet mode needs no help with that: it checks the lease before every frame.
    pub(super) fn prepare_abort(&self, client: &impl Accepted) {
        if self.shared.intercepts() && self.shared.gate().has_lapsed(self.shared.now()) {
            client.silent_on_close();
        }
    }

    /// Whether the open TCP connections may send right now.
    pub(super) fn may_serve(&self) -> bool {
        self.shared.gate().carries_sessions(self.shared.now())
    }

    pub(super) fn has_lease(&self) -> bool {
        self.shared.gate().is_open(self.note_running())
    }

    /// Tells the self-check that this worker runs, and returns the time. The tick alone cannot show
    /// that, because a backlog of sessions or datagrams delays it for seconds.
    fn note_running(&self) -> Instant {
        let now = self.shared.now();
        self.shared.note_running(self.index, now);
        now
    }

    /// Pending while the sessions are paused.
    pub(super) fn poll_serving(&self, session: u64, cx: &Context<'_>) -> Poll<()> {
        if self.shared.gate().carries_sessions(self.note_running()) {
            return Poll::Ready(());
        }
        self.paused.wait(session, cx.waker());
        Poll::Pending
    }

    pub(super) fn now(&self) -> Instant {
        self.shared.now()
    }

    pub(super) fn index(&self) -> usize {
        self.index
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(super) fn handoffs(&self) -> &[mpsc::Sender<Handoff>] {
        &self.handoffs
    }

    pub(super) fn pipes(&self) -> &Pipes {
        &self.pipes
    }

    /// Lends the buffer that all sessions share. The caller must not keep it across an await.
    pub(super) fn buffer(&self) -> RefMut<'_, Box<[u8]>> {
        self.buffer.borrow_mut()
    }

    /// Completes at the next change of servers or frontends.
    pub(super) fn routes_changed(&self) -> Notified<'_> {
        self.routes_changed.notified()
    }

    /// Advances a dispatch with this worker's view and load-balancing state.
    pub(super) fn next_step(&self, dispatch: &mut Dispatch, happened: StepResult) -> Step {
        self.decide(|context| dispatch.step(happened, context))
    }

    fn decide<T>(&self, decision: impl FnOnce(&mut DispatchContext<'_>) -> T) -> T {
        let counted = self.counted_view();
        let mut context = DispatchContext {
            view: counted.view(),
            now: self.shared.wall_time(),
            turns: &mut self.turns.borrow_mut(),
            loads: &mut WorkerLoads {
                worker: self,
                counted: &counted,
            },
            pending: self.shared.binder(),
        };
        decision(&mut context)
    }

    /// Counts a new session, which the caller passes to [`Worker::add_session`] without yielding.
    pub(super) fn new_entry(
        &self,
        protocol: Protocol,
        client: SocketAddr,
        local: SocketAddr,
        frontend: &Arc<FrontendStats>,
        now: Instant,
    ) -> Arc<SessionEntry> {
        if self.table.len() == 0 {
            self.update_coarse();
            self.first_session.notify_one();
        }
        let (id, started) = (self.next_session(), self.shared.wall_time());
        self.shared.stats().count_session(frontend, now, started);
        let entry = SessionEntry::new(
            id,
            protocol,
            client,
            local,
            frontend.clone(),
            (now, started),
        );
        Arc::new(entry)
    }

    /// Adds a session to the table. `spawn` starts its task.
    pub(super) fn add_session(
        &self,
        entry: Arc<SessionEntry>,
        spawn: impl FnOnce() -> AbortHandle,
    ) {
        self.table.insert(entry, spawn);
    }

    /// Call this before the sockets close, because timer checks use their descriptors.
    pub(super) fn remove_session(&self, entry: &SessionEntry) {
        self.table.remove(entry);
        entry.flush_bytes();
    }

    pub(super) fn end_sessions(&self, reason: CloseReason) {
        self.table.cut(|_| Some(reason));
    }

    /// Starts the timers of a session that has got its server.
    pub(super) fn attach_server(
        &self,
        entry: &SessionEntry,
        server: Arc<ServerStats>,
        forward: &Forward,
        sockets: [SocketWatch; 2],
    ) {
        entry.attach_server(server, forward, sockets, self.coarse());
        entry.end_wait(&self.shared);
        self.sweep.watch(entry, self.coarse());
    }

    /// Restarts the idle timer of one side with a new timeout.
    pub(super) fn start_timer(&self, entry: &SessionEntry, side: Side, timeout: Duration) {
        let left = entry.timers().start(side, timeout, self.coarse());
        if left > 0 {
            self.sweep.check_no_later(entry, left, self.coarse());
        }
    }

    /// Records a half-close towards a side, which may shorten its timeout.
    pub(super) fn note_half_close(&self, entry: &SessionEntry, towards: Side) {
        if towards == Side::Client {
            // At the session's end, both sides have closed, and their order is unknown.
            entry.review_request(&self.shared, self.coarse(), Some(CloseReason::Finished));
        }
        if let Some(left) = entry.timers().half_closed(towards, self.coarse()) {
            self.sweep.check_no_later(entry, left, self.coarse());
        }
    }

    pub(super) fn note_received(&self, entry: &Arc<SessionEntry>, from: Side, bytes: usize) {
        let now = self.coarse();
        self.sweep.count(entry, from, bytes, now);
        match from {
            Side::Client if entry.reply().is_awaited() => {
                self.sweep.check_no_later(entry, REPLY_INTERVAL, now)
            }
            Side::Server if entry.reply().is_awaited() => self.note_reply(entry),
            _ => {}
        }
    }

    fn note_reply(&self, entry: &SessionEntry) {
        let Some(tried) = entry.note_reply(&self.shared, self.coarse()) else {
            return;
        };
        let binding =
            self.decide(|context| binding_after_trial(entry.client().ip(), tried, context));
        if let Some((key, proposal)) = binding.filter(|_| self.has_lease()) {
            self.shared
                .binder()
                .bind(key, proposal, RecentBinding::Replace);
        }
    }

    pub(super) fn note_sent(&self, entry: &SessionEntry, to: Side) {
        entry.timers().touch(to, self.coarse());
    }

    /// Builds and writes an entry of the connection history, if the history is enabled.
    pub(super) fn write_history(&self, build: impl FnOnce() -> JournalEntry) {
        if self.shared.stats().is_history_enabled() {
            self.journal.put(build(), self.coarse());
        }
    }

    pub(super) fn write_log(&self, line: LogLine) {
        self.log.put(line, self.coarse());
    }

    /// Writes a progress entry, so that a long session is in the history even if this machine fails.
    fn record_progress(&self, entry: &SessionEntry) {
        // An HTTP session may have no server between requests.
        if entry.server().is_some() {
            self.write_history(|| entry.progress_record());
        }
    }

    /// Returns the milliseconds until the session's next check, or the reason to end it.
    fn check_session(
        &self,
        entry: &SessionEntry,
        view: &View,
        now: Instant,
    ) -> Result<u32, CloseReason> {
        let (mut next, is_progress_due) = entry.check_timers(&view.routes, self.coarse(), now)?;
        let awaits_reply = entry.review_request(&self.shared, self.coarse(), None);
        if entry.review_document(&self.shared, self.coarse(), now) || awaits_reply {
            next = next.min(REPLY_INTERVAL);
        }
        if is_progress_due {
            self.record_progress(entry);
        }
        let refresh_in = self.refresh_sticky_session(entry, view);
        Ok(refresh_in.map_or(next, |left| left.as_millis().clamp(1, next.into()) as u32))
    }

    /// Keeps the client's sticky session alive. Returns the time until it needs that again.
    fn refresh_sticky_session(&self, entry: &SessionEntry, view: &View) -> Option<Duration> {
        let frontend = entry.frontend_in(&view.routes)?;
        let now = self.shared.wall_time();
        let used = StickyUse::of(view, frontend, entry.client().ip(), entry.server()?, now)?;
        if let Some((key, refreshed)) = used.refresh.filter(|_| self.has_lease()) {
            // The next check repeats a refresh that was not committed.
            self.shared.binder().refresh(key, refreshed);
        }
        Some(used.next_in)
    }

    /// Enforces the lease, checks timers and flushes counters, for as long as the gate exists.
    pub(super) async fn tick(&self) {
        let shared = &self.shared;
        let mut gate = shared.gate().subscribe();
        // Registering a timer earlier than all others wakes the runtime with a system call. Right after
        // a tick, each connect's timers would do that. This timer is always earlier, and never expires.
        let mut earliest = pin!(tokio::time::sleep(IDLE_TICK));
        let mut signs = SignSearch::default();
        loop {
            self.update_coarse();
            let busy = self.table.len() > 0;
            let now = self.note_running();
            let left = shared.gate().left(now);
            self.paused.follow(shared.gate(), now, &self.table);
            self.paused
                .review(shared.review_occasion(now), self.coarse(), now, &self.table);
            // Taking a newer view locks the table, so no check may do that.
            let counted = self.counted_view();
            let check = |entry: &SessionEntry| self.check_session(entry, counted.view(), now);
            self.sweep
                .turn(shared, &self.table, self.coarse(), now, &check);
            signs.run(self.shared(), &counted, &self.table, self.coarse(), now);
            drop(counted);
            self.journal.settle(self.coarse(), busy);
            self.log.settle(self.coarse(), busy);
            shared.events().settle();
            let pause = match busy {
                true if left.is_zero() => TICK,
                true => left.min(TICK),
                // Without sessions, the end of the lease needs no prompt action.
                false => IDLE_TICK,
            };
            let after_next_tick = tokio::time::Instant::now() + pause + SPARE_TIMER_DELAY;
            earliest.as_mut().reset(after_next_tick);
            tokio::select! {
                biased;
                changed = gate.changed() => if changed.is_err() { return },
                () = self.first_session.notified(), if !busy => {}
                () = tokio::time::sleep(pause) => {}
                () = &mut earliest => {}
            }
        }
    }
}

struct WorkerLoads<'a> {
    worker: &'a Worker,
    counted: &'a CountedView,
}

impl Loads for WorkerLoads<'_> {
    fn sessions(&self, server: &ServerView) -> u32 {
        self.counted
            .server(server.id)
            .map_or(0, |s| s.pool().used().saturating_add(s.pool().waiting()))
    }

    fn limit(&self, server: &ServerView) -> u32 {
        let stats = self.counted.server(server.id);
        // The session being dispatched counts towards its backend.
        stats.map_or(server.maxconn, |s| s.pool().limit(1))
    }

    fn has_session(&self, client: IpAddr, server: ServerId) -> bool {
        let shared = self.worker.shared();
        shared
            .client_sessions()
            .any_open(shared.now(), client, server)
    }

    fn trials(&self, server: ServerId) -> Option<&Mutex<Trials>> {
        Some(self.counted.server(server)?.trials())
    }

    fn random(&mut self) -> u64 {
        self.worker.random()
    }
}
