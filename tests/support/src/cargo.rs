//! Runs Cargo and the project's scripts from a program that Cargo has started.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The root of the checkout that this program was built from.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A command for `program` without the variables that Cargo has set for this process. Build scripts
/// watch some of them, so a nested Cargo would rebuild their crates.
pub fn clean_command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        let is_of_package = text.starts_with("CARGO_MANIFEST_") || text.starts_with("CARGO_PKG_");
        if is_of_package || text == "OUT_DIR" {
            command.env_remove(name);
        }
    }
    command
}

/// A Cargo command, such as `build`, in the workspace.
pub fn command(name: &str) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = clean_command(cargo);
    command.current_dir(workspace()).arg(name);
    command
}

/// Builds `ha-agent` and `ha-cli` as `cargo test` does, in the profile of this program.
pub fn build_programs() -> Command {
    let mut command = command("build");
    // The whole workspace and an example give each dependency the features that it has in the tests.
    // With any other selection, Cargo would build the dependencies a second time.
    command.args(["--workspace", "--example=demo"]);
    command.args(["--bin=ha-agent", "--bin=ha-cli"]);
    if profile_dir().ends_with("release") {
        command.arg("--release");
    }
    command
}

/// The directory in which Cargo puts the programs of this program's profile.
pub fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("the running executable is known");
    let dir = exe.parent().expect("an executable is in a directory");
    let depth = match dir.file_name().and_then(|name| name.to_str()) {
        // A test program is in `build/PACKAGE/HASH/out`.
        Some("out") => 4,
        Some("examples") => 1,
        _ => 0,
    };
    let profile = dir.ancestors().nth(depth);
    profile.expect("the layout is Cargo's").to_owned()
}
