//! The platform tests, the demo and preflight, each on one Windows machine.

use std::time::Duration;

use ha_tests::netns::{Machine, Topology};
use ha_tests::turn::Turn;
use ha_tests::wait;
use ha_tests::wine::{Adapter, BOUND, Windows, program};
use serde_json::Value;

use crate::is_ready;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_platform_tests_pass() {
    if !is_ready() {
        return;
    }
    // The proxy's tests have deadlines, and wine is several times slower on a busy machine.
    let topology = Topology::new(1, 0, Turn::Alone);
    let windows = Windows::boot(topology.node(1));
    windows.copy(&program("windows"), r"C:\tests\windows.exe");
    // One test's child process would inherit another test's sockets, and keep them open.
    let words = [r"C:\tests\windows.exe", "--test-threads", "1"];
    let printed = windows.run_for(&words, Duration::from_secs(600)).ok();
    let printed = printed.unwrap_or_else(|why| panic!("{why}"));
    ha_tests::guard::say(&printed);
    assert!(printed.contains("test result: ok") && !printed.contains("ok. 0 passed"));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_demo_shows_a_failover() {
    if !is_ready() {
        return;
    }
    // The demo uses the fast default timing, which wine keeps only on a quiet machine.
    let topology = Topology::new(1, 0, Turn::Alone);
    let windows = Windows::boot(topology.node(1));
    windows.unpack();
    let printed = windows.must(&[
        r"C:\Download\ha-cli.exe",
        "demo",
        "--once",
        "--output",
        "json",
    ]);
    let phases = printed
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"));
    let mut phases = phases.filter(|phase: &Value| phase["phase"] == "takeover");
    let takeover = phases.next().unwrap_or_else(|| panic!("{printed}"));
    assert_eq!(takeover["kept_server"], true, "{takeover}");
    assert_eq!(windows.pids("ha-agent.exe"), [0; 0], "no agent is left");
    the_demos_printers_print(topology.node(1), &windows);
}

fn the_demos_printers_print(machine: &Machine, windows: &Windows) {
    let start = windows.launcher(r"C:\Download\ha-cli.exe");
    let mut words = Vec::from_iter(start.iter().map(String::as_str));
    words.extend(["demo", "--port=8404", "--output=json"]);
    let mut demo = machine.spawn("demo", words[0], &words[1..]);
    let link = wait::until("the demo's link", BOUND, || {
        let printed = demo.tail();
        assert_eq!(demo.ended(), None, "the demo has exited: {printed}");
        let link = printed.split('"').find(|text| text.starts_with("http://"));
        link.map(str::to_owned).ok_or(printed)
    });
    wait::until("a job from each printer", BOUND, || {
        let state = "http://127.0.0.1:8404/demo/state";
        let curl = [
            "curl",
            "-sS",
            "--noproxy",
            "*",
            "-b",
            "/dev/null",
            "-o",
            "/dev/null",
            &link,
            state,
        ];
        let text = machine.run(&curl, BOUND).ok()?;
        let has_all = text.matches("\"printed\"").count() == 12;
        (has_all && !text.contains("\"printed\":0"))
            .then_some(())
            .ok_or(text)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn preflight_checks_the_prerequisites_of_a_windows_server() {
    if !is_ready() {
        return;
    }
    let topology = Topology::new(1, 0, Turn::BesideOthers);
    let windows = Windows::boot(topology.node(1));
    let agent = windows.unpack();
    let config = "name = \"node-1\"\nlisten = \"10.77.0.1:7400\"\ndata_dir = 'C:\\data'\n";
    windows.write(r"C:\agent.toml", config);
    let printed = windows.run(&[agent, "preflight", "--config", r"C:\agent.toml"]);
    let text = printed.text().to_lowercase();
    for check in [
        "server edition",
        "is elevated",
        "firewall",
        "w32tm",
        "no domain",
        "smb names",
        "install npcap 1.88",
    ] {
        assert!(
            text.contains(check),
            "no {check} in {text}{}",
            printed.stderr
        );
    }
    assert!(
        !text.contains("systemctl") && !text.contains("nft"),
        "{text}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn setup_suits_a_virtual_machine_without_a_firewall_service() {
    if !is_ready() {
        return;
    }
    let topology = Topology::new(1, 0, Turn::BesideOthers);
    let windows = Windows::boot(topology.node(1));
    let agent = windows.unpack();
    let setup = |more: &str| {
        let line = format!(
            "{agent} setup --profile paragon --virtual-ip 10.77.0.100/24 --name a --labels none --yes --output json {more}"
        );
        windows.must(&Vec::from_iter(line.split_whitespace()))
    };
    // Wine's `netsh` reports success for everything. This program fails like the real one.
    let netsh = r"C:\windows\system32\netsh.exe";
    std::fs::remove_file(windows.path(netsh)).unwrap();
    windows.copy(&program("ha-cli"), netsh);
    let reg_add =
        |line: &str| windows.must(&Vec::from_iter(format!("reg add {line} /f").split(' ')));
    reg_add(r"HKCU\Software\Wine\DllOverrides /v netsh.exe /d native");
    windows.install_npcap();
    windows.set_adapter(Adapter {
        stale_checksums: true,
        ..Adapter::default()
    });
    let usual = setup("--dry-run");
    assert!(!usual.contains("disable RSC"), "{usual}");
    for part in [
        r#"timing = \"wan\""#,
        "about 6 s",
        "Firewall",
        "allow ping",
        "--disable-rsc",
    ] {
        assert!(usual.contains(part), "no {part} in {usual}");
    }
    let chosen = setup("--dry-run --timing lan --skip-firewall");
    assert!(
        chosen.contains(r#"timing = \"lan\""#) && !chosen.contains("Firewall"),
        "{chosen}"
    );

    reg_add(r"HKLM\SYSTEM\CurrentControlSet\Services\MpsSvc /v Start /t REG_DWORD /d 4");
    let done = setup("--disable-rsc");
    assert!(
        !done.contains("Firewall") && done.contains("disable RSC"),
        "{done}"
    );
}
