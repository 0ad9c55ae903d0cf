//! The live statistics of servers, backends and frontends. Workers write them and the API reads
//! them.
//!
//! Sessions are counted immediately. Bytes are added in batches by each worker's sweep, so that
//! workers share no cache line while they forward data.

use super::atomic_counters::{AtomicCounters, Peak};
use super::capacity::Capacity;
use super::client_limits::{ClientLimiter, ClientPermit, LimitExceeded};
use super::pool::{Pool, Slot, WaitQueue};
use super::refusals::Refusals;
use ha_core::base::hash::mix;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::model::{ClientLimit, Protocol, SessionLog};
use ha_core::routing::balance::open_to_new_clients;
use ha_core::routing::connects::{Connect, ConnectFilter};
use ha_core::routing::counters::{SumCounter, TimingPhase};
use ha_core::routing::proxy_stats::{
    BackendCounters, FrontendCounters, ProxyCounters, ServerCounters,
};
use ha_core::routing::replies::ReplyFilter;
use ha_core::routing::trials::Trials;
use ha_core::routing::view::{FrontendView, Routes, View};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct ServerStats {
    pool: Arc<Pool>,
    backend: Arc<BackendStats>,
    /// `BACKEND/SERVER`, as in logs and the connection history.
    path: Arc<str>,
    counts: AtomicCounters,
    /// Sessions that connected.
    total: AtomicU64,
    connect_errors: AtomicU64,
    /// Whether the newest connect failed.
    failing: AtomicBool,
    connects: Mutex<ConnectFilter>,
    replies: Mutex<ReplyFilter>,
    trials: Mutex<Trials>,
}

#[derive(Debug, Default)]
pub(super) struct BackendStats {
    name: Arc<str>,
    /// The queue for the backend's servers.
    wait_queue: Arc<WaitQueue>,
    counts: AtomicCounters,
    now: AtomicU32,
    peak: Peak,
}

/// Counts a session in a backend until it is dropped.
#[derive(Debug)]
pub(super) struct BackendGuard(Arc<BackendStats>);

#[derive(Debug)]
pub(super) struct FrontendStats {
    name: Arc<str>,
    /// The session log format and the sample percentage.
    log: [AtomicU8; 2],
    pool: Arc<Pool>,
    counts: AtomicCounters,
    clients: Arc<ClientLimiter>,
    denied: Refusals,
}

#[derive(Debug, Default)]
pub(super) struct Stats {
    known: Mutex<StatsRegistry>,
    /// The sum over all frontends.
    counts: AtomicCounters,
    bindings_uncommitted: AtomicU64,
    refused: AtomicU64,
    dropped: AtomicU64,
    /// Whether the connection history is enabled.
    journal: AtomicBool,
}

#[derive(Debug, Default)]
struct StatsRegistry {
    backends: BTreeMap<String, Arc<BackendStats>>,
    servers: BTreeMap<ServerId, Arc<ServerStats>>,
    frontends: BTreeMap<String, Arc<FrontendStats>>,
}

/// The stats of one [`Routes`], looked up once when a worker first sees it.
#[derive(Debug, Default)]
struct RouteStats {
    servers: BTreeMap<ServerId, Arc<ServerStats>>,
    backends: BTreeMap<String, Arc<BackendStats>>,
    frontends: BTreeMap<String, Arc<FrontendStats>>,
}

/// A view and the stats of everything in it.
pub(super) struct CountedView {
    view: Arc<View>,
    stats: Rc<RouteStats>,
}

impl CountedView {
    /// Reuses the lookups of `previous` if the routes are the same.
    pub(super) fn new(view: Arc<View>, all: &Stats, previous: Option<&CountedView>) -> CountedView {
        let stats = match previous.filter(|old| Arc::ptr_eq(&view.routes, &old.view.routes)) {
            Some(old) => old.stats.clone(),
            None => Rc::new(all.of_routes(&view.routes)),
        };
        CountedView { view, stats }
    }

    pub(super) fn view(&self) -> &View {
        &self.view
    }

    pub(super) fn server(&self, id: ServerId) -> Option<&Arc<ServerStats>> {
        self.stats.servers.get(&id)
    }

    pub(super) fn backend(&self, name: &str) -> Option<&Arc<BackendStats>> {
        self.stats.backends.get(name)
    }

    pub(super) fn frontend_at(
        &self,
        protocol: Protocol,
        local: SocketAddr,
    ) -> Option<(&Arc<FrontendStats>, &FrontendView)> {
        let frontend = self.view.routes.frontend_at(protocol, local)?;
        Some((self.stats.frontends.get(&frontend.spec.name)?, frontend))
    }
}

impl Stats {
    /// Counts a new session, in total and in its frontend.
    pub(super) fn count_session(&self, frontend: &FrontendStats, now: Instant, at: Timestamp) {
        self.counts.session(now, at);
        frontend.counts.session(now, at);
    }

