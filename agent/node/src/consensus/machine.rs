//! Implements openraft's state machine on [`ClusterState`] and publishes it to readers.
//!
//! ```text
//!   openraft --entry--> inner (locked while applying) --pointers--> published <-- driver, API
//! ```
//!
//! The listener is called after each entry, which wakes the driver. Applying can be slow: removing
//! a server visits every binding. Readers never wait for that, because their lock is held only to
//! copy pointers.

use super::convert::RecordConvert;
use super::types::{Applied, LogId, Membership, Proposal, Runtime, Snapshot, SnapshotMeta, Types};
use super::versions::Versions;
use crate::log_store::{Batch, LogStore, Meta, StoredSnapshot};
use crate::old_defaults;
use futures_util::{Stream, TryStreamExt};
use ha_core::base::sync::lock;
use ha_core::base::time::Timestamp;
use ha_core::base::version::RecordVersion;
use ha_core::control::local_changes::LocalChanges;
use ha_core::state::command::{Command, StampedCommand};
use ha_core::state::stick::{StickIndex, StickTable};
use ha_core::state::{ClusterState, Facts};
use ha_format::RecordError;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// Receives the bindings at startup and after each entry or snapshot, in order. Must not block.
pub type StickListener = Arc<dyn Fn(StickTable) + Send + Sync>;

/// One node's copy of the replicated state.
pub struct StateMachine<R: Runtime> {
    inner: Arc<Mutex<Inner<R>>>,
    published: Arc<Mutex<AppliedState>>,
    /// Held while a snapshot is saved.
    newest_saved: Arc<tokio::sync::Mutex<Option<LogId<R>>>>,
    snapshot_size: Arc<AtomicUsize>,
    store: Arc<dyn LogStore>,
    versions: Versions,
    listener: StickListener,
    pub(super) on_local_change: Arc<tokio::sync::Notify>,
}

struct Inner<R: Runtime> {
    applied: Option<LogId<R>>,
    membership: Membership<R>,
    state: ClusterState,
    /// Readers see these changes, but entries and snapshots do not.
    local: LocalChanges,
    old_defaults: old_defaults::Cache,
}

impl<R: Runtime> Inner<R> {
    /// Also does the work for a new configuration that would otherwise fall to the lease thread.
    fn for_readers(&mut self) -> AppliedState {
        self.state.facts.prepare_index();
        let applied_index = self.applied.map_or(0, |l| l.index);
        let facts = self.local.overlay(&self.state.facts, applied_index);
        let facts = self.old_defaults.converted(facts);
        facts.prepare_index();
        AppliedState {
            facts,
            stick: self.state.stick.table().clone(),
            clock: self.state.clock,
            applied_term: self.applied.map_or(0, |l| l.leader_id.term),
            applied_index,
        }
    }
}

/// A consistent view of the replicated state. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    /// Everything but the bindings, with a survivor's [`LocalChanges`].
    pub facts: Arc<Facts>,
    pub stick: StickTable,
    /// The latest timestamp of an applied command.
    pub clock: Timestamp,
    /// The term of the newest applied entry.
    pub applied_term: u64,
    /// The index of the newest applied entry.
    pub applied_index: u64,
}

impl<R: Runtime> Clone for StateMachine<R> {
    fn clone(&self) -> Self {
        StateMachine {
            inner: self.inner.clone(),
            published: self.published.clone(),
            newest_saved: self.newest_saved.clone(),
            snapshot_size: self.snapshot_size.clone(),
            store: self.store.clone(),
            versions: self.versions.clone(),
            listener: self.listener.clone(),
            on_local_change: self.on_local_change.clone(),
        }
    }
}

impl<R: Runtime> StateMachine<R> {
    /// Loads the latest snapshot, or starts empty if there is none.
    ///
    /// # Errors
    /// The snapshot is unreadable. The node must not start without it.
    pub fn open(
        store: Arc<dyn LogStore>,
        versions: Versions,
        listener: StickListener,
    ) -> io::Result<Self> {
        let mut inner = Inner {
            applied: None,
            membership: Membership::<R>::default(),
            state: ClusterState::default(),
            local: LocalChanges::default(),
            old_defaults: old_defaults::Cache::default(),
        };
        if let Some(saved) = store.meta(Meta::LocalChanges)? {
            let saved = ha_format::decode(versions.record_versions(), &saved)?;
            inner.local = LocalChanges::restore(saved);
        }
        let mut snapshot_size = 0;
        if let Some(stored) = store.load_snapshot()? {
            snapshot_size = stored.data.len();
            let meta = header_of::<R>(&versions, &stored.header)?;
            (inner.applied, inner.membership, inner.state) = (
                meta.last_log_id,
                meta.last_membership,
                state_of(&versions, &stored.data)?,
            );
            versions.applied(inner.state.facts.active_version);
        }
        listener(inner.state.stick.table().clone());
        let newest_saved = Arc::new(tokio::sync::Mutex::new(inner.applied));
        Ok(StateMachine {
            published: Arc::new(Mutex::new(inner.for_readers())),
            inner: Arc::new(Mutex::new(inner)),
            newest_saved,
            snapshot_size: Arc::new(snapshot_size.into()),
            store,
            versions,
            listener,
            on_local_change: Arc::default(),
        })
    }

