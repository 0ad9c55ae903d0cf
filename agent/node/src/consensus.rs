//! Runs Raft and the lease protocol. No other module uses openraft directly.
//!
//! ```text
//!   propose --> Consensus --> network.rs (outbound vote guard) --> peers
//!   peers --> inbound.rs (inbound vote guard) --> openraft --> log.rs --> LogStore (sled)
//!                                                    |-------> machine.rs --> ClusterState
//! ```
//!
//! This module owns the node's lease grant ([`VoterGrant`]). The controller decides what leadership
//! means for the virtual IP.

mod ack_tracker;
mod backlog;
pub mod carry_over;
mod compaction;
pub mod convert;
pub(crate) mod cut_jobs;
pub(crate) mod emptying;
mod inbound;
mod local_changes;
pub mod log;
pub mod machine;
pub mod network;
pub mod peer_addresses;
pub mod recovery;
mod replica_wait;
pub mod revert_guard;
pub(crate) mod shutdown;
mod takeover;
pub mod terms;
mod ticks;
mod transfer;
pub mod types;
pub mod validate;
pub mod versions;
mod vote_pace;
mod warning_throttle;

pub use ticks::Heartbeats;

use crate::environment::Environment;
use ack_tracker::AckTracker;
use carry_over::CarryOver;
use ha_core::base::id::NodeId;
use ha_core::base::sync::{lock, read_lock, write_lock};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::control::controller::{NodeReport, RaftRole, RaftStatus};
use ha_core::control::lease::{Lease, VoterGrant};
use ha_core::model::{Role, StoredTimers, Timers};
use ha_core::state::ConfigVersion;
use ha_core::state::command::{Command, CommandResult, StampedCommand};
use ha_format::lease::LeaseAnswer;
use ha_format::{ENTRY_MAX, RecordError};
use log::Log;
use machine::{AppliedState, StateMachine, StickListener};
use network::Network;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{
    BasicNode, ChangeMembers, Config, Raft, RaftMetrics, ServerState, SnapshotPolicy,
    StepDownPolicy,
};
use peer_addresses::PeerAddresses;
use replica_wait::ReplicaWait;
use revert_guard::HistoryGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;
use terms::TermGuard;
use thiserror::Error;
use tokio::sync::watch;
use types::{Proposal, Runtime, Types};
use versions::Versions;
use warning_throttle::WarningThrottle;

/// The node's single lease grant, behind a single lock.
pub type SharedGrant = Arc<Mutex<VoterGrant>>;

/// One node's Raft instance and lease state.
pub struct Consensus<R: Runtime> {
    raft: Raft<Types<R>, StateMachine<R>>,
    machine: StateMachine<R>,
    entry_sizes: compaction::EntrySizes,
    grant: SharedGrant,
    pub(crate) env: Environment,
    me: NodeId,
    report: Arc<RwLock<Arc<NodeReport>>>,
    versions: Versions,
    warnings: Arc<WarningThrottle>,
    acknowledged: AckTracker,
    replica_wait: Arc<ReplicaWait>,
    terms: Arc<TermGuard>,
    /// The term in which this leader replicates nothing, or 0.
    paused_term: Arc<AtomicU64>,
    vote_pace: Arc<vote_pace::VotePace>,
    /// The latest status that openraft published.
    status: watch::Receiver<RaftStatus>,
    /// Set when openraft has stopped, including by a panic.
    stopped: Arc<AtomicBool>,
    heartbeat: Duration,
    peer_addresses: PeerAddresses,
    history: Arc<HistoryGuard<R>>,
    pub(crate) backlog: Arc<backlog::Backlog>,
    carry_over: Arc<CarryOver>,
    pub(crate) shutdown: Arc<shutdown::Shutdown>,
    host: Arc<emptying::Host>,
    cut_jobs: Arc<cut_jobs::CutJobs>,
}

