//! Changing states and leadership against the mock, and waiting for the effect.

use ha_proto::control::*;

use crate::common::{
    Mock, MockState, assert_with_some_limit, command, read, sample_status, signal, with_alpha,
};

#[test]
fn state_requests_carry_all_options() {
    let mock = Mock::with(|state| state.status = with_alpha("drain", 0));
    let last_change = |parts: &[&str]| {
        let requests = mock.state().requests.clone();
        let last = requests
            .iter()
            .rfind(|r| r.starts_with("SetState"))
            .unwrap();
        assert!(parts.iter().all(|part| last.contains(part)), "{last}");
    };
    let all = [
        "drain",
        "app/alpha",
        "--deadline",
        "30m",
        "--then",
        "maintenance",
        "--reason",
        "paper jam",
    ];
    assert_eq!(mock.run(&all).code, 0);
    last_change(&[
        "deadline_ms: 1800000",
        "sticky: \"move\"",
        "then: \"maintenance\"",
        "reason: \"paper jam\"",
        "force: false",
    ]);
    assert_eq!(
        mock.run(&["maintenance", "node-1", "--force", "--now"])
            .code,
        0
    );
    last_change(&["state: \"maint\"", "force: true"]);
    let (code, value) = mock.json(&["ready", "app/alpha"]);
    assert_eq!((code, &value["servers"][0]), (0, &"app/alpha".into()));
}

#[test]
fn a_drain_without_a_vip_says_that_it_stops_no_traffic() {
    let mock = Mock::with(|state| state.status = sample_status());
    mock.state().status.virtual_ips.clear();
    let ran = mock.run(&["drain", "node-1"]);
    ran.assert_code(0);
    ran.assert_err(&["carries none of the traffic of node-1"]);
    assert!(!mock.run(&["ready", "node-1"]).err.contains("traffic"));
}

#[test]
fn a_move_to_another_segment_warns() {
    let mock = Mock::with(|state| {
        state.status.conditions.push(Condition {
            kind: "segment-fault".into(),
            subject: "node-2".into(),
            ..Condition::default()
        });
    });
    let ran = mock.run(&["move-leader", "node-2"]);
    ran.assert_code(0);
    ran.assert_err(&["warning: node-2 has a network fault"]);
}

#[test]
fn drain_reports_that_sticky_clients_remain() {
    let mock = Mock::with(|state| {
        state.status = with_alpha("drain", 0);
        state.set_state.sticky_clients = 12;
    });
    let advice = "12 sticky clients can still connect to app/alpha";
    for wait in [&[][..], &["--wait"]] {
        let ran = mock.run(&[&["drain", "app/alpha", "--sticky", "honour"], wait].concat());
        ran.assert_code(0);
        assert!(ran.out.contains(advice), "{}", ran.out);
    }
}

#[test]
fn override_and_weight_requests_match_the_arguments() {
    let mock = Mock::new();
    let because = ["--reason", "smells"];
    for (words, asked, printed) in [
        (
            &["override", "up", "app/alpha", "--until", "2h"][..],
            "Override { up: true, ends_after_ms: 7200000, reason: \"smells\" }",
            "app/alpha: forced UP for 2h",
        ),
        (
            &["override", "down", "node-1", "--force"],
            "Override { up: false, ends_after_ms: 0, reason: \"smells\" }",
            "node-1: forced DOWN",
        ),
    ] {
        let ran = mock.run(&[words, &because].concat());
        ran.assert_code(0);
        assert!(ran.out.starts_with(printed), "{}", ran.out);

        let forced = words.contains(&"--force");
        mock.assert_last_request(&[asked, &format!("force: {forced}")]);
    }
    let no_reason = mock.run(&["override", "down", "app/alpha"]);
    assert_eq!(no_reason.code, 2, "without a reason: {no_reason:?}");
    for (words, asked, now) in [
        (
            ["override", "end", "app/alpha"],
            "EndOverride(true)",
            "what the checks say again",
        ),
        (
            ["weight", "app/alpha", "50%"],
            "Weight(\"50%\")",
            "of weight 50%",
        ),
        (
            ["weight", "app/alpha", "reset"],
            "EndWeight(true)",
            "of weight as it is configured",
        ),
    ] {
        let (code, value) = mock.json(&words);
        assert_eq!(value["now"], now, "JSON values are an interface");
        assert_eq!((code, &value["servers"][0]), (0, &"app/alpha".into()));
        mock.assert_last_request(&[asked]);
    }
}

