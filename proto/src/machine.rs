//! Empties a whole machine for patching, and returns it to service. A machine is a node, or the
//! address of servers that have no agent.

use crate::control::{ApplicationStatus, NodeStatus, ServerStatus, SetStateRequest, StatusReply};
use crate::direct::open_sessions;
use crate::{AdminMode, NodeState, ServerDetail};
use std::net::{IpAddr, SocketAddr};

/// A machine with all of its servers, according to one status reply.
#[derive(Debug)]
pub struct Machine<'a> {
    /// The node's name, or else the address.
    pub name: String,
    pub servers: Vec<&'a ServerStatus>,
    node: Option<&'a NodeStatus>,
    status: &'a StatusReply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MachinePhase {
    /// The status is not the leader's, so its session counts prove nothing.
    Unknown,
    InService,
    /// The node is out of service, but a server at its address is not.
    PartlyInService,
    Draining,
    /// The servers are empty, but the node still owns the virtual IP.
    OwnsVip,
    /// The servers are empty, but the cluster would lose its quorum without the node.
    NeededForQuorum,
    /// The machine can be stopped.
    Empty,
    /// The machine is ready, but its agent or a server is not up yet.
    Returning,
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
            status,
        })
    }

    /// The targets that together cover the machine, whatever its state: its node, and the address of
    /// its other servers.
    pub fn targets(&self) -> Vec<String> {
        let node = self.node.map(|node| node.name.clone());
        node.into_iter()
            .chain(self.by_address().next().map(address_target))
            .collect()
    }

    /// The requests that empty the machine: sticky clients move, open sessions have `deadline_ms`
    /// to finish, and maintenance follows. The node comes last, because it can move the VIP. If
    /// only a later request is refused, the caller sends [`Machine::undo_requests`].
    pub fn patch_requests(&self, deadline_ms: u64) -> Vec<SetStateRequest> {
        let node = self
            .node
            .filter(|node| node.admin() != AdminMode::Maintenance);
        let by_address = self
            .by_address()
            .find(|s| s.own_admin() != AdminMode::Maintenance);
        let targets = by_address
            .map(address_target)
            .into_iter()
            .chain(node.map(|node| node.name.clone()));
        let request = |target| SetStateRequest {
            target,
            state: "drain".into(),
            deadline_ms,
            sticky: "move".into(),
            then: "maintenance".into(),
            ..SetStateRequest::default()
        };
        targets.map(request).collect()
    }

    /// The requests that reverse the first of two patch requests.
    pub fn undo_requests(&self) -> Vec<SetStateRequest> {
        let servers = self
            .by_address()
            .filter(|s| s.own_admin() == AdminMode::Ready);
        servers.map(|s| ready(s.path())).collect()
    }

    /// The requests that return the machine to service. A server that was taken out separately
    /// stays out: only the last command is reversed, and only if it left no server in service.
    pub fn return_requests(&self) -> Vec<SetStateRequest> {
        let node = self.node.filter(|node| node.admin() != AdminMode::Ready);
        let last = self.by_address().map(|s| s.order).max();
        let are_out = self.by_address().all(|s| s.own_admin() != AdminMode::Ready)
            && node.is_some() == self.node.is_some();
        let servers = self
            .by_address()
            .filter(|s| are_out && Some(s.order) == last && (node.is_none() || s.own_drain_ends));
        servers
            .map(ServerStatus::path)
            .chain(node.map(|node| node.name.clone()))
            .map(ready)
            .collect()
    }

    /// The node's application, in a failover-only cluster.
    pub fn application(&self) -> Option<&'a ApplicationStatus> {
        self.node?.application.as_ref()
    }

    pub fn sessions(&self) -> u64 {
        self.servers.iter().map(|s| s.sessions).sum()
    }

    /// The sessions, to any server, that the node is finishing as a former VIP owner.
    fn carried_sessions(&self) -> u64 {
        self.node.map_or(0, |node| node.carried_sessions)
    }

    pub fn phase(&self) -> MachinePhase {
        let status = self.status;
        let states = || {
            let servers = self.by_address().map(|s| s.own_admin());
            servers.chain(self.node.map(|node| node.admin()))
        };
        let is_critical = status
            .endures
            .iter()
            .any(|e| e.critical.contains(&self.name));
        let is_from_leader = status.cut_off.is_empty() && status.answered_by == status.leader;
        // A survivor can return a machine, but cannot empty one.
        let is_known =
            is_from_leader || (status.is_from_survivor() && self.return_requests().is_empty());
        if !is_known {
            MachinePhase::Unknown
        } else if self.return_requests().is_empty() {
            match self.awaited(|_| String::new()).is_empty() {
                true => MachinePhase::InService,
                false => MachinePhase::Returning,
            }
        } else if states().any(|state| state == AdminMode::Ready) {
            MachinePhase::PartlyInService
        } else if states().any(|state| state != AdminMode::Maintenance)
            || self.sessions() > 0
            || self.carried_sessions() > 0
            || status.carried_sessions_pending
            || self.application().is_some_and(|a| a.serves)
        {
            MachinePhase::Draining
        } else if status.holder == self.name {
            MachinePhase::OwnsVip
        } else if is_critical {
            MachinePhase::NeededForQuorum
        } else {
            MachinePhase::Empty
        }
    }

    /// Describes the phase in one sentence, without a full stop.
    pub fn describe(&self) -> String {
        self.describe_with(|server| server.status.clone())
    }

    /// Like [`Machine::describe`], with the caller's words for the state of a server.
    pub fn describe_with(&self, state: impl Fn(&ServerStatus) -> String) -> String {
        let name = &self.name;
        match self.phase() {
            MachinePhase::Unknown => {
                format!("{name} is in an unknown state, because the leader does not answer")
            }
            MachinePhase::InService => {
                let out: Vec<_> = self
                    .servers
                    .iter()
                    .filter(|s| self.stays_out(s))
                    .map(|s| s.path())
                    .collect();
                match out.is_empty() {
                    true => format!("{name} is in service"),
                    false => format!("{name} is in service, except for {}", out.join(", ")),
                }
            }
            MachinePhase::PartlyInService => format!("{name} is partly in service"),
            MachinePhase::Draining => {
                if let Some(application) = self.application().filter(|a| a.serves) {
                    return format!("{name} still serves the clients: {}", application.detail);
                }
                let is_partial = self.status.carried_sessions_pending
                    || self.servers.iter().any(|s| s.uncounted().is_some());
                let open = open_sessions(self.sessions(), is_partial);
                let carried = match self.carried_sessions() {
                    0 => String::new(),
                    sessions => format!("; sessions that still pass through it: {sessions}"),
                };
                format!("{name} is draining; open sessions: {open}{carried}")
            }
            MachinePhase::OwnsVip => format!("{name} is empty, but still owns the virtual IP"),
            MachinePhase::NeededForQuorum => {
                format!("{name} is empty, but do not stop it: the cluster needs it for quorum")
            }
            MachinePhase::Empty => format!("{name} is empty and can be patched"),
            MachinePhase::Returning => {
                format!("{name} is waiting for {}", self.awaited(state).join(", "))
            }
        }
    }

    /// The parts of a ready machine that do not work yet.
    fn awaited(&self, state: impl Fn(&ServerStatus) -> String) -> Vec<String> {
        let agent = self.node.filter(|node| !node.state().replicates());
        let agent = agent.map(|node| format!("its agent ({})", node.state));
        let servers = self
            .servers
            .iter()
            .filter(|s| !s.has_returned() && !self.stays_out(s));
        let application = self
            .application()
            .filter(|a| agent.is_none() && !a.is_settled());
        agent
            .into_iter()
            .chain(application.map(|a| format!("its application ({})", a.describe())))
            .chain(servers.map(|s| format!("{} ({})", s.path(), state(s))))
            .collect()
    }

    /// Whether the server, or one that it tracks, is not meant to come up when the machine returns.
    fn stays_out(&self, server: &ServerStatus) -> bool {
        let servers = &self.status.servers;
        let tracked_by = |tracker: &ServerStatus| match tracker.state().detail {
            ServerDetail::Via(path) => servers.iter().find(|s| s.path() == path),
            _ => None,
        };
        // The limit ends a cycle in a faulty reply.
        let mut tracked =
            std::iter::successors(tracked_by(server), |s| tracked_by(s)).take(servers.len());
        server.is_held_out()
            || tracked.any(|s| s.is_held_out() || (s.is_passive() && s.has_returned()))
    }

    /// The servers that the state of the node does not cover.
    fn by_address(&self) -> impl Iterator<Item = &ServerStatus> {
        self.servers
            .iter()
            .copied()
            .filter(|s| self.node.is_none_or(|node| node.name != s.node))
    }
}