impl<R: Runtime> Clone for Consensus<R> {
    fn clone(&self) -> Self {
        Consensus {
            raft: self.raft.clone(),
            machine: self.machine.clone(),
            entry_sizes: self.entry_sizes.clone(),
            grant: self.grant.clone(),
            env: self.env.clone(),
            me: self.me,
            report: self.report.clone(),
            versions: self.versions.clone(),
            warnings: self.warnings.clone(),
            acknowledged: self.acknowledged.clone(),
            replica_wait: self.replica_wait.clone(),
            terms: self.terms.clone(),
            paused_term: self.paused_term.clone(),
            vote_pace: self.vote_pace.clone(),
            status: self.status.clone(),
            stopped: self.stopped.clone(),
            heartbeat: self.heartbeat,
            peer_addresses: self.peer_addresses.clone(),
            history: self.history.clone(),
            backlog: self.backlog.clone(),
            carry_over: self.carry_over.clone(),
            shutdown: self.shutdown.clone(),
            host: self.host.clone(),
            cut_jobs: self.cut_jobs.clone(),
        }
    }
}

impl<R: Runtime> Consensus<R> {
    /// Starts from the state on disk.
    ///
    /// # Errors
    /// The cluster's record version is unsupported, the log or snapshot is unreadable, or openraft
    /// rejects the settings.
    pub async fn start(
        env: Environment,
        settings: ConsensusSettings,
        listener: StickListener,
    ) -> io::Result<Self> {
        let versions = Versions::of(settings.record_versions);
        versions.check(&*env.store)?;
        let vote_pace = Arc::new(vote_pace::VotePace::new(env.clock.clone()));
        let mut log = Log::<R>::new(env.store.clone(), versions.clone());
        log.vote_pace = Some(vote_pace.clone());
        let machine = StateMachine::open(env.store.clone(), versions.clone(), listener)?;
        let StoredTimers {
            timers,
            longest_grant,
        } = settings.stored;
        let mut grant = if settings.bootstrapping {
            VoterGrant::fresh(timers.grant)
        } else {
            VoterGrant::starting(env.clock.now(), longest_grant, log.durable_term()?)
        };
        grant.set_length(timers.grant);
        let grant = Arc::new(Mutex::new(grant));
        let reads = machine.clone();
        let peer_addresses = PeerAddresses::new(move || reads.facts());
        let acknowledged = AckTracker::default();
        let (warnings, terms) = (
            Arc::<WarningThrottle>::default(),
            Arc::<TermGuard>::default(),
        );
        let paused_term = Arc::<AtomicU64>::default();
        let history = Arc::new(HistoryGuard::new(
            settings.me,
            settings.record_versions,
            env.clone(),
            machine.clone(),
            peer_addresses.clone(),
        ));
        let peers = Network {
            vote_pace: vote_pace.clone(),
            paused_term: paused_term.clone(),
            peer_addresses: peer_addresses.clone(),
            warnings: warnings.clone(),
            terms: terms.clone(),
            env: env.clone(),
            history: history.clone(),
            me: settings.me,
            grant: grant.clone(),
            versions: versions.clone(),
            acknowledged: acknowledged.clone(),
        };
        let config = config(settings).map_err(io::Error::other)?;
        let entry_sizes = log.sizes.clone();
        let raft = Raft::new(settings.me, Arc::new(config), peers, log, machine.clone())
            .await
            .map_err(io::Error::other)?;
        let stopped = Arc::<AtomicBool>::default();
        let status = follow_metrics::<R>(raft.metrics(), stopped.clone());
        Ok(Consensus {
            raft,
            machine,
            entry_sizes,
            grant,
            env,
            me: settings.me,
            report: Arc::default(),
            backlog: Arc::default(),
            carry_over: Arc::default(),
            shutdown: Arc::default(),
            host: Arc::default(),
            cut_jobs: Arc::default(),
            versions,
            acknowledged,
            replica_wait: Arc::default(),
            warnings,
            terms,
            paused_term,
            vote_pace,
            status,
            stopped,
            heartbeat: timers.timing.heartbeat(),
            peer_addresses,
            history,
        })
    }

    /// The protection against reverted and cloned nodes.
    pub fn history(&self) -> &HistoryGuard<R> {
        &self.history
    }

    /// Sets the address at which this process listens. No Raft message is sent before.
    pub(crate) fn listen_at(&self, listen: std::net::SocketAddr) {
        self.history.attach(self.raft.metrics(), listen);
    }

