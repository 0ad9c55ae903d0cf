//! Behaviour shared by all commands, and the read-only commands.

use ha_proto::control::*;
use tonic::Status;

use crate::common::{
    Mock, MockState, assert_with_some_limit, command, read, run, sample_status, signal,
};

#[test]
fn status_shows_the_cluster_in_haproxys_words() {
    let mock = Mock::with(|state| state.status = sample_status());
    let ran = mock.run(&["status", "--wide"]);
    ran.assert_success(&[
        "cluster    test",
        "leader     node-1",
        "app/alpha",
        "UP",
        "DOWN",
        "OPEN",
        "5012, 5014-5019",
        "warning: beta is down",
    ]);
    assert!(
        !ran.out.contains('\x1b'),
        "no colours where there is no terminal"
    );
}

#[test]
fn status_as_json_has_the_documented_shape() {
    let mock = Mock::with(|state| state.status = sample_status());
    let (code, value) = mock.json(&["status"]);
    assert_eq!(code, 0);
    assert_eq!(value["cluster"], "test");
    assert_eq!(value["term"], 3);
    assert_eq!(value["leader"], "node-1");
    assert_eq!(value["holder"], "node-1");
    assert_eq!(value["epoch"], 3);
    assert_eq!(value["nodes"][1]["state"], "follower");
    for key in ["id", "name", "address", "role", "state", "admin", "version"] {
        assert!(value["nodes"][0][key].is_string(), "{key}");
    }
    for key in ["backend", "server", "address", "status", "admin"] {
        assert!(value["servers"][0][key].is_string(), "{key}");
    }
    assert_eq!(value["servers"][0]["sessions"], 2);
    assert_eq!(value["servers"][0]["weight"], 1);
    assert_eq!(value["sessions"], 2);
    assert!(
        value["virtual_ips"].is_array()
            && value["frontends"].is_array()
            && value["warnings"].is_array()
    );
}

#[test]
fn no_reachable_agent_exits_6_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let nowhere = format!("unix:{}", dir.path().join("control.sock").display());
    for output in ["table", "json"] {
        let ran = run(&nowhere, &["status", "--output", output]);
        ran.assert_failure(6, &[&nowhere, "--address"]);
    }
}

#[test]
fn the_next_address_is_tried_when_one_does_not_answer() {
    let dir = tempfile::tempdir().unwrap();
    let silent = dir.path().join("silent.sock");
    let _silent = std::os::unix::net::UnixListener::bind(&silent).unwrap();
    let mock = Mock::with(|state| state.status = sample_status());
    let addresses = format!(
        "unix:{},unix:{},{}",
        dir.path().join("nowhere").display(),
        silent.display(),
        mock.address
    );
    assert_with_some_limit(
        |limit| run(&addresses, &["status", "--timeout", limit]),
        |ran| ran.code == 0,
    );
}

#[test]
fn network_addresses_require_a_context() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ran = run(&free.local_addr().unwrap().to_string(), &["status"]);
    ran.assert_failure(2, &["--context"]);
    let ran = run("", &["status", "--context", "/nowhere/alice.json"]);
    ran.assert_failure(2, &["alice.json", "user add"]);
}

#[test]
fn cluster_errors_set_the_exit_code() {
    for (status, code) in [
        (
            Status::failed_precondition("app/alpha is the last usable server of app"),
            4,
        ),
        (Status::already_exists("node-9 is taken"), 4),
        (Status::permission_denied("this takes the role operator"), 4),
        (Status::not_found("no server app/alpha"), 7),
        (Status::invalid_argument("nonsense"), 2),
        (Status::internal("oops"), 1),
        (Status::unavailable("no leader"), 6),
    ] {
        let message = status.message().to_string();
        let mock = Mock::with(|state| state.refuse = Some(status));
        let ran = mock.run(&["drain", "app/alpha"]);
        ran.assert_failure(code, &[&message]);
        // Only the cluster suggests --force, where it helps. It would mislead a viewer.
        assert!(!ran.err.contains("--force"), "{ran:?}");
    }
}

