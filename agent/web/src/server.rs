//! The HTTP server: accepts connections, enforces limits and passes requests to the [`Site`].
//!
//! ```text
//!   accept --> `allow` --> connection limit --> TLS, or HTTP for `plain` --> size limits --> site
//! ```

use crate::connections::{ConnectionCounts, Permit};
use crate::form::BODY_MAX;
use crate::response::{self, HttpResponse};
use crate::site::{Ingress, Site};
use bytes::Bytes;
use ha_core::base::network::Network;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, ReadBuf,
};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};

/// The timeout for the TLS handshake, and for the headers and the body of each request.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the request headers, in bytes.
pub const HEADERS_MAX: usize = 16 << 10;
/// How long a write may block before the connection is closed.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed `accept`, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const REFUSALS_LOGGED_EVERY: Duration = Duration::from_secs(60);
/// The first byte of a TLS connection: the handshake record type.
const HANDSHAKE: u8 = 22;
/// The response to plain HTTP on a port that requires TLS.
const HTTPS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\nThis port requires HTTPS: begin the address with https://\n";
const TOO_LARGE: &str = "The form is too large, so nothing was changed. Go back, and shorten its text or choose a smaller file.";
const INCOMPLETE: &str =
    "The form did not arrive completely, so nothing was changed. Go back, and send it again.";

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A source of connections.
pub trait Listener: Send {
    /// Waits for a connection, and returns it with the client's address. The connection must not
    /// delay small writes.
    fn next_client(
        &mut self,
    ) -> impl Future<Output = io::Result<(Box<dyn ByteStream>, SocketAddr)>> + Send;
}

impl Listener for TcpListener {
    async fn next_client(&mut self) -> io::Result<(Box<dyn ByteStream>, SocketAddr)> {
        let (stream, from) = self.accept().await?;
        // A failure here would also show in the first read.
        let _ = stream.set_nodelay(true);
        Ok((Box::new(stream), from))
    }
}

type Handshake = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;
/// Performs the TLS handshake. The agent provides the implementation.
pub type TlsHandshake = Arc<dyn Fn(Box<dyn ByteStream>) -> Handshake + Send + Sync>;

/// The access settings of a listener.
#[derive(Clone)]
pub struct ListenerOptions {
    /// `None` for a loopback listener, which needs no TLS.
    pub secure: Option<TlsHandshake>,
    /// The networks that may read without TLS or authentication.
    pub plain: Vec<Network>,
    /// The networks that may connect; `None`: all. A change also applies to open connections.
    pub allow: Option<watch::Receiver<Vec<Network>>>,
    /// The connection counts, shared by all listeners.
    pub connections: ConnectionCounts,
}

impl ListenerOptions {
    fn allows(&self, from: IpAddr) -> bool {
        self.allow
            .as_ref()
            .is_none_or(|allow| is_in(&allow.borrow(), from))
    }

    /// Completes when `from` may no longer connect.
    async fn excluded(&self, from: IpAddr) {
        match self.allow.clone() {
            Some(mut allow) => drop(allow.wait_for(|networks| !is_in(networks, from)).await),
            None => std::future::pending().await,
        }
    }
}

fn is_in(networks: &[Network], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(address))
}

