//! A hook updates `spoc.conf` and restarts one node at a time when a Management Server joins or
//! leaves. A failed restart stops the rollout.

use std::path::PathBuf;
use std::time::Duration;

use ha_tests::cluster::{Backend, Cluster, Config, Plan};
use ha_tests::process::write_executable;
use ha_tests::require_root;
use ha_tests::wait;

const ROUND: Duration = Duration::from_secs(60);

/// As installed, with the first Management Server.
const SPOC: &str = "# Spooler Controller\r\nlocalPort=5555\r\n\r\n# Connections to CML server nodes: GUID, IP and PORT\r\nserverGUID=guid-1\r\nserverPORT=6010\r\nserverIP=10.77.0.1\r\n";

/// Records the start and end of each restart. `hold` prolongs it, and `fail` makes it fail.
const RESTART: &str = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\nbegan=$(date +%s%N)\nsleep 0.3\nwhile [ -e hold ]; do touch held; sleep 0.1; done\n[ ! -e fail ] || { echo no licence; exit 3; }\necho $began $(date +%s%N) >>restarts\n";

fn agent(number: u8) -> (u8, String) {
    let labels = match number {
        1 => "\"management\", \"spoc\"",
        4 => "\"management\"",
        _ => "\"spoc\"",
    };
    let text = format!(
        "labels = [{labels}]\nfacts = {{ guid = \"guid-{number}\" }}\n\
         file = [{{ name = \"spoc\", path = \"{{dir}}/spoc.conf\", numbered = [\"serverGUID{{n}}={{guid}}\", \"serverPORT{{n}}=6010\", \"serverIP{{n}}={{address}}\"] }}]\n\
         action = [{{ name = \"restart\", command = [\"{{dir}}/restart\"] }}]\n"
    );
    (number, text)
}

fn file(cluster: &Cluster, node: u8, name: &str) -> PathBuf {
    cluster.machine(node).dir().join(name)
}

fn conf(cluster: &Cluster, node: u8) -> String {
    std::fs::read_to_string(file(cluster, node, "spoc.conf")).expect("a file")
}

fn hook(cluster: &Cluster) -> serde_json::Value {
    cluster.cli_json(&["hooks", "status"]).unwrap_or_default()[0].clone()
}

