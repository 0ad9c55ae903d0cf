//! The MSI, `ha-agent setup` and the life cycle of the service.

use std::path::Path;

use ha_tests::cluster::Cluster;
use ha_tests::cluster::script;
use ha_tests::netns::Machine;
use ha_tests::process;
use ha_tests::system::System as _;
use ha_tests::wine::{AGENT, BOUND, CLI, Windows, program};

use crate::{eventually, has, is_ready, plan, setup_line, words};

const CONFIG: &str = r"C:\ProgramData\ha-agent\agent.toml";
const CHANGES: &str = r"C:\ProgramData\ha-agent\setup-changes.json";
const IDENTITY: &str = r"C:\ProgramData\ha-agent\data\identity.json";
const ENVIRONMENT: &str = r"HKLM\System\CurrentControlSet\Control\Session Manager\Environment";
const SERVICE: &str = r"HKLM\System\CurrentControlSet\Services\ha-agent";

const PACKAGE: &str = concat!("ha-agent-", env!("CARGO_PKG_VERSION"), "-x64");

/// Builds the MSI, the zip and the packages of `tests/windows/upgrade-msis` into a directory.
fn build_packages(dir: &Path) {
    let agent = program("ha-agent");
    let mut package = script("packaging/windows/package");
    package.arg("--binaries").args(agent.parent());
    for mut command in [package, script("tests/windows/upgrade-msis")] {
        // A temporary package needs no compression.
        command.arg(dir).env("ZIPOPT", "-0");
        let built = process::run(command, b"", BOUND * 3);
        built.ok().expect("packages");
    }
}

/// The columns after `key` in its row of a table, or none if the table lacks the key.
fn row(msi: &Path, table: &str, key: &str) -> Vec<String> {
    let text = process::must(&["msiinfo", "export", &msi.to_string_lossy(), table], "");
    let start = format!("{key}\t");
    let rows = text.lines().filter_map(|line| line.strip_prefix(&start));
    rows.flat_map(|row| row.split('\t'))
        .map(str::to_owned)
        .collect()
}

/// Checks the entries whose effect wine cannot show.
fn check_tables(msi: &Path) {
    assert_eq!(row(msi, "Property", "REBOOT"), ["ReallySuppress"]);
    assert_eq!(
        row(msi, "Property", "MSIRESTARTMANAGERCONTROL"),
        ["Disable"]
    );
    assert_eq!(row(msi, "Property", "REINSTALLMODE"), ["amus"]);
    let action = |name| row(msi, "InstallExecuteSequence", name);
    assert_eq!(action("InstallInitialize"), ["", "1500"]);
    assert_eq!(action("RemoveExistingProducts"), ["", "1501"]);
    // `StopServices` waits only 30 s, so the wait for jobs must come before it.
    assert_eq!(action("WaitForJobs"), ["Installed", "1890"]);
    assert_eq!(action("StopServices")[1], "1900");
    assert_eq!(
        action("DeleteServices"),
        ["NOT UPGRADINGPRODUCTCODE", "2000"]
    );
    let numbers = env!("CARGO_PKG_VERSION").split(['-', '+']).next();
    let version = format!("{}.0", numbers.expect("a version"));
    for file in ["AgentExe", "CliExe"] {
        assert_eq!(row(msi, "File", file)[3..5], [&version, "1033"]);
        assert_eq!(row(msi, "MsiFileHash", file), [""; 0]);
    }
    for file in ["Licence", "Notices", "Sbom"] {
        assert_eq!(row(msi, "MsiFileHash", file).len(), 5, "{file}");
    }
}

/// The resources of an installed program, as a resource script.
fn resources(windows: &Windows, program: &str) -> String {
    let path = windows.path(program);
    process::must(
        &[
            "x86_64-w64-mingw32-windres",
            "-Orc",
            &path.to_string_lossy(),
        ],
        "",
    )
}

/// Runs what the hosted Windows runner runs, on a new machine.
fn run_hosted_script(machine: &Machine, packages: &Path) {
    let windows = Windows::boot(machine);
    let mut wine = windows.launcher("");
    wine.pop();
    let mut command = machine.command(script("tests/windows/msi").get_program());
    command.arg(packages).args(wine);
    let done = process::run(command, b"", BOUND * 5);
    assert_eq!(done.code, Some(0), "{}{}", done.text(), done.stderr);
}

fn service_is(windows: &Windows, state: &str) -> Result<(), String> {
    has(windows.run(&["sc", "query", "ha-agent"]).text(), state)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_msi_installs_upgrades_and_uninstalls_and_keeps_the_data() {
    if !is_ready() {
        return;
    }
    let cluster = Cluster::start(plan(3));
    let windows = Windows::boot(cluster.machine(2));
    let packages = windows.path(r"C:\packages");
    build_packages(&packages);
    let [old, new] = ["old", PACKAGE].map(|name| format!(r"C:\packages\{name}.msi"));
    check_tables(&windows.path(&new));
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
    assert!(!resources(&windows, AGENT).contains("VERSIONINFO"));
    let zip = packages.join(format!("{PACKAGE}.zip"));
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
    // An upgrade keeps the service, so it must raise the 40 s that 0.6.0 has set.
    let timeout = [SERVICE, "/v", "PreshutdownTimeout"];
    windows.must(
        &[
            &["reg", "add"],
            &timeout[..],
            &["/t", "REG_DWORD", "/d", "40000", "/f"],
        ]
        .concat(),
    );
    msiexec("/i", &new).expect("upgraded");
    let timeout = windows.must(&[&["reg", "query"], &timeout[..]].concat());
    assert!(timeout.contains(&format!("{:#x}", 320_000)), "{timeout}");
    let manual = windows
        .path(r"C:\Program Files\ha-agent")
        .join("docs/outages/start-here.md");
    assert!(manual.is_file());
    eventually("the upgraded service", || windows.cli(&["status"]));
    assert_ne!(windows.pids("ha-agent.exe"), running);
    eventually("node-2 to be back", is_member);
    for (program, name) in [(AGENT, "ha-agent.exe"), (CLI, "ha-cli.exe")] {
        let found = resources(&windows, program);
        for part in [
            "VERSIONINFO",
            name,
            "RT_MANIFEST",
            "asInvoker",
            "supportedOS",
        ] {
            assert!(found.contains(part), "no {part} in {found}");
        }
    }
    msiexec("/i", &old).expect_err("a downgrade is refused");

    let changes = |list: &str| {
        let record = std::fs::read(windows.path(CHANGES)).expect("a record");
        serde_json::from_slice::<serde_json::Value>(&record).expect("JSON")[list].take()
    };
    let made = changes("made");
    msiexec("/x", &new).expect("uninstalled");
    assert_eq!(changes("reverted"), made);
    assert!(!windows.path(AGENT).exists() && !windows.path(CLI).exists());
    assert!(!manual.exists());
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
    assert_eq!(cluster.wait_for_owner(ha_tests::wine::BOUND), 1);

    // A separate test would have to build the packages again.
    run_hosted_script(cluster.machine(3), &packages);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_given_command_signs_the_programs_and_the_msi() {
    if !is_ready() || !ha_tests::guard::ready(&["osslsigncode"]) {
        return;
    }
    let done = process::run(script("tests/windows/signing"), b"", BOUND * 3);
    assert_eq!(done.code, Some(0), "{}{}", done.text(), done.stderr);
}
