//! The results of connectivity and consistency checks. `ha_core::control::mesh` decides what is a
//! failure.

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::error::RequestError;
use crate::work_queue::{QueuePermit, WorkQueue};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::control::mesh::{
    self, CrossCheckReport, consistency_problems, mesh_problems, new_events,
};
use ha_core::model::{ClusterConfig, Member, Severity};
use ha_core::state::Facts;
use ha_core::state::labels::with_label;
use ha_health_check::ActionError;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinError;

/// How long a request waits for a fresh copy, and how often it polls.
const READ_WITHIN: Duration = Duration::from_secs(3);
const READ_POLL: Duration = Duration::from_millis(100);
/// How often the leader evaluates the members' reports.
const EVALUATE_EVERY: Duration = Duration::from_secs(5);

/// Why a node cannot read its copy for a consistency check.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("[[file]] {0} is not defined in agent.toml")]
    UndefinedFile(String),
    #[error("{path}: {error}")]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{0}: the file is larger than 1 MiB")]
    FileTooLarge(PathBuf),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
    #[error(transparent)]
    Action(#[from] ActionError),
    #[error("action {0}: the output is larger than 64 KiB")]
    OutputTooLarge(String),
}

/// This node's copies for the consistency checks.
#[derive(Default)]
pub(crate) struct LocalDigests {
    /// By check: the number of reads so far, and the latest content or error.
    found: BTreeMap<String, (u64, Result<Vec<u8>, CopyError>)>,
    /// Checks for which a request waits for a fresh read.
    wanted: BTreeSet<String>,
}

/// A label that the configuration uses and no member has.
pub(crate) struct UnusedLabel {
    pub(crate) warning: String,
    /// A node that has yet to rejoin had the label.
    pub(crate) awaits_rejoin: bool,
}

pub(crate) fn unused_labels(facts: &Facts, written: &ClusterConfig) -> Vec<UnusedLabel> {
    let backends = written.backends.iter();
    let servers = backends.flat_map(|b| b.servers.iter().map(move |s| (b, s)));
    let servers = servers
        .filter_map(|(b, s)| Some((format!("server {}/{}", b.name, s.name), s.label.as_ref()?)));
    let meshes = written.meshes.iter();
    let meshes = meshes.map(|m| (format!("connectivity check {}", m.name), &m.label));
    // A consistency check may wait for its first nodes, so only a new one gets a warning.
    let checks = written.consistency_checks.iter();
    let checks = checks.filter(|same| !facts.config.consistency_checks.contains(same));
    let checks = checks.map(|s| (format!("consistency check {}", s.name), &s.label));
    let all = servers.chain(meshes).chain(checks);
    let awaited = facts.awaited_members();
    all.filter_map(|(what, label)| {
        let mut former = awaited.values().map(|(_, former)| &former.node_labels);
        Some(UnusedLabel {
            warning: format!("{what}: {}", unknown_label(facts, label)?),
            awaits_rejoin: former.any(|of| of.labels.contains(label)),
        })
    })
    .collect()
}

/// If no node has `label`, says so and lists the labels that the nodes have.
pub(crate) fn unknown_label(facts: &Facts, label: &str) -> Option<String> {
    let labels = facts.node_labels.values().flat_map(|of| &of.labels);
    if labels.clone().any(|known| known == label) {
        return None;
    }
    let known: BTreeSet<&str> = labels.map(String::as_str).collect();
    let there = match known.is_empty() {
        true => "no node sets `labels` in agent.toml".to_owned(),
        false => format!(
            "known labels: {}",
            known.iter().copied().collect::<Vec<_>>().join(", ")
        ),
    };
    Some(format!("no node has the label {label} ({there})"))
}

fn reports<'a>(snapshot: &'a ControllerStatus) -> impl Fn(NodeId) -> Option<&'a CrossCheckReport> {
    |id| Some(&snapshot.reachable_report(id)?.details.cross_checks)
}

