//! `failovers`, `explain failover` and `maintenance --at`, against the mock.

use ha_proto::control::*;

use crate::common::{Mock, command, read, sample_status};

fn lost() -> Vec<Failover> {
    let owner = Failover {
        number: 7,
        began_ms: 1_709_210_096_412,
        kind: "holder".into(),
        from: "node-1".into(),
        to: "node-2".into(),
        reason: "elected in term 5".into(),
        told: true,
        gap_ms: Some(310),
        gap_seen_by: "node-3".into(),
        sessions_lost: Some(12),
        lines: vec![FailoverLine {
            after_ms: -15,
            node: "node-2".into(),
            text: "heard node-1 for the last time".into(),
        }],
        ..Failover::default()
    };
    let unseen = Failover {
        number: 6,
        gap_ms: None,
        ..owner.clone()
    };
    vec![owner, unseen]
}

#[test]
fn failovers_are_listed_and_explained() {
    let mock = Mock::with(|state| state.failovers = lost());
    let ran = mock.run(&["failovers"]);
    let row = |n: usize| ran.out.lines().nth(n).unwrap_or_default().to_owned();
    for word in [
        "7",
        "2024-02-29 12:34:56Z",
        "node-1",
        "node-2",
        "310 ms",
        "12",
    ] {
        assert!(row(1).contains(word), "{word}: {ran:?}");
    }
    assert!(row(2).contains("unknown"), "{ran:?}");
    let newest = mock.run(&["explain", "failover"]).out;
    assert!(
        newest.contains("started   2024-02-29 12:34:56.412Z"),
        "{newest}"
    );
    assert!(
        newest.contains("     -15 ms  node-2  heard node-1"),
        "{newest}"
    );
    let other = mock.run(&["explain", "failover", "6"]).out;
    assert!(other.contains("downtime  unknown"), "{other}");
    let (code, json) = mock.json(&["explain", "failover", "7"]);
    let printed = &json["failovers"][0];
    assert_eq!((code, &printed["gap_ms"]), (0, &310.into()));
    assert_eq!(printed["lines"][0]["after_ms"], -15);
    assert!(mock.json(&["failovers"]).1["failovers"][1]["gap_ms"].is_null());
}

#[test]
fn maintenance_is_scheduled_in_local_time() {
    let mock = Mock::with(|state| state.status = crate::common::sample_status());
    let plan = |words: &[&str]| {
        let mut command = command(&mock.address);
        command.env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3");
        read(
            command
                .args(["maintenance", "node-2"])
                .args(words)
                .output()
                .unwrap(),
        )
    };
    let ran = plan(&[
        "--at",
        "2099-07-01 22:00",
        "--for",
        "2h",
        "--reason",
        "disks",
    ]);
    ran.assert_code(0);
    assert!(
        ran.out.starts_with(
            "maintenance of node-2 is scheduled from 2099-07-01 22:00 CEST (+02:00) until 2099-07-02 00:00 CEST (+02:00); check `ha-cli status` to confirm that it starts\ndraining starts at 2099-07-01 21:30 CEST"
        ),
        "{ran:?}"
    );
    assert_eq!(mock.count("lasts_ms: 7200000, drain_ms: 1800000"), 1);
    let ran = plan(&["--at", "2099-03-29 02:30", "--for", "2h"]);
    ran.assert_failure(2, &["daylight saving time starts"]);
    let ran = plan(&["--cancel"]);
    assert!(
        ran.code == 0 && mock.last_request().contains("cancel: true"),
        "{ran:?}"
    );
    for wrong in [
        &["--at", "22:00"][..],
        &["--for", "2h"],
        &["--cancel", "--at", "22:00"],
    ] {
        assert_eq!(plan(wrong).code, 2, "{wrong:?}");
    }
}

#[test]
fn status_shows_scheduled_maintenance() {
    let planned = PlannedMaintenance {
        target: "node-2".into(),
        from_ms: 1_709_210_096_000,
        until_ms: 1_709_217_296_000,
        state: "out".into(),
        by: "alice".into(),
        waits: "node-3 is out already".into(),
        ..PlannedMaintenance::default()
    };
    let status = StatusReply {
        planned: vec![planned],
        ..sample_status()
    };
    let mock = Mock::with(|state| state.status = status);
    let out = mock.run(&["status"]).out;
    let row = out
        .lines()
        .find(|l| l.starts_with("node-2") && l.contains("alice"));
    let row = row.unwrap_or_else(|| panic!("{out}"));
    assert!(
        row.contains("2024-02-29 12:34Z") && row.contains("waiting: node-3"),
        "{row}"
    );
}
