//! Behaviour without a leader or quorum, `status --check`, and the layout of `status`.

use ha_proto::CUT_OFF;
use ha_proto::control::*;
use tonic::Status;

use crate::common::{
    Mock, MockState, assert_with_some_limit, hint, run, sample_status, with_alpha,
};

fn stale(why: &str) -> MayBeOld {
    MayBeOld {
        why: why.into(),
        since_ms: 1_709_210_096_000,
    }
}

/// An election is brief and nothing was changed, so retrying is safe.
#[test]
fn requests_are_retried_during_an_election() {
    for words in [
        &["status"][..],
        &["drain", "app/alpha"],
        &["move-leader"],
        &["member", "promote", "node-3"],
    ] {
        let mock = Mock::start(MockState {
            status: sample_status(),
            no_leader: 2,
            ..MockState::default()
        });
        let ran = mock.run(words);
        ran.assert_code(0);
        // These commands also fetch the status, and `drain` also for its names, preview and progress.
        let asked = match words[0] {
            "drain" => 7,
            "move-leader" => 4,
            _ => 3,
        };
        assert_eq!(mock.state().requests.len(), asked, "{words:?}");
    }
    let mock = Mock::with(|state| state.no_leader = u32::MAX);
    assert_with_some_limit(
        |limit| mock.run(&["drain", "app/alpha", "--timeout", limit]),
        |ran| {
            ran.code == 9
                && ran.err.contains("there is no leader")
                && !ran.err.contains("ha-agent is running")
        },
    );
}

#[test]
fn command_fails_immediately_without_quorum() {
    let words = "there is no majority: node-3 hears no leader (for 42 s)";
    let mock = Mock::with(|state| state.refuse = Some(hint(Status::unavailable(words), CUT_OFF)));
    let began = ha_cli::clock::now();
    let ran = mock.run(&["move-leader", "--timeout", "60s"]);
    ran.assert_failure(9, &[words, "nothing was changed"]);
    assert!(!ran.err.contains("ha-agent is running"), "{ran:?}");
    assert!(began.elapsed() < std::time::Duration::from_secs(30));
}

#[test]
fn a_move_that_has_begun_outlasts_a_loss_of_quorum() {
    let mock = Mock::with(|state| {
        state.status = sample_status();
        state.move_failures = vec![
            Status::deadline_exceeded("no other node took over"),
            hint(Status::unavailable("no quorum for 5 s"), CUT_OFF),
        ];
    });
    mock.run(&["move-leader"]).assert_code(0);
    assert!(mock.state().move_failures.is_empty());
}

#[test]
fn status_without_quorum_first_says_that_the_services_have_probably_stopped() {
    let mock = Mock::start(MockState {
        status: StatusReply {
            cut_off: "no quorum for 42 s: node-1 cannot reach the voters".into(),
            cut_off_since_ms: 1_709_210_096_000,
            ..sample_status()
        },
        ..MockState::default()
    });
    let ran = mock.run(&["status", "--wide"]);
    ran.assert_code(9);
    let first = ran.out.lines().next().unwrap();
    assert_eq!(
        first,
        "CRITICAL: web has probably stopped: this node has no quorum"
    );
    assert_eq!(
        ran.out.matches("cannot reach the voters").count(),
        1,
        "{ran:?}"
    );
    ran.assert_out(&[
        "leader     unknown (last known: node-1)",
        "VIP owner  unknown (last known: node-1)",
        "last known leader",
    ]);
    let (code, value) = mock.json(&["status"]);
    assert_eq!(code, 9);
    assert_eq!(value["cut_off_since_ms"], 1_709_210_096_000_u64);
    let services = mock.json(&["service", "list"]);
    assert_eq!(services, (9, value["frontends"].clone()));
    mock.run(&["service", "list"]).assert_out(&["(stale)"]);
    let ran = mock.run(&["status", "--check"]);
    let line = "CRITICAL: no quorum for 42 s: node-1 cannot reach the voters\n";
    ran.assert_exactly(2, line);

    // The cluster has its quorum, but the states of the servers are as old as before.
    mock.state().status.receives_leases = true;
    let ran = mock.run(&["status"]);
    assert!(ran.code == 9 && ran.out.starts_with("UNKNOWN: "), "{ran:?}");
    mock.run(&["status", "--check"]).assert_code(3);
}

