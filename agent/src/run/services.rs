//! The parts of the agent that start before the node, and that its tasks share.

use super::data_plane::{ProxyBinder, ProxyDataPlane};
use super::hooks::SharedDetails;
use super::{actions, config_check, settings};
use crate::BoxError;
use ha_api::Api;
use ha_api::backup::BackupStatus;
use ha_api::context::{Context, peers::PeerKnowledge, quorum::SnapshotLimit};
use ha_api::journal::LocalJournal;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::control::owner_probe::Polling;
use ha_core::control::vip_probe::VipObservation;
use ha_core::routing::view::View;
use ha_health_check::CheckContext;
use ha_node::action_runs::ActionRuns;
use ha_node::environment::Environment;
use ha_node::log_store::LogStore;
use ha_node::node::NodeParts;
use ha_node_host::environment::{self, Node};
use ha_node_host::vip::VipManager;
use ha_node_transport::threads::Handles;
use ha_os::{boot_now, expiry_now};
use ha_proxy::SessionFeeds;
use ha_proxy::{Clock, ListenMode, Proxy, ProxyError, ProxyEvent, WatchedGate};
use ha_setup::preflight::ProbeObstacle;
use ha_setup_bootstrap::identity::Identity;
use ha_trust::store::TrustStore;
use openraft_rt_tokio::TokioRuntime;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::sync::{Notify, mpsc};

/// Capacity of the proxy's event queue.
const PROXY_EVENTS_MAX: usize = 1024;

/// What the owner probe adds to the node's report.
#[derive(Default)]
pub(super) struct OwnerProbeStatus {
    pub polling: Polling,
    pub obstacle: Option<ProbeObstacle>,
}

/// Handles to the shared parts.
pub(super) struct Services {
    pub config: AgentConfig,
    pub trust: Arc<TrustStore>,
    pub vips: VipManager,
    /// Runs its tasks on the lease thread.
    pub lease_env: Environment,
    /// Runs its tasks on the control threads.
    pub env: Environment,
    pub view: watch::Receiver<Arc<View>>,
    pub proxy: Arc<Proxy>,
    pub journal: Arc<LocalJournal>,
    pub details: SharedDetails,
    pub backups: BackupStatus,
    pub action_runs: Arc<ActionRuns>,
    pub probe_results: watch::Sender<VipObservation>,
    pub owner_probe: watch::Sender<OwnerProbeStatus>,
    /// Notified after the first gratuitous ARP of a takeover.
    pub announced: Arc<Notify>,
    allowed_actions: Arc<CheckContext>,
}

impl Services {
    /// Also returns the outputs of the proxy, each of which has one reader.
    pub(super) fn start(
        threads: &Handles,
        config: AgentConfig,
        me: NodeId,
        trust: Arc<TrustStore>,
        vips: VipManager,
        store: Arc<dyn LogStore>,
        parts: &NodeParts<TokioRuntime>,
    ) -> Result<(Services, mpsc::Receiver<ProxyEvent>, SessionFeeds), BoxError> {
        let allowed_actions = Arc::new(actions::resolve(&config.actions)?);
        let lease_env = environment::on_threads(
            threads,
            me,
            trust.clone(),
            store,
            Arc::new(vips.clone()),
            allowed_actions.clone(),
            Some(config.data_dir.clone()),
        );
        let env = environment::with_tasks_on(&threads.others, &lease_env);

        let view = parts.view();
        let (proxy, proxy_events) = start_proxy(&config, vips.listen_mode(), vips.gate(), parts)?;
        proxy.set_node(me);
        let feeds = proxy
            .take_feeds()
            .ok_or("the session feeds already have a reader")?;
        let dropped = [feeds.journal.lost(), feeds.log.lost()];
        let queue_drops = move |output| dropped[output as usize].count();
        let journal = LocalJournal::new(&config.data_dir, expiry_now(), queue_drops);
        let action_runs = actions::runner(
            me,
            &config.actions,
            allowed_actions.clone(),
            env.clock.clone(),
        );
        let services = Services {
            details: SharedDetails::new(config.node_labels.clone()),
            backups: BackupStatus::default(),
            probe_results: watch::Sender::default(),
            owner_probe: watch::Sender::default(),
            announced: Arc::default(),
            config,
            trust,
            vips,
            lease_env,
            env,
            view,
            proxy,
            journal,
            action_runs,
            allowed_actions,
        };
        Ok((services, proxy_events, feeds))
    }

    /// Builds the control API, without starting its tasks.
    pub(super) fn api(&self, node: &Node, identity: &Identity) -> Arc<Api> {
        let cx = Context {
            member: settings::member(&self.config, identity.node_id),
            consensus: node.consensus.clone(),
            driver: node.driver.clone(),
            rebalancer: node.rebalancer.clone(),
            data_plane: Arc::new(ProxyDataPlane(self.proxy.clone(), Some(self.vips.clone()))),
            env: self.env.clone(),
            trust: self.trust.clone(),
            actions: self.allowed_actions.clone(),
            generation: identity.generation,
            snapshots: SnapshotLimit::default(),
            peers: PeerKnowledge::default(),
        };
        let api = Api::new(cx, &self.config.data_dir, self.journal.clone());
        api.node_checks.attach(config_check::Checker::new(
            &self.config,
            node.consensus.clone(),
            self.vips.clone(),
        ));
        api
    }

    /// Runs a task on the control threads.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.env.tasks.spawn(name, Box::pin(task));
    }
}

/// Starts the proxy, which forwards nothing until its gate opens.
fn start_proxy(
    config: &AgentConfig,
    listen_mode: ListenMode,
    gate: Arc<WatchedGate>,
    parts: &NodeParts<TokioRuntime>,
) -> Result<(Arc<Proxy>, mpsc::Receiver<ProxyEvent>), BoxError> {
    let (events, received) = mpsc::channel(PROXY_EVENTS_MAX);
    let clock = Clock {
        now: boot_now,
        wall: expiry_now,
    };
    let binder = Arc::new(ProxyBinder(parts.binder()));
    let uses_proxy_port = matches!(listen_mode, ListenMode::Transparent { .. });
    let started = Proxy::start(
        settings::proxy(config, listen_mode),
        parts.view(),
        gate,
        binder,
        clock,
        events,
    );
    if let Err(ProxyError::Listen { address, source }) = &started
        && uses_proxy_port
        && source.kind() == std::io::ErrorKind::AddrInUse
    {
        let message = format!(
            "cannot listen on {address}: another process uses it; set `proxy_port` in agent.toml to a free port, or stop that process (`ha-agent preflight` names it)"
        );
        return Err(message.into());
    }
    Ok((Arc::new(started?), received))
}