/// Accepts connections and serves them on the runtime `on`. Dropping the future closes them.
pub async fn serve(
    mut listener: impl Listener,
    door: ListenerOptions,
    site: Arc<Site>,
    on: Handle,
) {
    let (mut connections, door) = (JoinSet::new(), Arc::new(door));
    let mut quiet_until = ha_os::boot_now();
    loop {
        while connections.try_join_next().is_some() {}
        let (stream, from) = match listener.next_client().await {
            Ok((stream, from)) => (stream, from.ip().to_canonical()),
            Err(error) => {
                tracing::debug!(%error, "web connection accept failed");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        if !door.allows(from) {
            if ha_os::boot_now() >= quiet_until {
                tracing::info!(%from, "web connection refused: the address is not in an allowed network; see `ha-cli ui status`");
                quiet_until = ha_os::boot_now() + REFUSALS_LOGGED_EVERY;
            }
            continue;
        }
        // A connection over the limit is dropped, which closes it.
        if let Some(permit) = door.connections.take(from) {
            let (door, site) = (door.clone(), site.clone());
            let connection = async move {
                let served = tokio::select! {
                    biased;
                    () = door.excluded(from) => Err(io::ErrorKind::PermissionDenied.into()),
                    () = permit.evicted.notified() => Err(io::ErrorKind::ConnectionAborted.into()),
                    served = serve_stream(stream, from, &door, site, permit.clone()) => served,
                };
                if let Err(error) = served {
                    tracing::debug!(%from, %error, "web connection closed");
                }
            };
            connections.spawn_on(connection, &on);
        }
    }
}

async fn serve_stream(
    stream: Box<dyn ByteStream>,
    from: IpAddr,
    door: &ListenerOptions,
    site: Arc<Site>,
    permit: Arc<Permit>,
) -> io::Result<()> {
    let anonymous = is_in(&door.plain, from);
    let (wire, open, tls): (Box<dyn ByteStream>, bool, bool) = match &door.secure {
        None => (stream, false, false),
        Some(secure) => {
            // The buffer only holds the first byte for a look. Larger reads bypass it.
            let mut stream = Box::new(BufReader::with_capacity(1, stream));
            if timeout(READ_TIMEOUT, stream.fill_buf()).await?? == [HANDSHAKE] {
                (timeout(READ_TIMEOUT, secure(stream)).await??, false, true)
            } else if anonymous {
                (stream, true, false)
            } else {
                return timeout(READ_TIMEOUT, require_https(stream)).await?;
            }
        }
    };
    let way = Ingress::Port {
        from,
        open,
        anonymous,
        tls,
    };
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(permit.clone());
        handle(site.clone(), way.clone(), request)
    });
    let wire = TokioIo::new(WriteTimeout {
        wire,
        deadline: None,
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .max_buf_size(HEADERS_MAX)
        .serve_connection(wire, service)
        .await
        .map_err(io::Error::other)
}

/// Reads the request to its end, because closing with unread data resets the connection, and the
/// browser would then not show the response.
async fn require_https(mut stream: impl ByteStream) -> io::Result<()> {
    stream.write_all(HTTPS_REQUIRED).await?;
    stream.shutdown().await?;
    let mut request = tokio::io::AsyncReadExt::take(stream, HEADERS_MAX as u64);
    tokio::io::copy(&mut request, &mut tokio::io::sink())
        .await
        .map(drop)
}

async fn handle(
    site: Arc<Site>,
    way: Ingress,
    request: Request<Incoming>,
) -> Result<HttpResponse, Infallible> {
    let (head, mut body) = request.into_parts();
    let mut refused = match timeout(READ_TIMEOUT, read_form(&mut body)).await {
        Ok(Ok(Some(form))) => return Ok(site.handle(Request::from_parts(head, form), way).await),
        Ok(Ok(None)) => response::text(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE),
        Ok(Err(_)) | Err(_) => response::text(StatusCode::BAD_REQUEST, INCOMPLETE),
    };
    // A part of the body may be unread.
    let close = HeaderValue::from_static("close");
    refused.headers_mut().insert(CONNECTION, close);
    Ok(refused)
}

/// Returns `None` for a body that is too large. That is read to its end too, for the reason given at
/// [`require_https`].
async fn read_form(body: &mut Incoming) -> Result<Option<Bytes>, hyper::Error> {
    let mut form = Some(Vec::new());
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        form = form.filter(|form| form.len() + data.len() <= BODY_MAX);
        if let Some(form) = &mut form {
            form.extend_from_slice(&data);
        }
    }
    Ok(form.map(Bytes::from))
}

/// A stream that fails when a write blocks for longer than the write timeout.
struct WriteTimeout {
    wire: Box<dyn ByteStream>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeout {
    fn check_deadline<T>(
        &mut self,
        cx: &mut Context<'_>,
        done: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if done.is_ready() {
            self.deadline = None;
            return done;
        }
        let deadline = self
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        ready!(deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for WriteTimeout {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_read(cx, buf)
    }
}

impl AsyncWrite for WriteTimeout {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let done = Pin::new(&mut self.wire).poll_write(cx, buf);
        self.check_deadline(cx, done)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.wire).poll_flush(cx);
        self.check_deadline(cx, done)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let done = Pin::new(&mut self.wire).poll_shutdown(cx);
        self.check_deadline(cx, done)
    }
}

#[cfg(test)]
mod tests;
