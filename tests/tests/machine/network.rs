//! The network settings of `agent.toml`: address conflicts, gateways and interfaces.

use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan, agent_program};
use ha_tests::netns::Machine;
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

const BOUND: Duration = Duration::from_secs(20);

/// A machine outside the cluster repeatedly claims the virtual IP.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn another_machine_that_claims_the_address_is_an_event_and_a_warning() {
    require_root!("arping");
    let cluster = Cluster::start(Plan::beside_others());
    let words = claim(&cluster) + "; sent gratuitous ARP";
    wait::until("the claim to be told", BOUND, || {
        let status = cluster.cli(&["status"])?;
        let events = cluster.cli(&["events", "--grep", "claim"])?;
        if status.contains(&words) && events.matches(&words).count() == 1 {
            return Ok(());
        }
        Err(format!("{status}\n{events}"))
    });
    cluster.wait_for_all_serving();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_yielding_owner_releases_a_conflicting_address_and_logs_it() {
    require_root!("arping");
    let cluster = Cluster::start(where_the_first_says("on_claim = \"yield\""));
    cluster.make_owner(1, BOUND);
    let words = claim(&cluster) + "; released the VIP on this node";
    cluster.wait_for_other_owner(1, BOUND);
    wait_for_event(&cluster, &words);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_without_its_gateway_hands_over_and_logs_why() {
    require_root!();
    let mut cluster = Cluster::machines_only(where_the_first_says("gateway = \"10.77.0.254\""));
    ip(
        cluster.topology().client(1),
        "address add 10.77.0.254/24 dev eth0",
    );
    cluster.init_three();
    cluster.make_owner(1, BOUND);
    ip(
        cluster.topology().client(1),
        "address del 10.77.0.254/24 dev eth0",
    );
    cluster.wait_for_other_owner(1, BOUND);
    wait_for_event(&cluster, "10.77.0.254");
}

/// By its subnet it would go on `eth0`.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_vip_uses_its_configured_interface_and_cleanup_needs_no_file() {
    require_root!();
    let mut cluster = Cluster::machines_only(Plan::beside_others());
    cluster.init(1);
    cluster.wait_for_member(1);
    cluster.stop_agent(1);
    let (machine, file) = (cluster.machine(1), cluster.write_agent(1));
    ip(machine, "link add name second type veth peer name far");
    ip(machine, "link set second up");
    ip(machine, "link set far up");
    let usual = std::fs::read_to_string(&file).expect("agent.toml");
    std::fs::write(&file, usual.replace("\"eth0\"", "{ print = \"second\" }")).expect("written");
    let agent = machine.spawn("second", agent_program(), &["run", "--config", &file]);
    wait::until("the address to be there", BOUND, || {
        let there = ip(machine, "address show dev second");
        let is_there = there.contains(&format!("{}/32", cluster.plan.vip()));
        is_there.then_some(()).ok_or_else(|| agent.tail())
    });

    drop(agent);
    std::fs::remove_file(&file).expect("its file is gone");
    std::fs::remove_dir_all(cluster.data(1)).expect("and its data");
    let tables = || machine.run(&["nft", "list", "tables"], BOUND).text();
    assert_ne!(tables(), "", "who is killed leaves its fence");
    // The agent's watchdog briefly outlives it.
    wait::until("the cleanup", BOUND, || {
        machine.run(&[&agent_program(), "cleanup"], BOUND).ok()
    });
    assert_eq!(tables(), "");
}

fn where_the_first_says(line: &str) -> Plan {
    Plan {
        agent_says: [(1, format!("{line}\n"))].into(),
        ..Plan::beside_others()
    }
}

/// Claims the virtual IP three times from the client, and returns the expected message.
fn claim(cluster: &Cluster) -> String {
    let (client, vip) = (cluster.topology().client(1), cluster.plan.vip().to_string());
    ip(client, &format!("address add {vip}/32 dev eth0"));
    for _ in 0..3 {
        // No reply is needed.
        client.run(&["arping", "-c", "1", "-U", "-I", "eth0", &vip], BOUND);
    }
    ip(client, &format!("address del {vip}/32 dev eth0"));
    let mac = client.mac().map(|b| format!("{b:02x}")).join(":");
    format!("another machine ({mac}) claims print ({vip})")
}

fn wait_for_event(cluster: &Cluster, words: &str) {
    wait::until(&format!("an event with {words:?}"), BOUND, || {
        let events = cluster.cli(&["events"])?;
        events.contains(words).then_some(()).ok_or(events)
    });
}

fn ip(machine: &Machine, words: &str) -> String {
    let words: Vec<&str> = ["ip"].into_iter().chain(words.split(' ')).collect();
    let done = machine.run(&words, BOUND).ok();
    done.unwrap_or_else(|why| panic!("{words:?}: {why}"))
}
