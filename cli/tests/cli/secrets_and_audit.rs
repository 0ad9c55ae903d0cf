//! `secret`, `notify`, `audit` and `support-bundle`.

use std::io::Write as _;
use std::process::Stdio;

use ha_core::base::time::Timestamp;
use ha_core::state::notify::AuditHead;
use ha_os::text::Encoding;
use ha_proto::control::{AuditPiece, NotifyTestReply};
use ha_trust::audit::{self, AuditEntry};

use crate::common::{CliOutput, Mock, command, read};

fn piped(mock: &Mock, args: &[&str], value: &str) -> CliOutput {
    let mut command = command(&mock.address);
    let child = command.args(args).stdin(Stdio::piped()).spawn();
    let mut child = child.expect("the binary runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    // The process may already have exited.
    let _ = stdin.write_all(value.as_bytes());
    drop(stdin);
    read(child.wait_with_output().expect("it ends"))
}

#[test]
fn a_secret_comes_by_standard_input_and_is_not_printed() {
    let mock = Mock::new();
    let ran = piped(&mock, &["secret", "set", "smtp"], "pass word\n");
    ran.assert_exactly(0, "secret smtp is set\n");
    let bytes = format!("{:?}", b"pass word");
    mock.assert_last_request(&[&bytes]);
    let ran = piped(&mock, &["secret", "set", "smtp"], "");
    ran.assert_failure(2, &["is empty"]);
    // An argument would be visible to all local users.
    assert_eq!(mock.run(&["secret", "set", "smtp", "pass word"]).code, 2);
    mock.run(&["secret", "list"]).assert_out(&["no secrets"]);
    let removed = mock.run(&["secret", "remove", "smtp"]);
    removed.assert_failure(2, &["--yes"]);
}

#[test]
fn undelivered_test_notification_fails() {
    let entry = NotifyTestReply {
        to: "mail to ops@example.org via mail:25".into(),
        node: "node-1".into(),
        took_ms: 12,
        failed: String::new(),
    };
    let mock = Mock::with(|state| state.tested = entry.clone());
    let ran = mock.run(&["notify", "test", "on-call"]);
    ran.assert_success(&["sent by node-1 in 12 ms"]);
    mock.state().tested.failed = "connection refused".into();
    let ran = mock.run(&["notify", "test", "on-call"]);
    ran.assert_failure(4, &["connection refused"]);
}

#[test]
fn test_notification_that_times_out_may_still_arrive() {
    for timeout in [
        tonic::Status::deadline_exceeded("timed out"),
        tonic::Status::cancelled("Timeout expired"),
    ] {
        let mock = Mock::with(|state| state.refuse = Some(timeout));
        let ran = mock.run(&["notify", "test", "on-call"]);
        ran.assert_failure(4, &["not confirmed in time", "may still arrive"]);
    }
}

fn lines(n: u64) -> (Vec<String>, AuditHead) {
    let mut end = AuditHead::default();
    let lines = (1..=n).map(|event| {
        let entry = AuditEntry {
            event,
            at: Timestamp(event),
            kind: "admin",
            by: "alice",
            text: "node node-2 is set to drain",
        };
        let (line, next) = audit::next(end, &entry);
        end = next;
        line
    });
    (lines.collect(), end)
}

#[test]
fn audit_show_prints_and_finds_the_label_of_a_kind() {
    let piece = AuditPiece {
        text: (lines(1).0.concat() + "\n").into(),
        ..AuditPiece::default()
    };
    let mock = Mock::with(|state| state.audit_head = vec![piece]);
    for search in ["", "Administration", "admin"] {
        let shown = mock.run(&["audit", "show", "--grep", search]);
        shown.assert_success(&["Administration", "node node-2 is set to drain"]);
    }
    assert_eq!(mock.run(&["audit", "show", "--grep", "Security"]).out, "");
    assert_eq!(mock.json(&["audit", "show"]).1["kind"], "admin");
}

#[test]
fn audit_log_is_verified_on_the_node_and_in_a_file() {
    let (lines, end) = lines(30);
    let whole = lines.join("\n") + "\n";
    let text = |text: &str| AuditPiece {
        text: text.into(),
        ..AuditPiece::default()
    };
    let head = AuditPiece {
        node: "node-1".into(),
        lines: end.lines,
        hash: end.last.to_string(),
        text: Vec::new(),
    };
    // A chunk may end in the middle of a line.
    let (a, b) = whole.split_at(1234);
    let mock = Mock::with(|state| state.audit_head = vec![head, text(a), text(b)]);
    let ran = mock.run(&["audit", "verify"]);
    ran.assert_success(&["entries 1 to 30"]);
    let shown = mock.run(&["audit", "show", "--grep", "\"n\":7,"]);
    shown.assert_out(&["node node-2 is set to drain  (by alice)"]);
    assert_eq!(shown.out.lines().count(), 1);
    // A truncated log is internally consistent, but does not match the node's last entry.
    mock.state().audit_head.pop();
    let ran = mock.run(&["audit", "verify"]);
    ran.assert_failure(1, &["wrote 30 audit log entries"]);

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("trail.log");
    let redirected = format!("\u{feff}{}", whole.replace('\n', "\r\n"));
    for encoding in [Encoding::Bytes, Encoding::Utf16Le] {
        std::fs::write(&file, encoding.encode(redirected.as_bytes())).unwrap();
        let ran = mock.run(&["audit", "verify", file.to_str().unwrap()]);
        ran.assert_success(&["entries 1 to 30"]);
    }
    std::fs::write(&file, &whole[..whole.len() - 9]).unwrap();
    let (code, value) = mock.json(&["audit", "verify", file.to_str().unwrap()]);
    assert_eq!(
        (code, &value["trail"]["faults"][0]["line"]),
        (1, &30.into())
    );
    std::fs::write(&file, whole.replacen("alice", "mallory", 1)).unwrap();
    let (code, value) = mock.json(&["audit", "verify", file.to_str().unwrap()]);
    assert_eq!((code, &value["good"]), (1, &false.into()));
    assert_eq!(value["trail"]["faults"][0]["found"], "entry 1 was changed");
}

#[test]
fn a_support_bundle_is_one_file_without_secrets() {
    let mock = Mock::new();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("bundle.txt");
    let path = file.to_str().unwrap();
    let ran = mock.run(&["support-bundle", path]);
    ran.assert_success(&[path]);
    let text = std::fs::read_to_string(&file).unwrap();
    for section in [
        "ha-cli status",
        "ha-cli failovers",
        "ha-cli events",
        "uname -a",
    ] {
        assert!(text.contains(&format!("===== {section}\n")), "{section}");
    }
    assert_eq!(
        mock.run(&["support-bundle", path]).code,
        2,
        "the file exists"
    );
}
