//! Groups the conditions into problems for the notifier. The product's grouping needs the whole
//! status of the API, so this is a model of its main rules.

use ha_core::control::conditions::Condition;
use ha_core::control::conditions::ConditionKind::{
    BackendDown, NodeDown, NodeIneligible, RedundancyLost, ServerDown, ServerHung,
};
use ha_core::control::problem::{Card, Problem, ProblemId, Symptom};
use ha_core::state::{Facts, placement};

pub(super) fn group(facts: &Facts, mut found: Vec<Condition>) -> Vec<Problem> {
    // A deeper cause comes first, and takes its symptoms.
    found.sort_by_key(|c| (c.kind != NodeDown, c.kind));
    let mut problems: Vec<Problem> = Vec::new();
    for condition in found {
        let symptom = Symptom::of(condition, None);
        match problems
            .iter_mut()
            .find(|p| explains(facts, &p.id, &symptom.id))
        {
            Some(problem) => {
                problem.severity = problem.severity.max(symptom.severity);
                problem.symptoms.push(symptom);
            }
            None => problems.push(Problem {
                id: symptom.id.clone(),
                severity: symptom.severity,
                card: Card {
                    what: symptom.text.clone(),
                    ..Card::default()
                },
                symptoms: vec![symptom],
            }),
        }
    }
    problems
}

fn explains(facts: &Facts, cause: &ProblemId, symptom: &ProblemId) -> bool {
    match (cause.kind.as_condition(), symptom.kind.as_condition()) {
        (NodeDown | NodeIneligible, RedundancyLost) => true,
        (BackendDown, ServerDown | ServerHung) => {
            symptom.subject.split('/').next() == Some(&cause.subject)
        }
        (NodeDown | ServerDown | ServerHung, ServerDown | ServerHung) => {
            machine_of(facts, &cause.subject) == machine_of(facts, &symptom.subject)
        }
        _ => false,
    }
}

/// The name of the node that a condition's subject is, or is on.
pub(super) fn machine_of<'a>(facts: &'a Facts, subject: &str) -> Option<&'a str> {
    let name = subject.split(':').next()?;
    let host = || {
        placement::all(facts)
            .find(|place| place.name() == name)?
            .node
    };
    Some(&facts.member_named(name).or_else(host)?.name)
}
