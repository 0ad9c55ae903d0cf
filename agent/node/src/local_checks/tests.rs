//! Tests when local servers are probed and what is reported.

use super::*;
use ha_core::base::time::Timestamp;
use ha_core::control::warm_up::ListenerRecord;
use ha_core::model::check::CheckClose;
use ha_core::model::{
    Backend, Check, ClusterConfig, Frontend, Member, PortRange, Role, SeenBy, Server,
};
use ha_core::state::HealthRecord;
use std::sync::Mutex;

struct Tokio(tokio::time::Instant);

impl Clock for Tokio {
    fn now(&self) -> Instant {
        Instant::from(self.0.elapsed())
    }
    fn wall(&self) -> Timestamp {
        Timestamp(0)
    }
    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Responds by the port's last digit: 0 accepts, 1 times out, 2 never completes, and 3 accepts
/// while `answers` is set. 4 is a service that runs while `answers` is set.
#[derive(Default)]
struct ByPort {
    asked: Mutex<BTreeMap<u16, u32>>,
    answers: Mutex<bool>,
    identified: Option<ListenerRecord>,
    saved: Mutex<Option<ListenerRecord>>,
}

impl Prober for ByPort {
    fn listeners(&self) -> Boxed<Option<Vec<SocketAddr>>> {
        let answers = *self.answers.lock().unwrap();
        let open = answers.then(|| SocketAddr::from(([0, 0, 0, 0], 13)));
        Box::pin(std::future::ready(Some(Vec::from_iter(open))))
    }

    fn identify_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        Box::pin(std::future::ready(self.identified.clone()))
    }

    fn saved_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        Box::pin(std::future::ready(self.saved.lock().unwrap().clone()))
    }

    fn save_listeners(&self, record: ListenerRecord) -> Boxed<()> {
        *self.saved.lock().unwrap() = Some(record);
        Box::pin(std::future::ready(()))
    }

    fn probe(&self, probe: Probe) -> Boxed<CheckResult> {
        *self.asked.lock().unwrap().entry(probe.port).or_default() += 1;
        let answers = *self.answers.lock().unwrap();
        Box::pin(async move {
            match probe.port % 10 {
                0 => CheckResult::connected(),
                3 | 4 if answers => CheckResult::connected(),
                4 => CheckResult {
                    certain: true,
                    ..CheckResult::refused()
                },
                3 => CheckResult::refused(),
                1 => {
                    tokio::time::sleep(probe.within).await;
                    CheckResult::timed_out()
                }
                _ => std::future::pending().await,
            }
        })
    }
}

/// Returns a node and facts with one server on it per port.
fn facts(ports: &[u16], check: &Check) -> (Facts, NodeId) {
    let me = NodeId::from_random(1);
    let member = Member {
        id: me,
        name: "node-1".to_owned(),
        listen: ([10, 0, 0, 1], 7400).into(),
        address: [10, 0, 0, 1].into(),
        role: Role::Server,
        version: String::new(),
        record_versions: ha_core::base::version::CURRENT,
        checks: CheckKind::known_set(),
    };
    let server = |port: &u16| Server {
        name: format!("s{port}"),
        node: Some("node-1".to_owned()),
        port: Some(*port),
        ..Server::default()
    };
    let backend = Backend {
        name: "b".to_owned(),
        check: Some(check.clone()),
        connect_timeout: SECOND,
        server_timeout: Duration::ZERO,
        keepalive: Duration::ZERO,
        queue_timeout: SECOND,
        servers: ports.iter().map(server).collect(),
        ..Backend::default()
    };
    let ids = ports.iter().map(|port| {
        let name = ("b".to_owned(), format!("s{port}"));
        (name, ServerId((*port).into()))
    });
    let facts = Facts {
        config_version: 7,
        members: Arc::new([(me, member)].into()),
        server_ids: Arc::new(ids.collect()),
        config: Arc::new(ClusterConfig {
            backends: vec![backend],
            ..ClusterConfig::default()
        }),
        ..Facts::default()
    };
    (facts, me)
}

