//! Computes the next table from the current one, the routes, the reports and the probes.

use super::probes::Probes;
use super::{DirectProbe, DirectReport, bounded_text};
use crate::base::id::{NodeId, ServerId};
use crate::control::vip_probe::sample_ports;
use crate::model::OnUp;
use crate::routing::balance::open_to_new_clients;
use crate::routing::view::{BackendView, ClientKind, Routes, ServerView, Target};
use crate::state::direct::{
    Destination, DirectHost, DirectServer, DirectTable, Link, Phase, Search,
};
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The ports of one virtual IP on which a node's server is probed. Each probe covers them all.
const PORTS_MAX: usize = 16;

/// The report of each node that the leader can reach.
pub(crate) type Reports<'f, 'r> = &'f dyn Fn(NodeId) -> Option<&'r DirectReport>;

/// A backend behind at least one direct frontend.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DirectBackend {
    view: Arc<BackendView>,
    /// Each virtual IP with its first direct TCP ports, in configuration order.
    targets: BTreeMap<IpAddr, Vec<u16>>,
}

impl DirectBackend {
    pub(super) fn all(routes: &Routes) -> Vec<DirectBackend> {
        let mut targets: BTreeMap<usize, BTreeMap<IpAddr, Vec<u16>>> = BTreeMap::new();
        for frontend in routes.frontends.iter().filter(|f| f.spec.is_direct()) {
            let Target::Backend(place) = frontend.to else {
                continue;
            };
            for vip in &frontend.addresses {
                let known = targets.entry(place).or_default().entry(*vip).or_default();
                known.extend(frontend.spec.listeners.iter().flat_map(sample_ports));
                known.truncate(PORTS_MAX);
            }
        }
        let backend = |(place, targets): (usize, _)| {
            let view = routes.backends.get(place)?.clone();
            Some(DirectBackend { view, targets })
        };
        targets.into_iter().filter_map(backend).collect()
    }

    /// One target for each virtual IP, which shows whether a machine accepts the address.
    fn first_ports(&self) -> Vec<(IpAddr, Option<u16>)> {
        let targets = self.targets.iter();
        targets
            .map(|(vip, ports)| (*vip, ports.first().copied()))
            .collect()
    }

    /// A target for each TCP port, which shows whether a firewall admits clients.
    fn all_ports(&self) -> Vec<(IpAddr, Option<u16>)> {
        let targets = self.targets.iter();
        targets
            .flat_map(|(vip, ports)| ports.iter().map(|p| (*vip, Some(*p))))
            .collect()
    }
}

/// What the VIP owner knows.
pub(super) struct Evidence<'a, 'r> {
    pub(super) facts: &'a Facts,
    pub(super) me: NodeId,
    pub(super) reports: Reports<'a, 'r>,
    /// Servers that have been joining or unreachable for too long.
    pub(super) overdue: &'a BTreeSet<ServerId>,
    /// The servers of working agents are probed too.
    pub(super) probe_vip: bool,
    pub(super) entries: &'a EntriesByBackend<'a>,
    pub(super) on_up: &'a BTreeMap<&'a str, OnUp>,
}

type EntriesByBackend<'a> = BTreeMap<&'a str, Vec<(ServerId, &'a DirectServer)>>;

pub(super) fn entries_by_backend(table: &DirectTable) -> EntriesByBackend<'_> {
    let mut all = EntriesByBackend::new();
    for (id, entry) in &table.servers {
        all.entry(&entry.backend).or_default().push((*id, entry));
    }
    all
}

impl Evidence<'_, '_> {
    /// The probes of the receive-only servers, and of the servers on other nodes.
    pub(super) fn probes(&self, backends: &[DirectBackend]) -> BTreeMap<ServerId, DirectProbe> {
        let (table, mut probes) = (&self.facts.direct, BTreeMap::new());
        for backend in backends {
            let probe = |address, links, targets| DirectProbe {
                address,
                links,
                targets,
            };
            let view = self.usable(backend, |id| table.servers.get(&id));
            for server in view.servers.iter().filter(|s| s.cut.is_none()) {
                if let (None, Some(address)) = (self.managing_node(server), server.address) {
                    probes.insert(server.id, probe(address, Vec::new(), backend.first_ports()));
                }
            }
            for (id, entry) in self.entries_of(backend) {
                if let (DirectHost::Node(node), Some(address)) = (entry.host, entry.address)
                    && !matches!(entry.phase, Phase::Joining | Phase::Stopped)
                    && let Some(links) = table.nodes.get(&node)
                    && node != self.me
                {
                    let targets = match self.working_report(entry) {
                        None => backend.first_ports(),
                        Some(_) if self.probe_vip && entry.phase == Phase::Active => {
                            backend.all_ports()
                        }
                        Some(_) => Vec::new(),
                    };
                    if !targets.is_empty() {
                        probes.insert(id, probe(address, links.clone(), targets));
                    }
                }
            }
        }
        probes
    }

