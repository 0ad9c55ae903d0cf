//! The data plane: forwards clients' connections and datagrams to servers while this node owns the
//! virtual IP.
//!
//! This crate owns sockets, sessions, slots and counters. Its inputs are the servers and their
//! health ([`View`]), the dispatch decisions (`ha_core::routing::dispatch`), sticky sessions
//! ([`Binder`]) and the lease ([`WatchedGate`]). `ha-address` manages the addresses themselves.
//!
//! ```text
//!               WatchedGate (lease)     View (routes)      Binder (sticky sessions)
//!                  |                        |                 |
//!   clients --> accept --> frontend? --> session: dispatch --> connect --> relay <--> server
//!                  |          no: reset           | slot, queue            both ways, half-close
//!                  +-- one worker per core; a session stays on its worker
//! ```
//!
//! A UDP session is a flow of datagrams; see `udp`. In packet mode, clients come from `ha-packet`
//! instead of kernel sockets, and `tcp::stream` hides the difference from the sessions.
//!
//! | resource | limit |
//! |---|---|
//! | sessions | `sessions_max`, at most half of them UDP flows; `limit` per client |
//! | slots and queues of servers and frontends | `maxconn`, `maxqueue` |
//! | pipes | a share of the open file limit |
//! | events | a bounded channel |

mod atomic_counters;
mod binder;
mod client_limits;

mod dispatch;
mod entry;
mod events;
mod gate;
mod handoff;
mod health;
mod http;
#[cfg(target_os = "linux")]
mod linux;
mod listen;
mod listener_query;
mod outbox;
mod pool;
mod probe_state;
mod recent_clients;
mod records;
mod refusals;
mod reserves;
mod run;
mod settings;
mod shared;
mod stats;
mod sweep;
mod table;
mod tcp;
mod timer_wheel;
mod trace;
mod udp;
mod vip_listener;
#[cfg(windows)]
mod windows;
mod worker;
mod worker_listeners;

pub use binder::{Binder, Binding};
pub use ha_core::routing::proxy_stats::{
    BackendCounters, FrontendCounters, ProxyCounters, RefusalCount, ServerCounters, SessionFilter,
    SessionInfo,
};

pub use events::ProxyEvent;
pub use gate::WatchedGate;
pub use http::HEADERS_MAX;
#[cfg(feature = "testing")]
pub use http::passed_on;
pub use listener_query::ListenerQuery;
pub use outbox::{DropCounter, OutboxReader};

pub use settings::{Clock, ListenMode, ProxyError, ProxySettings};
pub use tcp::PROXY_HEADER_TIMEOUT;
pub use vip_listener::VipListener;

#[cfg(target_os = "linux")]
pub(crate) use linux as platform;
#[cfg(windows)]
pub(crate) use windows as platform;

use events::EventSender;
use ha_core::base::id::ServerId;
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::ClientPath;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use ha_core::routing::journal::JournalEntry;
use ha_core::routing::session_log::LogLine;
use ha_core::routing::view::View;
use health::ProxyHealth;
use outbox::outboxes;
use platform::sockets as sys;
use run::{SharedListeners, WorkerInit};
use shared::Shared;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc as std_mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use worker_listeners::WorkerListeners;

const WORKERS_MAX: usize = 64;
/// Descriptors left to the rest of the agent when `sessions_max` is derived.
const FILES_FOR_OTHERS: u64 = 256;
/// UDP flows are limited to the sessions divided by this, so that spoofed addresses cannot crowd
/// out TCP.
const FLOWS_SHARE: u64 = 2;
/// How long [`Proxy::shutdown`] waits for the workers.
const SHUTDOWN: Duration = Duration::from_secs(2);

/// The running data plane. Dropping it stops it without waiting; see [`Proxy::shutdown`].
pub struct Proxy {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// The lock only makes `Proxy` shareable. It is never contended.
    ended: Mutex<std_mpsc::Receiver<usize>>,
    health: ProxyHealth,
    feeds: Mutex<Option<SessionFeeds>>,
}

/// The streams of session records, for the threads that write them.
#[derive(Debug)]
pub struct SessionFeeds {
    /// Connection history entries, if the history is enabled.
    pub journal: OutboxReader<JournalEntry>,
    /// Session log lines of frontends with `log`.
    pub log: OutboxReader<LogLine>,
}