    /// Creates a cluster with this node as its only member.
    pub async fn create_cluster(&self, listen: String) -> io::Result<()> {
        self.raft
            .initialize(BTreeMap::from([(self.me, BasicNode::new(listen))]))
            .await
            .map_err(io::Error::other)
    }

    /// Appends a command to the Raft log and waits for its result.
    ///
    /// # Errors
    /// See [`ProposeError`]. An oversized command is rejected here, because a failure in the log
    /// store would stop the node.
    pub async fn propose(&self, stamped: StampedCommand) -> Result<CommandResult, ProposeError> {
        self.limit_log_size().await;
        self.own_term_applied().await?;
        self.history
            .refuse_if_fenced()
            .map_err(|e| ProposeError::Ended(e.to_string()))?;
        let version = match &stamped.command {
            // These commands create the cluster, so there is no active version yet.
            Command::Found { version, .. } => *version,
            Command::Restore { facts, .. } | Command::Recover { facts, .. } => facts.active_version,
            _ => {
                self.rebase_if_outdated(stamped.at).await?;
                self.versions.writes()
            }
        };
        self.write(version, stamped).await
    }

    /// No command is proposed below the oldest supported version. The majority that commits this
    /// entry has been upgraded, because [`Versions`] keeps the older agents out.
    async fn rebase_if_outdated(&self, at: Timestamp) -> Result<(), ProposeError> {
        let supported = self.versions.record_versions();
        let active = self.facts().active_version;
        if active != RecordVersion::default() && active < supported.min {
            let rebase = Command::Rebase(supported.max).stamp(at, "");
            // A concurrent proposal may have raised the version first, so a rejection is harmless.
            self.write(supported.max, rebase).await.map(drop)?;
        }
        Ok(())
    }

    async fn write(
        &self,
        version: RecordVersion,
        stamped: StampedCommand,
    ) -> Result<CommandResult, ProposeError> {
        let size = match ha_format::encode(version, &stamped) {
            Ok(bytes) => bytes.len(),
            Err(e) => return Err(ProposeError::NotYet(e)),
        };
        if size > PROPOSAL_MAX {
            return Err(ProposeError::TooLarge(size));
        }
        let stamped = Arc::new(stamped);
        match self.raft.client_write(Proposal { version, stamped }).await {
            Ok(response) => {
                self.replica_wait
                    .wait::<R>(
                        &*self.env.clock,
                        self.raft.metrics(),
                        &self.acknowledged,
                        response.log_id.index,
                        self.grant_length(),
                    )
                    .await;
                Ok(response.data.0)
            }
            Err(e) => Err(propose_error(e)),
        }
    }

    /// Peers whose log ends before an entry that they acknowledged to this node, because their disk
    /// was replaced or reverted. They get no entries and their votes are ignored.
    pub fn peers_with_lost_log(&self) -> BTreeSet<NodeId> {
        self.acknowledged.lost()
    }

    /// The number of entries since startup that were acknowledged while only this node had them,
    /// because it is the only voter and no learner replicated them in time.
    pub fn unreplicated_writes(&self) -> u64 {
        self.replica_wait.unreplicated()
    }

    /// Whether writes are currently on one disk only: this node is the only voter and no learner is
    /// up to date.
    pub fn is_unreplicated(&self) -> bool {
        self.replica_wait
            .is_unreplicated(&self.raft.metrics().borrow_watched())
    }

    /// Waits until this leader has applied an entry of its own term. Before that it may not know
    /// the active version, so it must not write.
    async fn own_term_applied(&self) -> Result<(), ProposeError> {
        let mut metrics = self.raft.metrics();
        loop {
            {
                let m = metrics.borrow_watched();
                if let Err(e) = &m.running_state {
                    return Err(ProposeError::Ended(e.to_string()));
                }
                if m.state != ServerState::Leader {
                    return Err(ProposeError::NotLeader(m.current_leader));
                }
                if m.last_applied
                    .is_some_and(|l| l.leader_id.term == m.current_term)
                {
                    return Ok(());
                }
            }
            if metrics.changed().await.is_err() {
                return Err(ProposeError::Ended("Raft was shut down".to_owned()));
            }
        }
    }

