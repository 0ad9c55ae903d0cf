//! Whole nodes over real sockets, with the agent's threads, consensus and servers. Address changes
//! are only recorded.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_agent::run::data_plane::ProxyDataPlane;
use ha_agent::run::serve::serve;
use ha_api::Api;
use ha_api::context::{Context, peers::PeerKnowledge, quorum::SnapshotLimit};
use ha_api::journal::LocalJournal;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::control::controller::ControllerSettings;
use ha_core::model::check::CheckKind;
use ha_core::model::{ClusterConfig, Member, Role, StoredTimers, Timing, VirtualIp};
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use ha_core::routing::view::View;
use ha_core::state::command::{Command, StampedCommand};
use ha_core::state::stick::{StickEntry, StickKey};
use ha_core::state::trust::Credentials;
use ha_node::bootstrap::create_cluster;
use ha_node::consensus::{ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::environment::{Addresses, Boxed, InterceptedPorts, ReleaseReason, SelfCheck};
use ha_node::node::{NodeParts, NodeSettings};
use ha_node::sticky_writer::LogBinder;
use ha_node::voter_ping::PING_INTERVAL;
use ha_node_host::environment::{self, Node};
use ha_node_store::SledStore;
use ha_node_transport::listener::{ApiListener, ClientCredential};
use ha_node_transport::threads::{Handles, Threads, control};
use ha_os::{boot_now, wall_now};
use ha_proxy::{Binder, Binding, Clock, ListenMode, Proxy, ProxySettings, WatchedGate};
use ha_trust::store::TrustStore;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::wire::certificates::{Cluster, id};

const NODES: u128 = 3;
/// Timeout for operations that take a second or two.
pub const SOON: Duration = Duration::from_secs(60);
/// Records the calls to a node's address manager, with their times.
#[derive(Default)]
pub struct Recorded {
    asked: Mutex<Vec<(Instant, Asked)>>,
    configured: Mutex<Vec<VirtualIp>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    Hold { until: Instant },
    Release,
}

impl Recorded {
    fn note(&self, asked: Asked) {
        self.asked
            .lock()
            .expect("no panic")
            .push((boot_now(), asked));
    }

    pub fn since(&self, from: Instant) -> Vec<(Instant, Asked)> {
        let all = self.asked.lock().expect("no panic");
        all.iter().filter(|(at, _)| *at >= from).copied().collect()
    }

    pub fn configured(&self) -> Vec<VirtualIp> {
        self.configured.lock().expect("no panic").clone()
    }

    fn holds(&self) -> bool {
        matches!(self.asked.lock().expect("no panic").last(), Some((_, Asked::Hold { until })) if *until > boot_now())
    }
}

impl Addresses for Recorded {
    fn configure(&self, virtual_ips: &[VirtualIp], _: &[InterceptedPorts]) {
        *self.configured.lock().expect("no panic") = virtual_ips.to_vec();
    }
    fn hold(&self, until: Instant, _: bool) {
        self.note(Asked::Hold { until });
    }
    fn release(&self, _: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        self.note(Asked::Release);
        done();
    }
    fn announce(&self) {}
    fn fence(&self) -> String {
        String::new()
    }
}

struct Healthy;

impl SelfCheck for Healthy {
    fn data_plane(&self) -> Boxed<Option<String>> {
        Box::pin(std::future::ready(None))
    }
    fn obstacle(&self) -> Option<String> {
        None
    }
    fn sessions(&self) -> std::collections::BTreeMap<ServerId, u32> {
        std::collections::BTreeMap::new()
    }
    fn credentials(&self) -> Credentials {
        Credentials::default()
    }
}

/// There are no clients.
struct NoBindings;

impl PendingBindings for NoBindings {
    fn is_under_way(&self, _: &StickKey) -> bool {
        false
    }
}

impl Binder for NoBindings {
    fn bind(&self, _: StickKey, entry: StickEntry, _: RecentBinding) -> Binding {
        let (_, committed) = tokio::sync::oneshot::channel();
        Binding { entry, committed }
    }
    fn refresh(&self, key: StickKey, entry: StickEntry) -> Binding {
        self.bind(key, entry, RecentBinding::Reuse)
    }
}

/// A node and its threads. The runtime is the last field, so that it is dropped last.
pub struct Running {
    pub node: Node,
    pub at: SocketAddr,
    pub addresses: Arc<Recorded>,
    pub trust: Arc<TrustStore>,
    pub view: watch::Receiver<Arc<View>>,
    pub binder: Arc<LogBinder>,
    own: Option<Threads>,
    pub others: Runtime,
}

pub fn stamped(command: Command) -> StampedCommand {
    StampedCommand {
        at: wall_now(),
        by: String::new(),
        command,
        request: None,
    }
}

pub fn member(node: u128, listen: SocketAddr) -> Member {
    Member {
        id: id(node),
        name: format!("node-{node}"),
        listen,
        address: listen.ip(),
        role: Role::Server,
        version: String::new(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    }
}

fn proxy(parts: &NodeParts<openraft_rt_tokio::TokioRuntime>) -> Arc<Proxy> {
    let settings = ProxySettings {
        workers: 1,
        listen_mode: ListenMode::Bind,
        sessions_max: 1,
    };
    let clock = Clock {
        now: boot_now,
        wall: wall_now,
    };
    let (events, _) = tokio::sync::mpsc::channel(1);
    let (view, gate, binder) = (parts.view(), WatchedGate::new(), Arc::new(NoBindings));
    Arc::new(Proxy::start(settings, view, gate, binder, clock, events).expect("a proxy"))
}

fn settings(node: u128, listen: SocketAddr, timing: Timing) -> NodeSettings {
    let (me, role, failover_timeout) = (id(node), Role::Server, timing.failover_timeout());
    NodeSettings {
        consensus: ConsensusSettings {
            me,
            role,
            stored: StoredTimers::initial(timing, failover_timeout),
            bootstrapping: node == 1,
            record_versions: CURRENT,
            snapshot_every: SNAPSHOT_EVERY,
        },
        controller: ControllerSettings::of(me, role, failover_timeout),
        timer_store: Arc::new(|_| unreachable!("no test here changes the timing")),
        cluster: None,
        listen,
        agent_version: String::new(),
        ping_interval: PING_INTERVAL,
    }
}

/// Starts a node as `run` does.
async fn start(
    (node, timing): (u128, Timing),
    parts: NodeParts<openraft_rt_tokio::TokioRuntime>,
    threads: &Handles,
    listener: TcpListener,
    trust: Arc<TrustStore>,
    addresses: Arc<Recorded>,
    dir: &std::path::Path,
) -> Node {
    let listen = listener.local_addr().expect("its address");
    let store = Arc::new(SledStore::open(dir).expect("a disk"));
    let kept = environment::on_threads(
        threads,
        id(node),
        trust.clone(),
        store,
        addresses,
        Arc::default(),
        None,
    );
    let others = environment::with_tasks_on(&threads.others, &kept);
    let proxy = proxy(&parts);
    let settings = settings(node, listen, timing);
    let starting = Node::start(parts, kept.clone(), settings, Arc::new(Healthy));
    let started = threads.consensus.spawn(starting).await.expect("no panic");
    let started = started.expect("it starts");
    let cx = Context {
        member: member(node, listen),
        consensus: started.consensus.clone(),
        driver: started.driver.clone(),
        rebalancer: started.rebalancer.clone(),
        data_plane: Arc::new(ProxyDataPlane(proxy, None)),
        env: others.clone(),
        trust: trust.clone(),
        actions: Arc::default(),
        generation: 1,
        snapshots: SnapshotLimit::default(),
        peers: PeerKnowledge::default(),
    };
    let api = Api::new(cx, dir, LocalJournal::new(dir, wall_now(), |_| 0));
    let entrance = ApiListener {
        listener,
        local: None,
        trust,
        is_node_address: Arc::new(|_| true),
        known: Arc::new(|shows| matches!(shows, ClientCredential::Certificate(_))),
    };
    serve(entrance, threads, &kept, &others, &started, api, None).expect("it serves");
    started
}

impl Running {
    pub fn threads(&self) -> &Handles {
        self.own.as_ref().expect("until it is dropped").handles()
    }

    /// Commits a command, which must be accepted. Call it outside a runtime.
    pub fn commit(&self, command: Command) {
        let proposing = self.node.consensus.propose(stamped(command));
        let result = self.others.block_on(proposing).expect("committed");
        result.expect("accepted");
    }

    fn start(node: u128, timing: Timing, issuer: &Cluster) -> Running {
        let dir = issuer.directory("store");
        let trust = issuer.trust(node);
        let addresses = Arc::<Recorded>::default();
        let parts = NodeParts::new(boot_now);
        let (view, binder) = (parts.view(), parts.binder());
        let others = control().expect("threads");
        let (own, at, started) = others.block_on(async {
            let own = Threads::start().expect("threads");
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let at = listener.local_addr().expect("its address");
            let (trust, addresses) = (trust.clone(), addresses.clone());
            let node = start(
                (node, timing),
                parts,
                own.handles(),
                listener,
                trust,
                addresses,
                &dir,
            )
            .await;
            (own, at, node)
        });
        Running {
            node: started,
            at,
            addresses,
            trust,
            view,
            binder,
            own: Some(own),
            others,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.node.stop();
        if let Some(own) = self.own.take() {
            self.others.block_on(own.end());
        }
    }
}

/// Three voters; the first creates the cluster. With `wan`, a busy machine causes no failover.
pub fn cluster(issuer: &Cluster) -> Vec<Running> {
    cluster_of(NODES, Timing::Wan, issuer)
}

/// Three voters with short leases, for a test that measures their renewals.
pub fn lan_cluster(issuer: &Cluster) -> Vec<Running> {
    ha_test_support::stalls::start();
    cluster_of(NODES, Timing::Lan, issuer)
}

/// A cluster with an odd number of voters.
pub fn cluster_of(size: u128, timing: Timing, issuer: &Cluster) -> Vec<Running> {
    let nodes: Vec<Running> = (1..=size)
        .map(|n| Running::start(n, timing, issuer))
        .collect();
    let config = ClusterConfig {
        bindings_max: 10,
        ..ClusterConfig::default()
    };
    let mut first = vec![Command::Found {
        cluster_id: id(9),
        timing,
        version: CURRENT.max,
    }];
    first.extend((1..=size).map(|n| Command::AddMember(member(n, nodes[n as usize - 1].at))));
    first.push(Command::Configure {
        config,
        text: String::new(),
        expect: None,
    });
    let consensus = &nodes[0].node.consensus;
    nodes[0].others.block_on(async {
        let (clock, at) = (&environment::SystemClock, nodes[0].at.to_string());
        let created = create_cluster(clock, consensus, at, "a test", first).await;
        created.expect("written");
        for n in 2..=size {
            let at = nodes[n as usize - 1].at.to_string();
            consensus.add_learner(id(n), at).await.expect("a learner");
        }
    });
    until("all nodes to vote and one to own the VIP", || {
        let status = consensus.raft_status();
        let vote = (1..=size).all(|n| status.votes_throughout(id(n)));
        vote && status.voters.len() == 1 && owner(&nodes).is_some()
    });
    nodes
}

pub fn owner(nodes: &[Running]) -> Option<usize> {
    nodes.iter().position(|n| n.addresses.holds())
}

/// Waits until the nodes together have renewed the lease this many more times. Each renewal needs a
/// reply from another node.
pub fn await_renewals(nodes: &[Running], count: usize) {
    let from = boot_now();
    until("the lease to be renewed", || {
        let asked = nodes.iter().flat_map(|node| node.addresses.since(from));
        asked.filter(|(_, asked)| *asked != Asked::Release).count() >= count
    });
}

pub fn until(what: &str, mut is: impl FnMut() -> bool) {
    let began = boot_now();
    while !is() {
        assert!(
            boot_now().saturating_since(began) < SOON,
            "waited {SOON:?} for {what}"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}
