//! The state that the workers of a proxy share.

use super::binder::Binder;
use super::capacity::Capacity;
use super::client_sessions::ClientSessions;
use super::events::{EventSender, ProxyEvent};
use super::gate::WatchedGate;
use super::listener_query::ListenerQuery;
use super::open_jobs::OpenJobs;
use super::probe_state::Probes;
use super::recent_clients::RecentClients;
use super::reserves::Reserves;
use super::settings::{Clock, ListenMode, ProxySettings};
use super::stats::Stats;
use super::table::Table;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::model::Protocol;
use ha_core::routing::jobs::Occasion;
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_vip_packet::Clients;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A worker is late if it has not run for this long.
const LATE: Duration = Duration::from_secs(1);

pub(super) struct Shared {
    /// The kernel redirects clients to the proxy, so no exclusive bind protects the address.
    intercepts: bool,
    /// The source of clients in packet mode.
    packets: Option<Clients>,
    clock: Clock,
    gate: Arc<WatchedGate>,
    binder: Arc<dyn Binder>,
    listener_query: OnceLock<ListenerQuery>,
    stats: Stats,
    probes: Probes,
    recent_clients: RecentClients,
    events: EventSender,
    stop_token: CancellationToken,
    capacity: Capacity,
    open_jobs: OpenJobs,
    reserves: Reserves,
    tables: Vec<Arc<Table>>,
    client_sessions: ClientSessions,
    /// When each worker last ran, in nanoseconds of boot time.
    last_runs: Vec<AtomicU64>,
    /// Until when a stop wants to know which sessions are jobs, in nanoseconds of boot time.
    reviews_until: AtomicU64,
    started: tokio::time::Instant,
}

impl Shared {
    pub(super) fn new(
        settings: &ProxySettings,
        workers: usize,
        gate: Arc<WatchedGate>,
        binder: Arc<dyn Binder>,
        clock: Clock,
        events: mpsc::Sender<ProxyEvent>,
    ) -> Shared {
        let tables: Vec<Arc<Table>> = (0..workers).map(|_| Arc::default()).collect();
        let capacity = Capacity::new(gate.counter(), settings.sessions_max as u64);
        Shared {
            open_jobs: OpenJobs::new(capacity.sessions_max()),
            capacity,
            intercepts: matches!(settings.listen_mode, ListenMode::Transparent { .. }),
            packets: match &settings.listen_mode {
                ListenMode::Packet(clients) => Some(clients.clone()),
                ListenMode::Transparent { .. } | ListenMode::Bind | ListenMode::Off => None,
            },
            clock,
            stats: Stats::default(),
            listener_query: Default::default(),
            probes: Default::default(),
            recent_clients: Default::default(),
            gate,
            binder,
            events: EventSender::new(events, clock),
            stop_token: CancellationToken::new(),
            reserves: Reserves::open(),
            client_sessions: ClientSessions::new(tables.clone()),
            tables,
            reviews_until: AtomicU64::new(0),
            started: tokio::time::Instant::now(),
            last_runs: (0..workers).map(|_| Default::default()).collect(),
        }
    }

    /// The workers' milliseconds. They wrap after 49 days, so all differences use wrapping arithmetic.
    pub(super) fn coarse(&self) -> u32 {
        self.started.elapsed().as_millis() as u32
    }

    pub(super) fn request_reviews(&self, until: Instant) {
        self.reviews_until.store(until.0, Relaxed);
    }

    /// Why the workers must find out which sessions are jobs, if they must.
    pub(super) fn review_occasion(&self, now: Instant) -> Option<Occasion> {
        if !self.gate.carries_sessions(now) {
            None
        } else if self.gate.is_finishing() {
            Some(Occasion::VipMoved)
        } else {
            (now.0 < self.reviews_until.load(Relaxed)).then_some(Occasion::Stop)
        }
    }

    pub(super) fn now(&self) -> Instant {
        (self.clock.now)()
    }

    pub(super) fn wall_time(&self) -> Timestamp {
        (self.clock.wall)()
    }

    /// Reserves capacity for a session and returns the number of other sessions, or counts it as
    /// shed. Call this before applying `limit`, so that shedding does not count against the client.
    pub(super) fn reserve(&self, protocol: Protocol) -> Option<u64> {
        self.capacity
            .reserve(protocol)
            .inspect_err(|others| self.events.note_shed(*others))
            .ok()
    }

    /// Counts a connection that is reset for lack of descriptors or memory.
    pub(super) fn note_shed(&self) {
        self.events.note_shed(self.capacity.sessions());
    }

    /// Records that a worker is running. The workers share a cache line, so most calls only read it.
    pub(super) fn note_running(&self, worker: usize, now: Instant) {
        let noted = &self.last_runs[worker];
        if now.saturating_since(Instant(noted.load(Relaxed))) >= LATE / 10 {
            noted.store(now.0, Relaxed);
        }
    }

    pub(super) fn is_late(&self, worker: usize) -> bool {
        let last = Instant(self.last_runs[worker].load(Relaxed));
        self.now().saturating_since(last) > LATE
    }

    pub(super) fn counters(&self) -> ProxyCounters {
        ProxyCounters {
            shed: self.events.shed(),
            workers: self.tables.len() as u32,
            ..self.stats.counters(&self.capacity, self.now())
        }
    }

    /// Only the first call counts.
    pub(super) fn set_listener_query(&self, query: ListenerQuery) {
        self.listener_query.get_or_init(|| query);
    }

    pub(super) fn listener_query(&self) -> Option<&ListenerQuery> {
        self.listener_query.get()
    }

    pub(super) fn packets(&self) -> Option<&Clients> {
        self.packets.as_ref()
    }

    pub(super) fn binder(&self) -> &dyn Binder {
        &*self.binder
    }

    pub(super) fn intercepts(&self) -> bool {
        self.intercepts
    }

    pub(super) fn gate(&self) -> &Arc<WatchedGate> {
        &self.gate
    }

    pub(super) fn stats(&self) -> &Stats {
        &self.stats
    }

    pub(super) fn capacity(&self) -> &Capacity {
        &self.capacity
    }

    pub(super) fn open_jobs(&self) -> &OpenJobs {
        &self.open_jobs
    }

    pub(super) fn probes(&self) -> &Probes {
        &self.probes
    }

    pub(super) fn recent_clients(&self) -> &RecentClients {
        &self.recent_clients
    }

    pub(super) fn events(&self) -> &EventSender {
        &self.events
    }

    pub(super) fn reserves(&self) -> &Reserves {
        &self.reserves
    }

    pub(super) fn client_sessions(&self) -> &ClientSessions {
        &self.client_sessions
    }

    pub(super) fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }

    pub(super) fn stop_token(&self) -> &CancellationToken {
        &self.stop_token
    }
}
