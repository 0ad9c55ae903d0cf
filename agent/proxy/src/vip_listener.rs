//! A TCP listener on a virtual IP for a service other than a frontend, in any listen mode.

use crate::platform::sockets as sys;
use crate::shared::Shared;
use crate::tcp::stream::Stream;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

/// See [`Proxy::listen_on_vip`](crate::Proxy::listen_on_vip). Dropping it closes the port.
pub struct VipListener(Source);

enum Source {
    Kernel(TcpListener),
    Packet(ha_vip_packet::Listener),
}

impl VipListener {
    pub(crate) fn open(shared: &Shared, at: SocketAddr) -> io::Result<VipListener> {
        let source = match shared.packets() {
            Some(clients) => Source::Packet(clients.listen(at)?),
            None if shared.intercepts() => kernel(sys::listen_transparent(at)?)?,
            None => kernel(sys::listen(at)?)?,
        };
        Ok(VipListener(source))
    }

    /// Returns the next connection and its client's address. Unlike a session's connection, it ends
    /// with a FIN when it is dropped.
    ///
    /// # Errors
    /// The errors of `accept`.
    pub async fn accept(
        &self,
    ) -> io::Result<(
        impl AsyncRead + AsyncWrite + Send + Unpin + use<>,
        SocketAddr,
    )> {
        let (stream, client) = match &self.0 {
            Source::Kernel(listener) => {
                let (socket, client) = listener.accept().await?;
                (Stream::Kernel(socket), client)
            }
            Source::Packet(listener) => {
                let connection = listener.accept().await;
                let client = connection.peer_addr();
                (Stream::Packet(connection), client)
            }
        };
        stream.fin_on_close();
        // A failure here would also show in the first read.
        let _ = stream.set_nodelay();
        Ok((stream, client))
    }
}

fn kernel(listener: std::net::TcpListener) -> io::Result<Source> {
    TcpListener::from_std(listener).map(Source::Kernel)
}