pub(crate) fn cross_check_conditions(facts: &Facts, snapshot: &ControllerStatus) -> Vec<Condition> {
    let reports = reports(snapshot);
    let meshes = facts.config.meshes.iter();
    let ways = meshes.flat_map(|mesh| mesh_problems(facts, mesh, &reports));
    let ways = ways.filter_map(|(way, fault)| {
        let (kind, text) = (
            ConditionKind::Connectivity,
            format!("connectivity check {way}: {}", fault?),
        );
        Some(Condition::new(kind, &way, Severity::Warning, text))
    });
    let checks = facts.config.consistency_checks.iter();
    let copies = checks.flat_map(|same| consistency_problems(facts, same, &reports));
    let copies = copies.filter_map(|(name, fault)| {
        let text = format!(
            "consistency check {name}: {} (see `ha-cli consistency diff {name}`)",
            fault?
        );
        Some(Condition::new(
            ConditionKind::Consistency,
            &name,
            Severity::Warning,
            text,
        ))
    });
    let lost = unused_labels(facts, facts.written()).into_iter();
    // The status lists the others as symptoms of the recovery.
    let lost = lost.filter(|label| !label.awaits_rejoin);
    let lost = lost.map(|label| Condition::advisory(label.warning));
    lost.chain(ways).chain(copies).collect()
}

pub(crate) fn mesh_statuses(facts: &Facts, snapshot: &ControllerStatus) -> Vec<pb::MeshStatus> {
    let reports = reports(snapshot);
    let status = |mesh: &ha_core::model::Mesh| {
        let nodes = with_label(facts, &mesh.label).into_iter();
        let nodes: Vec<&Member> = nodes.map(|(node, _)| node).collect();
        let mut ways = Vec::new();
        for from in &nodes {
            let of_node = reports(from.id).and_then(|s| s.meshes.get(&mesh.name));
            for to in nodes.iter().filter(|to| to.id != from.id) {
                let broken = of_node.into_iter().flat_map(|s| &s.broken);
                let broken = broken.filter(|way| way.to == to.id);
                let broken: Vec<_> = broken.map(|w| format!("{}: {}", w.port, w.why)).collect();
                let heard = of_node.is_some_and(|s| s.reached.contains(&to.id));
                ways.push(pb::MeshWay {
                    from: from.name.clone(),
                    to: to.name.clone(),
                    heard: heard || !broken.is_empty(),
                    broken,
                });
            }
        }
        pb::MeshStatus {
            name: mesh.name.clone(),
            label: mesh.label.clone(),
            ports: mesh.ports.iter().map(|p| u32::from(*p)).collect(),
            nodes: nodes.iter().map(|n| n.name.clone()).collect(),
            ways,
        }
    };
    facts.config.meshes.iter().map(status).collect()
}

pub(crate) fn consistency_statuses(
    facts: &Facts,
    snapshot: &ControllerStatus,
) -> Vec<pb::SameStatus> {
    let reports = reports(snapshot);
    let status = |same: &ha_core::model::ConsistencyCheck| {
        let nodes = with_label(facts, &same.label).into_iter();
        let copy = |(node, _): (&Member, _)| {
            let copy = reports(node.id).and_then(|s| s.copies.get(&same.name));
            let there = copy.filter(|c| c.problem.is_empty());
            pb::SameCopy {
                node: node.name.clone(),
                heard: copy.is_some(),
                digest: there.map_or_else(String::new, |c| c.digest.short()),
                trouble: copy.map_or_else(String::new, |c| c.problem.clone()),
                ..pb::SameCopy::default()
            }
        };
        pb::SameStatus {
            name: same.name.clone(),
            copy: same.copy.to_string(),
            label: same.label.clone(),
            copies: nodes.map(copy).collect(),
        }
    };
    facts.config.consistency_checks.iter().map(status).collect()
}

/// Serves this node's copies for the consistency checks.
pub struct CrossChecks {
    cx: Arc<Context>,
    copies: Mutex<LocalDigests>,
    /// Shared with the connection history, to limit large replies.
    queue: Arc<WorkQueue>,
}

impl CrossChecks {
    pub(crate) fn new(cx: Arc<Context>, queue: Arc<WorkQueue>) -> Self {
        CrossChecks {
            copies: Mutex::default(),
            cx,
            queue,
        }
    }

    /// Stores the result of reading this node's copy for the check `name`.
    pub fn store_copy(&self, name: &str, copy: Result<Vec<u8>, CopyError>) {
        let facts = self.cx.consensus.facts();
        let mut copies = lock(&self.copies);
        let reads = copies.found.get(name).map_or(0, |(reads, _)| *reads);
        copies.found.insert(name.to_owned(), (reads + 1, copy));
        let is_known = |name: &String| {
            facts
                .config
                .consistency_checks
                .iter()
                .any(|s| s.name == *name)
        };
        copies.found.retain(|name, _| is_known(name));
        copies.wanted.retain(is_known);
    }

