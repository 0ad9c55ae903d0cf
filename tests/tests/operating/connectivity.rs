//! Connectivity and consistency checks report each failure and each recovery once.

use std::path::PathBuf;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::wait;

const SOON: Duration = Duration::from_secs(40);

fn queues(cluster: &Cluster, node: u8) -> PathBuf {
    cluster.machine(node).dir().join("queues.ini")
}

fn count_events(cluster: &Cluster, words: &str) -> usize {
    let events = cluster.cli(&["events", "--grep", words]);
    events.unwrap_or_default().lines().count()
}

fn json(cluster: &Cluster, words: &[&str]) -> serde_json::Value {
    cluster.cli_json(words).unwrap_or_default()
}

/// The state of the paths to node-3, and the digest of each node's copy.
fn seen(cluster: &Cluster) -> (Vec<String>, Vec<String>) {
    let meshes = json(cluster, &["connectivity"]);
    let ways = meshes[0]["ways"].as_array().cloned().unwrap_or_default();
    let to_third = ways.iter().filter(|way| way["to"] == "node-3");
    let state = |way: &serde_json::Value| match way["broken"][0].as_str() {
        Some(_) => "broken".to_owned(),
        None if way["heard"] == true => "well".to_owned(),
        None => "not heard".to_owned(),
    };
    let checks = json(cluster, &["consistency"]);
    let copies = checks[0]["copies"].as_array().cloned().unwrap_or_default();
    let digest = |copy: &serde_json::Value| copy["digest"].as_str().unwrap_or_default().to_owned();
    (
        to_third.map(state).collect(),
        copies.iter().map(digest).collect(),
    )
}

/// Drops the first SYN of each connection. The client retransmits it after a second.
fn drops_the_first_syn_of_each_connect(cluster: &Cluster, node: u8) {
    let rules = "table inet slow { set heard { type inet_service . ipv4_addr; flags dynamic; size 65535; timeout 1m; }; \
                 chain input { type filter hook input priority 0; tcp dport 5022 tcp flags & (syn | ack) == syn \
                 tcp sport . ip saddr != @heard add @heard { tcp sport . ip saddr } drop; }; }";
    let done = cluster.machine(node).run(&["nft", rules], SOON);
    done.ok().expect("rules of a packet filter");
}

fn wait_for(cluster: &Cluster, ways: &str, third_is_equal: bool) {
    wait::until("what nodes say of each other", SOON, || {
        let (found, copies) = seen(cluster);
        let there = copies.len() == 3 && copies.iter().all(|c| !c.is_empty());
        let equal = there && copies[0] == copies[1] && (copies[1] == copies[2]) == third_is_equal;
        if equal && found == [ways, ways] {
            Ok(())
        } else {
            Err(format!("{found:?} {copies:?}"))
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn blocked_paths_and_differing_copies_are_reported() {
    require_root!();
    let says =
        "labels = [\"print\"]\nfile = [{ name = \"queues\", path = \"{dir}/queues.ini\" }]\n";
    let further = "\n[[mesh]]\nname = \"agents\"\nlabel = \"print\"\nports = 5022\n\
                   [[mesh]]\nname = \"near\"\nlabel = \"print\"\nports = 5022\nwithin = \"500ms\"\n\
                   [[same]]\nname = \"queues\"\nfile = \"queues\"\nlabel = \"print\"\nevery = \"1s\"\n";
    let mut cluster = Cluster::machines_only(Plan {
        config: Config {
            further: further.into(),
            ..Config::print(&[1, 2, 3])
        },
        agent_says: (1..=3).map(|node| (node, says.to_owned())).collect(),
        ..Plan::beside_others()
    });
    for node in 1..=3 {
        std::fs::write(queues(&cluster, node), "[floor-1]\ncolour=yes\n").expect("a file");
        cluster.start_server(node);
    }
    cluster.init_three();
    wait_for(&cluster, "well", true);
    assert_eq!(count_events(&cluster, "agents: "), 0, "nothing was wrong");

    cluster.kill_server(3);
    std::fs::write(queues(&cluster, 3), "[floor-1]\ncolour=no\n").expect("a file");
    wait_for(&cluster, "broken", false);
    let copies = json(&cluster, &["consistency", "diff", "queues"]);
    let content = |i: usize| copies[i]["content"].as_str().unwrap_or_default().to_owned();
    let wanted = ["yes", "yes", "no"].map(|c| format!("[floor-1]\ncolour={c}\n"));
    assert_eq!([0, 1, 2].map(content), wanted);
    wait::until("both to be told", SOON, || {
        let found = (
            count_events(&cluster, "agents: node-1 to node-3 at port 5022"),
            count_events(&cluster, "queues: nodes differ"),
        );
        if found == (1, 1) {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
    let warnings = json(&cluster, &["status"])["warnings"].to_string();
    assert!(warnings.contains("node-1, node-2 | node-3"), "{warnings}");

    cluster.start_server(3);
    std::fs::write(queues(&cluster, 3), "[floor-1]\ncolour=yes\n").expect("a file");
    wait_for(&cluster, "well", true);
    wait::until("that it is over to be told", SOON, || {
        let found = count_events(&cluster, ": recovered");
        if found == 5 {
            Ok(())
        } else {
            Err(format!("{found}"))
        }
    });

    drops_the_first_syn_of_each_connect(&cluster, 3);
    wait::until("the slow way to be told", SOON, || {
        match count_events(&cluster, "near: node-1 to node-3 at port 5022") {
            3 => Ok(()),
            found => Err(format!("{found}")),
        }
    });
    let of_others = count_events(&cluster, "agents: node-1 to node-3 at port 5022");
    assert_eq!(of_others, 2, "a second is not too long for all");
}
