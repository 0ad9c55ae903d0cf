//! The numbers of direct connections, for the status and the statistics.
//!
//! The servers' nodes count them, so they survive a failover. They are gauges only, and are added
//! to the proxy's figures when a reply is built: no total, peak or rate includes them.

use crate::context::direct::ReportedCounts;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::control::conditions::direct_problem;
use ha_core::model::{Frontend, Protocol};
use ha_core::state::Facts;
use ha_core::state::direct::{DirectHost, DirectServer, Phase};
use ha_core::state::placement::Placement;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;

pub(super) const RECEIVE_ONLY: &str = "it is a receive-only server";

/// A number of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) known: u32,
    /// There may be more.
    pub(crate) is_partial: bool,
}

impl From<Option<u32>> for Count {
    fn from(count: Option<u32>) -> Count {
        Count {
            known: count.unwrap_or(0),
            is_partial: count.is_none(),
        }
    }
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Count>>(counts: I) -> Count {
        counts.fold(Count::default(), |a, b| Count {
            known: a.known.saturating_add(b.known),
            is_partial: a.is_partial || b.is_partial,
        })
    }
}

/// Whether the VIP owner sends the server packets, so that it can have working connections.
pub(super) const fn gets_packets(entry: &DirectServer) -> bool {
    !matches!(entry.phase, Phase::Joining | Phase::Stopped)
}

fn has_tcp(f: &Frontend) -> bool {
    f.listeners.iter().any(|l| l.protocol == Protocol::Tcp)
}

/// A backend behind at least one direct frontend.
#[derive(Default)]
struct DirectBackend {
    tcp_frontends: usize,
    is_also_proxied: bool,
    /// Includes removed servers that still have connections.
    count: Count,
}

/// The counts of one reply.
pub(crate) struct DirectCounts<'a> {
    facts: &'a Facts,
    reported: &'a ReportedCounts,
    /// Counts only the servers of this node.
    node: Option<NodeId>,
    /// The controller has seen every drain in `facts`.
    is_current: bool,
    backends: BTreeMap<&'a str, DirectBackend>,
}

impl<'a> DirectCounts<'a> {
    pub(crate) fn new(
        facts: &'a Facts,
        reported: &'a ReportedCounts,
        node: Option<NodeId>,
    ) -> Self {
        let mut counts = DirectCounts {
            facts,
            reported,
            node,
            is_current: facts.server_admin == reported.facts.server_admin
                && facts.node_admin == reported.facts.node_admin,
            backends: BTreeMap::new(),
        };
        for f in facts.config.frontends.iter().filter(|f| f.is_direct()) {
            let backend = counts
                .backends
                .entry(&f.backend)
                .or_insert_with(|| DirectBackend {
                    is_also_proxied: facts
                        .frontends_of(&f.backend)
                        .iter()
                        .any(|f| !f.is_direct()),
                    ..DirectBackend::default()
                });
            backend.tcp_frontends += usize::from(has_tcp(f));
        }
        let mut counted = BTreeSet::new();
        for (id, entry) in &facts.direct.servers {
            // During a rename, two entries stand for the same sockets.
            if let DirectHost::Node(node) = entry.host
                && !counted.insert((&entry.backend, node))
            {
                continue;
            }
            let count = counts.connections(*id).into();
            if let Some(backend) = counts.backends.get_mut(entry.backend.as_str()) {
                backend.count = [backend.count, count].into_iter().sum();
            }
        }
        counts
    }

    /// `None` is an unknown count.
    pub(crate) fn connections(&self, id: ServerId) -> Option<u32> {
        let is_elsewhere =
            |e: &DirectServer| self.node.is_some_and(|n| e.host != DirectHost::Node(n));
        let entry = self.facts.direct.servers.get(&id);
        let Some(entry) = entry.filter(|entry| !is_elsewhere(entry)) else {
            return Some(0);
        };
        let count = self.reported.current.get(&id).copied().flatten();
        count.or((!gets_packets(entry)).then_some(0))
    }

    /// `None` unless a direct frontend uses the server's backend.
    pub(crate) fn server(&self, place: &Placement<'_>) -> Option<pb::DirectStatus> {
        self.backends.get(place.backend.name.as_str())?;
        let entry = self.facts.direct.servers.get(&place.id);
        let connections = self.connections(place.id);
        let host = entry.map(|entry| entry.host);
        let is_settled = self
            .reported
            .settled
            .get(&place.id)
            .is_some_and(Option::is_some);
        Some(pb::DirectStatus {
            connections: connections.map(u64::from),
            uncounted: match (connections, host) {
                (Some(_), _) => String::new(),
                (None, Some(DirectHost::Node(node))) => {
                    format!(
                        "the agent on {} reports no count",
                        self.facts.node_name(node)
                    )
                }
                (None, _) => RECEIVE_ONLY.to_owned(),
            },
            settled: self.is_current && is_settled && connections.is_some(),
            receive_only: match host {
                Some(DirectHost::Node(_)) => false,
                Some(DirectHost::ReceiveOnly(_)) => true,
                Some(DirectHost::Unknown) => place.awaits().is_none(),
                None => place.server.node.is_none(),
            },
            phase: match entry.map(|entry| entry.phase) {
                Some(Phase::Active) => "active",
                Some(Phase::Stopped) => "stopped",
                // A server that was removed and added again is about to join.
                Some(Phase::Joining | Phase::Leaving | Phase::Closing) | None => "joining",
            }
            .to_owned(),
            problem: direct_problem(self.facts, place.id)
                .unwrap_or_default()
                .to_owned(),
        })
    }

    /// `None` unless a direct frontend uses the backend.
    pub(crate) fn backend(&self, name: &str) -> Option<Count> {
        self.backends.get(name).map(|backend| backend.count)
    }

    /// Whether all frontends of the backend are direct, and it has at least one.
    pub(crate) fn is_only_direct(&self, backend: &str) -> bool {
        let backend = self.backends.get(backend);
        backend.is_some_and(|backend| !backend.is_also_proxied)
    }

    /// `None` for a proxied frontend. The nodes count by server, so frontends that share a backend
    /// have no separate counts. UDP flows are not counted.
    pub(crate) fn frontend(&self, f: &Frontend) -> Option<Count> {
        let backend = self.backends.get(f.backend.as_str());
        let backend = backend.filter(|_| f.is_direct())?;
        let is_its_own = backend.tcp_frontends == 1 || backend.count == Count::default();
        Some(match has_tcp(f) && is_its_own {
            true => backend.count,
            false => None.into(),
        })
    }

    pub(crate) fn total(&self) -> Count {
        self.backends.values().map(|backend| backend.count).sum()
    }
}
