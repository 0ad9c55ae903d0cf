//! Identifies the running test, and asks its test program about it.

use std::io;
use std::process::Command;

/// libtest names the thread of a test after the test.
pub(crate) fn name() -> String {
    let thread = std::thread::current();
    thread.name().unwrap_or("unnamed thread").to_owned()
}

/// Whether the test program lists the running test with these options.
pub(crate) fn is_listed(options: &[&str]) -> io::Result<bool> {
    let test = name();
    let listed = Command::new(std::env::current_exe()?)
        .args(["--list", "--format=terse", "--exact", &test])
        .args(options)
        .output()?;
    Ok(listed.stdout == format!("{test}: test\n").as_bytes())
}

/// Fails a test that needs root or a program, but that plain `cargo test` would start.
///
/// CI has root and every program, so without this check only a new contributor would notice.
#[track_caller]
pub(crate) fn assert_ignored() {
    // Only `tests/run` checks this. A benchmark, or a test in a guest, starts no second process.
    if std::env::var_os("HA_TEST_SKIPS").is_none() {
        return;
    }
    let is_listed = |options| is_listed(options).expect("the test program lists its tests");
    // A thread that the test has started is not listed at all.
    assert!(
        is_listed(&["--ignored"]) || !is_listed(&[]),
        "this test needs root or a program: add #[ignore = \"needs ...: use tests/run\"]"
    );
}
