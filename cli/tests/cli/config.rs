//! `apply`, `diff`, `rollback` and `config`.

use ha_proto::control::*;

use crate::common::{Mock, MockState};

#[test]
fn configuration_problems_exit_8_with_location_and_remedy() {
    let problem = ConfigProblem {
        file: "cluster.toml".into(),
        line: 12,
        key: "backend.app.check.fall".into(),
        found: "0".into(),
        remedy: "write a number from 1 to 100".into(),
    };
    let mock = Mock::with(|state| state.apply.problems = vec![problem]);
    let file = file_with("nonsense");
    for args in [&["apply", &file.path, "--yes"][..], &["diff", &file.path]] {
        let ran = mock.run(args);
        ran.assert_code(8);
        let line =
            "cluster.toml:12: backend.app.check.fall: found 0; write a number from 1 to 100\n";
        assert_eq!(ran.out, line);
        ran.assert_err(&["1 problem in the configuration; nothing was changed"]);
        let (code, value) = mock.json(args);
        assert_eq!(code, 8);
        assert_eq!(value["problems"][0]["line"], 12);
        assert_eq!(value["applied"], false);
    }
}

#[test]
fn apply_and_diff_print_the_difference() {
    let changes = vec![
        "+ backend app server gamma".to_string(),
        "- backend app server beta".into(),
    ];
    let mock = Mock::start(MockState {
        apply: ApplyReply {
            version: 8,
            changes,
            notes: vec!["server app/beta goes: its 3 sessions go on".into()],
            ..Default::default()
        },
        ..MockState::default()
    });
    let file = file_with("[cluster]\n");
    let ran = mock.run(&["apply", &file.path, "--yes", "--expect-version", "7"]);
    assert_eq!(
        (ran.code, ran.out.lines().last()),
        (0, Some("version 8 is active")),
        "{ran:?}"
    );
    mock.assert_last_request(&["expect_version: 7", "dry_run: false"]);
    let ran = mock.run(&["diff", &file.path]);
    assert_eq!(
        ran.out,
        "  + backend app server gamma\n  - backend app server beta\nnote: server app/beta goes: its 3 sessions go on\n"
    );
    mock.assert_last_request(&["dry_run: true"]);
    let (code, value) = mock.json(&["apply", &file.path, "--yes"]);
    assert_eq!(code, 0);
    assert_eq!(value["version"], 8);
    assert_eq!(value["applied"], true);
    assert_eq!(mock.run(&["rollback", "6", "--yes"]).code, 0);
    mock.assert_last_request(&["version: 6"]);
}

#[test]
fn apply_without_confirmation_or_file_is_a_usage_error() {
    let mock = Mock::new();
    let file = file_with("");
    let ran = mock.run(&["apply", &file.path]);
    ran.assert_failure(2, &["--yes"]);
    let ran = mock.run(&["diff", "/nowhere/cluster.toml"]);
    ran.assert_failure(2, &["/nowhere/cluster.toml"]);
    assert_eq!(mock.run(&["drain", "a", "--deadline", "5"]).code, 2);
    assert_eq!(mock.run(&["frobnicate"]).code, 2);
}

#[test]
fn diff_reports_drift_by_its_exit_code_on_request() {
    let mock = Mock::new();
    let file = file_with("[cluster]\n");
    for (changes, code) in [(vec![], 0), (vec!["- notify on-call".to_owned()], 10)] {
        mock.state().apply.changes = changes;
        assert_eq!(mock.run(&["diff", &file.path, "--exit-code"]).code, code);
        assert_eq!(mock.run(&["diff", &file.path]).code, 0);
    }
}

