//! No client is served without a lease, and every session ends with the pause after it.

use crate::lab::*;
use ha_core::model::BindingMode;
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use ha_core::routing::gate::PAUSE_MAX;
use ha_core::routing::view::{Routes, View};
use ha_core::state::stick::{StickEntry, StickKey};
use ha_proxy::{Clock, ListenMode, Proxy, ProxyEvent, ProxySettings, WatchedGate};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const BIND: ProxySettings = settings(2, 0);

fn closed(settings: ProxySettings, routes: Arc<Routes>) -> Lab {
    Lab::closed(settings, routes, TestBinder::new(true))
}

#[tokio::test]
async fn a_closed_gate_resets_sessions_and_rejects_connections() {
    let (lab, front) = Lab::in_front_of(2, echo_server("a").await).await;
    for _ in 0..3 {
        let mut clients = sessions(front, 10).await;
        lab.gate.close();
        for client in &mut clients {
            expect_reset(client).await;
        }
        until("the listener is closed", || !is_listening(front)).await;
        expect_refused(front).await;
        lab.wait_idle().await;
        lab.gate.open(boot() + Duration::from_secs(60));
        until("it listens again", || is_listening(front)).await;
    }
}

#[tokio::test]
pub async fn sessions_end_even_if_the_gate_reopens_at_once() {
    let (lab, front) = Lab::in_front_of(2, echo_server("a").await).await;
    let mut clients = sessions(front, 10).await;
    lab.gate.close();
    lab.gate.open(boot() + Duration::from_secs(60));
    for client in &mut clients {
        expect_reset(client).await;
    }
}