#[test]
fn status_names_the_command_that_restarts_a_failed_service() {
    let mock = Mock::with(|state| {
        state.status = sample_status();
        state.status.problems[0].failed_services = vec![FailedService {
            node: "node-2".into(),
            ports: vec![5555],
        }];
        let offer = |action: &str, port| Offer {
            action: action.into(),
            ports: vec![port],
            ..Offer::default()
        };
        state.offers = vec![NodeOffers {
            node: "node-2".into(),
            offers: vec![offer("restart-other", 80), offer("restart-spoc", 5555)],
            ..NodeOffers::default()
        }];
    });
    mock.run(&["status"])
        .assert_success(&["command  ha-cli run node-2 restart-spoc"]);
}

#[test]
fn monitoring_gets_one_line_and_a_code() {
    let mut status = sample_status();
    let mock = Mock::new();
    for (frontend, code, line) in [
        (
            "OPEN",
            1,
            "WARNING: server app/beta is DOWN; beta is down | nodes=3;;;0;3 ",
        ),
        (
            "NO SERVER",
            2,
            "CRITICAL: frontend web is NO SERVER | nodes=3;;;0;3 ",
        ),
    ] {
        status.frontends[0].status = frontend.into();
        mock.state().status = status.clone();
        let ran = mock.run(&["status", "--check"]);
        ran.assert_code(code);
        assert!(
            ran.out.starts_with(line) && ran.out.lines().count() == 1,
            "{ran:?}"
        );
    }
    assert_eq!(mock.json(&["status", "--check"]).1["result"], "CRITICAL");
    assert_eq!(mock.json(&["status"]).1["health"], "critical");
    for wrong in ["--contxt=a", "--timeout=soon", "--output-file=/nowhere/a"] {
        let ran = mock.run(&["status", "--check", wrong]);
        ran.assert_code(3);
        assert!(
            ran.out.starts_with("UNKNOWN: ") && ran.out.lines().count() == 1,
            "{ran:?}"
        );
    }
    let (code, value) = mock.json(&["status", "--check", "--contxt=a"]);
    assert_eq!((code, value["result"].as_str()), (3, Some("UNKNOWN")));
    let nobody = run("unix:/nowhere/control.sock", &["status", "--check"]);
    assert!(
        nobody.code == 3
            && nobody.out.starts_with("UNKNOWN: no agent is reachable")
            && nobody.out.contains("check that ha-agent is running there"),
        "{nobody:?}"
    );
    let help = mock.run(&["status", "--help"]).out;
    for word in ["0 OK", "1 WARNING", "2 CRITICAL", "3 UNKNOWN"] {
        assert!(help.contains(word), "{word}: {help}");
    }
}

/// Uniform and rarely needed columns are omitted, so that a row fits in 80 columns.
#[test]
fn node_table_fits_80_columns_and_marks_the_vip_owner() {
    let mut status = sample_status();
    status.fence = "agent, nftables, address lifetime".into();
    for node in &mut status.nodes {
        node.id = "01234567-89ab-cdef-0123-456789abcdef".into();
        node.fence.clone_from(&status.fence);
    }
    let mock = Mock::with(|state| state.status = status.clone());
    let nodes = |out: &str| {
        let table = out.lines().skip_while(|l| !l.starts_with("NODE"));
        table.take(4).map(str::to_owned).collect::<Vec<_>>()
    };
    let table = nodes(&mock.run(&["status", "--wide"]).out);
    assert!(table[0].contains("VIP"), "{table:#?}");
    assert!(table.iter().all(|l| l.len() <= 80), "{table:#?}");
    mock.run(&["member", "list"]).assert_out(&["01234567"]);
    status.nodes[1].fence = "address lifetime".into();
    mock.state().status = status;
    let table = nodes(&mock.run(&["status", "--wide"]).out);
    assert!(
        table[2].ends_with("address lifetime"),
        "if one fence differs, all are shown: {table:#?}"
    );
}

#[test]
fn status_shows_vip_ownership_time_and_pauses() {
    let mut status = sample_status();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    status.holder_since_ms = now - 61_000;
    let node = &mut status.nodes[1];
    (node.stalls, node.stalled_ms, node.stalled_at_ms) = (2, 2000, now - 181_000);
    let out = Mock::with(|state| state.status = status)
        .run(&["status"])
        .out;
    let line = |first| out.lines().find(|l| l.starts_with(first)).unwrap();
    assert!(
        line("VIP owner").contains("for 1m") && !line("VIP owner").contains("ago"),
        "{out}"
    );
    assert!(
        line("node-2").contains("paused 2.0 s, 3m") && line("node-2").ends_with("(2 times)"),
        "{out}"
    );
}

