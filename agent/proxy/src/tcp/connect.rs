//! Opens a TCP connection to a server, with a timeout, and gives up if the client aborts.

use super::stream::Stream;
use crate::dispatch::{self, ConnectError, Connector, ServerHold, find_server};
use crate::entry::{SessionEntry, SocketWatch};
use crate::platform::sockets as sys;
use crate::worker::Worker;
use ha_core::model::proxy_header;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::{Forward, StepResult};
use ha_os::source_ports;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpSocket;
use tokio::time::sleep;

impl Connector for Stream {
    type Server = Stream;
    const PROVES_LIVENESS: bool = true;

    async fn connect(
        &self,
        address: SocketAddr,
        source: Option<IpAddr>,
        within: Duration,
    ) -> Result<Stream, ConnectError> {
        connect(address, source, within, self.aborted()).await
    }

    async fn gone(&self) {
        self.aborted().await;
    }
}

/// Finds a server for a new connection and connects to it.
pub(crate) async fn find(
    worker: &Worker,
    entry: &SessionEntry,
    client: &impl Connector<Server = Stream>,
    held: &mut ServerHold<Stream>,
) -> Result<Forward, CloseReason> {
    let mut dispatch = dispatch::begin(entry);
    find_server(
        worker,
        entry,
        client,
        &mut dispatch,
        held,
        StepResult::Arrived,
    )
    .await
}

/// Prepares the connection from [`find`] for the client's data, and starts the idle timers.
pub(crate) async fn attach(
    worker: &Worker,
    entry: &SessionEntry,
    client: &Stream,
    held: &mut ServerHold<Stream>,
    forward: &Forward,
) -> Result<(), CloseReason> {
    let (server, stats) = held.connected()?;
    send_proxy_header(entry, forward, server).await?;
    let sockets = [
        SocketWatch::new(client.handle(), forward.client_keepalive),
        SocketWatch::new(server.handle(), forward.server_keepalive),
    ];
    worker.attach_server(entry, stats.clone(), forward, sockets);
    Ok(())
}

/// Sends the PROXY header, if the backend has `send_proxy`.
async fn send_proxy_header(
    entry: &SessionEntry,
    forward: &Forward,
    server: &mut Stream,
) -> Result<(), CloseReason> {
    let header = proxy_header::for_client(forward.send_proxy, entry.ends());
    if header.is_empty() {
        return Ok(());
    }
    // The data follows in a second write, which must not wait for this one's ACK.
    let undelayed = server.set_nodelay();
    undelayed.map_err(|_| CloseReason::ServerAbort)?;
    // A new connection has room for the header, so this does not wait.
    let written = server.write_all(&header).await;
    written.map_err(|_| CloseReason::ServerAbort)
}

/// Connects with the timeout `bound`. The writer disables Nagle's algorithm when it matters.
///
/// The handshake's last ACK waits for the first write. A caller that has nothing to write must
/// call [`Stream::acknowledge`], because the server cannot accept the connection before.
pub(super) async fn connect(
    address: SocketAddr,
    source: Option<IpAddr>,
    bound: Duration,
    client_gone: impl Future<Output = ()>,
) -> Result<Stream, ConnectError> {
    tokio::select! {
        biased;
        connected = source_ports::connect_with(address, || new_socket(address, source)) => {
            let connected = connected.map_err(ConnectError::Resources)?;
            connected.map(Stream::Kernel).map_err(classify)
        }
        () = client_gone => Err(ConnectError::ClientGone),
        () = sleep(bound) => Err(ConnectError::TimedOut),
    }
}

/// A failure to use the client's address is a local fault, not the server's.
fn client_address_error(client: IpAddr, error: &io::Error) -> io::Error {
    let needs = sys::CLIENT_ADDRESS_NEEDS;
    let why = format!(
        "cannot connect from client address {client} (`source = \"clientip\"` needs {needs}): {error}"
    );
    io::Error::new(error.kind(), why)
}

fn classify(error: io::Error) -> ConnectError {
    match error {
        e if sys::is_out_of_ports(&e) => ConnectError::NoPort(e),
        e if sys::is_out_of_resources(&e) => ConnectError::Resources(e),
        e if e.kind() == io::ErrorKind::TimedOut => ConnectError::TimedOut,
        e => ConnectError::Server(e),
    }
}

fn new_socket(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpSocket> {
    let socket = source_ports::tcp_socket(address)?;
    sys::reset_on_close(&socket);
    sys::delay_acks(&socket);
    if let Some(source) = source {
        sys::bind_to_client(&socket, source).map_err(|e| client_address_error(source, &e))?;
    }
    Ok(socket)
}
