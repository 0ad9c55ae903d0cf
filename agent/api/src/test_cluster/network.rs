//! Connects the agents of a test cluster with pipes, which carry the real gRPC services. A caller
//! presents its certificate without a TLS handshake.

use crate::context::Context;
use crate::grpc::control::ControlService;
use crate::grpc::guard::Guard;
use crate::grpc::peers::PeerService;
use futures_util::FutureExt as _;
use ha_core::base::id::NodeId;
use ha_node::environment::Boxed;
use ha_node_transport::in_memory::{self, Dial};
use ha_node_transport::listener::{ClientCredential, ConnectionInfo};
use ha_proto::control::control_server::ControlServer;
use ha_trust::identity::CertificateClaims;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tower::util::MapRequestLayer;

const PIPE_BYTES: usize = 64 << 10;

#[derive(Default)]
pub struct Network(watch::Sender<State>);

#[derive(Default)]
struct State {
    agents: BTreeMap<NodeId, Listener>,
    isolated: BTreeSet<NodeId>,
    inbound_blocked: BTreeSet<NodeId>,
}

#[derive(Clone)]
struct Listener {
    cx: Arc<Context>,
    control: ControlServer<ControlService>,
}

/// The agents at the ends of a connection, the caller first.
type Ends = [Arc<Context>; 2];

impl State {
    fn both_run(&self, ends: &Ends) -> bool {
        let runs = |cx: &Arc<Context>| self.agents.values().any(|a| Arc::ptr_eq(&a.cx, cx));
        ends.iter().all(runs)
    }

    fn is_cut(&self, ends: &Ends) -> bool {
        ends.iter().any(|cx| self.isolated.contains(&cx.member.id))
            || self.inbound_blocked.contains(&ends[1].member.id)
    }
}

impl Network {
    /// Routes the connections of this thread through a new network.
    pub fn install() -> Arc<Network> {
        let network = Arc::<Network>::default();
        let dialer = network.clone();
        in_memory::install(Arc::new(move |dial| dialer.connect(&dial)));
        network
    }

    pub fn attach(&self, cx: Arc<Context>, control: ControlServer<ControlService>) {
        let (id, listener) = (cx.member.id, Listener { cx, control });
        self.0.send_modify(|s| drop(s.agents.insert(id, listener)));
    }

    /// Closes an agent's port and its connections.
    pub fn detach(&self, node: NodeId) {
        self.0.send_modify(|s| drop(s.agents.remove(&node)));
    }

    pub fn isolate(&self, node: NodeId) {
        self.0.send_modify(|s| s.isolated.extend([node]));
    }

    pub fn block_inbound(&self, node: NodeId) {
        self.0.send_modify(|s| s.inbound_blocked.extend([node]));
    }

    pub fn heal(&self) {
        self.0.send_modify(|s| {
            s.isolated.clear();
            s.inbound_blocked.clear();
        });
    }

    fn connect(&self, dial: &Dial) -> io::Result<DuplexStream> {
        let state = self.0.borrow();
        let is_caller = |a: &&Listener| Arc::ptr_eq(&a.cx.trust.live().client, &dial.client);
        let is_called = |a: &&Listener| {
            let member = &a.cx.member;
            member.listen.to_string() == dial.address && dial.node.is_none_or(|id| id == member.id)
        };
        let caller = state.agents.values().find(is_caller);
        let called = state.agents.values().find(is_called);
        let (caller, called) = caller.zip(called).ok_or(io::ErrorKind::ConnectionRefused)?;
        let ends = [caller.cx.clone(), called.cx.clone()];
        if state.is_cut(&ends) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        let (client, near) = tokio::io::duplex(PIPE_BYTES);
        let (far, server) = tokio::io::duplex(PIPE_BYTES);
        let serving = called.clone().serve(&caller.cx, server);
        let relaying = relay(self.0.subscribe(), ends, [near, far]);
        Handle::current().spawn(async move { tokio::join!(serving, relaying) });
        Ok(client)
    }
}

impl Listener {
    fn serve(self, caller: &Context, stream: DuplexStream) -> Boxed<()> {
        let claims = CertificateClaims::of(&caller.trust.live().keyring.certificate).unwrap();
        let connection = ConnectionInfo {
            from: Some(caller.member.address),
            credential: ClientCredential::Certificate(Arc::new(claims)),
            slot: None,
        };
        let identify = move |mut request: http::Request<tonic::body::Body>| {
            request.extensions_mut().insert(connection.clone());
            request
        };
        let never: Boxed<()> = Box::pin(std::future::pending());
        let peers = PeerService::server(Handle::current(), self.cx.clone(), never.shared());
        let serving = ha_node_transport::channels::server()
            .layer(MapRequestLayer::new(identify))
            .layer(Guard(self.cx))
            .add_service(peers)
            .add_service(self.control)
            .serve_with_incoming(tokio_stream::once(io::Result::Ok(stream)));
        Box::pin(serving.map(Result::unwrap))
    }
}

/// Copies bytes until an agent ends. A connection that is cut falls silent, and is closed when the
/// network heals.
async fn relay(mut state: watch::Receiver<State>, ends: Ends, pipes: [DuplexStream; 2]) {
    let [mut near, mut far] = pipes;
    tokio::select! {
        biased;
        _ = state.wait_for(|s| s.is_cut(&ends) || !s.both_run(&ends)) => {}
        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => return,
    }
    drop(state.wait_for(|s| !s.is_cut(&ends)).await);
}