    /// Counts connections or datagrams that no frontend accepts.
    pub(super) fn count_refused(&self, count: u64) {
        self.refused.fetch_add(count, Relaxed);
    }

    /// Counts datagrams that a flow could not forward.
    pub(super) fn count_dropped(&self, count: u64) {
        self.dropped.fetch_add(count, Relaxed);
    }

    pub(super) fn count_uncommitted_binding(&self) {
        self.bindings_uncommitted.fetch_add(1, Relaxed);
    }

    pub(super) fn is_history_enabled(&self) -> bool {
        self.journal.load(Relaxed)
    }

    /// Finds or creates the stats of everything in `routes`, and updates the pools' limits.
    fn of_routes(&self, routes: &Routes) -> RouteStats {
        self.journal.store(routes.journal, Relaxed);
        let mut known = self.known();
        let frontends = routes.frontends.iter().map(|f| {
            let stats = known
                .frontends
                .entry(f.spec.name.clone())
                .or_insert_with(|| Arc::new(FrontendStats::named(&f.spec.name)));
            stats.pool.set(f.spec.maxconn, false);
            stats.set_log(f.spec.log, f.spec.log_sample);
            (f.spec.name.clone(), stats.clone())
        });
        let frontends = frontends.collect();
        let (mut servers, mut backends) = (BTreeMap::new(), BTreeMap::new());
        for b in &routes.backends {
            let backend = known.backends.entry(b.name.clone());
            let backend = backend.or_insert_with(|| Arc::new(BackendStats::named(&b.name)));
            let backend = backend.clone();
            backends.insert(b.name.clone(), backend.clone());
            let open = open_to_new_clients(b);
            for (i, s) in b.servers.iter().enumerate() {
                let stats = known.servers.entry(s.id);
                let stats = stats
                    .or_insert_with(|| Arc::new(ServerStats::of(backend.clone(), s.id, &s.name)));
                stats.pool.ramp(s.minconn, b.fullconn);
                stats.pool.set(s.maxconn, open.contains(&i));
                servers.insert(s.id, stats.clone());
            }
        }
        RouteStats {
            servers,
            backends,
            frontends,
        }
    }

    /// Removes the stats that are neither in `routes` nor still referenced.
    pub(super) fn forget_all_but(&self, routes: &Routes) {
        let ids: BTreeSet<ServerId> = routes
            .backends
            .iter()
            .flat_map(|b| &b.servers)
            .map(|s| s.id)
            .collect();
        let names: BTreeSet<&str> = routes
            .frontends
            .iter()
            .map(|f| f.spec.name.as_str())
            .collect();
        let mut known = self.known();
        known
            .servers
            .retain(|id, s| ids.contains(id) || Arc::strong_count(s) > 1);
        let backends: BTreeSet<&str> = routes.backends.iter().map(|b| b.name.as_str()).collect();
        known
            .backends
            .retain(|name, b| backends.contains(name.as_str()) || Arc::strong_count(b) > 1);
        known.frontends.retain(|name, f| {
            let stays = names.contains(name.as_str()) || Arc::strong_count(f) > 1;
            if !stays {
                self.counts
                    .add(SumCounter::BytesIn, f.counts.sum(SumCounter::BytesIn));
                self.counts
                    .add(SumCounter::BytesOut, f.counts.sum(SumCounter::BytesOut));
            }
            stays
        });
    }

    /// For each frontend, the client or client network with the most sessions, and their number.
    /// This scans all clients, so call it only on request.
    pub(super) fn heaviest(&self) -> BTreeMap<String, (IpAddr, u64)> {
        let frontends: Vec<_> = self.known().frontends.values().cloned().collect();
        let heaviest = |f: &Arc<FrontendStats>| Some((f.name.to_string(), f.clients.heaviest()?));
        frontends.iter().filter_map(heaviest).collect()
    }

    /// Counts a session of a former owner towards its frontend and its client's `limit`.
    pub(super) fn occupy_frontend(
        &self,
        frontend: &FrontendView,
        client: IpAddr,
        capacity: &Capacity,
    ) -> Option<(Slot, Option<ClientPermit>)> {
        let stats = self.known().frontends.get(&frontend.spec.name)?.clone();
        let limit = frontend.spec.limit;
        let is_limited = limit.of_node(capacity.sessions_max()).is_some();
        let permit =
            is_limited.then(|| ClientPermit::occupy(&stats.clients, limit.network_of(client)));
        Some((stats.pool.occupy(), permit))
    }

    /// Counts a session of a former owner towards its server and its backend.
    pub(super) fn occupy_server(&self, id: ServerId) -> Option<(Slot, BackendGuard)> {
        let stats = self.known().servers.get(&id)?.clone();
        stats.backend.now.fetch_add(1, Relaxed);
        Some((stats.pool.occupy(), BackendGuard(stats.backend.clone())))
    }

