//! What `ha-agent preflight` finds on a node, and when the node's rules are removed.

use std::net::TcpListener;

use ha_tests::cluster::{Agent, Cluster, agent_program};
use ha_tests::netns::{Family, Machine, Topology};
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, sys, wait};
use serde_json::Value;

use super::{all_but, plan, start};

fn has_rules(machine: &Machine) -> bool {
    machine.sh("nft list chains").contains("ha_direct")
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn rules_survive_a_stop_but_not_cleanup_mode_change_or_removal() {
    require_root!();
    let mut cluster = start(plan(Family::Four));
    let owner = cluster.wait_for_agreed_owner(SOON);
    let node = all_but(owner)[0];
    let cleanup = |cluster: &Cluster, flag: &str| {
        cluster
            .machine(node)
            .sh(&format!("{} cleanup {flag}", agent_program()))
    };
    let wait_for_rules = |cluster: &Cluster, wanted: bool| {
        wait::until("the rules to change", SOON, || {
            let found = has_rules(cluster.machine(node));
            (found == wanted)
                .then_some(())
                .ok_or(format!("rules: {found}"))
        });
    };
    cluster.stop_agent(node);
    cleanup(&cluster, "--for-restart");
    assert!(has_rules(cluster.machine(node)));
    assert!(cleanup(&cluster, "").contains("the rules of direct mode"));
    assert!(!has_rules(cluster.machine(node)));

    cluster.start_agent(node);
    wait_for_rules(&cluster, true);
    cluster.stop_agent(node);
    let kernel = std::mem::replace(&mut cluster.plan.vip, "none");
    cluster.start_agent(node);
    wait_for_rules(&cluster, false);
    cluster.wait_for_member(node);
    cluster.stop_agent(node);
    cluster.plan.vip = kernel;

    cluster.start_agent(node);
    wait_for_rules(&cluster, true);
    let remove = ["member", "remove", &format!("node-{node}"), "--yes"];
    wait::until("the removal", SOON, || {
        cluster.cli_at(owner, &remove, SOON).ok()
    });
    wait_for_rules(&cluster, false);
    wait::until("the agent to name the reason", SOON, || {
        let log = cluster.agent_log(node);
        log.contains("reports that this node was removed")
            .then_some(())
            .ok_or(log)
    });
    let left = cluster.machine(node).sh("ip rule; ip address");
    assert!(!left.contains(&cluster.plan.vip().to_string()), "{left}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn preflight_finds_a_narrow_listener_and_an_unprepared_server() {
    require_root!();
    let (plan, topology) = (plan(Family::Four), Topology::new(1, 1, Turn::BesideOthers));
    let (node, server, vip) = (topology.node(1), topology.client(1), plan.vip());
    let cluster = format!(
        "[[virtual_ip]]\nname = 'v'\naddress = '{vip}/24'\n\
         [[frontend]]\nname = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\nforward = 'direct'\n\
         [[backend]]\nname = 'b'\n\
         [[backend.server]]\nname = 'local'\nnode = 'node-1'\n\
         [[backend.server]]\nname = 'other'\naddress = '{}'\n",
        server.ip()
    );
    let files = ["agent.toml", "cluster.toml"].map(|name| node.dir().join(name));
    std::fs::write(&files[0], Agent::of(node, &plan).to_toml()).unwrap();
    std::fs::write(&files[1], cluster).unwrap();
    let [agent, cluster] = files.map(|file| file.display().to_string());
    let preflight = || -> [String; 5] {
        let program = agent_program();
        let words = [
            &program,
            "preflight",
            "--config",
            &agent,
            "--cluster",
            &cluster,
        ];
        let done = node.run(&[&words[..], &["--output", "json"]].concat(), SOON);
        let all: Value =
            serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
        ["direct", "offloads", "segment", "receivers", "services"].map(|check| {
            let mut findings = all["findings"].as_array().into_iter().flatten();
            let found = findings
                .find(|f| f["check"] == check)
                .unwrap_or_else(|| panic!("{all}"));
            ["verdict", "found", "remedy"]
                .map(|key| found[key].as_str().unwrap())
                .join(": ")
        })
    };
    let listen = |on: String| {
        let bind = || TcpListener::bind((on, 515)).unwrap();
        sys::in_netns(node.namespace(), bind).unwrap()
    };

    let narrow = listen(node.ip().to_string());
    let [.., receivers, services] = preflight();
    assert!(
        receivers.starts_with("warning: direct mode cannot use these servers: b/other")
            && receivers.contains("weak host"),
        "{receivers}"
    );
    assert!(
        services.starts_with(&format!(
            "warning: a program listens only on {}:515",
            node.ip()
        )),
        "{services}"
    );

    drop(narrow);
    let _wide = listen("0.0.0.0".to_owned());
    server.sysctl("net/ipv4/conf/all/arp_ignore", "1");
    server.sh(&format!("ip address add {vip}/32 dev lo"));
    let found = preflight();
    assert!(found.iter().all(|f| f.starts_with("ok: ")), "{found:#?}");
    assert!(!has_rules(node));
}
