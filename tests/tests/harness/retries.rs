//! Plants faults under `tests/run` and checks that only timing failures are retried.

use std::process::Command;
use std::time::Duration;

use ha_tests::netns::{Topology, VIP4};
use ha_tests::observer::Observer;
use ha_tests::process::{self, Process};
use ha_tests::turn::Turn;
use ha_tests::{assert_timing, require_root, wait};

use crate::{SOON, answers, give};

/// Runs [`planted`] with one list of faults per attempt. Checks the exit code, that there was one
/// attempt per list, and that the output contains `message`.
#[track_caller]
fn check(attempts: &[&str], code: i32, message: &str) {
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&plan, attempts.join("\n") + "\n").unwrap();
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/run"));
    command.arg("--exec").arg(std::env::current_exe().unwrap());
    command.env_remove("HA_TEST_FAILURES");
    command.args(["--ignored", "--exact", "retries::planted"]);
    command.env("HA_PLANTED", plan.path()).env_remove("CI");
    let ran = process::run(command, b"", Duration::from_secs(1800));
    let output = ran.text() + &ran.stderr;
    assert_eq!(ran.code, Some(code), "{output}");
    assert!(output.contains(message), "{output}");
    let count = output.matches("running 1 test").count();
    assert_eq!(count, attempts.len(), "{output}");
}

#[test]
fn a_timing_failure_is_retried_twice() {
    check(&["slow", ""], 0, "Latency at");
    check(&["slow", "slow", "slow"], 1, "timing assertion failed");
}

#[test]
fn a_timing_failure_on_another_thread_fails_the_run() {
    check(&["slow-thread"], 1, "timing assertion failed");
}

#[test]
fn a_single_panic_in_a_child_process_fails_the_run() {
    check(&["panic"], 1, "the child panicked");
    check(&["slow", "panic"], 1, "the child panicked");
}

#[test]
fn a_single_split_brain_fails_the_run_even_after_a_timing_failure() {
    require_root!();
    check(&["slow split-brain", ""], 1, "two machines answered");
}

#[test]
fn skipped_tests_are_counted() {
    check(&["skip"], 0, "1 needs a printer");
    check(&["skip"], 0, "test retries::planted ... skipped");
    check(&["skip"], 0, "\n0 passed, 0 failed, 1 skipped");
}

#[test]
fn a_skipped_test_fails_where_it_would_count_as_passed() {
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&plan, "skip\n").unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "retries::planted"]);
    command.env_clear().env("HA_PLANTED", plan.path());
    let failure = process::run(command, b"", SOON).ok().unwrap_err();
    assert!(
        failure.contains("needs a printer; use tests/run"),
        "{failure}"
    );
}

#[test]
#[ignore = "runs as the child process of the other tests in this module"]
fn planted() {
    let path = std::env::var_os("HA_PLANTED").expect("the parent test sets HA_PLANTED");
    let plan = std::fs::read_to_string(&path).unwrap();
    let (faults, later) = plan.split_once('\n').unwrap_or_default();
    std::fs::write(&path, later).unwrap();
    let slow = || assert_timing!(Latency, false, "planted delay");
    for fault in faults.split_whitespace() {
        match fault {
            "slow" => slow(),
            "slow-thread" => std::thread::spawn(slow).join().unwrap(),
            "skip" => ha_tests::guard::skip("needs a printer"),
            "panic" => child_panic(),
            "split-brain" => split_brain(),
            other => panic!("unknown fault {other}"),
        }
    }
}

/// Starts a Rust program that panics: this test, with a plan that does not exist.
fn child_panic() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "retries::planted"]);
    command.env("HA_PLANTED", dir.path().join("missing"));
    let mut child = Process::start("the child", command, &dir.path().join("log"));
    wait::until("the child to exit", SOON, || {
        child.ended().ok_or("still running".to_owned())
    });
}

fn split_brain() {
    let topology = Topology::new(2, 2, Turn::BesideOthers);
    let observer = Observer::start(&topology, &[VIP4.parse().unwrap()]);
    for node in topology.nodes() {
        give(node, VIP4);
    }
    wait::until("both nodes to answer", SOON, || {
        for client in topology.clients() {
            answers(client, VIP4);
        }
        let report = observer.report();
        report.violations().pop().ok_or(report.to_string())
    });
    observer.finish().assert_single_owner();
}
