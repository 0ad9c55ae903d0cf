//! Tests of the forwarder with a fake kernel and paused time.

use super::*;
use crate::environment::Boxed;
use ha_core::base::id::ServerId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::direct::{DirectProbe, DirectProbeResult};
use ha_core::model::{
    Backend, ClusterConfig, ForwardMode, Frontend, Persistence, PortRange, Server, VirtualIp,
};
use ha_core::routing::direct::{DirectConnection, SeenClient, StickyChange};
use ha_core::routing::dispatch::PendingBindings;
use ha_core::state::direct::{Destination, DirectHost, DirectServer, Link, Phase, Search};
use ha_core::state::stick::{StickEntry, StickIndex, StickKey};
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

const VIP: [u8; 4] = [10, 0, 0, 100];
const SERVER: ServerId = ServerId(1);

fn me() -> NodeId {
    NodeId::from_random(1)
}

async fn pass(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

struct TestClock(tokio::time::Instant);

impl Clock for TestClock {
    fn now(&self) -> Instant {
        Instant(self.0.elapsed().as_nanos() as u64)
    }
    fn wall(&self) -> Timestamp {
        Timestamp(self.0.elapsed().as_millis() as u64)
    }
    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(sleep(duration))
    }
}

#[derive(Default)]
struct KernelState {
    /// The table number and the number of sticky changes of each call.
    installs: Vec<(u64, usize)>,
    install_time: Duration,
    install_error: Option<ForwardingError>,
    progress: u64,
    problem: Option<String>,
    links: Vec<Link>,
    connections: Vec<DirectConnection>,
    count_time: Duration,
    count_error: Option<ForwardingError>,
    counts: usize,
    seen: Vec<SeenClient>,
    polls: usize,
}

#[derive(Default)]
struct Kernel(Mutex<KernelState>);

fn after<T: Send + 'static>(time: Duration, result: T) -> Boxed<T> {
    Box::pin(async move {
        sleep(time).await;
        result
    })
}

impl Forwarding for Kernel {
    fn install(
        &self,
        plan: Arc<DirectPlan>,
        sticky: Vec<StickyChange>,
    ) -> Boxed<Result<(), ForwardingError>> {
        let mut state = self.0.lock().unwrap();
        state.installs.push((plan.number, sticky.len()));
        let result = state.install_error.clone().map_or(Ok(()), Err);
        after(state.install_time, result)
    }
    fn progress(&self) -> u64 {
        self.0.lock().unwrap().progress
    }
    fn links(&self) -> Vec<Link> {
        self.0.lock().unwrap().links.clone()
    }
    fn problem(&self) -> Option<String> {
        self.0.lock().unwrap().problem.clone()
    }
    fn seen_clients(&self) -> Boxed<Result<Vec<SeenClient>, ForwardingError>> {
        let mut state = self.0.lock().unwrap();
        state.polls += 1;
        after(Duration::ZERO, Ok(state.seen.clone()))
    }
    fn connections(&self) -> Boxed<Result<Vec<DirectConnection>, ForwardingError>> {
        let mut state = self.0.lock().unwrap();
        state.counts += 1;
        let found = Ok(state.connections.clone());
        after(
            state.count_time,
            state.count_error.clone().map_or(found, Err),
        )
    }
    fn reset(&self, connections: Vec<DirectConnection>) -> Boxed<Result<usize, ForwardingError>> {
        let mut state = self.0.lock().unwrap();
        state.connections.retain(|c| !connections.contains(c));
        after(Duration::ZERO, Ok(connections.len()))
    }
    fn probe(&self, _: DirectProbe) -> Boxed<DirectProbeResult> {
        unreachable!("only the controller probes")
    }
}

