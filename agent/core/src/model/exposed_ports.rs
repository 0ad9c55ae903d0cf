//! Warns about frontends whose port ranges expose the nodes' own services.
//!
//! If a server has no `port`, clients reach whatever listens on its machine within the range. They
//! arrive from the VIP owner's address, which the machine may trust more than it trusts clients.
//! The proxy never forwards to an agent's port.

use crate::base::id::NodeId;
use crate::base::text::listed;
use crate::model::{ClusterConfig, Member, PortRange, Protocol, Server};
use std::collections::{BTreeMap, BTreeSet};

const SSH: u16 = 22;
/// The number of nodes that a warning lists.
const SHOWN: usize = 5;

/// Returns the warnings. `node_of` gives a server's node, if it is on one, and that node's agent
/// port.
pub fn warnings(
    config: &ClusterConfig,
    node_of: impl Fn(&Server) -> Option<(String, u16)>,
) -> Vec<String> {
    let mut found = Vec::new();
    let backends = BTreeMap::from_iter(config.backends.iter().map(|b| (b.name.as_str(), b)));
    for frontend in &config.frontends {
        let behind = config.backends_behind(frontend).into_iter();
        let servers = behind
            .filter_map(|name| backends.get(name))
            .flat_map(|b| &b.servers);
        let nodes: BTreeSet<(String, u16)> = servers
            .filter(|s| s.port.is_none())
            .filter_map(&node_of)
            .collect();
        let has = |range: &PortRange, port| range.contains(Protocol::Tcp, port);
        // Listing port 22 on its own is deliberate.
        let mut ranges = frontend.listeners.iter().filter(|l| l.first < l.last);
        if !nodes.is_empty() && ranges.any(|l| has(l, SSH)) {
            let names: BTreeSet<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
            found.push(format!(
                "frontend {}: its listeners include {SSH}, so clients can reach ssh on {}, and any other service there, from the VIP owner's address: list only the application's ports, or give the servers a `port`",
                frontend.name,
                listed(&names, SHOWN)
            ));
        }
        let agents = nodes
            .iter()
            .filter(|(_, port)| frontend.listeners.iter().any(|l| has(l, *port)));
        let ports: BTreeSet<u16> = agents.clone().map(|(_, port)| *port).collect();
        let names: BTreeSet<&str> = agents.map(|(name, _)| name.as_str()).collect();
        if let Some(port) = ports.first() {
            found.push(format!(
                "frontend {}: its listeners include {port}, where ha-agent listens on {}: client connections to that port are refused",
                frontend.name,
                listed(&names, SHOWN)
            ));
        }
    }
    found
}

/// Like [`warnings`], but also matches servers to `members` by address.
pub fn warnings_for_members(
    config: &ClusterConfig,
    members: &BTreeMap<NodeId, Member>,
) -> Vec<String> {
    let node_of = |s: &Server| {
        let has = |m: &&Member| s.node.as_ref() == Some(&m.name) || s.address == Some(m.address);
        let member = members.values().find(has)?;
        Some((member.name.clone(), member.listen.port()))
    };
    warnings(config, node_of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::testing::{backend, config, frontend, server};

    #[test]
    fn a_wide_range_warns_about_ssh_and_the_agent() {
        let warn = |listeners: &[(u16, u16)], port: Option<u16>, on_nodes: bool| {
            let mut servers = vec![server(1), server(2)];
            servers.iter_mut().for_each(|s| s.port = port);
            let mut all = frontend("all", "b", 1);
            let range = |(first, last): &(u16, u16)| PortRange {
                protocol: Protocol::Tcp,
                first: *first,
                last: *last,
            };
            all.listeners = listeners.iter().map(range).collect();
            let mut config = config(vec![backend("b", servers)]);
            config.frontends = vec![all];
            let node_of = |s: &Server| s.node.clone().filter(|_| on_nodes).map(|n| (n, 7400));
            warnings(&config, node_of)
        };
        let all = warn(&[(1, 65535)], None, true);
        let [ssh, agent] = all.as_slice() else {
            panic!("{all:?}")
        };
        assert!(ssh.contains("include 22") && ssh.contains("node-1, node-2"));
        assert!(agent.contains("include 7400"), "{agent}");
        assert_eq!(warn(&[(22, 22)], None, true).len(), 0, "deliberate");
        assert_eq!(warn(&[(7400, 7400)], None, true).len(), 1);
        assert_eq!(warn(&[(1, 21), (23, 7399)], None, true).len(), 0);
        assert_eq!(warn(&[(1, 65535)], Some(5022), true).len(), 0);
        assert_eq!(warn(&[(1, 65535)], None, false).len(), 0, "not on a node");
    }
}
