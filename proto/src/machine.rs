//! Groups the servers of a status by machine. A machine is a node, or the address of servers that
//! have no agent.

use crate::AdminMode;
use crate::control::{ApplicationStatus, NodeStatus, ServerStatus, StatusReply};
use std::net::{IpAddr, SocketAddr};

/// A machine with all of its servers, according to one status reply.
#[derive(Debug)]
pub struct Machine<'a> {
    /// The node's name, or else the address.
    pub name: String,
    pub servers: Vec<&'a ServerStatus>,
    pub node: Option<&'a NodeStatus>,
}

impl<'a> Machine<'a> {
    /// Finds the machine of `target`: a node, `BACKEND/SERVER` or a server's address.
    pub fn find(status: &'a StatusReply, target: &str) -> Option<Machine<'a>> {
        let named = |name: &str| status.nodes.iter().find(|n| n.name == name);
        let server = status.servers.iter().find(|s| s.path() == target);
        let node = named(target).or_else(|| named(&server?.node));
        let address = match (node, server) {
            (Some(node), _) => host(&node.address),
            (None, Some(server)) => server_host(server),
            (None, None) => target.parse().ok(),
        };
        let is_here = |other: Option<IpAddr>| address.is_some() && other == address;
        let node = node.or_else(|| status.nodes.iter().find(|n| is_here(host(&n.address))));
        let belongs = |s: &&ServerStatus| match named(&s.node) {
            Some(own) => node.is_some_and(|node| node.name == own.name),
            None => is_here(server_host(s)) || s.path() == target,
        };
        let servers: Vec<_> = status.servers.iter().filter(belongs).collect();
        let name = match (node, address) {
            (Some(node), _) => node.name.clone(),
            _ if servers.is_empty() => return None,
            (None, Some(address)) => address.to_string(),
            (None, None) => target.to_owned(),
        };
        Some(Machine {
            name,
            servers,
            node,
        })
    }

    /// The node's application, in a failover-only cluster.
    pub fn application(&self) -> Option<&'a ApplicationStatus> {
        self.node?.application.as_ref()
    }

    pub fn sessions(&self) -> u64 {
        self.servers.iter().map(|s| s.sessions).sum()
    }

    /// Whether a user has taken out the node or, without one, every server.
    pub fn is_out(&self) -> bool {
        match self.node {
            Some(node) => node.admin().is_out(),
            None => self.servers.iter().all(|s| s.own_admin().is_out()),
        }
    }

    /// Whether a drain of the machine or of one of its servers has yet to end by itself.
    pub fn is_draining(&self) -> bool {
        let mut servers = self.servers.iter();
        self.node.is_some_and(|n| n.drain_runs || n.deadline_ms > 0)
            || servers.any(|s| s.drain_runs || (s.admin() == AdminMode::Drain && s.deadline_ms > 0))
    }

    /// The servers that the state of the node does not cover.
    pub fn by_address(&self) -> impl Iterator<Item = &'a ServerStatus> {
        self.servers
            .iter()
            .copied()
            .filter(|s| self.node.is_none_or(|node| node.name != s.node))
    }
}

impl StatusReply {
    /// Whether the responding node is serving without quorum.
    pub fn is_from_survivor(&self) -> bool {
        !self.survivor.is_empty() && self.survivor == self.answered_by
    }
}

fn server_host(server: &ServerStatus) -> Option<IpAddr> {
    server.host.parse().ok()
}

fn host(address: &str) -> Option<IpAddr> {
    address.parse::<SocketAddr>().ok().map(|at| at.ip())
}
