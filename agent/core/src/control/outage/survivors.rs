//! The conditions of a cluster with `on_quorum_loss = "serve"`.

use super::{Condition, ConditionKind, Observation, warning_unless};
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::base::units::ago;
use crate::model::{OnQuorumLoss, Severity};
use crate::state::Facts;

/// Says that `survivor` serves, and how old the configuration in `facts` is.
pub fn serving_without_quorum(facts: &Facts, survivor: NodeId, wall: Timestamp) -> String {
    let applied = facts.history.back().map_or(0, |version| version.at.0);
    format!(
        "{} is serving without quorum and refuses changes (last known configuration: version {}, applied {})",
        facts.node_name(survivor),
        facts.config_version,
        ago(applied, wall.0)
    )
}

impl Observation<'_> {
    /// The conditions of the node `name`, which has no quorum. Only a survivor knows the state of
    /// the servers. `explanation` names the survivor, the missing nodes and the remedy.
    pub fn without_quorum(&self, name: &str, explanation: &str) -> Vec<Condition> {
        if self.survivor.is_none() && !self.facts.survivors_possible() {
            return vec![Condition::quorum_lost(name, explanation)];
        }
        let mut found = Vec::new();
        if self.survivor == Some(self.me) {
            found.extend(self.routes.backends.iter().filter_map(|b| self.backend(b)));
            found.extend(self.servers());
        }
        // The loss of quorum is the only alert that this node can send, so it names any outage.
        let outage = match self.survivor {
            Some(_) => found
                .iter()
                .find(|c| c.severity == Severity::Critical)
                .map(|c| format!("Outage of {}", c.text)),
            None => Some(format!(
                "{name} does not serve the virtual IP and hears no survivor: clients are served only if another node owns it"
            )),
        };
        let (severity, text) = match outage {
            Some(outage) => (Severity::Critical, format!("{explanation}. {outage}")),
            None => (Severity::Warning, explanation.to_owned()),
        };
        found.insert(
            0,
            Condition::new(ConditionKind::QuorumLost, name, severity, text),
        );
        found
    }

    /// The VIP is not down while a survivor waits for the leader to take over.
    pub(super) fn survivor_beside_leader(&self) -> Option<Condition> {
        let survivor = self.survivor.filter(|_| !self.owns)?;
        let name = self.facts.node_name(survivor);
        let text = format!(
            "{name} is serving without quorum until it becomes the leader or yields to it: run `ha-cli explain vip` if this lasts"
        );
        Some(Condition::new(
            ConditionKind::QuorumLost,
            &name,
            Severity::Warning,
            text,
        ))
    }

    pub(super) fn segment_fault(&self, node: NodeId) -> Option<String> {
        let fault = self.reports.get(&node)?.segment_fault?;
        Some(format!("{}: {fault}", self.facts.node_name(node)))
    }

    pub(super) fn segment_faults(&self) -> impl Iterator<Item = Condition> {
        self.heard().filter_map(|(node, _)| {
            let (text, name) = (self.segment_fault(node)?, self.facts.node_name(node));
            let severity = warning_unless(self.in_maintenance(node));
            Some(Condition::new(
                ConditionKind::SegmentFault,
                &name,
                severity,
                text,
            ))
        })
    }

    pub(super) fn stop_pending(&self) -> Option<Condition> {
        let facts = self.facts;
        if !facts.survivors_possible() || facts.config.on_quorum_loss == OnQuorumLoss::Serve {
            return None;
        }
        let mut names: Vec<String> = self
            .awaited_to_stop
            .iter()
            .map(|node| facts.node_name(*node))
            .collect();
        names.sort_unstable();
        let rest = match names.as_slice() {
            [] => "the members are storing the change".to_owned(),
            names => format!(
                "it waits for {}, which may still serve without quorum; start or reconnect each, or run `ha-cli member remove NAME` for one that is permanently lost",
                names.join(", ")
            ),
        };
        let text = format!("`on_quorum_loss = \"stop\"` is not in effect yet: {rest}");
        let severity = warning_unless(names.is_empty());
        Some(Condition::new(
            ConditionKind::StopPending,
            "",
            severity,
            text,
        ))
    }
}
