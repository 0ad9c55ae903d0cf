//! TCP socket options and system calls that tokio does not provide.

use super::handle::{AsSocket, SocketHandle};
use super::tcp_state;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use windows_sys::Win32::Networking::WinSock::{
    WSA_NOT_ENOUGH_MEMORY, WSAEADDRINUSE, WSAEADDRNOTAVAIL, WSAEAFNOSUPPORT, WSAEMFILE, WSAENOBUFS,
};

/// `SOMAXCONN_HINT(4096)`. Winsock caps a positive backlog at a much smaller value.
const BACKLOG: i32 = -4096;
/// Unanswered keepalive probes after which Windows drops the connection. Server 2016 cannot change
/// the number.
const KEEPALIVE_PROBES: u32 = 10;
/// Windows has no limit on sockets. This value gives about as many sessions as it has dynamic ports
/// by default, 16384.
const SOCKETS_MAX: u64 = 44_000;
/// What [`bind_to_client`] needs, for its error message.
pub(crate) const CLIENT_ADDRESS_NEEDS: &str = "a Linux node";
/// How often a waiting session checks whether its client has aborted.
const ABORT_POLL: Duration = Duration::from_millis(100);

/// Listens on a frontend's own address, exclusively on this machine.
///
/// Without options, Windows refuses every second bind to the same specific address and port, even
/// one with `SO_REUSEADDR`. `SO_EXCLUSIVEADDRUSE` would add nothing, and would keep the next VIP
/// owner from binding while old connections close.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = new_socket(address, Type::STREAM, Protocol::TCP)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

pub(crate) fn listen_transparent(_: SocketAddr) -> io::Result<TcpListener> {
    Err(super::cannot_intercept())
}

pub(super) fn new_socket(address: SocketAddr, kind: Type, of: Protocol) -> io::Result<Socket> {
    // IPv6 sockets are IPv6-only by default.
    let socket = Socket::new(Domain::for_address(address), kind, Some(of))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

pub(crate) fn bind_to_client(_: &impl AsSocket, _: IpAddr) -> io::Result<()> {
    let why = "Windows does not support it: remove `source` from the backend";
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// Accepts a non-blocking connection that is set to reset on close.
///
/// Only one thread may accept on a listener, because Winsock can block a thread that comes second.
pub(crate) fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let configured = listener.accept().and_then(|(stream, peer)| {
        // A check or an action that inherited the socket would keep the connection open after the
        // session. The call can fail with a layered provider, which is no reason to refuse a client.
        let _ = SockRef::from(&stream).set_no_inherit(true);
        reset_on_close(&stream);
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok((stream, peer))
    });
    configured.map_err(|error| match error.kind() {
        // The client aborted while it was in the backlog.
        io::ErrorKind::ConnectionReset => io::ErrorKind::ConnectionAborted.into(),
        _ => error,
    })
}

/// Completes when the peer aborts. Tokio reports a reset like a half-close, so this polls.
pub(crate) async fn aborted(socket: &tokio::net::TcpStream) {
    loop {
        tokio::time::sleep(ABORT_POLL).await;
        if tcp_state::is_aborted(SocketHandle::of(socket)) {
            return;
        }
    }
}

/// Copies received bytes without consuming them. Returns 0 at EOF.
pub(crate) fn peek(socket: &impl AsSocket, room: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the types have the same layout, and `peek` writes only initialised bytes.
    let room = unsafe { &mut *(std::ptr::from_mut(room) as *mut [MaybeUninit<u8>]) };
    SockRef::from(socket).peek(room)
}

/// Always `false`: the answer serves [`write_last`], which saves nothing on Windows.
pub(crate) const fn is_closing(_: &tokio::net::TcpStream) -> bool {
    false
}

/// An ordinary write. Winsock cannot keep a segment back for the FIN.
pub(crate) fn write_last(socket: &tokio::net::TcpStream, bytes: &[u8]) -> io::Result<usize> {
    socket.try_write(bytes)
}

/// Has no effect: Windows decides itself when it acknowledges.
pub(crate) const fn delay_acks(_: &impl AsSocket) {}

/// Has no effect, because [`delay_acks`] has none.
pub(crate) const fn acknowledge(_: &impl AsSocket) {}

/// Sends a FIN after the queued bytes.
pub(crate) fn finish_writing(socket: &impl AsSocket) {
    tcp_state::mark_finished(socket);
    // This fails only if the connection has already ended.
    let _ = SockRef::from(socket).shutdown(std::net::Shutdown::Write);
}

/// Makes closing the socket send a reset.
///
/// Every client and server socket starts in this state, so a cut stream never ends in a clean EOF.
pub(crate) fn reset_on_close(socket: &impl AsSocket) {
    // This fails only if the connection has already ended.
    let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
}

/// Undoes [`reset_on_close`]: after the close, Windows sends the queued bytes and then a FIN. Call
/// it only when the complete stream has been written.
pub(crate) fn fin_on_close(socket: &impl AsSocket) {
    // This fails only if the connection has already ended.
    let _ = SockRef::from(socket).set_linger(None);
}

/// Only intercepted connections must close silently, and Windows has none.
pub(crate) use reset_on_close as silent_on_close;

/// Returns the number of sockets that the proxy plans with.
pub(crate) const fn raise_open_files() -> u64 {
    SOCKETS_MAX
}

/// Whether a bind failed because this machine lacks the address or its address family.
pub(crate) fn is_address_unsupported(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(WSAEADDRNOTAVAIL | WSAEAFNOSUPPORT))
}

/// Whether this machine has run out of sockets or memory.
pub(crate) fn is_out_of_resources(e: &io::Error) -> bool {
    matches!(
        e.raw_os_error(),
        Some(WSAEMFILE | WSAENOBUFS | WSA_NOT_ENOUGH_MEMORY)
    )
}

/// Whether this machine has no source port left. Windows also reports that as a lack of buffers.
pub(crate) fn is_out_of_ports(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(WSAEADDRINUSE | WSAENOBUFS))
}

/// Enables keepalive probes after an idle time of `every`. Windows drops the connection if they go
/// unanswered for as long again. The socket must be open.
pub(crate) fn keep_alive(socket: SocketHandle, every: Duration) {
    if every.is_zero() {
        return;
    }
    let every = every.max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new()
        .with_time(every)
        .with_interval(every / KEEPALIVE_PROBES);
    // A failure here would also show in the next read.
    let _ = SockRef::from(&socket).set_tcp_keepalive(&keepalive);
}

/// The result of accepting once more after resources ran out.
pub(crate) enum ReserveOutcome {
    /// A connection was accepted and reset.
    Reset,
    /// No connection was waiting.
    BacklogEmpty,
    /// Resources are still exhausted.
    NoReserve,
}

/// Holds nothing: Windows runs out of memory, not of descriptors, so a spare one would not help.
#[derive(Debug, Default)]
pub(crate) struct ReserveFd(());

impl ReserveFd {
    pub(crate) const fn refill(&mut self) -> bool {
        true
    }

    /// Tries to accept one connection, which `close` gets.
    pub(crate) fn spend(
        &mut self,
        listener: &TcpListener,
        close: impl FnOnce(TcpStream),
    ) -> ReserveOutcome {
        match accept(listener) {
            Ok((stream, _)) => {
                close(stream);
                ReserveOutcome::Reset
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => ReserveOutcome::BacklogEmpty,
            Err(_) => ReserveOutcome::NoReserve,
        }
    }
}