    /// The open and the queued sessions of each server.
    pub(super) fn sessions_by_server(&self) -> BTreeMap<ServerId, u32> {
        let sessions = |pool: &Pool| pool.used() + pool.waiting();
        let known = self.known();
        let servers = known.servers.iter();
        servers.map(|(id, s)| (*id, sessions(&s.pool))).collect()
    }

    /// The counters at `now`. The caller fills in the fields that are kept elsewhere.
    pub(super) fn counters(&self, capacity: &Capacity, now: Instant) -> ProxyCounters {
        let known = self.known();
        let servers = known.servers.iter().map(|(id, s)| (*id, s.counters(now)));
        let backends = known.backends.values();
        let frontends = known.frontends.values();
        let mut numbers = self.counts.numbers(capacity.peak(), &Peak::default());
        for f in known.frontends.values() {
            for sum in [SumCounter::BytesIn, SumCounter::BytesOut] {
                numbers.sums[sum as usize] += f.counts.sum(sum);
            }
        }
        ProxyCounters {
            servers: servers.collect(),
            frontends: frontends
                .map(|f| (f.name.to_string(), f.counters(now)))
                .collect(),
            backends: backends
                .map(|b| (b.name.to_string(), b.counters(now)))
                .collect(),
            total: numbers.sum(SumCounter::Sessions),
            numbers,
            rate: self.counts.rate(now),
            bindings_uncommitted: self.bindings_uncommitted.load(Relaxed),
            refused: self.refused.load(Relaxed),
            dropped: self.dropped.load(Relaxed),
            ..capacity.counters()
        }
    }

    /// Resets all peaks to the current values.
    pub(super) fn reset_peaks(&self, capacity: &Capacity) {
        let known = self.known();
        capacity.peak().reset(capacity.sessions() as u32);
        self.counts.reset_peaks();
        let pools = known.servers.values().map(|s| (&s.counts, &s.pool));
        let frontends = known.frontends.values().map(|f| (&f.counts, &f.pool));
        for (counts, pool) in pools.chain(frontends) {
            counts.reset_peaks();
            pool.reset_peaks();
        }
        for backend in known.backends.values() {
            backend.counts.reset_peaks();
            backend.wait_queue.reset_peak();
            backend.peak.reset(backend.now());
        }
    }

    fn known(&self) -> MutexGuard<'_, StatsRegistry> {
        lock(&self.known)
    }
}

impl ServerStats {
    fn of(backend: Arc<BackendStats>, server: ServerId, name: &str) -> ServerStats {
        ServerStats {
            path: format!("{}/{name}", backend.name).into(),
            pool: Pool::new(backend.wait_queue.clone(), server),
            backend,
            counts: AtomicCounters::default(),
            total: AtomicU64::new(0),
            connect_errors: AtomicU64::new(0),
            failing: AtomicBool::new(false),
            connects: Mutex::default(),
            replies: Mutex::default(),
            trials: Mutex::default(),
        }
    }

    fn counters(&self, now: Instant) -> ServerCounters {
        let (peak, peak_waiting) = self.pool.peaks();
        let numbers = self.counts.numbers(peak, peak_waiting);
        ServerCounters {
            now: self.pool.used(),
            total: self.total.load(Relaxed),
            queued: self.pool.waiting(),
            bytes_in: numbers.sum(SumCounter::BytesIn),
            bytes_out: numbers.sum(SumCounter::BytesOut),
            connect_errors: self.connect_errors.load(Relaxed),
            numbers,
            rate: self.counts.rate(now),
            request_rate: self.counts.request_rate(now),
        }
    }

    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub(super) fn backend(&self) -> &Arc<BackendStats> {
        &self.backend
    }

    pub(super) fn path(&self) -> Arc<str> {
        self.path.clone()
    }

    /// Every server counter is also added to the backend.
    fn both(&self) -> [&AtomicCounters; 2] {
        [&self.counts, &self.backend.counts]
    }

    pub(super) fn add(&self, what: SumCounter, amount: u64) {
        for counts in self.both() {
            counts.add(what, amount);
        }
    }

    pub(super) fn note_timing(&self, phase: TimingPhase, took: Duration) {
        for counts in self.both() {
            counts.took(phase, took);
        }
    }

    /// Counts a connect attempt, or the reuse of a connection.
    pub(super) fn count_session(&self, now: Instant, at: Timestamp) {
        self.counts.session(now, at);
        self.backend.counts.note_last(at);
    }

    pub(super) fn count_response(&self, class: SumCounter, took: Duration, now: Instant) {
        for counts in self.both() {
            counts.request(now);
            counts.one(class);
            counts.took(TimingPhase::Response, took);
        }
    }

