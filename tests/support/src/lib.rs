//! Reports skipped tests and failed timing assertions to `tests/run`.
//!
//! `tests/run` never retries a failed test. Under it, a failed [`assert_timing!`] is recorded and
//! the test continues, so every safety assertion after it still runs. `tests/run` then repeats the
//! recorded tests. Under plain `cargo test`, and on the last attempt, the macro is an `assert!`.

pub mod generated;
pub mod loopback;
pub mod manual;
pub mod states;
pub mod turn;

use std::fs::File;
use std::io::{self, Write};
use std::panic::Location;
use std::process::Command;
use std::sync::OnceLock;

/// The kinds of assertion that a busy machine can fail. No other assertion is retried.
#[derive(Clone, Copy, Debug)]
pub enum Timing {
    /// An upper limit on the time for which clients get no service.
    Downtime,
    /// A limit on how long an operation takes or how late a timer fires.
    Latency,
    /// No failover or visible connection error happens beyond those that the test causes.
    Stability,
    /// The run collected enough data for a verdict.
    Coverage,
}

/// Like `assert!`, but `tests/run` may retry the test. The first argument names a [`Timing`].
///
/// Never use it for two VIP owners, a lost write, corrupt data or a panic.
#[macro_export]
macro_rules! assert_timing {
    ($kind:ident, $condition:expr $(,)?) => {
        $crate::assert_timing!($kind, $condition, "{}", stringify!($condition))
    };
    ($kind:ident, $condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            $crate::timing_failed($crate::Timing::$kind, &format!($($message)+));
        }
    }};
}

/// Queues the current test for a retry and returns.
///
/// # Panics
/// If the test cannot be retried.
#[track_caller]
pub fn timing_failed(kind: Timing, message: &str) {
    let assertion = format!("{kind:?} at {}", Location::caller());
    let summary: String = message
        .lines()
        .take(1)
        .flat_map(str::chars)
        .take(200)
        .collect();
    assert!(
        queue_retry(&format!("{assertion}: {summary}")).is_ok(),
        "timing assertion failed ({kind:?}): {message}"
    );
    print_uncaptured(&format!("TIMING: {}: {assertion}: {message}", test_name()));
}

fn queue_retry(assertion: &str) -> io::Result<()> {
    std::env::var_os("HA_TEST_RETRIES").ok_or(io::ErrorKind::NotFound)?;
    let (program, directory) = (std::env::current_exe()?, std::env::current_dir()?);
    let test = test_name();
    // Only a test's own thread has its name. A retry under another name would run nothing and pass.
    let list = ["--list", "--format=terse", "--exact", &test];
    let listed = Command::new(&program).args(list).output()?;
    if listed.stdout != format!("{test}: test\n").as_bytes() {
        return Err(io::Error::other("not on the thread of a test"));
    }
    let (directory, program) = (directory.display(), program.display());
    let line = format!("{directory}\t{program}\t{test}\t{assertion}");
    append("HA_TEST_RETRIES", &line)
}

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
    let line = format!("{}\t{}\t{reason}", test_name(), std::process::id());
    assert!(
        append("HA_TEST_SKIPS", &line).is_ok(),
        "this test {reason}; use tests/run, which reports it as skipped"
    );
}

/// Returns whether this process may create namespaces, and calls [`skip`] if it may not.
/// The user id does not tell: root in an unprivileged container may not.
#[track_caller]
pub fn require_namespaces() -> bool {
    static ALLOWED: OnceLock<bool> = OnceLock::new();
    let allowed = *ALLOWED.get_or_init(|| {
        let probe = ["--net", "--mount", "true"];
        let output = Command::new("unshare").args(probe).output();
        output.is_ok_and(|output| output.status.success())
    });
    if !allowed {
        skip("needs root with permission to create namespaces");
    }
    allowed && require_programs(&["ip", "nft"])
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

/// Returns whether all these programs are installed, and calls [`skip`] if they are not.
#[track_caller]
pub fn require_programs(programs: &[&str]) -> bool {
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

fn test_name() -> String {
    let thread = std::thread::current();
    thread.name().unwrap_or("unnamed thread").to_owned()
}

/// Appends a line to the file that an environment variable names.
fn append(variable: &str, line: &str) -> io::Result<()> {
    let path = std::env::var_os(variable).ok_or(io::ErrorKind::NotFound)?;
    let mut file = File::options().append(true).open(path)?;
    file.write_all(format!("{line}\n").as_bytes())
}
