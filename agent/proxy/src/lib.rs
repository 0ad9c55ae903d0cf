//! The data plane: forwards clients' connections and datagrams to servers while this node owns the
//! virtual IP.
//!
//! This crate owns sockets, sessions, slots and counters. Its inputs are the servers and their
//! health ([`View`]), the dispatch decisions (`ha_core::routing::dispatch`), sticky sessions
//! ([`Binder`]) and the lease ([`WatchedGate`]). `ha-vip-kernel` manages the addresses themselves.
//!
//! ```text
//!               WatchedGate (lease)     View (routes)      Binder (sticky sessions)
//!                  |                        |                 |
//!   clients --> accept --> frontend? --> session: dispatch --> connect --> relay <--> server
//!                  |          no: reset           | slot, queue            both ways, half-close
//!                  +-- one worker per core; a session stays on its worker
//! ```
//!
//! A UDP session is a flow of datagrams; see `udp`. In packet mode, clients come from `ha-vip-packet`
//! instead of kernel sockets, and `tcp::stream` hides the difference from the sessions.
//!
//! | resource | limit |
//! |---|---|
//! | sessions | `sessions_max`, at most half of them UDP flows; `limit` per client |
//! | slots and queues of servers and frontends | `maxconn`, `maxqueue` |
//! | jobs that wait | a share of the sessions and the memory for each port |
//! | pipes | a share of the open file limit |
//! | events | a bounded channel |

mod atomic_counters;
mod binder;
mod capacity;
mod carry_over;
mod client_limits;
mod client_sessions;
mod cutoff;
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
mod open_jobs;
mod outbox;
mod pause;
mod pool;
mod probe_state;
mod recent_clients;
mod records;
mod refusals;
mod reserves;
mod resources;
mod run;
mod settings;
mod shared;
mod signs;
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

pub use capacity::sessions_for;
pub use events::ProxyEvent;
pub use gate::WatchedGate;
pub use health::SelfCheckError;
pub use http::HEADERS_MAX;
#[cfg(feature = "testing")]
pub use http::passed_on;
pub use listener_query::ListenerQuery;
pub use outbox::{DropCounter, OutboxReader};

pub use run::SessionFeeds;
pub use settings::{Clock, ListenMode, ProxyError, ProxySettings};
pub use tcp::PROXY_HEADER_TIMEOUT;
pub use vip_listener::VipListener;

#[cfg(target_os = "linux")]
pub(crate) use linux as platform;
#[cfg(windows)]
pub(crate) use windows as platform;

use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::control::vip_probe::ClientPath;
use ha_core::routing::close::CloseReason;
use ha_core::routing::view::View;
use health::ProxyHealth;
use run::WorkerThreads;
use shared::Shared;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, watch};

const WORKERS_MAX: usize = 64;

