//! Says what the failure of a check or a port means for a server's clients.

use crate::control::availability::port_of_subject;
use crate::model::Source;
use crate::model::check::{CheckKind, ProbeOrigin};
use crate::state::Facts;
use crate::state::events::condition::ConditionKind;
use crate::state::placement::{self, Placement};

/// What has failed on a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// This node's check, unless it failed to connect to a known port.
    Check,
    /// The check that the server's own agent runs.
    NodeCheck,
    Port(u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// The clients of this port fail.
    Port,
    /// The server fails its check, or will.
    Server,
}

impl Part {
    pub(super) fn effect(self, facts: &Facts, place: &Placement<'_>) -> Effect {
        // An override says that the check is wrong.
        let check = place
            .check()
            .filter(|_| facts.forced_health(place.id).is_none());
        let fails_check = check.is_some_and(|check| {
            let runs_here = check.seen_by.counts(ProbeOrigin::Owner);
            match self {
                Part::Check => runs_here && check.kind.seen_from(ProbeOrigin::Owner).is_some(),
                // The agent reports a recovery only at its next check, so it counts only if it sees
                // more than this node.
                Part::NodeCheck => {
                    let has_local_part = check.kind.leaves().iter().any(|k| k.needs_local_agent());
                    check.seen_by.counts(ProbeOrigin::Node) && (has_local_part || !runs_here)
                }
                Part::Port(port) => runs_here && required_ports(place).contains(&port),
            }
        });
        if fails_check {
            return Effect::Server;
        }
        if client_ports(place).any(|port| port == self) {
            Effect::Port
        } else {
            Effect::None
        }
    }
}

/// Whether the clients' connections take the path of this node's probes. Otherwise a firewall may
/// block a probe for good.
pub(super) fn is_probe_representative(facts: &Facts, place: &Placement<'_>) -> bool {
    let frontends = facts.frontends_of(&place.backend.name);
    place.backend.source != Source::ClientIp && !frontends.iter().any(|f| f.is_direct())
}

/// The server's TCP ports to which clients are forwarded, unless they open on demand.
pub(super) fn client_ports(place: &Placement<'_>) -> impl Iterator<Item = Part> {
    let ports = place.standing_ports();
    ports.map(|port| Part::Port(place.server.port.unwrap_or(port)))
}

/// The server's TCP ports without which its check cannot pass.
pub(super) fn required_ports(place: &Placement<'_>) -> Vec<u16> {
    let check = place.check().filter(|check| check.addr.is_none());
    let mut kinds = Vec::from_iter(check.map(|check| &check.kind));
    let mut ports = Vec::new();
    while let Some(kind) = kinds.pop() {
        if let CheckKind::All(parts) = kind {
            kinds.extend(parts);
        } else if let Some(connect) = kind.connects() {
            ports.extend(connect.port().or(place.server.port));
        }
    }
    ports
}

/// The servers' ports behind each `port-down` that the event log has begun and not ended.
pub(super) fn announced_ports(facts: &Facts) -> Vec<(Placement<'_>, u16)> {
    let open = facts.open_of(ConditionKind::PortDown).into_keys();
    let mut found = Vec::new();
    for (frontend, port) in open.filter_map(port_of_subject) {
        for backend in &facts.config.backends {
            let frontends = facts.frontends_of(&backend.name);
            if frontends.iter().any(|f| f.name == frontend) {
                let servers = placement::in_backend(facts, backend);
                found.extend(servers.map(|place| (place, place.server.port.unwrap_or(port))));
            }
        }
    }
    found
}
