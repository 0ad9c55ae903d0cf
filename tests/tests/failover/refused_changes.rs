//! A change that a node cannot carry out is refused, and harms nothing if it fails later.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use ha_tests::cluster::{Backend, Cluster, Config, DIRECT, Frontend, Mode, Timing};
use ha_tests::guard::find_program;
use ha_tests::scenario::SOON;
use ha_tests::streams::{Streams, wait_for_servers};
use ha_tests::system::System as _;
use ha_tests::{require_root, servers, wait};

const PORT: u16 = 5022;
const OTHER_PORT: u16 = 9100;
const NODES: [u8; 3] = [1, 2, 3];

/// Rejects the tables of direct mode and the steering rules for the second port, if it is called with
/// an option that the file `rejects` lists.
const NFT: &str = r#"#!/bin/sh
rules=$(cat)
case $rules in *"dport 9100"*goto*|*"dport { 9100"*goto*|*"add chain ip ha_direct"*)
    if grep -qse "$1" "${0%/*}/rejects"; then echo "Operation not supported" >&2; exit 1; fi
esac
echo "$rules" | exec {nft} "$@"
"#;

/// Two proxied frontends, and the configuration in which the second is direct.
fn start() -> (Cluster, Config) {
    let mut plan = Mode::Proxy.plan(PORT);
    plan.config.timing = Timing::Wan;
    plan.ports.push(OTHER_PORT);
    let check = plan.config.backends[0].settings.clone();
    plan.config.frontends.push(Frontend {
        name: "raw".into(),
        listeners: OTHER_PORT.to_string(),
        backend: "raw".into(),
        settings: String::new(),
    });
    plan.config
        .backends
        .push(Backend::on_nodes("raw", &check, &NODES));
    plan.agent_env = vec![("PATH".into(), "{dir}:/usr/sbin:/usr/bin:/sbin:/bin".into())];
    let mut direct = plan.config.clone();
    direct.frontends[1].settings = DIRECT.into();
    let mut cluster = Cluster::machines_only(plan);
    let script = NFT.replace("{nft}", &find_program("nft").unwrap().to_string_lossy());
    for node in NODES {
        let path = cluster.machine(node).dir().join("nft");
        std::fs::write(&path, &script).unwrap();
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();
    (cluster, direct)
}

fn reject(cluster: &Cluster, node: u8, options: &str) {
    std::fs::write(cluster.machine(node).dir().join("rejects"), options).unwrap();
}

#[track_caller]
fn assert_serves(cluster: &Cluster, port: u16) {
    wait_for_servers(
        cluster.topology().client(1),
        cluster.address_on(port),
        &NODES,
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn apply_names_the_node_that_cannot_carry_out_a_change() {
    require_root!("iptables");
    let (cluster, direct) = start();
    let standby = cluster.other_than(cluster.wait_for_agreed_owner(SOON));
    let (file, machine) = (cluster.write_config(&direct), cluster.machine(standby));
    let assert_refused = |reason: &str| {
        for words in [&["diff", &file][..], &["apply", "--yes", &file]] {
            // A node that is too slow for a dry run causes only a warning.
            let output = wait::until("every node to answer", SOON, || match cluster.cli(words) {
                Ok(output) if words[0] == "diff" && output.contains("was not checked") => {
                    Err(output)
                }
                answer => Ok(answer.expect_err(reason)),
            });
            let is_named = output.contains(&format!("node-{standby} cannot carry out"));
            assert!(is_named && output.contains(reason), "{output}");
        }
        assert_eq!(cluster.cli_json(&["status"]).unwrap()["config_version"], 1);
    };
    reject(&cluster, standby, "-c -f");
    assert_refused("Operation not supported");
    reject(&cluster, standby, "");

    machine.sh(&format!(
        "iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL -p tcp --dport {OTHER_PORT} \
         -j DNAT --to-destination 172.17.0.2"
    ));
    assert_refused("published port of a container");
    machine.sh("iptables -t nat -F");

    let narrow = servers::sample(machine, "narrow", &machine.ip().to_string(), &[9101]);
    let mut wider = direct.clone();
    wider.frontends[1].listeners += ", 9101";
    cluster.write_config(&wider);
    assert_refused("a program listens only on");
    drop(narrow);
    cluster.apply(&direct).unwrap();
    assert_serves(&cluster, OTHER_PORT);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn packet_mode_refuses_the_settings_that_need_kernel_mode() {
    require_root!();
    let cluster = Cluster::start(Mode::Packet.plan(PORT));
    for (mode, setting) in [(Mode::Floating, "local_ports"), (Mode::ClientIp, "source")] {
        let output = cluster.apply(&mode.plan(PORT).config).expect_err(setting);
        assert!(
            output.contains(&format!("packet mode does not support `{setting}")),
            "{output}"
        );
    }
    assert_serves(&cluster, PORT);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_late_failure_spares_other_frontends_and_can_be_undone() {
    require_root!();
    let (cluster, direct) = start();
    NODES
        .into_iter()
        .for_each(|node| reject(&cluster, node, "-f"));
    cluster.apply(&direct).unwrap();
    wait_for_rejection(&cluster);
    assert_serves(&cluster, PORT);

    // The nodes fail the check now too, which must not block any further change.
    NODES
        .into_iter()
        .for_each(|node| reject(&cluster, node, "-c -f"));
    let mut wider = direct.clone();
    wider.frontends[1].listeners += ", 9101";
    cluster.apply(&wider).unwrap();
    assert_serves(&cluster, PORT);
    cluster.apply(&cluster.plan.config).unwrap();
    assert_serves(&cluster, OTHER_PORT);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_direct_frontend_survives_the_failed_install_of_another() {
    require_root!();
    let (mut cluster, mut both) = start();
    let mut first = cluster.plan.config.clone();
    for config in [&mut first, &mut both] {
        config.frontends[0].settings = DIRECT.into();
    }
    cluster.apply(&first).unwrap();
    cluster.plan.config = first;
    assert_serves(&cluster, PORT);
    let client = cluster.topology().client(1);
    let streams = Streams::open(
        client,
        cluster.address_on(PORT),
        20,
        Duration::from_millis(50),
    );
    NODES
        .into_iter()
        .for_each(|node| reject(&cluster, node, "-f"));
    cluster.apply(&both).unwrap();
    wait_for_rejection(&cluster);
    assert_serves(&cluster, PORT);

    // The nodes try again every 10 s. One that still fails gets no clients of the new frontend.
    let failing = cluster.other_than(cluster.wait_for_agreed_owner(SOON));
    let others: Vec<u8> = NODES.into_iter().filter(|node| *node != failing).collect();
    others.iter().for_each(|node| reject(&cluster, *node, ""));
    wait_for_servers(client, cluster.address_on(OTHER_PORT), &others);
    assert_serves(&cluster, PORT);
    reject(&cluster, failing, "");
    assert_serves(&cluster, OTHER_PORT);
    streams.settle(SOON).assert_intact("after the change");
}

#[track_caller]
fn wait_for_rejection(cluster: &Cluster) {
    wait::until("status to name the cause", SOON, || {
        let output = cluster.cli_at(1, &["status", "--check"], SOON);
        let is_reported =
            output.code == Some(2) && output.text().contains("Operation not supported");
        is_reported.then_some(()).ok_or(output.text())
    });
}
