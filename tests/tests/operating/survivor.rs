//! What the administrator and the devices see while a node serves without quorum.

use ha_tests::client::{Outcome, many};
use ha_tests::cluster::{CUT_OFF, Cluster, Config, Plan};
use ha_tests::scenario::SOON;
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System;
use ha_tests::{require_root, wait};
use serde_json::Value;

const WEB: &str = "web = { listen = \"127.0.0.1:8404\", plain = [\"127.0.0.1\"] }\n";
const CHANNEL: &str = "\n[[notify]]\nname = \"hook\"\nwebhook = \"http://10.77.0.201:8080/hook\"\n";

/// The servers are on the nodes 1 and 2, and node 1 owns the VIP.
fn start(nodes: u8) -> (Cluster, Receivers) {
    let cluster = Cluster::start(Plan {
        nodes,
        first_members: nodes,
        config: Config {
            on_quorum_loss: Some("serve"),
            further: CHANNEL.to_owned(),
            ..Config::print(&[1, 2])
        },
        agent_says: (1..=nodes).map(|n| (n, WEB.to_owned())).collect(),
        ..Plan::beside_others()
    });
    let (client, dir) = (cluster.topology().client(1), cluster.topology().dir());
    Receivers::certificates(client, dir);
    let receivers = Receivers::start(client, dir);
    cluster.make_owner(1, SOON);
    (cluster, receivers)
}

fn devices(cluster: &Cluster, count: u32) -> many::Map {
    many::ask(cluster.topology().client(1), count, cluster.address(), SOON)
}

/// Both output streams, whatever the exit code.
fn cli(cluster: &Cluster, node: u8, line: &str) -> String {
    let launcher = cluster.cli_launcher(node);
    let words: Vec<&str> = launcher
        .iter()
        .map(String::as_str)
        .chain(line.split(' '))
        .collect();
    let done = cluster.machine(node).run(&words, SOON);
    done.text() + &done.stderr
}

#[track_caller]
fn wait_for_text(wanted: &str, mut read: impl FnMut() -> String) -> String {
    wait::until(wanted, 2 * SOON, || match read() {
        text if text.contains(wanted) => Ok(text),
        text => Err(text),
    })
}

fn alerts(receivers: &Receivers) -> String {
    Value::from(receivers.received()).to_string()
}

/// The newest takeover by a survivor that `node` lists.
fn takeover_report(cluster: &Cluster, node: u8) -> Value {
    wait::until("the report of the takeover", SOON, || {
        let text = cluster.cli_at(node, &["failovers"], SOON).text();
        let reply: Value = serde_json::from_str(&text).unwrap_or_default();
        let mut reports = reply["failovers"].as_array().into_iter().flatten();
        reports
            .find(|r| r["reason"] == "took over without quorum")
            .cloned()
            .ok_or(text)
    })
}

/// Server 1 must have been stopped after the loss of quorum.
fn assert_reports(cluster: &Cluster, node: u8, survivor: u8) {
    let serving = format!("node-{survivor} is serving without quorum");
    let status = wait_for_text("server-1 is DOWN", || cli(cluster, node, "status --wide"));
    println!("{status}");
    assert!(
        !status.contains("stale") && !status.contains("STOP"),
        "{status}"
    );
    for (line, wanted) in [
        ("status", format!("/24 on node-{survivor}")),
        ("status --check", format!("WARNING: {serving}")),
        (
            "status --output json",
            format!("\"survivor\": \"node-{survivor}\""),
        ),
        ("explain vip", format!("VIP owner  node-{survivor}")),
        ("config show", "on_quorum_loss".to_owned()),
    ] {
        let text = cli(cluster, node, line);
        assert!(text.contains(&wanted), "{line}: {text}");
    }
    let refused = cluster.cli_at(node, &["drain", "node-1"], SOON);
    let explains =
        refused.stderr.contains(&serving) && refused.stderr.contains("version 1, applied");
    assert!(refused.code == Some(CUT_OFF) && explains, "{refused:?}");

    for (path, wanted) in [
        ("", "Serving without quorum"),
        ("metrics", "\nha_agent_serving_without_quorum 1\n"),
        ("stats;csv", ",OPEN,"),
        ("holder", if node == survivor { "=200" } else { "=503" }),
    ] {
        let url = format!("http://127.0.0.1:8404/{path}");
        let page = cluster
            .machine(node)
            .run(&["curl", "-sS", "-w", "=%{http_code}", &url], SOON)
            .text();
        assert!(page.contains(wanted), "/{path}: {page}");
    }
}

