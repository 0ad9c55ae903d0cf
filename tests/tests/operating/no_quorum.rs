//! The output of `ha-cli` when a node has no quorum or a frontend has no server.

use std::time::Duration;

use ha_tests::cluster::{CUT_OFF, Cluster, Config, Plan};
use ha_tests::process::Finished;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

const WORDS: &str = "or repair the network; if they are permanently lost, see `ha-cli recover";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_isolated_node_reports_quorum_loss_in_every_reply() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let lonely = cluster.other_than(owner);
    cluster.topology().cut_from_peers(lonely);
    says_so(&cluster, lonely, &format!("node-{lonely} cannot reach"));
    let status = cluster.status_at(lonely).expect("its own status");
    let silent = status.nodes.iter().filter(|n| n.state == "unreachable");
    assert_eq!(silent.count(), 2, "{:?}", status.nodes);
    // The majority keeps working.
    let other = (1..=3).find(|n| ![lonely, owner].contains(n));
    for node in [owner, other.expect("a third")] {
        let output = cluster.cli_at(node, &["status"], SOON);
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }
    // The former leader also reports the loss of quorum.
    cluster.topology().cut_from_peers(owner);
    says_so(&cluster, owner, "");
    cluster.topology().heal();
    wait::until("the cut to be forgotten", SOON, || {
        let output = cluster.cli_at(lonely, &["status"], SOON);
        match output.code {
            Some(0) => Ok(()),
            _ => Err(output.text()),
        }
    });
}

/// The tests of `ha-api` cover the same case without the web UI.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn both_survivors_name_the_only_voter_although_one_has_an_old_membership() {
    require_root!("curl");
    let web = "web = { listen = \"127.0.0.1:8404\", plain = [\"127.0.0.1\"] }\n";
    let mut cluster = Cluster::start(Plan {
        config: Config {
            voter_timeout: Some("10s"),
            ..Config::print(&[1, 2, 3])
        },
        agent_says: (1..=3).map(|n| (n, web.to_owned())).collect(),
        ..Plan::beside_others()
    });
    cluster.make_owner(1, SOON);
    cluster.stop_agent(2);
    wait::until("node-1 to be the only voter", 3 * SOON, || {
        let events = cluster.cli_at(3, &["events"], SOON).text();
        let shrunk = events.contains("node-1 is now the only voter");
        shrunk.then_some(()).ok_or(events)
    });
    cluster.kill_machine(1);
    cluster.start_agent(2);
    for node in [2, 3] {
        // The first message about the loss must already be the right one.
        let text = wait::until("the loss of quorum", SOON, || {
            let text = cluster.cli_at(node, &["status", "--check"], SOON).text();
            match text.contains("no quorum for") {
                true => Ok(text),
                false => Err(text),
            }
        });
        println!("{text}");
        assert!(
            text.contains("node-1, the only voter. Start node-1 or")
                && text.contains("ha-cli recover"),
            "{text}"
        );
        assert_eq!(text.contains("on node-3, which"), node == 2, "{text}");
        let get = |path: &str| {
            let url = format!("http://127.0.0.1:8404{path}");
            let reply = cluster.machine(node).run(&["curl", "-sSf", &url], SOON);
            reply.ok().expect("a reply")
        };
        let metrics = get("/metrics");
        for line in [
            "ha_agent_health_state 2",
            "ha_agent_vip_owner{vip=\"print\",node=\"node-1\"} 0",
            "ha_agent_node_reachable{node=\"node-1\"} 0",
        ] {
            assert!(metrics.lines().any(|l| l == line), "{line}: {metrics}");
        }
        let page = get("/");
        assert!(page.contains("data-health=\"critical\""), "{page}");
        assert!(page.contains("Start node-1 or"), "{page}");
    }
    cluster.restore(1);
    cluster.wait_for_owner(SOON);
}

fn says_so(cluster: &Cluster, node: u8, what: &str) {
    let ask = |words: &[&str]| cluster.cli_at(node, words, SOON);
    wait::until("it to notice", SOON, || {
        let output = ask(&["status"]);
        let text = output.text();
        let is_certain = output.code == Some(CUT_OFF) && text.contains(WORDS);
        (is_certain && text.contains(what))
            .then_some(())
            .ok_or(text)
    });
    // For ten failover timeouts, a change waits for a new leader instead.
    wait::until("the loss to refuse a change", 3 * SOON, || {
        let output = ask(&["drain", "node-1"]);
        let is_cut_off = output.code == Some(CUT_OFF);
        is_cut_off.then_some(()).ok_or(output.stderr)
    });
    let output = ask(&["status"]);
    let status: serde_json::Value = serde_json::from_str(&output.text()).expect("JSON");
    let why = status["cut_off"].as_str().expect("words");
    assert!(why.contains(WORDS), "{why}");
    assert!(status["cut_off_since_ms"].as_u64().is_some_and(|at| at > 0));
    for words in [
        &["drain", "node-1"][..],
        &["ready", "node-1"],
        &["move-leader"],
        &["sessions"],
        &["token", "create", "--timeout", "1s"],
        &["config", "show"],
        &["config", "show", "99"],
    ] {
        let output: Finished = cluster.cli_at(node, words, Duration::from_secs(40));
        assert_eq!(output.code, Some(CUT_OFF), "{words:?}: {}", output.stderr);
        assert!(
            output.stderr.contains("no quorum for") && output.stderr.contains(WORDS),
            "{words:?}: {}",
            output.stderr
        );
        assert!(
            !output.stderr.contains("leader is changing")
                && !output.stderr.contains("ha-agent is running"),
            "{words:?}: {}",
            output.stderr
        );
    }
    let output = ask(&["explain", "vip"]);
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    assert!(output.text().contains(WORDS), "{}", output.text());
    // Its events are marked as possibly stale.
    let output = ask(&["events"]);
    assert_eq!(output.code, Some(CUT_OFF), "{}", output.text());
    let first = output.text().lines().next().unwrap_or_default().to_owned();
    let first: serde_json::Value = serde_json::from_str(&first).expect("JSON");
    let why = first["may_be_old"]["why"].as_str().expect("words");
    assert!(why.contains(WORDS), "{why}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_frontend_without_a_server_is_not_open() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let node = cluster.wait_for_agreed_owner(SOON);
    let check = |cluster: &Cluster| cluster.cli_at(node, &["status", "--check"], SOON);
    let seen = |cluster: &Cluster, code: i32, words: &str| {
        wait::until(words, SOON, || {
            let output = check(cluster);
            if output.code == Some(code) && output.text().contains(words) {
                Ok(())
            } else {
                Err(format!("{:?} {}", output.code, output.text()))
            }
        });
    };
    seen(&cluster, 0, "OK");
    cluster.kill_server(1);
    seen(&cluster, 1, "server-1 is DOWN");
    cluster.kill_server(2);
    cluster.kill_server(3);
    seen(&cluster, 2, "NO SERVER");
    let status = cluster.cli_at(node, &["status"], SOON);
    assert!(
        status.text().contains("no server is available"),
        "{}",
        status.text()
    );
}
