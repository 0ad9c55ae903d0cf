//! `ha-agent selftest` on node-1, with node-2 as its peer.

use std::time::Duration;

use ha_tests::cluster::agent_program;
use ha_tests::netns::{Machine, Topology, VIP4};
use ha_tests::process::{self, Finished, Process};
use ha_tests::turn::Turn;
use ha_tests::{require_root, wait};

const BOUND: Duration = Duration::from_secs(120);

fn topology() -> Topology {
    // The build comes before the test takes its turn.
    agent_program();
    Topology::new(2, 1, Turn::BesideOthers)
}

fn command(machine: &Machine, line: &str) -> std::process::Command {
    let mut command = machine.command(agent_program());
    command
        .arg("selftest")
        .args(line.split_whitespace())
        .current_dir(machine.dir());
    command
}

fn run(machine: &Machine, line: &str) -> Finished {
    process::run(command(machine, line), b"", BOUND)
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

struct Selftest<'a>(&'a Topology, Process);

impl<'a> Selftest<'a> {
    /// Returns when the test asks for its peer.
    fn start(net: &'a Topology, more: &str) -> Self {
        let (node, peer) = (net.node(1), net.node(2).ip());
        let line = format!("--address {VIP4} --peer {peer} --report report.txt {more}");
        let test = Selftest(
            net,
            Process::start(
                "selftest",
                command(node, &line),
                &node.dir().join("selftest.log"),
            ),
        );
        test.wait_for(&format!("ha-agent selftest --connect {VIP4}"));
        test
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.0.node(1).dir().join(file)).expect(file)
    }

    fn wait_for(&self, part: &str) {
        wait::until(part, BOUND, || {
            let log = self.read("selftest.log");
            log.contains(part).then_some(()).ok_or(log)
        });
    }

    #[track_caller]
    fn ends(mut self, code: i32, parts: &[&str]) {
        let status = wait::until("the end", BOUND, || {
            self.1.ended().ok_or_else(|| self.1.tail())
        });
        println!("{}", self.read("selftest.log"));
        has(&self.read("report.txt"), parts);
        assert_eq!(status.code(), Some(code));
    }
}

fn connect(machine: &Machine) -> Option<i32> {
    run(machine, &format!("--connect {VIP4} --wait 30")).code
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_healthy_machine_passes_and_serves_only_its_peer() {
    require_root!();
    let net = topology();
    let test = Selftest::start(&net, "--adapter-restart");
    assert_eq!(connect(net.client(1)), Some(1));
    assert_eq!(connect(net.node(2)), Some(0));
    test.wait_for("Restart the adapter");
    net.node(1).sh("ip link set eth0 down");
    test.wait_for("Waiting for the adapter");
    net.node(1).sh("ip link set eth0 up");
    test.ends(
        0,
        &[
            "PASSED",
            "this machine sent",
            "ok    ping",
            "matches ARP",
            "ok    host stack",
            "ok    restart",
        ],
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn without_a_peer_the_result_is_incomplete() {
    require_root!();
    let net = topology();
    let alone = run(net.node(1), &format!("--address {VIP4} --report alone.txt"));
    has(&alone.text(), &["FAIL  ARP", "skip  local"]);
    net.node(1).sh(&format!(
        "ip route replace default via {}",
        net.node(2).ip()
    ));
    let done = run(net.node(1), &format!("--address {VIP4} --output json"));
    let json: serde_json::Value = serde_json::from_slice(&done.stdout).expect("JSON");
    assert_eq!(
        (done.code, json["result"].as_str()),
        (Some(3), Some("incomplete")),
        "{json}"
    );
    let report = std::fs::read_to_string(json["report"].as_str().expect("a path"));
    has(
        &report.expect("the report"),
        &["ok    ARP", "skip  peer", "INCOMPLETE"],
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_missing_peer_fails() {
    require_root!();
    let net = topology();
    Selftest::start(&net, "--wait 1").ends(
        1,
        &[
            "FAIL  peer        no packet",
            "skip  frames",
            "skip  host stack",
        ],
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_path_that_drops_large_frames_fails() {
    require_root!();
    let net = topology();
    net.drop_frames("ip length > 1400");
    let test = Selftest::start(&net, "");
    let _peer = net
        .node(2)
        .spawn("peer", agent_program(), &["selftest", "--connect", VIP4]);
    test.ends(1, &["the upload stalled", "MTU", "Failed: peer."]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_address_in_use_is_refused_or_given_up() {
    require_root!();
    let net = topology();
    let test = Selftest::start(&net, "");
    for (line, message) in [
        (net.node(1).ip().to_string(), "in use by this machine"),
        (
            format!("{} --report other.txt", net.node(2).ip()),
            "FAIL  address",
        ),
        // The first test serves this one as an agent in packet mode does.
        (VIP4.to_owned(), "FAIL  address"),
        (format!("{VIP4} --report report.txt"), "name a new file"),
        ("10.77.0.255".to_owned(), "broadcast address"),
        ("10.77.9.9".to_owned(), "no Ethernet adapter"),
    ] {
        let done = run(net.node(1), &format!("--address {line}"));
        has(&(done.text() + &done.stderr), &[message]);
        assert_eq!(done.code, Some(1));
        assert!(!done.stderr.contains("Connecting"), "{}", done.stderr);
    }
    net.announce_as(net.client(1), VIP4.parse().expect("an address"));
    test.ends(1, &["FAIL  address", "skip  peer"]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_firewall_that_rejects_packets_for_the_address_is_reported() {
    require_root!();
    let net = topology();
    net.node(1).sh(&format!(
        "nft 'add table ip t; add chain ip t c {{ type filter hook prerouting priority 0; }}; add rule ip t c ip daddr {VIP4} ip length > 1000 reject with tcp reset'"
    ));
    let test = Selftest::start(&net, "");
    let _peer = net
        .node(2)
        .spawn("peer", agent_program(), &["selftest", "--connect", VIP4]);
    test.ends(1, &["FAIL  peer", "WARN  host stack"]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_interrupted_test_writes_its_report() {
    require_root!();
    let net = topology();
    let test = Selftest::start(&net, "");
    test.1.signal(libc::SIGTERM);
    test.ends(3, &["ok    address", "the test was interrupted"]);
}