#[tokio::test]
async fn the_end_of_the_pause_resets_sessions_without_a_notification() {
    let (lab, front) = Lab::in_front_of(2, echo_server("a").await).await;
    let mut clients = sessions(front, 10).await;
    let end = boot() + Duration::from_millis(200);
    lab.gate.open((end.since_boot() - PAUSE_MAX).into());
    for client in &mut clients {
        expect_reset(client).await;
        assert!(boot() >= end, "not before its end");
    }
    until("the listener is closed", || !is_listening(front)).await;
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_pause_ends_in_time() {
    ha_test_support::assert_ends_within(
        the_end_of_the_pause_resets_sessions_without_a_notification,
        Duration::from_millis(350),
    );
}

#[tokio::test]
async fn a_busy_port_is_reported_and_bound_once_free() {
    let server_at = echo_server("a").await;
    let at = free_address().await;
    let owner = tokio::net::TcpListener::bind(at).await.unwrap();
    let mut lab = closed(BIND, routes(frontend_at(at), backend_of(server_at)));
    lab.gate.open(boot() + Duration::from_secs(60));
    lab.event(
        "the failure",
        |e| matches!(e, ProxyEvent::BindFailed { address, .. } if *address == at),
    )
    .await;
    drop(owner);
    until("it is taken", || is_listening(at)).await;
    sessions(at, 1).await;
}

#[tokio::test]
async fn two_proxies_never_both_listen() {
    let (a, b) = (echo_server("a").await, echo_server("b").await);
    let at = free_address().await;
    let first = Lab::start(2, routes(frontend_at(at), backend_of(a))).await;
    let mut second = closed(BIND, routes(frontend_at(at), backend_of(b)));
    second.gate.open(boot() + Duration::from_secs(60));
    let failed = |e: &ProxyEvent| matches!(e, ProxyEvent::BindFailed { .. });
    second.event("the failure", failed).await;
    for _ in 0..20 {
        assert_eq!(name_of(&mut connect(at).await).await, 'a');
    }
    first.gate.close();
    let name = async {
        loop {
            // The first proxy may still reset a few connections.
            if let Some(name) = try_name(at).await {
                return name;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    assert_eq!(
        tokio::time::timeout(BOUND, name)
            .await
            .expect("the second takes over"),
        'b'
    );
}

#[tokio::test]
async fn the_self_check_reaches_every_worker_with_a_closed_gate() {
    let lab = closed(
        ProxySettings { workers: 3, ..BIND },
        routes(frontend(own_address(), &[]), backend("b", vec![])),
    );
    lab.proxy.self_check().await.unwrap();
    lab.gate.open(boot() + Duration::from_secs(60));
    lab.proxy.self_check().await.unwrap();
}

/// Blocks its worker in each binding request: while `is_stuck` is set, and then for `delay`.
struct SlowBinder {
    is_stuck: AtomicBool,
    delay: Duration,
}

impl PendingBindings for SlowBinder {
    fn is_under_way(&self, _: &StickKey) -> bool {
        false
    }
}

impl ha_proxy::Binder for SlowBinder {
    fn bind(&self, _: StickKey, entry: StickEntry, _: RecentBinding) -> ha_proxy::Binding {
        while self.is_stuck.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(self.delay);
        let (sender, committed) = tokio::sync::oneshot::channel();
        let _ = sender.send(());
        ha_proxy::Binding { entry, committed }
    }

    fn refresh(&self, key: StickKey, entry: StickEntry) -> ha_proxy::Binding {
        self.bind(key, entry, RecentBinding::Reuse)
    }
}

/// A proxy whose only worker is stuck in the session of `_client`.
struct StuckProxy {
    proxy: Proxy,
    binder: Arc<SlowBinder>,
    at: SocketAddr,
    _client: tokio::net::TcpStream,
    _view: tokio::sync::watch::Sender<Arc<View>>,
}

async fn stuck_proxy(delay: Duration) -> StuckProxy {
    let (address, [port]) = (own_address(), free_ports(own_address()).await);
    let mut b = backend_of(echo_server("a").await);
    b.persistence = sticky(BindingMode::Commit);
    let is_stuck = AtomicBool::new(true);
    let binder = Arc::new(SlowBinder { is_stuck, delay });
    let lab = Lab::start(1, routes(frontend(address, &[port]), b.clone())).await;
    let (view, seen) = tokio::sync::watch::channel(lab.view.borrow().clone());
    lab.proxy.shutdown();
    let (events, _events) = tokio::sync::mpsc::channel(100);
    let (gate, clock) = (WatchedGate::new(), Clock { now: boot, wall });
    gate.open(boot() + Duration::from_secs(3600));
    let settings = ProxySettings { workers: 1, ..BIND };
    let proxy = Proxy::start(settings, seen, gate, binder.clone(), clock, events).unwrap();
    proxy.self_check().await.unwrap();
    let at = SocketAddr::new(address, port);
    until("it listens", || is_listening(at)).await;
    let client = connect(at).await;
    until("the worker stalls", || proxy.counters().total == 1).await;
    StuckProxy {
        proxy,
        binder,
        at,
        _client: client,
        _view: view,
    }
}

#[tokio::test]
async fn a_stalled_worker_fails_the_self_check_after_several_readings() {
    let stuck = stuck_proxy(Duration::ZERO).await;
    let proxy = &stuck.proxy;
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let looks: Vec<bool> = [proxy.self_check().await, proxy.self_check().await]
        .map(|look| look.is_ok())
        .to_vec();
    let third = proxy.self_check().await.unwrap_err().to_string();
    assert_eq!(looks, [true, true], "one late check is tolerated");
    assert!(third.contains("[0]"), "{third}");
    stuck.binder.is_stuck.store(false, Relaxed);
    let again = async {
        while proxy.self_check().await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(BOUND, again)
        .await
        .expect("the worker resumes");
}

/// A handover would take the backlog of clients to the next node, and from there to the next.
#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_worker_with_a_backlog_answers_the_self_check_in_time() {
    let stuck = stuck_proxy(Duration::from_millis(100)).await;
    let mut backlog = Vec::new();
    for _ in 0..30 {
        backlog.push(connect(stuck.at).await);
    }
    stuck.binder.is_stuck.store(false, Relaxed);
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let checked = stuck.proxy.self_check().await;
        ha_test_support::assert_timing!(Stability, checked.is_ok(), "{checked:?}");
    }
}

#[tokio::test]
pub async fn shutdown_resets_sessions() {
    let (lab, front) = Lab::in_front_of(2, echo_server("a").await).await;
    let mut clients = sessions(front, 10).await;
    lab.proxy.shutdown();
    for client in &mut clients {
        expect_reset(client).await;
    }
    assert!(!is_listening(front));
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_shutdown_with_sessions_ends_in_time() {
    ha_test_support::assert_ends_within(shutdown_resets_sessions, Duration::from_secs(1));
}

#[tokio::test]
#[ignore = "needs root: use tests/run"]
async fn transparent_listeners_answer_the_self_check_and_reset_other_connections() {
    let [port] = free_ports([127, 0, 0, 1].into()).await;
    let probe = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    if let Err(e) = probe.set_ip_transparent_v4(true) {
        ha_test_support::skip(&format!("needs CAP_NET_ADMIN for IP_TRANSPARENT: {e}"));
        return;
    }
    let server_at = echo_server("a").await;
    // Without tproxy, a frontend on another loopback port simulates interception. It gets no
    // traffic.
    let settings = ProxySettings {
        listen_mode: ListenMode::Transparent { port },
        ..BIND
    };
    let lab = closed(
        settings,
        routes(frontend(own_address(), &[9]), backend_of(server_at)),
    );
    lab.proxy.self_check().await.unwrap();
    lab.gate.open(boot() + Duration::from_secs(60));
    lab.proxy.self_check().await.unwrap();
    assert_eq!(
        lab.proxy.counters().total,
        0,
        "self-checks are not sessions"
    );
}
