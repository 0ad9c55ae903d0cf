//! Properties of the migration from 0.1.

use crate::releases::fixture::{Fixture, PASSPHRASE, files};
use ha_core::model::ClusterConfig;
use ha_node::log_store::{Batch, LogStore, Meta};
use ha_node_store::SledStore;
use ha_setup_bootstrap::identity::Identity;
use ha_setup_bootstrap::staging;
use ha_setup_migrate::{open_backup, upgrade_data_dir};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Returns the one directory in which the migration kept the original files.
fn original(data_dir: &Path) -> PathBuf {
    let names = fs::read_dir(data_dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let kept: Vec<_> = names
        .filter(|name| name.to_string_lossy().starts_with("before-"))
        .collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    data_dir.join(&kept[0])
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn replay_reaches_the_state_that_0_1_computed() {
    // node-3 has no snapshot, so all of its state comes from the replay.
    let fixture = Fixture::v0_1();
    let (replayed, mut expected) = (fixture.open(3).state.facts, fixture.backup().facts);
    assert!(replayed.events.len() > 25);
    for (replayed, expected) in replayed.events.kept().zip(expected.events.kept()) {
        assert_eq!(replayed, expected);
    }
    // Between node-3's crash and the backup, its server went down.
    let down = expected.server_id("print", "c").unwrap();
    let health = [&replayed.health, &expected.health].map(|all| {
        all.iter()
            .filter(|(id, _)| **id != down)
            .collect::<Vec<_>>()
    });
    assert_eq!(health[0], health[1]);
    (expected.events, expected.health) = (replayed.events.clone(), replayed.health.clone());
    assert_eq!(*replayed, expected);
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn state_does_not_depend_on_the_commit_index() {
    let (fixture, lagging) = (Fixture::v0_1(), Fixture::v0_1());
    for node in [2, 3] {
        // These bytes are "nothing is committed" in 0.1, whose commit index may lag on disk.
        let batch = Batch {
            meta: vec![(Meta::Committed, vec![3, 0])],
            ..Batch::default()
        };
        let store = SledStore::open(&lagging.data_dir(node)).unwrap();
        store.write(batch, Some(Box::new(Result::unwrap))).unwrap();
        drop(store);
        // sled's background threads may hold the file lock a little longer.
        crate::releases::wait_for("the lock", || {
            upgrade_data_dir(&lagging.data_dir(node)).ok()
        });
        let (expected, found) = (fixture.open(node), lagging.open(node));
        assert!(found.committed < expected.committed);
        assert_eq!((found.last, found.term), (expected.last, expected.term));
        assert_eq!(found.membership, expected.membership);
        assert_eq!(found.state, expected.state);
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn configuration_matches_what_0_2_0_parsed_from_the_same_file() {
    let (old, new) = (Fixture::v0_1(), Fixture::v0_2_0());
    let mut expected = ClusterConfig::clone(&new.open(3).state.facts.config);
    // 0.1 had neither a voter timeout nor a separate timeout for half-closed connections.
    expected.voter_timeout = None;
    expected
        .frontends
        .iter_mut()
        .for_each(|f| f.client_fin_timeout = Duration::ZERO);
    expected
        .backends
        .iter_mut()
        .for_each(|b| b.server_fin_timeout = Duration::ZERO);
    assert_eq!(
        format!("{:?}", old.open(3).state.facts.config),
        format!("{expected:?}").replace(new.net, old.net)
    );
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn killed_migration_resumes_and_keeps_the_original() {
    let expected = Fixture::v0_1().open(2);
    // The agent is killed as soon as one of these paths appears or disappears.
    for trigger in [
        "next-node",
        "next-node/copy/mark",
        "next-node/log/db",
        "next-node/snapshot",
        "next-node/identity.json",
        "switch.json",
        "identity.json",
        "log",
    ] {
        let fixture = Fixture::v0_1();
        let dir = fixture.data_dir(2);
        let (before, existed) = (files(&dir), dir.join(trigger).exists());
        let mut agent = fixture.start(2, &["export", "exported"]);
        while dir.join(trigger).exists() == existed && agent.0.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_micros(50));
        }
        drop(agent);
        // Every start runs these two steps.
        upgrade_data_dir(&dir).unwrap();
        staging::finish(&dir).unwrap();
        SledStore::open_existing(&dir, Identity::load(&dir).unwrap().store).unwrap();
        assert_eq!(fixture.read(2).unwrap().state, expected.state, "{trigger}");
        assert!(files(&original(&dir)) == before, "{trigger}");
    }
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn node_that_joined_but_never_ran_gets_an_empty_log() {
    let fixture = Fixture::v0_1();
    assert_eq!(fixture.open(4).last, None);
    let identity = Identity::load(&fixture.data_dir(4)).unwrap();
    assert_eq!(identity.cluster_id, fixture.open(3).state.facts.cluster_id);
}

#[track_caller]
fn assert_refused(dir: &Path, reason: &str) {
    let before = files(dir);
    let error = upgrade_data_dir(dir).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
    assert!(files(dir) == before, "the directory changed");
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn damaged_or_busy_directory_is_left_unchanged() {
    let fixture = Fixture::v0_1();
    fs::remove_file(fixture.path("node-1/snapshot")).unwrap();
    assert_refused(&fixture.data_dir(1), "snapshot file is missing");
    fs::remove_dir_all(fixture.path("node-2/log")).unwrap();
    assert_refused(&fixture.data_dir(2), "log/db is missing");
    let log = File::open(fixture.path("node-3/log/db")).unwrap();
    assert!(ha_os::fs::try_lock(&log).unwrap());
    assert_refused(&fixture.data_dir(3), "another ha-agent");
}

#[test]
#[ignore = "needs tar and xz: use tests/run"]
fn wrong_passphrase_and_truncated_backup_are_refused() {
    let file = fs::read(Fixture::v0_1().path("backup")).unwrap();
    for (passphrase, file) in [("another passphrase", &file[..]), (PASSPHRASE, &file[..20])] {
        assert_eq!(
            open_backup(passphrase, file).unwrap_err().to_string(),
            "wrong passphrase or corrupt backup file"
        );
    }
}

#[test]
fn a_huge_file_is_refused_as_a_backup_without_being_read() {
    for (start, cause) in [
        ("vhdxfile", "not an ha-agent backup"),
        ("HA-BACKUP", "384 MiB"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, start).unwrap();
        file.as_file().set_len(400 << 20).unwrap();
        let error = ha_setup_migrate::read_backup(file.path()).err().unwrap();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
