//! Wires the agent's parts together, and starts and stops them in order.
//!
//! ```text
//!   start: leftover addresses removed > Raft log opened > proxy > node > API servers
//!   stop:  leadership handed over > jobs finished > addresses released > driver, servers > consensus
//! ```

mod actions;
mod config_check;
mod cross_checks;
mod cut_jobs;
pub mod data_plane;
mod dead_hosts;
mod direct;
mod disk_watch;
mod drill;
pub mod fenced;
mod hooks;
mod host_check;
mod journal;
mod local_connections;
mod local_stream;
pub mod membership_check;
mod older_peers;
mod owner_probe;
mod probe_client;
mod routed_arp;
pub mod serve;
mod services;
mod settings;
mod shutdown;
mod stalls;
mod startup_checks;
mod tasks;
mod tickle;
mod vip_actions;
mod vip_events;
mod vip_probe;
mod web;

use crate::BoxError;
use disk_watch::DiskWatch;
use ha_config::AgentConfig;
use ha_node::environment::Addresses;
use ha_node::log_store::LogStore;
use ha_node::node::{NodeParts, StartError};
use ha_node::recovery::StoredState;
use ha_node_host::environment::Node;
use ha_node_host::local_address;
use ha_node_host::vip::{VipEvents, VipManager};
use ha_node_store::SledStore;
use ha_node_store::version_file;
use ha_node_transport::threads::{Handles, Threads};
use ha_os::boot_now;
use ha_proxy::WatchedGate;
use ha_setup_bootstrap::identity::Identity;
use ha_setup_bootstrap::staging;
use ha_trust::store::TrustStore;
use host_check::HostCheck;
use journal::Writers;
use services::Services;
use shutdown::{Running, STOP_WITHIN};
use stalls::SharedStalls;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs the agent until `stop` is cancelled or an essential part fails. `stop_now` ends the wait
/// for running jobs that follows `stop`.
pub async fn run(
    config: AgentConfig,
    stop: CancellationToken,
    stop_now: CancellationToken,
) -> Result<(), BoxError> {
    if let Some(kept) = staging::finish(&config.data_dir)? {
        tracing::info!(kept = %kept.display(), "interrupted `recover` or `rejoin` completed; previous data kept");
    }
    let identity = Identity::load(&config.data_dir)?;
    if identity.outdated.is_some() || ha_node_host::forwarding::unsupported(&config).is_some() {
        ha_node_host::forwarding::remove_rules(&ha_node_host::vip::settings(&config));
    }
    if let Some(why) = &identity.outdated {
        return Err(membership_check::refusal(&config, why.clone()));
    }
    version_file::check(&config.data_dir)?;
    tokio::select! {
        biased;
        () = local_address::wait_as_service("listen", config.listen) => {}
        () = stop.cancelled() => return Ok(()),
    }
    older_peers::check(&config.data_dir, identity.node_id).await?;
    startup_checks::check_machine(&config).await;
    let limit = match ha_os::WINDOWS {
        true => "the free memory",
        false => "`ulimit -u`",
    };
    let own = Threads::start()
        .map_err(|e| format!("cannot start the lease threads: {e}; check {limit}"))?;
    let result = run_on(own.handles(), config, identity, stop, stop_now).await;
    own.end().await;
    result
}

async fn run_on(
    threads: &Handles,
    config: AgentConfig,
    identity: Identity,
    stop: CancellationToken,
    stop_now: CancellationToken,
) -> Result<(), BoxError> {
    let failover_timeout = identity.failover_timeout();
    let trust = Arc::new(TrustStore::open(&config.data_dir)?);
    let (vip_config, opens, keys) = (config.clone(), WatchedGate::new(), trust.clone());
    // The fence's threads inherit their priority from the thread that starts them.
    let control = threads.others.clone();
    let start_vips = move || VipManager::start(&vip_config, opens, keys, failover_timeout, control);
    let started = threads.lease.spawn_blocking(start_vips).await??;
    let vips = started.0.clone();
    let result = run_node(threads, config, identity, trust, started, stop, stop_now).await;
    if result.is_err() {
        vips.release_for_exit(STOP_WITHIN).await;
    }
    result
}