fn ready(target: String) -> SetStateRequest {
    SetStateRequest {
        target,
        state: "ready".into(),
        ..SetStateRequest::default()
    }
}

impl StatusReply {
    /// Says that the responding node is cut off, if that is so. An only voter keeps its quorum when
    /// it loses the network. It would accept a change that no other node would learn.
    fn isolation(&self) -> Option<String> {
        let node = &self.answered_by;
        let mut others = self.nodes.iter().filter(|n| n.name != *node);
        let is_cut_off = self.nodes.len() > 1
            && others.all(|n| n.state() == NodeState::Unreachable)
            && self.holder.is_empty()
            && self.conditions.iter().any(|c| c.kind == "vip-down");
        is_cut_off.then(|| {
            format!("{node} is cut off: it reaches no other node and does not serve the virtual IP")
        })
    }

    /// Says why the responding node cannot return `machine` to service, if that is so.
    pub fn return_refusal(&self, machine: &str) -> Option<String> {
        // The last node's own maintenance may be the reason why the VIP is down.
        self.isolation().filter(|_| machine != self.answered_by)
    }

    /// Says why it is futile to wait on the responding node for a returning machine, if that is so.
    pub fn return_obstacle(&self) -> Option<String> {
        // A failover-only cluster has no VIP until the awaited application has started.
        self.isolation().filter(|_| !self.failover_only)
    }

