//! Checks that everything a release offered to scripts and other programs still exists.
//!
//! The public surface is a set of one-line items. `released/` has one snapshot per release,
//! recorded by this code from that release's binaries and sources. `docs/dev/testing.md` explains
//! how to add one.

mod commands;
mod config;
mod http;
mod json;
mod reference;
mod rust_api;
mod session;
mod sources;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::process::{self, Finished};

type Items = BTreeSet<String>;

const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn released_commands_and_flags_exist() {
    assert_kept(&["cli"], &commands::collect());
}

#[test]
fn released_configuration_keys_and_values_are_accepted() {
    assert_kept(&["key", "value"], &config::collect());
}

#[test]
fn released_exit_codes_json_routes_and_metrics_are_unchanged() {
    assert_kept(&["exit", "json", "http", "metric"], &session::collect());
}

#[test]
fn released_grpc_methods_and_fields_exist() {
    assert_kept(&["proto"], &sources::proto());
}

#[test]
fn the_released_rust_api_of_ha_proto_is_unchanged() {
    assert_kept(&["rust"], &rust_api::collect());
}

#[test]
fn released_golden_lines_are_unchanged() {
    assert_kept(&["golden"], &sources::golden());
}

#[test]
fn the_version_names_a_commit_of_this_checkout() {
    let root = sources::root();
    let is_commit = |name: &str| {
        let mut git = Command::new("git");
        git.current_dir(&root).args(["cat-file", "commit", name]);
        git.output().is_ok_and(|output| output.status.success())
    };
    for name in ["ha-agent", "ha-cli"] {
        let line = run(name, &["--version"]).ok().unwrap();
        let words: Vec<_> = line.split_whitespace().collect();
        assert_eq!(words[..2], [name, env!("CARGO_PKG_VERSION")]);
        if root.join(".git").exists() && is_commit("HEAD") {
            let commit = words.get(2).expect(&line).trim_matches(['(', ')']);
            assert!(is_commit(commit.trim_end_matches("-dirty")), "{line}");
        }
    }
}

#[test]
#[ignore = "writes the snapshot of a new release"]
fn record_the_snapshot_of_a_release() {
    let version = run("ha-agent", &["--version"]).ok().unwrap();
    let version = version.split_whitespace().nth(1).unwrap();
    let path = fixture(&format!("released/{version}.txt"));
    assert!(!path.exists(), "{} must not change", path.display());
    let parts = [
        commands::collect(),
        config::collect(),
        session::collect(),
        sources::proto(),
        rust_api::collect(),
        sources::golden(),
    ];
    let lines: String = parts
        .into_iter()
        .flatten()
        .map(|item| item + "\n")
        .collect();
    fs::write(path, lines).unwrap();
}

/// Asserts that `current` has every released item whose first word is one of `kinds`.
#[track_caller]
fn assert_kept(kinds: &[&str], current: &Items) {
    let mut missing = String::new();
    for kind in kinds {
        let mut count = 0;
        for entry in fs::read_dir(fixture("released")).unwrap() {
            let entry = entry.unwrap();
            let snapshot = fs::read_to_string(entry.path()).unwrap();
            for item in snapshot.lines().filter(|item| item.starts_with(kind)) {
                count += 1;
                if !current.contains(item) {
                    missing += &format!("  {}: {item}\n", entry.file_name().display());
                }
            }
        }
        assert!(count > 0, "the snapshots have no {kind} items");
    }
    assert!(
        missing.is_empty(),
        "These released items changed or are gone. Restore them; do not edit the snapshot.\n{missing}"
    );
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/surface")
        .join(name)
}

/// A command for `ha-agent` or `ha-cli` that ignores the developer's own settings.
fn program(name: &str) -> Command {
    let mut command = Command::new(match name {
        "ha-agent" => agent_program(),
        "ha-cli" => cli_program(),
        _ => panic!("unknown program {name}"),
    });
    command
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

fn run(name: &str, args: &[&str]) -> Finished {
    let mut command = program(name);
    command.args(args);
    process::run(command, b"", TIMEOUT)
}