#[test]
fn a_drain_is_followed_to_its_end() {
    let mock = draining(vec![
        with_alpha("drain", 3),
        with_alpha("drain", 1),
        with_alpha("drain", 0),
    ]);
    let ran = mock.run(&["drain", "app/alpha", "--wait"]);
    ran.assert_code(0);
    ran.assert_err(&["draining; open sessions: 3", "draining; open sessions: 1"]);
    ran.assert_out(&["app/alpha is drained after"]);

    let mock = draining(vec![with_alpha("drain", 3), with_alpha("drain", 0)]);
    let (code, value) = mock.json(&["drain", "app/alpha", "--wait"]);
    assert_eq!(code, 0);
    assert_eq!(value["result"], "drained");
    assert_eq!(value["sessions"], 0);
}

#[test]
fn a_drain_that_cuts_sessions_at_its_deadline_is_3() {
    let mut statuses = vec![with_alpha("drain", 3); 4];
    statuses.push(ended("deadline", with_alpha("maint", 0)));
    let mock = draining(statuses);
    let ran = mock.run(&[
        "drain",
        "app/alpha",
        "--wait",
        "--deadline",
        "300ms",
        "--then",
        "maintenance",
    ]);
    ran.assert_failure(3, &["the deadline closed 3 sessions"]);
}

#[test]
fn wait_timeout_exits_3_and_reports_the_pending_operation() {
    let mock = draining(vec![with_alpha("drain", 3)]);
    let ran = mock.run(&["drain", "app/alpha", "--wait=300ms"]);
    ran.assert_failure(3, &["continues", "ha-cli return app/alpha"]);
}

#[test]
fn cancelled_drain_exits_5() {
    let mock = draining(vec![with_alpha("drain", 3), with_alpha("ready", 3)]);
    let ran = mock.run(&["drain", "app/alpha", "--wait"]);
    ran.assert_failure(5, &["the drain was cancelled"]);
}

#[test]
fn ctrl_c_while_waiting_is_5() {
    let mock = draining(vec![with_alpha("drain", 3)]);
    let child = command(&mock.address)
        .args(["drain", "app/alpha", "--wait"])
        .spawn()
        .unwrap();
    while mock.state().requests.len() < 6 {
        std::thread::yield_now();
    }
    signal(&child, libc::SIGINT);
    let ran = read(child.wait_with_output().unwrap());
    ran.assert_code(5);
}

#[test]
fn waiting_for_ready_and_for_maintenance() {
    let mut status = with_alpha("ready", 0);
    status.servers[0].status = "DOWN 1/2".into();
    let mock = draining(vec![status, with_alpha("ready", 0)]);
    mock.state().status = with_alpha("maint", 0);
    mock.state()
        .after_changes
        .push(vec![with_alpha("drain", 1)]);
    let ran = mock.run(&["ready", "app/alpha", "--wait"]);
    ran.assert_exactly(0, "app/alpha is ready\n");
    let ran = mock.run(&["maintenance", "app/alpha", "--wait=300ms"]);
    ran.assert_code(3);
}

#[test]
fn a_move_warns_only_if_it_resets_connections() {
    let mock = Mock::with(|state| {
        state.status = sample_status();
        state.status.sessions = 3;
    });
    let effect = |keeps_connections| MoveEffect {
        patch_moves_last: false,
        keeps_connections,
        why_not: "it is off".into(),
    };
    for (planned_move, expected) in [
        (
            None,
            Some("3 open connections, because no leader with quorum answers"),
        ),
        (
            Some(effect(false)),
            Some("3 open connections, because it is off"),
        ),
        (Some(effect(true)), None),
    ] {
        mock.state().status.nodes[0].planned_move = planned_move;
        let ran = mock.run(&["move-vip"]);
        let warning = ran.err.trim().split_once(" resets ").map(|(_, rest)| rest);
        assert_eq!((ran.code, warning), (0, expected), "{ran:?}");
    }
}

#[test]
fn a_move_warns_of_slow_disks() {
    let mock = Mock::with(|state| {
        state.status = sample_status();
        state.status.nodes[0].slow_disk = true;
    });
    let ran = mock.run(&["move-leader"]);
    ran.assert_code(0);
    ran.assert_err(&["disk writes are slow on node-1"]);
}

