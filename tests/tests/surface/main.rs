//! Checks that what the latest release offered to scripts and other programs still exists.
//!
//! The public surface is a set of one-line items. `released/` has the snapshot of that release,
//! recorded by this code from its binaries and sources, and `removals.rs` lists the deliberate
//! breaks. `docs/dev/testing.md` explains how to record the next snapshot.

mod commands;
mod config;
mod http;
mod json;
mod reference;
mod removals;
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

const SNAPSHOT: &str = include_str!("released/0.7.0.txt");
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

/// Asserts that `current` has every released item whose first word is one of `kinds`, and none of
/// those that are listed as removed.
#[track_caller]
fn assert_kept(kinds: &[&str], current: &Items) {
    let mut wrong = String::new();
    for kind in kinds {
        let released = Vec::from_iter(SNAPSHOT.lines().filter(|item| item.starts_with(kind)));
        assert!(!released.is_empty(), "the snapshot has no {kind} items");
        for item in released {
            match (current.contains(item), removals::covers(item)) {
                (false, false) => wrong += &format!("  changed or gone: {item}\n"),
                (true, true) => wrong += &format!("  listed as removed, but exists: {item}\n"),
                _ => {}
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "Do not edit the snapshot. Restore a missing item, or list it in removals.rs.\n{wrong}"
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
