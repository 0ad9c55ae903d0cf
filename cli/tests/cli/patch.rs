//! `patch` and `return` as the scripts of an update tool run them.

use std::io::{BufRead, BufReader};

use ha_proto::control::*;
use tonic::Status;

use crate::common::{Mock, MockState, command, hint, read, sample_status};

/// Three voters, of which node-1 answers. node-1 and node-2 have a server.
fn cluster(admin_of_node_2: &str) -> StatusReply {
    let mut status = sample_status();
    status.nodes[1].admin = admin_of_node_2.into();
    status.nodes[2].state = "follower".into();
    status.nodes[2].voter = true;
    status.servers[0].node = "node-1".into();
    status.servers[1].node = "node-2".into();
    status.servers[1].status = "UP".into();
    status
}

fn without_quorum() -> StatusReply {
    StatusReply {
        cut_off: "no quorum".into(),
        answered_by: "node-2".into(),
        ..cluster("ready")
    }
}

/// The agent of node-2, which is in the state `before` until a change is accepted.
fn node_2(before: &str, after: &str) -> MockState {
    MockState {
        status: cluster(before),
        after_changes: vec![vec![cluster(after)]],
        audit_head: vec![AuditPiece {
            node: "node-2".into(),
            ..AuditPiece::default()
        }],
        ..MockState::default()
    }
}

#[test]
fn the_machine_is_the_local_one_or_named_in_any_case() {
    for target in ["--local", "NODE-2", "App/Beta"] {
        let mock = Mock::start(node_2("ready", "maint"));
        mock.run(&["patch", target])
            .assert_success(&["node-2 is empty"]);
    }
    let mock = Mock::start(node_2("ready", "maint"));
    mock.state().status.nodes[2].name = "Node-2".into();
    mock.run(&["patch", "NODE-2"])
        .assert_failure(7, &["node-2, Node-2"]);
    mock.run(&["patch", "node-2"]).assert_code(0);
}

#[test]
fn contradictory_options_are_refused() {
    let mock = Mock::new();
    for line in [
        "patch",
        "return",
        "patch node-2 --local",
        "return node-2 --local",
        "patch node-2 --for-reboot",
        "patch --for-reboot --take-turns",
        "patch --for-reboot --deadline 5m",
        "patch --local --take-turns --force",
    ] {
        mock.run(&Vec::from_iter(line.split(' '))).assert_code(2);
    }
    assert_eq!(mock.count(""), 0);
}

#[test]
fn the_wait_for_a_turn_outlasts_a_restart_an_election_and_a_lost_race() {
    let mut restarting = cluster("ready");
    restarting.nodes[2].restarting = true;
    let refusal = hint(
        Status::failed_precondition("node-3 was first"),
        ha_proto::FORCE,
    );
    let mock = Mock::start(MockState {
        next_statuses: vec![restarting, without_quorum(), cluster("ready")],
        refuse_next_change: Some(refusal),
        ..node_2("ready", "maint")
    });
    let ran = mock.run(&["patch", "--local", "--take-turns", "--yes"]);
    ran.assert_success(&["node-2 is empty"]);
    ran.assert_err(&["node-3 is restarting", "no quorum", "node-3 was first"]);
    assert_eq!(mock.count("SetStateRequest"), 1);
    assert_eq!(mock.count("force: true"), 0);
}

#[test]
fn a_machine_without_a_turn_stays_in_service() {
    let mock = Mock::start(node_2("ready", "maint"));
    mock.state().status.servers[0].status = "DOWN (warmup)".into();
    mock.run(&["patch", "--local", "--take-turns=100ms"])
        .assert_failure(4, &["did not get its turn", "up and warm"]);
    mock.state().status.servers.remove(0);
    mock.run(&["patch", "--local", "--take-turns"])
        .assert_failure(4, &["cannot take turns"]);
    assert_eq!(mock.count("SetStateRequest"), 0);
}

#[test]
fn for_reboot_makes_one_call_and_reports_its_result() {
    for (result, code) in [("finished", 0), ("deadline", 3), ("no-quorum", 4)] {
        let mock = Mock::with(|state| state.shutdown_result = result);
        let (exit, value) = mock.json(&["patch", "--for-reboot", "--yes"]);
        assert_eq!(exit, code, "{value}");
        assert_eq!(value["result"], result);
        assert_eq!(mock.count(""), 1);
    }
    let mock = Mock::with(|state| state.no_leader = 2);
    mock.run(&["patch", "--for-reboot"]).assert_code(9);
    assert_eq!(mock.count(""), 1);
}

#[test]
fn return_waits_for_the_agent_and_its_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("control.sock");
    let address = format!("unix:{}", socket.display());
    crate::common::run(&address, &["return", "--local", "--back-within", "100ms"]).assert_code(6);

    let mut child = command(&address)
        .args(["return", "NODE-2", "--back-within", "30s"])
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut line)
        .unwrap();
    assert!(line.contains("waiting"), "{line}");
    let mut state = node_2("maint", "ready");
    // The agent's own data does not show the maintenance.
    state.next_statuses = vec![without_quorum(); 4];
    state.next_statuses.push(cluster("maint"));
    let mock = Mock::serve(&socket, state);
    read(child.wait_with_output().unwrap()).assert_success(&["node-2 is in service"]);
    assert_eq!(mock.count("state: \"ready\""), 1);
}

#[test]
fn only_the_return_of_the_local_machine_cancels_its_restart() {
    for (target, cancellations) in [("--local", 1), ("node-2", 1), ("node-1", 0)] {
        let mock = Mock::start(node_2("ready", "ready"));
        mock.state().shutdown_result = "cancelled";
        mock.run(&["return", target]).assert_code(0);
        assert_eq!(mock.count("cancel: true"), cancellations, "{target}");
    }
}

#[test]
fn the_status_notes_a_restart_beside_the_states_that_scripts_read() {
    let mock = Mock::start(node_2("ready", "ready"));
    mock.state().status.nodes[1].restarting = true;
    mock.state().status.nodes[1].state = "unreachable".into();
    mock.state().status.servers[1].status = "DOWN".into();
    let out = mock.run(&["status", "--wide"]).out;
    for state in ["unreachable", "DOWN"] {
        assert!(
            out.lines()
                .any(|row| row.contains(state) && row.contains("restarting")),
            "{out}"
        );
    }
}

#[test]
fn an_overlapping_window_is_scheduled_with_a_warning() {
    let mock = Mock::start(node_2("ready", "ready"));
    mock.state().status.planned.push(PlannedMaintenance {
        target: "node-3".into(),
        until_ms: u64::MAX,
        ..PlannedMaintenance::default()
    });
    let ran = mock.run(&["maintenance", "node-2", "--at", "22:00", "--for", "2h"]);
    ran.assert_success(&["is scheduled"]);
    ran.assert_err(&["the windows of node-2 and node-3 overlap"]);
}
