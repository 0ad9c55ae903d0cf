//! What the workers share about VIP probes: their sources, and whether they may have to wait.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::tickle::ClientConnection;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// How long the proxy counts as overloaded after connections had to wait.
const OVERLOADED_FOR: Duration = Duration::from_secs(5);

/// A removed member may probe once more before it notices its removal.
const FORMER_MEMBER_FOR: Duration = Duration::from_secs(10);

/// Concurrent inspections. Further connections from the probes' ports are reset.
const INSPECTIONS_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// When each member last connected from a probe's port.
    sources: Mutex<BTreeMap<IpAddr, Instant>>,
    /// This node, which a drill's probes ask for.
    node: OnceLock<NodeId>,
    inspections: Arc<AtomicUsize>,
    /// The connections that a drill keeps open during a handover. One appears twice if its port is
    /// used again before its task has ended.
    held: Mutex<Vec<ClientConnection>>,
    /// Listeners that leave connections in the backlog because of `maxconn`.
    paused: Arc<AtomicUsize>,
    /// In nanoseconds of boot time.
    overloaded_until: AtomicU64,
}

/// Counts itself while it exists.
pub(crate) struct Counted(Arc<AtomicUsize>);

impl Counted {
    fn new(count: &Arc<AtomicUsize>) -> Counted {
        count.fetch_add(1, Relaxed);
        Counted(count.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Lists a drill's connection while it exists.
pub(crate) struct Held<'a> {
    probes: &'a Probes,
    connection: ClientConnection,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let mut held = lock(&self.probes.held);
        if let Some(index) = held.iter().position(|c| *c == self.connection) {
            held.swap_remove(index);
        }
    }
}

impl Probes {
    /// Notes that connections are waiting in a listener's backlog, where probes may time out.
    pub(crate) fn note_backlog(&self, now: Instant) {
        let until = now + OVERLOADED_FOR;
        self.overloaded_until.store(until.0, Relaxed);
    }

    /// Notes that a listener does not accept until the result is dropped.
    pub(crate) fn pause(&self) -> Counted {
        Counted::new(&self.paused)
    }

    pub(crate) fn is_overloaded(&self, now: Instant) -> bool {
        self.paused.load(Relaxed) > 0 || now.0 < self.overloaded_until.load(Relaxed)
    }

    /// Whether `ip` is a member, or was one at its recent connection from a probe's port.
    pub(crate) fn is_source(
        &self,
        ip: IpAddr,
        is_member: impl FnOnce() -> bool,
        now: Instant,
    ) -> bool {
        let mut sources = lock(&self.sources);
        sources.retain(|_, at| now.saturating_since(*at) < FORMER_MEMBER_FOR);
        if is_member() {
            sources.insert(ip, now);
        }
        sources.contains_key(&ip)
    }

    /// Counts an inspection until the result is dropped. Returns `None` at the limit.
    pub(crate) fn begin_inspection(&self) -> Option<Counted> {
        (self.inspections.load(Relaxed) < INSPECTIONS_MAX).then(|| Counted::new(&self.inspections))
    }

    /// Has `connection` carried over a move until the result is dropped.
    pub(crate) fn hold(&self, connection: ClientConnection) -> Held<'_> {
        lock(&self.held).push(connection);
        Held {
            probes: self,
            connection,
        }
    }

    pub(crate) fn held(&self) -> Vec<ClientConnection> {
        lock(&self.held).clone()
    }

    /// Only the first call counts.
    pub(crate) fn set_node(&self, node: NodeId) {
        self.node.get_or_init(|| node);
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node.get().copied().unwrap_or_default()
    }
}