impl Proxy {
    /// Starts the workers. They serve no client until the gate opens.
    ///
    /// # Errors
    /// A transparent listener or a worker cannot be created. Listeners of [`ListenMode::Bind`] are
    /// opened later, and their failures are reported as [`ProxyEvent::BindFailed`].
    pub fn start(
        settings: ProxySettings,
        view: watch::Receiver<Arc<View>>,
        gate: Arc<WatchedGate>,
        binder: Arc<dyn Binder>,
        clock: Clock,
        events: mpsc::Sender<ProxyEvent>,
    ) -> Result<Proxy, ProxyError> {
        let workers = settings.workers.clamp(1, WORKERS_MAX);
        let limits = Limits::of_open_files(sys::raise_open_files());
        let sessions_max = if settings.sessions_max > 0 {
            settings.sessions_max as u64
        } else {
            limits.sessions
        };
        let shared = Arc::new(Shared {
            intercepts: matches!(settings.listen_mode, ListenMode::Transparent { .. }),
            packets: match &settings.listen_mode {
                ListenMode::Packet(clients) => Some(clients.clone()),
                ListenMode::Transparent { .. } | ListenMode::Bind | ListenMode::Off => None,
            },
            clock,
            stats: stats::Stats::new(gate.counter()),
            listener_query: Default::default(),
            probes: Default::default(),
            recent_clients: Default::default(),
            gate,
            binder,
            report: EventSender::new(events, clock),
            stop: CancellationToken::new(),
            sessions_max,
            flows_max: sessions_max.div_ceil(FLOWS_SHARE),
            pipes_open: Arc::default(),
            pipes_max: limits.pipes,
            reserves: reserves::Reserves::open(),
            tables: (0..workers).map(|_| Arc::default()).collect(),
            last_ticks: (0..workers).map(|_| Default::default()).collect(),
        });
        let (binds, tcp, udp) = (
            matches!(settings.listen_mode, ListenMode::Bind),
            watch::Sender::default(),
            watch::Sender::default(),
        );
        let (ended_here, ended) = std_mpsc::channel();
        let ((journals, journal), (logs, log)) = (outboxes(workers), outboxes(workers));
        let mut proxy = Proxy {
            shared: shared.clone(),
            threads: Vec::new(),
            ended: Mutex::new(ended),
            health: ProxyHealth::default(),
            feeds: Mutex::new(Some(SessionFeeds { journal, log })),
        };
        let packets = shared.packets.iter();
        let mut queues = packets.flat_map(|clients| clients.datagram_queues(workers));
        let (handoffs, handoff_receivers) = handoff::queues(workers);
        let channels = journals.into_iter().zip(logs).zip(handoff_receivers);
        for (index, ((journal, log), handoff_receiver)) in channels.enumerate() {
            let own = WorkerListeners::open(&settings.listen_mode)?;
            proxy.health.add_listeners(own.at.iter().copied());
            let start = WorkerInit {
                index,
                shared: shared.clone(),
                view: view.clone(),
                own,
                datagrams: queues.next(),
                handoffs: handoffs.clone(),
                handoff_receiver,
                journal,
                log,
                tcp: SharedListeners::of(&tcp, binds && index == 0),
                udp: SharedListeners::of(&udp, binds && index == 0),
            };
            let ended = ended_here.clone();
            let thread = std::thread::Builder::new()
                .name(format!("proxy-{index}"))
                .spawn(move || run_worker(start, &ended))?;
            proxy.threads.push(thread);
        }
        let (mode, proxy_port) = match settings.listen_mode {
            ListenMode::Transparent { port } => ("transparent", Some(port)),
            ListenMode::Bind => ("bind", None),
            ListenMode::Off => ("off", None),
            ListenMode::Packet(_) => ("packet", None),
        };
        tracing::info!(workers, sessions_max = shared.sessions_max, %mode, proxy_port, "data plane started");
        Ok(proxy)
    }

    /// Returns the streams of session records on the first call, and `None` afterwards. Unread
    /// records are dropped and counted.
    pub fn take_feeds(&self) -> Option<SessionFeeds> {
        let mut feeds = self.feeds.lock().unwrap_or_else(PoisonError::into_inner);
        feeds.take()
    }

    /// The gate that says until when this node may serve.
    pub fn gate(&self) -> &WatchedGate {
        &self.shared.gate
    }

    /// Opens a listener on a virtual IP for a service other than a frontend. Connections reach it
    /// in the same way as the proxy's own. The caller may serve only while the gate is open.
    ///
    /// # Errors
    /// The errors of `bind`.
    ///
    /// # Panics
    /// The caller is not in a tokio runtime.
    pub fn listen_on_vip(&self, at: SocketAddr) -> io::Result<VipListener> {
        VipListener::open(&self.shared, at)
    }

    /// Whether listeners on a virtual IP bypass the operating system.
    pub fn is_in_packet_mode(&self) -> bool {
        self.shared.packets.is_some()
    }

    /// A snapshot of all counters.
    pub fn counters(&self) -> ProxyCounters {
        let shared = &self.shared;
        let open = shared.pipes_open.load(Relaxed) as u64;
        ProxyCounters {
            shed: shared.report.shed(),
            flows_max: shared.flows_max,
            sessions_max: shared.sessions_max,
            pipes: (open, shared.pipes_max as u64),
            workers: shared.tables.len() as u32,
            ..shared.stats.counters((shared.clock.now)())
        }
    }

    /// Sets the ID with which the proxy answers a drill's probes. Only the first call counts.
    pub fn set_node(&self, node: ha_core::base::id::NodeId) {
        self.shared.probes.node.get_or_init(|| node);
    }

