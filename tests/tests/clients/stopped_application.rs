//! A sticky device connects to a port without a listener, while its server counts as up.

use std::time::Duration;

use ha_tests::application::{served_by, set_silent};
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;

const PORT: u16 = 5022;
/// A port of the frontend on which no server listens.
const UNUSED: u16 = 5012;

/// Returns the cluster and the device's server. No check or timeout can help the device in time.
fn start(settings: &str) -> (Cluster, u8) {
    let mut plan = Plan::beside_others();
    plan.ports = vec![PORT];
    plan.config.backends[0].settings = format!(
        "persistence = {{}}\nconnect_timeout = \"2m\"\ncheck = {{ tcp = {PORT}, inter = \"1s\", fall = 100 }}\n{settings}\n"
    );
    let cluster = Cluster::start(plan);
    let home = served_by(&cluster, SOON).expect("a server");
    (cluster, home)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_device_is_rebound_when_its_application_restarts() {
    require_root!();
    let (mut cluster, mut home) = start("");
    for is_on_owner in [true, false] {
        for is_silent in [true, false] {
            let owner = match is_on_owner {
                true => home,
                false => cluster.other_than(home),
            };
            cluster.make_owner(owner, SOON);
            set_silent(cluster.machine(home), PORT, is_silent);
            cluster.kill_server(home);
            let other = served_by(&cluster, SOON).expect("another server");
            assert_eq!(served_by(&cluster, SOON), Ok(other));
            cluster.start_server(home);
            assert_eq!(served_by(&cluster, SOON), Ok(other));
            home = other;
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_port_that_is_unused_or_behind_nat_moves_no_device() {
    require_root!();
    let (cluster, home) = start("");
    cluster.make_owner(cluster.other_than(home), SOON);
    let open = || {
        Session::open(
            cluster.topology().client(1),
            cluster.address_on(UNUSED),
            SOON,
        )
    };
    assert!(open().is_err());
    cluster.wait_for_refusal(UNUSED);
    assert_eq!(served_by(&cluster, SOON), Ok(home));

    // Like Docker's rules, these also forward the machine's own connects, which open the port.
    let forward = |node| {
        let machine = cluster.machine(node);
        let own = machine.ip4();
        for hook in ["prerouting", "output"] {
            machine.sh(&format!("nft 'add table ip app; add chain ip app {hook} {{ type nat hook {hook} priority -100; }}; add rule ip app {hook} ip daddr {own} tcp dport {UNUSED} dnat to {own}:{PORT}'"));
        }
    };
    forward(home);
    cluster.wait_for_open_port(UNUSED);
    (1..=3).filter(|node| *node != home).for_each(forward);
    // The first SYN is lost, so the connect is slow.
    let machine = cluster.machine(home);
    machine.sh(&format!("nft 'add chain ip app loss {{ type filter hook prerouting priority -300; }}; add rule ip app loss tcp dport {UNUSED} drop'"));
    std::thread::scope(|scope| {
        let session = scope.spawn(open);
        std::thread::sleep(Duration::from_millis(700));
        machine.sh("nft flush chain ip app loss");
        let session = session.join().expect("no panic").expect("a session");
        assert_eq!(session.server, format!("server-{home}"));
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_restart_while_the_agent_is_stopped_starts_a_warm_up() {
    require_root!();
    let (mut cluster, home) = start("default_server = { warmup = \"30s\" }");
    // The agent saves the listeners at its second poll.
    std::thread::sleep(Duration::from_secs(1));
    cluster.stop_agent(home);
    cluster.kill_server(home);
    cluster.start_server(home);
    cluster.start_agent(home);
    cluster.wait_for_server(&format!("server-{home}"), "DOWN (warmup)");
    assert_ne!(served_by(&cluster, SOON).expect("a warm server"), home);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_quick_restart_starts_a_warm_up_in_which_the_last_servers_serve() {
    require_root!();
    let (mut cluster, home) = start("default_server = { warmup = \"30s\" }");
    let restart = |cluster: &mut Cluster, node| {
        cluster.kill_server(node);
        std::thread::sleep(Duration::from_millis(1500));
        cluster.start_server(node);
    };
    restart(&mut cluster, home);
    cluster.wait_for_server(&format!("server-{home}"), "DOWN (warmup)");
    let other = served_by(&cluster, SOON).expect("a warm server");
    assert_ne!(other, home);

    for node in (1..=3).filter(|node| *node != home) {
        restart(&mut cluster, node);
    }
    cluster.wait_for_server(&format!("server-{other}"), "UP (warmup)");
    // The port reopens a moment after the status has changed.
    assert_eq!(
        ha_tests::wait::until("service", SOON, || served_by(&cluster, SOON)),
        other
    );
    let check = cluster.cli_at(home, &["status", "--check"], SOON);
    assert_eq!(check.code, Some(1), "{}", check.text());
}
