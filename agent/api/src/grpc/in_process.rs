//! In-process API clients for the web UI and the HAProxy runtime socket. Their requests pass the
//! same guard as those from the network.

use super::control::ControlService;
use super::guard::Guard;
use ha_node_transport::listener::{ClientCredential, ConnectionInfo};
use ha_proto::control::control_server::ControlServer;
use ha_web::Client;
use std::net::IpAddr;
use tower::util::BoxCloneSyncService;
use tower::{Layer as _, ServiceExt as _};

/// Largest response, in bytes: enough for every server of a large cluster.
const ANSWER_MAX: usize = 64 << 20;

/// Creates in-process clients.
#[derive(Clone)]
pub struct InProcessApi {
    guard: Guard,
    control: ControlServer<ControlService>,
}

impl InProcessApi {
    pub fn new(guard: Guard, control: ControlServer<ControlService>) -> Self {
        InProcessApi { guard, control }
    }

    /// Returns a client whose `credential` is checked on each request. `from` is the user's
    /// address, or `None` for a local account.
    pub fn client(&self, credential: ClientCredential, from: Option<IpAddr>) -> Client {
        let connection = ConnectionInfo {
            from,
            credential,
            slot: None,
        };
        let asked = self.guard.layer(self.control.clone()).map_request(
            move |mut request: http::Request<_>| {
                request.extensions_mut().insert(connection.clone());
                request
            },
        );
        Client::new(BoxCloneSyncService::new(asked)).max_decoding_message_size(ANSWER_MAX)
    }
}
