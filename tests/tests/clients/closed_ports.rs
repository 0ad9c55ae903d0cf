//! The VIP refuses a port that no server has open, and alerts only if that port has ever worked.

use std::thread::sleep;
use std::time::Duration;

use ha_tests::carry_over::{BOUND, PORT, plan};
use ha_tests::client::Session;
use ha_tests::cluster::Cluster;
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, servers, wait};

const NODES: [u8; 3] = [1, 2, 3];
const USED: u16 = 9100;
const UNUSED: u16 = 9101;
/// A listener counts after 5 s. No command shows when the cluster has stored that.
const STORED_WITHIN: Duration = Duration::from_secs(7);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_a_port_that_has_worked_alerts_after_a_restart() {
    require_root!();
    let mut plan = plan("kernel", &NODES);
    plan.config.frontends[0].listeners = format!("{PORT}, \"{USED}-{UNUSED}\"");
    let cluster = Cluster::machines_only(plan);
    let printers = start_printers(&cluster);
    let mut cluster = cluster.with_members();
    cluster.wait_for_all_serving();
    assert_serves(&cluster, USED);
    cluster.wait_for_refusal(UNUSED);
    sleep(STORED_WITHIN);

    // No agent sees the listeners close.
    for node in NODES {
        cluster.kill_process(node);
    }
    drop(printers);
    for node in NODES {
        cluster.start_agent(node);
    }
    cluster.wait_for_all_serving();
    cluster.wait_for_refusal(USED);
    cluster.wait_for_refusal(UNUSED);
    cluster.wait_for_conditions("port-down", &[&format!("front:{USED} crit")], BOUND);
    assert_serves(&cluster, PORT);
    let has_event = |port| {
        let events = cluster.cli(&["events"]).expect("the events");
        events.contains(&format!("port {port} no longer accepts"))
    };
    wait::until("the alert", SOON, || {
        has_event(USED).then_some(()).ok_or("no event".to_owned())
    });

    // The alert must end although no client has tried the port.
    let _printers = start_printers(&cluster);
    cluster.wait_for_conditions("port-down", &[], BOUND);
    assert_serves(&cluster, USED);
    cluster.wait_for_refusal(UNUSED);
    assert!(!has_event(UNUSED));
}

fn start_printers(cluster: &Cluster) -> [Process; 3] {
    NODES.map(|node| servers::sample(cluster.machine(node), "printer", "0.0.0.0", &[USED]))
}

#[track_caller]
fn assert_serves(cluster: &Cluster, port: u16) {
    cluster.wait_for_open_port(port);
    let session = Session::open(cluster.topology().client(1), cluster.address_on(port), SOON);
    session.expect("a session").ping().expect("an echo");
}
