//! The privileges of actions when the agent runs as under systemd: not as root, but with ambient
//! capabilities. The kernel clears capabilities on a change of user only if the old user is root.

use ha_health_check::{Action, CheckContext};
use std::process::Command;
use std::time::Duration;

const UNDER_SETPRIV: &str = "HA_TEST_UNDER_SETPRIV";
const NOBODY: u32 = 65534;

/// Returns `/proc/self/status` as an action sees it.
async fn status_of_action(user: Option<(u32, u32)>) -> String {
    let user = user.map(|(user, group)| ha_os::users::Account::from_ids(user, group));
    let timeout = Duration::from_secs(30);
    let context = CheckContext::new([Action {
        name: "status".to_owned(),
        command: vec!["/bin/cat".to_owned(), "/proc/self/status".to_owned()],
        service: None,
        ports: Vec::new(),
        by_hand: false,
        user,
        directory: None,
        timeout,
    }]);
    let ran = context
        .run_with_output("status", &[], timeout)
        .await
        .unwrap();
    assert!(ran.result.passed(), "{}", ran.result);
    ran.output
}

fn field<'a>(status: &'a str, name: &str) -> &'a str {
    status
        .lines()
        .find_map(|line| line.strip_prefix(name))
        .unwrap()
        .trim()
}

fn rerun_under_setpriv(test: &str) {
    if !rustix::process::geteuid().is_root() {
        ha_test_support::skip("needs root");
        return;
    }
    if !ha_test_support::require_user_id(64_000) {
        return;
    }
    let output = Command::new("setpriv")
        .args([
            "--reuid=64000",
            "--regid=64000",
            "--groups=64001",
            "--no-new-privs",
        ])
        .arg("--inh-caps=-all,+setuid,+setgid,+net_raw")
        .arg("--ambient-caps=-all,+setuid,+setgid,+net_raw")
        .arg(std::env::current_exe().unwrap())
        .args(["--include-ignored", "--exact", test])
        .env(UNDER_SETPRIV, "1")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
        "{output:?}"
    );
}

#[tokio::test]
#[ignore = "needs root: use tests/run"]
async fn an_action_with_a_user_inherits_no_privileges() {
    if std::env::var_os(UNDER_SETPRIV).is_none() {
        return rerun_under_setpriv("privileges::an_action_with_a_user_inherits_no_privileges");
    }
    let status = status_of_action(Some((NOBODY, NOBODY))).await;
    for ids in ["Uid:", "Gid:"] {
        assert_eq!(field(&status, ids), "65534\t65534\t65534\t65534");
    }
    assert_eq!(field(&status, "Groups:"), "");
    for set in ["CapAmb:", "CapInh:", "CapPrm:", "CapEff:"] {
        assert_eq!(field(&status, set), "0000000000000000", "{set}");
    }
    // Actions without a user, and those of root, keep CAP_SETGID, CAP_SETUID and CAP_NET_RAW.
    for user in [None, Some((0, 0))] {
        let status = status_of_action(user).await;
        assert_eq!(field(&status, "CapEff:"), "00000000000020c0", "{user:?}");
    }
}