/// Table `number`, with one local server behind the direct port 515.
fn facts(number: u64, phase: Phase) -> Facts {
    let address = Some([10, 0, 0, 1].into());
    let config = ClusterConfig {
        virtual_ips: vec![VirtualIp {
            name: "v".into(),
            address: VIP.into(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }],
        frontends: vec![Frontend {
            virtual_ips: vec!["v".into()],
            listeners: vec![PortRange::tcp(515)],
            backend: "b".into(),
            forward: ForwardMode::Direct,
            ..Frontend::default()
        }],
        backends: vec![Backend {
            name: "b".into(),
            persistence: Some(Persistence {
                table: "t".into(),
                ..Persistence::default()
            }),
            servers: vec![Server {
                name: "s".into(),
                address,
                ..Server::default()
            }],
            ..Backend::default()
        }],
        ..ClusterConfig::default()
    };
    let entry = DirectServer {
        backend: "b".into(),
        address,
        host: DirectHost::Node(me()),
        phase,
        since: 1,
        share: 0,
        sticky: Destination::Server(SERVER),
        pinned: Destination::Server(SERVER),
        search: Search::Ask,
        problem: String::new(),
    };
    Facts {
        config: Arc::new(config),
        server_ids: Arc::new([(("b".into(), "s".into()), SERVER)].into()),
        direct: Arc::new(DirectTable {
            number,
            servers: [(SERVER, entry)].into(),
            ..DirectTable::default()
        }),
        ..Facts::default()
    }
}

fn without_direct_mode() -> Facts {
    Facts { ..Facts::default() }
}

fn connection(port: u16) -> DirectConnection {
    DirectConnection {
        cookie: port.into(),
        client: ([11, 0, 0, 1], 40_000).into(),
        local: (VIP, port).into(),
        bytes_in: 0,
        bytes_out: 0,
        idle: Duration::ZERO,
    }
}

fn key(n: u32) -> StickKey {
    StickKey {
        table: "t".into(),
        client: IpAddr::from(n.to_be_bytes()),
    }
}

struct Lab {
    kernel: Arc<Kernel>,
    link: Arc<ForwarderLink>,
    binder: Arc<LogBinder>,
    state: Arc<Mutex<AppliedState>>,
    /// How often the task was polled.
    wakeups: Arc<AtomicUsize>,
}

impl Lab {
    /// The node catches up after `ms`.
    fn start(facts: Facts, ms: u64) -> Lab {
        let lab = Lab {
            kernel: Arc::default(),
            link: ForwarderLink::new(None),
            binder: Arc::new(LogBinder::new(|| Instant(0))),
            state: Arc::default(),
            wakeups: Arc::default(),
        };
        lab.apply(facts);
        let (state, wakeups) = (lab.state.clone(), lab.wakeups.clone());
        let forwarder = Forwarder {
            me: me(),
            kernel: lab.kernel.clone(),
            clock: Arc::new(TestClock(tokio::time::Instant::now())),
            binder: lab.binder.clone(),
            link: lab.link.clone(),
            read: Box::new(move || state.lock().unwrap().clone()),
        };
        let mut task = Box::pin(forwarder.run(pass(ms)));
        #[allow(
            clippy::disallowed_methods,
            reason = "the test counts this task's polls"
        )]
        tokio::spawn(std::future::poll_fn(move |cx| {
            wakeups.fetch_add(1, Ordering::Relaxed);
            task.as_mut().poll(cx)
        }));
        lab
    }

    fn apply(&self, facts: Facts) {
        self.state.lock().unwrap().facts = Arc::new(facts.clone());
        self.link.on_applied();
        self.link.on_facts(&facts);
    }

    fn kernel(&self) -> MutexGuard<'_, KernelState> {
        self.kernel.0.lock().unwrap()
    }

    fn report(&self) -> DirectReport {
        self.link.report(&self.state.lock().unwrap().facts).0
    }

    fn why_not(&self) -> Option<String> {
        self.link.report(&self.state.lock().unwrap().facts).1
    }
}

#[tokio::test(start_paused = true)]
async fn the_kernel_is_left_alone_while_old_tables_are_replayed() {
    let lab = Lab::start(facts(3, Phase::Stopped), 5000);
    lab.kernel().connections = vec![connection(515)];
    pass(4000).await;
    assert_eq!(lab.report(), DirectReport::default());
    lab.apply(facts(5, Phase::Active));
    pass(2000).await;
    assert_eq!(lab.kernel().installs, [(5, 0)]);
    assert_eq!(lab.report().connections, [(SERVER, 1)].into());
}