    /// Returns whether a fresh read was requested, and clears the request.
    pub fn take_request(&self, name: &str) -> bool {
        lock(&self.copies).wanted.remove(name)
    }

    /// Returns this node's copy, read afresh if that is possible in time.
    pub(crate) async fn copy_of_node(
        &self,
        r: pb::CopiesRequest,
    ) -> Result<pb::SameCopy, RequestError> {
        let reads =
            |copies: &LocalDigests| copies.found.get(&r.name).map_or(0, |(reads, _)| *reads);
        let before = {
            let mut copies = lock(&self.copies);
            copies.wanted.insert(r.name.clone());
            reads(&copies)
        };
        let clock = &self.cx.env.clock;
        let until = clock.now() + READ_WITHIN;
        while reads(&lock(&self.copies)) == before && clock.now() < until {
            clock.sleep(READ_POLL).await;
        }
        let (heard, copy) = match lock(&self.copies).found.get(&r.name) {
            Some((_, Ok(content))) => (true, Ok(content.clone())),
            Some((_, Err(error))) => (true, Err(error.to_string())),
            None => (false, Err("not checked yet".to_owned())),
        };
        let (digest, problem, content) = match copy {
            Ok(content) => (ha_trust::digest(&content).short(), String::new(), content),
            Err(problem) => (String::new(), problem, Vec::new()),
        };
        Ok(pb::SameCopy {
            node: self.cx.member.name.clone(),
            heard,
            digest,
            trouble: problem,
            content,
        })
    }

    /// Returns the members that take part in a check, and a queue permit, because replies are
    /// large.
    pub(crate) fn participants(
        &self,
        name: &str,
    ) -> Result<(Vec<Member>, QueuePermit), RequestError> {
        let facts = self.cx.consensus.facts();
        let mut checks = facts.config.consistency_checks.iter();
        let Some(same) = checks.find(|s| s.name == name) else {
            let known: Vec<_> = facts
                .config
                .consistency_checks
                .iter()
                .map(|s| s.name.as_str())
                .collect();
            let text = match known.as_slice() {
                [] => "no [[consistency_check]] is configured".to_owned(),
                known => format!(
                    "unknown consistency check {name}: use one of {}",
                    known.join(", ")
                ),
            };
            return Err(RequestError::not_found(text));
        };
        let nodes = with_label(&facts, &same.label).into_iter();
        let nodes = nodes.map(|(node, _)| node.clone());
        Ok((nodes.collect(), self.queue.reserve(true)?))
    }
}

/// On the leader, records an event when a check starts or stops failing.
pub(crate) async fn report_changes(cx: Arc<Context>) {
    // The last event when there was last nothing to record.
    let mut idle_at = None;
    loop {
        cx.env.clock.rest(EVALUATE_EVERY).await;
        let facts = cx.consensus.facts();
        let config = &facts.config;
        let is_checking = !config.meshes.is_empty() || !config.consistency_checks.is_empty();
        if !cx.is_leader() || (!is_checking && idle_at == Some(facts.events.last_seq())) {
            continue;
        }
        let reported = cx.driver.ask(|c| {
            let reports = c.reachable_reports();
            let heard = reports.map(|(id, report)| (id, report.details.cross_checks.clone()));
            heard.collect::<BTreeMap<NodeId, CrossCheckReport>>()
        });
        let Some(reported) = reported.await else {
            return;
        };
        let of = |id| reported.get(&id);
        let ways = config.meshes.iter();
        let ways = ways.flat_map(|mesh| mesh::mesh_problems(&facts, mesh, of));
        let copies = config.consistency_checks.iter();
        let copies = copies.flat_map(|same| mesh::consistency_problems(&facts, same, of));
        let mut events = new_events(&facts, ConditionKind::Connectivity, &ways.collect());
        events.extend(new_events(
            &facts,
            ConditionKind::Consistency,
            &copies.collect(),
        ));
        idle_at = events.is_empty().then(|| facts.events.last_seq());
        for event in events {
            cx.record(event).await;
        }
    }
}
