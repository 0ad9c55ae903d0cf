//! Accepts TCP connections and applies admission control.
//!
//! ```text
//!   accept --> addressed to the listener itself? ---> banner (self-check)
//!          --> a standby's probe? ------------------> answered by `vip_probe`, not counted
//!          --> another worker is less loaded? ------> continues there; see `handoff`
//!          --> gate closed, or no frontend? --------> reset, counted as `refused`
//!          --> peer not in `accept_proxy`? ---------> reset, counted as `refused`
//!          --> blocked by `deny` or `allow`? -------> reset, counted as `denied`
//!          --> too many sessions in total? ---------> reset, counted as `shed`
//!          --> client over its `limit`? ------------> reset, counted as `limited`
//!          --> new session
//! ```
//!
//! Accepting continues when file descriptors run out: a spare one is used to accept and reset. In
//! `bind` mode, a frontend at its `maxconn` leaves new connections in the kernel's backlog. In
//! the other modes all frontends share a listener, so they wait in the proxy; see `session`.

use super::session;
use super::stream::{Accepted, Stream};
use super::vip_probe;
use crate::handoff;
use crate::health::BANNER;
use crate::platform::handle;
use crate::platform::sockets::{self as sys, ReserveOutcome};
use crate::pool::{Acquired, Slot};
use crate::resources::Resources;
use crate::worker::Worker;
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::ClientPath;
use ha_core::model::{Mode, Protocol};
use ha_core::routing::view::FrontendView;
use ha_vip_packet::Clients;
use std::io::{self, Write};
use std::iter;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Connections accepted before yielding to other tasks.
const BATCH: usize = 32;
/// The pause after an error, or when even the spare descriptor is unavailable.
const ERROR_PAUSE: Duration = Duration::from_millis(10);
/// What a listener is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    /// One address and port of a frontend.
    Frontend(SocketAddr),
    /// Any address and port. Connections to the listener's own address are self-checks.
    Transparent(SocketAddr),
    /// The self-check of the data plane, from loopback.
    Check,
}

