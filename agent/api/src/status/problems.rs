//! Groups the conditions and warnings by cause, and says what each cause means and what to do.
//!
//! Each rule takes the symptoms that it explains, so a deeper cause comes first: quorum, nodes,
//! backends, servers, connectivity. A symptom that no rule takes is a problem of its own. No next
//! step stops or restarts an application that may be serving clients.

mod checks;
mod nodes;
mod others;
mod servers;

use crate::context::quorum::ControllerStatus;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::mesh::path_name;
use ha_core::model::Severity;
use ha_core::model::check::HealthReason;
use ha_core::state::Facts;
use ha_proto::control::{Condition, Problem, ServerStatus, StatusReply};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The symptoms that a problem lists. The status still has all conditions.
const SYMPTOMS_MAX: usize = 100;
/// The names that a sentence lists.
const NAMES_MAX: usize = 4;

/// Returns the problems, most severe first. `to_start` are the voters that would restore quorum.
pub(super) fn group(
    status: &StatusReply,
    facts: &Facts,
    snapshot: &ControllerStatus,
    failures: &BTreeMap<ServerId, HealthReason>,
    to_start: &BTreeSet<NodeId>,
    wall: Timestamp,
) -> Vec<Problem> {
    let mut by_backend = BTreeMap::<&str, Vec<&ServerStatus>>::new();
    for server in &status.servers {
        by_backend.entry(&server.backend).or_default().push(server);
    }
    let mut grouping = Grouping {
        status,
        facts,
        snapshot,
        failures,
        to_start: to_start.iter().map(|id| facts.node_name(*id)).collect(),
        by_backend,
        unexplained: BTreeMap::new(),
        problems: Vec::new(),
    };
    for symptom in status.symptoms() {
        grouping.add_symptom(symptom);
    }
    if status.cut_off.is_empty() {
        grouping.awaited_nodes();
        grouping.unjoined_nodes();
        grouping.lost_nodes();
        grouping.failed_applications();
    } else {
        grouping.quorum();
    }
    if !status.is_stale() {
        grouping.backends();
        grouping.servers();
        grouping.connectivity();
        grouping.full_frontends();
    }
    grouping.flapping(wall);
    grouping.timing_change();
    grouping.others();
    grouping
        .problems
        .sort_by_key(|p| Reverse(severity(&p.severity)));
    grouping.problems
}

struct Grouping<'a> {
    status: &'a StatusReply,
    facts: &'a Facts,
    snapshot: &'a ControllerStatus,
    /// The latest check of each server, if it failed.
    failures: &'a BTreeMap<ServerId, HealthReason>,
    to_start: Vec<String>,
    by_backend: BTreeMap<&'a str, Vec<&'a ServerStatus>>,
    /// By kind and subject.
    unexplained: BTreeMap<(String, String), Vec<Condition>>,
    problems: Vec<Problem>,
}

impl Grouping<'_> {
    fn add_symptom(&mut self, symptom: Condition) {
        let key = (symptom.kind.clone(), symptom.subject.clone());
        self.unexplained.entry(key).or_default().push(symptom);
    }

    /// The severity of a symptom that no rule has taken yet.
    fn peek(&self, kind: ConditionKind, subject: &str) -> Option<Severity> {
        highest(self.unexplained.get(&key(kind, subject))?)
    }

    fn take(&mut self, kind: ConditionKind, subject: &str) -> Vec<Condition> {
        self.unexplained
            .remove(&key(kind, subject))
            .unwrap_or_default()
    }

    fn take_all(&mut self, kind: ConditionKind) -> Vec<Condition> {
        let mut taken = Vec::new();
        for ((word, _), symptoms) in &mut self.unexplained {
            if word == kind.word() {
                taken.append(symptoms);
            }
        }
        taken
    }

    /// Advisories have no subject, so the caller asks the function that wrote this one.
    fn take_advisory(&mut self, text: Option<String>) -> Vec<Condition> {
        match (
            self.unexplained.get_mut(&key(ConditionKind::Advisory, "")),
            text,
        ) {
            (Some(all), Some(text)) => all.extract_if(.., |c| c.text == text).collect(),
            _ => Vec::new(),
        }
    }

    /// Takes the failed paths to one port of a node, or to all its ports.
    fn take_paths(&mut self, to: &str, only: Option<u16>) -> Vec<Condition> {
        let (facts, status, mut taken) = (self.facts, self.status, Vec::new());
        for mesh in &facts.config.meshes {
            for port in mesh
                .ports
                .iter()
                .filter(|port| only.is_none_or(|only| only == **port))
            {
                for from in &status.nodes {
                    let path = path_name(mesh, &from.name, to, *port);
                    taken.extend(self.take(ConditionKind::Connectivity, &path));
                }
            }
        }
        taken
    }

    /// The configuration has an index of the names, which the status lacks.
    fn backend_name<'s>(&'s self, backend: &'s str) -> &'s str {
        self.facts.config.display_names.backend_name(backend)
    }

    fn port_name(&self, backend: &str, port: u16) -> Option<&str> {
        self.facts.config.display_names.port_name(backend, port)
    }

    /// Whether nothing suggests that clients fail before they reach a server.
    fn vip_works(&self) -> bool {
        let faults =
            [ConditionKind::VipDown, ConditionKind::VipUnreachable].map(ConditionKind::word);
        !self.status.holder.is_empty()
            && !self
                .status
                .conditions
                .iter()
                .any(|c| faults.contains(&c.kind.as_str()))
    }

    fn report(&mut self, kind: &str, subject: &str, mut symptoms: Vec<Condition>, words: Problem) {
        let severity = highest(&symptoms).unwrap_or(Severity::Warning);
        symptoms.truncate(SYMPTOMS_MAX);
        self.problems.push(Problem {
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            severity: severity.word().to_owned(),
            symptoms,
            ..words
        });
    }
}

fn key(kind: ConditionKind, subject: &str) -> (String, String) {
    (kind.word().to_owned(), subject.to_owned())
}

fn severity(word: &str) -> Severity {
    let mut others = [Severity::Critical, Severity::Notice].into_iter();
    others
        .find(|s| s.word() == word)
        .unwrap_or(Severity::Warning)
}

fn highest(symptoms: &[Condition]) -> Option<Severity> {
    symptoms.iter().map(|c| severity(&c.severity)).max()
}

fn words(
    what: impl Into<String>,
    effect: impl Into<String>,
    next_step: impl Into<String>,
) -> Problem {
    Problem {
        what: what.into(),
        effect: effect.into(),
        next_step: next_step.into(),
        ..Problem::default()
    }
}

/// Sorts and joins distinct names: `node-1, node-2 and node-3`.
fn listed<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let names: BTreeSet<String> = names.into_iter().map(|n| n.as_ref().to_owned()).collect();
    let mut names = Vec::from_iter(names);
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX - 1).len();
        names.push(format!("{others} others"));
    }
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}

/// Joins the sentences that are not empty.
fn paragraph(sentences: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(sentences.into_iter().filter(|s| !s.is_empty())).join(" ")
}
