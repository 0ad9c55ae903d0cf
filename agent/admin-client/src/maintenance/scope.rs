//! Finds what the target of a request covers.

use super::Action;
use ha_proto::control::{MaintainRequest, NodeStatus, ServerStatus, StatusReply};
use ha_proto::{AdminMode, Machine};
use tonic::Status;

#[derive(Debug)]
pub(super) struct Scope<'a> {
    /// The machine's name, or the target if the scope is only a part of the machine.
    pub name: String,
    pub machine: Machine<'a>,
    /// The node, if the scope covers it.
    pub node: Option<&'a NodeStatus>,
    pub servers: Vec<&'a ServerStatus>,
    /// The servers that the target names. Empty if it names a machine.
    pub named: Vec<&'a ServerStatus>,
    /// The node comes last, because its change can move the VIP.
    pub parts: Vec<Part>,
}

/// A node or some servers, whose state one `SetState` sets.
#[derive(Debug)]
pub(super) struct Part {
    pub target: String,
    pub order: u64,
    /// The state of the node, or the own state of each server.
    pub states: Vec<AdminMode>,
    /// The names that the end of its drain has.
    pub members: Vec<String>,
}

impl Part {
    pub fn of_node(node: &NodeStatus) -> Part {
        Part {
            target: node.name.clone(),
            order: node.order,
            states: vec![node.admin()],
            members: vec![node.name.clone()],
        }
    }

    pub fn of_servers(target: String, servers: &[&ServerStatus]) -> Part {
        Part {
            target,
            order: servers.iter().map(|s| s.order).max().unwrap_or(0),
            states: servers.iter().map(|s| s.own_admin()).collect(),
            members: servers.iter().map(|s| s.path()).collect(),
        }
    }

    pub fn is_in_maintenance(&self) -> bool {
        self.states.iter().all(|s| *s == AdminMode::Maintenance)
    }
}

impl<'a> Scope<'a> {
    pub fn find(
        status: &'a StatusReply,
        request: &MaintainRequest,
        action: Action,
    ) -> Result<Scope<'a>, Status> {
        let target = in_its_case(status, &request.target)?;
        let mut named = named_servers(status, &target);
        let anchor = named.first().map_or_else(|| target.clone(), |s| s.path());
        let machine = Machine::find(status, &anchor).ok_or_else(|| unknown(status, &target))?;
        let is_whole = matches!(action, Action::Patch | Action::Restart | Action::Return);
        if !named.is_empty() && !is_whole {
            return Ok(Scope {
                parts: vec![Part::of_servers(target.clone(), &named)],
                name: target,
                machine,
                node: None,
                servers: named.clone(),
                named,
            });
        }
        if !target.contains('/') {
            named.clear();
        }
        let mut servers = machine.servers.clone();
        let mut by_address = Vec::from_iter(machine.by_address());
        // HAProxy's kind of drain covers only what it names.
        if action == Action::Drain && request.sticky == "honour" {
            servers.retain(|s| !by_address.contains(s));
            by_address.clear();
        }
        let mut parts = Vec::new();
        if action == Action::Restart || !request.lock.is_empty() {
            // A rolling restart leaves out what a user has taken out, so that it cannot return that.
            by_address.retain(|s| !s.own_admin().is_out() || is_drained_by(request, s));
            parts.extend(by_address.iter().map(|s| Part::of_servers(s.path(), &[s])));
        } else if let Some(first) = by_address.first() {
            let target = if first.host.is_empty() {
                first.path()
            } else {
                first.host.clone()
            };
            parts.push(Part::of_servers(target, &by_address));
        }
        parts.extend(machine.node.map(Part::of_node));
        Ok(Scope {
            name: machine.name.clone(),
            node: machine.node,
            servers,
            named,
            parts,
            machine,
        })
    }

    /// The sequence number of the last change of anything that the action could change.
    pub fn order(&self) -> u64 {
        let servers = self.machine.servers.iter().map(|s| s.order);
        let all = servers.chain(self.machine.node.map(|node| node.order));
        all.max().unwrap_or(0)
    }
}

/// Whether a rolling restart with the reason of `request` has drained the server.
pub(super) fn is_drained_by(request: &MaintainRequest, server: &ServerStatus) -> bool {
    server.own_admin() == AdminMode::Drain && server.reason == request.reason
}

/// The servers of `BACKEND/SERVER`, of `NODE/BACKEND`, or without a node at an address.
fn named_servers<'a>(status: &'a StatusReply, target: &str) -> Vec<&'a ServerStatus> {
    let is_node = |name: &str| status.nodes.iter().any(|node| node.name == name);
    let mut servers = status.servers.iter();
    match target.split_once('/') {
        None if is_node(target) => Vec::new(),
        None => {
            let address = target.parse::<std::net::IpAddr>().ok();
            let is_there = |s: &ServerStatus| address.is_some() && s.host.parse().ok() == address;
            servers
                .filter(|s| is_there(s) && !is_node(&s.node))
                .collect()
        }
        Some((left, right)) => {
            let on_node = servers
                .clone()
                .filter(|s| s.node == left && s.backend == right);
            match servers.find(|s| s.backend == left && s.server == right) {
                Some(server) => vec![server],
                None => on_node.collect(),
            }
        }
    }
}

/// Windows has the machine's name in upper case, whatever the case of its node's name.
fn in_its_case(status: &StatusReply, target: &str) -> Result<String, Status> {
    let nodes = status.nodes.iter().map(|node| node.name.clone());
    let mut names = Vec::from_iter(nodes.chain(status.servers.iter().map(|s| s.path())));
    names.retain(|name| name.eq_ignore_ascii_case(target));
    match names.as_slice() {
        [one] => Ok(one.clone()),
        [_, ..] if !names.iter().any(|name| name == target) => Err(Status::not_found(format!(
            "the name {target} is ambiguous: use one of {}",
            names.join(", ")
        ))),
        _ => Ok(target.to_owned()),
    }
}

fn unknown(status: &StatusReply, target: &str) -> Status {
    let kind = if target.contains('/') {
        "server"
    } else {
        "node"
    };
    let meant = status.servers.iter().find(|s| s.server == target);
    let hint = meant.map_or_else(String::new, |s| format!("; did you mean {}?", s.path()));
    Status::not_found(format!(
        "unknown {kind} {target}: use NODE, BACKEND/SERVER, NODE/BACKEND or a server's address{hint}"
    ))
}