    /// Waits until this node has applied everything that was committed before it started, and so
    /// everything that its previous run applied. Never returns without a leader.
    ///
    /// The replay at startup may end earlier, because the commit marker is not durable. Openraft
    /// never reads `cluster_committed` from disk, and a leader that has committed an entry of its
    /// own term has committed all earlier ones.
    pub async fn caught_up(&self) {
        let (mut metrics, mut target) = (self.raft.metrics(), None);
        loop {
            {
                let m = metrics.borrow_watched();
                let committed = m.cluster_committed;
                target = target.or(committed.filter(|l| l.leader_id.term == m.current_term));
                if target.is_some() && m.last_applied >= target {
                    return;
                }
            }
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.env.clock.now()
    }

    pub const fn me(&self) -> NodeId {
        self.me
    }

    /// How long a lease grant lasts.
    pub fn grant_length(&self) -> Duration {
        lock(&self.grant).length()
    }

    /// Whether this node grants with `timers`, and no earlier grant outlasts a new one.
    pub(crate) fn grants_only_with(&self, timers: Timers) -> bool {
        let grant = lock(&self.grant);
        grant.length() == timers.grant && !grant.has_longer_grant(self.now())
    }

    /// The current replicated state.
    pub fn read(&self) -> AppliedState {
        self.machine.read()
    }

    /// The replicated state without the bindings. A caller that references the bindings may end up
    /// freeing them, which is slow.
    pub fn facts(&self) -> Arc<ha_core::state::Facts> {
        self.machine.facts()
    }

    /// A configuration as the log has it, without the conversion of [`crate::old_defaults`].
    pub fn stored_config(&self, version: u64) -> Option<ConfigVersion> {
        let history = self.machine.with_local(|_, facts| facts.history.clone());
        history.iter().find(|kept| kept.version == version).cloned()
    }

    /// The fatal Raft error, if any. The node must then stop.
    pub fn failure(&self) -> Option<String> {
        let failed = self
            .raft
            .metrics()
            .borrow_watched()
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string);
        // After a panic, openraft reports no error and only stops publishing metrics.
        let stopped = || self.stopped.load(Ordering::Relaxed);
        let failed =
            failed.or_else(|| stopped().then(|| "Raft has stopped unexpectedly".to_owned()));
        // A version halt takes precedence, because its message names the remedy.
        self.versions.halted().or(failed)
    }

    /// Whether [`Consensus::failure`] is an error of the disk.
    pub fn has_storage_failed(&self) -> bool {
        self.versions.halted().is_none()
            && has_storage_failed::<R>(&self.raft.metrics().borrow_watched())
    }

    /// Starts an election. It always begins with a pre-vote, so that it cannot depose a healthy
    /// leader.
    pub async fn campaign(&self) {
        // A sole voter sends no pre-vote, so each attempt would cost it another term and flush.
        if self.vote_pace.awaits_result() {
            return;
        }
        // A failed log has been reported, and a survivor keeps trying for as long as it serves.
        if let Err(e) = self.raft.trigger().elect(true).await
            && !self.has_storage_failed()
        {
            tracing::warn!(error = %e, "failed to start an election");
        }
    }

