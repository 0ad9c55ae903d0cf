//! The MSI, `ha-agent setup` and the life cycle of the service.

use std::path::Path;

use ha_tests::cluster::Cluster;
use ha_tests::cluster::script;
use ha_tests::process;
use ha_tests::system::System as _;
use ha_tests::wine::{AGENT, BOUND, CLI, Windows, program};

use crate::{eventually, has, is_ready, plan, setup_line, words};

const CONFIG: &str = r"C:\ProgramData\ha-agent\agent.toml";
const IDENTITY: &str = r"C:\ProgramData\ha-agent\data\identity.json";
const ENVIRONMENT: &str = r"HKLM\System\CurrentControlSet\Control\Session Manager\Environment";

/// Builds the packages of a version into `C:\`, and returns the path of the MSI.
fn package(windows: &Windows, version: &str) -> String {
    let agent = program("ha-agent");
    let mut command = script("packaging/windows/package");
    command
        .args(["--version", version, "--binaries"])
        .arg(agent.parent().unwrap_or(Path::new(".")))
        .arg(windows.path(r"C:\"))
        // A temporary package needs no compression.
        .env("ZIPOPT", "-0");
    process::run(command, b"", BOUND * 2)
        .ok()
        .expect("packages");
    format!(r"C:\ha-agent-{version}-x64.msi")
}

fn service_is(windows: &Windows, state: &str) -> Result<(), String> {
    has(windows.run(&["sc", "query", "ha-agent"]).text(), state)
}

#[test]
fn the_msi_installs_upgrades_and_uninstalls_and_keeps_the_data() {
    if !is_ready() {
        return;
    }
    let cluster = Cluster::start(plan(2));
    let windows = Windows::boot(cluster.machine(2));
    let [old, new] = ["0.3.0", "0.3.1"].map(|version| package(&windows, version));
    let msiexec = |verb: &str, file: &str| windows.run(&["msiexec", verb, file, "/qn"]).ok();
    let path = || windows.must(&["reg", "query", ENVIRONMENT, "/v", "Path"]);
    let is_member = || {
        let status = cluster.status()?;
        let found = status.follows("node-2") || status.votes("node-2");
        found.then_some(()).ok_or(format!("{:?}", status.nodes))
    };

    msiexec("/i", &old).expect("installed");
    service_is(&windows, "STOPPED").expect("a node that is not set up does not run");
    assert!(path().contains(r"C:\Program Files\ha-agent"), "{}", path());
    let zip = windows.path(r"C:\ha-agent-0.3.0-x64.zip");
    let listed = process::must(&["unzip", "-Z1", &zip.to_string_lossy()], "");
    assert!(listed.contains("ha-agent/ha-cli.exe"), "{listed}");

    // A setup that fails leaves nothing, and one that has succeeded can be repeated.
    let of_a_witness = cluster.token(1, &["--role", "witness"]).expect("a token");
    let failed = windows.run(&words(AGENT, &setup_line(&cluster, 2, &of_a_witness), &[]));
    assert_ne!(failed.code, Some(0), "{}", failed.text());
    assert!(!windows.path(CONFIG).exists() && !windows.path(IDENTITY).exists());
    let line = setup_line(&cluster, 2, &cluster.token(1, &[]).expect("a token"));
    windows.must(&words(AGENT, &line, &[]));
    eventually("node-2 to be a member", is_member);
    let (identity, running) = (windows.read(IDENTITY), windows.pids("ha-agent.exe"));
    windows.must(&words(AGENT, &line, &[]));
    assert_eq!(windows.pids("ha-agent.exe"), running);

    windows.stop_agent();
    assert!(windows.run(&[CLI, "status"]).code != Some(0));
    windows.must(&["net", "start", "ha-agent"]);
    eventually("the service to answer", || windows.cli(&["status"]));

    let running = windows.pids("ha-agent.exe");
    msiexec("/i", &new).expect("upgraded");
    eventually("the upgraded service", || windows.cli(&["status"]));
    assert_ne!(windows.pids("ha-agent.exe"), running);
    eventually("node-2 to be back", is_member);
    msiexec("/i", &old).expect_err("a downgrade is refused");

    msiexec("/x", &new).expect("uninstalled");
    assert!(!windows.path(AGENT).exists() && !windows.path(CLI).exists());
    windows.wait_for_agent_to_end();
    eventually("the service to be gone", || {
        service_is(&windows, "STATE")
            .err()
            .ok_or_else(|| "it exists".to_owned())
    });
    assert!(!path().contains("ha-agent"), "{}", path());
    assert_eq!(windows.read(IDENTITY), identity);

    msiexec("/i", &old).expect("installed again");
    eventually("the node to run on its data", || windows.cli(&["status"]));
    eventually("node-2 to be back", is_member);
    assert_eq!(cluster.wait_for_holder(ha_tests::wine::BOUND), 1);
}
