//! `rolling-restart`: how each step can fail, and the state that it leaves.

use std::collections::BTreeSet;
use std::time::Duration;

use ha_proto::control::*;
use tonic::Status;

use crate::common::{CliOutput, Mock, MockState, sample_status};

/// Three voters. One of node-2's servers is in maintenance.
fn healthy() -> StatusReply {
    let mut status = sample_status();
    status.nodes[2].state = "follower".into();
    status.nodes[2].voter = true;
    status.servers[1].status = "MAINT".into();
    status.servers[1].own_admin = "maint".into();
    for server in &mut status.servers {
        server.node = "node-2".into();
    }
    status
}

fn drained() -> StatusReply {
    let mut status = healthy();
    status.nodes[1].admin = "drain".into();
    status.servers[0].sessions = 0;
    status
}

fn mock() -> Mock {
    Mock::with(|state| {
        state.status = healthy();
        state.after_changes = vec![vec![drained()], vec![healthy()]];
    })
}

/// The index of the first request that contains `text`.
fn position(requests: &[String], text: &str) -> usize {
    let found = requests.iter().position(|r| r.contains(text));
    found.unwrap_or_else(|| panic!("{text}: {requests:#?}"))
}

/// Restarts node-2 with `command` and further `flags`.
fn restart(mock: &Mock, command: &str, flags: &[&str]) -> CliOutput {
    let args = ["rolling-restart", "--node", "node-2", "--command", command];
    mock.run(&[&args, flags].concat())
}

/// Asserts that the node was drained, was not set to ready, and that the lock was released.
fn stays_drained(mock: &Mock) {
    assert_eq!(mock.count("state: \"drain\""), 1);
    assert_eq!(mock.count("state: \"ready\""), 0);
    assert_eq!(mock.count("release: true"), 1);
}

#[test]
fn a_node_is_drained_worked_on_and_made_ready_under_the_lock() {
    let mock = mock();
    let (code, value) = mock.json(&[
        "rolling-restart",
        "--node",
        "node-2",
        "--force",
        "--command",
        "test $HA_NODE-$HA_NODE_ADDRESS-$HA_NODE_HOST = node-2-10.0.0.2:7400-10.0.0.2",
    ]);
    assert_eq!(
        (code, &value["nodes"][0]["node"]),
        (0, &"node-2".into()),
        "{value}"
    );
    let asked = mock.state().requests.clone();
    let at = |what| position(&asked, what);
    assert!(at("purpose: \"rolling restart, now node-2\"") < at("state: \"drain\""));
    assert!(at("state: \"drain\"") < at("state: \"ready\""));
    assert!(at("state: \"ready\"") < at("release: true"));
    assert_eq!(mock.count("sticky: \"move\""), 1);
    let locks = asked.iter().filter(|a| a.starts_with("LockRequest"));
    let ids: BTreeSet<_> = locks
        .map(|a| a.split("asked: Some(Asked { id: ").nth(1).expect("an id"))
        .collect();
    assert_eq!(ids.len(), 2, "each request has its own ID: {asked:#?}");
    assert!(
        asked[at("state: \"drain\"")].contains("force: true")
            && asked[at("purpose")].contains("ttl_ms: 60000"),
        "{asked:#?}"
    );
}

/// The address from the agent reaches the user's shell, typically as an argument of ssh.
#[test]
fn an_address_that_is_an_option_stops_it_before_anything_is_done() {
    let mock = mock();
    let ran = std::env::temp_dir().join(format!("ha-rolling-{}", std::process::id()));
    let option = format!("-oProxyCommand=touch {}", ran.display());
    for node in &mut mock.state().status.nodes {
        node.address.clone_from(&option);
    }
    let command = format!("touch {}", ran.display());
    let refused = restart(&mock, &command, &[]);
    assert!(
        refused.err.contains("nothing was done") && refused.code != 0,
        "{refused:?}"
    );
    assert!(!ran.exists());
    assert_eq!(mock.count("state: \"drain\""), 0);
}

#[test]
fn a_command_that_fails_or_takes_too_long_leaves_the_node_drained() {
    let failing = mock();
    let ran = restart(&failing, "exit 9", &[]);
    ran.assert_failure(1, &["the command for node-2 failed", "ha-cli ready node-2"]);
    ran.assert_err(&["no nodes completed"]);
    stays_drained(&failing);

    let (slow, began) = (mock(), ha_cli::clock::now());
    let ran = restart(&slow, "sleep 60", &["--command-within", "200ms"]);
    ran.assert_failure(3, &["timed out after"]);
    assert!(
        began.elapsed() < Duration::from_secs(30),
        "the command's child processes are killed with it"
    );
    stays_drained(&slow);
}

#[test]
fn a_node_that_does_not_come_back_stays_drained() {
    let mut gone = drained();
    gone.nodes[1].state = "unreachable".into();
    let mock = mock();
    mock.state().after_changes = vec![vec![gone]];
    let ran = restart(&mock, "true", &["--back-within", "1s"]);
    ran.assert_failure(3, &["node-2 remains drained"]);
    stays_drained(&mock);
}

#[test]
fn lock_held_by_another_user_prevents_the_run() {
    let mock = Mock::start(MockState {
        status: healthy(),
        refuse_lock: Some(Status::failed_precondition(
            "bob holds the maintenance lock",
        )),
        ..MockState::default()
    });
    let ran = mock.run(&["rolling-restart", "--command", "true"]);
    ran.assert_failure(4, &["bob holds the maintenance lock"]);
    assert_eq!(mock.count("state: \"drain\""), 0);
}

/// A node without a leader reports no sessions, which must not count as a finished drain.
#[test]
fn status_without_a_leader_does_not_end_a_drain() {
    let mut alone = healthy();
    (alone.answered_by, alone.servers[0].sessions) = ("node-3".into(), 0);
    alone.servers[0].own_admin = "drain".into();
    let mock = Mock::start(MockState {
        status: alone,
        set_state: SetStateReply {
            servers: vec!["app/alpha".into()],
            ..SetStateReply::default()
        },
        ..MockState::default()
    });
    let ran = mock.run(&["drain", "app/alpha", "--wait=700ms"]);
    assert!(ran.code == 3 && !ran.out.contains("is drained"), "{ran:?}");
}

/// If the drain does not move the VIP, leadership is transferred before the command runs.
#[test]
fn leadership_moves_between_the_drain_and_the_command() {
    let mut leads = drained();
    leads.leader = "node-2".into();
    leads.holder = "node-2".into();
    leads.answered_by = "node-2".into();
    let mock = mock();
    mock.state().after_changes[0] = vec![leads.clone(), leads, drained()];
    let ran = restart(&mock, "true", &[]);
    ran.assert_code(0);
    let asked = mock.state().requests.clone();
    let at = |what| position(&asked, what);
    assert!(at("state: \"drain\"") < at("MoveLeaderRequest"));
    assert!(at("MoveLeaderRequest") < at("state: \"ready\""));
}
