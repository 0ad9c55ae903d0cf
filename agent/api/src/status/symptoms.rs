//! Dates the symptoms, and derives from them the lists that the status reply has.

use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind::{
    self, Advisory, BackendDown, NodeIneligible, PortDown, QuorumLost, ServerDown, ServerHung,
    VipDown,
};
use ha_core::control::conditions::{Condition, Tracker};
use ha_core::control::problem::{Problem, ProblemId, ProblemKind, Symptom};
use ha_core::model::Severity;
use ha_core::state::Facts;
use ha_proto::control as pb;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The symptoms that a problem lists in the reply, which still has all conditions.
const LISTED_MAX: usize = 100;
/// What a node without quorum observes itself. All but the first need a survivor.
const KNOWN_WITHOUT_QUORUM: [ConditionKind; 7] = [
    QuorumLost,
    VipDown,
    BackendDown,
    PortDown,
    ConditionKind::JobsWaiting,
    ServerDown,
    ServerHung,
];

/// Everything that is wrong, most severe first.
pub(super) struct Symptoms {
    pub(super) all: Vec<Symptom>,
    /// When this agent first observed each condition.
    observed: BTreeMap<ProblemId, Timestamp>,
    /// This node leads with a quorum.
    is_current: bool,
}

impl Symptoms {
    pub(super) fn new(
        conditions: Vec<Condition>,
        advisories: Vec<Symptom>,
        tracker: &Tracker,
        facts: &Facts,
        wall: Timestamp,
        is_current: bool,
    ) -> Symptoms {
        let known = tracker.faults(facts);
        let mut all = Vec::new();
        let mut observed = BTreeMap::new();
        for condition in conditions {
            let id = ProblemId::new(condition.kind, &condition.subject);
            let is_known = is_current || KNOWN_WITHOUT_QUORUM.contains(&condition.kind);
            if is_known && condition.kind != Advisory {
                let seen = tracker.since(&condition);
                let start = tracker.start_of(&condition, facts, &known);
                all.push(Symptom::of(condition, start));
                observed.insert(id, seen.unwrap_or(wall));
            } else if condition.severity >= Severity::Warning {
                // A condition from an old report may have ended, so it is only an advisory too.
                all.push(Symptom::advisory(condition.text));
            }
        }
        all.extend(advisories);
        all.sort_by_key(|symptom| Reverse(symptom.severity));
        Symptoms {
            all,
            observed,
            is_current,
        }
    }

    pub(super) fn conditions(&self) -> Vec<pb::Condition> {
        let conditions = self
            .all
            .iter()
            .filter(|symptom| listed_kind(symptom) != Advisory);
        conditions.map(|symptom| self.condition(symptom)).collect()
    }

    pub(super) fn advisories(&self) -> Vec<String> {
        self.texts(|symptom| self.is_current && listed_kind(symptom) == Advisory)
    }

    /// For clients that know no conditions. They find a server that is down and a lost quorum in
    /// other fields.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.texts(|s| s.severity >= Severity::Warning && !s.is(ServerDown) && !s.is(QuorumLost))
    }

    pub(super) fn problem(&self, problem: &Problem) -> pb::Problem {
        // A stopped application has this identity before its node is ineligible. Scripts expect the
        // kind of a condition that exists.
        let id = match (problem.id.kind, problem.symptoms.first()) {
            (ProblemKind::Condition(NodeIneligible), Some(first)) => &first.id,
            _ => &problem.id,
        };
        let card = problem.card.clone();
        let listed = problem.symptoms.iter().take(LISTED_MAX);
        let failed = card
            .failed_services
            .into_iter()
            .map(|(node, ports)| pb::FailedService {
                node,
                ports: ports.into_iter().map(u32::from).collect(),
            });
        pb::Problem {
            kind: word(id.kind).to_owned(),
            subject: id.subject.clone(),
            severity: problem.severity.word().to_owned(),
            since_ms: problem.since().map_or(0, |since| since.0),
            what: card.what,
            effect: card.effect,
            next_step: card.next_step,
            cause: card.cause,
            command: card.command,
            failed_services: failed.collect(),
            symptoms: listed.map(|symptom| self.condition(symptom)).collect(),
        }
    }

    fn texts(&self, selects: impl Fn(&Symptom) -> bool) -> Vec<String> {
        let selected = self.all.iter().filter(|symptom| selects(symptom));
        selected.map(|symptom| symptom.text.clone()).collect()
    }

    fn condition(&self, symptom: &Symptom) -> pb::Condition {
        pb::Condition {
            kind: listed_kind(symptom).word().to_owned(),
            subject: symptom.id.subject.clone(),
            severity: symptom.severity.word().to_owned(),
            text: symptom.text.clone(),
            since_ms: self.observed.get(&symptom.id).map_or(0, |since| since.0),
        }
    }
}

/// Scripts and the drill take each entry of `conditions` for a present fault, which past moves of
/// the VIP are not.
const fn listed_kind(symptom: &Symptom) -> ConditionKind {
    match symptom.id.kind.as_condition() {
        ConditionKind::VipFlapping => Advisory,
        kind => kind,
    }
}

const fn word(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Condition(kind) => kind.word(),
        ProblemKind::Rejoin => pb::Problem::REJOIN,
        ProblemKind::NotJoined => pb::Problem::NOT_JOINED,
        ProblemKind::FrontendFull => pb::Problem::FRONTEND_FULL,
        ProblemKind::TimingChange => pb::Problem::TIMING_CHANGE,
        ProblemKind::AlertsHeld => pb::Problem::ALERTS_HELD,
    }
}
