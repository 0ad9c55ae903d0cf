//! Opens outgoing sockets whose source port is not one that an application needs.
//!
//! Ports such as 50000 lie among the system's source ports. If the agent took one while its
//! application was stopped, the application could not start again. The service may not change the
//! system's own reservations, so the agent asks for another port instead.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};

const WORDS: usize = (1 << 16) / 64;
/// One bit for each port. The lease thread writes it, so it has no lock.
static RESERVED: [AtomicU64; WORDS] = [const { AtomicU64::new(0) }; WORDS];

/// Replaces the reserved ports of this process.
pub fn reserve(ports: &BTreeSet<u16>) {
    let mut words = [0; WORDS];
    for port in ports {
        words[usize::from(port / 64)] |= 1 << (port % 64);
    }
    for (word, bits) in RESERVED.iter().zip(words) {
        word.store(bits, Relaxed);
    }
}

fn is_reserved(local: io::Result<SocketAddr>) -> bool {
    local.is_ok_and(|at| {
        RESERVED[usize::from(at.port() / 64)].load(Relaxed) & (1 << (at.port() % 64)) != 0
    })
}

fn any_address(to: SocketAddr) -> SocketAddr {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    SocketAddr::new(any, 0)
}

/// A new socket for the IP version of `to`.
pub fn tcp_socket(to: SocketAddr) -> io::Result<TcpSocket> {
    if to.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }
}

/// Connects to the first address of `host` that answers.
pub async fn connect(host: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let mut error = io::Error::other("the host name does not resolve to an address");
    for to in lookup_host(host).await? {
        match connect_with(to, || tcp_socket(to)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(failure)) | Err(failure) => error = failure,
        }
    }
    Err(error)
}

/// Connects a socket from `open`. The outer error is that of `open`, and the inner one that of the
/// connect.
pub async fn connect_with<E>(
    to: SocketAddr,
    open: impl Fn() -> Result<TcpSocket, E>,
) -> Result<io::Result<TcpStream>, E> {
    // These stay open, so that the system offers each port only once.
    let mut rejected = Vec::new();
    let socket = loop {
        let socket = open()?;
        if let Err(error) = platform::take_port(&socket, to) {
            return Ok(Err(error));
        }
        if !is_reserved(socket.local_addr()) {
            break socket;
        }
        // TIME-WAIT would block the port too. The call fails only if the connection has ended.
        let _ = socket.set_zero_linger();
        rejected.push(socket);
    };
    drop(rejected);
    Ok(platform::finish_connect(socket, to).await)
}

/// A blocking UDP socket for the IP version of `to`, bound and not yet connected.
pub fn udp_socket(to: SocketAddr) -> io::Result<UdpSocket> {
    udp_socket_with(|| UdpSocket::bind(any_address(to)))
}

/// Like [`udp_socket`], for the current runtime.
pub fn async_udp_socket(to: SocketAddr) -> io::Result<tokio::net::UdpSocket> {
    let socket = udp_socket(to)?;
    socket.set_nonblocking(true)?;
    tokio::net::UdpSocket::from_std(socket)
}

/// The first socket from `open` whose port is not reserved. `open` must bind or connect it.
pub fn udp_socket_with(open: impl Fn() -> io::Result<UdpSocket>) -> io::Result<UdpSocket> {
    let mut rejected = Vec::new();
    loop {
        let socket = open()?;
        if !is_reserved(socket.local_addr()) {
            return Ok(socket);
        }
        rejected.push(socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_socket_gets_a_reserved_port() {
        let reserved = BTreeSet::from_iter((0..=u16::MAX).step_by(3));
        reserve(&reserved);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        for _ in 0..30 {
            let tcp = connect(to).await.unwrap().local_addr().unwrap();
            let udp = udp_socket(to).unwrap().local_addr().unwrap();
            assert!(!reserved.contains(&tcp.port()) && !reserved.contains(&udp.port()));
        }
    }
}