#[test]
fn an_error_as_json_carries_code_and_message() {
    let mock = Mock::with(|state| state.refuse = Some(Status::not_found("no node x")));
    let ran = mock.run(&["drain", "x", "--output", "json"]);
    let error: serde_json::Value = serde_json::from_str(&ran.err).unwrap();
    assert_eq!(error["error"]["exit"], 7);
    assert_eq!(error["error"]["kind"], "not_found");
    assert_eq!(error["error"]["message"], "no node x");
}

#[test]
fn usage_errors_use_the_requested_format() {
    for words in [
        &["frobnicate", "--output", "json"][..],
        &["--output=json", "drain"],
        &["drain", "a", "--deadline", "5", "--output", "json"],
    ] {
        let ran = run("unix:/nowhere", words);
        ran.assert_exactly(2, "");
        let error: serde_json::Value = serde_json::from_str(&ran.err).unwrap();
        assert_eq!(error["error"]["exit"], 2);
        assert_eq!(error["error"]["kind"], "usage");
        let message = error["error"]["message"].as_str().unwrap();
        assert!(
            !message.is_empty() && !message.contains("error:"),
            "{ran:?}"
        );
    }
    let ran = run("unix:/nowhere", &["frobnicate"]);
    ran.assert_failure(2, &["Usage:"]);
}

#[test]
fn members_are_listed_removed_promoted_and_join_by_themselves() {
    let mock = Mock::with(|state| state.status = sample_status());
    mock.run(&["member", "list"]).assert_out(&["learner"]);
    assert_eq!(
        mock.json(&["member", "list"]).1["nodes"][0]["name"],
        "node-1"
    );
    let ran = mock.run(&["member", "add", "node-4", "--listen", "10.0.0.4:7400"]);
    ran.assert_out(&["ha-agent join 10.0.0.1:7400 --token TOKEN"]);
    ran.assert_out(&["listen = \"10.0.0.4:7400\""]);
    assert_eq!(
        mock.json(&["member", "add"]).1["join"],
        "ha-agent join 10.0.0.1:7400 --token TOKEN"
    );
    assert_eq!(mock.run(&["member", "add", "node-2"]).code, 4);
    assert_eq!(
        mock.run(&["member", "remove", "node-3", "--yes"]).out,
        "node-3 has left\n"
    );
    assert_eq!(
        mock.run(&["member", "promote", "node-3"]).out,
        "node-3 is promoted\n"
    );
    mock.state().refuse = Some(Status::not_found("no node node-9"));
    assert_eq!(mock.run(&["member", "remove", "node-9", "--yes"]).code, 7);
}

