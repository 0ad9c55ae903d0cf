//! The conditions of the nodes' own data: stale logs, disks and backups.

use super::{Condition, ConditionKind};
use crate::base::id::NodeId;
use crate::control::controller::NodeReport;
use crate::model::Severity;
use crate::state::Facts;
use std::collections::{BTreeMap, BTreeSet};

/// `fenced` nodes have found their own data stale. `reverted` nodes lack entries that they have
/// acknowledged.
pub fn node_conditions(
    facts: &Facts,
    (fenced, reverted): (&BTreeSet<NodeId>, &BTreeSet<NodeId>),
    reports: &BTreeMap<NodeId, NodeReport>,
) -> Vec<Condition> {
    let mut found = Vec::new();
    for node in fenced | reverted {
        let name = facts.node_name(node);
        let fault = match fenced.contains(&node) {
            true => "is fenced because its data is stale (snapshot reverted)",
            false => "has lost Raft log entries that it acknowledged (disk reverted or replaced)",
        };
        let text = format!("{name} {fault}: stop its agent and run `ha-agent rejoin` on it");
        let kind = ConditionKind::NodeStale;
        found.push(Condition::new(kind, &name, Severity::Warning, text));
    }
    for (node, report) in reports {
        let name = facts.node_name(*node);
        for (kind, text) in [
            (ConditionKind::DiskFault, &report.disk),
            (ConditionKind::AdapterFault, &report.adapter),
            (ConditionKind::BackupFailed, &report.backup),
            (ConditionKind::Advisory, &report.unwritten),
        ] {
            if !text.is_empty() {
                let text = format!("{name}: {text}");
                found.push(Condition::new(kind, &name, Severity::Warning, text));
            }
        }
    }
    found
}
