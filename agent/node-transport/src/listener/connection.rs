//! An accepted connection, as handed to the gRPC server.

use super::ConnectionInfo;
use super::admission::SlotGrant;
use super::connection_limits::SlotGuard;
use super::read_budget::ReadBudget;
use ha_os::ipc;
use ha_trust::tls::ServerStream;
use socket2::SockRef;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::Sleep;
use tonic::transport::server::Connected;

/// The longest lifetime of an unauthenticated connection: long enough to join.
pub const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);
/// How long an unauthenticated connection may be idle.
pub const ANONYMOUS_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct AcceptedStream {
    io: Io,
    info: ConnectionInfo,
    slot: Option<SlotGrant>,
    deadline: Option<AnonymousDeadline>,
}

impl AcceptedStream {
    pub(super) const fn local(stream: ipc::Stream, info: ConnectionInfo) -> Self {
        AcceptedStream {
            io: Io::Local(stream),
            info,
            slot: None,
            deadline: None,
        }
    }

    /// Moves a connection to the runtime `on`, wherever its handshake ran. An anonymous one gets
    /// deadlines. Fails if the process has no file descriptors left.
    pub(super) fn tls(
        mut stream: ServerStream,
        mut info: ConnectionInfo,
        slot: SlotGrant,
        anonymous: bool,
        on: &Handle,
    ) -> io::Result<Self> {
        // Sockets and timers belong to the runtime that creates them.
        let _on = on.enter();
        let socket = stream.get_mut().0;
        let duplicate = SockRef::from(&*socket).try_clone()?;
        ha_os::process::keep_from_children(&duplicate)?;
        // Windows does not document that a duplicate keeps this mode.
        duplicate.set_nonblocking(true)?;
        *socket = TcpStream::from_std(duplicate.into())?;
        info.slot = Some(slot.0.handle());
        let deadline = anonymous.then(|| AnonymousDeadline {
            end: Box::pin(tokio::time::sleep(ANONYMOUS_LIFETIME)),
            idle: Box::pin(tokio::time::sleep(ANONYMOUS_IDLE_TIMEOUT)),
            total_requests: 0,
        });
        Ok(AcceptedStream {
            io: Io::Tls(Box::new(stream), ReadBudget::default()),
            info,
            slot: Some(slot),
            deadline,
        })
    }

    /// Fails if the connection was evicted or has passed a deadline.
    fn check_limits(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some((slot, evicted)) = &mut self.slot else {
            return Ok(());
        };
        if Pin::new(evicted).poll(cx).is_ready() {
            return Err(timed_out("idle connection closed to make room for another"));
        }
        match &mut self.deadline {
            Some(deadline) => deadline.check(slot, cx),
            None => Ok(()),
        }
    }
}

/// The deadlines of an unauthenticated connection.
struct AnonymousDeadline {
    end: Pin<Box<Sleep>>,
    /// On expiry, checks whether a request has arrived since it was set.
    idle: Pin<Box<Sleep>>,
    total_requests: u64,
}

impl AnonymousDeadline {
    fn check(&mut self, slot: &SlotGuard, cx: &mut Context<'_>) -> io::Result<()> {
        if self.end.as_mut().poll(cx).is_ready() {
            return Err(timed_out("unauthenticated connection expired"));
        }
        while self.idle.as_mut().poll(cx).is_ready() {
            let (busy, total_requests) = slot.activity();
            if !busy && total_requests == self.total_requests {
                return Err(timed_out("unauthenticated connection was idle"));
            }
            self.total_requests = total_requests;
            self.idle.set(tokio::time::sleep(ANONYMOUS_IDLE_TIMEOUT));
        }
        Ok(())
    }
}

fn timed_out(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, why)
}

enum Io {
    Tls(Box<ServerStream>, ReadBudget),
    Local(ipc::Stream),
}

impl Connected for AcceptedStream {
    type ConnectInfo = ConnectionInfo;
    fn connect_info(&self) -> ConnectionInfo {
        self.info.clone()
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Err(error) = self.check_limits(cx) {
            return Poll::Ready(Err(error));
        }
        match &mut self.io {
            Io::Tls(s, budget) => budget.poll_read(s, cx, buf),
            Io::Local(s) => Pin::new(s).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Also check here: a client that does not read its responses is not read from either.
        if let Err(error) = self.check_limits(cx) {
            return Poll::Ready(Err(error));
        }
        match &mut self.io {
            Io::Tls(s, _) => Pin::new(s).poll_write(cx, buf),
            Io::Local(s) => Pin::new(s).poll_write(cx, buf),
        }
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Tls(s, _) => Pin::new(s).poll_flush(cx),
            Io::Local(s) => Pin::new(s).poll_flush(cx),
        }
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Tls(s, _) => Pin::new(s).poll_shutdown(cx),
            Io::Local(s) => Pin::new(s).poll_shutdown(cx),
        }
    }
}
