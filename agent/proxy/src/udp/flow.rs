//! One UDP flow, from its first datagram to its end.
//!
//! ```text
//!   first datagram --> frontend slot --> dispatch --> unproven --reply, or 1 s--> relaying
//!   (later ones are buffered)               ^            | port closed               | port closed
//!                                           +---- retry -+                           v
//!                                                      ends; unsent datagrams start a new flow
//! ```
//!
//! A reply proves that the server is alive. Until then, the first datagrams are kept so that they
//! can be resent to another server. A flow is aborted by dropping its task, and all clean-up is in
//! [`FlowTask`]'s `Drop`.

use super::buffer::FlowBuffer;
use super::datagram::Envelope;
use super::reply::ReplyPath;
use super::state::UdpWorker;
use crate::client_limits::ClientPermit;
use crate::dispatch::{self, ConnectError, Connector, find_server};
use crate::entry::{SessionEntry, Side, SocketWatch};
use crate::platform::datagrams::{self, AT_ONCE};
use crate::platform::handle::{self, Registered};
use crate::platform::sockets as sys;
use crate::platform::udp_sockets;
use crate::resources::Resources;
use crate::tcp::state::StreamHandle;
use ha_core::base::id::ServerId;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::StepResult;
use ha_os::source_ports;
use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::sync::Notify;
use tokio::time::sleep;

/// A server counts as alive if it has not reported a closed port within this time.
const SETTLED: Duration = Duration::from_secs(1);
/// Reads before yielding to other tasks.
const ROUNDS: usize = 4;

type ServerSocket = Rc<Registered<UdpSocket>>;

/// The part of a flow that the receiver uses.
pub(super) struct Flow {
    entry: Arc<SessionEntry>,
    reply_path: RefCell<ReplyPath>,
    upstream: RefCell<Upstream>,
    /// Fires when sending has found that the server's port is closed.
    refused: Notify,
}

struct Upstream {
    server: Option<ServerSocket>,
    held: FlowBuffer,
    /// Sent datagrams are also buffered.
    unproven: bool,
}

/// A flow's task and the resources that it owns.
pub(super) struct FlowTask {
    udp: Rc<UdpWorker>,
    flow: Rc<Flow>,
    resources: Resources<ServerSocket>,
    outcome: CloseReason,
}

impl Flow {
    pub(super) fn new(
        udp: &UdpWorker,
        entry: Arc<SessionEntry>,
        reply_path: ReplyPath,
    ) -> Rc<Flow> {
        Rc::new(Flow {
            entry,
            reply_path: RefCell::new(reply_path),
            upstream: RefCell::new(Upstream {
                server: None,
                held: udp.new_buffer(),
                unproven: true,
            }),
            refused: Notify::new(),
        })
    }

    /// Forwards the client's datagrams, or buffers them until there is a server.
    pub(super) fn take(&self, udp: &UdpWorker, datagrams: &[&[u8]]) {
        let (worker, bytes) = (udp.worker(), datagrams.iter().map(|d| d.len()).sum());
        worker.note_received(&self.entry, Side::Client, bytes);
        worker.note_sent(&self.entry, Side::Server);
        let dropped = self.upstream.borrow_mut().take(datagrams, &self.refused);
        if dropped > 0 {
            worker.shared().stats().count_dropped(dropped);
        }
    }

    /// Takes the datagrams that no server has accepted.
    fn left(&self) -> FlowBuffer {
        std::mem::take(&mut self.upstream.borrow_mut().held)
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.entry.cut().is_some()
    }

    pub(super) fn reply_path(&self) -> ReplyPath {
        self.reply_path.borrow().clone()
    }

    /// Follows the client's router, which may change during a flow in packet mode.
    pub(super) fn update_reply_path(&self, latest: &ReplyPath) {
        if let ReplyPath::Packet(_) = latest {
            self.reply_path.replace(latest.clone());
        }
    }
}

impl Upstream {
    /// Returns the number of dropped datagrams.
    fn take(&mut self, datagrams: &[&[u8]], refused: &Notify) -> u64 {
        let Some(server) = self.server.clone() else {
            return self.keep(datagrams);
        };
        if self.unproven {
            // Keep the earliest: later datagrams are of little use to another server without them.
            self.keep(datagrams);
        }
        let (dropped, rest) = send(server.get_ref(), datagrams);
        if !rest.is_empty() {
            self.server = None;
            if !self.unproven {
                self.keep(rest);
            }
            refused.notify_one();
        }
        dropped
    }

