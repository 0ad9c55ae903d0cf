//! The condition of a node that loses packets.

use super::{Condition, ConditionKind, Situation, warning_unless};
use crate::model::Severity;

const KIND: ConditionKind = ConditionKind::PacketLoss;

impl Situation<'_> {
    /// An announced loss lasts until a measurement ends it. A new leader has none yet, and would
    /// otherwise report a repair whenever a user moves the VIP off the faulty node.
    pub(super) fn packet_loss(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        // The last member could never measure a repair.
        if self.facts.members.len() < 2 {
            return found;
        }
        let announced = self.facts.open_of(KIND);
        for (node, member) in self.facts.members.iter() {
            let name = member.name.as_str();
            let lasts = announced.contains_key(name) && !self.links.clears(*node, self.me);
            if lasts || self.links.blames(*node, self.me) {
                let text = format!(
                    "{name} loses packets or is overloaded: many heartbeats between it and the other nodes are late"
                );
                let severity = warning_unless(self.in_maintenance(*node));
                found.push(Condition::new(KIND, name, severity, text));
            }
        }
        if found.is_empty() {
            let lasting = announced.get("").filter(|_| !self.links.are_all_healthy());
            let text = self
                .loss_between_two()
                .or_else(|| lasting.map(|note| note.text.clone()));
            found.extend(text.map(|text| Condition::new(KIND, "", Severity::Warning, text)));
        }
        found
    }

    fn loss_between_two(&self) -> Option<String> {
        let peer = self.links.sole_lossy_peer()?;
        let mut names = [self.me, peer].map(|node| self.facts.node_name(node));
        names.sort();
        Some(format!(
            "{} loses packets or is overloaded: many heartbeats between them are late",
            names.join(" or ")
        ))
    }
}
