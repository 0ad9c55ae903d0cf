//! Starts and stops the parts of a node, in the same order in the agent and in simulations.
//!
//! ```text
//!   start: Raft, from disk > first self-check > driver, binder, forwarder, reporter
//!   stop:  consensus.begin_stop > consensus.serve_open_jobs > hand_over > finish_jobs
//!          > stop_finishing > the caller releases the virtual IPs > consensus.flush_cut_jobs
//!          > stop > consensus.shutdown
//! ```
//!
//! Openraft's tasks run on the runtime that first polls [`Node::start`]. All other tasks go through
//! [`Tasks`](crate::environment::Tasks). The caller can thus use separate threads for openraft,
//! which waits for disks. The binder waits for the data plane, so it is kept off the lease thread.

use crate::consensus::carry_over::{FormerOwner, NextOwner};
use crate::consensus::types::Runtime;
use crate::consensus::{Consensus, ConsensusSettings};
use crate::driver::{self, Driver, DriverHandle, Inbox};
use crate::environment::{Boxed, CarryOverHost, Environment, Forwarding, SelfCheck};
use crate::forwarder::{Forwarder, ForwarderLink};
use crate::publisher::Publisher;
use crate::rebalancer::Rebalancer;
use crate::report::{Lifecycle, Reporter};
use crate::revert_guard;
use crate::sticky_writer::LogBinder;
use crate::timers::{TimerKeeper, TimerStore};
use crate::voter_ping::PingTracker;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::control::controller::{ControllerSettings, Event, HandoverReason, RaftRole, Urgency};
use ha_core::routing::view::View;
use ha_core::state::stick::StickTable;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Notify, watch};

/// How long a stopping node waits for the leadership transfer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const HANDOVER_POLL: Duration = Duration::from_millis(5);
const ANNOUNCE_POLL: Duration = Duration::from_millis(100);
/// The time for the last list of a former owner to arrive.
const LAST_LIST: Duration = Duration::from_millis(100);
/// Why a stopping node is ineligible for the virtual IP.
const STOPPING: &str = "its agent is stopping";

/// A running node.
pub struct Node<R: Runtime> {
    pub consensus: Consensus<R>,
    pub driver: DriverHandle,
    /// The owner of the data plane runs it.
    pub rebalancer: Arc<Rebalancer>,
    env: Environment,
    self_check: Arc<dyn SelfCheck>,
    forwarder: Arc<ForwarderLink>,
    stage: watch::Sender<Lifecycle>,
    ended: Arc<Notify>,
}

pub struct NodeSettings {
    /// Where this process listens for peers.
    pub listen: SocketAddr,
    pub consensus: ConsensusSettings,
    pub controller: ControllerSettings,
    pub timer_store: TimerStore,
    /// The cluster that the log on disk must belong to. `None` accepts any.
    pub cluster: Option<NodeId>,
    /// The agent version to report.
    pub agent_version: String,
    /// Interval between pings to other voters; see [`crate::voter_ping`].
    pub ping_interval: Duration,
}

/// The parts that exist before the node starts, so that the data plane can be wired to them.
pub struct NodeParts<R: Runtime> {
    driver: DriverHandle,
    inbox: Inbox,
    view: Publisher,
    binder: Arc<LogBinder>,
    on_applied: Option<OnApplied<R>>,
}

/// Called after each applied entry.
type OnApplied<R> = Box<dyn Fn(&Consensus<R>) + Send + Sync>;

/// Why a node failed to start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The log or snapshot is unreadable, or openraft rejects the settings.
    #[error(transparent)]
    Consensus(#[from] io::Error),
    /// The log belongs to the cluster with this ID.
    #[error("the Raft log belongs to another cluster: {0}")]
    OtherCluster(NodeId),
}

impl<R: Runtime> NodeParts<R> {
    /// Creates the parts with an empty view. `now` reads the boot-time clock for the binder.
    pub fn new(now: fn() -> Instant) -> Self {
        let (driver, inbox) = driver::channel();
        NodeParts {
            driver,
            inbox,
            view: Publisher::empty(),
            binder: Arc::new(LogBinder::new(now)),
            on_applied: None,
        }
    }

