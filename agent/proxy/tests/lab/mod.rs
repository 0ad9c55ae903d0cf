//! A proxy on loopback with small servers behind it, for the tests of the data plane.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking and spawn tasks on their own runtime"
)]
#![allow(dead_code, unused_imports, reason = "each test file uses its own part")]

mod clients;
mod datagrams;
#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod platform;
mod servers;

pub use clients::*;
pub use datagrams::*;
pub use platform::*;
pub use servers::*;

use ha_core::base::id::ServerId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::model::{
    AdminState, Balance, BindingMode, ClientLimit, Frontend, Mode, OnDown, Persistence, PortRange,
    Protocol, SendProxy, SessionLog, Source, StickyPolicy, UDP_TIMEOUT,
};
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use ha_core::routing::proxy_stats::ServerCounters;
use ha_core::routing::view::{BackendView, FrontendView, Routes, ServerView, Target, View};
use ha_core::state::overlay::Liveness;
use ha_core::state::stick::{StickEntry, StickIndex, StickKey, StickTable};
use ha_proxy::{Binder, Binding, Clock, ListenMode, Proxy, ProxyEvent, ProxySettings, WatchedGate};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

/// The deadline against a hang. Only the ignored tests named `*_in_time` have tighter limits.
pub const BOUND: Duration = Duration::from_secs(30);
/// For a timeout of the proxy that must not expire during a test.
pub const NEVER: Duration = Duration::from_secs(3600);

/// Replaces loopback for the scenarios that run on this thread.
#[derive(Clone, Copy)]
pub struct Network {
    pub own_address: fn() -> IpAddr,
    /// Replaces [`Lab::with`].
    pub start: fn(ProxySettings, Arc<Routes>, Arc<TestBinder>) -> Lab,
}

thread_local! {
    pub static NETWORK: Cell<Option<Network>> = const { Cell::new(None) };
}

/// A unique local address, so that tests do not collide.
pub fn own_address() -> IpAddr {
    NETWORK
        .get()
        .map_or_else(ha_test_support::loopback::own_address, |network| {
            (network.own_address)()
        })
}

/// Ports that were free a moment ago.
pub async fn free_ports<const N: usize>(address: IpAddr) -> [u16; N] {
    let mut held = Vec::new();
    for _ in 0..N {
        held.push(TcpListener::bind((address, 0)).await.unwrap());
    }
    std::array::from_fn(|i| held[i].local_addr().unwrap().port())
}

/// A port that was free a moment ago, on an address that only this test uses.
pub async fn free_address() -> SocketAddr {
    let address = own_address();
    let [port] = free_ports(address).await;
    SocketAddr::new(address, port)
}

/// Settings for a proxy that binds its ports. A `sessions_max` of 0 selects the default.
pub const fn settings(workers: usize, sessions_max: usize) -> ProxySettings {
    ProxySettings {
        workers,
        listen_mode: ListenMode::Bind,
        sessions_max,
    }
}

pub fn server(id: u32, at: SocketAddr) -> ServerView {
    ServerView {
        hang: None,
        shunned_by: Default::default(),
        id: ServerId(id),
        name: format!("s{id}"),
        address: Some(at.ip()),
        port: Some(at.port()),
        weight: 1,
        share: 100,
        backup: false,
        maxconn: 0,
        minconn: 0,
        admin: AdminState::Ready,
        sticky: StickyPolicy::Honour,
        up: true,
        warms: false,
        failing: false,
        has_direct_fault: false,
        liveness: Liveness::Heard,
        overdue_ports: [].into(),
        dead: false,
        restarting: false,
        cut: None,
        substitute: None,
        reclaimed: false,
    }
}

pub fn backend(name: &str, servers: Vec<ServerView>) -> BackendView {
    BackendView {
        name: name.into(),
        balance: Balance::RoundRobin,
        persistence: None,
        table: name.into(),
        on_down: OnDown::Purge,
        fullconn: 0,
        connect_timeout: Duration::from_secs(2),
        server_timeout: Duration::ZERO,
        server_fin_timeout: Duration::ZERO,
        keepalive: Duration::ZERO,
        queue_timeout: NEVER,
        send_proxy: SendProxy::Off,
        source: Source::Auto,
        server_close: false,
        maxqueue: 0,
        retries: 3,
        redispatch: true,
        pins: Arc::default(),
        servers,
    }
}

