//! Finds `ha-agent` and `ha-cli` in `HA_BIN_DIR`, or builds them so that they are not stale.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

pub fn agent_program() -> String {
    program("ha-agent")
}

/// The directory with the binaries of a release or commit, which `tests/release` builds once.
/// `None` has been reported as a skip.
pub fn release_dir(name: &str) -> Option<PathBuf> {
    /// The exit code of `tests/release` if Git does not have the commit.
    const UNKNOWN_COMMIT: i32 = 3;
    let mut command = script("tests/release");
    let output = command.arg(name).stderr(Stdio::inherit()).output();
    let output = output.expect("tests/release starts");
    if output.status.code() == Some(UNKNOWN_COMMIT) {
        ha_testkit::skip(&format!("needs the Git history of {name}"));
        return None;
    }
    assert!(output.status.success(), "cannot build {name}");
    Some(String::from_utf8_lossy(&output.stdout).trim_end().into())
}

/// A script of the project, by its path from the workspace root.
pub fn script(path: &str) -> Command {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path));
    forget_cargo_variables(&mut command);
    command
}

/// A path in the cache outside the checkout, whose location `tests/cache` prints.
pub fn cached(path: &str) -> PathBuf {
    let output = script("tests/cache").output().expect("tests/cache starts");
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
    let profile = profile();
    // Naming packages would change features and rebuild the dependencies.
    let mut what = vec!["--workspace", "--bin", "ha-agent", "--bin", "ha-cli"];
    what.extend(profile.ends_with("release").then_some("--release"));
    cargo_build(&what);
    profile
}

/// The target directory of the running executable's profile.
fn profile() -> PathBuf {
    let exe = std::env::current_exe().expect("the running executable is known");
    exe.ancestors()
        .skip(1)
        .find(|dir| !dir.ends_with("deps"))
        .expect("an executable is in a directory")
        .to_owned()
}

/// Runs `cargo build` with these arguments, if the sources are there.
pub fn cargo_build(what: &[&str]) {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("a crate has a parent directory");
    if !workspace.join("agent/Cargo.toml").is_file() {
        return;
    }
    eprintln!("building {}", what.join(" "));
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace)
        .args(["build", "--quiet"])
        .args(what);
    forget_cargo_variables(&mut command);
    let status = command.status().expect("cargo can be started");
    assert!(status.success(), "the product does not build: {status}");
}

/// Removes the variables of `cargo test` that would make a nested cargo rerun build scripts.
fn forget_cargo_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_MANIFEST_") || text.starts_with("CARGO_PKG_") {
            command.env_remove(name);
        }
    }
}
