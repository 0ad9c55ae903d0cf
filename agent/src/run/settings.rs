//! Derives the settings of the node and the proxy from `agent.toml` and the node's identity.

use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_core::control::controller::ControllerSettings;
use ha_core::model::Member;
use ha_core::model::check::CheckKind;
use ha_node::consensus::{ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::node::NodeSettings;
use ha_node::timers::TimerStore;
use ha_node::voter_ping::PING_INTERVAL;
use ha_proxy::{ListenMode, ProxySettings};
use ha_setup_bootstrap::identity::Identity;
use std::sync::Arc;

pub(super) fn node(config: &AgentConfig, identity: &Identity) -> NodeSettings {
    let (me, failover_timeout) = (identity.node_id, identity.failover_timeout());
    let role = ha_node_host::vip::election_role(config);
    NodeSettings {
        consensus: ConsensusSettings {
            me,
            role,
            stored: identity.timers(),
            bootstrapping: false,
            record_versions: CURRENT,
            snapshot_every: SNAPSHOT_EVERY,
        },
        controller: ControllerSettings {
            probe_vip: config.probe_vip,
            ..ControllerSettings::of(me, role, failover_timeout)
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

pub(super) fn member(config: &AgentConfig, me: NodeId) -> Member {
    Member {
        id: me,
        name: config.name.clone(),
        listen: config.listen,
        address: config.address,
        role: config.role,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    }
}

pub(super) fn proxy(config: &AgentConfig, listen_mode: ListenMode) -> ProxySettings {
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
