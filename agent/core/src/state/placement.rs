//! Resolves where a server is: its node, its address and the targets of its probes.
//!
//! A server has its own address, a DNS name, or the address of its node, which may not have joined
//! yet.

use crate::base::id::{NodeId, ServerId};
use crate::model::check::{CheckKind, HealthReason, Probe, ProbeHeader, ProbeOrigin};
use crate::model::{Backend, Check, ClusterConfig, Member, PortRange, Protocol, SendProxy, Server};
use crate::state::Facts;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// A server with its backend and node.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    pub id: ServerId,
    pub backend: &'a Backend,
    pub server: &'a Server,
    pub config: &'a ClusterConfig,
    /// The member that it runs on. `None` if it is external or its node has not joined.
    pub node: Option<&'a Member>,
    /// The address of its DNS name.
    resolved: Option<IpAddr>,
    facts: &'a Facts,
}

impl<'a> Placement<'a> {
    fn of(facts: &'a Facts, backend: &'a Backend, server: &'a Server) -> Option<Self> {
        let id = facts.server_id(&backend.name, &server.name)?;
        Some(Placement::with_id(facts, id, backend, server))
    }

    fn with_id(facts: &'a Facts, id: ServerId, backend: &'a Backend, server: &'a Server) -> Self {
        Placement {
            id,
            backend,
            server,
            config: &facts.config,
            node: server.node.as_deref().and_then(|n| facts.member_named(n)),
            resolved: server
                .dns_name
                .as_ref()
                .and_then(|name| facts.dns.get(name)?.address),
            facts,
        }
    }

    /// Its own address, else that of its node or its DNS name. `None` while unknown.
    pub fn address(&self) -> Option<IpAddr> {
        let of_node = self.node.map(|n| n.address);
        self.server.address.or(of_node).or(self.resolved)
    }

    /// Whether it has a DNS name that has never resolved.
    pub fn is_unresolved(&self) -> bool {
        self.server.dns_name.is_some() && self.resolved.is_none()
    }

    /// `None` if it is external or its node has not joined.
    pub fn node_id(&self) -> Option<NodeId> {
        self.node.map(|n| n.id)
    }