/// Runs the checks for `time`.
async fn watch(local: &mut LocalChecks, facts: &Facts, me: NodeId, time: Duration) {
    let end = local.clock.now() + time;
    while local.clock.now() < end {
        local.begin_due(facts, me);
        let tick = local.clock.sleep(Duration::from_millis(250));
        let mut tick = Some(tick);
        while let Some(waiting) = tick.take() {
            let next = Box::pin(local.next());
            if let Either::Right((_, rest)) = select(waiting, next).await {
                tick = Some(rest);
            }
        }
    }
}

fn probing(prober: &Arc<ByPort>) -> LocalChecks {
    let clock = Arc::new(Tokio(tokio::time::Instant::now()));
    LocalChecks::new(prober.clone(), clock)
}

fn tcp(inter: Duration) -> Check {
    let close = CheckClose::Rst;
    Check {
        inter,
        fastinter: inter,
        downinter: inter,
        timeout: SECOND,
        ..Check::of(CheckKind::Tcp { port: None, close })
    }
}

const SECOND: Duration = Duration::from_secs(1);

fn numbers<'a>(ids: impl IntoIterator<Item = &'a ServerId>) -> Vec<u32> {
    ids.into_iter().map(|id| id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn silent_servers_are_probed_concurrently() {
    let silent: Vec<u16> = (0..CONCURRENCY as u16).map(|n| n * 10 + 1).collect();
    let (facts, me) = facts(&silent, &tcp(5 * SECOND));
    let mut local = probing(&Arc::default());
    local.begin_due(&facts, me);
    local.finish(2 * SECOND).await;
    assert_eq!(local.health().failing.len(), CONCURRENCY);
    assert!(local.clock.now() < Instant::from(2 * SECOND));
    assert_eq!(local.health().config_version, 7);
}

#[tokio::test(start_paused = true)]
async fn jitter_skips_no_probe() {
    // Covers scheduled and unscheduled probes.
    let service = Check {
        kind: CheckKind::Service { name: "lpd".into() },
        ..tcp(3600 * SECOND)
    };
    for (check, inter) in [(tcp(SECOND), SECOND), (service, SECOND / 4)] {
        let (facts, me) = facts(&[10], &check);
        let prober = Arc::new(ByPort::default());
        let (mut local, began) = (probing(&prober), tokio::time::Instant::now());
        for turn in 0..10 {
            let late = Duration::from_millis(10 - u64::from(turn));
            tokio::time::sleep_until(began + turn * inter + late).await;
            local.begin_due(&facts, me);
            local.finish(SECOND / 2).await;
        }
        assert_eq!(prober.asked.lock().unwrap()[&10], 10, "inter {inter:?}");
    }
}

/// Busy probe threads are not the server's fault.
#[tokio::test(start_paused = true)]
async fn a_discarded_probe_keeps_the_previous_state() {
    let (facts, me) = facts(&[10, 11, 12], &tcp(SECOND));
    let mut local = probing(&Arc::default());
    watch(&mut local, &facts, me, 12 * SECOND).await;
    assert_eq!(numbers(local.health().down.keys()), [11]);
    assert_eq!(numbers(&local.health().failing), [11]);
}

/// The list of listeners shows a failure early, but DOWN needs `fall` failures, `inter` apart.
#[tokio::test(start_paused = true)]
async fn a_failure_is_reported_at_once_but_down_needs_fall_checks() {
    let (facts, me) = facts(&[13], &tcp(10 * SECOND));
    let prober = Arc::new(ByPort::default());
    *prober.answers.lock().unwrap() = true;
    let mut local = probing(&prober);
    watch(&mut local, &facts, me, 12 * SECOND).await;
    assert_eq!(local.health().failing.len(), 0);
    *prober.answers.lock().unwrap() = false;
    watch(&mut local, &facts, me, 2 * SECOND).await;
    assert_eq!(numbers(&local.health().failing), [13]);
    assert!(
        local.health().down.is_empty(),
        "no scheduled check has failed"
    );
    watch(&mut local, &facts, me, 30 * SECOND).await;
    let down = local.health().down;
    assert_eq!(down[&ServerId(13)].to_string(), "L4CON (tcp)");
    *prober.answers.lock().unwrap() = true;
    watch(&mut local, &facts, me, 2 * SECOND).await;
    let health = local.health();
    assert!(health.failing.is_empty() && !health.down.is_empty());
    watch(&mut local, &facts, me, 20 * SECOND).await;
    assert!(local.health().down.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_edited_service_check_needs_fall_failures_until_it_has_passed() {
    let service = |name: &str| Check::of(CheckKind::Service { name: name.into() });
    for first in [Some(service("spooler")), None] {
        let (edited, me) = facts(&[14], &service("spoler"));
        let mut before = edited.clone();
        Arc::make_mut(&mut before.config).backends[0].check = first;
        let prober = Arc::new(ByPort::default());
        let mut local = probing(&prober);
        for (facts, runs, seconds, is_up) in [
            (&before, true, 3, true),
            (&edited, false, 3, true),
            (&edited, false, 2, false),
            (&edited, true, 5, true),
            (&edited, false, 1, false),
        ] {
            *prober.answers.lock().unwrap() = runs;
            watch(&mut local, facts, me, seconds * SECOND).await;
            assert_eq!(local.health().down.is_empty(), is_up, "{runs} {seconds}");
        }
    }
}

/// A check that loads the server runs only at its configured interval.
#[tokio::test(start_paused = true)]
async fn an_http_check_runs_only_on_schedule() {
    let check = Check {
        kind: CheckKind::Http(ha_core::model::check::HttpCheck::default()),
        ..tcp(10 * SECOND)
    };
    let (facts, me) = facts(&[20], &check);
    let prober = Arc::new(ByPort::default());
    let mut local = probing(&prober);
    watch(&mut local, &facts, me, 35 * SECOND).await;
    assert_eq!(prober.asked.lock().unwrap()[&20], 4);
}

#[tokio::test(start_paused = true)]
async fn every_server_of_many_gets_its_turn() {
    let ports: Vec<u16> = (1..=1024).map(|n| n * 10).collect();
    let ((facts, me), prober) = (facts(&ports, &tcp(SECOND)), Arc::default());
    watch(&mut probing(&prober), &facts, me, 5 * SECOND).await;
    assert_eq!(prober.asked.lock().unwrap().len(), ports.len());
}

/// The port has no listener, as behind NAT.
#[tokio::test(start_paused = true)]
async fn a_tcp_check_connects_only_on_schedule() {
    let (facts, me) = facts(&[20], &tcp(10 * SECOND));
    let prober = Arc::new(ByPort::default());
    let mut local = probing(&prober);
    watch(&mut local, &facts, me, 35 * SECOND).await;
    assert_eq!(prober.asked.lock().unwrap()[&20], 4);
    assert!(local.health().failing.is_empty());
}

/// One server without a connecting check, to which these ports are forwarded.
fn forwarding(first: u16, last: u16) -> (Facts, NodeId) {
    let (mut facts, me) = facts(&[1], &Check::of(CheckKind::Icmp));
    let config = Arc::make_mut(&mut facts.config);
    config.backends[0].check = None;
    config.backends[0].servers[0].port = None;
    config.frontends.push(Frontend {
        listeners: vec![PortRange {
            last,
            ..PortRange::tcp(first)
        }],
        backend: "b".to_owned(),
        ..Frontend::default()
    });
    (facts, me)
}

/// The closed, the absent and the new ports.
fn reported_ports(local: &LocalChecks) -> [Vec<u16>; 3] {
    let report = local.health().ports;
    let lists = [report.closed_ports, report.absent_ports, report.new_ports];
    lists.map(|list| list.into_values().flatten().collect())
}

#[tokio::test(start_paused = true)]
async fn a_port_of_a_range_is_absent_at_first_and_closed_once_it_has_listened() {
    let ((facts, me), prober) = (forwarding(13, 14), Arc::<ByPort>::default());
    let mut local = probing(&prober);
    watch(&mut local, &facts, me, SECOND).await;
    assert_eq!(reported_ports(&local), [vec![], vec![13, 14], vec![]]);
    // Port 13 gets a listener, and NAT forwards port 14.
    *prober.answers.lock().unwrap() = true;
    watch(&mut local, &facts, me, SECOND).await;
    assert_eq!(reported_ports(&local), [vec![], vec![14], vec![]]);
    watch(&mut local, &facts, me, 30 * SECOND).await;
    assert_eq!(reported_ports(&local), [vec![], vec![], vec![13]]);
    assert_eq!(*prober.asked.lock().unwrap(), [(13, 1), (14, 2)].into());
    *prober.answers.lock().unwrap() = false;
    watch(&mut local, &facts, me, 2 * SECOND).await;
    assert_eq!(reported_ports(&local), [vec![13], vec![], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn a_port_without_a_listener_is_unknown_unless_it_refuses() {
    // Port 10 accepts, and port 11 times out.
    let ((facts, me), prober) = (forwarding(10, 11), Arc::default());
    let mut local = probing(&prober);
    watch(&mut local, &facts, me, 20 * SECOND).await;
    assert_eq!(local.health().ports, PortReport::default());
    assert_eq!(prober.asked.lock().unwrap()[&10], 1);
}

/// One server with a warm-up of 20 s.
fn with_warm_up(port: u16, seen_by: SeenBy) -> (Facts, NodeId) {
    let check = Check {
        seen_by,
        ..tcp(SECOND)
    };
    let (mut facts, me) = facts(&[port], &check);
    Arc::make_mut(&mut facts.config).backends[0].servers[0].warmup = 20 * SECOND;
    (facts, me)
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_does_not_wait_for_a_check_that_does_not_count() {
    let server = ServerId(3);
    for (seen_by, warms, expected) in [
        (SeenBy::Owner, true, Warmth::Warm),
        (SeenBy::Owner, false, Warmth::Restarted),
        (SeenBy::Both, true, Warmth::Restarted),
    ] {
        let (mut facts, me) = with_warm_up(3, seen_by);
        let health = HealthRecord {
            up: false,
            warms,
            since: Timestamp(0),
            why: HealthReason::from_text("checked"),
        };
        Arc::make_mut(&mut facts.health).insert(server, health);
        let mut local = probing(&Arc::default());
        watch(&mut local, &facts, me, 19 * SECOND).await;
        assert_eq!(local.health().warmth[&server], Warmth::Restarted);
        watch(&mut local, &facts, me, 2 * SECOND).await;
        assert_eq!(local.health().warmth[&server], expected, "{seen_by:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn beside_a_survivor_an_old_log_does_not_end_a_warm_up() {
    let (facts, me) = with_warm_up(10, SeenBy::Both);
    let mut local = probing(&Arc::default());
    // The agent starts too long after the boot to conclude a restart from it.
    tokio::time::sleep(60 * SECOND).await;
    for (hears_survivor, expected) in [(true, None), (false, Some(&Warmth::Warm))] {
        local.restarts.hears_survivor = hears_survivor;
        watch(&mut local, &facts, me, 5 * SECOND).await;
        assert_eq!(local.health().warmth.get(&ServerId(10)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_agent_finds_a_restart_by_the_saved_listeners() {
    let (facts, me) = with_warm_up(13, SeenBy::Both);
    let record = |second: u32, port, id| ListenerRecord {
        at: Instant::from(second * SECOND),
        listeners: [(([0, 0, 0, 0], port).into(), id)].into(),
    };
    for (case, saved, expected) in [
        ("same listener", Some(record(50, 13, 2)), Warmth::Warm),
        ("new listener", Some(record(50, 13, 1)), Warmth::Restarted),
        ("closed before", Some(record(50, 99, 2)), Warmth::Restarted),
        ("long ago", Some(record(20, 13, 1)), Warmth::Warm),
        ("no record", None, Warmth::Warm),
    ] {
        let prober = Arc::new(ByPort {
            answers: Mutex::new(true),
            identified: Some(record(60, 13, 2)),
            saved: Mutex::new(saved),
            ..ByPort::default()
        });
        // The log never gets the warm-up, so the second run must find the same.
        for run in 1..=2 {
            let mut local = probing(&prober);
            tokio::time::sleep(60 * SECOND).await;
            watch(&mut local, &facts, me, 15 * SECOND).await;
            assert_eq!(
                local.health().warmth[&ServerId(13)],
                expected,
                "{case}, run {run}"
            );
        }
    }
}
