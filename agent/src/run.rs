//! Wires the agent's parts together, and starts and stops them in order.
//!
//! ```text
//!   start: leftover addresses removed > Raft log opened > proxy > node > API servers
//!   stop:  leadership handed over > addresses released > driver, servers > consensus
//! ```

mod actions;
pub mod belonging;
mod config_check;
mod cross_checks;
pub mod data_plane;
mod dead_hosts;
mod direct;
mod disk_watch;
mod drill;
pub mod fenced;
mod hooks;
mod host_check;
mod journal;
pub(crate) mod local_address;
mod local_connections;
mod local_stream;
pub mod serve;
mod stalls;
mod startup_checks;
mod tickle;
mod vip_actions;
mod vip_events;
mod vip_probe;
mod web;

use crate::BoxError;
use crate::bootstrap::staging;
use crate::environment::{self, Node};
use crate::identity::Identity;
use crate::vip::{VipEvents, VipManager};
use data_plane::{ProxyBinder, ProxyDataPlane};
use ha_api::Api;
use ha_api::backup::BackupStatus;
use ha_api::context::{Context, peers::PeerKnowledge, quorum::SnapshotLimit};
use ha_api::journal::LocalJournal;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_core::control::controller::ControllerSettings;
use ha_core::control::lineage::StaleReason;
use ha_core::model::Member;
use ha_core::model::check::CheckKind;
use ha_node::consensus::{ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::driver::{DriverHandle, SlowestIterations};
use ha_node::environment::{Addresses, Boxed, Environment};
use ha_node::log_store::LogStore;
use ha_node::node::{NodeParts, NodeSettings, StartError};
use ha_node::recovery::StoredState;
use ha_node::timers::TimerStore;
use ha_node::voter_ping::PING_INTERVAL;
use ha_os::{boot_now, wall_now};
use ha_proxy::{Clock, ListenMode, Proxy, ProxyEvent, ProxySettings, WatchedGate};
use ha_store::SledStore;
use ha_store::version_file;
use ha_transport::threads::{Handles, Threads};
use ha_trust::store::TrustStore;
use host_check::HostCheck;
use journal::Writers;
use openraft_rt_tokio::TokioRuntime;
use stalls::SharedStalls;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use vip_events::VipEventHandler;

/// How long a stopping VIP owner forwards new connections to its successor.
const PASS_ON: Duration = Duration::from_millis(300);
/// Capacity of the proxy's event queue.
const PROXY_EVENTS_MAX: usize = 1024;
/// Timeout for each of the remaining shutdown steps.
const STOP_WITHIN: Duration = Duration::from_secs(3);

/// Runs the agent until `stop` is cancelled or an essential part fails.
pub async fn run(config: AgentConfig, stop: CancellationToken) -> Result<(), BoxError> {
    if let Some(kept) = staging::finish(&config.data_dir)? {
        tracing::info!(kept = %kept.display(), "interrupted `recover` or `rejoin` completed; previous data kept");
    }
    let identity = Identity::load(&config.data_dir)?;
    if identity.outdated.is_some() || crate::forwarding::unsupported(&config).is_some() {
        crate::forwarding::remove_rules(&crate::vip::settings(&config));
    }
    if let Some(why) = &identity.outdated {
        return Err(belonging::refusal(&config, why.clone()));
    }
    version_file::check(&config.data_dir)?;
    tokio::select! {
        biased;
        () = local_address::wait_as_service("listen", config.listen) => {}
        () = stop.cancelled() => return Ok(()),
    }
    startup_checks::check_machine(&config).await;
    let limit = match ha_os::WINDOWS {
        true => "the free memory",
        false => "`ulimit -u`",
    };
    let own = Threads::start()
        .map_err(|e| format!("cannot start the lease threads: {e}; check {limit}"))?;
    let result = run_on(own.handles(), config, identity, stop).await;
    own.end().await;
    result
}

async fn run_on(
    threads: &Handles,
    config: AgentConfig,
    identity: Identity,
    stop: CancellationToken,
) -> Result<(), BoxError> {
    let promise = identity.promise();
    let trust = Arc::new(TrustStore::open(&config.data_dir)?);
    let (vip_config, opens, keys) = (config.clone(), WatchedGate::new(), trust.clone());
    // The fence's threads inherit their priority from the thread that starts them.
    let control = threads.others.clone();
    let start_vips = move || VipManager::start(&vip_config, opens, keys, promise, control);
    let started = threads.lease.spawn_blocking(start_vips).await??;
    let vips = started.0.clone();
    let result = run_node(threads, config, identity, trust, started, stop).await;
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
) -> Result<(), BoxError> {
    let settings = settings(&config, &identity);
    let (promise, gate) = (settings.controller.promise, vips.gate());
    let addresses: Arc<dyn Addresses> = Arc::new(vips.clone());
    let store = SledStore::open_existing(&config.data_dir, identity.store)?;
    let disk_watch = disk_watch::DiskWatch::start(&config.data_dir, store.monitor())?;
    let store: Arc<dyn LogStore> = Arc::new(store);
    version_file::record_agent_version(&config.data_dir)?;
    let me = identity.node_id;
    let disk = StoredState::read(&*store)?;
    if let Err(refusal) = belonging::check(&config, &identity, &trust, &disk).await {
        if Identity::load(&config.data_dir).is_ok_and(|i| i.outdated.is_some()) {
            vips.retire_direct_mode(STOP_WITHIN).await;
        }
        return Err(refusal);
    }
    drop(disk);
    let allowed_actions = Arc::new(actions::resolve(&config.actions)?);
    let lease_env = environment::on_threads(
        threads,
        me,
        trust.clone(),
        store,
        addresses.clone(),
        allowed_actions.clone(),
    );
    let env = environment::with_tasks_on(&threads.others, &lease_env);

    let parts = NodeParts::new(boot_now);
    let view = parts.view();
    let (proxy, proxy_events) = start_proxy(&config, vips.listen_mode(), gate, &parts)?;
    proxy.set_node(me);
    let feeds = proxy
        .take_feeds()
        .ok_or("the session feeds already have a reader")?;
    let dropped = [feeds.journal.lost(), feeds.log.lost()];
    let queue_drops = move |output| dropped[output as usize].count();
    let journal = LocalJournal::new(&config.data_dir, wall_now(), queue_drops);
    let stalls = SharedStalls::watch()?;
    let details = hooks::SharedDetails::new(config.node_labels.clone());
    let backups = BackupStatus::default();
    let action_runs = actions::runner(
        me,
        &config.actions,
        allowed_actions.clone(),
        env.clock.clone(),
    );
    let probe_results = tokio::sync::watch::Sender::default();
    let this_machine = Arc::new(HostCheck {
        vip_probe: probe_results.subscribe(),
        journal: journal.clone(),
        stalls,
        disk: disk_watch,
        proxy: proxy.clone(),
        vips: vips.clone(),
        trust: trust.clone(),
        details: details.clone(),
        action_runs: action_runs.clone(),
        backups: backups.clone(),
    });
    // Start the node on the consensus runtime, so that the Raft library spawns its tasks there.
    let starting = Node::start(parts, lease_env.clone(), settings, this_machine);
    let node = threads.consensus.spawn(starting).await?;
    let node = node.map_err(|e| not_started(e, &config, &identity))?;
    let announced = Arc::new(Notify::new());
    // Only kernel mode and packet mode can send tickle ACKs.
    let sends_tickles = vip_events.is_some() && vips.native_mode().is_none();
    let vip_handler = VipEventHandler {
        announced: announced.clone(),
        env: lease_env.clone(),
        consensus: node.consensus.clone(),
        driver: node.driver.clone(),
        on_claim: config.on_claim,
        vips: vips.clone(),
    };
    let spawn = |name, task: Boxed<()>| env.tasks.spawn(name, task);
    let (consensus, driver) = (node.consensus.clone(), node.driver.clone());
    spawn(
        "stalls",
        Box::pin(stalls::record_stalls(
            env.clone(),
            consensus,
            driver.clone(),
        )),
    );
    // VIP events are handled on the lease thread. Proxy events are not, because clients cause them.
    spawn(
        "proxy-events",
        Box::pin(data_plane::handle_proxy_events(proxy_events, driver)),
    );
    if let Some(events) = vip_events {
        lease_env
            .tasks
            .spawn("vip-events", Box::pin(vip_handler.run(events)));
    }

    let cx = Context {
        member: member(&config, me),
        consensus: node.consensus.clone(),
        driver: node.driver.clone(),
        data_plane: Arc::new(ProxyDataPlane(proxy.clone(), vips.packet_mode())),
        env: env.clone(),
        trust: trust.clone(),
        actions: allowed_actions,
        generation: identity.generation,
        snapshots: SnapshotLimit::default(),
        peers: PeerKnowledge::default(),
    };
    let api = Api::new(cx, &config.data_dir, journal.clone());
    api.node_checks.attach(config_check::Checker::new(
        &config,
        node.consensus.clone(),
        vips.clone(),
    ));
    let writers = Writers::start(
        feeds,
        &config.name,
        &config.log,
        &journal,
        node.consensus.clone(),
    )?;
    let listener = serve::bind(&config, trust, node.consensus.clone()).await?;
    let api_tasks = api.start(config.backup.clone(), backups);
    let cx = || api.cx.clone();
    spawn(
        "connectivity",
        Box::pin(cross_checks::check_connectivity(cx(), details.clone())),
    );
    data_plane::ask_agents(&proxy, &api.closed_ports);
    let closed_ports = api.closed_ports.clone();
    let watch = closed_ports.watch_listeners(crate::platform::tcp_listeners);
    spawn("listeners", Box::pin(watch));
    spawn(
        "drain",
        Box::pin(local_connections::run(cx(), view.clone())),
    );
    let checks = api.cross_checks.clone();
    spawn(
        "consistency",
        Box::pin(cross_checks::check_consistency(
            config.clone(),
            cx(),
            checks,
            details.clone(),
        )),
    );
    spawn(
        "files",
        Box::pin(hooks::ManagedFiles::new(&config, cx(), details).run()),
    );
    let drill_host = drill::Host::new(&config, cx(), vips.addresses(), probe_results.subscribe());
    api.drills.attach(drill_host);
    spawn(
        "vip-probe",
        Box::pin(vip_probe::run(
            config.clone(),
            cx(),
            proxy.clone(),
            vips.addresses(),
            probe_results,
        )),
    );
    if sends_tickles {
        let tickler = tickle::Tickler {
            cx: cx(),
            tickles: api.tickles.clone(),
            proxy: proxy.clone(),
            addresses: vips.addresses(),
            announced,
        };
        api.tickles.enable();
        spawn("tickle", Box::pin(tickler.run()));
    }
    if addresses.forwarding().is_ok() {
        spawn("direct", Box::pin(direct::watch(config.clone(), cx())));
    }
    actions::start(&action_runs, &node, &env, view);
    let vip_actions = vip_actions::VipActions::start(&config, cx(), vips.gate(), &stop);
    spawn(
        "dead-hosts",
        Box::pin(dead_hosts::answer_for_dead(config.clone(), cx())),
    );
    let web = Some((config.clone(), proxy));
    let clients = serve::serve(listener, threads, &lease_env, &env, &node, api.clone(), web)?;
    serve::open_runtime_sockets(&config.runtime_sockets, &clients, &env);
    notify_service_manager(&lease_env, &node.driver);
    let checking =
        startup_checks::check_members(config.clone(), node.consensus.clone(), env.clone());
    spawn("check-members", Box::pin(checking));
    tracing::info!(node = %config.name, id = %me, listen = %config.listen, fence = %addresses.fence(), timing = identity.timing().word(), failover_timeout = ?promise, "ha-agent is running");

    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = node.ended() => {
            vips.release_for_exit(STOP_WITHIN).await;
            writers.end().await;
            vip_actions.finish().await;
            return Err(why_ended(&node).into());
        }
        why = node.consensus.history().fenced() => {
            tracing::error!("{why}");
            node.stop();
            vips.release_for_exit(STOP_WITHIN).await;
            let refusal = belonging::record_refusal(&config, &why);
            let durable = Identity::load(&config.data_dir).is_ok_and(|i| i.outdated.is_some());
            if durable && matches!(why, StaleReason::Diverged { .. }) {
                node.consensus.surrender_vote().await;
            }
            if why.is_permanent() {
                vips.retire_direct_mode(STOP_WITHIN).await;
            }
            writers.end().await;
            vip_actions.finish().await;
            return Err(refusal);
        }
    }
    tracing::info!("stopping; handing over leadership first");
    crate::service_manager::stopping();
    action_runs.shutdown(&*env.clock).await;
    if node.hand_over().await {
        // Forward new connections until gratuitous ARP has reached the clients.
        env.clock.sleep(PASS_ON).await;
    }
    vips.release_for_exit(STOP_WITHIN).await;
    api_tasks.flush().await;
    writers.end().await;
    node.stop();
    vip_actions.finish().await;
    std::fs::remove_file(serve::socket_path(&config)).ok();
    tokio::time::timeout(STOP_WITHIN, node.consensus.shutdown())
        .await
        .ok();
    let SlowestIterations { by_clock, own } = node.driver.slowest_iterations();
    tracing::debug!(took = ?by_clock.took, what = by_clock.what, own = ?own.own, own_what = own.what, "slowest driver iterations");
    tracing::info!("stopped");
    Ok(())
}

