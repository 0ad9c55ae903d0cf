//! Evaluates connectivity checks (`[[mesh]]`) and consistency checks (`[[consistency_check]]`)
//! between the nodes with a label.
//!
//! ```text
//!   node: probe results, digests --report--> leader --problems--> status, events
//! ```

use crate::base::id::NodeId;
use crate::base::text::truncate_words;
use crate::model::{ConsistencyCheck, Member, Mesh, Severity};
use crate::state::Facts;
use crate::state::events::condition::{ConditionKind, ConditionNote};
use crate::state::events::typed::TypedEvent;
use crate::state::labels::with_label;
use crate::state::trust::Digest;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Limit on the entries in each collection of a report.
const ENTRIES_MAX: usize = 256;
const TEXT_MAX: usize = 256;
/// Limit on the events proposed at once, because one cause can break many paths.
const EVENTS_MAX: usize = 16;

/// A node's results of connectivity and consistency checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CrossCheckReport {
    /// By mesh name.
    pub meshes: BTreeMap<String, MeshReport>,
    /// By consistency check name.
    pub copies: BTreeMap<String, DigestReport>,
}

/// One node's results for a mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MeshReport {
    /// Nodes that were reached on every port.
    pub reached: BTreeSet<NodeId>,
    pub broken: Vec<BrokenPath>,
}

/// A port on another node that was unreachable twice in a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BrokenPath {
    pub to: NodeId,
    pub port: u16,
    pub why: String,
}

/// One node's result for a consistency check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DigestReport {
    pub digest: Digest,
    /// Why there is no digest, or empty.
    #[serde(rename = "trouble")]
    pub problem: String,
}

impl CrossCheckReport {
    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let short = |text: &String| text.len() <= TEXT_MAX;
        self.meshes.retain(|name, _| short(name));
        self.copies.retain(|name, _| short(name));
        let copies = self.copies.values_mut();
        copies.for_each(|copy| truncate_words(&mut copy.problem, TEXT_MAX));
        while self.meshes.len() > ENTRIES_MAX {
            self.meshes.pop_last();
        }
        while self.copies.len() > ENTRIES_MAX {
            self.copies.pop_last();
        }
        for mesh in self.meshes.values_mut() {
            mesh.broken.truncate(ENTRIES_MAX);
            mesh.broken
                .iter_mut()
                .for_each(|path| truncate_words(&mut path.why, TEXT_MAX));
            while mesh.reached.len() > ENTRIES_MAX {
                mesh.reached.pop_last();
            }
        }
        self
    }
}

/// The problem of each checked item, by name. `None` means healthy.
pub type CheckProblems = BTreeMap<String, Option<String>>;

/// The nodes with a label, except those whose services may be stopped for maintenance.
fn participants<'a>(facts: &'a Facts, label: &str) -> Vec<&'a Member> {
    let nodes = with_label(facts, label).into_iter().map(|(node, _)| node);
    nodes
        .filter(|n| !facts.is_under_maintenance(n.id))
        .collect()
}

/// The addresses that `from` probes for a mesh, grouped by node. Empty if it does not take part.
pub fn probe_targets(facts: &Facts, mesh: &Mesh, from: NodeId) -> Vec<(NodeId, SocketAddr)> {
    let nodes = participants(facts, &mesh.label);
    if nodes.iter().all(|m| m.id != from) {
        return Vec::new();
    }
    let others = nodes.into_iter().filter(|m| m.id != from);
    let ports = |member: &Member| {
        let (id, ip) = (member.id, member.address);
        mesh.ports.iter().map(move |port| (id, (ip, *port).into()))
    };
    others.flat_map(ports).collect()
}

/// The status of each path of a mesh that has been reported.
pub fn mesh_problems<'a>(
    facts: &Facts,
    mesh: &Mesh,
    reported: impl Fn(NodeId) -> Option<&'a CrossCheckReport>,
) -> CheckProblems {
    let mut found = CheckProblems::new();
    for (from, _) in with_label(facts, &mesh.label) {
        let Some(reported) = reported(from.id).and_then(|s| s.meshes.get(&mesh.name)) else {
            continue;
        };
        for (to, at) in probe_targets(facts, mesh, from.id) {
            let mut broken = reported.broken.iter().filter(|w| w.to == to).peekable();
            if broken.peek().is_none() && !reported.reached.contains(&to) {
                continue;
            }
            let broken = broken.find(|w| w.port == at.port());
            let path = mesh.path_name(&from.name, &facts.node_name(to), at.port());
            found.insert(path, broken.map(|w| w.why.clone()));
        }
    }
    found
}

