//! Opens and closes the listeners of `bind` mode.
//!
//! There is one socket per protocol, address and port, and one worker serves it. Listeners are open
//! exactly while the gate is open. A failed bind (the port is in use, or the address is not local
//! yet) is retried every 20 ms and reported once a second.

use crate::events::ProxyEvent;
use crate::shared::Shared;
use crate::worker::Worker;
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::view::{Routes, View};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::Instant;

/// The open listeners. A listener closes when the last worker drops it.
pub(crate) type Listeners<L> = BTreeMap<SocketAddr, Arc<L>>;

/// Opens the listeners of one protocol.
pub(crate) struct ListenerFactory<L> {
    pub(crate) protocol: Protocol,
    pub(crate) open: fn(SocketAddr) -> io::Result<L>,
}

const RETRY: Duration = Duration::from_millis(20);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum listeners per protocol. The rest of a larger range is not served, and an error is
/// logged.
const LISTENERS_MAX: usize = 4096;
/// A wait that a notification is expected to interrupt.
const LONG: Duration = Duration::from_secs(3600);

/// Keeps the open listeners in line with the gate and the view.
pub(crate) async fn keep_listening<L>(
    shared: Arc<Shared>,
    mut view: watch::Receiver<Arc<View>>,
    publish: watch::Sender<Arc<Listeners<L>>>,
    of: ListenerFactory<L>,
) {
    let mut gate = shared.gate().subscribe();
    let mut routes = view.borrow_and_update().routes.clone();
    let mut all = addresses(&routes, of.protocol);
    let mut reported: BTreeMap<SocketAddr, Instant> = BTreeMap::new();
    loop {
        let left = shared.gate().left(shared.now());
        let none = BTreeSet::new();
        let wanted = if left.is_zero() { &none } else { &all };
        let missing = adjust(&publish, wanted, of.open, |address, error| {
            report_failure(&shared, &mut reported, address, error)
        });
        let pause = match (left.is_zero(), missing) {
            (true, _) if shared.gate().is_shut() => LONG,
            // The lease has lapsed but may be renewed, which sends no notification.
            (true, _) => RETRY,
            (false, true) => RETRY.min(left),
            (false, false) => left,
        };
        tokio::select! {
            biased;
            changed = gate.changed() => if changed.is_err() { return },
            changed = view.changed() => {
                if changed.is_err() {
                    // The view's publisher is gone, but the gate still applies.
                    let _ = gate.changed().await;
                }
                let new = view.borrow_and_update().routes.clone();
                if !Arc::ptr_eq(&new, &routes) {
                    (all, routes) = (addresses(&new, of.protocol), new);
                }
            }
            () = tokio::time::sleep(pause) => {}
        }
    }
}

fn addresses(routes: &Routes, protocol: Protocol) -> BTreeSet<SocketAddr> {
    let proxied = routes.frontends.iter().filter(|f| !f.spec.is_direct());
    let ports = proxied.flat_map(|f| {
        let its = |l: &&PortRange| l.protocol == protocol;
        let listeners = f.spec.listeners.iter().filter(its);
        let ports = listeners.flat_map(|l| l.first..=l.last);
        ports.flat_map(|p| f.addresses.iter().map(move |a| SocketAddr::new(*a, p)))
    });
    let mut all: BTreeSet<SocketAddr> = ports.take(LISTENERS_MAX + 1).collect();
    if all.len() > LISTENERS_MAX {
        tracing::error!(
            most = LISTENERS_MAX,
            "too many ports are configured for bind mode; the last ones are not served"
        );
        all.pop_last();
    }
    all
}

/// Opens and closes listeners to match `wanted`. Returns whether any could not be opened.
fn adjust<L>(
    publish: &watch::Sender<Arc<Listeners<L>>>,
    wanted: &BTreeSet<SocketAddr>,
    open_one: fn(SocketAddr) -> io::Result<L>,
    mut failed: impl FnMut(SocketAddr, &io::Error),
) -> bool {
    let open = publish.borrow().clone();
    if open.len() == wanted.len() && open.keys().all(|a| wanted.contains(a)) {
        return false;
    }
    let mut next: Listeners<L> = open
        .iter()
        .filter(|(a, _)| wanted.contains(a))
        .map(|(a, l)| (*a, l.clone()))
        .collect();
    for address in wanted {
        if !next.contains_key(address) {
            match open_one(*address) {
                Ok(listener) => drop(next.insert(*address, Arc::new(listener))),
                Err(e) => failed(*address, &e),
            }
        }
    }
    let missing = next.len() < wanted.len();
    if !next.keys().eq(open.keys()) {
        tracing::debug!(
            listeners = next.len(),
            wanted = wanted.len(),
            "listeners changed"
        );
        drop(open);
        publish.send_replace(Arc::new(next));
    }
    missing
}

/// Runs `serve` as a task for each open listener of this worker.
///
/// All datagrams of a flow must reach the same worker, and a TCP listener with several workers
/// would wake them all for each connection.
pub(crate) async fn follow<L, Task: Future<Output = ()> + 'static>(
    worker: Rc<Worker>,
    mut common: watch::Receiver<Arc<Listeners<L>>>,
    serve: impl Fn(Arc<L>, SocketAddr) -> Task,
) {
    let workers = worker.shared().tables().len();
    let mut loops: BTreeMap<SocketAddr, (Arc<L>, AbortHandle)> = BTreeMap::new();
    loop {
        let open = common.borrow_and_update().clone();
        loops.retain(|address, (listener, task)| {
            let stays = open.get(address).is_some_and(|l| Arc::ptr_eq(l, listener));
            if !stays {
                task.abort();
            }
            stays
        });
        for (address, listener) in open.iter() {
            let is_own = usize::from(address.port()) % workers == worker.index();
            if is_own && !loops.contains_key(address) {
                let task = spawn_local(serve(listener.clone(), *address)).abort_handle();
                loops.insert(*address, (listener.clone(), task));
            }
        }
        drop(open);
        if common.changed().await.is_err() {
            // The worker that manages the listeners has exited. Open listeners stay open.
            return std::future::pending().await;
        }
    }
}

fn report_failure(
    shared: &Shared,
    reported: &mut BTreeMap<SocketAddr, Instant>,
    address: SocketAddr,
    error: &io::Error,
) {
    let now = Instant::now();
    if reported
        .get(&address)
        .is_some_and(|at| now - *at < REPORT_INTERVAL)
    {
        return;
    }
    reported.retain(|_, at| now - *at < REPORT_INTERVAL);
    reported.insert(address, now);
    tracing::warn!(%address, %error, "failed to listen; retrying");
    shared.events().send(ProxyEvent::BindFailed {
        address,
        error: error.to_string(),
    });
}
