//! `history` and `whereis --history`.

use ha_proto::control::*;

use crate::common::{Mock, MockState};

fn mock_state() -> MockState {
    let session = JournalSession {
        client: "10.0.7.21".into(),
        protocol: "tcp".into(),
        frontend: "paragon".into(),
        port: 5022,
        server: "ts/primary-1".into(),
        node: "node-2".into(),
        began_ms: 1_797_595_200_000,
        ended_ms: 1_797_595_208_000,
        bytes_in: 1500,
        bytes_out: 20_000_000,
        code: "CD".into(),
        why: "the client broke off".into(),
        ..JournalSession::default()
    };
    let nowhere = JournalSession {
        server: String::new(),
        cut: true,
        why: "its agent ended before it".into(),
        ..session.clone()
    };
    MockState {
        journal: JournalReply {
            sessions: vec![session, nowhere],
            next: "node-2=1.7".into(),
            silent: vec![JournalSilence {
                node: "node-3".into(),
                why: "no answer within 4s".into(),
            }],
            ..JournalReply::default()
        },
        ..MockState::default()
    }
}

#[test]
fn history_reports_missing_nodes_and_the_next_page() {
    let mock = Mock::start(mock_state());
    let ran = mock.run(&[
        "history", "--server", "ts/*", "--since", "1d", "--limit", "2",
    ]);
    ran.assert_success(&[
        "INCOMPLETE: node-3 is unreachable (no answer within 4s)",
        "2026-12-18 12:00:00Z",
        "ts/primary-1",
        "the client broke off",
        "--after node-2=1.7",
    ]);
    let asked = mock.last_request();
    assert!(
        asked.contains("server: \"ts/*\"") && asked.contains("limit: 2"),
        "{asked}"
    );
    assert!(!asked.contains("since_ms: 0,"), "{asked}");
    let (code, json) = mock.json(&["history", "--client", "10.0.7.0/24"]);
    assert_eq!(
        (code, json["sessions"][0]["code"].as_str()),
        (0, Some("CD"))
    );
}

#[test]
fn whereis_includes_the_history() {
    let mock = Mock::start(MockState {
        sessions: SessionsReply {
            sessions: vec![SessionInfo {
                client: "10.0.7.21:4711".into(),
                ..SessionInfo::default()
            }],
            total: 1,
            ..SessionsReply::default()
        },
        ..mock_state()
    });
    let ran = mock.run(&["whereis", "10.0.7.21", "--history", "--since", "1d"]);
    ran.assert_success(&[
        "has no sticky session",
        "open sessions:",
        "10.0.7.21:4711",
        "primary-1",
    ]);
    let (_, json) = mock.json(&["whereis", "10.0.7.21", "--history"]);
    assert_eq!(
        json["history"]["sessions"].as_array().map(Vec::len),
        Some(2)
    );
    assert_eq!(mock.run(&["whereis", "10.0.7.21", "--since", "1d"]).code, 2);
}

#[test]
fn erase_requires_confirmation() {
    let mock = Mock::start(mock_state());
    assert_eq!(
        mock.run(&["history", "erase", "10.0.7.21"]).code,
        2,
        "confirmation is required"
    );
    assert_eq!(mock.last_request(), "");
    let ran = mock.run(&["history", "erase", "10.0.7.21", "--yes"]);
    ran.assert_code(0);
    mock.assert_last_request(&["client: \"10.0.7.21\""]);
    ran.assert_err(&["node-3 is unreachable"]);
}