pub fn sticky(mode: BindingMode) -> Option<Persistence> {
    Some(Persistence {
        expire: Duration::from_secs(1800),
        table: "g".into(),
        mode,
        ..Persistence::default()
    })
}

pub fn frontend(address: IpAddr, ports: &[u16]) -> FrontendView {
    let listeners = ports.iter().map(|p| PortRange::tcp(*p)).collect();
    let spec = Frontend {
        name: "f".into(),
        virtual_ips: vec!["v".into()],
        listeners,
        backend: "b".into(),
        limit: ClientLimit::NONE,
        client_timeout: Duration::ZERO,
        keepalive: Duration::ZERO,
        ..Frontend::default()
    };
    FrontendView {
        spec,
        addresses: vec![address],
        to: Target::Backend(0),
        access: Arc::default(),
    }
}

pub fn frontend_at(at: SocketAddr) -> FrontendView {
    frontend(at.ip(), &[at.port()])
}

/// The backend `b` with a single server.
pub fn backend_of(at: SocketAddr) -> BackendView {
    backend("b", vec![server(1, at)])
}

pub fn routes(frontend: FrontendView, backend: BackendView) -> Arc<Routes> {
    Arc::new(Routes {
        frontends: vec![frontend],
        backends: vec![Arc::new(backend)],
        ..Routes::default()
    })
}

/// Stores bindings as the node does, and commits them on request.
#[derive(Default)]
pub struct TestBinder {
    pub commits: bool,
    under_way: Mutex<BTreeMap<StickKey, StickEntry>>,
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    pub binds: Mutex<Vec<StickEntry>>,
    pub refreshes: Mutex<Vec<StickEntry>>,
}

impl TestBinder {
    pub fn new(commits: bool) -> Arc<TestBinder> {
        Arc::new(TestBinder {
            commits,
            ..TestBinder::default()
        })
    }

    fn answer(&self) -> oneshot::Receiver<()> {
        let (sender, committed) = oneshot::channel();
        self.waiting.lock().unwrap().push(sender);
        if self.commits {
            self.commit_all();
        }
        committed
    }

    /// The server of each binding that was requested, in order.
    pub fn bound_servers(&self) -> Vec<ServerId> {
        let binds = self.binds.lock().unwrap();
        binds.iter().map(|entry| entry.server).collect()
    }

    pub fn commit_all(&self) {
        for committed in self.waiting.lock().unwrap().drain(..) {
            let _ = committed.send(());
        }
    }
}

impl PendingBindings for TestBinder {
    fn is_under_way(&self, key: &StickKey) -> bool {
        self.under_way.lock().unwrap().contains_key(key)
    }
}

impl Binder for TestBinder {
    fn bind(&self, key: StickKey, proposal: StickEntry, _: RecentBinding) -> Binding {
        let mut under_way = self.under_way.lock().unwrap();
        let entry = *under_way.entry(key.clone()).or_insert(proposal);
        self.binds.lock().unwrap().push(entry);
        // The binding is complete, so the next one for this key is decided again.
        if self.commits && entry == proposal {
            under_way.remove(&key);
        }
        let committed = self.answer();
        Binding { entry, committed }
    }

    fn refresh(&self, _: StickKey, entry: StickEntry) -> Binding {
        self.refreshes.lock().unwrap().push(entry);
        let committed = self.answer();
        Binding { entry, committed }
    }
}

pub struct Lab {
    pub proxy: Proxy,
    pub gate: Arc<WatchedGate>,
    pub view: watch::Sender<Arc<View>>,
    pub events: mpsc::Receiver<ProxyEvent>,
    pub binder: Arc<TestBinder>,
}