    pub(super) fn count_connected(&self) {
        self.total.fetch_add(1, Relaxed);
    }

    pub(super) fn count_connect_error(&self) {
        self.connect_errors.fetch_add(1, Relaxed);
        self.failing.store(true, Relaxed);
    }

    /// Records a finished connect, and returns whether to report it.
    pub(super) fn note_connect(
        &self,
        now: Instant,
        connect: &Connect,
        is_single: impl FnOnce() -> bool,
    ) -> bool {
        lock(&self.connects).admits(now, connect, is_single)
    }

    pub(super) fn replies(&self) -> std::sync::MutexGuard<'_, ReplyFilter> {
        lock(&self.replies)
    }

    pub(super) const fn trials(&self) -> &Mutex<Trials> {
        &self.trials
    }

    /// Records that the server is alive. Returns whether the previous connect had failed.
    pub(super) fn clear_failure(&self) -> bool {
        self.failing.load(Relaxed) && self.failing.swap(false, Relaxed)
    }
}

impl BackendStats {
    fn named(name: &str) -> BackendStats {
        BackendStats {
            name: name.into(),
            ..BackendStats::default()
        }
    }

    fn counters(&self, now: Instant) -> BackendCounters {
        BackendCounters {
            now: self.now(),
            queued: self.wait_queue.waiting(),
            queued_for_any: self.wait_queue.waiting_for_any(),
            numbers: self.counts.numbers(&self.peak, self.wait_queue.peak()),
            rate: self.counts.rate(now),
            request_rate: self.counts.request_rate(now),
        }
    }

    pub(super) fn now(&self) -> u32 {
        self.now.load(Relaxed)
    }

    pub(super) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(super) fn counts(&self) -> &AtomicCounters {
        &self.counts
    }
}

impl BackendGuard {
    pub(super) fn enter(backend: Arc<BackendStats>, now: Instant) -> BackendGuard {
        backend.peak.note(backend.now.fetch_add(1, Relaxed) + 1);
        backend.counts.arrival(now);
        BackendGuard(backend)
    }

    pub(super) const fn backend(&self) -> &Arc<BackendStats> {
        &self.0
    }
}

impl Drop for BackendGuard {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, Relaxed);
    }
}

impl FrontendStats {
    pub(super) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub(super) fn counts(&self) -> &AtomicCounters {
        &self.counts
    }

    /// Counts a session against its client's `limit`. Returns `None` if no limit applies.
    pub(super) fn permit(
        &self,
        client: IpAddr,
        limit: ClientLimit,
        capacity: &Capacity,
        now: Instant,
    ) -> Result<Option<ClientPermit>, LimitExceeded> {
        ClientPermit::of(&self.clients, limit, client, capacity.sessions_max(), now)
    }

    /// Counts a client that `deny` or `allow` rejected.
    pub(super) fn note_denied(&self, client: IpAddr) {
        if let Some(all) = self.denied.note(client) {
            tracing::warn!(frontend = %self.name, %client, total = all, "rejected connections from a client blocked by `deny` or `allow`");
        }
    }

    fn set_log(&self, log: SessionLog, sample: u8) {
        self.log[0].store(log as u8, Relaxed);
        self.log[1].store(sample, Relaxed);
    }

    /// The log format for a session. Sampling keeps either all of a session's lines or none.
    pub(super) fn log_of(&self, session: u64) -> SessionLog {
        let log = match self.log[0].load(Relaxed) {
            l if l == SessionLog::Tcp as u8 => SessionLog::Tcp,
            l if l == SessionLog::Http as u8 => SessionLog::Http,
            _ => return SessionLog::Off,
        };
        if mix(session) % 100 < self.log[1].load(Relaxed).into() {
            log
        } else {
            SessionLog::Off
        }
    }

    fn named(name: &str) -> FrontendStats {
        FrontendStats {
            name: name.into(),
            log: Default::default(),
            // The ID is unused: a frontend's queue has only this pool.
            pool: Pool::new(Arc::default(), ServerId(0)),
            counts: AtomicCounters::default(),
            clients: Arc::new(ClientLimiter::at(name)),
            denied: Refusals::default(),
        }
    }

    fn counters(&self, now: Instant) -> FrontendCounters {
        let (peak, peak_waiting) = self.pool.peaks();
        let mut numbers = self.counts.numbers(peak, peak_waiting);
        let (limited, denied) = (self.clients.limited(), self.denied.counted());
        numbers.sums[SumCounter::Limited as usize] = limited.connections;
        numbers.sums[SumCounter::Denied as usize] = denied.connections;
        FrontendCounters {
            now: self.pool.used(),
            total: numbers.sum(SumCounter::Sessions),
            limited,
            denied,
            numbers,
            rate: self.counts.rate(now),
            request_rate: self.counts.request_rate(now),
        }
    }
}