    /// Runs before `version` becomes active. Persists it for the next start, and halts the node if
    /// this build does not support it.
    async fn adopt(&self, version: RecordVersion) -> io::Result<()> {
        if version == RecordVersion::default() {
            return Ok(());
        }
        let known = self.store.active()?;
        if known.is_none_or(|known| known < version) {
            let (done, waiting) = tokio::sync::oneshot::channel();
            self.store
                .note_active(version, Box::new(move |r| drop(done.send(r))));
            waiting.await.map_err(|_| {
                io::Error::other("the log store closed before the active version was saved")
            })??;
        }
        if version <= self.versions.record_versions().max {
            Ok(())
        } else {
            Err(self.versions.halt(version).into())
        }
    }

    /// The state after the last applied entry. Never waits for an entry that is being applied.
    pub fn read(&self) -> AppliedState {
        self.published().clone()
    }

    /// The current facts, at the cost of one pointer copy.
    pub fn facts(&self) -> Arc<Facts> {
        self.published().facts.clone()
    }

    /// Gives access to the local changes and to the replicated facts beneath them.
    pub(super) fn with_local<T>(&self, access: impl FnOnce(&mut LocalChanges, &Facts) -> T) -> T {
        let inner = &mut *self.lock();
        access(&mut inner.local, &inner.state.facts)
    }

    /// Shows the current local changes to the readers, and stores them.
    pub(super) async fn publish_local(&self) -> io::Result<()> {
        let (done, flushed) = tokio::sync::oneshot::channel();
        {
            // The lock keeps these bindings and this record from replacing later ones.
            let mut inner = self.lock();
            self.publish(&mut inner);
            (self.listener)(inner.state.stick.table().clone());
            let saved =
                ha_format::encode(self.versions.record_versions().max, &inner.local.to_saved())?;
            let batch = Batch {
                meta: vec![(Meta::LocalChanges, saved)],
                ..Batch::default()
            };
            let on_flush = Box::new(move |result| drop(done.send(result)));
            self.store.write(batch, Some(on_flush))?;
        }
        flushed.await.map_err(io::Error::other)?
    }

    /// The size of the newest snapshot in bytes, or 0.
    pub(super) fn snapshot_size(&self) -> usize {
        self.snapshot_size.load(Ordering::Relaxed)
    }

    fn publish(&self, inner: &mut Inner<R>) {
        let next = inner.for_readers();
        let before = std::mem::replace(&mut *self.published(), next);
        // Drop outside the lock: this may be the last reference to many bindings.
        drop(before);
    }

    fn published(&self) -> MutexGuard<'_, AppliedState> {
        lock(&self.published)
    }

    fn lock(&self) -> MutexGuard<'_, Inner<R>> {
        // A panic while applying has already stopped Raft on this node. Reading is still safe.
        lock(&self.inner)
    }

    /// Captures the contents of a snapshot by copying pointers.
    fn capture(&self) -> (SnapshotMeta<R>, ClusterState) {
        let inner = self.lock();
        let meta = SnapshotMeta::<R> {
            last_log_id: inner.applied,
            last_membership: inner.membership.clone(),
        };
        (meta, inner.state.for_serialisation())
    }

    /// Encodes and saves a snapshot. This is slow, so it takes no lock that readers or entries
    /// need: the driver reads the state while it renews the lease.
    async fn write_snapshot(
        &self,
        meta: SnapshotMeta<R>,
        state: &ClusterState,
    ) -> io::Result<Snapshot<R>> {
        let data = ha_format::encode(self.versions.writes(), state)?;
        self.save(&meta, data.clone()).await?;
        Ok(Snapshot::<R> {
            meta,
            snapshot: data,
        })
    }

    /// Never overwrites a newer snapshot. The leader may install one while a local one is being
    /// built, and the log is then purged up to the newer one.
    async fn save(&self, meta: &SnapshotMeta<R>, data: Vec<u8>) -> io::Result<()> {
        let mut newest = self.newest_saved.lock().await;
        if meta.last_log_id < *newest {
            return Ok(());
        }
        self.snapshot_size.store(data.len(), Ordering::Relaxed);
        let at = self.versions.writes();
        let stored = StoredSnapshot {
            header: ha_format::encode(at, &meta.to_record(at))?,
            data,
        };
        let (done, waiting) = tokio::sync::oneshot::channel();
        self.store
            .save_snapshot(stored, Box::new(move |r| drop(done.send(r))));
        waiting.await.map_err(|_| {
            io::Error::other("the log store closed before the snapshot was saved")
        })??;
        *newest = meta.last_log_id;
        Ok(())
    }
}

