//! Rules for the source tree and the manual that the compiler cannot check.

mod builds;
mod figures;
mod ignored;
mod layers;
mod links;
mod requirements;

use std::fs;
use std::path::{Path, PathBuf};

/// The only files that may select code by operating system.
const PLATFORM_SELECTORS: &[&str] = &[
    "agent/config/src/agent_file/platform.rs",
    "agent/vip-kernel/src/lib.rs",
    "agent/health-check/src/lib.rs",
    "agent/notify/src/tls/platform.rs",
    "agent/os/src/clock.rs",
    "agent/os/src/fault.rs",
    "agent/os/src/fs.rs",
    "agent/os/src/ipc.rs",
    "agent/os/src/lib.rs",
    "agent/os/src/machine.rs",
    "agent/os/src/paths.rs",
    "agent/os/src/process.rs",
    "agent/os/src/service.rs",
    "agent/os/src/source_ports.rs",
    "agent/os/src/users.rs",
    "agent/vip-native/src/lib.rs",
    "agent/vip-packet/src/lib.rs",
    "agent/proxy/src/lib.rs",
    "agent/vip/src/lib.rs",
    "agent/setup/src/install.rs",
    "agent/src/main.rs",
    "agent/node-host/src/platform.rs",
    "agent/setup/src/preflight.rs",
    "agent/setup/src/preflight/windows.rs",
    "agent/src/service_manager.rs",
    "agent/setup/src/setup/platform.rs",
    "agent/os/src/desktop.rs",
];

const RUST_DIRECTORIES: [&str; 5] = ["agent", "cli", "proto", "simulations", "tests"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The relative path and the text of every Rust file.
fn sources() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for top in RUST_DIRECTORIES {
        collect(&root().join(top), &mut found);
    }
    found.retain(|path| path.extension().is_some_and(|e| e == "rs"));
    let top = root();
    let path = |p: &Path| p.strip_prefix(&top).unwrap().display().to_string();
    let mut sources: Vec<_> = found
        .iter()
        .map(|p| (path(p), fs::read_to_string(p).unwrap()))
        .collect();
    sources.sort();
    assert!(sources.len() > 200, "found too few sources");
    sources
}

/// Adds the files of a directory and its subdirectories.
fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" {
            collect(&path, found);
        } else if path.is_file() {
            found.push(path);
        }
    }
}

fn none(complaints: Vec<String>) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn every_file_begins_with_a_module_comment() {
    let bare = |(path, text): &(String, String)| {
        let opens = text.trim_start();
        (!opens.starts_with("//!")).then(|| format!("{path}: begin with `//!` and its topic"))
    };
    none(sources().iter().filter_map(bare).collect());
}

#[test]
fn platform_conditions_are_only_in_the_listed_files() {
    // Other files may choose a text or a setting with the constant `ha_os::WINDOWS`.
    let selects_platform = |line: &str| {
        let condition = ["cfg(", "cfg!(", "cfg_attr("].map(|start| line.split_once(start));
        let names_platform = |(_, rest): (&str, &str)| {
            let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
            words.any(|word| ["target_os", "target_family", "unix", "windows"].contains(&word))
        };
        // A test module may need one platform's tools.
        !line.contains("cfg(all(test, ") && condition.into_iter().flatten().any(names_platform)
    };
    let complaints = sources()
        .iter()
        .filter(|(path, _)| {
            (path.starts_with("agent/") || path.starts_with("cli/"))
                && path.contains("src/")
                && !PLATFORM_SELECTORS.contains(&path.as_str())
        })
        .filter(|(_, text)| text.lines().any(selects_platform))
        .map(|(path, _)| format!("{path} has a platform condition: move that code to ha-os"))
        .collect();
    none(complaints);
}

#[test]
fn targets_whose_tests_do_not_run_have_none() {
    // Each test program takes time to link, so `tests/run` builds none for these.
    let untested = [
        "agent/manual/",
        "agent/setup-migrate/",
        "agent/version/",
        "cli/src/main.rs",
        "simulations/src/cluster",
        "simulations/src/main.rs",
        "simulations/src/shrink",
        "simulations/src/sweep",
        "tests/bench/src/bin/",
        "tests/support/",
        "tests/src/bin/",
    ];
    let complaints = sources()
        .iter()
        .filter(|(path, _)| untested.iter().any(|start| path.starts_with(start)))
        .filter(|(_, text)| text.contains("#[test]") || text.contains("#[tokio::test"))
        .map(|(path, _)| format!("{path} has tests that never run: move them to a library"))
        .collect();
    none(complaints);
}

/// The libraries set `doctest = false`, because rustdoc takes seconds to find no test.
#[test]
fn no_comment_has_a_doctest() {
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        let lines = text.lines().map(str::trim);
        let fences =
            lines.filter(|line| line.starts_with("/// ```") || line.starts_with("//! ```"));
        if fences.step_by(2).any(|opening| !opening.ends_with("text")) {
            complaints.push(format!("{path} has a doctest, which never runs: write a unit test, or mark the block as `text`"));
        }
    }
    none(complaints);
}
