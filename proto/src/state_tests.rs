//! Checks this crate's columns of the tables in `tests/support/states`.

use crate::control::{StatusReply, TokenInfo};
use crate::{self as ha_proto, *};
use ha_test_support::states::{Row, check};
use ha_test_support::{cluster_of, server_of};

#[test]
fn a_join_ends_rightly_for_every_state() {
    let token = TokenInfo {
        state: "used".into(),
        ..TokenInfo::default()
    };
    let is_done = |status| JoinProgress::of(Some(&token), &status).stage == JoinStage::Done;
    check("servers", "join", |row| is_done(with_server(row)));
    check("nodes", "reachable", |row| {
        is_done(cluster_of!(row["state"]))
    });
}

#[test]
fn monitors_agree_for_every_state() {
    let warns = |status| Verdict::of(&status).service == Service::Degraded;
    check("servers", "warns", |row| warns(with_server(row)));
    check("servers", "serves", |row| {
        plugin_line(&with_server(row)).contains(" servers=1;")
    });
    check("nodes", "reachable", |row| {
        !warns(cluster_of!(row["state"]))
    });
    check("nodes", "reachable", |row| {
        plugin_line(&cluster_of!(row["state"])).contains(" nodes=1;")
    });
}

#[test]
fn the_text_survives_parsing_for_every_state() {
    for suffix in ["", STALE] {
        check("servers", "state", |row| {
            let text = format!("{}{suffix}", row["state"]);
            let state = ServerState::parse(&text);
            assert!(!matches!(state.detail, ServerDetail::Other(_)), "{text}");
            assert_eq!(state.to_string(), text);
            ServerState::new(state.mode, state.detail).to_string()
        });
    }
    check("nodes", "state", |row| {
        NodeState::parse(&row["state"]).word()
    });
    assert_eq!(
        ha_test_support::states::rows("nodes").len(),
        NodeState::ALL.len()
    );
}

#[test]
fn a_status_of_a_later_release_keeps_its_mode() {
    let later = ServerState::new(ServerMode::Down, ServerDetail::Other("(new)"));
    assert_eq!(ServerState::parse("DOWN (new)"), later);
    for text in ["", "UPGRADING", "OPEN"] {
        assert_eq!(ServerState::parse(text).mode, ServerMode::Unknown);
    }
}

fn with_server(row: &Row) -> StatusReply {
    StatusReply {
        servers: vec![server_of!(row)],
        ..cluster_of!("leader")
    }
}
