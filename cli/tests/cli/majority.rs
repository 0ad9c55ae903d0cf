//! What an operator hears while there is no leader, and what monitoring does.

use ha_proto::CUT_OFF;
use ha_proto::control::*;
use tonic::Status;

use crate::common::{Mock, Scene, a_status, hint, run, with_alpha};

/// An election takes a moment: that is no reason to give up, and nothing was done that could be done twice.
#[test]
fn who_hears_that_there_is_no_leader_at_the_moment_asks_again() {
    for words in [
        &["status"][..],
        &["drain", "app/alpha"],
        &["move-leader"],
        &["member", "promote", "node-3"],
    ] {
        let mock = Mock::start(Scene {
            status: a_status(),
            elects: 2,
            ..Scene::default()
        });
        let ran = mock.run(words);
        assert_eq!(ran.code, 0, "{ran:?}");
        // Who gives an order looks first, who moves the lead afterwards.
        let looks_too = ["drain", "move-leader"].contains(&words[0]);
        let asked = if looks_too { 4 } else { 3 };
        assert_eq!(mock.scene.lock().unwrap().asked.len(), asked, "{words:?}");
    }
    let mock = Mock::start(Scene {
        elects: u32::MAX,
        ..Scene::default()
    });
    let ran = mock.run(&["drain", "app/alpha", "--timeout", "300ms"]);
    assert_eq!(ran.code, 9, "{ran:?}");
    assert!(
        ran.err.contains("there is no leader") && !ran.err.contains("is ha-agent running"),
        "{ran:?}"
    );
}

#[test]
fn without_a_majority_a_command_ends_at_once_with_the_agents_words() {
    let words = "there is no majority: node-3 hears no leader (for 42 s)";
    let mock = Mock::start(Scene {
        refuse: Some(hint(Status::unavailable(words), CUT_OFF)),
        ..Scene::default()
    });
    let began = ha_cli::clock::now();
    let ran = mock.run(&["move-leader", "--timeout", "60s"]);
    assert_eq!(ran.code, 9, "{ran:?}");
    assert!(
        ran.err.contains(words) && ran.err.contains("nothing was changed"),
        "{ran:?}"
    );
    assert!(!ran.err.contains("is ha-agent running"), "{ran:?}");
    assert!(began.elapsed() < std::time::Duration::from_secs(30));
}

#[test]
fn the_status_of_an_agent_that_is_cut_off_says_so_first() {
    let mock = Mock::start(Scene {
        status: StatusReply {
            cut_off: "there is no majority: node-1 hears no leader (for 42 s)".into(),
            cut_off_since_ms: 1_709_210_096_000,
            ..a_status()
        },
        ..Scene::default()
    });
    let ran = mock.run(&["status"]);
    assert_eq!(ran.code, 9, "{ran:?}");
    let first = ran.out.lines().next().unwrap();
    assert!(
        first.starts_with("CUT OFF since 2024-02-29 12:34:56Z")
            && first.contains("node-1 hears no leader")
            && first.ends_with("what follows may be old"),
        "{first}"
    );
    let (code, value) = mock.json(&["status"]);
    assert_eq!(
        (code, &value["cut_off_since_ms"]),
        (9, &1_709_210_096_000_u64.into())
    );
    let ran = mock.run(&["status", "--check"]);
    let line = "CRITICAL: there is no majority: node-1 hears no leader (for 42 s)\n";
    assert_eq!((ran.code, ran.out.as_str()), (2, line));
}

#[test]
fn monitoring_gets_one_line_and_a_code() {
    let mut status = a_status();
    let mock = Mock::start(Scene::default());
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
        mock.scene.lock().unwrap().status = status.clone();
        let ran = mock.run(&["status", "--check"]);
        assert_eq!(ran.code, code, "{ran:?}");
        assert!(
            ran.out.starts_with(line) && ran.out.lines().count() == 1,
            "{ran:?}"
        );
    }
    assert_eq!(mock.json(&["status", "--check"]).1["result"], "CRITICAL");
    let nobody = run("unix:/nowhere/control.sock", &["status", "--check"]);
    assert!(
        nobody.code == 3
            && nobody.out.starts_with("UNKNOWN: no agent answered")
            && nobody.out.contains("is ha-agent running there?"),
        "{nobody:?}"
    );
    let help = mock.run(&["status", "--help"]).out;
    for word in ["0 OK", "1 WARNING", "2 CRITICAL", "3 UNKNOWN"] {
        assert!(help.contains(word), "{word}: {help}");
    }
}

/// What says the same on every row, or is of use once a year, makes no row longer than a terminal.
#[test]
fn the_table_of_nodes_fits_a_terminal_and_says_what_its_star_means() {
    let mut status = a_status();
    status.fence = "agent, nftables, address lifetime".into();
    for node in &mut status.nodes {
        node.id = "01234567-89ab-cdef-0123-456789abcdef".into();
        node.fence.clone_from(&status.fence);
    }
    let mock = Mock::start(Scene {
        status: status.clone(),
        ..Scene::default()
    });
    let nodes = |out: &str| {
        let table = out.lines().skip_while(|l| !l.starts_with("NODE"));
        let table: Vec<String> = table.take(4).map(str::to_owned).collect();
        table
    };
    let table = nodes(&mock.run(&["status"]).out);
    assert!(table[0].contains("HOLDS"), "{table:#?}");
    assert!(table.iter().all(|l| l.len() <= 80), "{table:#?}");
    assert!(mock.run(&["member", "list"]).out.contains("01234567"));
    status.nodes[1].fence = "address lifetime".into();
    mock.scene.lock().unwrap().status = status;
    let table = nodes(&mock.run(&["status"]).out);
    assert!(
        table[2].ends_with("address lifetime"),
        "where one differs, all are shown: {table:#?}"
    );
}

