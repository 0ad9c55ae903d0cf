//! The state that the workers of a proxy share.

use super::binder::Binder;
use super::events::EventSender;
use super::gate::WatchedGate;
use super::listener_query::ListenerQuery;
use super::probe_state::Probes;
use super::recent_clients::RecentClients;
use super::reserves::Reserves;
use super::settings::Clock;
use super::stats::Stats;
use super::table::Table;
use ha_packet::Clients;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

pub(super) struct Shared {
    /// The kernel redirects clients to the proxy, so no exclusive bind protects the address.
    pub(super) intercepts: bool,
    /// The source of clients in packet mode.
    pub(super) packets: Option<Clients>,
    pub(super) clock: Clock,
    pub(super) gate: Arc<WatchedGate>,
    pub(super) binder: Arc<dyn Binder>,
    pub(super) listener_query: OnceLock<ListenerQuery>,
    pub(super) stats: Stats,
    pub(super) probes: Probes,
    pub(super) recent_clients: RecentClients,
    pub(super) report: EventSender,
    pub(super) stop: CancellationToken,
    pub(super) sessions_max: u64,
    /// How many of the sessions may be UDP flows.
    pub(super) flows_max: u64,
    pub(super) pipes_open: Arc<AtomicUsize>,
    pub(super) pipes_max: usize,
    pub(super) reserves: Reserves,
    pub(super) tables: Vec<Arc<Table>>,
    /// When each worker's loop last ran, in nanoseconds of boot time.
    pub(super) last_ticks: Vec<AtomicU64>,
}