    /// The routes and bindings for the data plane.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// The binder for the data plane's sticky sessions.
    pub fn binder(&self) -> Arc<LogBinder> {
        self.binder.clone()
    }

    /// Passes every controller event through `other`, for observation or fault injection. `None`
    /// drops the event.
    #[must_use]
    pub fn with_event_filter(
        mut self,
        other: impl FnMut(Event) -> Option<Event> + Send + 'static,
    ) -> Self {
        self.inbox = self.inbox.with_filter(other);
        self
    }

    /// Calls `callback` after each applied entry. It runs on openraft's task and must not block.
    #[must_use]
    pub fn on_applied(mut self, callback: impl Fn(&Consensus<R>) + Send + Sync + 'static) -> Self {
        self.on_applied = Some(Box::new(callback));
        self
    }
}

impl<R: Runtime> Node<R> {
    /// Starts all parts of the node and returns when they are running.
    ///
    /// # Errors
    /// See [`StartError`]. After an error the node has made no decision and answered no peer.
    pub async fn start(
        parts: NodeParts<R>,
        env: Environment,
        settings: NodeSettings,
        self_check: Arc<dyn SelfCheck>,
    ) -> Result<Self, StartError> {
        let NodeParts {
            driver,
            inbox,
            view,
            binder,
            on_applied,
        } = parts;
        let kernel = env.addresses.forwarding();
        let forwarder = ForwarderLink::new(kernel.as_ref().err().map(ToString::to_string));
        let (publisher, handle, link) = (view.clone(), driver.clone(), forwarder.clone());
        let applied = move |bindings| {
            publisher.set_bindings(bindings);
            handle.applied();
            link.on_applied();
        };
        let consensus = start_consensus(&env, settings.consensus, applied, on_applied).await?;
        if let (Some(mine), Some(found)) = (settings.cluster, cluster_of_log(&consensus))
            && found != mine
        {
            return Err(StartError::OtherCluster(found));
        }
        consensus.hold_elections();
        consensus.listen_at(settings.listen);
        consensus.attach_machine(self_check.clone(), view.subscribe());
        consensus.backlog.publish_to(view.clone());
        let previous_address = consensus.history().previous_address();
        let node = Node {
            rebalancer: Rebalancer::new(binder.clone(), driver.clone(), view.subscribe()),
            consensus,
            driver,
            env,
            self_check,
            forwarder,
            stage: watch::channel(Lifecycle::Running).0,
            ended: Arc::default(),
        };
        if let Some(host) = node.self_check.carry_over() {
            node.start_carry_over(
                host,
                binder.clone(),
                &view,
                settings.controller.failover_timeout,
            );
        }
        let pings = PingTracker::default();
        let reporter = node.reporter(&settings, pings.clone());
        let mut servers = reporter.local_checks();
        let found = reporter.check_all(&mut servers).await;
        let driver = Driver::new(
            node.env.clone(),
            node.consensus.clone(),
            settings.controller,
            (node.driver.clone(), inbox),
            view,
            node.forwarder.clone(),
        );
        let (binding, clock) = (node.consensus.clone(), node.env.clock.clone());
        let pinging = pings.run(
            node.consensus.clone(),
            node.env.clone(),
            settings.ping_interval,
        );
        node.spawn("ping", pinging);
        let watching = revert_guard::run(
            node.consensus.clone(),
            node.env.clone(),
            node.driver.clone(),
            settings.listen,
            previous_address,
        );
        node.env
            .tasks
            .spawn_background("history", node.essential(Box::pin(watching)));
        node.spawn("driver", driver.run(Box::pin(node.stopped())));
        if let Ok(kernel) = kernel {
            node.start_forwarder(kernel, binder.clone());
        }
        let driver = node.driver.clone();
        let owns_vip = move || -> Boxed<bool> {
            let driver = driver.clone();
            Box::pin(async move { driver.ask(|c| c.holding().is_some()).await == Some(true) })
        };
        // The binder shares a lock with every data plane worker.
        let binding = binder.run(binding, clock, node.driver.survivor(), owns_vip);
        let binding = node.essential(Box::pin(binding));
        node.env.tasks.spawn_background("binder", binding);
        node.start_backlog();
        node.start_job_tasks();
        let sharing = node.consensus.clone();
        let sharing = Box::pin(sharing.run_shared_evidence(node.driver.clone()));
        node.env.tasks.spawn_background("evidence", sharing);
        node.spawn("report", reporter.run(found, servers));
        Ok(node)
    }

