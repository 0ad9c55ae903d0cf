//! How `ha-agent setup` and preflight lead a Windows server without Npcap to native mode.

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::servers;
use ha_tests::system::System as _;
use ha_tests::wine::Windows;
use serde_json::Value;

use crate::{eventually, is_ready, plan, setup_line, words};

const TCPIP: &str = r"HKLM\SYSTEM\CurrentControlSet\Services\Tcpip\Parameters";
const RULE: &str = "rule name=ha-agent-vip-10.77.0.100-tcp-5014-5019";

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part} in {text}");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_without_npcap_gets_native_mode() {
    if !is_ready() {
        return;
    }
    let cluster = Cluster::form(Plan {
        sample_servers: false,
        ..plan(2)
    });
    let windows = Windows::boot(cluster.machine(2));
    windows.install_ip_helper();
    let agent = windows.unpack();
    let run = |line: &str| windows.run(&Vec::from_iter([agent].into_iter().chain(line.split(' '))));
    let create =
        "setup --profile paragon --virtual-ip 10.77.0.100/24 --name a --dry-run --output json";
    assert_has(
        &run(create).text(),
        &["[[frontend]]", "--vip native", "--vip packet", "--vip none"],
    );
    assert_has(
        &run(&format!("{create} --vip native --on-quorum-loss serve")).text(),
        &["witness"],
    );
    let planned = run(&format!("{create} --vip native")).ok().unwrap();
    assert_has(&planned, &["allow ports 5012, 5014-5019, 5022", "witness"]);
    let planned: Value = serde_json::from_str(&planned).unwrap();
    let text = planned["cluster_toml"].as_str().unwrap();
    assert_has(text, &["\ntiming = \"wan\"", "\nfailover_timeout = \"4s\""]);

    let join = |more: &[&str]| {
        let token = eventually("a token", || cluster.token(1, &[]));
        windows.run(&words(agent, &setup_line(&cluster, 2, &token), more))
    };
    assert_has(
        &join(&["--vip", "native"]).stderr,
        &["cannot serve frontend"],
    );
    let file = cluster.topology().dir().join("failover.toml");
    std::fs::write(&file, text).unwrap();
    // The cluster refuses a check that no node passes.
    let first = cluster.machine(1);
    let application = servers::sample(first, "paragon", &first.ip().to_string(), &[5022, 5555]);
    eventually("the failover-only form", || {
        cluster.cli(&["apply", &file.to_string_lossy(), "--yes"])
    });
    drop(application);
    let set_arp_retries = |count: &str| {
        windows.must(&[
            "reg",
            "add",
            TCPIP,
            "/v",
            "ArpRetryCount",
            "/t",
            "REG_DWORD",
            "/d",
            count,
            "/f",
        ]);
    };
    set_arp_retries("0");
    assert_has(
        &join(&["--profile", "paragon"]).stderr,
        &["FAIL  announce", "ArpRetryCount is 0", "reg delete"],
    );
    set_arp_retries("3");
    let joined = join(&["--profile", "paragon"]);
    assert!(
        joined.code == Some(0) && !joined.stderr.contains("Npcap"),
        "{joined:?}"
    );
    assert_has(
        &windows.read(r"C:\ProgramData\ha-agent\agent.toml"),
        &["vip = \"native\""],
    );

    let preflight = |address: &str| {
        windows.write(r"C:\cluster.toml", text.replace("10.77.0.100", address));
        run(r"preflight --cluster C:\cluster.toml").text()
    };
    set_arp_retries("0");
    assert_has(&preflight("10.77.0.101"), &["WARN  announce"]);
    eventually("a warning in the status", || {
        crate::has(cluster.cli(&["status"])?, "ArpRetryCount is 0")
    });
    set_arp_retries("3");
    // Wine's `netsh` stores no rule.
    let free = preflight("10.77.0.101");
    assert_has(
        &free,
        &["ok    virtual IP  native mode uses", "WARN  VIP ports"],
    );
    assert!(
        !free.contains("Npcap") && !free.contains("offloads"),
        "{free}"
    );
    eventually("an address conflict", || {
        crate::has(preflight("10.77.0.1"), "unless that is a member")
    });

    assert_has(
        &run("uninstall").ok().unwrap(),
        &[&format!("delete {RULE}")],
    );
    std::fs::remove_dir_all(windows.path(r"C:\ProgramData\ha-agent")).unwrap();
    let replacement = eventually("a replacement", || join(&["--replace", "--dry-run"]).ok());
    assert_has(
        &replacement,
        &["replace the lost member", "vip = \"native\""],
    );
}