/// A leader that cannot confirm quorum marks its reply as stale.
#[test]
fn stale_reply_starts_with_a_warning() {
    let explain = ExplainVipReply {
        holder: "node-1".into(),
        lines: vec!["node-1 leads".into()],
        may_be_old: Some(stale("no majority answers node-1")),
    };
    let mock = Mock::with(|state| state.explain = explain);
    let ran = mock.run(&["explain", "vip"]);
    ran.assert_code(9);
    let first = ran.out.lines().next().unwrap_or_default();
    assert!(
        first.starts_with("MAY BE STALE, last confirmed 2024-02-29")
            && first.contains("no majority answers node-1"),
        "{ran:?}"
    );
    let (code, value) = mock.json(&["explain", "vip"]);
    assert_eq!(code, 9);
    assert_eq!(value["may_be_old"]["since_ms"], 1_709_210_096_000_u64);
}

/// A script that checks only the exit code must not take stale data for current data.
#[test]
fn every_stale_reply_exits_9() {
    let version = ConfigVersion {
        version: 7,
        text: "[cluster]\nname = \"print\"\n".into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::start(MockState {
        history: vec![version],
        may_be_old: Some(stale("no majority answers node-1")),
        ..MockState::default()
    });
    for words in [
        &["config", "show"][..],
        &["config", "history"],
        &["export", "--haproxy"],
        &["token", "list"],
        &["user", "list"],
        &["secret", "list"],
        &["ca", "show"],
        &["notify", "list"],
        &["whereis", "10.1.2.3"],
    ] {
        let ran = mock.run(words);
        assert_eq!(ran.code, 9, "{words:?}: {ran:?}");
        assert_eq!(mock.json(words).0, 9, "{words:?}");
    }
    // The output is usually redirected to a file, so the warning goes to standard error.
    let shown = mock.run(&["config", "show"]);
    assert!(shown.out.starts_with("[cluster]"), "{shown:?}");
    shown.assert_err(&["MAY BE STALE"]);
    // A version is immutable, so it cannot be stale.
    assert_eq!(mock.run(&["config", "show", "7"]).code, 0);
}

/// A partitioned node has its own copy of the event log, which ends where quorum was lost.
#[test]
fn stale_events_start_with_a_warning() {
    let old = EventRecord {
        kind: "may-be-old".into(),
        may_be_old: Some(stale("node-1 hears no leader")),
        ..EventRecord::default()
    };
    let event = EventRecord {
        seq: 7,
        text: "node-2 holds".into(),
        ..EventRecord::default()
    };
    let mock = Mock::with(|state| state.events = vec![old.clone(), event]);
    let ran = mock.run(&["events"]);
    let lines: Vec<&str> = ran.out.lines().collect();
    assert_eq!((ran.code, lines.len()), (9, 2), "{ran:?}");
    assert!(
        lines[0].starts_with("MAY BE STALE, last confirmed 2024-02-29")
            && lines[0].contains("node-1 hears no leader")
            && lines[1].contains("node-2 holds"),
        "{ran:?}"
    );
    let ran = mock.run(&["events", "--output", "json"]);
    let first: serde_json::Value = serde_json::from_str(ran.out.lines().next().unwrap()).unwrap();
    ran.assert_code(9);
    assert_eq!(first["may_be_old"]["since_ms"], 1_709_210_096_000_u64);

    mock.state().events = vec![old];
    let ran = mock.run(&["events"]);
    assert!(
        ran.code == 9 && ran.out.starts_with("MAY BE STALE") && ran.out.ends_with("no events\n"),
        "{ran:?}"
    );
}

/// The deadline of an empty server closes no sessions.
#[test]
fn status_shows_whether_a_drain_deadline_closes_sessions() {
    let mock = Mock::new();
    for (sessions, words) in [(2, "sessions closed in 9m"), (0, "drain ends within 9m")] {
        let mut status = with_alpha("drain", sessions);
        status.servers[0].deadline_ms = ha_cli::clock::unix_ms() + 599_000;
        mock.state().status = status;
        let ran = mock.run(&["status"]);
        let row = ran.out.lines().find(|l| l.starts_with("app/alpha"));
        assert!(row.is_some_and(|r| r.contains(words)), "{ran:?}");
    }
}
