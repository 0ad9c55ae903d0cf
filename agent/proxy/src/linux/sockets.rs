//! TCP socket options and system calls that tokio does not provide.

use super::handle::SocketHandle;
use rustix::net::{RecvFlags, SendFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;
use tokio::io::Interest;

/// The listen backlog. The kernel caps it at `somaxconn`.
const BACKLOG: i32 = 4096;

/// What [`bind_to_client`] needs, for its error message.
pub(crate) const CLIENT_ADDRESS_NEEDS: &str = "CAP_NET_ADMIN";

/// Unanswered keepalive probes after which the kernel drops the connection.
const KEEPALIVE_PROBES: u32 = 4;
/// The kernel's keepalive resolution.
const SECOND: Duration = Duration::from_secs(1);

/// Listens on a frontend's own address, exclusively on this machine.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = stream_socket(address)?;
    // On Linux this ignores connections in TIME_WAIT, but never lets two sockets listen.
    socket.set_reuse_address(true)?;
    finish_listener(socket, address)
}

/// Opens a listener that accepts connections to any address. Each worker has one.
pub(crate) fn listen_transparent(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = stream_socket(address)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    match address {
        SocketAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
        SocketAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
    }
    finish_listener(socket, address)
}

fn stream_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM.nonblocking(),
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

fn finish_listener(socket: Socket, address: SocketAddr) -> io::Result<TcpListener> {
    // Accepted connections inherit both options, which saves two calls for each.
    socket.set_tcp_nodelay(true)?;
    reset_on_close(&socket);
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Sets an integer socket option for which `socket2` has no method.
pub(super) fn set_int(
    socket: &impl AsFd,
    level: libc::c_int,
    name: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    // SAFETY: the socket is open, and the pointer and length describe `value`.
    let rc = unsafe {
        libc::setsockopt(
            socket.as_fd().as_raw_fd(),
            level,
            name,
            (&raw const value).cast(),
            size_of_val(&value) as libc::socklen_t,
        )
    };
    match rc {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Binds an outgoing socket to the client's address, which need not be local. The kernel chooses
/// the port at connect time, so a port only has to be free towards that server.
pub(crate) fn bind_to_client(socket: &impl AsFd, client: IpAddr) -> io::Result<()> {
    let socket = SockRef::from(socket);
    match client {
        IpAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
        IpAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
    }
    set_int(&*socket, libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, 1)?;
    socket.bind(&SocketAddr::new(client, 0).into())
}

/// Accepts a non-blocking connection in one system call.
pub(crate) fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
    let (stream, peer) = SockRef::from(listener).accept4(flags)?;
    let peer = peer
        .as_socket()
        .ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionAborted))?;
    Ok((stream.into(), peer))
}

/// Completes when the peer aborts. A half-close is not an abort.
pub(crate) async fn aborted(socket: &tokio::net::TcpStream) {
    // An error means that the runtime is shutting down, which also ends the session.
    let _ = socket.ready(Interest::ERROR).await;
}

/// Copies received bytes without consuming them. Returns 0 at EOF.
pub(crate) fn peek(socket: &impl AsFd, room: &mut [u8]) -> io::Result<usize> {
    Ok(rustix::net::recv(socket, room, RecvFlags::PEEK)?.0)
}

/// After a read that did not fill its buffer: whether the runtime has already seen the peer's FIN
/// or reset. Such a read clears every other kind of readiness, so this needs no system call.
pub(crate) fn is_closing(socket: &tokio::net::TcpStream) -> bool {
    socket.try_io(Interest::READABLE, || Ok(())).is_ok()
}

/// Writes without waiting, and keeps a last partial segment for [`finish_writing`] to send with
/// the FIN. Without that call or another write, the segment waits for 200 ms.
pub(crate) fn write_last(socket: &tokio::net::TcpStream, bytes: &[u8]) -> io::Result<usize> {
    let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
    let send = || Ok(rustix::net::send(socket, bytes, flags)?);
    socket.try_io(Interest::WRITABLE, send)
}

/// Makes ACKs wait for outgoing data that can carry them: the handshake's last ACK for up to
/// 200 ms, and others for about 40 ms. Accepted connections inherit this from a listening socket.
///
/// A peer may be waiting for the ACK, so call [`acknowledge`] unless a write follows soon.
pub(crate) fn delay_acks(socket: &impl AsFd) {
    // Without the option, the connection only needs more packets.
    let _ = set_int(socket, libc::IPPROTO_TCP, libc::TCP_QUICKACK, 0);
}

/// Sends a delayed ACK at once, and undoes [`delay_acks`].
pub(crate) fn acknowledge(socket: &impl AsFd) {
    // The call cannot fail on an open socket.
    let _ = set_int(socket, libc::IPPROTO_TCP, libc::TCP_QUICKACK, 1);
}

