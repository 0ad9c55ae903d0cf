//! Separates what a node without quorum observes from what it only remembers.

use crate::NodeState;
use crate::control::StatusReply;

/// Ends the status of a server, frontend or group member that is only the last known one.
pub const STALE: &str = " (stale)";

impl StatusReply {
    /// Whether the states of the servers and frontends are only the last known ones.
    pub fn is_stale(&self) -> bool {
        !self.cut_off.is_empty() && (self.survivor.is_empty() || self.survivor != self.answered_by)
    }

    /// Whether `holder` is current.
    pub fn knows_owner(&self) -> bool {
        self.cut_off.is_empty() || !self.survivor.is_empty() || self.receives_leases
    }

    /// Returns the status as it should be displayed. Without quorum it names no leader, and no VIP
    /// owner but a survivor. Every remembered status ends with [`STALE`].
    #[must_use]
    pub fn observed(mut self) -> StatusReply {
        if self.cut_off.is_empty() {
            return self;
        }
        self.leader.clear();
        if !self.knows_owner() {
            self.holder.clear();
            self.holder_reason.clear();
            (self.holder_since_ms, self.lease_left_ms) = (0, 0);
            for vip in &mut self.virtual_ips {
                vip.holder.clear();
            }
        }
        for node in self
            .nodes
            .iter_mut()
            .filter(|n| n.state() == NodeState::Leader)
        {
            NodeState::LastKnownLeader
                .word()
                .clone_into(&mut node.state);
        }
        if !self.is_stale() {
            return self;
        }
        self.servers.iter_mut().for_each(|s| s.usability.clear());
        let servers = self.servers.iter_mut().map(|s| &mut s.status);
        let frontends = self.frontends.iter_mut().map(|f| &mut f.status);
        let members = self.groups.iter_mut().flat_map(|g| &mut g.members);
        for status in servers
            .chain(frontends)
            .chain(members.map(|m| &mut m.status))
        {
            status.push_str(STALE);
        }
        self
    }
}
