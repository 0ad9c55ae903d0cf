//! Tests concurrent snapshots and unsupported versions.

use super::*;
use crate::consensus::types::Entry;
use crate::log_store::memory::MemoryStore;
use ha_core::base::version::{CURRENT, VersionRange};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft_rt_tokio::TokioRuntime;

fn open(store: &Arc<MemoryStore>, versions: &Versions) -> StateMachine<TokioRuntime> {
    StateMachine::open(store.clone(), versions.clone(), Arc::new(|_| {})).unwrap()
}

fn create(version: RecordVersion) -> Command {
    Command::Found {
        cluster_id: ha_core::base::id::NodeId::from_random(9),
        timing: Default::default(),
        version,
    }
}

#[tokio::test]
async fn an_older_snapshot_does_not_overwrite_a_newer_one() {
    let store = Arc::new(MemoryStore::default());
    let machine = open(&store, &Versions::of(CURRENT));
    let at = |index| {
        let id = LogId::<TokioRuntime>::new(CommittedLeaderId { term: 1 }, index);
        SnapshotMeta::<TokioRuntime> {
            last_log_id: Some(id),
            ..Default::default()
        }
    };
    let saved = || store.load_snapshot().unwrap().map(|s| s.data);
    machine.save(&at(9), b"newer".to_vec()).await.unwrap();
    machine.save(&at(5), b"overtaken".to_vec()).await.unwrap();
    assert_eq!(saved(), Some(b"newer".to_vec()));
    machine.save(&at(12), b"newest".to_vec()).await.unwrap();
    assert_eq!(saved(), Some(b"newest".to_vec()));
}

/// Longer than any operation that does not block.
const AT_ONCE: std::time::Duration = std::time::Duration::from_secs(60);

/// The driver reads the state at each step, so blocking there would cost the lease.
#[tokio::test]
async fn reading_applying_and_snapshotting_do_not_block_each_other() {
    let store = Arc::new(MemoryStore::default());
    let mut machine = open(&store, &Versions::of(CURRENT));
    apply(&mut machine, 1, create(CURRENT.max)).await.unwrap();
    let (meta, state) = machine.capture();
    let (done, waiting) = std::sync::mpsc::channel();
    // Holding this lock simulates an entry that is being applied.
    let applying = machine.lock();
    let others = machine.clone();
    let thread = std::thread::spawn(move || {
        let read = (others.read().applied_index, others.facts().cluster_id);
        done.send(()).unwrap();
        // Encode and save a snapshot while both other locks are held.
        let _reading = others.published();
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let written = runtime
            .unwrap()
            .block_on(others.write_snapshot(meta, &state));
        done.send(()).unwrap();
        (read, written.unwrap().snapshot)
    });
    waiting.recv_timeout(AT_ONCE).expect("readers do not wait");
    waiting
        .recv_timeout(AT_ONCE)
        .expect("a snapshot does not wait");
    drop(applying);
    let (read, snapshot) = thread.join().unwrap();
    assert_eq!(read, (1, ha_core::base::id::NodeId::from_random(9)));
    assert_eq!(
        store.load_snapshot().unwrap().map(|s| s.data),
        Some(snapshot)
    );
}

fn record_versions(max: u32) -> VersionRange {
    VersionRange {
        min: RecordVersion(1),
        max: RecordVersion(max),
    }
}

async fn apply(
    machine: &mut StateMachine<TokioRuntime>,
    index: u64,
    command: Command,
) -> io::Result<()> {
    let stamped = Arc::new(command.stamp(Timestamp(1), ""));
    let entry = Entry::<TokioRuntime> {
        log_id: LogId::<TokioRuntime>::new(CommittedLeaderId { term: 1 }, index),
        payload: EntryPayload::Normal(Proposal {
            version: RecordVersion(1),
            stamped,
        }),
    };
    machine
        .apply(futures_util::stream::iter([Ok((entry, None))]))
        .await
}

#[tokio::test]
async fn a_version_is_persisted_first_and_applied_only_if_supported() {
    for (max, is_supported) in [(2, true), (1, false)] {
        let (store, versions) = (
            Arc::new(MemoryStore::default()),
            Versions::of(record_versions(max)),
        );
        let mut machine = open(&store, &versions);
        apply(&mut machine, 1, create(RecordVersion(1)))
            .await
            .unwrap();
        assert_eq!(store.active().unwrap(), Some(RecordVersion(1)));
        // A rejected command changes nothing.
        let lower = Command::Activate(RecordVersion(1));
        apply(&mut machine, 2, lower).await.unwrap();
        let applied = apply(&mut machine, 3, Command::Activate(RecordVersion(2))).await;
        assert_eq!(applied.is_ok(), is_supported);
        assert_eq!(
            store.active().unwrap(),
            Some(RecordVersion(2)),
            "the next start refuses"
        );
        let (active, index) = if is_supported { (2, 3) } else { (1, 2) };
        let state = machine.read();
        assert_eq!(state.facts.active_version, RecordVersion(active));
        assert_eq!(
            (versions.writes(), state.applied_index),
            (RecordVersion(active), index)
        );
        assert_eq!(versions.halted().is_none(), is_supported);
        assert_eq!(versions.check(&*store).is_ok(), is_supported);
    }
}

#[tokio::test]
async fn a_snapshot_of_a_newer_version_is_not_installed() {
    let mut state = ClusterState::default();
    Arc::make_mut(&mut state.facts).active_version = RecordVersion(2);
    let data = ha_format::encode(RecordVersion(2), &state).unwrap();
    let (store, versions) = (
        Arc::new(MemoryStore::default()),
        Versions::of(record_versions(1)),
    );
    let mut machine = open(&store, &versions);
    let meta = SnapshotMeta::<TokioRuntime>::default();
    machine.install_snapshot(&meta, data).await.unwrap_err();
    assert_eq!(store.load_snapshot().unwrap(), None);
    assert!(versions.halted().is_some());
}
