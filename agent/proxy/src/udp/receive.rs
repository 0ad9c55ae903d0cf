//! Receives datagrams, assigns them to flows and applies admission control.
//!
//! ```text
//!   datagrams --> gate closed? -----------------> dropped, counted as `refused`
//!             --> existing flow? ---------------> to its server, or buffered
//!             --> no frontend? -----------------> dropped, counted as `refused`
//!             --> blocked by `deny` or `allow`? -> dropped, counted as `denied`
//!             --> too many flows or sessions? --> dropped, counted as `shed`
//!             --> client over its `limit`? -----> dropped, counted as `limited`
//!             --> new flow
//! ```

use super::datagram::Datagram;
use super::flow::{Flow, FlowTask};
use super::reply::ReplyPath;
use super::state::UdpWorker;
use crate::platform::datagrams::AT_ONCE;
use crate::platform::handle;
use ha_core::model::Protocol;
use ha_vip_packet::Datagrams;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::iter;
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;

/// Reads before yielding to other tasks.
const ROUNDS: usize = 4;
/// The pause after an unexpected error.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The two ends of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct FlowKey {
    client: SocketAddr,
    local: SocketAddr,
}

/// The flows of one worker.
type Flows = RefCell<HashMap<FlowKey, Rc<Flow>>>;

/// Demultiplexes the datagrams of all sockets of one worker.
#[derive(Clone)]
pub(crate) struct Receiver {
    udp: Rc<UdpWorker>,
    flows: Rc<Flows>,
}

/// What a socket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketRole {
    /// One address and port of a frontend.
    At(SocketAddr),
    /// Any address and port. Each datagram carries its destination.
    Anywhere,
}

/// Removes a flow from the map when dropped.
struct FlowGuard {
    flows: Rc<Flows>,
    ends: FlowKey,
    flow: Rc<Flow>,
}

impl Drop for FlowGuard {
    fn drop(&mut self) {
        let mut flows = self.flows.borrow_mut();
        // An aborted flow may already have been replaced.
        if flows
            .get(&self.ends)
            .is_some_and(|f| Rc::ptr_eq(f, &self.flow))
        {
            flows.remove(&self.ends);
        }
    }
}

impl Receiver {
    pub(crate) fn new(udp: Rc<UdpWorker>) -> Receiver {
        Receiver {
            udp,
            flows: Rc::default(),
        }
    }

