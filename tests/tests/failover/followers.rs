//! Sessions to a server on a follower, when that node loses power or its agent freezes.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

/// One second, plus a margin for the harness and a busy machine.
const RESET_WITHIN: Duration = Duration::from_millis(1500);
/// The interval between a client's messages.
const PACE: Duration = Duration::from_millis(5);
/// Ten failover timeouts. A node is suspect after two.
const LOOKED_AT_FOR: Duration = Duration::from_secs(3);

/// A check every 5 s, of servers on the followers only.
fn cluster() -> Cluster {
    let mut config = Config::print(&[2, 3]);
    let backend = &mut config.backends[0];
    backend.settings = backend.settings.replace("inter = \"1s\"", "inter = \"5s\"");
    assert!(backend.settings.contains("inter = \"5s\""));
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

/// Checks alone would take 10 s, but the node's silence is noticed after 0.3 s.
#[test]
fn a_followers_power_loss_resets_its_sessions_within_a_second() {
    require_root!();
    let mut cluster = cluster();
    let mut kept = session(&cluster);
    let server = kept.server.clone();
    let asking = std::thread::spawn(move || {
        loop {
            if let Err(error) = kept.ping() {
                return (error, Instant::now());
            }
            std::thread::sleep(PACE);
        }
    });
    let at = cluster.kill_machine(node_of(&server));
    let (error, ended) = asking.join().expect("no panic");
    let took = ended.saturating_duration_since(at);
    println!("the session to {server} ended after {took:?}: {error}");
    assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
    ha_tests::assert_timing!(Latency, took <= RESET_WITHIN, "{took:?}");
    assert_ne!(session(&cluster).server, server);
}

#[test]
fn a_client_keeps_its_server_while_that_agent_is_suspended() {
    require_root!();
    let cluster = cluster();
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
