//! Tests the help and the error messages of `ha-agent`.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};

const CLUSTER: &str = r#"
[cluster]
name = "test"
[[backend]]
name = "b"
check = { tcp = 5022 }
[[backend.server]]
name = "s"
node = "node-22"
"#;

fn agent(dir: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_ha-agent"))
        .current_dir(dir)
        .args(args)
        .output()
        .expect("it runs")
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// A directory with `agent.toml` and `cluster.toml`.
fn files(listen: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let agent = format!(
        "name = \"node-1\"\ndata_dir = \"{}\"\nlisten = \"{listen}\"\nvip = \"bind\"\n",
        data.display()
    );
    std::fs::write(dir.path().join("agent.toml"), agent).expect("a file");
    std::fs::write(dir.path().join("cluster.toml"), CLUSTER).expect("a file");
    dir
}

/// The node's own agent has the port, so advice to change the port would mislead.
#[test]
fn an_existing_node_is_reported_before_preflight_runs() {
    let port = TcpListener::bind("127.0.0.1:0").expect("a port");
    let dir = files(&port.local_addr().expect("bound").to_string());
    let init = [
        "init",
        "--config",
        "agent.toml",
        "--cluster",
        "cluster.toml",
    ];
    let created = agent(dir.path(), &[&init[..], &["--skip-preflight"]].concat());
    assert!(created.status.success(), "{}", text(&created));
    let token = ["--token", "ha1-nonsense"];
    let join = ["join", "127.0.0.1:1", "--config", "agent.toml"];
    for args in [&init[..], &[&join[..], &token].concat()] {
        let again = agent(dir.path(), args);
        let text = text(&again);
        assert_eq!(again.status.code(), Some(1), "{text}");
        assert!(
            text.contains("already contains the data of node") && text.contains("ha-agent run"),
            "{text}"
        );
        assert!(!text.contains("is in use"), "{text}");
    }
}

#[test]
fn check_lists_the_nodes_that_it_cannot_verify() {
    let dir = files("127.0.0.1:7400");
    let checked = agent(dir.path(), &["check", "--cluster", "cluster.toml"]);
    let text = text(&checked);
    assert!(checked.status.success(), "{text}");
    assert!(
        text.contains("the configuration is valid") && text.contains("node-22"),
        "{text}"
    );
}

#[test]
fn the_help_shows_the_default_configuration_path() {
    let dir = tempfile::tempdir().expect("a directory");
    let help = text(&agent(dir.path(), &["run", "--help"]));
    assert!(
        help.contains("[default: /etc/ha-agent/agent.toml]"),
        "{help}"
    );
    let help = text(&agent(dir.path(), &["cleanup", "--help"]));
    assert!(
        help.contains("Ignored") && !help.contains("agent.toml"),
        "{help}"
    );
}

#[test]
fn usage_errors_use_the_requested_format() {
    let dir = tempfile::tempdir().expect("a directory");
    for args in [
        &["frobnicate", "--output", "json"][..],
        &["--output=json", "init"],
        &["preflight", "--json", "--member"],
    ] {
        let wrong = agent(dir.path(), args);
        assert_eq!(wrong.status.code(), Some(2), "{}", text(&wrong));
        assert!(wrong.stderr.is_empty(), "{}", text(&wrong));
        let json: serde_json::Value = serde_json::from_slice(&wrong.stdout).expect("JSON");
        let error = json["error"].as_str().expect("words");
        assert!(!error.is_empty() && !error.contains("error:"), "{error}");
    }
    let wrong = agent(dir.path(), &["frobnicate"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong).contains("Usage:"), "{}", text(&wrong));
}

const INIT: [&str; 4] = [
    "init",
    "--config=agent.toml",
    "--cluster=cluster.toml",
    "--skip-preflight",
];

#[test]
fn check_and_init_agree_on_a_saved_file() {
    let marked = format!("\u{feff}{}", CLUSTER.replace('\n', "\r\n"));
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let bare = CLUSTER.replace("5022", "5022, probe_interval = 15");
    let invisible = format!("# \u{200e}{CLUSTER}");
    for (content, code, message) in [
        (marked.into_bytes(), 0, ""),
        (utf16, 0, ""),
        (bare.into_bytes(), 0, "warning: cluster.toml:6: probe_int"),
        (invisible.into_bytes(), 8, "cluster.toml:1: "),
        (b"\n# B\xfcro\r\n".to_vec(), 8, "cluster.toml:2: "),
    ] {
        let dir = files("127.0.0.1:7400");
        std::fs::write(dir.path().join("cluster.toml"), content).expect("a file");
        for args in [&["check", "--cluster=cluster.toml"][..], &INIT] {
            let ran = agent(dir.path(), args);
            let is_right = ran.status.code() == Some(code) && text(&ran).contains(message);
            assert!(is_right, "{args:?}: {}", text(&ran));
        }
    }
}

#[test]
fn a_failed_init_does_not_block_the_next() {
    let dir = files("127.0.0.1:7400");
    let long = format!("# {}{CLUSTER}", "x".repeat(100_000));
    std::fs::write(dir.path().join("cluster.toml"), long).expect("a file");
    // The file size limit kills the process while it writes the Raft log.
    let killed = Command::new("sh")
        .current_dir(dir.path())
        .args(["-c", "ulimit -c 0; ulimit -f 64; exec \"$0\" \"$@\""])
        .arg(env!("CARGO_BIN_EXE_ha-agent"))
        .args(INIT)
        .output();
    assert!(!killed.expect("it runs").status.success());
    let again = agent(dir.path(), &INIT);
    assert!(again.status.success(), "{}", text(&again));
    assert!(!dir.path().join("data/next-node").exists());
}

#[test]
fn init_keeps_a_node_whose_swap_was_interrupted() {
    let dir = files("127.0.0.1:7400");
    let at = |name: &str| dir.path().join(name);
    assert!(agent(dir.path(), &INIT).status.success());
    let identity = || std::fs::read(at("data/identity.json")).expect("an identity");
    let before = identity();
    std::fs::rename(at("data"), at("staged")).expect("a node");
    ha_setup_bootstrap::identity::Identity::make_directory(&at("data")).expect("a directory");
    std::fs::rename(at("staged"), at("data/next-node")).expect("a node");
    let marker = r#"{"before":"before-1","kept":true}"#;
    std::fs::write(at("data/switch.json"), marker).expect("a file");
    let again = text(&agent(dir.path(), &INIT));
    assert!(again.contains("already contains the data"), "{again}");
    assert_eq!(identity(), before);
}

#[test]
fn a_backup_whose_passphrase_included_a_byte_order_mark_opens() {
    let (dir, typed) = (files("127.0.0.1:7400"), "made up for this test");
    let at = |name: &str| dir.path().join(name);
    std::fs::write(at("saved"), format!("\u{feff}{typed}\r\n")).expect("a file");
    let export = [
        "export",
        "new",
        "--config=agent.toml",
        "--passphrase-file=saved",
    ];
    for args in [INIT, export] {
        let ran = agent(dir.path(), &args);
        assert!(ran.status.success(), "{}", text(&ran));
    }
    let new = std::fs::read(at("new")).expect("a backup");
    let content = ha_trust::passphrase::decrypt(typed, &new).expect("the typed passphrase");
    let old = ha_trust::passphrase::encrypt(&format!("\u{feff}{typed}"), &content);
    let old = old.expect("a backup as 0.2 made it");
    ha_setup_migrate::open_backup(typed, &old).expect("the typed passphrase");
    std::fs::write(at("old"), old).expect("a file");
    std::fs::remove_dir_all(at("data")).expect("the data directory");
    let restore = ["restore", "old", export[2], export[3], "--skip-preflight"];
    let restored = agent(dir.path(), &restore);
    assert!(restored.status.success(), "{}", text(&restored));
}
