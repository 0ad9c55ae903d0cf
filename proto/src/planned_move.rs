//! Reads what a planned move of the virtual IPs would do to the open connections.

use crate::control::StatusReply;

impl StatusReply {
    /// How many of the proxy's TCP connections a move would reset, and why. `None`: they continue.
    /// `node` is the next VIP owner, or the leader for a move to the best candidate.
    pub fn resets_on_move(&self, node: &str) -> Option<(u64, &str)> {
        let node = self.nodes.iter().find(|n| n.name == node)?;
        let why = match &node.planned_move {
            Some(effect) if effect.keeps_connections => return None,
            Some(effect) => effect.why_not.as_str(),
            None => "no leader with quorum answers",
        };
        Some((self.proxied_sessions().saturating_sub(self.flows), why))
    }
}
