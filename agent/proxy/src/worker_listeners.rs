//! The permanent sockets of each worker, for intercepted traffic and for the self-check.

use super::platform::{sockets as sys, udp_sockets};
use super::settings::{ListenMode, ProxyError};
use super::tcp::accept::{self, ListenerKind};
use super::udp::receive::{Receiver, SocketRole};
use super::worker::Worker;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::{JoinHandle, spawn_local};

#[derive(Default)]
pub(super) struct WorkerListeners {
    listeners: Vec<(Arc<TcpListener>, ListenerKind)>,
    /// The addresses of the IPv4 listeners, for the self-check.
    at: Vec<SocketAddr>,
    /// Transparent UDP sockets, which receive datagrams to any address.
    datagrams: Vec<Arc<UdpSocket>>,
}

impl WorkerListeners {
    /// # Errors
    /// A socket cannot be opened. IPv6 sockets are skipped on a machine without IPv6.
    pub(super) fn open(reach: &ListenMode) -> Result<WorkerListeners, ProxyError> {
        let mut own = WorkerListeners::default();
        let port = match reach {
            ListenMode::Bind | ListenMode::Off | ListenMode::Packet(_) => {
                let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
                own.listen(address, sys::listen(address), |_| ListenerKind::Check)?;
                return Ok(own);
            }
            ListenMode::Transparent { port } => *port,
        };
        own.open_transparent(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
        match own.open_transparent(SocketAddr::from((Ipv6Addr::LOCALHOST, port))) {
            Err(ProxyError::Listen { source, .. }) if sys::is_address_unsupported(&source) => {
                tracing::warn!(%source, "this machine has no IPv6; only IPv4 is intercepted");
                Ok(own)
            }
            opened => opened.map(|()| own),
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.at.iter().copied()
    }

    /// Starts a task for each socket.
    pub(super) fn serve(self, worker: &Rc<Worker>, receiver: &Receiver) -> Vec<JoinHandle<()>> {
        let mut tasks = Vec::new();
        for (listener, arrival) in self.listeners {
            let accepting = accept::accept_loop(worker.clone(), listener, arrival);
            tasks.push(spawn_local(accepting));
        }
        for socket in self.datagrams {
            let receiving = receiver.clone().run(socket, SocketRole::Anywhere);
            tasks.push(spawn_local(receiving));
        }
        tasks
    }

    fn open_transparent(&mut self, address: SocketAddr) -> Result<(), ProxyError> {
        self.listen(
            address,
            sys::listen_transparent(address),
            ListenerKind::Transparent,
        )?;
        let socket = udp_sockets::bind_transparent(address).map_err(|source| {
            let address = format!("udp/{address}");
            ProxyError::Listen { address, source }
        })?;
        self.datagrams.push(Arc::new(socket));
        Ok(())
    }

    fn listen(
        &mut self,
        address: SocketAddr,
        listener: io::Result<TcpListener>,
        arrival: impl Fn(SocketAddr) -> ListenerKind,
    ) -> Result<(), ProxyError> {
        let bound = listener.and_then(|l| Ok((l.local_addr()?, Arc::new(l))));
        let (at, listener) = bound.map_err(|source| {
            let address = address.to_string();
            ProxyError::Listen { address, source }
        })?;
        self.listeners.push((listener, arrival(at)));
        self.at.extend(Some(at).filter(SocketAddr::is_ipv4));
        Ok(())
    }
}
