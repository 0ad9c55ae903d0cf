//! The connections and datagrams that clients send to the VIPs, as the proxy receives them.

use crate::egress::Egress;
use crate::engine::packets::Message;
use crate::queue::Queue;
use ha_core::base::sync::lock;
use ha_vip_packet_tcp::{Connection, Hop, Wire as _};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex};

/// Connections that wait for the proxy, or for a [`Listener`]. SYNs are ignored from half of this,
/// which leaves room for the handshakes in progress.
const BACKLOG: usize = 8192;
const LISTENER_BACKLOG: usize = 256;
/// Bytes of datagrams that wait for one worker, and what each counts besides its payload.
const DATAGRAM_BYTES: usize = 4 << 20;
const DATAGRAM_OVERHEAD: usize = 128;

/// A UDP datagram from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The sender.
    pub client: SocketAddr,
    /// The VIP and the port that it was sent to.
    pub local: SocketAddr,
    /// Pass the latest one to [`Clients::send_datagram`].
    pub hop: Hop,
    /// The content, without headers.
    pub payload: Vec<u8>,
}

/// The proxy's end of packet mode. Clones share the queues.
#[derive(Clone)]
pub struct Clients(Arc<Shared>);

struct Shared {
    egress: Arc<Egress>,
    connections: Arc<Queue<Connection>>,
    listeners: Mutex<BTreeMap<SocketAddrV4, Arc<Queue<Connection>>>>,
    datagrams: Mutex<Vec<Arc<Queue<Datagram>>>>,
    flows: RandomState,
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clients")
    }
}

impl Default for Clients {
    fn default() -> Self {
        Self::new()
    }
}

impl Clients {
    /// Creates empty queues, which one [`PacketVips`](crate::PacketVips) then fills.
    pub fn new() -> Clients {
        Clients(Arc::new(Shared {
            egress: Arc::new(Egress::new()),
            connections: Arc::new(Queue::new(BACKLOG)),
            listeners: Mutex::default(),
            datagrams: Mutex::default(),
            flows: RandomState::new(),
        }))
    }

    /// Waits for a connection to an intercepted port. Tasks on any runtimes may wait at once, and
    /// cancelling the future loses no connection.
    pub async fn accept(&self) -> Connection {
        self.0.connections.pop().await
    }

    /// Takes a connection if one is waiting.
    pub fn try_accept(&self) -> Option<Connection> {
        self.0.connections.try_pop()
    }

    /// Creates one queue of datagrams for each worker, in place of any earlier ones. All datagrams
    /// of a flow go to the same queue.
    pub fn datagram_queues(&self, workers: usize) -> Vec<Datagrams> {
        let new = |_| Arc::new(Queue::new(DATAGRAM_BYTES));
        let queues: Vec<_> = (0..workers).map(new).collect();
        lock(&self.0.datagrams).clone_from(&queues);
        queues.into_iter().map(Datagrams).collect()
    }

    /// Sends a datagram from a VIP, in fragments if necessary. It waits only for the adapter.
    ///
    /// # Errors
    /// The node does not own the VIPs, an address is not IPv4, or the payload exceeds 65,507 bytes.
    pub fn send_datagram(
        &self,
        from: SocketAddr,
        to: SocketAddr,
        hop: Hop,
        payload: &[u8],
    ) -> io::Result<()> {
        let egress = &self.0.egress;
        let too_long = || io::Error::new(io::ErrorKind::InvalidInput, "the datagram is too long");
        let message = Message::udp(ipv4(from)?, ipv4(to)?, payload).ok_or_else(too_long)?;
        if egress.fence.period(ha_os::boot_now()).is_none() {
            let why = "this node does not own the virtual IP";
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why));
        }
        egress.queue_message(hop, &message);
        egress.flush();
        Ok(())
    }

    /// Opens a TCP port on one VIP, or on all with 0.0.0.0. It takes precedence over the proxy.
    ///
    /// # Errors
    /// The address is not IPv4, or it already has a listener.
    pub fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        let address = ipv4(address)?;
        let mut listeners = lock(&self.0.listeners);
        if listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let queue = Arc::new(Queue::new(LISTENER_BACKLOG));
        listeners.insert(address, queue.clone());
        Ok(Listener {
            clients: self.clone(),
            address,
            queue,
        })
    }

    pub(crate) fn egress(&self) -> &Arc<Egress> {
        &self.0.egress
    }

    fn listener(&self, local: SocketAddrV4) -> Option<Arc<Queue<Connection>>> {
        let listeners = lock(&self.0.listeners);
        let any = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, local.port());
        listeners.get(&local).or(listeners.get(&any)).cloned()
    }

    pub(crate) fn has_listener(&self, local: SocketAddrV4) -> bool {
        self.listener(local).is_some()
    }

    fn backlog(&self, local: SocketAddrV4) -> Arc<Queue<Connection>> {
        let proxy = || self.0.connections.clone();
        self.listener(local).unwrap_or_else(proxy)
    }

    pub(crate) fn is_congested(&self, local: SocketAddrV4) -> bool {
        self.backlog(local).is_half_full()
    }

    /// Returns false, and resets the connection, if its queue is full.
    pub(crate) fn add_connection(&self, connection: Connection) -> bool {
        ipv4(connection.local_addr()).is_ok_and(|local| self.backlog(local).push(connection, 1))
    }

    /// Returns false if the datagram was dropped.
    pub(crate) fn add_datagram(&self, datagram: Datagram) -> bool {
        let queues = lock(&self.0.datagrams);
        let flow = self.0.flows.hash_one((datagram.client, datagram.local)) as usize;
        let weight = datagram.payload.len() + DATAGRAM_OVERHEAD;
        let at = flow.checked_rem(queues.len());
        at.is_some_and(|at| queues[at].push(datagram, weight))
    }

    /// Discards what arrived during a period of ownership that has ended.
    pub(crate) fn clear(&self) {
        self.0.connections.clear();
        let listeners: Vec<_> = lock(&self.0.listeners).values().cloned().collect();
        listeners.iter().for_each(|queue| queue.clear());
        lock(&self.0.datagrams).iter().for_each(|q| q.clear());
    }
}

fn ipv4(address: SocketAddr) -> io::Result<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Ok(address),
        SocketAddr::V6(_) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("cannot use {address}: packet mode serves only IPv4"),
        )),
    }
}

/// The datagrams for one worker.
pub struct Datagrams(Arc<Queue<Datagram>>);

impl Datagrams {
    /// Waits for a datagram. Cancelling the future loses none.
    pub async fn recv(&self) -> Datagram {
        self.0.pop().await
    }

    /// Takes a datagram if one is waiting.
    pub fn try_recv(&self) -> Option<Datagram> {
        self.0.try_pop()
    }
}

/// A TCP port on the VIPs that does not belong to the proxy. Dropping it closes the port.
pub struct Listener {
    clients: Clients,
    address: SocketAddrV4,
    queue: Arc<Queue<Connection>>,
}

impl Listener {
    /// Waits for a connection. Cancelling the future loses none.
    pub async fn accept(&self) -> Connection {
        self.queue.pop().await
    }

    /// The address that was passed to [`Clients::listen`].
    pub fn local_addr(&self) -> SocketAddr {
        self.address.into()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        lock(&self.clients.0.listeners).remove(&self.address);
    }
}
