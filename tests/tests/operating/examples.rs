//! An agent accepts every TOML example of the manual and opens the ports of its frontends.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan, agent_program};
use ha_tests::scenario::SOON;
use ha_tests::{require_root, sys, wait};

const BOUND: Duration = Duration::from_secs(20);
/// The base for a partial example of `agent.toml`.
const AGENT: &str =
    "name = \"node-1\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.0.0.1:7400\"\n";

struct Example {
    at: String,
    text: String,
}

impl Example {
    fn is_of_a_node(&self) -> bool {
        let of_cluster = [
            "[cluster]",
            "[[virtual_ip]]",
            "[[backend]]",
            "[[hook]]",
            "[[mesh]]",
            "[[notify]]",
        ];
        !of_cluster.iter().any(|table| self.text.contains(table))
    }
}

fn examples() -> Vec<Example> {
    let mut pages = ha_test_support::manual::pages();
    let readme = include_str!("../../../README.md");
    pages.push(("README.md".to_owned(), readme.to_owned()));
    let mut found = Vec::new();
    for (page, text) in pages {
        let mut begun: Option<Example> = None;
        for (line, number) in text.lines().zip(1..) {
            match &mut begun {
                None if line == "```toml" => {
                    begun = Some(Example {
                        at: format!("{page}:{number}"),
                        text: String::new(),
                    });
                }
                Some(_) if line == "```" => found.extend(begun.take()),
                Some(example) => example.text += &format!("{line}\n"),
                None => {}
            }
        }
    }
    found
}

/// Virtual IPs are the only standalone addresses with a prefix length.
fn virtual_ips(text: &str) -> impl Iterator<Item = &str> {
    let addresses = text
        .lines()
        .filter_map(|l| l.strip_prefix("address = \"")?.split_once('/'));
    addresses.map(|(address, _)| address)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn every_example_is_taken_by_an_agent_and_its_ports_are_open() {
    require_root!();
    let (of_nodes, of_clusters): (Vec<_>, Vec<_>) =
        examples().into_iter().partition(Example::is_of_a_node);
    assert!(of_nodes.len() >= 3 && of_clusters.len() >= 8);
    let mut cluster = Cluster::machines_only(Plan {
        nodes: 1,
        first_members: 1,
        sample_servers: false,
        vip: "bind",
        ..Plan::beside_others()
    });
    let file = cluster.machine(1).dir().join("example.toml");
    let path = file.to_string_lossy().into_owned();
    let runs = |words: &[&str]| cluster.machine(1).run(words, BOUND);
    for example in &of_nodes {
        let is_whole = example.text.contains("data_dir");
        let before = if is_whole { "" } else { AGENT };
        std::fs::write(&file, format!("{before}{}", example.text)).expect("the example");
        let checked = runs(&[&agent_program(), "check", "--config", &path]).ok();
        checked.unwrap_or_else(|why| panic!("{}: {why}", example.at));
    }
    for address in of_clusters.iter().flat_map(|e| virtual_ips(&e.text)) {
        // Several pages share an example.
        let _ = runs(&["ip", "addr", "add", address, "dev", "lo"]);
    }
    std::fs::write(&file, &of_clusters[0].text).expect("the example");
    cluster.init_with(1, &path);
    for example in &of_clusters {
        std::fs::write(&file, &example.text).expect("the example");
        // This node has `vip = "bind"`, so it would refuse a direct frontend, survivors and local ports.
        let unsupported = [
            "forward = \"direct\"",
            "on_quorum_loss = \"serve\"",
            "local_ports",
        ];
        if unsupported.iter().any(|key| example.text.contains(key)) {
            let check = [&agent_program(), "check", "--cluster", &path];
            let checked = cluster.machine(1).run(&check, BOUND).ok();
            checked.unwrap_or_else(|why| panic!("{}: {why}", example.at));
            continue;
        }
        wait::until(&format!("{} to be taken", example.at), SOON, || {
            cluster.cli(&["apply", &path, "--yes"])
        });
        wait::until(&format!("the ports of {}", example.at), SOON, || {
            ports_are_open(&cluster, &example.text)
        });
    }
    println!(
        "{} examples of clusters and {} of nodes",
        of_clusters.len(),
        of_nodes.len()
    );
}

/// The first and last port of each listener.
fn ports_are_open(cluster: &Cluster, text: &str) -> Result<(), String> {
    let status = cluster.cli_json(&["status"])?;
    let words = |value: &serde_json::Value| -> Vec<String> {
        let text = value.as_str().unwrap_or_default();
        text.split(',').map(str::to_owned).collect()
    };
    let frontends = status["frontends"].as_array().cloned().unwrap_or_default();
    if frontends.len() != text.matches("[[frontend]]").count() {
        return Err(format!("{} frontends", frontends.len()));
    }
    for frontend in &frontends {
        for name in words(&frontend["virtual_ip"]) {
            let vips = status["virtual_ips"].as_array().into_iter().flatten();
            let vip = vips.clone().find(|v| v["name"] == name.as_str());
            let address = vip.and_then(|v| v["address"].as_str()?.split('/').next()?.parse().ok());
            let address: IpAddr = address.ok_or_else(|| format!("no address of {name}"))?;
            for listener in words(&frontend["listeners"]) {
                is_open(cluster, address, &listener)?;
            }
        }
    }
    Ok(())
}

fn is_open(cluster: &Cluster, address: IpAddr, listener: &str) -> Result<(), String> {
    let machine = cluster.machine(1);
    let (is_udp, ports) = match listener.strip_prefix("udp/") {
        Some(ports) => (true, ports),
        None => (false, listener),
    };
    for port in ports.split('-') {
        let port = port.parse().map_err(|_| format!("no port: {listener}"))?;
        let at = SocketAddr::new(address, port);
        if is_udp {
            let bound = sys::in_netns(machine.namespace(), || UdpSocket::bind(at));
            if bound.is_ok_and(|bound| bound.is_ok()) {
                return Err(format!("nobody has udp/{at}"));
            }
            continue;
        }
        let opened = machine.connect(at, Duration::from_secs(1));
        opened.map_err(|error| format!("{at}: {error}"))?;
    }
    Ok(())
}