    /// The task ends at [`Node::stop`], so that it cannot restore rules that the caller removes.
    fn start_forwarder(&self, kernel: Arc<dyn Forwarding>, binder: Arc<LogBinder>) {
        let (consensus, replica) = (self.consensus.clone(), self.consensus.clone());
        let forwarder = Forwarder {
            me: consensus.me(),
            kernel,
            clock: self.env.clock.clone(),
            binder,
            link: self.forwarder.clone(),
            read: Box::new(move || replica.read()),
        };
        let stopped = self.stopped();
        let task = self.essential(Box::pin(async move {
            tokio::select! {
                biased;
                () = stopped => {}
                () = forwarder.run(consensus.caught_up()) => {}
            }
        }));
        self.env.tasks.spawn_background("forwarder", task);
    }

    fn start_carry_over(
        &self,
        host: Arc<dyn CarryOverHost>,
        binder: Arc<LogBinder>,
        view: &Publisher,
        failover_timeout: Duration,
    ) {
        let Node { consensus, env, .. } = self;
        consensus.carry_over().next_owner.attach(host.clone());
        let driver = self.driver.clone();
        let task = FormerOwner::run(
            consensus.clone(),
            env.clone(),
            host,
            view.subscribe(),
            Box::new(move |event| driver.send(event)),
        );
        env.tasks
            .spawn_background("former-owner", self.essential(Box::pin(task)));
        let refresh = Arc::new(move |key, entry| drop(binder.refresh(key, entry)));
        let task = NextOwner::run(
            consensus.clone(),
            env.clone(),
            refresh,
            view.subscribe(),
            failover_timeout,
        );
        env.tasks
            .spawn_background("next-owner", self.essential(Box::pin(task)));
    }

    fn start_backlog(&self) {
        let task = self.consensus.clone().run_backlog(self.driver.survivor());
        self.env.tasks.spawn_background("backlog", Box::pin(task));
        let (consensus, survivor) = (self.consensus.clone(), self.driver.survivor());
        let task = Box::pin(consensus.run_local_changes(survivor));
        self.env.tasks.spawn_background("local-changes", task);
    }

    fn start_job_tasks(&self) {
        let driver = self.driver.clone();
        let emptying = self
            .consensus
            .clone()
            .run_emptying(move |event| driver.send(event));
        let tasks = &self.env.tasks;
        tasks.spawn_background("emptying", self.essential(Box::pin(emptying)));
        let driver = self.driver.clone();
        let leader = move |now| -> Boxed<Option<NodeId>> {
            let driver = driver.clone();
            Box::pin(async move { driver.ask(move |c| c.heard_leader(now)).await.flatten() })
        };
        let cut_jobs = self.consensus.clone().run_cut_jobs(Box::new(leader));
        tasks.spawn_background("cut-jobs", self.essential(Box::pin(cut_jobs)));
    }

    fn reporter(&self, settings: &NodeSettings, pings: PingTracker) -> Reporter<R> {
        Reporter {
            timers: TimerKeeper::new(settings.consensus.stored, settings.timer_store.clone()),
            role: settings.consensus.role,
            agent_version: settings.agent_version.clone(),
            record_versions: settings.consensus.record_versions,
            env: self.env.clone(),
            self_check: self.self_check.clone(),
            consensus: self.consensus.clone(),
            driver: self.driver.clone(),
            forwarder: self.forwarder.clone(),
            stage: self.stage.subscribe(),
            pings,
            ping_interval: settings.ping_interval,
        }
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.env.tasks.spawn(name, self.essential(Box::pin(task)));
    }

    /// Wraps a task so that its exit or panic completes [`Node::ended`].
    pub fn essential(&self, task: Boxed<()>) -> Boxed<()> {
        let ends = ShutdownGuard(self.ended.clone());
        Box::pin(async move {
            let _ends = ends;
            task.await;
        })
    }

