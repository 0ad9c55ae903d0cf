//! Local knowledge that affects routing but is not replicated.

use crate::base::id::ServerId;
use crate::model::{Backend, Balance};
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};

/// What one node knows in addition to the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overlay {
    /// Servers on unreachable nodes that did not answer a quick probe.
    pub suspects: BTreeSet<ServerId>,
    /// The suspects whose quick probe has failed.
    pub silent: BTreeSet<ServerId>,
    pub overdue: Overdue,
    /// The servers whose machine may have restarted without a report from its agent.
    pub may_be_cold: BTreeSet<ServerId>,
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

/// What has been failing for so long that clients no longer wait for it, whatever the checks say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overdue {
    /// The servers whose machine is silent, or which have a closed port and a failing check.
    pub servers: BTreeSet<ServerId>,
    /// The ports that have no listener.
    pub ports: BTreeMap<ServerId, BTreeSet<u16>>,
    /// The servers whose machine has been silent for long enough to end their sessions.
    pub dead: BTreeSet<ServerId>,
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
    /// The warming servers that would take clients if nothing else were usable.
    pub(crate) fn last_resorts<'a>(&'a self, facts: &'a Facts) -> impl Iterator<Item = ServerId> {
        let replicated = facts
            .health
            .iter()
            .filter(|(id, h)| h.warms && !self.health.contains_key(id));
        let warming = replicated.map(|(id, _)| id).chain(&self.warming).copied();
        warming.filter(|id| {
            facts.follows_restarts()
                && !facts.in_maintenance(*id)
                && placement::of(facts, *id)
                    .is_some_and(|place| facts.routes_each_client(place.backend))
        })
    }
}

impl Facts {
    /// Whether every member reports restarts, and uses warming servers as a last resort.
    pub const fn follows_restarts(&self) -> bool {
        self.active_version.0 >= 4
    }

    /// Whether the VIP owner can move this backend's clients one by one. Those of an active/passive
    /// backend or a direct frontend follow the replicated health.
    pub(crate) fn routes_each_client(&self, backend: &Backend) -> bool {
        backend.balance != Balance::ActivePassive
            && !self
                .frontends_of(&backend.name)
                .iter()
                .any(|f| f.is_direct())
    }
}