    /// Whether the responding node is serving without quorum.
    pub fn is_from_survivor(&self) -> bool {
        !self.survivor.is_empty() && self.survivor == self.answered_by
    }

    /// The sequence number of the target's last state change, or `None` if the target does not exist.
    pub fn last_order(&self, target: &str) -> Option<u64> {
        let node = |name: &str| self.nodes.iter().find(|n| n.name == name);
        let last_of = |matches: &dyn Fn(&ServerStatus) -> bool| {
            self.servers
                .iter()
                .filter(|s| matches(s))
                .map(|s| s.order)
                .max()
        };
        match target.split_once('/') {
            None => node(target)
                .map(|node| node.order)
                .or_else(|| last_of(&|s| s.host == target && node(&s.node).is_none())),
            Some((left, right)) => last_of(&|s| s.backend == left && s.server == right)
                .or_else(|| last_of(&|s| s.node == left && s.backend == right)),
        }
    }
}

/// The target for all servers at the address of `server`.
fn address_target(server: &ServerStatus) -> String {
    server_host(server).map_or_else(|| server.path(), |host| host.to_string())
}

fn server_host(server: &ServerStatus) -> Option<IpAddr> {
    server.host.parse().ok()
}

fn host(address: &str) -> Option<IpAddr> {
    address.parse::<SocketAddr>().ok().map(|at| at.ip())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::Endurance;

    fn cluster() -> StatusReply {
        let node = |n: u8| NodeStatus {
            name: format!("node-{n}"),
            address: format!("10.0.0.{n}:7400"),
            state: "follower".into(),
            admin: "ready".into(),
            ..NodeStatus::default()
        };
        let server = |(backend, n, node): (&str, u8, &str)| ServerStatus {
            backend: backend.into(),
            server: format!("s{n}"),
            host: format!("10.0.0.{n}"),
            node: node.into(),
            status: "UP".into(),
            own_admin: "ready".into(),
            ..ServerStatus::default()
        };
        let servers = [
            ("a", 1, "node-1"),
            ("b", 1, ""),
            ("a", 2, "node-2"),
            ("a", 9, ""),
            ("b", 9, ""),
        ];
        StatusReply {
            nodes: vec![node(1), node(2)],
            servers: servers.map(server).into(),
            ..StatusReply::default()
        }
    }

    #[test]
    fn a_patch_covers_every_server_of_the_machine() {
        let status = cluster();
        let targets = |target| {
            let requests = Machine::find(&status, target)?.patch_requests(1);
            Some(Vec::from_iter(requests.into_iter().map(|r| r.target)).join(" "))
        };
        for target in ["node-1", "a/s1", "b/s1", "10.0.0.1"] {
            assert_eq!(
                targets(target).as_deref(),
                Some("10.0.0.1 node-1"),
                "{target}"
            );
        }
        let machine = Machine::find(&status, "b/s1").expect("a node");
        assert_eq!(machine.targets(), ["node-1", "10.0.0.1"]);
        assert_eq!(targets("a/s2").as_deref(), Some("node-2"));
        assert_eq!(targets("a/s9").as_deref(), Some("10.0.0.9"));
        for unknown in ["", "a", "10.0.0.8"] {
            assert_eq!(targets(unknown), None);
        }
    }

    #[test]
    fn a_separately_disabled_server_does_not_return_with_its_node() {
        let mut status = cluster();
        (status.nodes[0].admin, status.servers[1].own_admin) = ("maint".into(), "maint".into());
        for (was_patched, requests) in [(false, 1), (true, 2)] {
            status.servers[1].own_drain_ends = was_patched;
            let machine = Machine::find(&status, "node-1").expect("a node");
            assert_eq!(machine.return_requests().len(), requests);
        }
    }

    #[test]
    fn a_former_owner_drains_while_sessions_pass_through_it() {
        let mut status = cluster();
        status.nodes[1].admin = "maint".into();
        for (carried, is_pending, expected) in [
            (0, true, "draining; open sessions: ?"),
            (
                3,
                false,
                "draining; open sessions: 0; sessions that still pass through it: 3",
            ),
            (0, false, "empty and can be patched"),
        ] {
            status.nodes[1].carried_sessions = carried;
            status.carried_sessions_pending = is_pending;
            let machine = Machine::find(&status, "node-2").expect("a node");
            assert_eq!(machine.describe(), format!("node-2 is {expected}"));
        }
    }

    #[test]
    fn a_server_at_the_address_of_an_empty_node_keeps_the_machine_in_service() {
        let mut status = cluster();
        status.nodes[0].admin = "maint".into();
        let machine = Machine::find(&status, "node-1").expect("a node");
        assert_eq!(machine.phase(), MachinePhase::PartlyInService);
    }

    #[test]
    fn a_machine_is_empty_only_when_it_can_be_stopped() {
        let mut status = cluster();
        let mut after = |change: fn(&mut StatusReply)| {
            change(&mut status);
            Machine::find(&status, "node-2").expect("a node").phase()
        };
        assert_eq!(
            after(|s| s.holder = "node-2".into()),
            MachinePhase::InService
        );
        assert_eq!(
            after(|s| s.servers[2].status = "DOWN".into()),
            MachinePhase::Returning
        );
        assert_eq!(
            after(|s| s.servers[2].own_admin = "maint".into()),
            MachinePhase::InService
        );
        assert_eq!(
            after(|s| s.nodes[1].admin = "drain".into()),
            MachinePhase::Draining
        );
        assert_eq!(
            after(|s| s.nodes[1].admin = "maint".into()),
            MachinePhase::OwnsVip
        );
        assert_eq!(after(|s| s.holder.clear()), MachinePhase::Empty);
        let is_only_voter = |s: &mut StatusReply| {
            s.endures = Some(Endurance {
                critical: vec!["node-2".into()],
                ..Endurance::default()
            })
        };
        assert_eq!(after(is_only_voter), MachinePhase::NeededForQuorum);
        assert_eq!(after(|s| s.servers[2].sessions = 1), MachinePhase::Draining);
        assert_eq!(
            after(|s| s.cut_off = "no quorum".into()),
            MachinePhase::Unknown
        );
    }
}