    pub(super) fn next_table(&self, backends: &[DirectBackend], probes: &Probes) -> DirectTable {
        let mut next = DirectTable {
            number: self.next_number(),
            ..DirectTable::default()
        };
        if !backends.is_empty() {
            let members = self.facts.members.keys();
            next.nodes = members
                .filter_map(|n| Some((*n, self.links(*n)?)))
                .collect();
        }
        for backend in backends {
            let view = self.usable(backend, |id| self.facts.direct.servers.get(&id));
            let mut entries: Vec<DirectServer> = (view.servers.iter())
                .map(|server| self.entry(&backend.view.name, server, probes))
                .collect();
            self.activate(&backend.view, &mut entries, probes);
            let ids = view.servers.iter().map(|s| s.id);
            let by_id: BTreeMap<ServerId, &DirectServer> = ids.zip(&entries).collect();
            route(&self.in_rotation(backend, &by_id, probes), &mut entries);
            for (server, entry) in backend.view.servers.iter().zip(&mut entries) {
                let gets_clients = entry.pinned == Destination::Server(server.id);
                if gets_clients && !entry.problem.is_empty() && !server.is_suspect() {
                    entry.search = Search::Ask;
                }
                // A brief fault must not end the sticky sessions.
                let is_searched = entry.search != Search::Skip;
                let has_fault = entry.search == Search::Unreachable || !entry.problem.is_empty();
                if is_searched
                    && has_fault
                    && entry.sticky == Destination::Nowhere
                    && server.accepts(ClientKind::Bound)
                {
                    entry.sticky = Destination::Divert;
                }
            }
            let configured: BTreeSet<ServerId> = view.servers.iter().map(|s| s.id).collect();
            let joined = entries.iter().filter(|e| e.phase != Phase::Joining);
            let joined: BTreeSet<DirectHost> = joined.map(|e| e.host).collect();
            for (id, entry) in self.entries_of(backend) {
                // After a rename, the new entry stands for the same sockets.
                if !configured.contains(&id) && !joined.contains(&entry.host) {
                    let retired = self.retire(id, entry, probes);
                    next.servers.extend(retired.map(|entry| (id, entry)));
                }
            }
            let ids = backend.view.servers.iter().map(|s| s.id);
            next.servers.extend(ids.zip(entries));
        }
        next
    }

