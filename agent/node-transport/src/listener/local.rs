//! The local control socket, for administrators on this machine.

use super::connection::AcceptedStream;
use super::{ACCEPT_RETRY_DELAY, ClientCredential, ConnectionInfo, QUEUE_MAX};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_core::state::trust::Access;
use ha_node::environment::Clock;
use ha_os::ipc::{ADMIN_GROUP, Listener, Stream};
use ha_os::users::{self, UserId};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Opens the local socket for root or the Windows administrators, the agent's user and the group
/// `ha-admin`.
///
/// # Errors
/// The path is unusable.
pub fn local_socket(path: &Path) -> io::Result<Listener> {
    Listener::bind(path, ADMIN_GROUP)
}

pub(super) async fn accept_local(
    listener: Listener,
    clock: Arc<dyn Clock>,
    connections: mpsc::Sender<io::Result<AcceptedStream>>,
) {
    // A slow user lookup must not delay other clients.
    let mut identifying = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = connections.closed() => return,
            Some(stream) = identifying.next() => connections.send(Ok(stream)).await.unwrap_or(()),
            accepted = listener.accept(), if identifying.len() < QUEUE_MAX => match accepted {
                Ok((stream, user)) => identifying.push(identify(stream, user)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the local socket");
                    clock.sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
        }
    }
}

async fn identify(stream: Stream, user: UserId) -> AcceptedStream {
    let info = ConnectionInfo {
        from: None,
        credential: ClientCredential::Local(users::name(user).await, Access::Admin),
        slot: None,
    };
    AcceptedStream::local(stream, info)
}
