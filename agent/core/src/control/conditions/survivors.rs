//! The conditions of a cluster with `on_quorum_loss = "serve"`.

use super::{Condition, ConditionKind, Situation, VipOwner, warning_unless};
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::base::units::ago;
use crate::control::revert_guard::{Confirmation, SegmentProbe};
use crate::control::survivor::{ARP_SUPPRESSION_REMEDY, SegmentFault};
use crate::model::{OnQuorumLoss, Severity};
use crate::state::Facts;
use std::cmp::Reverse;

/// Says that `survivor` serves, and how old the configuration in `facts` is.
pub fn serving_without_quorum(facts: &Facts, survivor: NodeId, wall: Timestamp) -> String {
    let applied = facts.history.back().map_or(0, |version| version.at.0);
    format!(
        "{} is serving without quorum and refuses most changes (last known configuration: version {}, applied {})",
        facts.node_name(survivor),
        facts.config_version,
        ago(applied, wall.0)
    )
}

impl Situation<'_> {
    /// The conditions of the node `name`, which has no quorum. Only a survivor knows the state of
    /// the servers. `explanation` names the survivor, the missing nodes and the remedy.
    pub fn without_quorum(&self, name: &str, explanation: &str) -> Vec<Condition> {
        if self.survivor.is_none() && !self.facts.survivors_possible() {
            return vec![Condition::quorum_lost(name, explanation)];
        }
        let (severity, text) = match self.survivor {
            Some(_) => (Severity::Warning, explanation.to_owned()),
            None => (
                Severity::Critical,
                format!(
                    "{explanation}. {name} does not serve the virtual IP and hears no survivor: clients are served only if another node owns it"
                ),
            ),
        };
        let mut found = vec![Condition::new(
            ConditionKind::QuorumLost,
            name,
            severity,
            text,
        )];
        found.extend(self.of_survivor());
        found.sort_by_key(|c| Reverse(c.severity));
        found
    }

    /// What fails for the clients that this node serves as a survivor. No leader sees their
    /// connections, and one that keeps restarting announces nothing.
    pub fn of_survivor(&self) -> Vec<Condition> {
        let mut found = Vec::new();
        if self.survivor == Some(self.me) {
            found.extend(self.owner_without_sockets());
            found.extend(self.backends_and_ports());
            found.extend(self.servers());
        }
        found
    }

    /// An only voter keeps its quorum when it loses the network, while a survivor may take over.
    pub(super) fn cut_off_leader(&self) -> Option<Condition> {
        let (facts, own) = (self.facts, self.reports.get(&self.me)?);
        let is_cut_off = matches!(
            own.segment_fault,
            Some(SegmentFault::NoHost | SegmentFault::NoGateway)
        ) || matches!(
            self.confirmation,
            Confirmation::Unconfirmed(SegmentProbe::Silent | SegmentProbe::Failed)
        );
        let may_have_survivor = facts.survivors_possible()
            && !facts.config.virtual_ips.is_empty()
            && self.unreachable.iter().any(|node| facts.is_server(*node));
        if self.owns || !is_cut_off || !may_have_survivor {
            return None;
        }
        let text = format!(
            "{} does not serve the virtual IPs, and cannot tell whether another node does: {}",
            facts.node_name(self.me),
            self.own_cause()?
        );
        Some(Condition {
            owner: VipOwner::Inaudible,
            ..Condition::new(ConditionKind::VipDown, "", Severity::Critical, text)
        })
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

    fn arp_suppression(&self, node: NodeId) -> Option<String> {
        let name = self.facts.node_name(node);
        self.reports.get(&node)?.paths.has_arp_cache.then(|| {
            format!("{name} cannot take over without quorum, because a switch answers for the VIP from its cache (ARP suppression): {ARP_SUPPRESSION_REMEDY}")
        })
    }

    pub(super) fn lost_relay(&self) -> Option<Condition> {
        let (node, _) = self
            .heard()
            .find(|(_, report)| report.paths.has_lost_relay)?;
        Some(Condition::advisory(format!(
            "the gateway no longer relays the beacons of {}, so two nodes would own the VIP if a switch isolated their ports: let the gateway forward UDP port 7400 within the subnet",
            self.facts.node_name(node)
        )))
    }

    pub(super) fn segment_faults(&self) -> impl Iterator<Item = Condition> {
        self.heard().filter_map(|(node, _)| {
            let text = self
                .other_segment(node)
                .or_else(|| self.segment_fault(node))
                .or_else(|| self.arp_suppression(node))?;
            let name = self.facts.node_name(node);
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
