//! The servers and nodes involved in transparent proxying (`source = "clientip"`).
//!
//! The VIP owner connects from the client's address, so the server replies to that address. The
//! server's machine routes the reply back to the node that opened the connection, which accepts it.

use crate::base::id::{NodeId, ServerId};
use crate::model::{PortRange, Protocol, Source};
use crate::state::Facts;
use crate::state::placement::{self, Placement};
use std::net::IpAddr;

/// The configuration that every machine needs. Empty if no server uses `clientip`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIpConfig {
    /// The servers, with the ports that clients are sent to.
    pub servers: Vec<(IpAddr, Vec<PortRange>)>,
    /// The nodes that can originate connections.
    pub nodes: Vec<IpAddr>,
    /// Addresses that are exempt.
    pub virtual_ips: Vec<IpAddr>,
}

/// A missing prerequisite on a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIpProblem {
    pub why: String,
    /// The problem affects all clients of the machine's servers, not just some.
    pub for_all: bool,
}

/// Derives the configuration from the replicated state.
pub fn of(facts: &Facts) -> ClientIpConfig {
    let servers: Vec<_> = shown(facts).filter_map(|p| reached_at(facts, p)).collect();
    if servers.is_empty() {
        return ClientIpConfig::default();
    }
    let owners = facts.members.values().filter(|m| facts.is_server(m.id));
    ClientIpConfig {
        servers,
        nodes: owners.map(|m| m.address).collect(),
        virtual_ips: facts.config.virtual_ips.iter().map(|v| v.address).collect(),
    }
}

/// The servers on `node` that use `clientip`.
pub fn on_node(facts: &Facts, node: NodeId) -> impl Iterator<Item = ServerId> {
    let here = shown(facts).filter(move |p| p.node_id() == Some(node));
    here.map(|p| p.id)
}

fn shown(facts: &Facts) -> impl Iterator<Item = Placement<'_>> {
    let backends = facts.config.backends.iter();
    // Direct mode preserves client addresses by itself.
    let is_only_direct = |name| {
        let mut frontends = facts.frontends_of(name).into_iter().peekable();
        frontends.peek().is_some() && frontends.all(|f| f.is_direct())
    };
    let backends =
        backends.filter(move |b| b.source == Source::ClientIp && !is_only_direct(b.name.as_str()));
    backends.flat_map(|b| placement::in_backend(facts, b))
}

fn reached_at(facts: &Facts, place: Placement<'_>) -> Option<(IpAddr, Vec<PortRange>)> {
    let mut ports = place.client_ports();
    let frontends = facts.frontends_of(&place.backend.name);
    let is_proxied = |ports: &PortRange| {
        place.server.port.is_some()
            || frontends
                .iter()
                .any(|f| !f.is_direct() && f.listeners.contains(ports))
    };
    ports.retain(|p| p.protocol == Protocol::Tcp && is_proxied(p));
    // A server without a frontend gets no clients.
    let address = place.node?.address;
    (!ports.is_empty()).then_some((address, ports))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Role, VirtualIp};
    use crate::state::command::Command;
    use crate::testing::{apply, backend, config, frontend, member, new_cluster, node, server};
    use std::sync::Arc;

    #[test]
    fn config_lists_only_server_nodes_and_reachable_servers() {
        let mut state = new_cluster();
        let witness = crate::model::Member {
            role: Role::Witness,
            ..member(3)
        };
        for who in [member(1), member(2), witness] {
            apply(&mut state, Command::AddMember(who));
        }
        let mut facts = (*state.facts).clone();
        let mut b = backend("b", vec![server(1), server(2), server(9)]);
        b.servers[1].port = Some(80);
        let mut config = config(vec![b]);
        config.frontends = vec![frontend("f", "b", 5012)];
        config.virtual_ips = vec![VirtualIp {
            name: "v".to_owned(),
            address: [10, 0, 0, 100].into(),
            prefix: 24,
            routing: Default::default(),
            floating: Default::default(),
        }];
        let names = config.backends[0].servers.iter().zip(1..);
        let ids = names.map(|(s, id)| (("b".to_owned(), s.name.clone()), ServerId(id)));
        facts.server_ids = Arc::new(ids.collect());
        facts.config = Arc::new(config);
        assert_eq!(of(&facts), ClientIpConfig::default(), "nobody asks for it");
        assert_eq!(on_node(&facts, node(1)).count(), 0);

        Arc::make_mut(&mut facts.config).backends[0].source = Source::ClientIp;
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let expected = ClientIpConfig {
            servers: vec![
                (ip(1), vec![PortRange::tcp(5012)]),
                (ip(2), vec![PortRange::tcp(80)]),
            ],
            nodes: vec![ip(1), ip(2)],
            virtual_ips: vec![ip(100)],
        };
        assert_eq!(of(&facts), expected, "node-9 has not joined");
        assert_eq!(on_node(&facts, node(2)).collect::<Vec<_>>(), [ServerId(2)]);
    }
}