/// Waits until the backend has these nodes, which run a Management Server.
fn wait_for_servers(cluster: &Cluster, wanted: &[&str]) {
    wait::until("the servers of the label", ROUND, || {
        let text = cluster.cli(&["status"]).map_err(|e| format!("{e:?}"))?;
        let status: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let servers = status["servers"].as_array().cloned().unwrap_or_default();
        let of_label = servers.iter().filter(|s| s["backend"] == "cml");
        let found: Vec<_> = of_label.filter_map(|s| s["server"].as_str()).collect();
        if found == wanted {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

fn wait_for_files(cluster: &Cluster, wanted: &str) {
    wait::until("all files to be right", ROUND, || {
        let found: Vec<_> = (1..=3).map(|n| conf(cluster, n)).collect();
        let hook = hook(cluster);
        if found.iter().all(|text| text == wanted) && hook["under_way"] == false {
            Ok(())
        } else {
            Err(format!("{found:?} {hook}"))
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn spooler_controllers_know_a_new_management_server_one_after_the_other() {
    require_root!();
    let check = "check = { tcp = 5022, inter = \"200ms\", fall = 2, rise = 1 }\n";
    let plan = Plan {
        nodes: 4,
        config: Config {
            backends: vec![Backend::on_nodes("terminal-servers", check, &[1, 2, 3])],
            further: "\n[[hook]]\nname = \"cml\"\nof = \"management\"\nlabel = \"spoc\"\nfile = \"spoc\"\nthen = \"restart\"\nwait = \"20s\"\n\
                      [[backend]]\nname = \"cml\"\n[[backend.server]]\nname = \"cml\"\nlabel = \"management\"\nport = 6010\n".into(),
            ..Config::print(&[1, 2, 3])
        },
        agent_says: (1..=4).map(agent).collect(),
        ..Plan::beside_others()
    };
    let mut cluster = Cluster::machines_only(plan);
    for node in 1..=3 {
        std::fs::write(file(&cluster, node, "spoc.conf"), SPOC).expect("a file");
        write_executable(&file(&cluster, node, "restart"), RESTART);
        cluster.start_server(node);
    }
    cluster.init_three();
    wait::until("every file to be known", ROUND, || {
        let hook = hook(&cluster);
        let nodes = hook["nodes"].as_array().cloned().unwrap_or_default();
        let right = |n: &serde_json::Value| n["heard"] == true && n["differs"] == "";
        if nodes.len() == 3 && nodes.iter().all(right) {
            Ok(())
        } else {
            Err(hook.to_string())
        }
    });

    std::fs::write(file(&cluster, 2, "fail"), "").expect("a file");
    std::fs::write(file(&cluster, 1, "hold"), "").expect("a file");
    cluster.join(4, 1);
    wait::until("node-1 to be out of service for its restart", ROUND, || {
        let status = cluster.cli_json(&["status"])?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let is_out = nodes.any(|node| node["name"] == "node-1" && node["restarting"] == true);
        let is_held = file(&cluster, 1, "held").exists();
        (is_out && is_held).then_some(()).ok_or(status.to_string())
    });
    std::fs::remove_file(file(&cluster, 1, "hold")).expect("it was there");
    wait::until("the round to stop at node-2", ROUND, || {
        let hook = hook(&cluster);
        let stopped = hook["stopped"].as_str().unwrap_or_default();
        if stopped.contains("no licence") && hook["turn"] == "node-2" {
            Ok(())
        } else {
            Err(hook.to_string())
        }
    });
    let address = cluster.machine(4).ip();
    let lines = format!("serverGUID2=guid-4\r\nserverPORT2=6010\r\nserverIP2={address}\r\n");
    let with_the_fourth = format!("{SPOC}{lines}");
    assert_eq!(conf(&cluster, 1), with_the_fourth);
    assert_eq!(conf(&cluster, 3), SPOC, "the rest is untouched");
    let preview = cluster
        .cli(&["hooks", "preview", "cml"])
        .expect("a preview");
    assert!(preview.contains("+serverGUID2=guid-4"), "{preview}");

    std::fs::remove_file(file(&cluster, 2, "fail")).expect("it was there");
    cluster.cli(&["hooks", "run", "cml"]).expect("it goes on");
    wait_for_files(&cluster, &with_the_fourth);
    wait_for_servers(&cluster, &["cml-node-1", "cml-node-4"]);

    cluster
        .cli(&["member", "remove", "node-4", "--yes"])
        .expect("it goes");
    wait_for_files(&cluster, SPOC);
    wait_for_servers(&cluster, &["cml-node-1"]);

    let mut restarts: Vec<(u64, u64)> = Vec::new();
    for node in 1..=3 {
        let text = std::fs::read_to_string(file(&cluster, node, "restarts")).expect("restarts");
        let number = |text: &str| text.parse().expect("a time");
        let times = text.lines().filter_map(|l| l.split_once(' '));
        let times: Vec<_> = times.map(|(a, b)| (number(a), number(b))).collect();
        assert_eq!(times.len(), 2, "node-{node}: once for each change");
        restarts.extend(times);
    }
    restarts.sort_unstable();
    let one_by_one = restarts.windows(2).all(|two| two[0].1 <= two[1].0);
    assert!(one_by_one, "{restarts:?}");
    let events = cluster.cli(&["events", "--grep", "shutting down"]);
    let events = events.expect("the events");
    // That event would keep a failed restart out of the mail.
    assert!(!events.contains("is shutting down"), "{events}");
}