    /// Returns when an essential task has exited: the driver, the binder, the forwarder, the
    /// reporter (which exits after Raft has failed), or one wrapped by [`essential`](Node::essential).
    /// Only one task may wait.
    pub async fn ended(&self) {
        self.ended.notified().await;
    }

    /// Returns when [`Node::stop`] is called.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut stage = self.stage.subscribe();
        async move {
            // A dropped node counts as stopped.
            stage.wait_for(|s| *s == Lifecycle::Stopping).await.ok();
        }
    }

    /// Reports the stop, and waits up to 3 s until the quorum does not need this node's vote.
    async fn announce_stop(&self) {
        self.stage.send_replace(Lifecycle::Leaving);
        let since = self.env.clock.now();
        loop {
            let now = self.env.clock.now();
            if self.driver.ask(move |c| c.delays_stop(now, since)).await != Some(true) {
                return;
            }
            self.env.clock.sleep(ANNOUNCE_POLL).await;
        }
    }

    /// Begins a clean stop.
    ///
    /// If this node leads and has a successor, transfers leadership to it, waits up to 3 s and
    /// returns `true`. The node then reports itself as ineligible for the virtual IP.
    pub async fn hand_over(&self) -> bool {
        self.announce_stop().await;
        self.stage.send_replace(Lifecycle::HandingOver);
        let to = self
            .driver
            .ask(|c| {
                c.successor(Urgency::SHUTDOWN)
                    .filter(|_| c.raft().role == RaftRole::Leader)
            })
            .await
            .flatten();
        let Some(to) = to else { return false };
        let order = Event::MoveLeader {
            to: Some(to),
            reason: HandoverReason::Shutdown,
        };
        if !self.driver.send_reliably(order).await {
            return false;
        }
        // Otherwise a drained successor, chosen as a last resort, would hand leadership straight
        // back.
        self.consensus.report_unable(STOPPING);
        let clock = &self.env.clock;
        let deadline = clock.now() + HANDOVER_TIMEOUT;
        while clock.now() < deadline
            && self.consensus.raft_status().leader == Some(self.consensus.me())
        {
            clock.sleep(HANDOVER_POLL).await;
        }
        true
    }

    /// Waits while this node, as a former owner, is delivering jobs. Calls `on_wait` if there are any.
    /// Returns whether they have ended in time.
    pub async fn finish_jobs(&self, on_wait: impl FnOnce()) -> bool {
        let on_wait = || {
            // A follower has not reported that yet, and the VIP must not return to it.
            self.consensus.report_unable(STOPPING);
            on_wait();
        };
        self.consensus.finish_jobs(&self.driver, on_wait).await
    }

    /// Resets what this former owner has not finished, and tells the VIP owner. Otherwise that node
    /// would count the sessions for 2 s more, and keep their clients on a server that has stopped.
    pub async fn stop_finishing(&self) {
        let former_owner = &self.consensus.carry_over().former_owner;
        if former_owner.is_finishing() {
            former_owner.stop();
            self.env.clock.sleep(LAST_LIST).await;
        }
    }

    /// Stops the driver.
    pub fn stop(&self) {
        self.stage.send_replace(Lifecycle::Stopping);
    }
}

async fn start_consensus<R: Runtime>(
    env: &Environment,
    settings: ConsensusSettings,
    applied: impl Fn(StickTable) + Send + Sync + 'static,
    on_applied: Option<OnApplied<R>>,
) -> io::Result<Consensus<R>> {
    let Some(callback) = on_applied else {
        return Consensus::start(env.clone(), settings, Arc::new(applied)).await;
    };
    let started: Arc<OnceLock<Consensus<R>>> = Arc::default();
    let known = started.clone();
    let applied = move |bindings| {
        applied(bindings);
        if let Some(consensus) = known.get() {
            callback(consensus);
        }
    };
    let consensus = Consensus::start(env.clone(), settings, Arc::new(applied)).await?;
    started.set(consensus.clone()).ok();
    Ok(consensus)
}

/// Returns `None` if the log is empty.
fn cluster_of_log<R: Runtime>(consensus: &Consensus<R>) -> Option<NodeId> {
    let applied = consensus.read();
    (applied.applied_index > 0).then(|| applied.facts.cluster_id)
}

struct ShutdownGuard(Arc<Notify>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}
