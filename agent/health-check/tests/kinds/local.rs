//! Tests of the checks that run against the local machine: commands and ICMP.

use super::{LOCALHOST, WITHIN, found, found_on};
use ha_core::model::check::{CheckKind, CheckStatus};
use ha_health_check::{Action, CheckContext};
use std::path::Path;
use std::time::Duration;

fn shell(name: &str, script: &str, timeout: Duration) -> Action {
    Action {
        name: name.to_owned(),
        command: ["/bin/sh", "-c", script].map(str::to_owned).into(),
        service: None,
        ports: Vec::new(),
        by_hand: false,
        user: None,
        directory: None,
        timeout,
    }
}

async fn run(script: &str, timeout: Duration) -> ha_core::model::check::CheckResult {
    let kind = CheckKind::Command {
        action: "look".to_owned(),
    };
    let context = CheckContext::new([shell("look", script, timeout)]);
    found_on(&kind, 5022, WITHIN, context).await
}

#[tokio::test]
async fn a_command_reports_its_exit_code_and_first_line() {
    use CheckStatus::{ProcErr, ProcOk, ProcTout};
    for (script, status, code, text) in [
        ("exit 0", ProcOk, Some(0), ""),
        ("echo fine; echo more", ProcOk, Some(0), "fine"),
        (
            "echo out of ink >&2; exit 3",
            ProcErr,
            Some(3),
            "out of ink",
        ),
        ("kill -9 $$", ProcErr, None, "was killed"),
        (
            "echo $HA_SERVER_ADDRESS:$HA_SERVER_PORT",
            ProcOk,
            Some(0),
            "127.0.0.1:5022",
        ),
        ("env | grep -c CARGO", ProcErr, Some(1), "0"),
        ("exec head -c 1000000 /dev/zero", ProcOk, Some(0), ""),
    ] {
        let found = run(script, WITHIN).await;
        assert_eq!(
            (found.status, found.code),
            (status, code),
            "{script}: {found}"
        );
        assert!(
            found.text.starts_with(text) || found.text.ends_with(text),
            "{found}"
        );
    }
    let found = run("sleep 60", Duration::from_millis(200)).await;
    assert_eq!(found.status, ProcTout, "{found}");
}

/// Child processes are killed with or without a timeout, or they would accumulate.
#[tokio::test]
async fn child_processes_are_killed_with_the_command() {
    let dir = tempfile::tempdir().unwrap();
    for (name, end, mut timeout) in [
        ("early", "echo done", WITHIN),
        ("late", "sleep 600", Duration::from_millis(500)),
    ] {
        let pid_file = dir.path().join(name);
        let script = format!("sleep 600 & echo $! > {}; {end}", pid_file.display());
        // On a busy machine, the timeout can come before the shell has started its child.
        let mut pid = String::new();
        while pid.is_empty() {
            assert!(timeout <= WITHIN * 2, "{name}: the shell started no child");
            run(&script, timeout).await;
            pid = std::fs::read_to_string(&pid_file).unwrap_or_default();
            timeout *= 2;
        }
        let left = Path::new("/proc").join(pid.trim());
        let gone = async {
            // A zombie counts as terminated.
            while std::fs::read_to_string(left.join("stat")).is_ok_and(|s| !s.contains(") Z ")) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(WITHIN, gone).await.expect(name);
    }
}

#[tokio::test]
async fn an_undefined_action_is_not_run() {
    let kind = CheckKind::Command {
        action: "other".to_owned(),
    };
    let found = found(&kind, 1, WITHIN).await;
    assert!(!found.passed() && !found.certain);
    assert!(
        found.text.contains("action other is not defined"),
        "{found}"
    );
}

#[tokio::test]
#[ignore = "needs permission to send ICMP: use tests/run"]
async fn localhost_answers_a_ping() {
    let kind = CheckKind::Icmp;
    for address in [LOCALHOST, std::net::Ipv6Addr::LOCALHOST.into()] {
        let asked = kind.probe(address, None, WITHIN).unwrap();
        let found = ha_health_check::probe(asked, std::sync::Arc::default()).await;
        if found.status == CheckStatus::SockErr {
            ha_test_support::skip(&format!("needs permission to send ICMP: {found}"));
            return;
        }
        assert!(found.passed(), "{address}: {found}");
    }
}
