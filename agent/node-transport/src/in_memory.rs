//! Replaces TCP and TLS with pipes, so that a test can run several nodes on a paused clock.

use ha_core::base::id::NodeId;
use ha_trust::tls::ClientConfig;
use hyper_util::rt::TokioIo;
use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tonic::transport::{Channel, Endpoint};

/// An attempt to connect.
pub struct Dial {
    pub address: String,
    /// The node that must answer, or `None` for any member.
    pub node: Option<NodeId>,
    /// The caller's TLS settings, which identify it.
    pub client: Arc<ClientConfig>,
}

/// Opens a connection, or refuses it.
pub type Dialer = Arc<dyn Fn(Dial) -> io::Result<DuplexStream> + Send + Sync>;

thread_local! {
    static DIALER: RefCell<Option<Dialer>> = const { RefCell::new(None) };
}

/// Makes every channel that this thread creates from now on connect through `dialer`.
pub fn install(dialer: Dialer) {
    DIALER.set(Some(dialer));
}

/// `None` if this thread has no dialer.
pub(crate) fn channel(
    endpoint: &Endpoint,
    address: &str,
    node: Option<NodeId>,
    client_tls: Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
) -> Option<Channel> {
    let dialer = DIALER.with_borrow(Clone::clone)?;
    let address = address.to_owned();
    let connector = tower::service_fn(move |_| {
        let stream = dialer(Dial {
            address: address.clone(),
            node,
            client: client_tls(),
        });
        std::future::ready(stream.map(TokioIo::new))
    });
    Some(endpoint.connect_with_connector_lazy(connector))
}
