//! The status of triggers and incidents, and the actions that users can run manually.

pub(crate) mod hooks;

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::error::RequestError;
use ha_core::base::id::{Epoch, NodeId};
use ha_core::base::units::millis;
use ha_core::control::action_runs::{ActionReport, describe, runners, variables};
use ha_core::model::{Trigger, TriggerCondition};
use ha_core::state::command::Command;
use ha_core::state::incidents::{
    Incident, IncidentCause, IncidentCommand, IncidentState, ManualRun,
};
use ha_core::state::stored_text::reword;
use ha_core::state::{Facts, placement};
use ha_health_check::Action;
use ha_proto::control as pb;
use ha_proto::control::adjust_request::What;
use std::time::Duration;

/// Longest action name, in bytes, including a service's `:operation` suffix.
const NAME_MAX: usize = 128;
/// Servers shown as examples for one trigger.
const EXAMPLES_MAX: usize = 8;
/// Timeout for one query to the service manager.
const SERVICE_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn incident_statuses(facts: &Facts) -> Vec<pb::IncidentStatus> {
    let open = facts.incidents.open.iter();
    let status = |(number, i): (&u64, &Incident)| pb::IncidentStatus {
        number: *number,
        when: i.when.clone(),
        event: i.cause.event.clone(),
        name: i.cause.name.clone(),
        action: i.action(facts).unwrap_or_default().to_owned(),
        undo: i.undo,
        state: i.stands.word().to_owned(),
        since_ms: i.since.0,
        node: i.turn.map_or_else(String::new, |t| facts.node_name(t.node)),
        tries: i.tries,
        said: reword(&i.result).into_owned(),
        manual: i.is_requested_by_user(),
    };
    open.map(status).collect()
}

/// A member's action report, if the member is reachable.
pub(crate) fn action_report(snapshot: &ControllerStatus, node: NodeId) -> Option<&ActionReport> {
    let report = snapshot.reachable_report(node);
    report
        .map(|r| &r.details.runs)
        .filter(|s| s.ticket.life != 0)
}

pub(crate) fn trigger_statuses(facts: &Facts, snapshot: &ControllerStatus) -> Vec<pb::WhenStatus> {
    let status = |when: &Trigger| {
        let examples = examples(facts, when);
        let subject = examples.first().map(|example| example.name.as_str());
        let reported = |node| action_report(snapshot, node);
        let able = runners(facts, when, &when.action, subject, reported);
        let misplaced = subject.filter(|_| able.is_empty()).map(|server| {
            format!("the node of {server} is unreachable, is out of service or lacks the action")
        });
        let trouble = obstacle(facts, snapshot, when).or(misplaced);
        pb::WhenStatus {
            name: when.name.clone(),
            on: when.on.to_string(),
            action: when.action.clone(),
            undo: when.undo.clone().unwrap_or_default(),
            dry_run: when.dry_run,
            nodes: Vec::from_iter(able.iter().map(|(node, ..)| facts.node_name(*node))),
            trouble: trouble.unwrap_or_default(),
            examples,
        }
    };
    facts.config.triggers.iter().map(status).collect()
}

/// Why an action of the trigger cannot run at the moment.
fn obstacle(facts: &Facts, snapshot: &ControllerStatus, when: &Trigger) -> Option<String> {
    let mut actions = std::iter::once(&when.action).chain(&when.undo);
    let lacks = |a: &&String| {
        runners(facts, when, a, None, |node| action_report(snapshot, node)).is_empty()
    };
    let action = actions.find(lacks)?;
    let label = when.label.as_ref();
    let label = label.map_or_else(String::new, |l| format!(" with the label {l}"));
    Some(format!(
        "no reachable node{label} defines [[action]] {action} in its agent.toml"
    ))
}

/// What would run if the trigger fired: for the servers that are down, or else for the first.
fn examples(facts: &Facts, when: &Trigger) -> Vec<pb::WhenExample> {
    let example = |event: &str, name: String, state: String| {
        let epoch = facts.owner.as_ref().map_or(Epoch::default(), |h| h.epoch);
        let at = facts.owner.as_ref().map(|h| h.since).unwrap_or_default();
        let incident = Incident {
            when: when.name.clone(),
            manual: None,
            repair: None,
            cause: IncidentCause {
                event: event.to_owned(),
                name: name.clone(),
                server: None,
                at,
                epoch,
            },
            undo: false,
            stands: IncidentState::Waits,
            since: at,
            turn: None,
            tries: 0,
            touched: false,
            result: String::new(),
        };
        let variables = variables(facts, facts.incidents.last + 1, &incident);
        let environment = variables.into_iter().map(|(k, v)| format!("{k}={v}"));
        pb::WhenExample {
            name,
            state,
            environment: environment.collect(),
        }
    };
    match &when.on {
        TriggerCondition::Down { .. } => {
            let of_it = |p: &placement::Placement<'_>| when.on.has(&p.backend.name, &p.server.name);
            let mut servers: Vec<_> = placement::all(facts)
                .filter(of_it)
                .map(|p| (describe(facts, p), p.name()))
                .collect();
            servers.sort_by_key(|(state, _)| !state.starts_with("down"));
            let down = servers.iter().filter(|(s, _)| s.starts_with("down"));
            servers.truncate(down.count().clamp(1, EXAMPLES_MAX));
            let each = servers.into_iter();
            each.map(|(state, name)| example("server-down", name, state))
                .collect()
        }
        TriggerCondition::Events(words) => {
            let name = |word: &str| {
                let server = || placement::all(facts).next().map(|p| p.name());
                let backend = || facts.config.backends.first().map(|b| b.name.clone());
                match word {
                    "server-up" | "server-down" => server(),
                    "backend-down" => backend(),
                    _ => facts.owner.as_ref().map(|h| facts.node_name(h.node)),
                }
            };
            let named = words.iter().filter_map(|w| Some((w, name(w)?)));
            named
                .map(|(word, name)| example(word, name, String::new()))
                .collect()
        }
    }
}

