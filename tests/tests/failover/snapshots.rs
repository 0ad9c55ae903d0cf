//! Virtual machines that are reverted to a snapshot or cloned.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Agent, Cluster, Config, Plan, agent_program};
use ha_tests::process::{Process, must};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

const SPARE: u8 = 4;
const WATCH: Duration = Duration::from_secs(3);

/// Two members, of which node 1 is the sole voter.
fn two_nodes() -> Cluster {
    let config = Config::print(&[1, 2]);
    let cluster = Cluster::start(Plan {
        nodes: SPARE,
        first_members: 2,
        config,
        ..Plan::beside_others()
    });
    cluster.make_owner(1, SOON);
    wait::until("node 2 to follow", SOON, || {
        let status = cluster.status_at(2)?;
        status
            .owner
            .map(drop)
            .ok_or_else(|| "it knows no holder".to_owned())
    });
    cluster
}

fn copy(from: &Path, to: &Path) {
    std::fs::remove_dir_all(to).ok();
    must(
        &["cp", "-a", &from.to_string_lossy(), &to.to_string_lossy()],
        "",
    );
}

/// A crash-consistent copy of a running node's data.
fn snapshot(cluster: &Cluster, node: u8) -> PathBuf {
    let path = cluster.machine(node).dir().join("snapshot");
    cluster.freeze(node);
    copy(&cluster.data(node), &path);
    cluster.thaw(node);
    path
}

fn revert(cluster: &mut Cluster, node: u8, snapshot: &Path) {
    cluster.kill_machine(node);
    copy(snapshot, &cluster.data(node));
    cluster.machine(node).power_on();
    cluster.start_server(node);
}

/// Starts an agent on the spare machine with the name of `node` and a copy of `data`.
fn start_copy(cluster: &Cluster, node: u8, data: &Path) -> Process {
    let machine = cluster.machine(SPARE);
    copy(data, &cluster.data(SPARE));
    let agent = Agent {
        name: format!("node-{node}"),
        ..Agent::of(machine, &cluster.plan)
    };
    let path = machine.dir().join("agent.toml");
    std::fs::write(&path, agent.to_toml()).expect("agent.toml");
    let mut command = machine.command(agent_program());
    command.args(["run", "--config"]).arg(path);
    Process::start("the copy", command, &machine.dir().join("agent.log"))
}

/// The switch port keeps its carrier but forwards nothing, as during spanning tree learning.
fn set_forwarding(cluster: &Cluster, node: u8, forwards: bool) {
    let port = cluster.machine(node).port();
    let state: &[&str] = if forwards {
        &["master", "br0"]
    } else {
        &["nomaster"]
    };
    must(
        &[
            &[
                "ip",
                "-n",
                cluster.topology().switch(),
                "link",
                "set",
                &port,
            ],
            state,
        ]
        .concat(),
        "",
    );
}

fn held_by(cluster: &Cluster, nodes: &[u8]) -> Result<(), String> {
    let owners = cluster.topology().who_has(cluster.plan.vip());
    (owners == nodes)
        .then_some(())
        .ok_or(format!("the holders are {owners:?}"))
}

fn assert_never_holds(cluster: &Cluster, node: u8) {
    wait::throughout("the copy to leave the virtual IP alone", WATCH, || {
        let holds = cluster.machine(node).has_address(cluster.plan.vip());
        if holds {
            Err(format!("machine {node} has it"))
        } else {
            Ok(())
        }
    });
}

fn wait_until_served(cluster: &Cluster) {
    wait::until("a client to be served", SOON, || {
        let client = cluster.topology().client(1);
        let session = Session::open(client, cluster.address(), Duration::from_secs(1));
        session.map(drop).map_err(|e| e.to_string())
    });
}

fn wait_for_check(cluster: &Cluster, node: u8, expected: &[&str]) {
    wait::until(
        &format!("status --check to contain {expected:?}"),
        SOON,
        || {
            let text = cluster.cli_at(node, &["status", "--check"], SOON).text();
            expected
                .iter()
                .all(|part| text.contains(part))
                .then_some(())
                .ok_or(text)
        },
    );
}