fn settings(config: &AgentConfig, identity: &Identity) -> NodeSettings {
    let (me, promise) = (identity.node_id, identity.promise());
    let role = crate::vip::election_role(config);
    NodeSettings {
        consensus: ConsensusSettings {
            me,
            role,
            stored: identity.timers(),
            bootstrapping: false,
            speaks: CURRENT,
            snapshot_every: SNAPSHOT_EVERY,
        },
        controller: ControllerSettings {
            probe_vip: config.probe_vip,
            ..ControllerSettings::of(me, role, promise)
        },
        timer_store: timer_store(config),
        cluster: Some(identity.cluster_id),
        listen: config.listen,
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        ping_interval: PING_INTERVAL,
    }
}

fn timer_store(config: &AgentConfig) -> TimerStore {
    let data_dir = config.data_dir.clone();
    Arc::new(move |timers| {
        let data_dir = data_dir.clone();
        let write = move || Identity::update(&data_dir, |identity| identity.set_timers(timers));
        Box::pin(async {
            tokio::task::spawn_blocking(write)
                .await?
                .map_err(std::io::Error::other)
        })
    })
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

fn why_ended(node: &Node) -> String {
    match node.consensus.failure() {
        Some(why) => {
            tracing::error!(
                error = why,
                "consensus failed on this node; stopping, so that no unstored change is acknowledged"
            );
            why
        }
        None => "an essential task of the agent stopped: see the log above".to_owned(),
    }
}

/// Starts the proxy, which forwards nothing until its gate opens.
fn start_proxy(
    config: &AgentConfig,
    listen_mode: ListenMode,
    gate: Arc<WatchedGate>,
    parts: &NodeParts<TokioRuntime>,
) -> Result<(Arc<Proxy>, mpsc::Receiver<ProxyEvent>), BoxError> {
    let (events, news) = mpsc::channel(PROXY_EVENTS_MAX);
    let clock = Clock {
        now: boot_now,
        wall: wall_now,
    };
    let binder = Arc::new(ProxyBinder(parts.binder()));
    let proxy = Proxy::start(
        proxy_settings(config, listen_mode),
        parts.view(),
        gate,
        binder,
        clock,
        events,
    )?;
    Ok((Arc::new(proxy), news))
}

fn member(config: &AgentConfig, me: NodeId) -> Member {
    Member {
        id: me,
        name: config.name.clone(),
        listen: config.listen,
        address: config.address,
        role: config.role,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        speaks: CURRENT,
        checks: CheckKind::known_set(),
    }
}

/// Reports readiness to the service manager and starts the watchdog.
fn notify_service_manager(env: &Environment, driver: &DriverHandle) {
    crate::service_manager::ready();
    let (clock, driver) = (env.clock.clone(), driver.clone());
    let telling =
        async move { crate::service_manager::report_until_stopped(&*clock, driver).await };
    env.tasks.spawn("manager", Box::pin(telling));
}

fn proxy_settings(config: &AgentConfig, listen_mode: ListenMode) -> ProxySettings {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    ProxySettings {
        workers: if config.workers == 0 {
            cores
        } else {
            config.workers
        },
        listen_mode,
        sessions_max: config.sessions_max,
    }
}
