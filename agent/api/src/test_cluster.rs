//! A cluster in one process, for tests of this crate on tokio's paused clock.
//!
//! ```text
//!   test --> guard --> handlers, background tasks --> Raft, lease, controller
//!                          \__ gRPC over pipes (`network`) __/      \--> `machine`
//! ```
//!
//! Each node runs the production API and node. Only the clock, the disk of the Raft log, the
//! connections, the VIP, the health checks and the data plane are replaced. Use it from
//! `#[tokio::test(start_paused = true)]`. Elections are random, so a test must not assume who wins.

mod keys;
mod machine;
mod network;

use crate::context::Context;
use crate::grpc::control::ControlService;
use crate::grpc::guard::Guard;
use crate::grpc::in_process::InProcessApi;
use crate::grpc::web_ui::WebUiHandle;
use crate::journal::LocalJournal;
use crate::node_checks::ConfigChecker;
use crate::{Api, Consensus};
use ha_config::ClusterFile;
use ha_core::base::id::NodeId;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::control::controller::ControllerSettings;
use ha_core::model::check::CheckKind;
use ha_core::model::{Member, Role, StoredTimers};
use ha_core::routing::view::View;
use ha_core::state::command::Command;
use ha_core::state::trust::Access;
use ha_node::consensus::{ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::environment::Clock as _;
use ha_node::node::{NodeParts, NodeSettings};
use ha_node_transport::listener::ClientCredential;
use ha_proto::control as pb;
use ha_web::Client;
use machine::Machine;
pub(crate) use machine::PausedClock;
use network::Network;
use openraft_rt_tokio::TokioRuntime;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tonic::Status;

const CLUSTER_ID: u128 = 1000;
const POLL: Duration = Duration::from_millis(100);
/// The limit of every wait, on the paused clock.
const BOUND: Duration = Duration::from_secs(120);

/// Node N is named `node-N` and has the address 10.0.0.N.
pub struct TestCluster {
    file: ClusterFile,
    network: Arc<Network>,
    machines: BTreeMap<u8, Arc<Machine>>,
    agents: BTreeMap<u8, Agent>,
}

struct Agent {
    api: Arc<Api>,
    node: ha_node::Node<TokioRuntime>,
    clients: InProcessApi,
    view: tokio::sync::watch::Receiver<Arc<View>>,
}

impl TestCluster {
    /// Creates a cluster of `servers` nodes from the text of a `cluster.toml`, and waits until
    /// node 1 owns the VIP and as many nodes vote as can.
    pub async fn start(servers: u8, text: &str) -> TestCluster {
        TestCluster::start_at(CURRENT.max, servers, text).await
    }

    /// The cluster is founded at `version`. Its leader raises that after the hold-down.
    pub async fn start_at(version: RecordVersion, servers: u8, text: &str) -> TestCluster {
        let mut cluster = TestCluster {
            file: ha_config::parse_cluster("cluster.toml", text).unwrap(),
            network: Network::install(),
            machines: BTreeMap::new(),
            agents: BTreeMap::new(),
        };
        cluster.create(version, text).await;
        for number in 2..=servers {
            let token = cluster.token(1, Role::Server).await;
            cluster.join(number, Role::Server, &token).await.unwrap();
        }
        let tolerance = u32::from((servers - 1) / 2);
        let is_ready = |status: &pb::StatusReply| {
            let is_tolerant = |found: &pb::Endurance| found.deaths == tolerance;
            status.holder == "node-1" && status.endures.as_ref().is_some_and(is_tolerant)
        };
        cluster.wait_for_status(1, is_ready).await;
        // The last change of voters has yet to reach the followers.
        tokio::time::sleep(POLL).await;
        cluster
    }

    /// What `ha-agent init` does, followed by a start.
    async fn create(&mut self, version: RecordVersion, text: &str) {
        let machine = Machine::new(member(1, Role::Server));
        let cluster_id = NodeId::from_random(CLUSTER_ID);
        let authority = keys::create_authority(&machine, cluster_id, &self.file.config);
        let settings = ConsensusSettings {
            bootstrapping: true,
            ..self.settings(&machine).consensus
        };
        let commands = [
            Command::Found {
                cluster_id,
                timing: settings.stored.timers.timing,
                version,
            },
            Command::Trust(authority),
            Command::AddMember(machine.member.clone()),
            Command::Configure {
                config: self.file.config.clone(),
                text: text.to_owned(),
                expect: None,
            },
        ];
        let env = machine.environment();
        let consensus = Consensus::start(env, settings, Arc::new(|_| {})).await;
        let (consensus, listen) = (consensus.unwrap(), machine.member.listen.to_string());
        ha_node::bootstrap::create_cluster(&PausedClock, &consensus, listen, "init", commands)
            .await
            .unwrap();
        consensus.shutdown().await;
        self.machines.insert(1, machine);
        self.start_agent(1).await;
        self.wait_for_status(1, |s| s.holder == "node-1").await;
    }

    /// Creates a join token through a node.
    pub async fn token(&self, through: u8, role: Role) -> String {
        let request = pb::CreateTokenRequest {
            ttl_ms: 60_000,
            role: role.word().to_owned(),
            ..Default::default()
        };
        let reply = self.admin(through).create_token(request).await;
        reply.unwrap().into_inner().token
    }

    /// What `ha-agent join` does through the first running node, followed by a start.
    pub async fn join(&mut self, number: u8, role: Role, token: &str) -> Result<(), Status> {
        let machine = Machine::new(member(number, role));
        let through = *self.agents.keys().next().unwrap();
        let from = Some(machine.member.address);
        let client = self.client(through, ClientCredential::Nothing, from);
        keys::join(&machine, client, token).await?;
        self.machines.insert(number, machine);
        self.start_agent(number).await;
        Ok(())
    }

    /// Starts the agent of a member with the data that it had.
    pub async fn start_agent(&mut self, number: u8) {
        self.start_agent_with(number, Vec::new()).await;
    }

    /// The agent offers the `actions`, but has no runner for them.
    pub async fn start_agent_with(&mut self, number: u8, actions: Vec<ha_health_check::Action>) {
        let machine = self.machines[&number].clone();
        let (env, settings) = (machine.environment(), self.settings(&machine));
        let parts = NodeParts::new(|| PausedClock.now());
        let view = parts.view();
        let node = ha_node::Node::start(parts, env.clone(), settings, machine.clone());
        let node = node.await.unwrap();
        let cx = Context {
            member: machine.member.clone(),
            consensus: node.consensus.clone(),
            driver: node.driver.clone(),
            rebalancer: node.rebalancer.clone(),
            data_plane: machine.clone(),
            env,
            trust: machine.trust(),
            actions: Arc::new(ha_health_check::CheckContext::new(actions)),
            generation: 1,
            snapshots: Default::default(),
            peers: Default::default(),
        };
        let journal = LocalJournal::new(machine.dir(), PausedClock.wall(), |_| 0);
        let api = Api::new(cx, machine.dir(), journal);
        api.start(None, Default::default());
        let control = ControlService::server(api.clone(), Default::default());
        let clients = InProcessApi::new(Guard(api.cx.clone()), control.clone());
        self.network.attach(api.cx.clone(), control);
        self.agents.insert(
            number,
            Agent {
                node,
                clients,
                api,
                view,
            },
        );
    }

    fn settings(&self, machine: &Arc<Machine>) -> NodeSettings {
        let (member, disk) = (&machine.member, machine.clone());
        let (me, role) = (member.id, member.role);
        let timing = self.file.timing.unwrap_or_default();
        let failover_timeout = self
            .file
            .failover_timeout
            .unwrap_or(timing.failover_timeout());
        let stored = machine
            .timers
            .lock()
            .unwrap()
            .unwrap_or(StoredTimers::initial(timing, failover_timeout));
        NodeSettings {
            consensus: ConsensusSettings {
                me,
                role,
                stored,
                bootstrapping: false,
                record_versions: CURRENT,
                snapshot_every: SNAPSHOT_EVERY,
            },
            controller: ControllerSettings::of(me, role, stored.timers.grant),
            timer_store: Arc::new(move |timers| {
                *disk.timers.lock().unwrap() = Some(timers);
                Box::pin(async { Ok(()) })
            }),
            cluster: Some(NodeId::from_random(CLUSTER_ID)),
            listen: member.listen,
            agent_version: member.version.clone(),
            ping_interval: ha_node::voter_ping::PING_INTERVAL,
        }
    }

    /// Stops an agent cleanly, as SIGTERM does.
    pub async fn stop_cleanly(&mut self, number: u8) {
        if self.agents[&number].node.hand_over().await {
            tokio::time::sleep(POLL * 3).await;
        }
        self.kill(number).await;
    }

    /// Ends an agent without a handover, as `kill -9` does.
    pub async fn kill(&mut self, number: u8) {
        let (agent, machine) = (self.agents.remove(&number), &self.machines[&number]);
        self.network.detach(machine.member.id);
        machine.abort_tasks();
        agent.unwrap().node.consensus.shutdown().await;
    }

    /// Until this is called, the node cannot check a configuration.
    pub fn attach_checker(&self, number: u8, checker: impl ConfigChecker + 'static) {
        self.agents[&number]
            .api
            .node_checks
            .attach(Arc::new(checker));
    }

    pub fn attach_web(&self, number: u8, listeners: Arc<dyn crate::web_access::WebListeners>) {
        self.agents[&number].api.web_access.attach(listeners);
    }

    /// Drops all traffic between a node and the others, until [`TestCluster::heal`].
    pub fn isolate(&self, number: u8) {
        self.network.isolate(self.machines[&number].member.id);
    }

    /// Like [`TestCluster::isolate`], but the node can still call the others.
    pub fn block_inbound(&self, number: u8) {
        self.network.block_inbound(self.machines[&number].member.id);
    }

    /// On a segment of its own, a node reaches none of `servers`, and may become a second owner.
    pub fn set_own_segment(&self, number: u8, is_apart: bool, servers: &[IpAddr]) {
        let machine = &self.machines[&number];
        *machine.has_own_segment.lock().unwrap() = is_apart;
        for server in servers {
            machine.set_failing(*server, is_apart);
        }
    }

    pub fn set_fence_minimum(&self, number: u8, minimum: Duration) {
        *self.machines[&number].fence_minimum.lock().unwrap() = minimum;
    }

    pub fn set_clock_ahead(&self, number: u8, ahead: Duration) {
        *self.machines[&number].clock_ahead.lock().unwrap() = ahead;
    }

    pub fn data_dir(&self, number: u8) -> &std::path::Path {
        self.machines[&number].dir()
    }

    /// The size of a node's Raft log in bytes.
    pub fn log_size(&self, number: u8) -> usize {
        let store = self.machines[&number].environment().store;
        store.read(0..u64::MAX).unwrap().iter().map(Vec::len).sum()
    }

    pub fn heal(&self) {
        self.network.heal();
    }

    /// Makes every health check of this server address fail, or pass again.
    pub fn set_failing(&self, server: IpAddr, is_failing: bool) {
        for machine in self.machines.values() {
            machine.set_failing(server, is_failing);
        }
    }

    /// Makes the checks of a node's servers fail from every other machine, as its firewall can.
    pub fn block_servers(&self, number: u8) {
        for (other, machine) in &self.machines {
            machine.set_failing(self.machines[&number].member.address, *other != number);
        }
    }

    /// The nodes whose machines answer for the VIP.
    pub fn owners(&self) -> Vec<u8> {
        let owners = self.machines.iter().filter(|(_, m)| m.answers_for_vip());
        owners.map(|(number, _)| *number).collect()
    }

    /// A client of one node. `from` is `None` for the local socket.
    pub fn client(&self, number: u8, credential: ClientCredential, from: Option<IpAddr>) -> Client {
        self.agents[&number].clients.client(credential, from)
    }

    /// A new instance of a node's web UI.
    pub fn site(&self, number: u8) -> Arc<ha_web::Site> {
        let Agent { api, clients, .. } = &self.agents[&number];
        WebUiHandle::default()
            .open(clients.clone(), api, None)
            .site
            .clone()
    }

    pub fn sign_ins(&self, number: u8) -> &crate::sign_in::SignIns {
        &self.agents[&number].api.sign_ins
    }

    pub fn driver(&self, number: u8) -> &ha_node::driver::DriverHandle {
        &self.agents[&number].node.driver
    }

    /// What the node's proxy would read.
    pub fn view(&self, number: u8) -> Arc<View> {
        self.agents[&number].view.borrow().clone()
    }

    pub fn context(&self, number: u8) -> &crate::context::Context {
        &self.agents[&number].api.cx
    }

    pub fn consensus(&self, number: u8) -> &Consensus {
        &self.agents[&number].node.consensus
    }

    /// The client of an administrator on the node's local socket.
    pub fn admin(&self, number: u8) -> Client {
        let root = ClientCredential::Local("root".to_owned(), Access::Admin);
        self.client(number, root, None)
    }

    pub async fn status(&self, number: u8) -> pb::StatusReply {
        let reply = self.admin(number).status(pb::StatusRequest {}).await;
        reply.unwrap().into_inner()
    }

    /// The texts of the events that a node knows, oldest first.
    pub async fn events(&self, number: u8) -> Vec<String> {
        let reply = self
            .admin(number)
            .events(pb::EventsRequest::default())
            .await;
        let events = reply.unwrap().into_inner();
        events.map(|event| event.unwrap().text).collect().await
    }

    /// Returns the first status of a node that meets the condition.
    pub async fn wait_for_status(
        &self,
        number: u8,
        condition: impl Fn(&pb::StatusReply) -> bool,
    ) -> pb::StatusReply {
        self.wait(async || self.status(number).await, condition)
            .await
    }

    /// Waits until a node knows an event that contains `text`.
    pub async fn wait_for_event(&self, number: u8, text: &str) {
        let has_it = |events: &Vec<String>| events.iter().any(|event| event.contains(text));
        self.wait(async || self.events(number).await, has_it).await;
    }

    async fn wait<T: std::fmt::Debug>(
        &self,
        read: impl AsyncFn() -> T,
        condition: impl Fn(&T) -> bool,
    ) -> T {
        let deadline = PausedClock.now() + BOUND;
        loop {
            let value = read().await;
            if condition(&value) {
                return value;
            }
            let is_in_time = PausedClock.now() < deadline;
            assert!(is_in_time, "waited {BOUND:?}; last seen: {value:#?}");
            tokio::time::sleep(POLL).await;
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // The tasks and the network refer to the machines, which would keep their directories.
        for machine in self.machines.values() {
            self.network.detach(machine.member.id);
            machine.abort_tasks();
        }
    }
}

fn member(number: u8, role: Role) -> Member {
    let listen = SocketAddr::from(([10, 0, 0, number], 7400));
    Member {
        id: NodeId::from_random(number.into()),
        name: format!("node-{number}"),
        listen,
        address: listen.ip(),
        role,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    }
}
