//! Builds the Windows programs, and a wine prefix that each test machine copies.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

use crate::cluster::script;
use crate::process::must;

/// The path of `ha-agent`, `ha-cli` or the test program `windows`, built for Windows.
/// `HA_WINDOWS_BIN_DIR` names a directory in which they are already built.
pub fn program(name: &str) -> PathBuf {
    static BUILT: OnceLock<BTreeMap<String, PathBuf>> = OnceLock::new();
    match std::env::var_os("HA_WINDOWS_BIN_DIR") {
        Some(dir) => Path::new(&dir).join(format!("{name}.exe")),
        None => BUILT.get_or_init(build)[name].clone(),
    }
}

fn build() -> BTreeMap<String, PathBuf> {
    let output = script("packaging/windows/cargo")
        .args(["build", "--profile=wine", "--bins", "--test=windows"])
        .args(["--quiet", "--message-format=json-render-diagnostics"])
        .stderr(Stdio::inherit())
        .output()
        .expect("the script starts");
    assert!(
        output.status.success(),
        "the Windows programs do not build: run packaging/windows/toolchain first"
    );
    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        let name = message["target"]["name"].as_str()?.to_owned();
        Some((name, message["executable"].as_str()?.into()))
    };
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter_map(executable).collect()
}

/// A fresh Windows Server prefix beside the test programs. Creating it takes about ten
/// seconds, so it is kept between runs.
pub(super) fn template() -> &'static Path {
    static PREFIX: OnceLock<PathBuf> = OnceLock::new();
    PREFIX.get_or_init(|| {
        let prefix = ha_test_support::cargo::profile_dir().join("wine-prefix");
        if !prefix.exists() {
            let new = prefix.with_extension(std::process::id().to_string());
            create(&new);
            // Another test program may have been faster.
            if std::fs::rename(&new, &prefix).is_err() {
                std::fs::remove_dir_all(&new).expect("the unused prefix is removed");
            }
        }
        prefix
    })
}

fn create(prefix: &Path) {
    std::fs::create_dir_all(prefix).expect("a directory for the prefix");
    // Without a network, wine cannot offer to download its .NET and browser components.
    let script = r"wine wineboot --init && wine winecfg -v win10 &&
        wine reg add 'HKLM\System\CurrentControlSet\Control\ProductOptions' /v ProductType /d ServerNT /f &&
        wineserver --wait";
    let mut command = Command::new("unshare");
    command.arg("--net").args(super::FIXED_LAYOUT);
    command.args(["sh", "-c", script]);
    super::configure(&mut command, prefix);
    let status = command.stdout(Stdio::null()).status();
    assert!(status.is_ok_and(|s| s.success()), "`{script}` failed");

    let library = prefix.join("drive_c/windows/system32/bcryptprimitives.dll");
    if !library.exists() {
        compile(include_str!("process_prng.c"), "-shared", &library);
    }
}

pub(super) fn compile(source: &str, options: &str, output: &Path) {
    let line = format!("x86_64-w64-mingw32-gcc -Wall -Wextra -Werror -xc - {options} -o");
    let words: Vec<&str> = line.split(' ').chain(output.to_str()).collect();
    must(&words, source);
}
