//! Local knowledge that affects routing but is not replicated.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::{Backend, Balance};
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// What one node knows in addition to the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overlay {
    pub findings: Findings,
    /// The servers whose latest check or connect has failed. The proxy's routes leave them out: a
    /// session finds that by its own connect, and every change would wake all queued sessions.
    pub failing: BTreeSet<ServerId>,
    /// The leader's check results, which may be newer than the replicated ones.
    pub health: BTreeMap<ServerId, bool>,
    /// The servers that `health` has as down only because they are warming up.
    pub warming: BTreeSet<ServerId>,
    /// The servers that have clients before their warm-up has ended.
    pub early: BTreeMap<ServerId, EarlyService>,
    /// Progress of each server in `slowstart`, from 1 to 99 percent.
    pub grown: BTreeMap<ServerId, u8>,
    /// Servers that have been down for their backend's `down_for`.
    pub lost: BTreeSet<ServerId>,
    /// For each group, the members in their `hold_down` period.
    pub held_back: BTreeMap<String, BTreeSet<String>>,
}

/// What the evidence says about the servers before their checks have a verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Omits the servers that are [`Liveness::Heard`].
    pub liveness: BTreeMap<ServerId, Liveness>,
    /// The ports that have had no listener for longer than a client's retries last.
    pub overdue_ports: BTreeMap<ServerId, BTreeSet<u16>>,
    /// The servers whose check fails on such a port.
    pub stopped: BTreeSet<ServerId>,
    /// The servers whose machine has been silent for long enough to end their sessions. This is no
    /// liveness, because a former owner adopts it without probing.
    pub dead: BTreeSet<ServerId>,
    /// The servers whose machine has announced its shutdown, and is not running again.
    pub restarting: BTreeSet<ServerId>,
    /// [`Overlay::failing`] while there are such servers. Only then does it affect the routes.
    pub failing_beside_restart: BTreeSet<ServerId>,
    pub hangs: BTreeMap<ServerId, Hang>,
    /// The clients that keep failing on a server's port, and should try another server.
    pub shunned_by: BTreeMap<ServerId, BTreeSet<(u16, IpAddr)>>,
}

/// A server accepts requests and answers none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hang {
    /// The server's marked ports.
    pub ports: BTreeSet<u16>,
    /// Clients that fail elsewhere too. Their trial would fail on a repaired server.
    pub failing_clients: Arc<BTreeSet<IpAddr>>,
    /// The server cannot stand in for another. That needs `avoid_hung`, and a server without a
    /// mark, because a hang of all servers must not block their repair.
    pub is_enforced: bool,
    /// Since when new connections avoid it. Only an enforced hang is avoided.
    pub avoided_since: Option<Instant>,
}

impl Findings {
    pub fn has_enforced_hang(&self, server: ServerId) -> bool {
        self.hangs.get(&server).is_some_and(|hang| hang.is_enforced)
    }

    pub fn liveness_of(&self, server: ServerId) -> Liveness {
        self.liveness.get(&server).copied().unwrap_or_default()
    }
}

/// The doubt about a server's machine, least first. The server stays up until its checks fail,
/// because a frozen machine is silent too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Liveness {
    /// Nothing is known against it.
    #[default]
    Heard,
    /// It may have restarted while its agent could not report. New clients prefer other servers.
    MayBeCold,
    /// Its node is unreachable, and it has not answered a quick probe yet.
    Suspect,
    /// Its quick probes fail. A sticky client without a session there leaves it.
    Silent,
    /// They have failed for the connect timeout. Every client that connects leaves it.
    Overdue,
}

/// Which clients a warming server accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyService {
    /// No other server is usable.
    AllClients,
    /// Another server has become usable.
    StickyClients,
}

impl Overlay {
    /// Whether the server is down only because it is warming up.
    pub(crate) fn warms(&self, facts: &Facts, id: ServerId) -> bool {
        let is_stored = facts.health.get(&id).is_some_and(|health| health.warms);
        self.warming.contains(&id) || (is_stored && !self.health.contains_key(&id))
    }

    /// The warming servers that would take clients if nothing else were usable.
    pub(crate) fn last_resorts<'a>(&'a self, facts: &'a Facts) -> impl Iterator<Item = ServerId> {
        let replicated = facts
            .health
            .iter()
            .filter(|(id, h)| h.warms && !self.health.contains_key(id));
        let warming = replicated.map(|(id, _)| id).chain(&self.warming).copied();
        warming.filter(|id| {
            !facts.in_maintenance(*id)
                && placement::of(facts, *id)
                    .is_some_and(|place| facts.routes_each_client(place.backend))
        })
    }
}

impl Facts {
    /// Whether the VIP owner can move this backend's clients one by one. Those of an active/passive
    /// backend or a direct frontend follow the replicated health.
    pub fn routes_each_client(&self, backend: &Backend) -> bool {
        backend.balance != Balance::ActivePassive
            && !self
                .frontends_of(&backend.name)
                .iter()
                .any(|f| f.is_direct())
    }
}
