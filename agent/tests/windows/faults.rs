//! The suspension and the kill of a failover drill.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use ha_os::{boot_now, fault};
use std::process::Command;
use std::time::Duration;

/// Set in the copy of this program that suffers the faults, so that other tests do not.
const VICTIM: &str = "HA_TEST_VICTIM";

fn suspend(pid: u32, milliseconds: u32) -> Command {
    let mut helper = Command::new(env!("CARGO_BIN_EXE_ha-agent"));
    helper.args([
        "suspend-parent",
        &pid.to_string(),
        &milliseconds.to_string(),
    ]);
    helper
}

#[test]
fn a_process_is_suspended_resumed_and_killed() {
    if std::env::var_os(VICTIM).is_some() {
        let mut helper = suspend(std::process::id(), 1000).spawn().unwrap();
        let (mut last, mut longest) = (boot_now(), Duration::ZERO);
        while helper.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(10));
            longest = longest.max(boot_now().saturating_since(last));
            last = boot_now();
        }
        assert!(helper.wait().unwrap().success());
        assert!(longest > Duration::from_millis(900), "{longest:?}");
        println!("resumed");
        fault::kill_self();
    }
    let mut victim = fault::helper_command().unwrap();
    let name = "faults::a_process_is_suspended_resumed_and_killed";
    let ended = victim
        .args(["--exact", name, "--nocapture"])
        .env(VICTIM, "1")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&ended.stdout).contains("resumed"),
        "{ended:?}"
    );
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
}

#[test]
fn only_the_parent_is_suspended_and_only_a_service_is_killed() {
    // Windows uses only multiples of four as process IDs.
    let refused = suspend(3, 0).output().unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("not the parent"),
        "{refused:?}"
    );
    assert!(
        fault::check_restart()
            .unwrap_err()
            .to_string()
            .contains("Windows service")
    );
}
