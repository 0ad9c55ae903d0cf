//! Groups of backends: a client is assigned a member first, and then a server within it.

use super::{ClusterConfig, Frontend};
use crate::base::network::Network;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A named set of backends that a frontend uses like a single backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Group {
    /// Unique among groups and backends.
    pub name: String,
    /// Applies to clients without a sticky session.
    pub balance: GroupBalance,
    /// How long a recovered member must stay usable before it gets new clients.
    pub hold_down: Duration,
    /// At least one, in order of priority.
    pub members: Vec<GroupMember>,
}

impl Default for Group {
    fn default() -> Self {
        Group {
            name: String::new(),
            balance: GroupBalance::default(),
            // Longer than a server flaps, shorter than a sticky session lasts.
            hold_down: Duration::from_secs(60),
            members: Vec::new(),
        }
    }
}

impl Group {
    pub fn has(&self, backend: &str) -> bool {
        self.members.iter().any(|m| m.backend == backend)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupMember {
    pub backend: String,
    /// For `geo`: the networks that it serves. Empty: all clients that match no other member.
    pub clients: Vec<Network>,
    /// For `roundrobin`: its share of new clients, 1 to 256.
    pub weight: u16,
}

impl Default for GroupMember {
    fn default() -> Self {
        GroupMember {
            backend: String::new(),
            clients: Vec::new(),
            weight: 1,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum GroupBalance {
    #[default]
    RoundRobin,
    /// The first usable member.
    Priority,
    /// The member with the longest prefix that matches the client or, if it is unusable, the first
    /// usable member.
    Geo,
}

impl GroupBalance {
    pub const ALL: [GroupBalance; 3] = [
        GroupBalance::RoundRobin,
        GroupBalance::Priority,
        GroupBalance::Geo,
    ];

    pub const fn word(self) -> &'static str {
        match self {
            GroupBalance::RoundRobin => "roundrobin",
            GroupBalance::Priority => "priority",
            GroupBalance::Geo => "geo",
        }
    }
}

impl ClusterConfig {
    /// Returns the names of the backends that a frontend uses, directly or through a group.
    pub fn backends_behind<'a>(&'a self, frontend: &'a Frontend) -> Vec<&'a str> {
        match self.groups.iter().find(|g| g.name == frontend.backend) {
            Some(group) => group.members.iter().map(|m| m.backend.as_str()).collect(),
            None => vec![&frontend.backend],
        }
    }
}

/// Answers [`ClusterConfig::frontends_of`] without a search, for callers that visit every backend.
#[derive(Debug)]
pub struct FrontendIndex(BTreeMap<String, BTreeSet<usize>>);

impl FrontendIndex {
    pub fn new(config: &ClusterConfig) -> FrontendIndex {
        let groups = BTreeMap::from_iter(config.groups.iter().map(|g| (&g.name, &g.members)));
        let mut positions: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
        for (at, frontend) in config.frontends.iter().enumerate() {
            let members = groups.get(&frontend.backend).copied().into_iter().flatten();
            for name in members.map(|m| &m.backend).chain([&frontend.backend]) {
                positions.entry(name.clone()).or_default().insert(at);
            }
        }
        FrontendIndex(positions)
    }

    /// The frontends that use `backend`, in order. The index must have been built from `config`.
    pub fn of<'a>(&self, config: &'a ClusterConfig, backend: &str) -> Vec<&'a Frontend> {
        let positions = self.0.get(backend).into_iter().flatten();
        positions.map(|at| &config.frontends[*at]).collect()
    }
}