#[test]
fn sessions_bindings_events_and_explanations() {
    let session = SessionInfo {
        id: 4,
        client: "10.1.1.1:4000".into(),
        frontend: "web".into(),
        port: 5012,
        backend: "app".into(),
        server: "alpha".into(),
        age_ms: 192_000,
        ..Default::default()
    };
    let flow = SessionInfo {
        protocol: "udp".into(),
        port: 137,
        ..session.clone()
    };
    let event = |seq, text: &str| EventRecord {
        seq,
        at_ms: 1_709_210_096_000,
        kind: "holder".into(),
        text: text.into(),
        ..EventRecord::default()
    };
    let mock = Mock::start(MockState {
        sessions: SessionsReply {
            sessions: vec![session, flow],
            total: 12,
            ..SessionsReply::default()
        },
        events: vec![event(1, "node-1 holds"), event(2, "node-2 holds")],
        explain: ExplainVipReply {
            holder: "node-1".into(),
            lines: vec!["node-1 leads".into()],
            ..ExplainVipReply::default()
        },
        ..MockState::default()
    });
    let ran = mock.run(&["sessions", "--client", "10.1.1.1"]);
    ran.assert_out(&["3m 12s", "2 of 12 shown"]);
    ran.assert_out(&[" udp/137 "]);
    mock.assert_last_request(&["client: \"10.1.1.1\""]);
    assert_eq!(mock.json(&["sessions"]).1["sessions"][0]["port"], 5012);

    let ran = mock.run(&["events", "--grep", "holds", "--since", "10m"]);
    assert!(
        ran.out.lines().count() == 2 && ran.out.contains("node-2 holds"),
        "{ran:?}"
    );
    mock.assert_last_request(&["grep: \"holds\""]);
    let lines = mock.run(&["events", "--output", "json"]).out;
    let seqs: Vec<u64> = lines
        .lines()
        .map(|l| {
            serde_json::from_str::<serde_json::Value>(l).unwrap()["seq"]
                .as_u64()
                .unwrap()
        })
        .collect();
    assert_eq!(seqs, [1, 2]);

    assert_eq!(
        mock.run(&["explain", "vip"]).out,
        "VIP owner  node-1\n  node-1 leads\n"
    );
    assert_eq!(
        mock.json(&["explain", "vip", "print"]).1["holder"],
        "node-1"
    );

    assert_eq!(mock.run(&["whereis", "10.1.1.1"]).code, 7);
    let binding = BindingInfo {
        client: "10.1.1.1".into(),
        server: "app/alpha".into(),
        usable: true,
        ..Default::default()
    };
    mock.state().bindings = vec![binding];
    mock.run(&["whereis", "10.1.1.1"]).assert_out(&["usable"]);
    assert_eq!(
        mock.json(&["whereis", "10.1.1.1"]).1["bindings"][0]["server"],
        "app/alpha"
    );
    let pin = PinInfo {
        backend: "app".into(),
        server: "app/beta".into(),
        usable: false,
        clients: "10.1.0.0/16".into(),
        ..PinInfo::default()
    };
    mock.state().pins = vec![pin];
    let printed = mock.run(&["whereis", "10.1.1.1"]).out;
    assert!(printed.contains("backend app: pinned to app/beta (unusable: connections are refused) as 10.1.0.0/16, in cluster.toml;"), "{printed}");
    assert!(printed.contains("app/alpha"), "{printed}");

    let printed = mock.run(&["clear-sticky", "--yes", "10.0.7.1"]);
    assert_eq!(
        printed.out,
        "sticky sessions of 10.0.7.1 cleared (was on ts/primary-1)\n"
    );
    let (code, value) = mock.json(&["clear-sticky", "--yes", "10.0.7.1"]);
    assert_eq!((code, &value["servers"][0]), (0, &"ts/primary-1".into()));
    assert_eq!(mock.run(&["clear-sticky", "--yes", "10.0.7.2"]).code, 7);

    let printed = mock.run(&["pin", "10.9.0.0/24", "app/beta"]);
    assert!(
        printed
            .out
            .starts_with("10.9.0.0/24 is pinned to app/beta;"),
        "{}",
        printed.out
    );
    let (code, value) = mock.json(&["unpin", "10.9.0.0/24", "app"]);
    assert_eq!((code, &value["backend"]), (0, &"app".into()));
    assert_eq!(mock.run(&["unpin", "10.0.7.2", "app"]).code, 7);
}

#[test]
fn followed_events_are_shown_once_and_ctrl_c_is_their_normal_end() {
    let event = EventRecord {
        seq: 5,
        text: "once".into(),
        ..Default::default()
    };
    let mock = Mock::with(|state| state.events = vec![event]);
    let child = command(&mock.address)
        .args(["events", "--follow"])
        .spawn()
        .unwrap();
    while mock.state().requests.len() < 2 {
        std::thread::yield_now(); // the mock's stream ends, so the CLI reconnects
    }
    signal(&child, libc::SIGINT);
    let ran = read(child.wait_with_output().unwrap());
    assert_eq!(
        (ran.code, ran.out.matches("once").count()),
        (0, 1),
        "{ran:?}"
    );
}

#[test]
fn help_lists_the_exit_codes_and_completions_come_for_each_shell() {
    let ran = run("", &["help", "--all"]);
    for code in 0..=9 {
        assert!(
            ran.out.contains(&format!("\n  {code}  ")),
            "{code}: {}",
            ran.out
        );
    }
    ran.assert_out(&["Everyday commands:\n  status ", "Options:\n"]);
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let ran = run("127.0.0.1:1", &["completions", shell]);
        ran.assert_success(&["move-leader"]);
    }
}

#[test]
fn a_closed_pipe_is_no_error() {
    let mock = Mock::with(|state| state.status = sample_status());
    let mut child = command(&mock.address).args(["status"]).spawn().unwrap();
    drop(child.stdout.take());
    let ran = read(child.wait_with_output().unwrap());
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
}