#[tokio::test(start_paused = true)]
async fn without_direct_frontends_the_task_removes_leftovers_and_then_sleeps() {
    let lab = Lab::start(without_direct_mode(), 0);
    lab.link.set_owner(true);
    for installs in [1, 3] {
        pass(2000).await;
        let wakeups = lab.wakeups.load(Ordering::Relaxed);
        lab.apply(without_direct_mode());
        pass(60_000).await;
        assert_eq!(lab.wakeups.load(Ordering::Relaxed), wakeups);
        assert_eq!(lab.kernel().installs.len(), installs);
        assert_eq!(lab.report(), DirectReport::default());
        lab.apply(facts(1, Phase::Active));
        pass(5).await;
        assert_eq!(lab.report().installed, 1);
        lab.apply(without_direct_mode());
    }
}

#[tokio::test(start_paused = true)]
async fn the_newest_plan_wins_and_slow_installs_block_only_standbys() {
    let lab = Lab::start(facts(1, Phase::Joining), 0);
    lab.kernel().install_time = Duration::from_secs(3);
    let changes = lab.link.subscribe();
    for number in [2, 3] {
        pass(990).await;
        lab.apply(facts(number, Phase::Joining));
    }
    assert!(!changes.has_changed().unwrap());
    lab.kernel().install_time = Duration::ZERO;
    pass(30).await;
    assert!(changes.has_changed().unwrap());
    assert!(lab.why_not().unwrap().contains("it is installing"));
    lab.link.set_owner(true);
    assert_eq!((&*lab.report().problem, lab.why_not()), ("", None));
    lab.link.set_owner(false);
    pass(1000).await;
    assert_eq!(lab.kernel().installs, [(1, 0), (3, 0)]);
    assert_eq!((lab.report().installed, lab.why_not()), (3, None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_install_that_makes_progress_is_never_a_problem() {
    let lab = Lab::start(facts(1, Phase::Joining), 0);
    lab.link.set_owner(true);
    lab.kernel().install_time = Duration::from_secs(60);
    for second in 1..60 {
        pass(1000).await;
        lab.kernel().progress = second / 7;
        assert_eq!((&*lab.report().problem, lab.why_not()), ("", None));
    }
    assert!(lab.report().is_installing);
    pass(2000).await;
    assert_eq!(lab.kernel().installs, [(1, 0)]);
    let report = lab.report();
    assert_eq!((report.installed, report.is_installing), (1, false));
}

#[tokio::test(start_paused = true)]
async fn an_install_without_progress_is_a_problem() {
    let lab = Lab::start(facts(1, Phase::Joining), 0);
    lab.kernel().install_time = Duration::from_secs(20);
    pass(9900).await;
    assert_eq!(lab.report().problem, "");
    pass(200).await;
    assert!(lab.report().problem.contains("within 10s"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_install_is_repeated_and_matters_only_in_direct_mode() {
    let lab = Lab::start(without_direct_mode(), 0);
    lab.kernel().install_error = Some(ForwardingError::Kernel("nft is missing".into()));
    pass(60_000).await;
    assert_eq!(lab.why_not(), None);
    lab.apply(facts(1, Phase::Joining));
    pass(5).await;
    let expected = "its forwarding rules are not in effect: nft is missing";
    assert_eq!(lab.why_not().unwrap(), expected);
    assert_eq!(lab.report().installed, 0);
    lab.kernel().install_error = None;
    pass(2010).await;
    assert_eq!((lab.report().installed, lab.why_not()), (1, None));
    assert!(lab.kernel().installs.len() < 15);
}

#[tokio::test(start_paused = true)]
async fn changes_of_the_links_and_of_the_kernels_problem_are_reported() {
    let lab = Lab::start(facts(1, Phase::Active), 0);
    pass(10).await;
    let link = Link {
        vip: VIP.into(),
        mac: [2; 6],
        address: [10, 0, 0, 1].into(),
    };
    lab.kernel().links = vec![link];
    lab.kernel().problem = Some("flushed".into());
    pass(250).await;
    let report = lab.report();
    assert_eq!((report.links, &*report.problem), (vec![link], "flushed"));
    assert_eq!(lab.kernel().installs.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_table_is_reported_after_its_sticky_sessions_and_they_expire() {
    let lab = Lab::start(facts(1, Phase::Active), 0);
    let entry = StickEntry {
        server: SERVER,
        host: [10, 0, 0, 1].into(),
        bound_at: Timestamp(0),
        used_at: Timestamp(0),
        expire: Duration::from_secs(4),
    };
    let stick: StickIndex = (0..10_000).map(|n| (key(n), entry)).collect();
    lab.state.lock().unwrap().stick = stick.table().clone();
    lab.kernel().install_time = Duration::from_millis(100);
    let sent = || lab.kernel().installs.iter().map(|i| i.1).sum::<usize>();
    pass(250).await;
    assert_eq!((sent(), lab.report().installed), (10_000, 0));
    assert!(lab.why_not().unwrap().contains("loading"));
    pass(4500).await;
    assert_eq!(lab.why_not(), None);
    assert_eq!((sent(), lab.report().installed), (10_000, 1));
    pass(1000).await;
    assert_eq!(sent(), 20_000);
    let largest = lab.kernel().installs.iter().map(|i| i.1).max();
    assert!(largest < Some(installer::BATCH_MAX + 50), "{largest:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_connections_of_a_stopped_server_are_reset() {
    let lab = Lab::start(facts(1, Phase::Active), 0);
    lab.kernel().connections = vec![connection(515), connection(631)];
    pass(2500).await;
    assert_eq!(lab.report().connections, [(SERVER, 1)].into());
    assert_eq!(lab.kernel().counts, 3);
    lab.apply(facts(2, Phase::Stopped));
    pass(600).await;
    assert_eq!(lab.kernel().connections, [connection(631)]);
    assert_eq!(lab.report().connections, [(SERVER, 0)].into());
    assert_eq!(lab.kernel().counts, 6);
    lab.kernel().count_error = Some(ForwardingError::Kernel("no sock_diag".into()));
    pass(250).await;
    assert_eq!((lab.report().connections, lab.why_not()), ([].into(), None));
}

#[tokio::test(start_paused = true)]
async fn a_count_from_before_the_table_is_neither_reported_nor_acted_on() {
    for install_ms in [0, 1000] {
        let lab = Lab::start(facts(1, Phase::Stopped), 0);
        lab.kernel().connections = vec![connection(515)];
        lab.kernel().count_time = Duration::from_millis(500);
        pass(100).await;
        lab.kernel().install_time = Duration::from_millis(install_ms);
        lab.apply(facts(2, Phase::Joining));
        pass(install_ms + 450).await;
        let report = lab.report();
        assert_eq!((report.installed, report.connections), (2, [].into()));
        pass(1000).await;
        assert_eq!(lab.report().connections, [(SERVER, 1)].into());
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_binds_clients_and_polls_again_at_release() {
    let lab = Lab::start(facts(1, Phase::Active), 0);
    let see = |n| {
        lab.kernel().seen.push(SeenClient {
            backend: "b".into(),
            client: key(n).client,
            server: SERVER,
        });
    };
    see(1);
    pass(1000).await;
    assert_eq!(lab.kernel().polls, 0);
    lab.link.set_owner(true);
    pass(500).await;
    assert!(lab.binder.is_under_way(&key(1)));
    see(2);
    lab.link.set_owner(false);
    pass(5).await;
    assert!(lab.binder.is_under_way(&key(2)));
    pass(1000).await;
    assert_eq!(lab.kernel().polls, 4);
}

#[test]
fn missing_support_is_reported_and_affects_only_direct_frontends() {
    let link = ForwarderLink::new(Some("it runs on Windows".into()));
    let (report, why_not) = link.report(&without_direct_mode());
    assert_eq!(
        (&*report.unsupported, why_not),
        ("it runs on Windows", None)
    );
    let expected = "it cannot serve direct frontends: it runs on Windows";
    assert_eq!(link.report(&facts(1, Phase::Active)).1.unwrap(), expected);
}