#[test]
fn status_says_for_how_long_the_address_is_held_and_which_machine_stalled() {
    let mut status = a_status();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    status.holder_since_ms = now - 61_000;
    let node = &mut status.nodes[1];
    (node.stalls, node.stalled_ms, node.stalled_at_ms) = (2, 2000, now - 181_000);
    let out = Mock::start(Scene {
        status,
        ..Scene::default()
    })
    .run(&["status"])
    .out;
    let line = |first| out.lines().find(|l| l.starts_with(first)).unwrap();
    assert!(
        line("holder").contains("for 1m") && !line("holder").contains("ago"),
        "{out}"
    );
    assert!(
        line("node-2").contains("stalled 2.0 s, 3m") && line("node-2").ends_with("(2 times)"),
        "{out}"
    );
}

/// Who leads as far as it knows and has heard no majority: what it shows may be old, and that comes first.
#[test]
fn an_answer_that_may_be_old_says_so_first() {
    let explain = ExplainVipReply {
        holder: "node-1".into(),
        lines: vec!["node-1 leads".into()],
        may_be_old: Some(MayBeOld {
            why: "no majority answers node-1".into(),
            since_ms: 1_709_210_096_000,
        }),
    };
    let mock = Mock::start(Scene {
        explain,
        ..Scene::default()
    });
    let ran = mock.run(&["explain", "vip"]);
    assert_eq!(ran.code, 9, "{ran:?}");
    let first = ran.out.lines().next().unwrap_or_default();
    assert!(
        first.starts_with("MAY BE OLD, known for certain until 2024-02-29")
            && first.contains("no majority answers node-1"),
        "{ran:?}"
    );
    let (code, value) = mock.json(&["explain", "vip"]);
    assert_eq!(code, 9);
    assert_eq!(value["may_be_old"]["since_ms"], 1_709_210_096_000_u64);
}

/// Whatever is asked for: a program that only looks at the exit code must not take it for what is.
#[test]
fn every_answer_that_may_be_old_ends_with_the_code_for_it() {
    let version = ConfigVersion {
        version: 7,
        text: "[cluster]\nname = \"print\"\n".into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::start(Scene {
        history: vec![version],
        may_be_old: Some(MayBeOld {
            why: "no majority answers node-1".into(),
            since_ms: 1_709_210_096_000,
        }),
        ..Scene::default()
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
    // It goes into a file as it is.
    let shown = mock.run(&["config", "show"]);
    assert!(shown.out.starts_with("[cluster]"), "{shown:?}");
    assert!(shown.err.contains("MAY BE OLD"), "{shown:?}");
    // What a version says never changes.
    assert_eq!(mock.run(&["config", "show", "7"]).code, 0);
}

/// The event log is everywhere, so a node that is cut off has one too: it ends where the majority was lost.
#[test]
fn events_that_may_not_be_the_newest_are_said_to_be_old() {
    let old = EventRecord {
        kind: "may-be-old".into(),
        may_be_old: Some(MayBeOld {
            why: "node-1 hears no leader".into(),
            since_ms: 1_709_210_096_000,
        }),
        ..EventRecord::default()
    };
    let event = EventRecord {
        seq: 7,
        text: "node-2 holds".into(),
        ..EventRecord::default()
    };
    let mock = Mock::start(Scene {
        events: vec![old.clone(), event],
        ..Scene::default()
    });
    let ran = mock.run(&["events"]);
    let lines: Vec<&str> = ran.out.lines().collect();
    assert_eq!((ran.code, lines.len()), (9, 2), "{ran:?}");
    assert!(
        lines[0].starts_with("MAY BE OLD, known for certain until 2024-02-29")
            && lines[0].contains("node-1 hears no leader")
            && lines[1].contains("node-2 holds"),
        "{ran:?}"
    );
    let ran = mock.run(&["events", "--output", "json"]);
    let first: serde_json::Value = serde_json::from_str(ran.out.lines().next().unwrap()).unwrap();
    assert_eq!(ran.code, 9, "{ran:?}");
    assert_eq!(first["may_be_old"]["since_ms"], 1_709_210_096_000_u64);

    mock.scene.lock().unwrap().events = vec![old];
    let ran = mock.run(&["events"]);
    assert!(
        ran.code == 9 && ran.out.starts_with("MAY BE OLD") && ran.out.ends_with("no events\n"),
        "{ran:?}"
    );
}

/// An empty server cuts nobody: only the wait for its end is left.
#[test]
fn the_deadline_of_a_drain_says_whether_anybody_will_be_cut() {
    let mock = Mock::start(Scene::default());
    for (sessions, words) in [(2, "cut in 9m"), (0, "drain ends within 9m")] {
        let mut status = with_alpha("drain", sessions);
        status.servers[0].deadline_ms = ha_cli::clock::unix_ms() + 599_000;
        mock.scene.lock().unwrap().status = status;
        let ran = mock.run(&["status"]);
        let row = ran.out.lines().find(|l| l.starts_with("app/alpha"));
        assert!(row.is_some_and(|r| r.contains(words)), "{ran:?}");
    }
}
