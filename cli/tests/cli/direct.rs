//! Commands on a cluster whose frontend is direct.

use crate::common::*;
use ha_proto::control::*;

/// The sample cluster, in which `app/alpha` is draining and has `connections`.
fn draining(connections: Option<u64>, settled: bool, receive_only: bool) -> StatusReply {
    let mut status = with_alpha("drain", connections.unwrap_or(0));
    status.frontends[0].forward = "direct".into();
    status.frontends[0].sessions_unknown = connections.is_none();
    status.servers[0].direct = Some(DirectStatus {
        connections,
        uncounted: "nobody counts them".into(),
        settled,
        receive_only,
        phase: "active".into(),
        problem: String::new(),
    });
    status
}

fn mock(status: StatusReply) -> Mock {
    Mock::with(|state| {
        state.status = status;
        state.set_state.servers = vec!["app/alpha".into()];
        state.set_state.began_ms = 17;
    })
}

#[test]
fn status_shows_an_unknown_count_and_a_problem() {
    let mut status = draining(None, false, true);
    status.servers[0].direct.as_mut().unwrap().problem = "it answers ARP".into();
    let ran = mock(status).run(&["status"]);
    for (name, note) in [
        ("app/alpha", "receive-only, it answers ARP"),
        ("web", "direct"),
    ] {
        let row = ran.out.lines().find(|l| l.starts_with(name)).unwrap();
        assert!(row.contains(" ? ") && row.ends_with(note), "{row}");
    }
}

#[test]
fn a_drain_waits_for_a_settled_count() {
    let wait =
        |status, limit: &str| mock(status).run(&["drain", "app/alpha", &format!("--wait={limit}")]);
    wait(draining(Some(0), true, false), "60s").assert_success(&["is drained"]);
    wait(draining(Some(0), false, false), "300ms").assert_failure(3, &["timed out"]);
    let words = ["timed out", "nobody counts them"];
    assert_with_some_limit(
        |limit| wait(draining(None, false, false), limit),
        |ran| ran.code == 3 && words.iter().all(|word| ran.err.contains(word)),
    );
}

#[test]
fn a_drain_of_a_receive_only_server_needs_a_deadline() {
    let status = draining(None, false, true);
    let ran = mock(status.clone()).run(&["drain", "app/alpha", "--wait"]);
    ran.assert_failure(3, &["cannot be counted", "drain app/alpha --deadline"]);
    let mut ended = draining(Some(0), true, true);
    ended.ended_drains = vec![DrainEnd {
        began_ms: 17,
        targets: vec!["app/alpha".into()],
        end: "deadline".into(),
        at_ms: 0,
    }];
    let mut running = status.clone();
    running.servers[0].deadline_ms = u64::MAX;
    let mock = mock(status);
    mock.state().after_changes = vec![vec![running, ended]];
    let ran = mock.run(&["drain", "app/alpha", "--wait", "--deadline", "1m"]);
    ran.assert_failure(3, &["may have interrupted", "app/alpha"]);
}

#[test]
fn sessions_names_the_servers_that_are_missing() {
    let mock = Mock::with(|state| {
        state.sessions.sessions = vec![SessionInfo {
            forward: "direct".into(),
            idle_ms: 5000,
            ..SessionInfo::default()
        }];
        state.sessions.missing = vec![MissingSessions {
            server: "app/beta".into(),
            node: "node-2".into(),
            why: "its agent is unreachable".into(),
        }];
    });
    let missing = "app/beta are missing: node-2: its agent is unreachable";
    mock.run(&["sessions"])
        .assert_success(&[missing, "direct, idle 5s"]);
    mock.state().sessions.sessions.clear();
    assert!(!mock.run(&["sessions"]).out.contains("no sessions"));
}

#[test]
fn whereis_names_the_bucket_of_a_client_without_a_sticky_session() {
    let mock = Mock::with(|state| {
        state.direct = vec![DirectChoice {
            backend: "app".into(),
            server: "app/alpha".into(),
            by: "bucket".into(),
            bucket: Some(77),
        }];
    });
    let ran = mock.run(&["whereis", "10.0.7.21"]);
    ran.assert_success(&["go to app/alpha (by bucket 77)"]);
}