/// Sends a FIN after the queued bytes.
pub(crate) fn finish_writing(socket: &impl AsFd) {
    // This fails only if the connection has already ended.
    let _ = SockRef::from(socket).shutdown(std::net::Shutdown::Write);
}

/// Makes closing the socket send a reset, also when the kernel closes it for a killed process.
///
/// Every client and server socket starts in this state, so a cut stream never ends in a clean EOF.
pub(crate) fn reset_on_close(socket: &impl AsFd) {
    // The call cannot fail on an open socket.
    let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
}

/// Undoes [`reset_on_close`]: after the close, the kernel sends the queued bytes and then a FIN.
/// Call it only when the complete stream has been written.
pub(crate) fn fin_on_close(socket: &impl AsFd) {
    // The call cannot fail on an open socket.
    let _ = SockRef::from(socket).set_linger(None);
}

/// Makes closing the socket send nothing, using `TCP_REPAIR`, which needs `CAP_NET_ADMIN`.
///
/// This is for a lease that expired unnoticed, as in a paused process. Another node may own the
/// virtual IP by now, and even a reset from here would be a split brain.
pub(crate) fn silent_on_close(socket: &impl AsFd) {
    if set_int(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR, 1).is_err() {
        // Without the capability there is no kernel-managed virtual IP either, and only one process
        // at a time can bind the address.
        reset_on_close(socket);
    }
}

/// Raises the limit on open files to the hard limit if possible, and returns the resulting limit.
pub(crate) fn raise_open_files() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    raised.map_or(current, |()| maximum).unwrap_or(u64::MAX)
}

/// Whether a bind failed because this machine lacks the address or its address family.
pub(crate) fn is_address_unsupported(e: &io::Error) -> bool {
    matches!(
        e.raw_os_error(),
        Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT)
    )
}

/// Whether this machine has run out of descriptors or memory.
pub(crate) fn is_out_of_resources(e: &io::Error) -> bool {
    matches!(
        e.raw_os_error(),
        Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM)
    )
}

/// Whether this machine has no source port left towards one destination.
pub(crate) fn is_out_of_ports(e: &io::Error) -> bool {
    e.raw_os_error() == Some(libc::EADDRNOTAVAIL)
}

/// Enables keepalive probes after an idle time of `every`. The kernel drops the connection if they
/// go unanswered for as long again. The socket must be open.
pub(crate) fn keep_alive(socket: SocketHandle, every: Duration) {
    if every.is_zero() {
        return;
    }
    let keepalive = TcpKeepalive::new()
        .with_time(every.max(SECOND))
        .with_interval((every / KEEPALIVE_PROBES).max(SECOND))
        .with_retries(KEEPALIVE_PROBES);
    // A failure here would also show in the next read.
    let _ = SockRef::from(&socket.fd()).set_tcp_keepalive(&keepalive);
}

/// The result of accepting with the reserve descriptor.
pub(crate) enum ReserveOutcome {
    /// A connection was accepted and reset.
    Reset,
    /// No connection was waiting. The kernel reports `EMFILE` before it checks the backlog.
    BacklogEmpty,
    /// The reserve descriptor was unavailable.
    NoReserve,
}

/// A spare file descriptor, so that a connection can be accepted and reset when none is left.
#[derive(Debug, Default)]
pub(crate) struct ReserveFd(Option<File>);

impl ReserveFd {
    /// Reopens the spare descriptor if possible. Returns false if no descriptor is left for it.
    pub(crate) fn refill(&mut self) -> bool {
        if self.0.is_none() {
            match File::open("/dev/null") {
                Ok(file) => self.0 = Some(file),
                Err(error) => return !is_out_of_resources(&error),
            }
        }
        true
    }

    /// Uses the spare descriptor to accept one connection, which `close` gets.
    pub(crate) fn spend(
        &mut self,
        listener: &TcpListener,
        close: impl FnOnce(TcpStream),
    ) -> ReserveOutcome {
        if self.0.take().is_none() {
            return ReserveOutcome::NoReserve;
        }
        let spent = match accept(listener) {
            Ok((stream, _)) => {
                close(stream);
                ReserveOutcome::Reset
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => ReserveOutcome::BacklogEmpty,
            Err(_) => ReserveOutcome::NoReserve,
        };
        self.refill();
        spent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root: use tests/run"]
    fn binding_a_client_address_takes_no_port() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        let client = IpAddr::from([192, 0, 2, 1]);
        match bind_to_client(&socket, client) {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                return ha_test_support::skip("needs CAP_NET_ADMIN for IP_TRANSPARENT");
            }
            bound => bound.unwrap(),
        }
        assert_eq!(socket.local_addr().unwrap(), SocketAddr::new(client, 0));
    }
}
