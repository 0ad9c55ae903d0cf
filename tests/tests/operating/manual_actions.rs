//! Runs actions manually, on one node or on each node in turn.

use std::time::Duration;

use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::process::write_executable;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::wait;

const BOUND: Duration = Duration::from_secs(90);

/// Records its start, end, event and node.
const RENEW: &str = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\nbegan=$(date +%s%N)\nsleep 0.3\n[ ! -e fail ] || { echo no licence; exit 3; }\necho $began $(date +%s%N) $HA_EVENT $HA_NODE >>../renewals\n";

fn renewals(cluster: &Cluster) -> Vec<(u64, u64, String)> {
    let file = cluster.machine(1).dir().join("../renewals");
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let line = |line: &str| {
        let (began, rest) = line.split_once(' ')?;
        let (ended, why) = rest.split_once(' ')?;
        Some((began.parse().ok()?, ended.parse().ok()?, why.to_owned()))
    };
    text.lines().filter_map(line).collect()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_action_runs_on_one_node_or_on_each_in_turn() {
    require_root!();
    let action = "action = [{ name = \"renew\", command = [\"{dir}/renew\"], by_hand = true }]\n";
    let plan = Plan {
        config: Config::print(&[1, 2, 3]),
        // Not on the third.
        agent_says: [1, 2].map(|n| (n, action.to_owned())).into(),
        ..Plan::beside_others()
    };
    let mut cluster = Cluster::machines_only(plan);
    for node in 1..=3 {
        write_executable(&cluster.machine(node).dir().join("renew"), RENEW);
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();

    let ended = cluster
        .cli_json(&["run", "node-2", "renew"])
        .expect("it is run");
    assert_eq!(
        (&ended["state"], &ended["node"]),
        (&"done".into(), &"node-2".into())
    );
    let [(.., why)] = renewals(&cluster).try_into().expect("it was run once");
    assert_eq!(why, "ordered node-2");
    let events = cluster.cli(&["events", "--grep", "renew"]).expect("events");
    assert!(
        events.contains("manual run of renew requested on node-2")
            && events.contains("exit 0 after"),
        "{events}"
    );
    for (action, node, words) in [
        ("renew", "node-3", "none is defined"),
        ("/bin/sh", "node-2", "available: renew"),
    ] {
        let refused = cluster
            .cli(&["run", node, action])
            .expect_err("nobody has named it");
        assert!(refused.contains(words), "{refused}");
    }

    // Each node that has the action is drained and runs it in turn.
    let done = cluster.cli_at(1, &["run-rolling", "renew", "--deadline", "5s"], BOUND);
    assert_eq!(done.code, Some(0), "{done:?}");
    let each = renewals(&cluster);
    let why: Vec<&str> = each[1..].iter().map(|(.., why)| why.as_str()).collect();
    assert_eq!(why.len(), 2, "{each:?}");
    assert!(why.contains(&"ordered node-1") && why.contains(&"ordered node-2"));
    assert!(each[1].1 < each[2].0, "one after the other: {each:?}");
    let drains = cluster
        .cli(&["events", "--grep", "rolling restart"])
        .expect("events");
    assert!(
        drains.contains("node-1") && drains.contains("node-2") && !drains.contains("node-3"),
        "{drains}"
    );
    cluster.wait_for_all_serving();

    // A failure stops the rollout.
    for node in [1, 2] {
        std::fs::write(cluster.machine(node).dir().join("fail"), "").expect("a file");
    }
    let failed = cluster.cli_at(3, &["run-rolling", "renew", "--deadline", "5s"], BOUND);
    assert!(
        failed.code == Some(1) && failed.stderr.contains("no licence"),
        "{failed:?}"
    );
    assert_eq!(renewals(&cluster).len(), 3);
    wait::until("one node to be out, and no more", SOON, || {
        let status = cluster.cli_json(&["status"])?;
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        let out = nodes.iter().filter(|n| n["admin"] != "ready").count();
        (out == 1).then_some(()).ok_or(format!("{out} are out"))
    });

    // The drained node is listed last.
    let list = cluster.cli_json(&["endpoints", "paragon"]).expect("a list");
    let listed = list["endpoints"].as_array().cloned().unwrap_or_default();
    let serves: Vec<bool> = listed
        .iter()
        .filter_map(|e| e["serves"].as_bool())
        .collect();
    assert_eq!(serves, [true, true, true, false], "{list}");
    assert_eq!(listed[0]["name"], "print", "{list}");
    assert_eq!(
        list["signed"].as_str().map(|s| s.matches('.').count()),
        Some(2)
    );
}