/// A digest and the nodes that have it.
pub type DigestGroup = (Digest, Vec<String>);

/// The nodes grouped by digest, largest group first, and the nodes without a digest, with the
/// reason.
pub fn digest_groups<'a>(
    facts: &Facts,
    same: &ConsistencyCheck,
    reported: impl Fn(NodeId) -> Option<&'a CrossCheckReport>,
) -> (Vec<DigestGroup>, Vec<(String, String)>) {
    let (mut equal, mut without) = (BTreeMap::<Digest, Vec<String>>::new(), Vec::new());
    // The files of a machine that boots may not be readable yet.
    let nodes = participants(facts, &same.label).into_iter();
    for node in nodes.filter(|node| !facts.is_restarting(node.id)) {
        match reported(node.id).and_then(|s| s.copies.get(&same.name)) {
            Some(copy) if copy.problem.is_empty() => {
                let with = equal.entry(copy.digest).or_default();
                with.push(node.name.clone());
            }
            Some(copy) => without.push((node.name.clone(), copy.problem.clone())),
            None => {}
        }
    }
    let mut equal: Vec<_> = equal.into_iter().collect();
    equal.sort_by(|(_, a), (_, b)| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
    (equal, without)
}

/// The status of a consistency check. It is unknown while a node has not reported and no problem is
/// visible.
pub fn consistency_problems<'a>(
    facts: &Facts,
    same: &ConsistencyCheck,
    reported: impl Fn(NodeId) -> Option<&'a CrossCheckReport>,
) -> CheckProblems {
    let (equal, without) = digest_groups(facts, same, reported);
    let mut faults = Vec::new();
    if equal.len() > 1 {
        let groups: Vec<String> = equal.iter().map(|(_, nodes)| nodes.join(", ")).collect();
        let one = "nodes differ";
        faults.push(format!("{one}: {}", groups.join(" | ")));
    }
    faults.extend(without.iter().map(|(node, why)| format!("{node}: {why}")));
    let heard = equal.iter().map(|(_, nodes)| nodes.len()).sum::<usize>() + without.len();
    if faults.is_empty() && heard < participants(facts, &same.label).len().max(1) {
        return CheckProblems::new();
    }
    let fault = (!faults.is_empty()).then(|| faults.join("; "));
    [(same.name.clone(), fault)].into()
}

/// The events for the items that have failed, recovered or ceased to be checked. A changed reason
/// produces no event, because some reasons differ every time.
pub fn new_events(facts: &Facts, kind: ConditionKind, found: &CheckProblems) -> Vec<TypedEvent> {
    let keys = facts.open_conditions().keys().filter(|key| key.0 == kind);
    let mut open = BTreeSet::from_iter(keys.map(|(_, name)| name));
    let event = |subject: &str, has_ended, text: &str| {
        let note = ConditionNote {
            kind,
            subject,
            severity: Severity::Warning,
            has_ended,
            text,
        };
        note.to_event()
    };
    let mut new = Vec::new();
    for (name, fault) in found {
        if open.remove(name) != fault.is_some() {
            new.push(event(
                name,
                fault.is_none(),
                fault.as_deref().unwrap_or("recovered"),
            ));
        }
    }
    // The other open items have no result at present.
    if !open.is_empty() {
        let checked = subjects(facts);
        let gone = open.into_iter().filter(|name| !checked.contains(*name));
        new.extend(gone.map(|name| event(name, true, "no longer checked")));
    }
    new.truncate(EVENTS_MAX);
    new
}

/// The names of all paths and consistency checks, including those of nodes in maintenance.
fn subjects(facts: &Facts) -> BTreeSet<String> {
    let mut all: BTreeSet<String> = facts
        .config
        .consistency_checks
        .iter()
        .map(|s| s.name.clone())
        .collect();
    for mesh in &facts.config.meshes {
        let nodes = with_label(facts, &mesh.label);
        for ((from, _), (to, _)) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b))) {
            let ports = mesh.ports.iter();
            all.extend(ports.map(|port| mesh.path_name(&from.name, &to.name, *port)));
        }
    }
    all
}

#[cfg(test)]
mod tests;
