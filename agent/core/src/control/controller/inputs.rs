//! What the driver has told the controller about this node and its Raft log.

use super::{ControllerSettings, NodeReport, RaftRole, RaftStatus};
use crate::base::id::NodeId;
use crate::base::time::{Instant, Timestamp};
use crate::control::carry_over::check_cluster;
use crate::model::AdminState;
use crate::state::Facts;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A node that lags by at most this many entries is caught up.
const LAG_MAX: u64 = 64;

/// The latest value of each input. An election resets none of them.
#[derive(Debug)]
pub(super) struct Inputs {
    pub settings: ControllerSettings,
    /// The wall clock at the latest step.
    pub wall: Timestamp,
    pub raft: RaftStatus,
    pub facts: Arc<Facts>,
    /// When this node first saw each drain, by its timestamp.
    drains_seen: BTreeMap<Timestamp, Instant>,
    pub own: Arc<NodeReport>,
    pub local_connections: Option<u32>,
    /// Since when this node has been unable to write.
    pub disk_failed_at: Option<Instant>,
    /// Since when a lack of sockets has been its only obstacle.
    pub lacks_sockets_since: Option<Instant>,
}

impl Inputs {
    pub fn new(settings: ControllerSettings) -> Self {
        Inputs {
            settings,
            wall: Timestamp::default(),
            raft: RaftStatus::default(),
            facts: Arc::default(),
            drains_seen: BTreeMap::new(),
            own: Arc::default(),
            local_connections: None,
            disk_failed_at: None,
            lacks_sockets_since: None,
        }
    }

    pub fn set_facts(&mut self, now: Instant, facts: Arc<Facts>) {
        let before = std::mem::take(&mut self.drains_seen);
        let records = facts.node_admin.values().chain(facts.server_admin.values());
        for drain in records.filter(|record| record.state == AdminState::Drain) {
            let seen_at = before.get(&drain.since).unwrap_or(&now);
            self.drains_seen.insert(drain.since, *seen_at);
        }
        self.facts = facts;
    }

    /// How long the drain with this timestamp has lasted. Its deadline cuts jobs, so no wall clock
    /// counts. An agent that has restarted counts from its start, which can only delay the deadline.
    pub fn age_of_drain(&self, now: Instant, since: Timestamp) -> Duration {
        let seen_at = self.drains_seen.get(&since);
        seen_at.map_or(Duration::ZERO, |at| now.saturating_since(*at))
    }

    pub fn leads(&self) -> bool {
        self.raft.role == RaftRole::Leader
    }

    /// A voter in both halves of a joint membership appears twice.
    pub fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.raft
            .voters
            .iter()
            .flatten()
            .copied()
            .filter(|n| *n != self.settings.me)
    }

    /// With frontends, a node that is out of service still forwards to the other servers.
    pub fn application_admin(&self, node: NodeId) -> AdminState {
        match self.facts.config.is_failover_only() {
            true => self.facts.admin_of(node),
            false => AdminState::Ready,
        }
    }

    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let is_majority =
            |set: &BTreeSet<NodeId>| set.iter().filter(|n| counts(**n)).count() * 2 > set.len();
        self.raft.voters.iter().all(is_majority)
    }

    pub fn other_members(&self) -> impl Iterator<Item = NodeId> {
        self.facts
            .members
            .keys()
            .copied()
            .filter(|node| *node != self.settings.me)
    }

    pub fn is_only_voter(&self) -> bool {
        crate::control::revert_guard::is_sole_voter(&self.raft.voters, self.settings.me)
    }

    pub fn is_caught_up(&self, node: NodeId) -> bool {
        node == self.settings.me
            || self
                .raft
                .matched
                .get(&node)
                .is_some_and(|m| *m > 0 && m + LAG_MAX >= self.raft.last_log)
    }

    pub fn set_report(&mut self, now: Instant, report: Arc<NodeReport>) {
        self.disk_failed_at = report
            .cannot_write
            .then(|| self.disk_failed_at.unwrap_or(now));
        self.lacks_sockets_since = report
            .lacks_sockets
            .then(|| self.lacks_sockets_since.unwrap_or(now));
        self.own = report;
    }

    /// Whether this node can finish its connections through another owner.
    pub fn can_finish(&self) -> bool {
        self.own.can_carry_over && check_cluster(&self.facts).is_ok()
    }
}
