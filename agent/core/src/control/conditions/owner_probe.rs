//! The nodes whose owner probe the outer balancer does not poll.

use super::{Condition, ConditionKind, Situation, warning_unless};
use crate::control::owner_probe::{PollTarget, Polling};
use crate::model::OwnerProbe;

impl Situation<'_> {
    pub(super) fn unpolled_nodes(&self) -> Vec<Condition> {
        let Some(probe) = &self.facts.config.owner_probe else {
            return Vec::new();
        };
        let all = Vec::from_iter(self.heard().map(|(_, report)| report.owner_probe));
        let polls_vip = all.contains(&Polling::Seen(PollTarget::VirtualIp));
        let polls_nodes = all.contains(&Polling::Seen(PollTarget::Node));
        let owner_misses_polls = all
            .iter()
            .any(|p| matches!(p, Polling::Missing { as_owner: true, .. }));
        let mut found = Vec::new();
        for (node, report) in self.heard() {
            let name = self.facts.node_name(node);
            let is_missing = match report.owner_probe {
                Polling::Off | Polling::Seen(_) => false,
                // A standby cannot notice a balancer that polls the VIP, as Google's does. Its warning
                // ends too, because it would otherwise outlast the repair.
                Polling::Missing { .. } | Polling::Awaited if polls_vip => false,
                Polling::Missing { .. } if polls_nodes || owner_misses_polls => true,
                // A restart or a move leaves no evidence for a while.
                Polling::Missing { .. } | Polling::Awaited => self.is_announced_as_unpolled(&name),
            };
            if is_missing {
                let severity = warning_unless(self.in_maintenance(node));
                let text = describe(&name, probe, report.owner_probe);
                found.push(Condition::new(
                    ConditionKind::ProbeMissing,
                    &name,
                    severity,
                    text,
                ));
            }
        }
        found
    }

    fn is_announced_as_unpolled(&self, node: &str) -> bool {
        let open = self.facts.open_of(ConditionKind::ProbeMissing);
        open.contains_key(node)
    }
}

fn describe(node: &str, probe: &OwnerProbe, polling: Polling) -> String {
    let mut text = format!(
        "no load balancer polls the owner probe of {node}: check that the balancer probes port {} of {node} with {}, and that the firewall and `owner_probe.allow` admit it",
        probe.port,
        probe.protocol.word().to_uppercase()
    );
    if let Polling::Missing {
        refused: Some(from),
        ..
    } = polling
    {
        text += &format!(". {node} has refused {from}, which is not in that list");
    }
    text
}
