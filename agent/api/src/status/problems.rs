//! Groups the symptoms by cause, and says what each cause means and what to do.
//!
//! Each rule takes the symptoms that it explains, so a deeper cause comes first: quorum, nodes,
//! backends, servers, connectivity. A symptom that no rule takes is a problem of its own. No next
//! step stops or restarts an application that may be serving clients.

mod applications;
mod checks;
mod hangs;
mod nodes;
mod others;
mod routes;
mod servers;

use crate::context::quorum::ControllerStatus;
use crate::name_list::{NAMES_MAX, listed};
use crate::status::symptoms::Symptoms;
use ha_core::base::id::NodeId;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::problem::{Card, Problem, ProblemId, ProblemKind, Symptom};
use ha_core::control::vip_probe::VipVerdict;
use ha_core::model::Severity;
use ha_core::state::Facts;
use ha_proto::control::{ServerStatus, StatusReply};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the problems, most severe first. `to_start` are the voters that would restore quorum.
pub(super) fn group(
    symptoms: &Symptoms,
    status: &StatusReply,
    facts: &Facts,
    snapshot: &ControllerStatus,
    to_start: &BTreeSet<NodeId>,
    probe: &VipVerdict,
) -> Vec<Problem> {
    let mut by_backend = BTreeMap::<&str, Vec<&ServerStatus>>::new();
    for server in &status.servers {
        by_backend.entry(&server.backend).or_default().push(server);
    }
    let mut grouping = Grouping {
        status,
        facts,
        snapshot,
        probe,
        symptoms: &symptoms.all,
        to_start: to_start.iter().map(|id| facts.node_name(*id)).collect(),
        by_backend,
        unexplained: BTreeMap::new(),
        problems: Vec::new(),
    };
    for symptom in &symptoms.all {
        let alike = grouping.unexplained.entry(symptom.id.clone()).or_default();
        alike.push(symptom.clone());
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
        grouping.ports();
        grouping.restarting_nodes();
        grouping.hangs();
        grouping.servers();
        grouping.last_spare();
        grouping.connectivity();
        grouping.full_frontends();
        grouping.unchecked_routes();
    }
    grouping.others();
    grouping.problems.sort_by_key(|p| Reverse(p.severity));
    grouping.problems
}

struct Grouping<'a> {
    status: &'a StatusReply,
    facts: &'a Facts,
    snapshot: &'a ControllerStatus,
    to_start: Vec<String>,
    by_backend: BTreeMap<&'a str, Vec<&'a ServerStatus>>,
    probe: &'a VipVerdict,
    symptoms: &'a [Symptom],
    /// The symptoms that no rule has taken yet.
    unexplained: BTreeMap<ProblemId, Vec<Symptom>>,
    problems: Vec<Problem>,
}

impl Grouping<'_> {
    /// The severity of a symptom that no rule has taken yet.
    fn peek(&self, kind: ConditionKind, subject: &str) -> Option<Severity> {
        highest(self.unexplained.get(&ProblemId::new(kind, subject))?)
    }

    fn take(&mut self, kind: impl Into<ProblemKind>, subject: &str) -> Vec<Symptom> {
        self.unexplained
            .remove(&ProblemId::new(kind, subject))
            .unwrap_or_default()
    }

    fn take_all(&mut self, kind: ConditionKind) -> Vec<Symptom> {
        let mut taken = Vec::new();
        for (id, symptoms) in &mut self.unexplained {
            if id.kind.as_condition() == kind {
                taken.append(symptoms);
            }
        }
        taken
    }

    /// Takes the failed paths to one port of a node, or to all its ports.
    fn take_paths(&mut self, to: &str, only: Option<u16>) -> Vec<Symptom> {
        let (facts, status, mut taken) = (self.facts, self.status, Vec::new());
        for mesh in &facts.config.meshes {
            for port in mesh
                .ports
                .iter()
                .filter(|port| only.is_none_or(|only| only == **port))
            {
                for from in &status.nodes {
                    let path = mesh.path_name(&from.name, to, *port);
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
        let is_fault =
            |s: &Symptom| s.is(ConditionKind::VipDown) || s.is(ConditionKind::VipUnreachable);
        !self.status.holder.is_empty() && !self.symptoms.iter().any(is_fault)
    }

    fn report(
        &mut self,
        kind: impl Into<ProblemKind>,
        subject: &str,
        symptoms: Vec<Symptom>,
        card: Card,
    ) {
        self.problems.push(Problem {
            id: ProblemId::new(kind, subject),
            severity: highest(&symptoms).unwrap_or(Severity::Warning),
            card,
            symptoms,
        });
    }
}

fn highest(symptoms: &[Symptom]) -> Option<Severity> {
    symptoms.iter().map(|symptom| symptom.severity).max()
}

fn words(what: impl Into<String>, effect: impl Into<String>, next_step: impl Into<String>) -> Card {
    Card {
        what: what.into(),
        effect: effect.into(),
        next_step: next_step.into(),
        ..Card::default()
    }
}

/// Joins the sentences that are not empty.
fn paragraph(sentences: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(sentences.into_iter().filter(|s| !s.is_empty())).join(" ")
}