/// The running data plane. Dropping it stops it without waiting; see [`Proxy::shutdown`].
pub struct Proxy {
    shared: Arc<Shared>,
    threads: WorkerThreads,
    health: ProxyHealth,
    feeds: Mutex<Option<SessionFeeds>>,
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
        let shared = Arc::new(Shared::new(&settings, workers, gate, binder, clock, events));
        let mut health = ProxyHealth::default();
        let (threads, feeds) =
            WorkerThreads::start(&shared, &settings.listen_mode, &view, &mut health)?;
        let (mode, proxy_port) = match settings.listen_mode {
            ListenMode::Transparent { port } => ("transparent", Some(port)),
            ListenMode::Bind => ("bind", None),
            ListenMode::Off => ("off", None),
            ListenMode::Packet(_) => ("packet", None),
        };
        tracing::info!(workers, sessions_max = shared.capacity().sessions_max(), %mode, proxy_port, "data plane started");
        Ok(Proxy {
            shared,
            threads,
            health,
            feeds: Mutex::new(Some(feeds)),
        })
    }

    /// Returns the streams of session records on the first call, and `None` afterwards. Unread
    /// records are dropped and counted.
    pub fn take_feeds(&self) -> Option<SessionFeeds> {
        let mut feeds = lock(&self.feeds);
        feeds.take()
    }

    /// The gate that says until when this node may serve.
    pub fn gate(&self) -> &WatchedGate {
        self.shared.gate()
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

    /// Like [`listen_on_vip`](Self::listen_on_vip), for all virtual IPs and all of the node's own
    /// addresses of one IP version. The listeners may stay open without the lease.
    ///
    /// # Errors
    /// The errors of `bind`.
    pub fn listen_everywhere(&self, wildcard: SocketAddr) -> io::Result<Vec<VipListener>> {
        match VipListener::open_everywhere(&self.shared, wildcard) {
            // A machine without IPv6 has no address to listen on.
            Err(error) if platform::sockets::is_address_unsupported(&error) => Ok(Vec::new()),
            opened => opened,
        }
    }

    /// Whether listeners on a virtual IP bypass the operating system.
    pub fn is_in_packet_mode(&self) -> bool {
        self.shared.packets().is_some()
    }

    /// A snapshot of all counters.
    pub fn counters(&self) -> ProxyCounters {
        self.shared.counters()
    }

    /// The open and the queued sessions of each server. It costs far less than [`Proxy::counters`].
    pub fn sessions_by_server(&self) -> BTreeMap<ServerId, u32> {
        self.shared.stats().sessions_by_server()
    }

    /// Sets the ID with which the proxy answers a drill's probes. Only the first call counts.
    pub fn set_node(&self, node: ha_core::base::id::NodeId) {
        self.shared.probes().set_node(node);
    }

    /// Sets how the proxy asks a server's agent about its application. Only the first call counts.
    pub fn set_listener_query(&self, query: ListenerQuery) {
        self.shared.set_listener_query(query);
    }

    /// Whether connections have recently had to wait in a listener's backlog.
    pub fn is_overloaded(&self) -> bool {
        self.shared.probes().is_overloaded(self.shared.now())
    }

    /// One TCP client of each network that has connected recently, up to a limit.
    pub fn recent_clients(&self) -> Vec<ClientPath> {
        self.shared.recent_clients().list(self.shared.now())
    }

    /// The TCP ports to which clients have just connected.
    pub fn served_ports(&self) -> Vec<std::net::SocketAddr> {
        self.shared.recent_clients().ports(self.shared.now())
    }

    /// Resets all peak counters to their current values.
    pub fn reset_peaks(&self) {
        self.shared.stats().reset_peaks(self.shared.capacity());
    }

    /// For each frontend, the client with the most sessions and their number.
    pub fn top_clients(&self) -> BTreeMap<String, (IpAddr, u64)> {
        self.shared.stats().heaviest()
    }

    /// The client of each open session.
    pub fn open_clients(&self) -> Vec<IpAddr> {
        let mut clients = Vec::new();
        for table in self.shared.tables() {
            table.for_each(|entry| clients.push(entry.client().ip()));
        }
        clients
    }

    /// Up to `limit` matching sessions, and the total number of matches.
    pub fn sessions(&self, filter: SessionFilter, limit: usize) -> (Vec<SessionInfo>, usize) {
        let mut found = Vec::new();
        let matching = self
            .shared
            .tables()
            .iter()
            .map(|t| t.find(&filter, limit, &mut found))
            .sum();
        (found, matching)
    }

    /// Counts the sessions with this ID and server. `None` matches any.
    pub fn count_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        let tables = self.shared.tables().iter();
        tables.map(|t| t.count(|e| e.is(id, server))).sum()
    }

    /// Resets both sides of the matching sessions and returns their number.
    pub fn end_sessions(&self, id: Option<u64>, server: Option<ServerId>) -> usize {
        let ended = std::cell::Cell::new(0);
        for table in self.shared.tables() {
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
    pub async fn self_check(&self) -> Result<(), SelfCheckError> {
        self.health.check(&self.shared).await
    }

    /// Resets all sessions, closes all listeners and waits up to 2 s in total for the workers.
    pub fn shutdown(mut self) {
        self.shared.stop_token().cancel();
        self.threads.join();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stop_token().cancel();
    }
}
