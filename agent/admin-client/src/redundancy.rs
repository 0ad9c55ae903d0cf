//! What the loss of servers means for clients. This is only advice: the agent's guards decide.

use crate::states::{backends, enforced_usability, is_node_lost, servers_by_backend, usability};
use ha_proto::control::{Endurance, ServerStatus, StatusReply};
use ha_proto::{AdminMode, Machine, ServerDetail};
use std::collections::{BTreeMap, BTreeSet};

/// The number of backends without a spare that the fault tolerance names.
const WEAK_BACKENDS_MAX: usize = 3;

/// The fault tolerance that users read. JSON and the metrics have that of the VIP alone.
#[derive(Debug)]
pub struct FaultTolerance {
    /// How many nodes can fail before the virtual IP or a service's last server is lost.
    pub nodes: u64,
    /// A clause for each backend that has no spare server.
    pub weaknesses: Vec<String>,
}

impl FaultTolerance {
    pub fn of(status: &StatusReply, vip: &Endurance) -> FaultTolerance {
        let services = serving_nodes(status);
        let spares = services
            .values()
            .map(|nodes| nodes.len().saturating_sub(1) as u64);
        let mut weaknesses = Vec::new();
        for (backend, nodes) in services.iter().filter(|(_, nodes)| nodes.len() < 2) {
            let name = status.backend_name(backend);
            weaknesses.push(match nodes.first() {
                Some(node) => format!("only {node} has a usable server of {name}"),
                None => format!("{name} has no usable server"),
            });
        }
        if weaknesses.len() > WEAK_BACKENDS_MAX {
            let others = weaknesses.split_off(WEAK_BACKENDS_MAX);
            weaknesses.push(format!("and {} more", others.len()));
        }
        FaultTolerance {
            nodes: spares.fold(u64::from(vip.deaths), u64::min),
            weaknesses,
        }
    }
}

/// Where a backend's new clients go without some of its servers.
#[derive(Debug)]
pub enum Fallback<'a> {
    /// Its other usable servers, or else those of its groups.
    Servers(Vec<&'a ServerStatus>),
    /// A passive server, once the active application has stopped.
    Passive,
    /// Only servers whose application may not be ready.
    Warming,
    Nothing,
}

impl<'a> Fallback<'a> {
    /// `rest` holds the servers that remain, of all backends.
    pub fn of(status: &StatusReply, backend: &str, rest: &[&'a ServerStatus]) -> Self {
        let usable = |names: &[&str]| -> Vec<&'a ServerStatus> {
            let all = rest.iter().copied();
            all.filter(|s| names.contains(&s.backend.as_str()) && enforced_usability(s).works())
                .collect()
        };
        let own = usable(&[backend]);
        if !own.is_empty() {
            return Fallback::Servers(own);
        }
        let services = status.frontends.iter().map(|f| backends(status, f));
        let spilled: Vec<_> = services
            .filter(|names| names.contains(&backend))
            .map(|names| usable(&names))
            .collect();
        let others = || rest.iter().filter(|s| s.backend == backend);
        if !spilled.is_empty() && spilled.iter().all(|servers| !servers.is_empty()) {
            let mut servers = spilled.concat();
            servers.sort_by_key(|s| s.id);
            servers.dedup_by_key(|s| s.id);
            Fallback::Servers(servers)
        } else if others().any(|s| is_spare(status, s)) {
            Fallback::Passive
        } else if others()
            .any(|s| s.admin() == AdminMode::Ready && s.state().detail == ServerDetail::Warmup)
        {
            Fallback::Warming
        } else {
            Fallback::Nothing
        }
    }
}

/// Whether the server is passive, and would get clients once it is active.
fn is_spare(status: &StatusReply, server: &ServerStatus) -> bool {
    server.is_passive()
        && server.admin() == AdminMode::Ready
        && server.weight > 0
        && !is_node_lost(status, server)
}

/// The nodes with a usable or spare server, for the backend or group of each service. It omits one
/// that has no servers yet, or such a server on a machine that is no node.
fn serving_nodes(status: &StatusReply) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut node_of = BTreeMap::new();
    for node in &status.nodes {
        if let Some(machine) = Machine::find(status, &node.name) {
            node_of.extend(machine.servers.iter().map(|s| (s.id, node.name.as_str())));
        }
    }
    let by_backend = servers_by_backend(status);
    let services = status.frontends.iter().filter_map(|frontend| {
        let mut servers = backends(status, frontend)
            .into_iter()
            .filter_map(|name| by_backend.get(name))
            .flatten()
            .peekable();
        servers.peek()?;
        let nodes: Option<BTreeSet<&str>> = servers
            .filter(|s| usability(s).works() || is_spare(status, s))
            .map(|s| node_of.get(&s.id).copied())
            .collect();
        Some((frontend.backend.as_str(), nodes?))
    });
    services.collect()
}