    fn keep(&mut self, datagrams: &[&[u8]]) -> u64 {
        let full = datagrams.iter().filter(|d| !self.held.keep(d));
        full.count() as u64
    }
}

/// Returns the number of dropped datagrams, and the unsent rest if the server refused one.
fn send<'d, 'b>(server: &UdpSocket, datagrams: &'d [&'b [u8]]) -> (u64, &'d [&'b [u8]]) {
    let (mut rest, mut dropped) = (datagrams, 0);
    while !rest.is_empty() {
        let (sent, error) = datagrams::send(server, rest);
        rest = &rest[sent..];
        match error {
            None => {}
            Some(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Some(e) if is_local_error(&e) => {
                rest = rest.get(1..).unwrap_or_default();
                dropped += 1;
            }
            Some(_) => break,
        }
    }
    (dropped, rest)
}

/// Whether a send failed for a local reason that says nothing about the server.
fn is_local_error(e: &io::Error) -> bool {
    e.kind() == io::ErrorKind::WouldBlock
        || udp_sockets::is_too_large(e)
        || sys::is_out_of_resources(e)
}

/// UDP cannot detect that a client has gone.
struct UdpConnector;

impl Connector for UdpConnector {
    type Server = ServerSocket;
    const PROVES_LIVENESS: bool = false;

    async fn connect(
        &self,
        address: SocketAddr,
        // The configuration does not allow a client source address for UDP.
        _: Option<IpAddr>,
        _: Duration,
    ) -> Result<ServerSocket, ConnectError> {
        let connected = source_ports::udp_socket_with(|| udp_sockets::connect(address));
        let watched = connected.and_then(|socket| handle::register(Arc::new(socket)));
        watched.map(Rc::new).map_err(|e| match e {
            // For UDP, `connect` also reports port exhaustion as `EAGAIN`.
            e if sys::is_out_of_ports(&e) || e.kind() == io::ErrorKind::WouldBlock => {
                ConnectError::NoPort(e)
            }
            e if sys::is_out_of_resources(&e) => ConnectError::Resources(e),
            e => ConnectError::Server(e),
        })
    }

    async fn gone(&self) {
        std::future::pending().await
    }
}

/// UDP has no way to signal either case to the client.
enum FlowEnd {
    Refused,
    LeaseEnded,
}

impl FlowTask {
    pub(super) fn new(udp: Rc<UdpWorker>, flow: Rc<Flow>, permit: Option<ClientPermit>) -> Self {
        FlowTask {
            udp,
            flow,
            resources: Resources::new(None, permit),
            outcome: CloseReason::Shutdown,
        }
    }

    /// Runs the flow. Returns the undelivered datagrams if they should start a new flow.
    pub(super) async fn run(mut self) -> Option<FlowBuffer> {
        self.outcome = match self.serve().await {
            Ok(reason) | Err(reason) => reason,
        };
        // The server closed its port mid-flow, so the last datagrams are dispatched again.
        let again = self.outcome == CloseReason::ServerAbort;
        again.then(|| self.flow.left()).filter(|h| !h.is_empty())
    }

    async fn serve(&mut self) -> Result<CloseReason, CloseReason> {
        let (udp, flow) = (self.udp.clone(), self.flow.clone());
        let (worker, entry) = (udp.worker(), &flow.entry);
        self.resources
            .take_frontend_slot(worker, entry, &UdpConnector)
            .await?;
        let mut dispatch = dispatch::begin(entry);
        let mut happened = StepResult::Arrived;
        let forward = loop {
            let held = self.resources.held_mut();
            let forward =
                find_server(worker, entry, &UdpConnector, &mut dispatch, held, happened).await?;
            let server = held.server().cloned().ok_or(CloseReason::Internal)?;
            self.open(&server);
            match self.prove(&server, forward.server).await {
                Ok(()) => break forward,
                Err(FlowEnd::LeaseEnded) => return Err(CloseReason::LeaseEnded),
                Err(FlowEnd::Refused) => {
                    self.close();
                    self.resources
                        .held_mut()
                        .release_slot(entry, forward.server);
                    self.resources.held().note_failed(worker, forward.server);
                    tracing::debug!(client = %entry.client(), server = forward.server.0, "the server's port is closed");
                    happened = StepResult::ConnectFailed;
                }
            }
        };
        let (server, stats) = self.resources.held_mut().connected()?;
        let server = server.clone();
        let watched =
            || SocketWatch::new(StreamHandle::of_socket(server.get_ref()), Duration::ZERO);
        worker.attach_server(entry, stats.clone(), &forward, [watched(), watched()]);
        loop {
            match self.relay_replies(&server).await {
                Ok(true) => self.resources.held().note_working(worker, forward.server),
                Ok(false) => {}
                Err(FlowEnd::LeaseEnded) => return Err(CloseReason::LeaseEnded),
                Err(FlowEnd::Refused) => {
                    self.resources.held().note_failed(worker, forward.server);
                    return Err(CloseReason::ServerAbort);
                }
            }
        }
    }

    /// Sends the buffered datagrams, and all later ones, to `server`.
    fn open(&self, server: &ServerSocket) {
        let mut upstream = self.flow.upstream.borrow_mut();
        let (dropped, refused) = {
            let waited = upstream.held.all();
            let (dropped, rest) = send(server.get_ref(), &waited);
            (dropped, !rest.is_empty())
        };
        let stats = self.udp.worker().shared().stats();
        stats.count_dropped(dropped);
        upstream.server = Some(server.clone());
        if refused {
            upstream.server = None;
            self.flow.refused.notify_one();
        }
    }

    /// Detaches the server, so that datagrams are buffered again.
    fn close(&mut self) {
        self.flow.upstream.borrow_mut().server = None;
        drop(self.resources.held_mut().take_server());
    }

    /// Waits until the server replies, or [`SETTLED`] passes without an error.
    async fn prove(&self, server: &ServerSocket, id: ServerId) -> Result<(), FlowEnd> {
        let replied = async {
            while !self.relay_replies(server).await? {}
            Ok(true)
        };
        let proven = tokio::select! {
            biased;
            replied = replied => replied?,
            () = sleep(SETTLED) => false,
        };
        if proven {
            self.resources.held().note_working(self.udp.worker(), id);
        }
        let mut upstream = self.flow.upstream.borrow_mut();
        upstream.unproven = false;
        upstream.held.clear();
        Ok(())
    }

    /// Waits for the server's replies and forwards them. Returns whether there were any.
    async fn relay_replies(&self, server: &ServerSocket) -> Result<bool, FlowEnd> {
        let interest = Interest::READABLE | Interest::ERROR;
        let mut ready = tokio::select! {
            biased;
            () = self.flow.refused.notified() => return Err(FlowEnd::Refused),
            // An error means that the runtime is shutting down.
            ready = server.ready(interest) => ready.map_err(|_| FlowEnd::LeaseEnded)?,
        };
        let mut replied = false;
        for _ in 0..ROUNDS {
            let count = self.forward_batch(server.get_ref())?;
            replied |= count > 0;
            // A partial batch means that the socket is drained. New data sets the readiness again.
            if count < AT_ONCE {
                ready.clear_ready();
                return Ok(replied);
            }
        }
        tokio::task::yield_now().await;
        Ok(replied)
    }

    /// Forwards one batch of replies and returns its size.
    fn forward_batch(&self, server: &UdpSocket) -> Result<usize, FlowEnd> {
        let (worker, entry) = (self.udp.worker(), &self.flow.entry);
        let mut inbox = self.udp.inbox();
        let count = match inbox.receive(server) {
            Ok(count) => count,
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(0),
            Err(_) => return Err(FlowEnd::Refused),
        };
        let datagrams: Vec<&[u8]> = inbox.datagrams().map(|d| d.bytes).collect();
        let bytes = datagrams.iter().map(|d| d.len()).sum();
        worker.note_received(entry, Side::Server, bytes);
        worker.note_sent(entry, Side::Client);
        let envelope = Envelope {
            from: entry.local(),
            to: entry.client(),
        };
        let (reply_sockets, path) = (self.udp.reply_sockets(), self.flow.reply_path.borrow());
        let answered = reply_sockets.answer(worker, &path, envelope, &datagrams);
        answered.map_err(|_| FlowEnd::LeaseEnded)?;
        Ok(count)
    }
}

impl Drop for FlowTask {
    fn drop(&mut self) {
        let reason = self.flow.entry.cut().unwrap_or(self.outcome);
        let (worker, entry) = (self.udp.worker(), &self.flow.entry);
        self.resources.release(worker, entry, reason, |end| {
            end.to_journal();
            end.to_log(None);
            self.flow.upstream.borrow_mut().server = None;
        });
    }
}
