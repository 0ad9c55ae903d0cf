//! On Linux the kernel owns the virtual IP, through `ha-vip-kernel`.

pub use ha_vip_kernel::platform::preflight::find_host;
pub use ha_vip_kernel::platform::watchdog::run as run_warden;
pub use ha_vip_kernel::platform::{
    cleanup as remove_addresses, remove_clientip_rules, remove_direct_rules, start as start_vips,
};

use ha_core::control::repair::LocalSocket;
use ha_core::control::tickle::ClientConnection;
use ha_core::model::PortRange;
use ha_core::routing::jobs::LocalTraffic;
use ha_vip_kernel::platform::DeadHostResponder;
use ha_vip_kernel::{VipError, VipSettings};
use socket2::SockRef;
use std::collections::BTreeSet;
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Whether this system supports `vip = "kernel"`.
pub const HAS_KERNEL_MODE: bool = true;

/// The TCP connections to these ports of these virtual IPs, with their traffic if it is known.
pub fn connections_to(
    ports: &[(IpAddr, Vec<PortRange>)],
) -> io::Result<Vec<(ClientConnection, Option<LocalTraffic>)>> {
    let found = ha_vip_kernel::platform::connections(ports)?.into_iter();
    Ok(found
        .map(|c| {
            let traffic = LocalTraffic {
                idle_for: c.idle,
                bytes: c.bytes_in + c.bytes_out,
            };
            (ClientConnection::new(c.local, c.client), Some(traffic))
        })
        .collect())
}

/// The TCP connections to these ports, on any address.
pub fn sockets_on(ports: &[PortRange]) -> io::Result<Vec<LocalSocket>> {
    let any = [(Ipv4Addr::UNSPECIFIED.into(), ports.to_vec())];
    let closed = ha_vip_kernel::platform::closed_connections(&any)?;
    let closed = BTreeSet::from_iter(closed.iter().map(|c| c.cookie));
    let found = ha_vip_kernel::platform::connections(&any)?.into_iter();
    let sockets = found.map(|c| LocalSocket {
        connection: ClientConnection::new(c.local, c.client),
        bytes_in: Some(c.bytes_in),
        has_client_closed: closed.contains(&c.cookie),
    });
    Ok(sockets.collect())
}

/// The addresses of all TCP listeners. `/proc` is much slower, but needs no kernel module.
pub fn tcp_listeners() -> io::Result<Vec<SocketAddr>> {
    ha_vip_kernel::platform::tcp_listeners().or_else(|_| ha_os::machine::tcp_listeners())
}

/// Listens on a port that no other process can take over.
///
/// # Errors
/// The port is in use, or this machine lacks the address.
pub async fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(at).await
}

/// Holds back the last packet of the handshake with `to` for 200 ms. If the socket is reset by then,
/// the peer's program never sees the connection.
pub fn prepare_handshake_probe(
    socket: &TcpSocket,
    to: SocketAddr,
    ttl: Option<u8>,
) -> io::Result<()> {
    let socket = SockRef::from(socket);
    match (ttl, to) {
        (Some(ttl), SocketAddr::V4(_)) => socket.set_ttl_v4(ttl.into())?,
        (Some(ttl), SocketAddr::V6(_)) => socket.set_unicast_hops_v6(ttl.into())?,
        (None, _) => {}
    }
    socket.set_tcp_quickack(false)
}

/// Like `connect`, but tells a firewall's ICMP "port unreachable" from the reset of a closed port.
pub async fn connect_noting_icmp(socket: TcpSocket, to: SocketAddr) -> io::Result<TcpStream> {
    let errors = SockRef::from(&socket).try_clone()?;
    socket.connect(to).await.map_err(|error| {
        let flags = libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT;
        match errors.recv_with_flags(&mut [MaybeUninit::uninit()], flags) {
            Ok(_) => io::ErrorKind::HostUnreachable.into(),
            Err(_) => error,
        }
    })
}

/// Returns a function that sets the addresses to answer for, and returns whether it could.
pub fn dead_host_responder(
    settings: VipSettings,
) -> Result<impl Fn(Vec<Ipv4Addr>) -> bool + Send + Sync, VipError> {
    let responder = DeadHostResponder::start(settings)?;
    Ok(move |addresses| responder.answer_for(addresses))
}