    /// Sets how the proxy asks a server's agent about its application. Only the first call counts.
    pub fn set_listener_query(&self, query: ListenerQuery) {
        self.shared.listener_query.get_or_init(|| query);
    }

    /// Whether connections have recently had to wait in a listener's backlog.
    pub fn is_overloaded(&self) -> bool {
        self.shared.probes.is_overloaded((self.shared.clock.now)())
    }

    /// One TCP client of each network that has connected recently, up to a limit.
    pub fn recent_clients(&self) -> Vec<ClientPath> {
        self.shared.recent_clients.list((self.shared.clock.now)())
    }

    /// The TCP ports to which clients have just connected.
    pub fn served_ports(&self) -> Vec<std::net::SocketAddr> {
        self.shared.recent_clients.ports((self.shared.clock.now)())
    }

    /// Resets all peak counters to their current values.
    pub fn reset_peaks(&self) {
        self.shared.stats.reset_peaks();
    }

    /// For each frontend, the client with the most sessions and their number.
    pub fn top_clients(&self) -> BTreeMap<String, (IpAddr, u64)> {
        self.shared.stats.heaviest()
    }

    /// Up to `limit` matching sessions, and the total number of matches.
    pub fn sessions(&self, filter: SessionFilter, limit: usize) -> (Vec<SessionInfo>, usize) {
        let mut found = Vec::new();
        let matching = self
            .shared
            .tables
            .iter()
            .map(|t| t.find(&filter, limit, &mut found))
            .sum();
        (found, matching)
    }

    /// The TCP connections of all clients, including queued and idle ones.
    pub fn client_connections(&self) -> Vec<ClientConnection> {
        let tables = &self.shared.tables;
        let mut connections = Vec::with_capacity(self.session_changes().1);
        for table in tables {
            table.for_each(|entry| connections.extend(entry.connection()));
        }
        connections
    }

    /// The number of sessions ever started, and of those open. It is cheap to read, and differs
    /// once a session has started or ended.
    pub fn session_changes(&self) -> (u64, usize) {
        let started = self.shared.stats.counts.sum(SumCounter::Sessions);
        (started, self.shared.tables.iter().map(|t| t.len()).sum())
    }

    /// Counts the sessions with this ID and server. `None` matches any.
    pub fn count_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        let tables = self.shared.tables.iter();
        tables.map(|t| t.count(|e| e.is(id, server))).sum()
    }

    /// Resets both sides of the matching sessions and returns their number.
    pub fn end_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        let ended = std::cell::Cell::new(0);
        for table in &self.shared.tables {
            table.cut(|entry| {
                entry.is(id, server).then(|| {
                    ended.set(ended.get() + 1);
                    CloseReason::Killed
                })
            });
        }
        ended.get()
    }

    /// Checks that the workers are running, even while the gate is closed. Call about once a
    /// second.
    ///
    /// # Errors
    /// A worker was stalled in several consecutive calls, or the listeners fail their first test.
    pub async fn self_check(&self) -> Result<(), String> {
        self.health.check(&self.shared).await
    }

    /// Resets all sessions, closes all listeners and waits up to 2 s in total for the workers.
    pub fn shutdown(mut self) {
        self.shared.stop.cancel();
        let mut left = self.threads.len();
        let ended = self.ended.get_mut().unwrap_or_else(PoisonError::into_inner);
        while left > 0 && ended.recv_timeout(SHUTDOWN / left as u32).is_ok() {
            left -= 1;
        }
        if left > 0 {
            tracing::error!(workers = left, "proxy workers did not stop in time");
            return;
        }
        for thread in self.threads.drain(..) {
            // The worker has announced its exit, and any panic was already logged.
            let _ = thread.join();
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

fn run_worker(start: WorkerInit, ended: &std_mpsc::Sender<usize>) {
    let (index, shared) = (start.index, start.shared.clone());
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run::run(start)));
    if !shared.stop.is_cancelled() {
        tracing::error!(worker = index, ?result, "proxy worker exited unexpectedly");
        shared
            .report
            .send(ProxyEvent::WorkerEnded { worker: index });
    }
    // The receiver is gone if the proxy was dropped instead of shut down.
    let _ = ended.send(index);
}

/// The default `sessions_max` for a limit on open files. Preflight reports the same number.
pub fn sessions_for(open_files: u64) -> u64 {
    Limits::of_open_files(open_files).sessions
}

/// What the limit on open files allows.
struct Limits {
    sessions: u64,
    pipes: usize,
}

impl Limits {
    /// A quarter for pipes, the rest for sessions of two sockets each.
    fn of_open_files(files: u64) -> Limits {
        let files = files.saturating_sub(FILES_FOR_OTHERS.min(files / 2));
        let pipes = usize::try_from(files / 8).unwrap_or(usize::MAX);
        Limits {
            sessions: (files * 3 / 8).max(1),
            pipes: if platform::splice::AVAILABLE {
                pipes
            } else {
                0
            },
        }
    }
}
