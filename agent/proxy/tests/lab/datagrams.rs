//! UDP test clients and servers.

use super::{BOUND, in_time, own_address};
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::view::FrontendView;
use std::net::{IpAddr, SocketAddr};
use tokio::net::UdpSocket;
use tokio::time::timeout;

/// A frontend with these UDP ports.
pub fn udp_frontend(address: IpAddr, ports: &[u16]) -> FrontendView {
    let mut f = super::frontend(address, &[]);
    let one = |p: &u16| PortRange::one(Protocol::Udp, *p);
    f.spec.listeners = ports.iter().map(one).collect();
    f
}

/// A client socket that is connected to the address.
pub async fn sends_to(at: SocketAddr) -> UdpSocket {
    sends_from(own_address(), at).await
}

/// A connected client socket with the given source address.
pub async fn sends_from(from: IpAddr, at: SocketAddr) -> UdpSocket {
    let client = UdpSocket::bind((from, 0)).await.unwrap();
    client.connect(at).await.unwrap();
    client
}

/// Receives the next datagram as text.
pub async fn hears(client: &UdpSocket) -> String {
    let mut buffer = [0; 2048];
    let len = in_time(client.recv(&mut buffer)).await;
    String::from_utf8_lossy(&buffer[..len]).into_owned()
}

/// Sends a datagram and returns the reply.
pub async fn asks(client: &UdpSocket, what: &str) -> String {
    client.send(what.as_bytes()).await.unwrap();
    hears(client).await
}

/// Retries until there is a reply: a datagram may be lost while a flow moves.
pub async fn insists(client: &UdpSocket, what: &str) -> String {
    let insist = async {
        loop {
            client.send(what.as_bytes()).await.unwrap();
            let mut buffer = [0; 2048];
            let answer = client.recv(&mut buffer);
            if let Ok(Ok(len)) = timeout(std::time::Duration::from_millis(50), answer).await {
                return String::from_utf8_lossy(&buffer[..len]).into_owned();
            }
        }
    };
    timeout(BOUND, insist).await.expect("an answer at last")
}

/// A server that replies with its name and the datagram. Stopping it closes its port.
pub struct Answering {
    pub at: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl Answering {
    pub async fn start(name: &'static str) -> Answering {
        Answering::start_at(name, (own_address(), 0).into()).await
    }

    pub async fn start_at(name: &'static str, at: SocketAddr) -> Answering {
        let socket = UdpSocket::bind(at).await.unwrap();
        let at = socket.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut buffer = [0; 2048];
            while let Ok((len, from)) = socket.recv_from(&mut buffer).await {
                let answer = [name.as_bytes(), &buffer[..len]].concat();
                // The client may have gone.
                let _ = socket.send_to(&answer, from).await;
            }
        });
        Answering { at, task }
    }

    /// Returns once the port is closed.
    pub async fn stop(self) {
        self.task.abort();
        // The error only reports the abort.
        let _ = self.task.await;
    }
}
