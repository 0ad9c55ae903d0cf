//! Plants faults under `tests/run` and checks that only timing failures are retried, and only
//! after a stall.

use std::ops::RangeInclusive;
use std::process::Command;
use std::time::{Duration, Instant};

use ha_tests::netns::{Topology, VIP4};
use ha_tests::observer::Observer;
use ha_tests::process::{self, Process};
use ha_tests::turn::Turn;
use ha_tests::{assert_timing, require_root, wait};

use crate::{SOON, answers, give};

/// Runs [`fails_as_the_plan_says`] with one list of faults per attempt. Checks the exit code, that
/// there was one attempt per list, and that the output contains `message`.
#[track_caller]
fn check(attempts: &[&str], code: i32, message: &str) {
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&plan, attempts.join("\n") + "\n").unwrap();
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/run"));
    command.arg("--exec").arg(std::env::current_exe().unwrap());
    command.env_remove("HA_TEST_FAILURES");
    command.args(["--ignored", "--exact", "retries::fails_as_the_plan_says"]);
    command.env("HA_PLANTED", plan.path()).env_remove("CI");
    let ran = process::run(command, b"", Duration::from_secs(1800));
    let output = ran.text() + &ran.stderr;
    assert_eq!(ran.code, Some(code), "{output}");
    assert!(output.contains(message), "{output}");
    let count = output.matches("running 1 test").count();
    assert_eq!(count, attempts.len(), "{output}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_missed_bound_is_not_retried_without_a_stall() {
    for fault in ["downtime", "latency", "coverage"] {
        check(&[fault], 1, "no stall explains this failure");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_timing_failure_after_a_stall_is_retried_twice() {
    check(&["slow", ""], 0, "Latency at");
    check(&["slow", "slow", "slow"], 1, "timing assertion failed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_failed_connection_is_retried_only_if_a_stall_explains_it() {
    check(&["failure"], 1, "no stall explains 1 of the failures");
    check(
        &["stalled-failure", ""],
        0,
        "the machine stalled for at most",
    );
    // The stall comes too late for the first failure.
    check(&["failure stalled-failure"], 1, "no stall explains 1 of");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_timing_failure_on_another_thread_fails_the_run() {
    check(&["slow-thread"], 1, "timing assertion failed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_single_panic_in_a_child_process_fails_the_run() {
    check(&["panic"], 1, "the child panicked");
    check(&["slow", "panic"], 1, "the child panicked");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_single_split_brain_fails_the_run_even_after_a_timing_failure() {
    require_root!();
    check(&["slow split-brain", ""], 1, "two machines answered");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn skipped_tests_are_counted() {
    check(&["skip"], 0, "1 needs a printer");
    check(
        &["skip"],
        0,
        "test retries::fails_as_the_plan_says ... skipped",
    );
    check(&["skip"], 0, "\n0 passed, 0 failed, 1 skipped");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_skipped_test_fails_where_it_would_count_as_passed() {
    let plan = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&plan, "skip\n").unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "retries::fails_as_the_plan_says"]);
    command.env_clear().env("HA_PLANTED", plan.path());
    let failure = process::run(command, b"", SOON).ok().unwrap_err();
    assert!(
        failure.contains("needs a printer; use tests/run"),
        "{failure}"
    );
}

#[test]
#[ignore = "runs as the child process of the other tests in this module"]
fn fails_as_the_plan_says() {
    let path = std::env::var_os("HA_PLANTED").expect("the parent test sets HA_PLANTED");
    let plan = std::fs::read_to_string(&path).unwrap();
    let (faults, later) = plan.split_once('\n').unwrap_or_default();
    std::fs::write(&path, later).unwrap();
    let mut failures = Vec::new();
    let mut turn = None;
    for fault in faults.split_whitespace() {
        match fault {
            // These measure no stalls, so no real stall can explain them.
            "downtime" => assert_timing!(Downtime, false),
            "latency" => assert_timing!(Latency, false),
            "coverage" => assert_timing!(Coverage, false),
            "slow" => slow(),
            "slow-thread" => std::thread::spawn(slow).join().unwrap(),
            "skip" => ha_tests::guard::skip("needs a printer"),
            "panic" => child_panic(),
            "split-brain" => split_brain(),
            // It ends before the measurement begins, so no real stall can explain it.
            "failure" => failures.push(Instant::now()..=Instant::now()),
            "stalled-failure" => {
                turn = Some(Turn::BesideOthers.take());
                failures.push(stall());
            }
            other => panic!("unknown fault {other}"),
        }
    }
    let are_none = <[_]>::is_empty;
    ha_test_support::assert_failures(failures, Clone::clone, are_none, "planted failure");
    drop(turn);
}

/// Misses a bound because of a stall.
fn slow() {
    ha_test_support::stalls::start();
    stall();
    assert_timing!(Latency, false, "planted delay");
}

/// Suspends this process, as a hypervisor suspends a machine. Returns the span of the stall.
fn stall() -> RangeInclusive<Instant> {
    let began = Instant::now();
    let own = std::process::id();
    let script = format!("sleep 0.2; kill -STOP {own}; sleep 0.3; kill -CONT {own}");
    process::must(&["sh", "-c", &script], "");
    began..=Instant::now()
}

/// Starts a Rust program that panics: this test, with a plan that does not exist.
fn child_panic() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "retries::fails_as_the_plan_says"]);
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