    /// Its own check, else its backend's. A server that tracks another has none.
    pub fn check(&self) -> Option<&'a Check> {
        let own = self.server.check.as_ref().or(self.backend.check.as_ref());
        own.filter(|_| self.server.track.is_none())
    }

    /// The parts of its check that test its own machine, with their ports.
    pub fn checked_ports(&self) -> Vec<(&'a CheckKind, u16)> {
        let check = self.check().filter(|check| check.addr.is_none());
        let parts = check.map(|check| check.kind.leaves()).unwrap_or_default();
        let own = parts
            .into_iter()
            .filter(|part| part.has_a_port() && part.addr().is_none());
        own.filter_map(|part| Some((part, part.port().or(self.server.port)?)))
            .collect()
    }

    /// The port whose check failed with `reason`, if exactly one did.
    pub fn failed_port(&self, reason: &HealthReason) -> Option<u16> {
        let ports = self.failed_ports(reason);
        (ports.len() == 1).then(|| ports[0])
    }

    /// The ports whose checks failed with `reason`.
    pub fn failed_ports(&self, reason: &HealthReason) -> Vec<u16> {
        let is_combined = self.check().is_some_and(|c| !c.kind.parts().is_empty());
        let mut ports = self.checked_ports();
        ports.retain(|(part, _)| !is_combined || part.is_blamed_in(&reason.text));
        ports.into_iter().map(|(_, port)| port).collect()
    }

    /// The probe for its check from `side`. `None` if it has no check, the check cannot run there,
    /// or its address is unknown.
    pub fn probe(&self, side: ProbeOrigin) -> Option<Probe> {
        let check = self.check()?;
        let at = check.addr.or_else(|| self.address())?;
        let kind = check.kind.seen_from(side)?;
        let probe = kind.probe(at, self.server.port, check.timeout)?;
        let header = self.header().filter(|_| check.addr.is_none());
        Some(Probe {
            header,
            connect_within: check.connect_timeout,
            ..probe
        })
    }

    /// The ports that clients are forwarded to: its own, or those of its frontends.
    pub(crate) fn client_ports(&self) -> Vec<PortRange> {
        match self.server.port {
            Some(own) => vec![PortRange::tcp(own)],
            None => self.listeners().copied().collect(),
        }
    }

    /// The TCP ports whose listeners its agent watches.
    pub fn watched_ports(&self) -> BTreeSet<u16> {
        let Some(own) = self.server.port else {
            return self.standing_ports().collect();
        };
        let has_tcp = self.listeners().any(|l| l.protocol == Protocol::Tcp);
        BTreeSet::from_iter(has_tcp.then_some(own))
    }

    /// The standing ports of all frontends that use its backend.
    pub(crate) fn standing_ports(&self) -> impl Iterator<Item = u16> {
        let frontends = self.facts.frontends_of(&self.backend.name).into_iter();
        frontends.flat_map(|f| f.standing_ports())
    }

    /// The listeners of all frontends that use its backend.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = &'a PortRange> {
        let frontends = self.facts.frontends_of(&self.backend.name).into_iter();
        frontends.flat_map(|f| &f.listeners)
    }

    /// Whether a failed quick probe also counts as a failed check, because the check needs the same
    /// connection.
    pub fn is_checked(&self) -> bool {
        self.check()
            .is_some_and(|c| c.addr.is_none() && c.kind.connects().is_some())
    }

    /// The quick probe used while its node is unreachable: a connect to the check's port, else to
    /// its own port or a frontend's. `None` if there is no TCP port, as for a UDP-only service.
    pub fn quick_probe(&self, within: Duration) -> Option<Probe> {
        if self.is_checked()
            && let Some(kind) = self.check()?.kind.connects()
        {
            return kind.probe(self.address()?, self.server.port, within);
        }
        let mut listeners = self.listeners().peekable();
        let is_known = listeners.peek().is_some();
        let by_tcp = listeners.find(|l| l.protocol == Protocol::Tcp);
        let port = match (self.server.port, by_tcp) {
            (_, None) if is_known => return None,
            (Some(own), _) => own,
            (None, of_clients) => of_clients?.first,
        };
        Some(Probe::connect((self.address()?, port).into(), within))
    }

    /// The probe that fetches its certificate. `None` if the backend has no certificate check or
    /// there is no target.
    pub fn certificate(&self, within: Duration) -> Option<Probe> {
        let rule = self.backend.certificate?;
        let mut by_tcp = self.client_ports().into_iter();
        let by_tcp = by_tcp.find(|l| l.protocol == Protocol::Tcp);
        let port = rule.port.or(by_tcp.map(|l| l.first))?;
        let probe = Probe::connect((self.address()?, port).into(), within);
        Some(Probe {
            header: self.header(),
            ..probe
        })
    }

    /// The PROXY header that a probe of a client port must send.
    fn header(&self) -> Option<ProbeHeader> {
        let announces = self.backend.send_proxy != SendProxy::Off;
        announces.then(|| ProbeHeader {
            version: self.backend.send_proxy,
            ports: self.client_ports(),
        })
    }

    /// The name of its node, if that has not joined.
    pub fn awaits(&self) -> Option<&'a str> {
        self.server.node.as_deref().filter(|_| self.node.is_none())
    }

    /// Its name as `backend/server`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.backend.name, self.server.name)
    }
}

/// All configured servers, in configuration order.
pub fn all(facts: &Facts) -> impl Iterator<Item = Placement<'_>> {
    facts
        .config
        .backends
        .iter()
        .flat_map(move |b| in_backend(facts, b))
}

/// The servers of one backend, in configuration order.
pub fn in_backend<'a>(
    facts: &'a Facts,
    backend: &'a Backend,
) -> impl Iterator<Item = Placement<'a>> {
    backend
        .servers
        .iter()
        .filter_map(move |s| Placement::of(facts, backend, s))
}

pub fn of(facts: &Facts, id: ServerId) -> Option<Placement<'_>> {
    let (backend, server) = facts.position(id)?;
    let backend = &facts.config.backends[backend];
    Some(Placement::with_id(
        facts,
        id,
        backend,
        &backend.servers[server],
    ))
}