/// Only the agents of the `lost` nodes fail, so that their servers remain a choice.
fn lose_quorum_and_regain_it(nodes: u8, lost: &[u8]) {
    let (mut cluster, receivers) = start(nodes);
    // The two servers limit the tolerance to 1.
    wait_for_text("\"deaths\": 1", || cli(&cluster, 1, "status --output json"));
    let status = wait_for_text("1: any one node can fail", || cli(&cluster, 1, "status"));
    assert!(!status.contains("no redundancy"), "{status}");
    let replicated = devices(&cluster, 20);
    assert_eq!(many::count(&replicated).len(), 2);
    // A standby learns of a commit after the client has been served. Each node lists the events that
    // it has applied itself, so a later event shows that it has the sticky sessions.
    let token_events = |node| cli(&cluster, node, "events").matches("token").count();
    let before = token_events(1);
    cluster.token(1, &[]).expect("a token");
    wait::until("every node to apply the log", SOON, || {
        let counts = Vec::from_iter((1..=nodes).map(token_events));
        let has_applied = counts.iter().all(|count| *count > before);
        has_applied.then_some(()).ok_or(format!("{counts:?}"))
    });
    for node in lost {
        cluster.kill_process(*node);
    }
    many::assert_nobody_moved(&replicated, &devices(&cluster, 20));
    let running: Vec<u8> = (1..=nodes).filter(|n| !lost.contains(n)).collect();
    let survivor = cluster
        .owners()
        .into_iter()
        .find(|n| running.contains(n))
        .expect("a survivor");

    let takeover = takeover_report(&cluster, survivor);
    assert_eq!(takeover["to"], format!("node-{survivor}"));
    assert!(takeover["gap_ms"].as_u64() > Some(500), "{takeover}");

    cluster.kill_server(1);
    for node in &running {
        assert_reports(&cluster, *node, survivor);
    }
    wait_for_text("is serving without quorum", || alerts(&receivers));
    wait_for_text("Server terminal-servers/server-1 is DOWN", || {
        cluster.agent_log(survivor)
    });
    // Ten devices move and twenty are new, and only the survivor knows.
    let local = devices(&cluster, 40);
    assert!(
        local
            .values()
            .all(|o| *o == Outcome::Answered("server-2".into())),
        "{local:?}"
    );
    let whereis = format!("whereis {}", many::address(39));
    assert!(cli(&cluster, running[0], &whereis).contains("server-2"));
    cluster.start_server(1);
    cluster.wait_for_server("server-1", "UP");

    for node in lost {
        cluster.start_agent(*node);
    }
    wait_for_text(&format!("node-{survivor} has quorum again"), || {
        many::assert_nobody_moved(&local, &devices(&cluster, 40));
        alerts(&receivers)
    });
    let episode = format!("node-{survivor} served without quorum for");
    let events = wait_for_text(&episode, || cli(&cluster, 1, "events"));
    println!("{events}{}", cli(&cluster, 1, "failovers"));
    assert_eq!(events.matches(&episode).count(), 1, "{events}");
    assert_eq!(takeover_report(&cluster, 1)["lines"], takeover["lines"]);

    // Only the Raft log outlasts a restart of all agents.
    for node in 1..=nodes {
        cluster.kill_process(node);
    }
    (1..=nodes).for_each(|node| cluster.start_agent(node));
    cluster.wait_for_all_serving();
    many::assert_nobody_moved(&local, &devices(&cluster, 40));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_survivor_reports_refuses_changes_and_stores_its_sticky_sessions_later() {
    require_root!("curl", "openssl", "rsyslogd");
    lose_quorum_and_regain_it(2, &[1]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn larger_clusters_report_their_survivor_on_every_node() {
    require_root!("curl", "openssl", "rsyslogd");
    lose_quorum_and_regain_it(3, &[1, 2]);
    lose_quorum_and_regain_it(4, &[1, 2]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn what_a_survivor_excludes_is_refused_until_every_member_has_stop() {
    require_root!();
    let mut config = Config::simple(5022, &[1, 2]);
    let mut exclusive = config.clone();
    exclusive.backends[0].settings = config.backends[0]
        .settings
        .replace("roundrobin", "active-passive");
    let mut cluster = Cluster::start(Plan {
        nodes: 2,
        first_members: 2,
        config: exclusive.clone(),
        ..Plan::beside_others()
    });
    config.on_quorum_loss = Some("serve");
    cluster.apply(&config).expect("serve");
    cluster.stop_agent(2);
    config.on_quorum_loss = Some("stop");
    cluster.apply(&config).expect("stop");
    wait_for_text("it waits for node-2", || cli(&cluster, 1, "status"));

    let apply = format!("apply --yes {}", cluster.write_config(&exclusive));
    for line in [&apply, "rollback 1 --yes"] {
        let text = cli(&cluster, 1, line);
        assert!(
            text.contains("while a node may still serve"),
            "{line}: {text}"
        );
    }
    cluster.start_agent(2);
    wait::until("the change", SOON, || cluster.apply(&exclusive));
}
