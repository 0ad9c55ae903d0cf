//! What an administrator sees of a cluster in native mode. The checks share one cluster, because
//! wine starts slowly. `HA_FULL=1` adds a change to packet mode and back.

use ha_tests::cluster::{AGENT_PORT, Cluster, Config, Mode};
use ha_tests::drill::{self, Drill};
use ha_tests::system::System as _;
use ha_tests::wine::{AGENT, BOUND, CLI, Windows};
use ha_tests::{sys, wait};
use serde_json::Value;
use std::time::Duration;

use crate::{eventually, has, is_ready};

const NODES: [u8; 3] = [1, 2, 3];
const PORT: u16 = 9100;
const AGENT_FILE: &str = r"C:\ProgramData\ha-agent\agent.toml";
const FILE: &str = r"C:\new.toml";
const SCRIPT: &str = r"C:\ProgramData\ha-agent\note.cmd";
const EVENTS: &str = r"C:\events.txt";
const NO_FRONTENDS: &str = "native mode cannot serve frontend";
const NO_BEACONS: &str = "native mode cannot exchange the beacons";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn refusals_alerts_actions_the_web_ui_and_the_drill_work() {
    if !ha_tests::guard::ready(&["curl", "nft"]) || !is_ready() {
        return;
    }
    let is_full = std::env::var_os("HA_FULL").is_some();
    let cluster = &mut Cluster::start_native(drill::supervised(Mode::native_plan(PORT)));
    unsupported_settings_are_refused(cluster);
    add_actions_and_web_ui(cluster);
    wait_for_web_ui(cluster);
    a_drill_passes(cluster, &["--node", "node-2", "--step", "suspend"]);
    eventually("node-2 to gain and lose the VIP", || {
        let events = windows(cluster, 2).read(EVENTS);
        has(events.split_whitespace().collect(), "vip-gainvip-loss")
    });

    cluster.make_owner(3, BOUND);
    wait_for_web_ui(cluster);
    recorded_alert(cluster).expect_err("no takeover has raised an alert");
    a_lost_address_is_recorded_and_the_web_ui_binds_again(cluster);
    a_blocked_port_raises_an_alert(cluster);
    if is_full {
        an_unused_port_is_not_blamed_on_the_firewall(cluster);
        the_mode_changes_in_the_documented_order(cluster);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_whole_drill_passes_unless_both_fences_are_late() {
    if !is_ready() {
        return;
    }
    let cluster = &mut Cluster::start_native(drill::supervised(Mode::native_plan(PORT)));
    a_drill_passes(cluster, &[]);
    cluster.make_owner(3, BOUND);
    a_drill_fails_if_both_fences_are_late(cluster);
}

fn windows(cluster: &Cluster, node: u8) -> &Windows {
    cluster.windows(node).expect("a Windows node")
}

fn apply(cluster: &Cluster, text: &str) -> Result<String, String> {
    windows(cluster, 1).write(FILE, text);
    windows(cluster, 1).cli(&["apply", "--yes", FILE])
}

fn status(cluster: &Cluster) -> String {
    windows(cluster, 1).run(&[CLI, "status", "--check"]).text()
}

fn with_frontend(cluster: &Cluster) -> String {
    let Config {
        timing,
        failover_timeout,
        ..
    } = cluster.plan.config;
    Config {
        timing,
        failover_timeout,
        ..Config::simple(PORT, &NODES)
    }
    .to_toml()
}

fn with_survivors(text: &str) -> String {
    text.replace("[cluster]", "[cluster]\non_quorum_loss = \"serve\"")
}

fn restart_with(cluster: &Cluster, node: u8, edit: impl Fn(String) -> String) {
    let windows = windows(cluster, node);
    windows.write(AGENT_FILE, edit(windows.read(AGENT_FILE)));
    windows.stop_agent();
    windows.start_agent();
}

fn unsupported_settings_are_refused(cluster: &Cluster) {
    let text = cluster.plan.config.to_toml();
    let ipv6 = "[[virtual_ip]]\nname = \"six\"\naddress = \"fd00:77::100/64\"";
    let version = || {
        cluster.cli_json(&["status"]).unwrap()["config_version"]
            .as_u64()
            .unwrap()
    };
    let before = version();
    for (changed, reason) in [
        (with_frontend(cluster), NO_FRONTENDS),
        (with_survivors(&text), NO_BEACONS),
        (format!("{text}\n{ipv6}"), "only IPv4"),
        (text.replace("\"4s\"", "\"3s\""), "set failover_timeout"),
    ] {
        eventually(reason, || {
            has(apply(cluster, &changed).expect_err(reason), reason)
        });
        let checked =
            windows(cluster, 1).run(&[AGENT, "check", "--config", AGENT_FILE, "--cluster", FILE]);
        has(checked.ok().expect_err(reason), reason).unwrap();
    }
    assert_eq!(version(), before);
    a_native_node_is_not_created(cluster, &["init", "--cluster", FILE]);
}

/// Only node-2 defines the action, which saves two restarts.
fn add_actions_and_web_ui(cluster: &Cluster) {
    let second = windows(cluster, 2);
    second.write(EVENTS, "");
    second.write(SCRIPT, format!("@echo %HA_EVENT% >>{EVENTS}\r\n"));
    restart_with(cluster, 2, |text| {
        format!("{text}\n[[action]]\nname = \"note\"\ncommand = ['{SCRIPT}']\n")
    });
    let actions = "on_gain = \"note\"\non_loss = \"note\"\nlocal_ports";
    let text = cluster
        .plan
        .config
        .to_toml()
        .replace("local_ports", actions);
    eventually("the actions", || apply(cluster, &text));
    let client = cluster.topology().client(1).ip4().to_string();
    windows(cluster, 1).must(&[CLI, "ui", "enable", "--allow", &client]);
}

fn a_lost_address_is_recorded_and_the_web_ui_binds_again(cluster: &Cluster) {
    // Linux keeps the old listener working, so only the inode reveals a new one.
    let inode = || {
        let list = format!("ss -Hlnte src {}:8404", cluster.plan.vip());
        let listed = cluster.machine(3).sh(&list);
        let found = listed
            .split_whitespace()
            .find(|word| word.starts_with("ino:"));
        found.map(str::to_owned)
    };
    let old = inode().expect("a listener");
    windows(cluster, 3).ip_helper().reset_adapter();
    eventually("a new listener", || {
        inode().filter(|new| *new != old).ok_or("none".to_owned())
    });
    eventually("the event", || {
        has(cluster.cli(&["events"])?, "node-3 lost the virtual IP")
    });
    wait_for_web_ui(cluster);
}

fn wait_for_web_ui(cluster: &Cluster) {
    let url = format!("https://{}:8404/sign-in", cluster.plan.vip());
    let client = cluster.topology().client(1);
    eventually("the web UI at the VIP", || {
        has(
            client.run(&["curl", "-sSkL", "-m3", &url], BOUND).ok()?,
            "<html",
        )
    });
}

fn a_drill_passes(cluster: &mut Cluster, options: &[&str]) {
    const REFUSED: Option<i32> = Some(4);
    // A node that has just restarted does not vote yet.
    let (code, printed) = eventually("the drill to start", || {
        match Drill::start(cluster, 1, "json", options).finish(cluster) {
            (REFUSED, printed) => Err(printed),
            ended => Ok(ended),
        }
    });
    assert_eq!(code, Some(0), "{printed}");
    let report: Value = serde_json::from_str(&printed).expect("a JSON report");
    for step in report["steps"].as_array().expect("steps") {
        // A restarted agent may win the VIP back.
        assert!(
            step["result"] == "passed" || step["step"] == "kill",
            "{step}"
        );
        assert_eq!(step["ports_summary"], "1/1", "{step}");
        assert_eq!(step["double_answers"], Value::Array(vec![]), "{step}");
        has(step["notes"].to_string(), "gratuitous ARP was not observed").unwrap();
    }
}

/// nftables stands in for Windows Firewall. The VIP stays on node-3, because it has `on_gain`.
fn a_blocked_port_raises_an_alert(cluster: &Cluster) {
    let (owner, vip) = (cluster.machine(3), cluster.plan.vip());
    let wall = |verdict: &str| {
        owner.sh(&format!(
            "nft 'add table ip wall; flush table ip wall
        add chain ip wall input {{ type filter hook input priority 0; }}
        add rule ip wall input ip daddr {vip} tcp dport {PORT} {verdict}'"
        ))
    };
    // A port that no standby has seen open only warns.
    wall("tcp flags syn counter");
    eventually("a probe", || match owner.sh("nft list table ip wall") {
        rules if rules.contains("packets 0 ") => Err(rules),
        _ => Ok(()),
    });
    wall("drop");
    eventually("the alert", || {
        let output = status(cluster);
        has(output.clone(), "CRITICAL").and(has(
            output,
            "Windows Firewall on node-3 allows TCP port 9100",
        ))
    });
    eventually("the event", || recorded_alert(cluster));
    owner.sh("nft delete table ip wall");
    wait_for_service(cluster);
}

fn recorded_alert(cluster: &Cluster) -> Result<(), String> {
    let events = windows(cluster, 1).must(&[CLI, "events", "--grep", "cannot reach the VIP"]);
    has(events, &format!(":{PORT}"))
}

fn a_drill_fails_if_both_fences_are_late(cluster: &mut Cluster) {
    let watchdog = cluster.watchdog(3).expect("a watchdog");
    windows(cluster, 3)
        .ip_helper()
        .configure(|s| s.expiry_delay = Duration::MAX);
    let drill = Drill::start(
        cluster,
        1,
        "json",
        &["--node", "node-3", "--step", "suspend"],
    );
    wait::until("the suspension", BOUND, || {
        has(
            windows(cluster, 3)
                .read(r"C:\ProgramData\ha-agent\logs\ha-agent.log")
                .rsplit("acquired the virtual IP")
                .next()
                .unwrap_or_default()
                .to_owned(),
            "suspending this agent",
        )
    });
    sys::signal(watchdog, libc::SIGSTOP).unwrap();
    let (code, report) = drill.finish(cluster);
    // The agent may have replaced it.
    sys::signal(watchdog, libc::SIGCONT).ok();
    assert_eq!(code, Some(1), "{report}");
    has(report, "double answer:").unwrap();
    wait_for_service(cluster);
}

fn an_unused_port_is_not_blamed_on_the_firewall(cluster: &Cluster) {
    let text = cluster.plan.config.to_toml();
    apply(
        cluster,
        &text.replace("local_ports = [", "local_ports = [515, "),
    )
    .unwrap();
    eventually("the warning", || {
        has(status(cluster), "listens on port 515")
    });
    apply(cluster, &text).unwrap();
}

fn wait_for_service(cluster: &Cluster) {
    eventually("the outage to end", || {
        let output = windows(cluster, 1).run(&[CLI, "status", "--check"]);
        matches!(output.code, Some(0 | 1))
            .then_some(())
            .ok_or(output.text())?;
        crate::native::connect(cluster).map(drop)
    });
}

fn the_mode_changes_in_the_documented_order(cluster: &Cluster) {
    let change_nodes = |from: &str, to: &str, reason: &str| {
        let (owner, mut nodes) = (cluster.wait_for_owner(BOUND), NODES);
        nodes.sort_by_key(|node| *node == owner);
        for node in nodes {
            restart_with(cluster, node, |text| text.replace(from, to));
            eventually(reason, || {
                has(
                    windows(cluster, node)
                        .run(&[CLI, "status", "--wide"])
                        .text(),
                    &format!("node-{node} cannot own the VIP: {reason}"),
                )
            });
        }
    };
    let (floating, balancing) = (cluster.plan.config.to_toml(), with_frontend(cluster));
    // Survivors need a host outside the cluster.
    let gateway = format!("gateway = '{}'\n", cluster.topology().client(1).ip4());
    for windows in NODES.map(|node| windows(cluster, node)) {
        windows.install_npcap();
        windows.write(AGENT_FILE, gateway.clone() + &windows.read(AGENT_FILE));
    }
    change_nodes("\"native\"", "\"packet\"", "virtual IP");
    eventually("the frontend", || apply(cluster, &balancing));
    wait_for_service(cluster);
    has(
        apply(cluster, &floating).unwrap_err(),
        "local ports on Windows",
    )
    .unwrap();
    let member = format!("{}:{AGENT_PORT}", cluster.machine(1).ip());
    let token = cluster.token(1, &[]).unwrap();
    a_native_node_is_not_created(cluster, &["join", &member, "--token", &token]);

    eventually("survivors", || apply(cluster, &with_survivors(&balancing)));
    change_nodes("\"packet\"", "\"native\"", NO_BEACONS);
    eventually("the outage", || has(status(cluster), "CRITICAL"));
    assert!(cluster.owners().is_empty());
    eventually("the end of survivors", || apply(cluster, &balancing));
    eventually("the next reason", || has(status(cluster), NO_FRONTENDS));
    let last_resort = cluster.machine(cluster.wait_for_owner(BOUND));
    assert_eq!(
        last_resort
            .sh(&format!("ss -Hltn src {}", cluster.address()))
            .trim(),
        ""
    );
    eventually("the local ports", || apply(cluster, &floating));
    wait_for_service(cluster);
}

fn a_native_node_is_not_created(cluster: &Cluster, command: &[&str]) {
    const OTHER: &str = r"C:\ProgramData\ha-agent\other.toml";
    let (windows, own) = (windows(cluster, 3), cluster.machine(3).ip());
    windows.write(
        OTHER,
        format!("name = 'other'\nlisten = '{own}:7500'\ndata_dir = 'C:\\other'\nvip = 'native'\n"),
    );
    windows.write(FILE, with_frontend(cluster));
    let output = windows.run(&[&[AGENT], command, &["--config", OTHER]].concat());
    has(output.ok().expect_err("a refusal"), NO_FRONTENDS).unwrap();
    assert!(!windows.path(r"C:\other\identity.json").exists());
}