#[test]
fn leadership_moves_and_can_be_waited_for() {
    let mut after = sample_status();
    (after.leader, after.answered_by) = ("node-2".into(), "node-2".into());
    let mut held = after.clone();
    held.holder = "node-2".into();
    let mock = Mock::start(MockState {
        next_statuses: vec![sample_status(), after, held],
        moved: MoveLeaderReply {
            from: "node-1".into(),
            to: "node-2".into(),
            took_ms: 64,
        },
        ..MockState::default()
    });
    let ran = mock.run(&["move-leader", "node-2", "--wait"]);
    assert_eq!(
        ran.out, "node-2 is now the leader and VIP owner (was node-1); the transfer took 64 ms\n",
        "{ran:?}"
    );
    assert_eq!(mock.json(&["move-leader"]).1["took_ms"], 64);
    mock.state().status = sample_status();
    assert_eq!(mock.run(&["move-leader", "--wait=300ms"]).code, 3);
}

/// Maintenance starts when the Raft log records the end of the drain, a second after the last
/// session.
#[test]
fn drain_with_then_waits_for_the_final_state() {
    let mock = draining(vec![
        with_alpha("drain", 1),
        with_alpha("drain", 0),
        with_alpha("drain", 0),
        ended("empty", with_alpha("maint", 0)),
    ]);
    let ran = mock.run(&[
        "drain",
        "app/alpha",
        "--then",
        "maintenance",
        "--deadline",
        "20s",
        "--wait",
    ]);
    ran.assert_success(&["no job was interrupted"]);
    assert!(
        mock.state().next_statuses.is_empty(),
        "it waits for the Raft log"
    );
}

#[test]
fn taking_out_a_second_host_requires_confirmation() {
    let words = "2 of 3 servers of backend app would be out: out already is beta (drain by alice)";
    let mock = draining(vec![]);
    mock.state().confirm = Some(words.into());
    for command in ["drain", "maintenance"] {
        let ran = mock.run(&[command, "app/alpha"]);
        ran.assert_failure(4, &[words, "use --yes"]);
        let ran = mock.run(&[command, "app/alpha", "--yes"]);
        ran.assert_code(0);
    }
    assert_eq!(
        mock.run(&["ready", "app/alpha"]).code,
        0,
        "`ready` needs no confirmation"
    );
}

/// Records the end of the drain that [`draining`] starts.
fn ended(end: &str, mut status: StatusReply) -> StatusReply {
    status.ended_drains = vec![DrainEnd {
        began_ms: 17,
        targets: vec!["app/alpha".into()],
        end: end.into(),
        at_ms: 0,
    }];
    status
}

/// A cluster that shows these statuses after the first change.
fn draining(statuses: Vec<StatusReply>) -> Mock {
    let set_state = SetStateReply {
        servers: vec!["app/alpha".into()],
        began_ms: 17,
        ..SetStateReply::default()
    };
    Mock::start(MockState {
        status: sample_status(),
        after_changes: vec![statuses],
        set_state,
        ..MockState::default()
    })
}

/// A lost reply leaves the outcome unknown, so the CLI retries with the same request ID.
#[test]
fn lost_reply_is_retried_with_the_same_request_id() {
    let mut status = sample_status();
    status.nodes[0].order = 7;
    status.nodes[0].admin = "drain".into();
    status.config_version = 12;
    let node = status.nodes[0].name.clone();
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let expected = ["expect_order: Some(7)", "expect_version: 12"];
    let rows = [vec!["ready", node.as_str()], vec!["apply", path, "--yes"]];
    for (words, expected) in rows.iter().zip(expected) {
        let mock = Mock::start(MockState {
            status: status.clone(),
            lost: 2,
            ..MockState::default()
        });
        let ran = mock.run(words);
        ran.assert_code(0);
        let asked = mock.state().requests.clone();
        let attempts: Vec<&str> = asked
            .iter()
            .filter(|a| a.contains(expected))
            .map(|a| a.split_once("id: \"").unwrap().1.get(..32).unwrap())
            .collect();
        assert_eq!(attempts.len(), 3, "{asked:?}");
        assert!(attempts.iter().all(|id| id == &attempts[0]), "{asked:?}");
        let other = mock.run(words);
        other.assert_code(0);
        assert!(
            !mock.last_request().contains(attempts[0]),
            "another request"
        );
    }
    let mock = Mock::start(MockState {
        status,
        lost: u32::MAX,
        ..MockState::default()
    });
    assert_with_some_limit(
        |limit| mock.run(&["ready", &node, "--timeout", limit]),
        |ran| ran.code == 6 && ran.err.contains("the change may have been applied"),
    );
}