impl<R: Runtime> RaftSnapshotBuilder<Types<R>> for StateMachine<R> {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<Snapshot<R>, io::Error> {
        let (meta, state) = self.capture();
        self.write_snapshot(meta, &state).await
    }
}

impl<R: Runtime> RaftStateMachine<Types<R>> for StateMachine<R> {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId<R>>, Membership<R>), io::Error> {
        let inner = self.lock();
        Ok((inner.applied, inner.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types<R>>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let facts = self.published().facts.clone();
            if let EntryPayload::Normal(Proposal { stamped, .. }) = &entry.payload
                && let Some(version) = version_after(&facts, stamped)
            {
                self.adopt(version).await?;
            }
            let answer = {
                let mut inner = self.lock();
                inner.applied = Some(entry.log_id);
                let answer = match entry.payload {
                    EntryPayload::Blank => Applied(Ok(ha_core::state::command::Outcome::Done)),
                    EntryPayload::Normal(Proposal { stamped, .. }) => {
                        let answer = old_defaults::apply(&mut inner.state, &stamped);
                        self.versions.applied(inner.state.facts.active_version);
                        Applied(answer)
                    }
                    EntryPayload::Membership(m) => {
                        inner.membership = Membership::<R>::new(Some(entry.log_id), m);
                        Applied(Ok(ha_core::state::command::Outcome::Done))
                    }
                };
                self.publish(&mut inner);
                answer
            };
            (self.listener)(self.read().stick);
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<R>,
        data: Vec<u8>,
    ) -> Result<(), io::Error> {
        let state = state_of(&self.versions, &data)?;
        let active = state.facts.active_version;
        self.adopt(active).await?;
        self.save(meta, data).await?;
        {
            let mut inner = self.lock();
            (inner.applied, inner.membership, inner.state) =
                (meta.last_log_id, meta.last_membership.clone(), state);
            self.versions.applied(active);
            self.publish(&mut inner);
        }
        (self.listener)(self.read().stick);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<R>>, io::Error> {
        let Some(stored) = self.store.load_snapshot()? else {
            return Ok(None);
        };
        Ok(Some(Snapshot::<R> {
            meta: header_of::<R>(&self.versions, &stored.header)?,
            snapshot: stored.data,
        }))
    }
}

fn header_of<R: Runtime>(versions: &Versions, header: &[u8]) -> io::Result<SnapshotMeta<R>> {
    let header = ha_format::decode(versions.record_versions(), header)?;
    Ok(SnapshotMeta::<R>::from_record(header)?)
}

fn state_of(versions: &Versions, data: &[u8]) -> io::Result<ClusterState> {
    let state = ha_format::decode(versions.record_versions(), data).inspect_err(|e| {
        if let RecordError::Newer { found, .. } = e {
            versions.halt(*found);
        }
    });
    Ok(state?)
}

/// The new active version, if the command changes it and would be accepted.
fn version_after(facts: &Arc<Facts>, stamped: &StampedCommand) -> Option<RecordVersion> {
    let (Command::Found { .. }
    | Command::Restore { .. }
    | Command::Recover { .. }
    | Command::Activate(_)
    | Command::Rebase(_)) = &stamped.command
    else {
        return None;
    };
    let mut tried = ClusterState {
        clock: Timestamp::default(),
        facts: facts.clone(),
        stick: StickIndex::default(),
    };
    tried.apply(stamped).ok()?;
    let after = tried.facts.active_version;
    (after != facts.active_version).then_some(after)
}

#[cfg(test)]
mod tests;