/// The servers that run on a node.
pub fn on_node(facts: &Facts, node: NodeId) -> impl Iterator<Item = Placement<'_>> {
    on_nodes(facts, [node])
}

/// The servers on any of `nodes`, in configuration order.
pub fn on_nodes(
    facts: &Facts,
    nodes: impl IntoIterator<Item = NodeId>,
) -> impl Iterator<Item = Placement<'_>> {
    // Callers pass few nodes, so a linear search is faster than building a set.
    let names: Vec<&str> = nodes
        .into_iter()
        .filter_map(|n| facts.members.get(&n))
        .map(|m| m.name.as_str())
        .collect();
    // A healthy cluster asks for no node in every step, which must not visit each server.
    let backends = if names.is_empty() {
        &[][..]
    } else {
        &facts.config.backends
    };
    backends
        .iter()
        .flat_map(|b| b.servers.iter().map(move |s| (b, s)))
        .filter(move |(_, s)| s.node.as_ref().is_some_and(|n| names.contains(&n.as_str())))
        .filter_map(|(b, s)| Placement::of(facts, b, s))
}

/// The server with the name `backend/server`.
pub fn named<'a>(facts: &'a Facts, name: &str) -> Option<Placement<'a>> {
    let (backend, server) = name.split_once('/')?;
    of(facts, facts.server_id(backend, server)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::PortRange;
    use crate::model::check::{CheckClose, CheckKind};
    use crate::state::ClusterState;
    use crate::state::command::Command;
    use crate::testing::{apply, backend, check, config, configure, member, node, server};
    use std::net::SocketAddr;

    /// Two of three servers run on nodes; one of those nodes has not joined.
    fn facts(check_port: Option<u16>) -> std::sync::Arc<Facts> {
        let kind = CheckKind::Tcp {
            port: check_port,
            close: CheckClose::Fin,
        };
        let mut b = backend("b", vec![server(1), server(2), server(3)]);
        (b.servers[0].port, b.servers[2].port) = (Some(80), Some(81));
        (b.servers[2].node, b.servers[2].address) = (None, Some([10, 9, 9, 9].into()));
        b.check = Some(check(kind));
        let mut state = ClusterState::default();
        apply(&mut state, Command::AddMember(member(1)));
        apply(&mut state, configure(config(vec![b])))
    }
    fn probed(facts: &Facts) -> Vec<Option<SocketAddr>> {
        all(facts)
            .map(|p| p.probe(ProbeOrigin::Owner).map(|p| p.to()))
            .collect()
    }

    #[test]
    fn a_server_is_at_its_own_address_or_that_of_its_node() {
        let facts = facts(None);
        let addresses: Vec<_> = all(&facts).map(|p| p.address()).collect();
        assert_eq!(
            addresses,
            [Some([10, 0, 0, 1].into()), None, Some([10, 9, 9, 9].into())]
        );
        let awaited: Vec<_> = all(&facts).map(|p| p.awaits()).collect();
        assert_eq!(awaited, [None, Some("node-2"), None]);
    }

    #[test]
    fn a_check_uses_its_own_port_or_the_servers() {
        let to = |ip: [u8; 4], port: u16| Some(SocketAddr::from((ip, port)));
        assert_eq!(
            probed(&facts(None)),
            [to([10, 0, 0, 1], 80), None, to([10, 9, 9, 9], 81)]
        );
        assert_eq!(
            probed(&facts(Some(5))),
            [to([10, 0, 0, 1], 5), None, to([10, 9, 9, 9], 5)]
        );
    }

    #[test]
    fn quick_probe_of_an_unchecked_server_uses_a_client_port() {
        let within = Duration::from_millis(150);
        let targets = |facts: &Facts| -> Vec<Option<SocketAddr>> {
            let looks = all(facts).map(|p| p.quick_probe(within));
            looks.map(|look| look.map(|p| p.to())).collect()
        };
        let own = [Some(SocketAddr::from(([10, 0, 0, 1], 80))), None];
        assert_eq!(targets(&facts(Some(5)))[0].map(|at| at.port()), Some(5));
        for kind in [None, Some(CheckKind::Always { up: true })] {
            let mut unchecked = (*facts(None)).clone();
            let config = std::sync::Arc::make_mut(&mut unchecked.config);
            config.backends[0].check = kind.map(check);
            assert_eq!(targets(&unchecked)[..2], own);
            let config = std::sync::Arc::make_mut(&mut unchecked.config);
            config.backends[0].servers[0].port = None;
            assert_eq!(targets(&unchecked)[0], None, "no frontend leads to it");
            let config = std::sync::Arc::make_mut(&mut unchecked.config);
            config
                .frontends
                .push(crate::testing::frontend("f", "b", 5012));
            let at = targets(&unchecked)[0].map(|at| at.port());
            assert_eq!(at, Some(5012));
            for own in [None, Some(137)] {
                let config = std::sync::Arc::make_mut(&mut unchecked.config);
                config.frontends[0].listeners = vec![PortRange::one(Protocol::Udp, 137)];
                config.backends[0].servers[0].port = own;
                assert_eq!(targets(&unchecked)[0], None, "nobody listens there by TCP");
                let config = std::sync::Arc::make_mut(&mut unchecked.config);
                config.frontends[0].listeners.push(PortRange::tcp(139));
                let at = targets(&unchecked)[0].map(|at| at.port());
                assert_eq!(at, own.or(Some(139)), "of both, what can be connected to");
            }
        }
    }

    /// As in HAProxy, no header is sent if the check uses another address or port than clients do.
    #[test]
    fn probe_sends_a_proxy_header_only_to_client_ports() {
        let text = |own: Option<u16>, asked: Option<u16>, addr: Option<IpAddr>, send_proxy| {
            let mut facts = (*facts(None)).clone();
            let config = std::sync::Arc::make_mut(&mut facts.config);
            config.frontends = vec![crate::testing::frontend("f", "b", 5012)];
            let backend = &mut config.backends[0];
            backend.servers[0].port = own;
            let kind = CheckKind::Tcp {
                port: asked,
                close: CheckClose::Rst,
            };
            backend.send_proxy = send_proxy;
            backend.check = Some(Check {
                addr,
                ..check(kind)
            });
            let place = on_node(&facts, node(1)).next().unwrap();
            let source = SocketAddr::from(([10, 0, 0, 2], 40_000));
            place.probe(ProbeOrigin::Owner).unwrap().greeting(source)
        };
        let v1 = SendProxy::V1;
        let line = |port| format!("PROXY TCP4 10.0.0.2 10.0.0.1 40000 {port}\r\n").into_bytes();
        assert_eq!(text(Some(80), None, None, v1), line(80));
        assert_eq!(text(Some(80), Some(80), None, v1), line(80));
        assert_eq!(text(None, Some(5012), None, v1), line(5012));
        let v2 = text(Some(80), None, None, SendProxy::V2);
        assert!(v2.starts_with(b"\r\n\r\n\0\r\nQUIT\n\x20") && v2.len() == 16);
        let elsewhere = Some([10, 0, 0, 9].into());
        for (own, asked, addr, version) in [
            (Some(80), Some(8404), None, v1),
            (None, Some(8404), None, v1),
            (Some(80), None, elsewhere, v1),
            (Some(80), None, None, SendProxy::Off),
        ] {
            let text = text(own, asked, addr, version);
            assert!(text.is_empty(), "{own:?} {asked:?} {addr:?}");
        }
    }

    #[test]
    fn node_and_leader_use_the_same_probe() {
        let facts = facts(None);
        let beside: Vec<_> = on_node(&facts, node(1)).collect();
        let [place] = beside.as_slice() else {
            panic!("{beside:?}")
        };
        let probe = place.probe(ProbeOrigin::Node).unwrap();
        assert_eq!(
            of(&facts, place.id).unwrap().probe(ProbeOrigin::Owner),
            Some(probe.clone())
        );
        assert_eq!(
            (probe.kind, probe.within),
            (
                CheckKind::Tcp {
                    port: None,
                    close: CheckClose::Fin
                },
                Duration::from_secs(5)
            )
        );
        assert_eq!(on_node(&facts, node(2)).count(), 0, "it has not joined");
    }
}