    /// Reads the socket until the task is aborted.
    pub(crate) async fn run(self, socket: Arc<UdpSocket>, role: SocketRole) {
        let reply_path = match role {
            SocketRole::At(_) => ReplyPath::Listener(Arc::downgrade(&socket)),
            SocketRole::Anywhere => ReplyPath::Raw,
        };
        let watched = match handle::register(socket) {
            Ok(watched) => watched,
            Err(error) => {
                tracing::error!(?role, %error, "failed to register a UDP listener");
                return;
            }
        };
        loop {
            // An error means that the runtime is shutting down.
            let Ok(mut ready) = watched.readable().await else {
                return;
            };
            for _ in 0..ROUNDS {
                match self.receive(watched.get_ref(), role, &reply_path) {
                    Ok(AT_ONCE) => {}
                    Ok(_) => {
                        ready.clear_ready();
                        break;
                    }
                    Err(error) => {
                        tracing::warn!(?role, %error, "failed to receive datagrams");
                        tokio::time::sleep(ERROR_PAUSE).await;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Reads this worker's datagrams of packet mode until the task is aborted.
    pub(crate) async fn run_packet_queue(self, queue: Datagrams) {
        loop {
            let first = queue.recv().await;
            let waiting = iter::once(first).chain(iter::from_fn(|| queue.try_recv()));
            for datagram in waiting.take(ROUNDS * AT_ONCE) {
                let (client, local) = (datagram.client, datagram.local);
                if self.udp.worker().has_lease() {
                    let reply_path = ReplyPath::Packet(datagram.hop);
                    self.route(FlowKey { client, local }, &[&datagram.payload], &reply_path);
                } else {
                    self.refuse(1);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Processes one batch and returns its size. Fewer than [`AT_ONCE`] means the socket is
    /// drained.
    fn receive(
        &self,
        socket: &Arc<UdpSocket>,
        role: SocketRole,
        reply_path: &ReplyPath,
    ) -> io::Result<usize> {
        let mut inbox = self.udp.inbox();
        let count = match inbox.receive(socket) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(0),
            count => count?,
        };
        let ends = |d: &Datagram<'_>| {
            let local = match role {
                SocketRole::At(address) => address,
                SocketRole::Anywhere => d.to?,
            };
            Some(FlowKey {
                client: d.from?,
                local,
            })
        };
        let all: Vec<(Option<FlowKey>, &[u8])> =
            inbox.datagrams().map(|d| (ends(&d), d.bytes)).collect();
        let may_serve = self.udp.worker().has_lease();
        for same in all.chunk_by(|(a, _), (b, _)| a == b) {
            let datagrams: Vec<&[u8]> = same.iter().map(|(_, bytes)| *bytes).collect();
            let ends = same.first().and_then(|(ends, _)| *ends);
            match ends.filter(|_| may_serve) {
                Some(ends) => self.route(ends, &datagrams, reply_path),
                None => self.refuse(datagrams.len()),
            }
        }
        Ok(count)
    }

    fn route(&self, ends: FlowKey, datagrams: &[&[u8]], reply_path: &ReplyPath) {
        let known = self.flows.borrow().get(&ends).cloned();
        // An aborted flow counts as gone.
        let flow = known.filter(|f| !f.is_aborted());
        if let Some(flow) = flow.or_else(|| self.begin(ends, datagrams.len(), reply_path)) {
            flow.update_reply_path(reply_path);
            flow.take(&self.udp, datagrams);
        }
    }

    fn refuse(&self, datagrams: usize) {
        self.udp
            .worker()
            .shared()
            .stats()
            .count_refused(datagrams as u64);
    }

    /// Starts a flow, or counts the rejection and returns `None`.
    fn begin(&self, ends: FlowKey, datagrams: usize, reply_path: &ReplyPath) -> Option<Rc<Flow>> {
        let worker = self.udp.worker();
        let (shared, FlowKey { client, local }) = (worker.shared(), ends);
        let counted = worker.counted_view();
        let routes = &counted.view().routes;
        // A datagram from a listener's address is one of the proxy's own replies, and would loop.
        let is_ours = client.port() == 0 || routes.frontend_at(Protocol::Udp, client).is_some();
        let frontend = counted
            .frontend_at(Protocol::Udp, local)
            .filter(|_| !is_ours);
        let Some((frontend, view)) = frontend else {
            self.refuse(datagrams);
            return None;
        };
        if !view.access.admit(client.ip()) {
            frontend.note_denied(client.ip());
            return None;
        }
        let (capacity, now) = (shared.capacity(), shared.now());
        let others = shared.reserve(Protocol::Udp)?;
        let Ok(permit) = frontend.permit(client.ip(), view.spec.limit, capacity, now) else {
            capacity.release(Protocol::Udp);
            return None;
        };
        capacity.peak().note(others as u32 + 1);
        let entry = worker.new_entry(Protocol::Udp, client, local, frontend, now);
        let flow = Flow::new(&self.udp, entry.clone(), reply_path.clone());
        self.flows.borrow_mut().insert(ends, flow.clone());
        let listed = FlowGuard {
            flows: self.flows.clone(),
            ends,
            flow: flow.clone(),
        };
        let running = FlowTask::new(self.udp.clone(), flow.clone(), permit);
        let receiver = self.clone();
        worker.add_session(entry, || {
            let life = async move {
                let left = running.run().await;
                let reply_path = listed.flow.reply_path();
                drop(listed);
                if let Some(left) = left {
                    receiver.route(ends, &left.all(), &reply_path);
                }
            };
            spawn_local(life).abort_handle()
        });
        Some(flow)
    }
}
