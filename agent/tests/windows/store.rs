//! The Raft log, the session log and the settings that choose their files.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use crate::files::while_scanned;
use ha_config::AgentConfig;
use ha_connection_history::{LogTarget, SessionLog};
use ha_core::base::time::Timestamp;
use ha_core::routing::session_log::LogLine;
use ha_node::log_store::{Batch, LogStore as _, StoredSnapshot};
use ha_node_store::{OpenError, SledStore};
use ha_setup_bootstrap::staging;
use std::sync::mpsc;
use std::time::Duration;

fn save_snapshot(store: &SledStore, byte: u8) -> StoredSnapshot {
    let snapshot = StoredSnapshot {
        header: b"head".to_vec(),
        data: vec![byte; 1000],
    };
    let (sender, saved) = mpsc::channel();
    store.save_snapshot(snapshot.clone(), Box::new(move |r| sender.send(r).unwrap()));
    saved.recv().unwrap().unwrap();
    snapshot
}

#[test]
fn entries_and_snapshots_are_flushed_and_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledStore::open(dir.path()).unwrap();
    // sled keeps the second entry in a file of its own, which is flushed separately.
    let entries = vec![b"small".to_vec(), vec![7; 600_000]];
    let put = (0..).zip(entries.clone()).collect();
    let (sender, flushed) = mpsc::channel();
    let callback = Box::new(move |r| sender.send(r).unwrap());
    store
        .write(
            Batch {
                put,
                ..Batch::default()
            },
            Some(callback),
        )
        .unwrap();
    flushed.recv().unwrap().unwrap();
    assert!(
        std::fs::read_dir(dir.path().join("log/blobs"))
            .unwrap()
            .count()
            > 0
    );
    save_snapshot(&store, 1);
    let newest = while_scanned(&dir.path().join("snapshot"), || save_snapshot(&store, 2));
    assert!(matches!(
        SledStore::open(dir.path()),
        Err(OpenError::InUse(_))
    ));
    drop(store);
    let store = SledStore::open(dir.path()).unwrap();
    assert!(store.read(0..u64::MAX).unwrap() == entries);
    assert_eq!(store.load_snapshot().unwrap(), Some(newest));
}

#[test]
fn a_staged_node_replaces_the_data_while_a_scanner_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    save_snapshot(&SledStore::open(dir.path()).unwrap(), 1);
    let staged = staging::stage(dir.path()).unwrap();
    let new = save_snapshot(&SledStore::open(&staged).unwrap(), 2);
    let commit = || staging::commit(dir.path(), Timestamp(1));
    let before = while_scanned(&dir.path().join("snapshot"), commit).unwrap();
    assert!(before.join("log/db").exists() && !staged.exists());
    let store = SledStore::open(dir.path()).unwrap();
    assert_eq!(store.load_snapshot().unwrap(), Some(new));
}

#[test]
fn the_session_log_rotates_its_open_file() {
    let dir = tempfile::tempdir().unwrap();
    let (path, now) = (
        dir.path().join("sessions.log"),
        Timestamp(1_797_595_200_123),
    );
    let line = LogLine {
        client: ([10, 0, 7, 21], 4711).into(),
        began: now,
        frontend: "f".into(),
        backend: "b".into(),
        server: None,
        queue: None,
        connect: None,
        total: Duration::ZERO,
        bytes: 5,
        state: *b"--",
        sessions: [1, 1, 0, 0],
        retries: 0,
        redispatched: false,
        ahead: [0, 0],
        http: None,
    };
    let target = LogTarget::File {
        path: path.clone(),
        size: 1000,
    };
    let mut log = SessionLog::new(target, "node-1", ("haproxy", 7), |_| 0);
    for _ in 0..50 {
        assert_eq!(log.write(std::slice::from_ref(&line), now), 0);
        assert!(std::fs::metadata(&path).unwrap().len() <= 1000);
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn settings_that_windows_cannot_honour_are_refused() {
    let parse = |more: &str| {
        let text =
            format!("name = 'n'\r\ndata_dir = 'C:\\ha'\r\nlisten = '10.0.0.1:7400'\r\n{more}");
        AgentConfig::parse("agent.toml", &format!("\u{feff}{text}"))
    };
    let LogTarget::File { path, .. } = parse("").unwrap().log.target else {
        panic!("the default session log is not a file");
    };
    assert_eq!(path.to_str(), Some(r"C:\ha\sessions.log"));
    parse("log = { syslog = 'udp/10.0.0.5:514' }").unwrap();
    parse(r"socket = '\\.\pipe\mine'").unwrap();
    for (setting, expected) in [
        ("log = { journal = true }", "no systemd journal"),
        ("log = { syslog = '/dev/log' }", "no local syslog socket"),
        ("socket = '/run/control.sock'", r"such as 'C:\ProgramData"),
        (r#"socket = "C:\temp\new""#, "single quotes"),
        (r#"socket = "C:\ProgramData""#, "single quotes"),
        (r#"socket = "C:\Users\me""#, "single quotes"),
        (
            "[[action]]\nname = 'a'\ncommand = ['C:\\a.exe']\nuser = 'lp'",
            "remove `user`",
        ),
    ] {
        let problems = parse(setting).unwrap_err().to_string();
        assert!(problems.contains(expected), "{setting}: {problems}");
    }
}