    /// The backend's view in which each server with a problem is down.
    fn usable<'e>(
        &self,
        backend: &DirectBackend,
        entry: impl Fn(ServerId) -> Option<&'e DirectServer>,
    ) -> BackendView {
        self.without(backend, |id| {
            entry(id).is_some_and(|e| !e.problem.is_empty())
        })
    }

    fn without(&self, backend: &DirectBackend, is_down: impl Fn(ServerId) -> bool) -> BackendView {
        let on_up = self.on_up.get(backend.view.name.as_str());
        backend
            .view
            .with_down(on_up.copied().unwrap_or_default(), is_down)
    }

    /// Like [`Self::usable`], but keeps a server whose node has working rules if that may help:
    /// - no other server is left, and the fault may spare some clients;
    /// - no node has ever passed the probe, so the firewalls may admit only the clients.
    fn in_rotation(
        &self,
        backend: &DirectBackend,
        entries: &BTreeMap<ServerId, &DirectServer>,
        probes: &Probes,
    ) -> BackendView {
        let failing = |id| entries.get(&id).filter(|e| !e.problem.is_empty());
        let report = |entry: &DirectServer| {
            self.working_report(entry)
                .filter(|_| entry.phase == Phase::Active)
        };
        let mut on_nodes = entries
            .iter()
            .filter(|(_, e)| matches!(e.host, DirectHost::Node(_)));
        let is_probe_proven = on_nodes.any(|(id, _)| probes.has_passed(*id) == Some(true));
        let view = self.without(backend, |id| {
            let is_certain = |r: &DirectReport| is_probe_proven || r.faults.contains_key(&id);
            failing(id).is_some_and(|entry| report(entry).is_none_or(is_certain))
        });
        match view.servers.iter().any(|s| s.accepts(ClientKind::New)) {
            true => view,
            false => self.without(backend, |id| {
                failing(id).is_some_and(|e| report(e).is_none())
            }),
        }
    }

    /// The report of the server's node, if it confirms that the node's rules are in effect.
    fn working_report(&self, entry: &DirectServer) -> Option<&DirectReport> {
        let DirectHost::Node(node) = entry.host else {
            return None;
        };
        (self.reports)(node).filter(|report| report.is_working())
    }

    fn next_number(&self) -> u64 {
        self.facts.direct.number.saturating_add(1)
    }

    fn entries_of<'e>(
        &'e self,
        backend: &'e DirectBackend,
    ) -> impl Iterator<Item = (ServerId, &'e DirectServer)> {
        let entries = self.entries.get(backend.view.name.as_str());
        entries.into_iter().flatten().copied()
    }

    fn links(&self, node: NodeId) -> Option<Vec<Link>> {
        match (self.reports)(node) {
            Some(report) if !report.unsupported.is_empty() => None,
            Some(report) if !report.links.is_empty() => Some(report.links.clone()),
            _ => self.facts.direct.nodes.get(&node).cloned(),
        }
    }

    /// The member whose agent configures the server's kernel. `None` for a receive-only server.
    fn managing_node(&self, server: &ServerView) -> Option<NodeId> {
        let node = placement::of(self.facts, server.id)?.node_id()?;
        let is_supported = match (self.reports)(node) {
            Some(report) => report.unsupported.is_empty(),
            None => {
                let entry = self.facts.direct.servers.get(&server.id);
                entry.is_none_or(|e| !matches!(e.host, DirectHost::ReceiveOnly(_)))
            }
        };
        is_supported.then_some(node)
    }

    /// The server's host, phase and problem. It has no clients yet.
    fn entry(&self, backend: &str, server: &ServerView, probes: &Probes) -> DirectServer {
        let known = self.facts.direct.servers.get(&server.id);
        let (node, verdict) = (self.managing_node(server), probes.verdict(server.id));
        let known = known.filter(|known| match known.host {
            DirectHost::Node(was) => node == Some(was),
            _ => node.is_none() && known.address == server.address,
        });
        let host = match (node, verdict) {
            (Some(node), _) => DirectHost::Node(node),
            (None, Some(Ok(mac))) => DirectHost::ReceiveOnly(*mac),
            (None, _) => known.map_or(DirectHost::Unknown, |known| known.host),
        };
        let (phase, since) = match (known.map(|k| (k.phase, k.since)), server.cut) {
            (Some(same @ (Phase::Stopped, _)), Some(_)) => same,
            (_, Some(_)) => (Phase::Stopped, self.next_number()),
            (Some(same @ (Phase::Joining | Phase::Active, _)), None) => same,
            (_, None) => (Phase::Joining, self.next_number()),
        };
        let mut entry = DirectServer {
            backend: backend.to_owned(),
            address: server.address,
            host,
            phase,
            since,
            share: 0,
            sticky: Destination::Nowhere,
            pinned: Destination::Nowhere,
            search: known.map_or(Search::Skip, |known| known.search),
            problem: known.map_or_else(String::new, |known| known.problem.clone()),
        };
        self.examine(server.id, &mut entry, server.is_suspect(), probes);
        entry
    }

    /// Updates the problem and the search. Both stay as they are until there is evidence.
    fn examine(&self, id: ServerId, entry: &mut DirectServer, is_suspect: bool, probes: &Probes) {
        let node = match entry.host {
            DirectHost::Node(node) => Some(node),
            _ => None,
        };
        let report = node.and_then(self.reports);
        // A probe that the owner could not send says nothing against a working agent, or against a
        // receive-only server that has passed.
        let is_working = report.is_some_and(DirectReport::is_working)
            || (node.is_none() && entry.phase == Phase::Active);
        let failure = probes.verdict(id).map(|verdict| {
            let failure = verdict.as_ref().err();
            failure.filter(|failure| !(is_working && failure.is_local))
        });
        let problem = match (node, report, entry.phase) {
            (_, _, Phase::Stopped) => Some(String::new()),
            (_, Some(report), _) if !report.problem.is_empty() => Some(report.problem.clone()),
            (Some(node), Some(report), Phase::Joining)
                if report.installed < entry.since && self.overdue.contains(&id) =>
            {
                let name = self.facts.node_name(node);
                Some(format!(
                    "{name} has not installed the forwarding table: check its disk and the agent's log"
                ))
            }
            (_, Some(_), Phase::Joining) => Some(String::new()),
            (_, Some(report), Phase::Active) if report.faults.contains_key(&id) => {
                report.faults.get(&id).cloned()
            }
            (_, Some(report), _) if report.is_working() && probes.has_passed(id).is_none() => {
                Some(String::new())
            }
            (Some(node), None, Phase::Joining) => {
                let name = self.facts.node_name(node);
                Some(format!("the agent on {name} does not respond: start it"))
            }
            _ => failure.map(|failure| failure.map(|f| f.text.clone()).unwrap_or_default()),
        };
        if let Some(problem) = problem {
            entry.problem = bounded_text(&problem);
        }
        // A server that fails only some clients keeps its connections. One that fails the probe and
        // has none may be on another segment, where the packets of a search would be lost.
        let is_cut_off = |report: &DirectReport| {
            failure.flatten().is_some() && report.connections.get(&id) == Some(&0)
        };
        let returns_packets = entry.problem.is_empty()
            || report.is_some_and(|report| report.is_working() && !is_cut_off(report));
        entry.search = match entry.phase {
            _ if node.is_none() => Search::Skip,
            Phase::Joining | Phase::Stopped => Search::Skip,
            _ if returns_packets && !is_suspect => Search::Ask,
            _ if entry.search == Search::Skip || self.overdue.contains(&id) => Search::Skip,
            _ => Search::Unreachable,
        };
    }

    /// Activates the joining servers that accept packets. Servers that began to join together wait
    /// for each other, or the first would get every new sticky session in the meantime.
    fn activate(&self, view: &BackendView, entries: &mut [DirectServer], probes: &Probes) {
        let (mut ready, mut incomplete) = (Vec::new(), BTreeSet::new());
        for (i, (server, entry)) in view.servers.iter().zip(&*entries).enumerate() {
            if entry.phase != Phase::Joining || !entry.problem.is_empty() {
                continue;
            }
            // An owner that has yet to install an older table would not search the server.
            let owner_follows = (self.reports)(self.me).is_some_and(|r| r.installed >= entry.since);
            let accepts = match entry.host {
                DirectHost::Node(node) => owner_follows && self.has_installed(node, entry.since),
                _ if entry.address.is_none() => continue,
                _ => probes.verdict(server.id).is_some_and(Result::is_ok),
            };
            if accepts {
                ready.push(i);
            } else {
                incomplete.insert(entry.since);
            }
        }
        for i in ready {
            let entry = &mut entries[i];
            if !incomplete.contains(&entry.since) {
                entry.phase = Phase::Active;
                if matches!(entry.host, DirectHost::Node(_)) {
                    entry.search = Search::Ask;
                }
            }
        }
    }

    fn has_installed(&self, node: NodeId, number: u64) -> bool {
        (self.reports)(node).is_some_and(|r| r.is_working() && r.installed >= number)
    }

    /// The next state of a server that is no longer configured. `None` deletes it.
    fn retire(&self, id: ServerId, known: &DirectServer, probes: &Probes) -> Option<DirectServer> {
        let DirectHost::Node(node) = known.host else {
            return None;
        };
        let mut entry = DirectServer {
            share: 0,
            sticky: Destination::Nowhere,
            pinned: Destination::Nowhere,
            ..known.clone()
        };
        self.examine(id, &mut entry, false, probes);
        let is_empty = || (self.reports)(node).is_some_and(|r| r.connections.get(&id) == Some(&0));
        let next_phase = match known.phase {
            _ if entry.search == Search::Skip || !self.facts.members.contains_key(&node) => {
                return None;
            }
            Phase::Closing if self.has_installed(node, known.since) && is_empty() => return None,
            Phase::Leaving if self.has_installed(self.me, known.since) => Phase::Closing,
            Phase::Active => Phase::Leaving,
            _ => return Some(entry),
        };
        (entry.phase, entry.since) = (next_phase, self.next_number());
        Some(entry)
    }
}

/// Sets the shares and destinations by the rules of [`crate::routing::balance::pick`].
fn route(view: &BackendView, entries: &mut [DirectServer]) {
    let servers = &view.servers;
    let is_active: Vec<bool> = entries.iter().map(|e| e.phase == Phase::Active).collect();
    let has_better = (servers.iter()).any(|s| s.accepts(ClientKind::New) && !s.is_suspect());
    for i in open_to_new_clients(view) {
        entries[i].share = if is_active[i] { servers[i].share } else { 0 };
    }
    let in_place_of = view.each_in_place(|j| servers[j].accepts(ClientKind::Bound));
    for (i, entry) in entries.iter_mut().enumerate() {
        let Some(to) = in_place_of(i) else {
            continue;
        };
        entry.pinned = match is_active[to] {
            true => Destination::Server(servers[to].id),
            false => Destination::Wait,
        };
        entry.sticky = match servers[to].is_suspect() && has_better {
            true => Destination::Divert,
            false => entry.pinned,
        };
    }
}