    /// Holds back the entries, heartbeats and snapshots of `term`. `None` resumes sending.
    pub(crate) fn pause_replication(&self, term: Option<u64>) {
        tracing::debug!(paused = term.is_some(), "quorum check changed replication");
        self.paused_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    /// Sets the report that this node sends to the leader with each lease reply. The length of
    /// the grants changes under the same lock, because the leader reads it from the report.
    pub fn set_report(&self, report: &Arc<NodeReport>) {
        let mut grant = lock(&self.grant);
        if let Some(timers) = report.timers {
            grant.set_length(timers.stored.grant);
        }
        let mut known = write_lock(&self.report);
        if *known != *report {
            known.clone_from(report);
        }
    }

    /// Whether this node reports itself as eligible for the virtual IP.
    pub fn is_eligible(&self) -> bool {
        let report = read_lock(&self.report);
        report.eligible
    }

    /// Marks this node as stopping and ineligible, and keeps the rest of the report.
    pub fn report_unable(&self, why_not: &str) {
        let mut report = write_lock(&self.report);
        let report = Arc::make_mut(&mut report);
        (report.eligible, report.why_not) = (false, why_not.to_owned());
        (report.obstacle, report.is_stopping) = (Default::default(), true);
    }

    fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Decides on a `Lease` from `from`, taking the current Raft term into account.
    fn grant_to(&self, now: Instant, from: NodeId, lease: Lease) -> LeaseAnswer {
        let term = self.term();
        let mut grant = lock(&self.grant);
        grant.note_term(term);
        let report = read_lock(&self.report);
        LeaseAnswer {
            result: grant.on_lease(now, from, lease),
            report: report.clone(),
        }
    }

    /// Decides on this node's own `Lease`. The report has only the timers.
    pub fn grant_to_self(&self, now: Instant, lease: Lease) -> LeaseAnswer {
        let LeaseAnswer { result, report } = self.grant_to(now, self.me, lease);
        let report = Arc::new(NodeReport {
            timers: report.timers,
            ..NodeReport::default()
        });
        LeaseAnswer { result, report }
    }

    /// Ends the lease grant that this node gave to itself.
    pub fn release_self(&self, release: Lease) {
        lock(&self.grant).on_release(self.me, release);
    }

    /// The node that has this node's lease grant.
    pub fn granted_to(&self) -> Option<NodeId> {
        lock(&self.grant).granted_to(self.env.clock.now())
    }

    pub async fn shutdown(&self) {
        self.raft.shutdown().await.ok();
    }
}

fn config(settings: ConsensusSettings) -> Result<Config, String> {
    let ms = |d: Duration| d.as_millis() as u64;
    let timing = settings.stored.timers.timing;
    let (min, max) = timing.election();
    // A witness campaigns last, because it may lead only in order to hand over.
    let min = if settings.role == Role::Witness {
        max - (max - min) / 5
    } else {
        min
    };
    Config {
        heartbeat_interval: ms(timing.heartbeat()),
        election_timeout_min: ms(min),
        election_timeout_max: ms(max),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_every),
        max_in_snapshot_log_to_keep: settings.snapshot_every / 5,
        backoff: Some("20ms 40ms ...200ms".into()),
        ..Config::default()
    }
    .validate()
    .map_err(|e| e.to_string())
}

/// The identity and timing of one node's Raft instance.
#[derive(Clone, Copy, Debug)]
pub struct ConsensusSettings {
    pub me: NodeId,
    /// A witness campaigns later than the other nodes.
    pub role: Role,
    pub stored: StoredTimers,
    /// The node is creating the cluster, so it cannot have granted a lease before.
    pub bootstrapping: bool,
    /// The record versions that this build reads and writes.
    pub record_versions: VersionRange,
    /// The most entries between two snapshots. A fifth stays in the log for lagging followers.
    pub snapshot_every: u64,
}

/// The production value of [`ConsensusSettings::snapshot_every`].
pub const SNAPSHOT_EVERY: u64 = 5000;

/// The largest command in bytes. A log entry adds less than 1 KiB to it.
pub const PROPOSAL_MAX: usize = ENTRY_MAX - (1 << 10);

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    #[error("this node is not the leader")]
    NotLeader(Option<NodeId>),
    /// There is no leader or no quorum. The command may still be committed later.
    #[error("no quorum responded in time: {0}")]
    NoMajority(String),
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node: {0}")]
    Ended(String),
    /// The command exceeds [`PROPOSAL_MAX`]. Nothing was proposed.
    #[error(
        "the change is too large for the Raft log: found {0} bytes; use at most {PROPOSAL_MAX}"
    )]
    TooLarge(usize),
    /// The command does not exist at the active version. Nothing was proposed.
    #[error(transparent)]
    NotYet(RecordError),
}