fn wait_until_fenced(cluster: &Cluster, node: u8) {
    wait_for_check(
        cluster,
        node,
        &["CRITICAL", "fenced", "ha-agent rejoin 10.77.0."],
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_reverted_sole_voter_stays_fenced_until_it_rejoins() {
    require_root!();
    let mut cluster = two_nodes();
    let snapshot = snapshot(&cluster, 1);
    cluster.make_owner(2, SOON);
    revert(&mut cluster, 1, &snapshot);
    set_forwarding(&cluster, 1, false);
    cluster.start_agent(1);
    assert_never_holds(&cluster, 1);
    wait_for_check(&cluster, 1, &["CRITICAL", "receives no network traffic"]);
    set_forwarding(&cluster, 1, true);
    assert_never_holds(&cluster, 1);
    wait_until_fenced(&cluster, 1);
    wait_until_served(&cluster);
    wait_for_check(&cluster, 2, &["node-1 is fenced", "ha-agent rejoin"]);

    cluster.stop_agent(1);
    cluster.topology().cut_from_peers(1);
    cluster.start_agent(1);
    wait_until_fenced(&cluster, 1);
    cluster.topology().heal();
    cluster.stop_agent(1);
    cluster.rejoin(1, 2);
    assert!(
        cluster.kept(1)[0].join("log").exists(),
        "the stale data is kept"
    );
    cluster.wait_for_all_serving();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_old_sole_voter_snapshot_does_not_disturb_three_voters() {
    require_root!();
    let mut cluster = two_nodes();
    let snapshot = snapshot(&cluster, 1);
    cluster.join(3, 1);
    cluster.make_owner(2, SOON);
    revert(&mut cluster, 1, &snapshot);
    cluster.start_agent(1);
    assert_never_holds(&cluster, 1);
    wait_until_fenced(&cluster, 1);
    wait_until_served(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_newest_log_takes_over_when_the_current_sole_voter_is_reverted() {
    require_root!();
    // Node 1 is the sole voter in its snapshot. Node 2 gets the vote after its snapshot.
    for (reverted, other) in [(1, 2), (2, 1)] {
        let mut cluster = two_nodes();
        let snapshot = snapshot(&cluster, reverted);
        cluster.make_owner(reverted, SOON);
        let mut config = cluster.plan.config.clone();
        config.voter_timeout = Some("77s");
        cluster.apply(&config).expect("the change is acknowledged");
        revert(&mut cluster, reverted, &snapshot);
        cluster.start_agent(reverted);
        wait::until("the other node to take over", SOON, || {
            held_by(&cluster, &[other])
        });
        wait_until_fenced(&cluster, reverted);
        let shown = cluster.cli_at(other, &["config", "show"], SOON).text();
        assert!(shown.contains("77s"), "the change is lost: {shown}");
        wait_until_served(&cluster);
    }
}

/// The original is frozen while a twin carries its history on, and then resumes without a start.
fn resume_memory_snapshot(block_peer_port: bool) {
    let cluster = two_nodes();
    cluster.freeze(1);
    set_forwarding(&cluster, 1, false);
    let twin = start_copy(&cluster, 1, &cluster.data(1));
    // A twin that is elected before it has installed its rules hands over by itself.
    wait::until("the twin or its successor to serve", SOON, || {
        held_by(&cluster, &[SPARE]).or_else(|_| held_by(&cluster, &[2]))
    });
    wait::until("the twin to hand over", SOON, || {
        held_by(&cluster, &[2]).or_else(|_| {
            let moved = cluster.cli_at(SPARE, &["move-leader", "node-2"], SOON);
            moved.ok().map(drop)
        })
    });
    drop(twin);
    if block_peer_port {
        let rules = "table inet firewall { chain input { type filter hook input priority 0; \
                     tcp dport 7400 drop; tcp sport 7400 drop; }; }\n";
        must(
            &[
                "ip",
                "netns",
                "exec",
                cluster.machine(1).namespace(),
                "nft",
                "-f",
                "-",
            ],
            rules,
        );
    }
    cluster.thaw(1);
    wait::until("both histories to hold", SOON, || {
        held_by(&cluster, &[1, 2])
    });
    set_forwarding(&cluster, 1, true);
    let met = Instant::now();
    wait::until("the stale node to give up", SOON, || {
        held_by(&cluster, &[2])
    });
    let overlap = met.elapsed();
    println!("one holder {overlap:?} after the histories met");
    assert!(
        overlap < Duration::from_secs(2),
        "two holders for {overlap:?}"
    );
    wait_until_fenced(&cluster, 1);
    wait_until_served(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_resumed_memory_snapshot_is_fenced() {
    require_root!();
    resume_memory_snapshot(false);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_resumed_memory_snapshot_is_fenced_by_arp_alone() {
    require_root!();
    resume_memory_snapshot(true);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_rebooted_last_survivor_serves_and_yields_until_confirmed() {
    require_root!("arping");
    let mut cluster = two_nodes();
    cluster.kill_machine(2);
    cluster.kill_machine(1);
    cluster.machine(1).power_on();
    cluster.start_server(1);
    cluster.start_agent(1);
    wait_until_served(&cluster);

    let (client, vip) = (cluster.topology().client(1), cluster.plan.vip().to_string());
    let address = |verb| {
        client
            .run(
                &["ip", "address", verb, &format!("{vip}/32"), "dev", "eth0"],
                SOON,
            )
            .ok()
    };
    address("add").expect("ip address add");
    wait::until("the survivor to yield", SOON, || {
        client.run(&["arping", "-U", "-c", "1", "-I", "eth0", &vip], SOON);
        held_by(&cluster, &[])
    });
    wait_for_check(&cluster, 1, &["CRITICAL", "another machine answers"]);
    address("del").expect("ip address del");
    wait_until_served(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_clone_is_refused_and_the_original_keeps_its_place() {
    require_root!();
    let cluster = two_nodes();
    for (original, starts_isolated) in [(1, false), (2, false), (1, true), (2, true)] {
        let snapshot = snapshot(&cluster, original);
        let term = cluster.status().expect("status").term;
        set_forwarding(&cluster, SPARE, !starts_isolated);
        let mut clone = start_copy(&cluster, original, &snapshot);
        if starts_isolated {
            assert_never_holds(&cluster, SPARE);
            set_forwarding(&cluster, SPARE, true);
        }
        let ended = wait::until("the clone to end", SOON, || {
            clone.ended().ok_or_else(|| clone.tail())
        });
        assert_eq!(ended.code(), Some(8), "{}", clone.tail());
        assert!(clone.tail().contains("is a clone"), "{}", clone.tail());
        cluster.wait_for_all_serving();
        let members = cluster.cli(&["member", "list"]).expect("member list");
        assert!(
            !members.contains(&cluster.machine(SPARE).ip().to_string()),
            "{members}"
        );
        assert_eq!(cluster.status().expect("status").term, term);
    }
}
