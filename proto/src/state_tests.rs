//! Checks this crate's columns of the tables in `tests/support/states`.

use crate::control::{StatusReply, TokenInfo};
use crate::{self as ha_proto, *};
use ha_test_support::states::{Row, check};
use ha_test_support::{cluster_of, server_of};

#[test]
fn a_return_ends_rightly_for_every_state() {
    let has_returned = |status: StatusReply| {
        Machine::find(&status, "").expect("a node").phase() == MachinePhase::InService
    };
    check("nodes", "replicates", |row| {
        has_returned(cluster_of!(row["state"]))
    });
    check("servers", "return", |row| has_returned(with_server(row)));
}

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

#[test]
fn a_return_also_reads_the_other_fields_and_the_tracked_server() {
    use crate::control::{DirectStatus, ServerStatus};
    for (state, remarks, has_returned) in [
        ("DOWN", "passive unchecked", false),
        ("DOWN (warmup)", "passive", false),
        ("DOWN 1/2", "passive", false),
        ("UP (stale)", "", false),
        ("UP", "joining", false),
        ("UP", "active", true),
        ("MAINT", "own", true),
        ("DOWN", "tracked", false),
        ("DOWN", "tracked passive", true),
        ("DOWN (forced)", "tracked", true),
    ] {
        let has = |word: &str| remarks.split(' ').any(|remark| remark == word);
        let text = |word, text: &str| if has(word) { text } else { "" }.to_owned();
        let mut status = cluster_of!("leader");
        status.nodes[0].name = "here".into();
        status.servers.push(ServerStatus {
            backend: "a".into(),
            server: "b".into(),
            node: if has("tracked") { "there" } else { "here" }.into(),
            status: state.into(),
            admin: "ready".into(),
            own_admin: text("own", "maint"),
            role: text("passive", "passive"),
            check: text("unchecked", "INI"),
            direct: (has("joining") || has("active")).then(|| DirectStatus {
                phase: remarks.into(),
                ..DirectStatus::default()
            }),
            ..ServerStatus::default()
        });
        status.servers.extend(has("tracked").then(|| ServerStatus {
            node: "here".into(),
            status: "DOWN (via a/b)".into(),
            ..ServerStatus::default()
        }));
        let phase = Machine::find(&status, "here").expect("a node").phase();
        let expected = if has_returned {
            MachinePhase::InService
        } else {
            MachinePhase::Returning
        };
        assert_eq!(phase, expected, "{state}: {remarks}");
    }
}

fn with_server(row: &Row) -> StatusReply {
    StatusReply {
        servers: vec![server_of!(row)],
        ..cluster_of!("leader")
    }
}
