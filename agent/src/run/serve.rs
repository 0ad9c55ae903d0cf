//! Opens the API listeners and starts the servers: members on the lease thread, all other callers
//! on the control threads.

use super::web::{self, base_url};
use crate::BoxError;
use futures_util::FutureExt as _;
use ha_api::grpc::control::ControlService;
use ha_api::grpc::guard::Guard;
use ha_api::grpc::in_process::InProcessApi;
use ha_api::grpc::offload::Offload;
use ha_api::grpc::peers::PeerService;
use ha_api::grpc::web_ui::WebUiHandle;
use ha_api::permissions::{Caller, authenticate};
use ha_api::{Api, Consensus};
use ha_config::{AgentConfig, RuntimeSocket};
use ha_node::environment::{Boxed, Environment};
use ha_node_host::environment::Node;
use ha_node_transport::channels;
use ha_node_transport::listener::{self, ApiListener, ClientCredential, Incoming};
use ha_node_transport::threads::Handles;
use ha_os::ipc::Listener;
use ha_os::machine::port_owner;
use ha_os::service::COMMANDS;
use ha_os::wall_now;
use ha_proxy::Proxy;
use ha_trust::store::TrustStore;
use std::net::SocketAddr;
use std::sync::Arc;

/// The path of the local control socket.
pub fn socket_path(config: &AgentConfig) -> std::path::PathBuf {
    config.socket_path(ha_os::service::runtime_dir())
}

/// Explains why an address from `agent.toml` cannot be bound, and which process uses it.
pub async fn cannot_listen(key: &str, at: SocketAddr, error: &std::io::Error) -> String {
    if error.kind() == std::io::ErrorKind::AddrNotAvailable {
        return format!(
            "cannot listen on {key} = {at}: this machine does not have that address; check the network adapter, or change `{key}` in agent.toml"
        );
    }
    let owner = tokio::task::spawn_blocking(move || port_owner(at)).await;
    match owner.ok().flatten() {
        Some(who) => format!(
            "cannot listen on {key} = {at}: {who} uses it; stop that process, or change `{key}` in agent.toml"
        ),
        None => format!(
            "cannot listen on {key} = {at}: {error}; check that no other ha-agent is running (`{}` {})",
            COMMANDS.listeners, COMMANDS.admin
        ),
    }
}

/// Binds the API port and the local control socket.
pub async fn bind(
    config: &AgentConfig,
    trust: Arc<TrustStore>,
    consensus: Consensus,
) -> Result<ApiListener, BoxError> {
    let listener = match ha_node_host::platform::listen(config.listen).await {
        Ok(listener) => listener,
        Err(e) => return Err(cannot_listen("listen", config.listen, &e).await.into()),
    };
    let path = socket_path(config);
    // The agent works without the socket, and users can still connect over the network.
    let local = listener::local_socket(&path).inspect_err(|error| tracing::warn!(path = %path.display(), %error, "local control socket not opened: set `socket` in agent.toml")).ok();
    let (log, live) = (consensus.clone(), trust.clone());
    let is_node_address = Arc::new(move |from: std::net::IpAddr| {
        consensus
            .read()
            .facts
            .members
            .values()
            .any(|m| m.listen.ip().to_canonical() == from)
    });
    let known = Arc::new(move |shows: &ClientCredential| {
        authenticate(shows, &live.live(), &log.facts(), wall_now())
            .is_ok_and(|caller| caller != Caller::Anonymous)
    });
    Ok(ApiListener {
        listener,
        local,
        trust,
        is_node_address,
        known,
    })
}

/// Serves the API until the node stops, and stops the node if a server ends. Returns the source of
/// in-process clients.
pub fn serve(
    api_listener: ApiListener,
    threads: &Handles,
    lease_env: &Environment,
    others: &Environment,
    cx: &Node,
    api: Arc<Api>,
    web: Option<(AgentConfig, Arc<Proxy>)>,
) -> Result<InProcessApi, BoxError> {
    let incoming = api_listener.open(lease_env.clock.clone(), threads)?;
    let guard = Guard(api.cx.clone());
    let peers = PeerService::server(
        threads.consensus.clone(),
        api.cx.clone(),
        (Box::pin(cx.stopped()) as Boxed<()>).shared(),
    );
    let page = WebUiHandle::default();
    let control = ControlService::server(api.clone(), page.clone());
    let at = web
        .as_ref()
        .and_then(|(config, _)| config.web.as_ref())
        .map(|web| base_url(web, api.cx.member.address));
    let clients = InProcessApi::new(guard.clone(), control.clone());
    let opened = page.open(clients.clone(), &api, at);
    let Incoming {
        members,
        others: other_callers,
    } = incoming;
    let for_members = channels::server()
        .layer(guard.clone())
        .layer(Offload::on(threads.others.clone()))
        .add_service(peers.clone())
        .add_service(control.clone())
        .serve_with_incoming_shutdown(members, cx.stopped());
    let for_others = channels::server()
        .layer(guard)
        .add_service(peers)
        .add_service(control)
        .serve_with_incoming_shutdown(other_callers, cx.stopped());
    let pages = web::run(web, api.web_access.clone(), opened, threads.others.clone());
    others.tasks.spawn("web-ui", Box::pin(pages));
    lease_env
        .tasks
        .spawn("members", cx.essential(until_it_ends(for_members)));
    others
        .tasks
        .spawn("server", cx.essential(until_it_ends(for_others)));
    Ok(clients)
}

fn until_it_ends(
    server: impl Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
) -> Boxed<()> {
    Box::pin(async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "API server failed");
        }
    })
}

/// Opens the HAProxy runtime sockets. A failure is only logged.
pub fn open_runtime_sockets(sockets: &[RuntimeSocket], clients: &InProcessApi, env: &Environment) {
    for RuntimeSocket { path, level, group } in sockets {
        let listener = match Listener::bind(path, group) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "runtime socket not opened: check that its directory exists and the agent can write to it");
                continue;
            }
        };
        let (clients, level) = (clients.clone(), *level);
        let client = move |user| clients.client(ClientCredential::Local(user, level), None);
        let serving = ha_web::haproxy::socket::serve(listener, level, client);
        env.tasks.spawn("runtime-socket", Box::pin(serving));
    }
}