impl<R: Runtime> Consensus<R> {
    /// Returns once a quorum has confirmed this node's leadership after the call began, and all
    /// entries committed before have been applied here.
    ///
    /// # Errors
    /// This node is not the leader, or no quorum responded `within` the timeout.
    pub async fn confirm(&self, within: Duration) -> Result<(), ProposeError> {
        let asked = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        let clock = self.env.clock.clone();
        let answer = tokio::select! {
            biased;
            answer = asked => answer,
            () = clock.sleep(within) => {
                return Err(ProposeError::NoMajority(format!("timed out after {within:?}")));
            }
        };
        answer.map(drop).map_err(|e| match e {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(f)) => {
                ProposeError::NotLeader(f.leader_id)
            }
            RaftError::APIError(other) => ProposeError::NoMajority(other.to_string()),
            RaftError::Fatal(e) => ProposeError::Ended(e.to_string()),
        })
    }
}

impl<R: Runtime> Consensus<R> {
    /// Adds a learner. Does not wait until it has caught up.
    pub async fn add_learner(&self, id: NodeId, listen: String) -> Result<(), ProposeError> {
        self.may_change()?;
        self.raft
            .add_learner(id, BasicNode::new(listen), false)
            .await
            .map(drop)
            .map_err(propose_error)
    }

    /// Replaces the voters `from` by `to` in one change. Demoted voters become learners.
    pub async fn set_voters(
        &self,
        from: &BTreeSet<NodeId>,
        to: BTreeSet<NodeId>,
    ) -> Result<(), ProposeError> {
        if !matches!(self.raft_status().voters.as_slice(), [now] if now == from) {
            return Err(ProposeError::NoMajority(
                "another membership change happened first".to_owned(),
            ));
        }
        self.change(ChangeMembers::ReplaceAllVoters(to), true).await
    }

    /// Makes a learner a voter, without the checks of
    /// [`Members::promote`](crate::members::Members).
    pub(crate) async fn promote(&self, id: NodeId) -> Result<(), ProposeError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true)
            .await
    }

    /// Completes (`forward`) or rolls back a joint membership. Does nothing for a uniform one.
    ///
    /// It is unknown here whether a demoted voter was meant to leave. It stays a learner, and its
    /// removal can be requested again.
    pub async fn settle_membership(&self, forward: bool) -> Result<(), ProposeError> {
        let to = match self.raft_status().voters.as_slice() {
            // An empty change makes openraft complete whichever joint membership is active by then.
            [_, _, ..] if forward => ChangeMembers::AddVoterIds(BTreeSet::new()),
            [before, _, ..] => ChangeMembers::ReplaceAllVoters(before.clone()),
            _ => return Ok(()),
        };
        self.change(to, true).await
    }

    /// Makes these existing members the only voters in one change, and removes the other voters.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), ProposeError> {
        self.change(ChangeMembers::ReplaceAllVoters(voters), false)
            .await
    }

    /// Removes a node, without the quorum checks of [`Members::remove`](crate::members::Members).
    pub(crate) async fn remove(&self, id: NodeId) -> Result<(), ProposeError> {
        if self.raft_status().votes(id)
            && let Err(e) = self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id])), false).await
            // A concurrent call may have completed the same change.
            && self.raft_status().votes(id)
        {
            return Err(e);
        }
        if self.raft_status().learners.contains(&id) {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])), false)
                .await?;
        }
        Ok(())
    }

    /// A removed leader leads until it has a successor, but must not change the membership.
    fn may_change(&self) -> Result<(), ProposeError> {
        if self.raft_status().addresses.contains_key(&self.me) {
            Ok(())
        } else {
            Err(ProposeError::NotLeader(None))
        }
    }

    async fn change(
        &self,
        members: ChangeMembers<NodeId, BasicNode>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        self.may_change()?;
        self.raft
            .change_membership(members, retain)
            .await
            .map(drop)
            .map_err(propose_error)
    }
}

/// Publishes status changes, and sets `stopped` when openraft stops. The task is spawned on the
/// caller's runtime.
fn follow_metrics<R: Runtime>(
    mut metrics: WatchReceiverOf<Types<R>, RaftMetrics<Types<R>>>,
    stopped: Arc<AtomicBool>,
) -> watch::Receiver<RaftStatus> {
    let (sender, receiver) = watch::channel(status_of::<R>(&metrics.borrow_watched()));
    drop(R::spawn(async move {
        while metrics.changed().await.is_ok() {
            let newest = status_of::<R>(&metrics.borrow_watched());
            sender.send_if_modified(|last| {
                let is_new = *last != newest;
                if is_new {
                    *last = newest;
                }
                is_new
            });
        }
        stopped.store(true, Ordering::Relaxed);
    }));
    receiver
}

