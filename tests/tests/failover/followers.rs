//! Sessions to a server on a follower, when that node loses power or its agent freezes.

use std::io::ErrorKind;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

/// One second, plus a margin for the harness and a busy machine.
const AT_ONCE: Duration = Duration::from_millis(1500);
/// The interval and the timeout of a check.
const INTER: Duration = Duration::from_secs(1);
const FALL: u32 = 3;
/// More failed checks than fit into a test.
const NEVER_DOWN: u32 = 100;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(300);
/// The interval between a client's messages.
const PACE: Duration = Duration::from_millis(5);
/// Ten failover timeouts. A node is suspect after two.
const LOOKED_AT_FOR: Duration = Duration::from_secs(3);

/// The servers are on the followers only.
fn cluster(fall: u32) -> Cluster {
    let mut config = Config::print(&[2, 3]);
    config.backends[0].settings = format!(
        "persistence = {{}}\non_down = \"purge\"\nconnect_timeout = \"{CONNECT_TIMEOUT:?}\"\n\
         check = {{ tcp = 5022, inter = \"{INTER:?}\", fall = {fall}, rise = 2 }}\n"
    );
    let cluster = Cluster::start(Plan {
        config,
        ..Plan::default()
    });
    assert_eq!(cluster.wait_for_agreed_owner(SOON), 1);
    cluster
}

fn session(cluster: &Cluster) -> Session {
    let client = cluster.topology().client(1);
    Session::open(client, cluster.address(), SOON).expect("the client is served")
}

fn node_of(server: &str) -> u8 {
    let number = server.strip_prefix("server-").and_then(|n| n.parse().ok());
    number.unwrap_or_else(|| panic!("{server} is not server-N"))
}

/// Uses the session until it is reset, and returns the time of the reset.
fn await_reset(mut kept: Session) -> JoinHandle<Instant> {
    std::thread::spawn(move || {
        loop {
            if let Err(error) = kept.ping() {
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
                return Instant::now();
            }
            std::thread::sleep(PACE);
        }
    })
}

/// The node's silence is noticed after 0.3 s, but only the checks mark its server DOWN.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_followers_power_loss_resets_its_sessions_when_the_checks_fail() {
    require_root!();
    let mut cluster = cluster(FALL);
    let kept = session(&cluster);
    let server = kept.server.clone();
    let reset = await_reset(kept);
    let at = cluster.kill_machine(node_of(&server));
    let took = reset.join().expect("a reset").saturating_duration_since(at);
    println!("the session to {server} was reset after {took:?}");
    assert!(took >= INTER * (FALL - 1), "{took:?}");
    ha_tests::assert_timing!(Latency, took <= INTER * 2 * FALL + AT_ONCE, "{took:?}");
    cluster.wait_for_server(&server, "DOWN");
    assert_ne!(session(&cluster).server, server);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_client_without_a_session_leaves_a_dead_follower_within_a_second() {
    require_root!();
    let mut cluster = cluster(NEVER_DOWN);
    let server = session(&cluster).server;
    wait::until("the session to end", SOON, || {
        let open = cluster.cli_json(&["status"])?["sessions"].clone();
        (open == 0).then_some(()).ok_or(open.to_string())
    });
    let at = cluster.kill_machine(node_of(&server));
    let other = session(&cluster).server;
    let took = at.elapsed();
    assert_ne!(other, server);
    ha_tests::assert_timing!(Latency, took <= AT_ONCE, "{took:?}");
    cluster.wait_for_server(&server, "UP");
    cluster.restore(node_of(&server));
    assert_eq!(session(&cluster).server, other, "the client is rebound");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_client_with_a_session_leaves_a_dead_follower_after_one_connect_timeout() {
    require_root!();
    let mut cluster = cluster(NEVER_DOWN);
    let kept = session(&cluster);
    let server = kept.server.clone();
    let reset = await_reset(kept);
    // The deadline counts from the first unanswered renewal, which may precede the failure.
    let earliest = Instant::now() + CONNECT_TIMEOUT - FAILOVER_TIMEOUT;
    cluster.kill_machine(node_of(&server));
    let began = Instant::now();
    assert_ne!(session(&cluster).server, server);
    let moved = Instant::now();
    for at in [moved, reset.join().expect("a reset")] {
        let took = at.saturating_duration_since(began);
        assert!(at >= earliest, "{took:?}");
        ha_tests::assert_timing!(Latency, took <= CONNECT_TIMEOUT + AT_ONCE, "{took:?}");
    }
    cluster.wait_for_server(&server, "UP");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_client_keeps_its_server_while_that_agent_is_suspended() {
    require_root!();
    let cluster = cluster(FALL);
    let mut kept = session(&cluster);
    let server = kept.server.clone();
    let node = node_of(&server);
    cluster.freeze(node);
    let silent = |n: &ha_tests::cluster::status::Node| {
        n.name == format!("node-{node}") && n.state == "unreachable"
    };
    wait::until("its agent to be missed", SOON, || {
        let nodes = cluster.status_at(1)?.nodes;
        let missed = nodes.iter().any(silent);
        missed.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    });
    let pings = || kept.ping().map_err(|e| e.to_string());
    wait::throughout("its session to live", LOOKED_AT_FOR, pings);
    assert_eq!(session(&cluster).server, server, "it is bound as before");
    cluster.thaw(node);
}
