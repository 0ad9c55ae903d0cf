//! Lookups in the replicated state: names, ids and administrative states.

use super::{AdminRecord, Facts, PlanStep};
use crate::base::id::{NodeId, ServerId};
use crate::model::{AdminState, Member, Role, StickyPolicy, VOTER_TIMEOUT};
use std::time::Duration;

impl Facts {
    pub fn server_id(&self, backend: &str, server: &str) -> Option<ServerId> {
        // The map is small and is queried when a view is built, so two temporary strings are
        // acceptable.
        self.server_ids
            .get(&(backend.to_owned(), server.to_owned()))
            .copied()
    }

    /// Backend and name of a server.
    pub fn server_name(&self, id: ServerId) -> Option<(&str, &str)> {
        self.server_ids
            .iter()
            .find(|(_, i)| **i == id)
            .map(|((b, s), _)| (b.as_str(), s.as_str()))
    }

    pub fn member_named(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|m| m.name == name)
    }

    /// Whether its checks find the server up. An unchecked server is up.
    pub fn is_up(&self, id: ServerId) -> bool {
        self.health.get(&id).is_none_or(|h| h.up)
    }

    /// How long a voter may be unreachable before it loses its vote. Zero disables demotion. That
    /// is the default with a witness, which is the alternative way to survive successive failures.
    pub fn voter_timeout(&self) -> Duration {
        self.config.voter_timeout.unwrap_or_else(|| {
            let witnesses = self.members.values().any(|m| m.role == Role::Witness);
            if witnesses {
                Duration::ZERO
            } else {
                VOTER_TIMEOUT
            }
        })
    }

    /// Whether `node` is a member and not a witness.
    pub fn is_server(&self, node: NodeId) -> bool {
        self.members
            .get(&node)
            .is_some_and(|m| m.role == Role::Server)
    }

    /// Whether `node` is a ready member and not a witness.
    pub fn may_lead(&self, node: NodeId) -> bool {
        self.is_server(node) && self.admin_of(node) == AdminState::Ready
    }

    pub fn admin_of(&self, node: NodeId) -> AdminState {
        self.node_admin
            .get(&node)
            .map_or(AdminState::Ready, |a| a.state)
    }

    /// Whether a node may be stopped without an alarm: it is in maintenance, or drained under the
    /// maintenance lock, as in a rolling restart.
    pub fn is_under_maintenance(&self, node: NodeId) -> bool {
        match self.admin_of(node) {
            AdminState::Ready => false,
            AdminState::Drain => self.maintenance.is_some(),
            AdminState::Maintenance => true,
        }
    }

    /// Whether a window drains as a patch does. Only the replay of old entries can find it false.
    pub(super) const fn empties_alike(&self) -> bool {
        self.active_version.0 >= 6
    }

    /// Whether a window changes only what it has taken out itself, and the stricter of two drains
    /// applies.
    pub(super) const fn keeps_reasons_apart(&self) -> bool {
        self.active_version.0 >= 7
    }

    /// Whether the node's drain is meant to empty its machine: in a patch, a maintenance window or a
    /// rolling restart. The VIP then leaves too.
    pub fn is_being_emptied(&self, node: NodeId) -> bool {
        let record = self.node_admin.get(&node);
        record.is_some_and(|record| self.is_emptying(record))
    }

    /// Whether the record is the drain of a patch, a maintenance window or a rolling restart.
    pub fn is_emptying(&self, drain: &super::AdminRecord) -> bool {
        if drain.state != AdminState::Drain {
            return false;
        }
        let is_window = self
            .planned
            .iter()
            .any(|p| p.step == PlanStep::Drains(drain.since));
        let is_rolling = self
            .maintenance
            .as_ref()
            .is_some_and(|lock| (lock.since..lock.expires).contains(&drain.since));
        drain.then == Some(AdminState::Maintenance)
            || (drain.sticky == StickyPolicy::Move && (is_window || is_rolling))
    }

    /// The stricter of the administrative states of a server and its node.
    pub fn effective_admin(&self, id: ServerId, node: Option<NodeId>) -> AdminRecord {
        let of_server = self.server_admin.get(&id);
        let of_node = node.and_then(|n| self.node_admin.get(&n));
        let has_ranks = self.keeps_reasons_apart();
        let strictness = |r: &AdminRecord| {
            let is_ranked = has_ranks && r.state == AdminState::Drain;
            let moves = r.sticky == StickyPolicy::Move;
            (r.state, is_ranked.then_some((r.ended.is_some(), moves)))
        };
        match (of_server, of_node) {
            (Some(s), Some(n)) if strictness(n) > strictness(s) => n.clone(),
            (Some(s), _) => s.clone(),
            (None, Some(n)) => n.clone(),
            (None, None) => AdminRecord::default(),
        }
    }

    /// The name of a node, or its id when it is not known.
    pub fn node_name(&self, id: NodeId) -> String {
        self.members
            .get(&id)
            .map_or_else(|| id.to_string(), |m| m.name.clone())
    }
}
