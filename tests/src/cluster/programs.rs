//! Finds `ha-agent` and `ha-cli` in `HA_BIN_DIR`, or builds them so that they are not stale.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use ha_test_support::cargo;

pub fn agent_program() -> String {
    program("ha-agent")
}

/// The directory with the binaries of a release or commit, which `tests/scripts/release` builds once.
/// `None` has been reported as a skip.
pub fn release_dir(name: &str) -> Option<PathBuf> {
    /// The exit code of `tests/scripts/release` if Git does not have the commit.
    const UNKNOWN_COMMIT: i32 = 3;
    let mut command = script("tests/scripts/release");
    let output = command.arg(name).stderr(Stdio::inherit()).output();
    let output = output.expect("tests/scripts/release starts");
    if output.status.code() == Some(UNKNOWN_COMMIT) {
        ha_test_support::skip(&format!("needs the Git history of {name}"));
        return None;
    }
    assert!(output.status.success(), "cannot build {name}");
    Some(String::from_utf8_lossy(&output.stdout).trim_end().into())
}

/// A script of the project, by its path from the workspace root.
pub fn script(path: &str) -> Command {
    cargo::clean_command(cargo::workspace().join(path))
}

/// A path in the cache outside the checkout, whose location `tests/scripts/cache` prints.
pub fn cached(path: &str) -> PathBuf {
    let output = script("tests/scripts/cache")
        .output()
        .expect("tests/scripts/cache starts");
    Path::new(String::from_utf8_lossy(&output.stdout).trim_end()).join(path)
}

pub fn cli_program() -> String {
    program("ha-cli")
}

fn program(name: &str) -> String {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    let path = DIR.get_or_init(directory).join(name);
    assert!(
        path.is_file(),
        "{} is not there: `cargo build --bin {name}`, or set HA_BIN_DIR",
        path.display()
    );
    path.to_string_lossy().into_owned()
}

fn directory() -> PathBuf {
    if let Some(dir) = std::env::var_os("HA_BIN_DIR") {
        return dir.into();
    }
    eprintln!("building ha-agent and ha-cli");
    run_build(&mut cargo::build_programs());
    cargo::profile_dir()
}

/// Runs `cargo build` with these arguments, if the sources are there.
pub fn cargo_build(what: &[&str]) {
    eprintln!("building {}", what.join(" "));
    run_build(cargo::command("build").args(what));
}

fn run_build(command: &mut Command) {
    if !cargo::workspace().join("agent/Cargo.toml").is_file() {
        return;
    }
    let status = command.arg("--quiet").status();
    let status = status.expect("cargo can be started");
    assert!(status.success(), "the product does not build: {status}");
}