impl Lab {
    /// With an open gate, listening on all ports of the routes.
    pub async fn start(workers: usize, routes: Arc<Routes>) -> Lab {
        Lab::with(settings(workers, 0), routes, TestBinder::new(true)).await
    }

    /// Starts a proxy with one TCP port in front of the backend, and returns its address.
    pub async fn tcp(workers: usize, backend: BackendView) -> (Lab, SocketAddr) {
        let at = free_address().await;
        let lab = Lab::start(workers, routes(frontend_at(at), backend)).await;
        (lab, at)
    }

    /// Starts a proxy with an open gate in front of one server, and returns its address.
    pub async fn in_front_of(workers: usize, server_at: SocketAddr) -> (Lab, SocketAddr) {
        Lab::tcp(workers, backend_of(server_at)).await
    }

    pub fn server_counters(&self, id: u32) -> ServerCounters {
        self.proxy.counters().servers[&ServerId(id)]
    }

    pub async fn wait_idle(&self) {
        until("all sessions end", || self.proxy.counters().sessions == 0).await;
    }

    pub async fn with(
        settings: ProxySettings,
        routes: Arc<Routes>,
        binder: Arc<TestBinder>,
    ) -> Lab {
        ha_test_support::stalls::start();
        if let Some(network) = NETWORK.get() {
            return (network.start)(settings, routes, binder);
        }
        let lab = Lab::closed(settings, routes.clone(), binder);
        lab.gate.open(boot() + Duration::from_secs(3600));
        for f in &routes.frontends {
            for l in &f.spec.listeners {
                for port in l.first..=l.last {
                    let at = SocketAddr::new(f.addresses[0], port);
                    let is_open = || match l.protocol {
                        Protocol::Tcp => is_listening(at),
                        Protocol::Udp => is_receiving(at),
                    };
                    until("the listener is open", is_open).await;
                }
            }
        }
        lab
    }

    pub fn closed(settings: ProxySettings, routes: Arc<Routes>, binder: Arc<TestBinder>) -> Lab {
        let (view, seen) = watch::channel(Arc::new(View {
            routes,
            stick: StickTable::default(),
        }));
        let (events_in, events) = mpsc::channel(1024);
        let gate = WatchedGate::new();
        let clock = Clock { now: boot, wall };
        let proxy = Proxy::start(
            settings,
            seen,
            gate.clone(),
            binder.clone(),
            clock,
            events_in,
        )
        .unwrap();
        Lab {
            proxy,
            gate,
            view,
            events,
            binder,
        }
    }

    pub fn publish(&self, routes: Arc<Routes>) {
        let stick = self.view.borrow().stick.clone();
        self.view.send_replace(Arc::new(View { routes, stick }));
    }

    pub fn change(&self, f: impl FnOnce(&mut FrontendView, &mut BackendView)) {
        let mut routes = (*self.view.borrow().routes).clone();
        let mut b = (*routes.backends[0]).clone();
        f(&mut routes.frontends[0], &mut b);
        routes.backends[0] = Arc::new(b);
        self.publish(Arc::new(routes));
    }

    pub fn bind(&self, key: StickKey, entry: StickEntry) {
        let mut index = StickIndex::default();
        index.put(key, entry, 100);
        let (routes, stick) = (self.view.borrow().routes.clone(), index.table().clone());
        self.view.send_replace(Arc::new(View { routes, stick }));
    }

    pub async fn event(&mut self, what: &str, wanted: impl Fn(&ProxyEvent) -> bool) -> ProxyEvent {
        let find = async {
            loop {
                let event = self.events.recv().await.expect("the proxy runs");
                if wanted(&event) {
                    return event;
                }
            }
        };
        timeout(BOUND, find)
            .await
            .unwrap_or_else(|_| panic!("no event: {what}"))
    }
}

/// Awaits an I/O operation that must succeed within [`BOUND`].
pub async fn in_time<T>(operation: impl Future<Output = std::io::Result<T>>) -> T {
    let result = timeout(BOUND, operation).await;
    result.expect("no timeout").expect("no I/O error")
}

pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(BOUND, wait)
        .await
        .unwrap_or_else(|_| panic!("never happened: {what}"));
}