/// The term and index of the last membership entry that the caller has seen.
pub type MembershipSeen = Option<(u64, u64)>;

fn membership_of<R: Runtime>(m: &RaftMetrics<Types<R>>) -> MembershipSeen {
    m.membership_config
        .log_id()
        .as_ref()
        .map(|l| (l.leader_id.term, l.index))
}

impl<R: Runtime> Consensus<R> {
    /// The record versions that this node reads and writes.
    pub const fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The connections that continue after a move of the VIP.
    pub fn carry_over(&self) -> &Arc<CarryOver> {
        &self.carry_over
    }

    /// Calls `notify` with the current status and on each change, until Raft stops.
    pub fn watch(
        &self,
        notify: impl Fn(RaftStatus) + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let mut status = self.status.clone();
        async move {
            loop {
                let newest = status.borrow_and_update().clone();
                notify(newest);
                if status.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    pub fn raft_status(&self) -> RaftStatus {
        let mut status = status_of::<R>(&self.raft.metrics().borrow_watched());
        for (node, at) in &mut status.addresses {
            *at = self.peer_addresses.of(*node, at);
        }
        status
    }

    /// The address of a node in the Raft membership.
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.membership().get_node(&node)?;
        Some(self.peer_addresses.of(node, &known.addr))
    }

    /// The other members that could own the VIP.
    pub(crate) fn other_servers(&self) -> Vec<NodeId> {
        let facts = self.facts();
        let others = facts.members.keys().filter(|node| **node != self.me());
        others.copied().filter(|n| facts.is_server(*n)).collect()
    }

    /// Returns the status if the active membership differs from `seen`. Lease grants must never be
    /// counted against an outdated membership, and status events can be late.
    pub fn status_if_membership_changed(&self, seen: &mut MembershipSeen) -> Option<RaftStatus> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let now = membership_of::<R>(&metrics);
        if now == *seen {
            return None;
        }
        *seen = now;
        Some(status_of::<R>(&metrics))
    }

    pub const fn peer_addresses(&self) -> &PeerAddresses {
        &self.peer_addresses
    }
}

fn propose_error<R: Runtime>(e: RaftError<Types<R>, ClientWriteError<Types<R>>>) -> ProposeError {
    match e {
        RaftError::APIError(ClientWriteError::ForwardToLeader(f)) => {
            ProposeError::NotLeader(f.leader_id)
        }
        RaftError::APIError(other) => ProposeError::NoMajority(other.to_string()),
        RaftError::Fatal(e) => ProposeError::Ended(e.to_string()),
    }
}

fn has_storage_failed<R: Runtime>(m: &RaftMetrics<Types<R>>) -> bool {
    matches!(
        m.running_state,
        Err(openraft::errors::Fatal::StorageError(_))
    )
}

fn status_of<R: Runtime>(m: &RaftMetrics<Types<R>>) -> RaftStatus {
    let membership = m.membership_config.membership();
    RaftStatus {
        role: match m.state {
            ServerState::Leader => RaftRole::Leader,
            ServerState::Candidate => RaftRole::Candidate,
            ServerState::Learner => RaftRole::Learner,
            // Its term lasts for as long as a quorum grants the lease.
            _ if has_storage_failed::<R>(m) && m.current_leader == Some(m.id) => RaftRole::Leader,
            _ => RaftRole::Follower,
        },
        term: m.current_term,
        // The nil id is the imaginary leader of a recovery.
        leader: m.current_leader.filter(|id| *id != NodeId::default()),
        voters: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
        addresses: membership
            .nodes()
            .map(|(id, n)| (*id, n.addr.clone()))
            .collect(),
        applied_term: m.last_applied.map_or(0, |l| l.leader_id.term),
        last_log: m.last_log_index.unwrap_or(0),
        matched: m
            .replication
            .iter()
            .flatten()
            .filter_map(|(id, log)| log.as_ref().map(|l| (*id, l.index)))
            .collect(),
        committed: m.cluster_committed.map_or(0, |l| l.index),
    }
}