pub(crate) fn incident_warnings(facts: &Facts, snapshot: &ControllerStatus) -> Vec<String> {
    let mut found = Vec::new();
    for when in &facts.config.triggers {
        let problem = obstacle(facts, snapshot, when).filter(|_| !when.dry_run);
        found.extend(problem.map(|why| format!("trigger {}: {why}", when.name)));
    }
    let abandoned = facts
        .incidents
        .open
        .values()
        .filter(|i| i.is_abandoned_repair());
    for incident in abandoned {
        let report = incident.repair_report().unwrap_or_default();
        found.push(format!(
            "{report}: check the service on that machine. This warning ends when it works again"
        ));
    }
    let open = facts.incidents.open.iter();
    for (number, i) in open.filter(|(_, i)| i.manual.is_none()) {
        let what = match i.stands {
            IncidentState::Failed => "failed",
            IncidentState::Unknown => "may or may not have run",
            IncidentState::Waits if i.tries > 1 => "failed and is being retried",
            _ => continue,
        };
        let action = i.action(facts).unwrap_or_default();
        found.push(format!(
            "incident {number}, {}: {action} for {} {what} ({}): run it again with `ha-cli actions retry {number}`, or dismiss it with `ha-cli actions forget {number}`",
            i.when, i.cause.name, reword(&i.result)
        ));
    }
    found
}

/// The command that runs an action manually on `node`.
pub(crate) fn manual_run_command(
    r: &pb::AdjustRequest,
    node: NodeId,
) -> Result<Command, RequestError> {
    let action = match &r.what {
        Some(What::RunAction(action)) if (1..=NAME_MAX).contains(&action.len()) => action.clone(),
        _ => {
            let text = format!("run_action: specify an action name of at most {NAME_MAX} bytes");
            return Err(RequestError::invalid_argument(text));
        }
    };
    let interrupts = (r.interrupts && !r.force).then(|| r.lock.clone());
    let manual = ManualRun { node, action };
    Ok(Command::Incident(IncidentCommand::Run {
        manual,
        interrupts,
    }))
}

/// The command that retries or dismisses an incident.
pub(crate) fn incident_command(r: &pb::AdjustRequest) -> Result<Command, RequestError> {
    let number = r.target.parse().map_err(|_| {
        let found = format!("invalid incident {:?}: use the incident's number", r.target);
        RequestError::invalid_argument(found)
    })?;
    let order = if matches!(r.what, Some(What::IncidentRetry(_))) {
        IncidentCommand::Retry { number }
    } else {
        IncidentCommand::Forget { number }
    };
    Ok(Command::Incident(order))
}

/// Lists the actions that can be run manually on this node, with the state of their services.
pub(crate) async fn offers_of_node(
    cx: &Context,
    r: pb::OffersRequest,
) -> Result<pb::NodeOffers, RequestError> {
    let node = cx.member.name.clone();
    let machine = &cx.actions;
    // Service operations (`NAME:OPERATION`) are covered by the action that defines the service.
    let is_offered = |a: &&Action| a.by_hand && !a.name.contains(':');
    let named = machine.actions().filter(is_offered);
    let offers = named.map(async |action: &Action| {
        let mut offer = pb::Offer {
            action: action.name.clone(),
            program: action.command.first().cloned().unwrap_or_default(),
            timeout_ms: millis(action.timeout),
            service: action.service.clone().unwrap_or_default(),
            ports: action.ports.iter().copied().map(u32::from).collect(),
            ..pb::Offer::default()
        };
        if let Some(service) = &action.service
            && !r.without_state
        {
            let found = machine.service(service, SERVICE_WITHIN).await;
            offer.runs = found.passed();
            if !offer.runs {
                offer.state = found.text;
            }
        }
        offer
    });
    Ok(pb::NodeOffers {
        node,
        trouble: String::new(),
        offers: futures_util::future::join_all(offers).await,
    })
}