#[test]
fn an_export_begins_with_its_mark() {
    let version = ConfigVersion {
        version: 7,
        text: "a = 1\r\n".into(),
        export_mark: "# mark".into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::with(|state| state.history = vec![version]);
    assert_eq!(mock.run(&["config", "show"]).out, "# mark\r\na = 1\r\n");
}

#[test]
fn a_masked_configuration_is_not_exported_to_haproxy() {
    let version = ConfigVersion {
        version: 7,
        text: "[[backend]]\ncheck = { exchange = 25, send = '[hidden]' }".into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::with(|state| state.history = vec![version]);
    let ran = mock.run(&["export", "--haproxy"]);
    ran.assert_failure(4, &["only an admin"]);
}

#[test]
fn configurations_are_listed_and_shown() {
    let version = |version, text: &str| ConfigVersion {
        version,
        at_ms: 1_709_210_096_000,
        by: "ann@desk".into(),
        summary: "1 server added".into(),
        text: text.into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::with(|state| state.history = vec![version(6, "old\n"), version(7, "new\n")]);
    let ran = mock.run(&["config", "history"]);
    ran.assert_success(&["2024-02-29 12:34:56Z", "ann@desk"]);
    assert_eq!(
        mock.json(&["config", "history"]).1["versions"][0]["version"],
        7
    );
    assert_eq!(mock.run(&["config", "show"]).out, "new\n");
    assert_eq!(mock.run(&["config", "show", "6"]).out, "old\n");
    assert_eq!(mock.run(&["config", "show", "5"]).code, 7);
}

#[test]
fn a_shown_configuration_keeps_its_line_ends_but_cannot_control_a_terminal() {
    for (stored, shown) in [
        (
            "# Büro 🖨\r\n\ta = 1\nb = 2\r\n",
            "# Büro 🖨\r\n\ta = 1\nb = 2\r\n",
        ),
        ("a = 1\r\nb = 2", "a = 1\r\nb = 2\r\n"),
        ("a\rb\x1b[2J\u{9b}\r\n", "a\\u{d}b\\u{1b}[2J\\u{9b}\r\n"),
    ] {
        let version = ConfigVersion {
            version: 7,
            text: stored.into(),
            ..ConfigVersion::default()
        };
        let mock = Mock::with(|state| state.history = vec![version]);
        assert_eq!(mock.run(&["config", "show"]).out, shown);
        assert_eq!(mock.json(&["config", "show"]).1["text"], stored);
        assert!(
            mock.run(&["config", "show", "--output=json"])
                .out
                .is_ascii()
        );
    }
}

#[test]
fn a_direction_mark_survives_in_an_output_file_and_in_a_json_error() {
    let stored = "a = \"\u{200e}b\"\r\n";
    let version = ConfigVersion {
        version: 7,
        text: stored.into(),
        ..ConfigVersion::default()
    };
    let mock = Mock::with(|state| state.history = vec![version]);
    let saved = file_with("");
    mock.run(&["config", "show", "--output-file", &saved.path]);
    assert_eq!(std::fs::read_to_string(&saved.path).unwrap(), stored);
    let ran = mock.run(&["diff", "\u{202a}missing.toml", "--output=json"]);
    assert!(ran.err.contains("\\u202amissing.toml"), "{ran:?}");
}

#[test]
fn a_saved_audit_log_can_be_verified() {
    let entry = ha_trust::audit::AuditEntry {
        event: 1,
        at: Default::default(),
        kind: "admin",
        by: "ann",
        text: "Büro",
    };
    let (line, _) = ha_trust::audit::next(Default::default(), &entry);
    let (mock, log) = (Mock::start(MockState::default()), file_with(&line));
    let saved = file_with(&mock.run(&["audit", "show", &log.path, "--output=json"]).out);
    assert_eq!(
        std::fs::read_to_string(&saved.path).unwrap().trim_end(),
        line
    );
    assert_eq!(mock.run(&["audit", "verify", &saved.path]).code, 0);
    let reformatted = file_with(&line.replace('{', "{\n").replace(',', ",\n"));
    let ran = mock.run(&["audit", "verify", &reformatted.path]);
    ran.assert_failure(1, &["nothing was verified"]);
}

#[test]
fn a_file_above_the_request_limit_gets_the_configuration_limit() {
    let mock = Mock::start(MockState::default());
    let file = file_with(&"#".repeat(5 << 20));
    for args in [&["apply", &file.path, "--yes"][..], &["diff", &file.path]] {
        let ran = mock.run(args);
        assert_eq!(ran.code, 8, "{ran:?}");
        assert!(ran.out.contains("use at most 1048576"), "{ran:?}");
    }
}

struct File {
    path: String,
    _dir: tempfile::TempDir,
}

fn file_with(text: &str) -> File {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.toml");
    std::fs::write(&path, text).unwrap();
    File {
        path: path.display().to_string(),
        _dir: dir,
    }
}