/// Accepts connections until the task is aborted.
pub(crate) async fn accept_loop(
    worker: Rc<Worker>,
    listener: Arc<TcpListener>,
    kind: ListenerKind,
) {
    let io = match handle::register(listener.clone()) {
        Ok(io) => io,
        Err(error) => {
            tracing::error!(?kind, %error, "failed to register a TCP listener");
            return;
        }
    };
    let mut delays_acks = false;
    loop {
        // An error means that the runtime is shutting down.
        let Ok(mut ready) = io.readable().await else {
            return;
        };
        // Connections inherit the option. It must be set before their first bytes arrive.
        let wanted = serves_http(&worker, kind);
        match (std::mem::replace(&mut delays_acks, wanted), wanted) {
            (false, true) => sys::delay_acks(&*listener),
            (true, false) => sys::acknowledge(&*listener),
            _ => {}
        }
        for accepted in 1..=BATCH {
            if accepted == BATCH {
                worker.shared().probes().note_backlog(worker.now());
            }
            let place = place(&worker, kind).await;
            match sys::accept(&listener) {
                Ok((stream, _)) if !worker.shared().reserves().refill() => {
                    shed(&worker, stream);
                    worker.shared().reserves().refill();
                }
                Ok((stream, client)) => {
                    admit_socket(&worker, stream, client, kind, place, delays_acks);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    ready.clear_ready();
                    break;
                }
                Err(e) if sys::is_out_of_resources(&e) => {
                    if shed_one(&worker, &listener).await.is_none() {
                        ready.clear_ready();
                        break;
                    }
                }
                // The client aborted before the connection was accepted.
                Err(e)
                    if matches!(
                        e.kind(),
                        io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted
                    ) => {}
                Err(error) => {
                    tracing::warn!(?kind, %error, "failed to accept a connection");
                    tokio::time::sleep(ERROR_PAUSE).await;
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Whether the first ACK to some clients of the listener can wait for the response. That needs
/// HTTP mode, which knows whether the client has more to send. A PROXY header may come by itself.
fn serves_http(worker: &Worker, kind: ListenerKind) -> bool {
    let counted = worker.counted_view();
    let routes = &counted.view().routes;
    let is_http =
        |f: &FrontendView| matches!(f.spec.mode, Mode::Http(_)) && f.spec.accept_proxy.is_empty();
    match kind {
        ListenerKind::Frontend(at) => routes.frontend_at(Protocol::Tcp, at).is_some_and(is_http),
        ListenerKind::Transparent(_) => routes.frontends.iter().any(is_http),
        ListenerKind::Check => false,
    }
}

/// Accepts the connections of packet mode until the task is aborted. All workers share the queue.
pub(crate) async fn accept_packet_clients(worker: Rc<Worker>, clients: Clients) {
    loop {
        let first = clients.accept().await;
        let waiting = iter::once(first).chain(iter::from_fn(|| clients.try_accept()));
        for (accepted, connection) in (1..=BATCH).zip(waiting) {
            if accepted == BATCH {
                worker.shared().probes().note_backlog(worker.now());
            }
            let (client, local) = (connection.peer_addr(), connection.local_addr());
            admit(&worker, Stream::Packet(connection), client, local, None);
        }
        tokio::task::yield_now().await;
    }
}

/// Waits for a frontend slot before accepting, which leaves the connection in the backlog. Returns
/// `None` if the listener does not identify the frontend.
async fn place(worker: &Worker, kind: ListenerKind) -> Option<Slot> {
    let ListenerKind::Frontend(address) = kind else {
        return None;
    };
    let acquired = {
        let counted = worker.counted_view();
        let (frontend, _) = counted.frontend_at(Protocol::Tcp, address)?;
        frontend.pool().acquire(0)
    };
    match acquired {
        Acquired::Now(slot) => Some(slot),
        Acquired::Later(turn) => {
            let _paused = worker.shared().probes().pause();
            Some(turn.await)
        }
        Acquired::Full => None,
    }
}

fn admit_socket(
    worker: &Rc<Worker>,
    stream: TcpStream,
    client: SocketAddr,
    kind: ListenerKind,
    place: Option<Slot>,
    delays_acks: bool,
) {
    let local = match kind {
        ListenerKind::Frontend(address) => address,
        ListenerKind::Check => return answer_self_check(worker, stream),
        ListenerKind::Transparent(own) => match stream.local_addr() {
            Ok(local) if local == own => return answer_self_check(worker, stream),
            Ok(local) => local,
            Err(_) => return,
        },
    };
    // A transparent listener serves frontends of both modes.
    if delays_acks && !serves_http(worker, ListenerKind::Frontend(local)) {
        sys::acknowledge(&stream);
    }
    admit(worker, stream, client, local, place);
}

fn admit(
    worker: &Rc<Worker>,
    stream: impl Accepted,
    client: SocketAddr,
    local: SocketAddr,
    place: Option<Slot>,
) {
    if !vip_probe::is_candidate(worker, client) {
        return handoff::assign(worker, move |worker| {
            admit_client(worker, stream, client, local, place);
        });
    }
    let ends = ClientConnection::new(local, client);
    // A probe must not occupy the slot. If this is a client, its session acquires another.
    vip_probe::inspect(worker.clone(), stream, ends, move |worker, stream| {
        admit_client(worker, stream, client, local, None);
    });
}

fn admit_client(
    worker: &Rc<Worker>,
    stream: impl Accepted,
    client: SocketAddr,
    local: SocketAddr,
    place: Option<Slot>,
) {
    let shared = worker.shared();
    let canonical = |a: SocketAddr| SocketAddr::new(a.ip().to_canonical(), a.port());
    let (client, local) = (canonical(client), canonical(local));
    let counted = worker.counted_view();
    let frontend = counted.frontend_at(Protocol::Tcp, local);
    // A handshake that was completed before a pause may already have brought a whole job.
    let keeps_sessions = shared.gate().keeps_sessions(shared.now());
    let Some((frontend, view)) = frontend.filter(|_| keeps_sessions) else {
        shared.stats().count_refused(1);
        return worker.prepare_abort(&stream);
    };
    let spec = &view.spec;
    let expects_proxy_header = !spec.accept_proxy.is_empty();
    if expects_proxy_header && !spec.accept_proxy.iter().any(|n| n.contains(client.ip())) {
        shared.stats().count_refused(1);
        worker.warn_untrusted_peer(&spec.name, client.ip());
        return worker.prepare_abort(&stream);
    }
    // Access rules and limits apply to the client in the PROXY header, not to the proxy.
    if !expects_proxy_header && !view.access.admit(client.ip()) {
        // A probe whose request was lost arrives here too, but it is no rejected client.
        if !vip_probe::is_candidate(worker, client) {
            frontend.note_denied(client.ip());
        }
        return worker.prepare_abort(&stream);
    }
    let Some(others) = shared.reserve(Protocol::Tcp) else {
        return;
    };
    shared.capacity().peak().note(others as u32 + 1);
    let counts = (!expects_proxy_header).then_some(client.ip());
    let now = shared.now();
    let permit = counts.map(|of| frontend.permit(of, spec.limit, shared.capacity(), now));
    let Ok(permit) = permit.unwrap_or(Ok(None)) else {
        shared.capacity().release(Protocol::Tcp);
        return worker.prepare_abort(&stream);
    };
    let path = ClientPath {
        vip: local.ip(),
        client: client.ip(),
    };
    shared.recent_clients().note(path, now);
    // A program on this machine or on another member proves nothing about the clients' path.
    if path.client != path.vip && !counted.view().routes.members.contains(&path.client) {
        shared.recent_clients().note_port(local, now);
    }
    let Ok(stream) = stream.into_stream() else {
        drop((permit, place));
        shared.capacity().release(Protocol::Tcp);
        return shared.events().note_shed(others);
    };
    let entry = worker.new_entry(Protocol::Tcp, client, local, frontend, now);
    session::start(worker, entry, stream, view, Resources::new(place, permit));
}

/// Responds to a self-check with this worker's index.
fn answer_self_check(worker: &Worker, mut stream: TcpStream) {
    // A new connection has room for one line. An error only means that the checker has gone.
    let _ = stream.write_all(format!("{BANNER}{}\n", worker.index()).as_bytes());
    sys::fin_on_close(&stream);
}

/// Resets the next connection for lack of descriptors, or pauses. Returns `None` if no connection
/// is waiting.
async fn shed_one(worker: &Worker, listener: &TcpListener) -> Option<()> {
    let reserves = worker.shared().reserves();
    match reserves.spend(listener, |stream| shed(worker, stream)) {
        ReserveOutcome::Reset => {}
        ReserveOutcome::BacklogEmpty => return None,
        ReserveOutcome::NoReserve => tokio::time::sleep(ERROR_PAUSE).await,
    }
    Some(())
}

/// Counts a connection for which no descriptor is left, and then closes it.
fn shed(worker: &Worker, stream: TcpStream) {
    worker.shared().note_shed();
    worker.prepare_abort(&stream);
}
