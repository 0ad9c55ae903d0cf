//! What the tests of all crates share: skips, timing assertions, turns and the manual's tables.

pub mod cargo;
mod current_test;
pub mod generated;
pub mod loopback;
pub mod manual;
pub mod stalls;
pub mod states;
mod timing;
pub mod turn;

use std::fs::File;
use std::io::{self, Write};
use std::process::Command;
use std::sync::OnceLock;

pub use timing::{Timing, assert_ends_within, assert_failures, timing_failed};

/// Reports that the current test, or a part of it, cannot run on this machine.
///
/// # Panics
/// If `CI=true`, because CI must run every test. Also outside `tests/run`, because `cargo test`
/// would count the test as passed.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(
        std::env::var("CI").as_deref() != Ok("true"),
        "CI=true forbids skipping, but this test {reason}"
    );
    let line = format!("{}\t{}\t{reason}", current_test::name(), std::process::id());
    assert!(
        append("HA_TEST_SKIPS", &line).is_ok(),
        "this test {reason}; use tests/run, which reports it as skipped"
    );
}

/// Returns whether this process may create namespaces, and calls [`skip`] if it may not.
/// The user id does not tell: root in an unprivileged container may not.
#[track_caller]
pub fn require_namespaces() -> bool {
    current_test::assert_ignored();
    static ALLOWED: OnceLock<bool> = OnceLock::new();
    let allowed = *ALLOWED.get_or_init(|| {
        let probe = ["--net", "--mount", "true"];
        let output = Command::new("unshare").args(probe).output();
        output.is_ok_and(|output| output.status.success())
    });
    if !allowed {
        skip("needs root with permission to create namespaces");
    }
    allowed && has_programs(&["ip", "nft"])
}

/// Returns whether this user ID exists, and calls [`skip`] if it does not. A rootless container may
/// have only one.
#[track_caller]
pub fn require_user_id(id: u64) -> bool {
    let has_id = |range: &str| {
        let numbers: Vec<u64> = range.split_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [first, _, count] if (first..first + count).contains(&id))
    };
    // A kernel without user namespaces has no map.
    let exists =
        std::fs::read_to_string("/proc/self/uid_map").map_or(true, |map| map.lines().any(has_id));
    if !exists {
        skip("needs a user ID that this container lacks");
    }
    exists
}

/// A well-formed certificate, whose key was discarded.
pub const CA_CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIHaMIGNoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAkNBMCAXDTI3MDEwMzAy
NDIwNVoYDzIxMjYxMjEwMDI0MjA1WjANMQswCQYDVQQDDAJDQTAqMAUGAytlcAMh
AG2tAI2I3WeAvVNFf+GOTuRnIddBxsiKT2RsHuT3z66KoxAwDjAMBgNVHRMEBTAD
AQH/MAUGAytlcANBAInFzJgNPXfU0o5yFJsEUH9ftfmRD5KOkQO2/5ZM6y5EH+Tf
cLEiAklckxxkL4zcnX6X95dRrcFoT/KaLKZ8qAA=
-----END CERTIFICATE-----
";

/// Returns whether all these programs are installed, and calls [`skip`] if they are not.
#[track_caller]
pub fn require_programs(programs: &[&str]) -> bool {
    current_test::assert_ignored();
    has_programs(programs)
}

#[track_caller]
fn has_programs(programs: &[&str]) -> bool {
    let mut missing = programs.to_vec();
    missing.retain(|program| find_program(program).is_none());
    if !missing.is_empty() {
        skip(&format!("needs {} (not installed)", missing.join(", ")));
    }
    missing.is_empty()
}

/// Searches `PATH` and the system directories for a program.
pub fn find_program(name: &str) -> Option<std::path::PathBuf> {
    let path = std::env::var("PATH").unwrap_or_default();
    path.split(':')
        .chain(["/usr/sbin", "/usr/bin", "/sbin", "/bin"])
        .map(|directory| std::path::Path::new(directory).join(name))
        .find(|candidate| candidate.is_file())
}

/// Prints a line that is visible even if the test passes.
pub fn print_uncaptured(line: &str) {
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Appends a line to the file that an environment variable names.
fn append(variable: &str, line: &str) -> io::Result<()> {
    let path = std::env::var_os(variable).ok_or(io::ErrorKind::NotFound)?;
    let mut file = File::options().append(true).open(path)?;
    file.write_all(format!("{line}\n").as_bytes())
}