async fn run_node(
    threads: &Handles,
    config: AgentConfig,
    identity: Identity,
    trust: Arc<TrustStore>,
    (vips, vip_events): (VipManager, VipEvents),
    stop: CancellationToken,
    stop_now: CancellationToken,
) -> Result<(), BoxError> {
    let (me, settings) = (identity.node_id, settings::node(&config, &identity));
    let failover_timeout = settings.controller.failover_timeout;
    let (store, disk_watch) = open_store(&config, &identity, &trust, &vips).await?;
    let parts = NodeParts::new(boot_now);
    let (services, proxy_events, feeds) =
        Services::start(threads, config, me, trust, vips, store, &parts)?;
    let (config, env, lease_env) = (&services.config, &services.env, &services.lease_env);

    let this_machine = Arc::new(HostCheck::new(
        &services,
        disk_watch,
        SharedStalls::watch()?,
    ));
    // Start the node on the consensus runtime, so that the Raft library spawns its tasks there.
    let starting = Node::start(parts, lease_env.clone(), settings, this_machine);
    let node = threads.consensus.spawn(starting).await?;
    let node = node.map_err(|e| not_started(e, config, &identity))?;
    tasks::start_event_handlers(&services, &node, proxy_events, vip_events);

    let api = services.api(&node, &identity);
    let (journal, consensus) = (&services.journal, || node.consensus.clone());
    let writers = Writers::start(feeds, &config.name, &config.log, journal, consensus())?;
    let listener = serve::bind(config, services.trust.clone(), consensus()).await?;
    let api_tasks = api.start(config.backup.clone(), services.backups.clone());
    tasks::start_monitors(&services, &api);
    tasks::start_vip_tasks(&services, &api);
    let vip_actions = tasks::start_actions(&services, &node, &api, &stop);

    let web = Some((config.clone(), services.proxy.clone()));
    let clients = serve::serve(listener, threads, lease_env, env, &node, api.clone(), web)?;
    serve::open_runtime_sockets(&config.runtime_sockets, &clients, env);
    tasks::notify_service_manager(lease_env, &node.driver);
    let checking = startup_checks::check_members(config.clone(), consensus(), env.clone());
    services.spawn("check-members", checking);
    tracing::info!(node = %config.name, id = %me, listen = %config.listen, fence = %services.vips.fence(), timing = identity.timing().word(), ?failover_timeout, "ha-agent is running");

    cut_jobs::restore(&node, &config.data_dir);
    let running = Running {
        services: &services,
        node: &node,
        api_tasks,
        writers,
        vip_actions,
    };
    running.until_stopped(&stop, &stop_now).await
}

/// Opens the Raft log, and refuses it if this node no longer belongs to the cluster.
async fn open_store(
    config: &AgentConfig,
    identity: &Identity,
    trust: &Arc<TrustStore>,
    vips: &VipManager,
) -> Result<(Arc<dyn LogStore>, Arc<DiskWatch>), BoxError> {
    let store = SledStore::open_existing(&config.data_dir, identity.store)?;
    let disk_watch = DiskWatch::start(&config.data_dir, store.monitor())?;
    let store: Arc<dyn LogStore> = Arc::new(store);
    version_file::record_agent_version(&config.data_dir)?;
    let disk = StoredState::read(&*store)?;
    if let Err(refusal) = membership_check::check(config, identity, trust, &disk).await {
        if Identity::load(&config.data_dir).is_ok_and(|i| i.outdated.is_some()) {
            vips.retire_direct_mode(STOP_WITHIN).await;
        }
        return Err(refusal);
    }
    Ok((store, disk_watch))
}

fn not_started(error: StartError, config: &AgentConfig, identity: &Identity) -> BoxError {
    match error {
        StartError::OtherCluster(found) => format!(
            "{} contains the Raft log of cluster {found}, but its identity belongs to cluster {}: stop the agent and run `ha-agent rejoin`",
            config.data_dir.display(),
            identity.cluster_id
        )
        .into(),
        other => other.into(),
    }
}
