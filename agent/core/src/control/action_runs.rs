//! Incidents: actions that one node runs once on behalf of the cluster.
//!
//! ```text
//!   an event, or a server down for long --> incident: waits
//!        waits --Begin, committed--> runs on one node --End, committed--> done, or failed
//!          ^                              \--the node is lost--> unknown
//!          +--- automatically if the action is idempotent, else when a user retries ---+
//! ```
//!
//! A [`ManualRun`](crate::state::incidents::ManualRun) takes the same path once and is never
//! retried.
//!
//! The leader proposes each step ([`decide`]), and the state accepts it only if it follows from the
//! previous one. The [`ActionRunner`] of the chosen node starts only committed turns. It skips a
//! turn that arrives too late, because another node may have been chosen by then.

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::{Instant, Timestamp};
use crate::control::repair::is_admitted;
use crate::model::{Trigger, TriggerCondition};
use crate::state::Facts;
use crate::state::incidents::{
    ActionOffer, INCIDENTS_MAX, Incident, IncidentCommand, IncidentState, OUTPUT_MAX,
    ObservedHealth, RunOutcome, RunResult, RunTicket, SERVER_DOWN, START_TIMEOUT,
    is_expired_manual_run, is_known, is_over, observed_health_at, one_line, when,
};
use crate::state::placement::{self, Placement};
use crate::state::repairs::Repair;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node's status for cluster actions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ActionReport {
    pub ticket: RunTicket,
    /// The actions that it can run, by name.
    pub offers: BTreeMap<String, ActionOffer>,
    /// Its turns by incident number. The result is `None` while the action runs.
    pub turns: BTreeMap<u64, (u32, Option<RunResult>)>,
    /// The steps that it requests for the repair of its services.
    #[serde(skip)]
    pub requests: Vec<IncidentCommand>,
}

/// Describes a server's health as triggers see it.
pub fn describe<'a>(facts: &'a Facts, place: Placement<'a>) -> String {
    match observed_health_at(facts, place) {
        ObservedHealth::Down(since) => format!("down since {since}"),
        ObservedHealth::Up => "up".to_owned(),
        ObservedHealth::Between => "in maintenance or warming up".to_owned(),
    }
}

impl ActionReport {
    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.requests.truncate(INCIDENTS_MAX);
        self.requests.retain(|step| match step {
            IncidentCommand::Repair { run, repair } => {
                run.action.len().max(repair.service.len()) <= OUTPUT_MAX
            }
            other => matches!(other, IncidentCommand::Over { .. }),
        });
        while self.offers.len() > INCIDENTS_MAX {
            self.offers.pop_last();
        }
        while self.turns.len() > INCIDENTS_MAX {
            self.turns.pop_last();
        }
        for ended in self.turns.values_mut().filter_map(|(_, e)| e.as_mut()) {
            ended.text = one_line(&ended.text);
        }
        self
    }
}

/// Upper bound on the retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(30 * 60);

/// The next step of each incident, and the incidents to open. `epoch` is the caller's epoch.
/// `reported` returns a member's last report, or `None` if it is unreachable.
pub fn decide<'a>(
    facts: &Facts,
    now: Timestamp,
    epoch: Epoch,
    reported: impl Fn(NodeId) -> Option<&'a ActionReport>,
) -> Vec<IncidentCommand> {
    let reported = |node| reported(node).filter(|s| s.ticket.life != 0);
    let open = &facts.incidents.open;
    let running = open.values().filter(|i| i.stands == IncidentState::Runs);
    // Incidents of one trigger run in order, so that the later of two owner changes takes effect
    // last.
    let mut busy: BTreeSet<_> = running.map(|i| i.when.as_str()).collect();
    let mut steps = Vec::new();
    for (number, incident) in open {
        let step = match incident.stands {
            _ if is_expired_manual_run(incident, now) => {
                Some(IncidentCommand::Over { number: *number })
            }
            IncidentState::Runs | IncidentState::Unknown => {
                ended(*number, incident, now, &reported)
            }
            IncidentState::Failed => None,
            _ if is_over(facts, incident) => Some(IncidentCommand::Over { number: *number }),
            IncidentState::Done | IncidentState::Dropped => None,
            // Manual runs are independent of each other.
            IncidentState::Waits
                if incident.manual.is_none() && busy.contains(incident.when.as_str()) =>
            {
                None
            }
            IncidentState::Waits => {
                let step = begin(facts, *number, incident, now, &reported);
                busy.extend(step.as_ref().map(|_| incident.when.as_str()));
                step
            }
        };
        steps.extend(step);
    }
    steps.extend(due(facts, now, epoch));
    for &node in facts.members.keys() {
        let requests = reported(node)
            .into_iter()
            .flat_map(|report| &report.requests);
        steps.extend(
            requests
                .filter(|step| is_admitted(facts, node, step, now))
                .cloned(),
        );
    }
    steps
}

/// Ends a turn whose result is known or can never become known.
fn ended<'a>(
    number: u64,
    incident: &Incident,
    now: Timestamp,
    reported: &impl Fn(NodeId) -> Option<&'a ActionReport>,
) -> Option<IncidentCommand> {
    let turn = incident.turn.as_ref()?;
    let heard = reported(turn.node);
    let its_own = heard.and_then(|s| s.turns.get(&number));
    let lost = |text: &str| RunResult {
        how: RunOutcome::Lost,
        text: text.to_owned(),
    };
    let ended = match (its_own.filter(|(t, _)| *t == turn.number), heard) {
        (Some((_, ended)), _) => ended.clone()?,
        _ if incident.stands == IncidentState::Unknown => return None,
        (None, Some(s)) if s.ticket.life != turn.ticket.life => {
            lost("the agent stopped while the action was running")
        }
        _ if now >= turn.until => lost("the node reported no result"),
        _ => return None,
    };
    let turn = turn.number;
    Some(IncidentCommand::End {
        number,
        turn,
        ended,
    })
}

fn begin<'a>(
    facts: &Facts,
    number: u64,
    incident: &Incident,
    now: Timestamp,
    reported: &impl Fn(NodeId) -> Option<&'a ActionReport>,
) -> Option<IncidentCommand> {
    if let Some(manual) = &incident.manual {
        let offer =
            reported(manual.node).and_then(|s| Some((s.ticket, *s.offers.get(&manual.action)?)));
        // The user is waiting now, so do not run the action whenever the node returns.
        let is_late = now >= incident.since + START_TIMEOUT;
        return match offer {
            _ if is_late => Some(IncidentCommand::Say { number }),
            Some((ticket, offer)) => Some(IncidentCommand::Begin {
                number,
                node: manual.node,
                ticket,
                offer,
            }),
            None => None,
        };
    }
    let when = when(facts, &incident.when)?;
    if when.dry_run {
        return Some(IncidentCommand::Say { number });
    }
    if now < incident.since + backoff(incident.tries) {
        return None;
    }
    let subject = &incident.cause.name;
    let action = incident.action(facts)?;
    let runners = runners(facts, when, action, Some(subject), reported);
    if let Some((node, place)) = failed_server(facts, when, subject)
        && is_service_action(facts, when, action, reported)
    {
        // After the server's return, the action would restart a healthy service.
        let is_for_fault = incident.cause.event == SERVER_DOWN && !incident.undo;
        match observed_health_at(facts, place) {
            _ if !is_for_fault => {}
            ObservedHealth::Up => return Some(IncidentCommand::Forget { number }),
            ObservedHealth::Down(_) if !facts.is_restarting(node) => {}
            ObservedHealth::Down(_) | ObservedHealth::Between => return None,
        }
    }
    // After a failure, try the next node.
    let turn = (incident.tries as usize).checked_rem(runners.len())?;
    let (node, ticket, offer) = runners[turn];
    Some(IncidentCommand::Begin {
        number,
        node,
        ticket,
        offer,
    })
}

/// The server that `subject` names, with its node, unless the trigger's label selects other nodes.
fn failed_server<'a>(
    facts: &'a Facts,
    when: &Trigger,
    subject: &str,
) -> Option<(NodeId, Placement<'a>)> {
    let place = placement::named(facts, subject)?;
    let mut members = facts.members.keys().copied();
    let node = members.find(|node| facts.hosts(*node, &place) && has_label(facts, when, *node))?;
    Some((node, place))
}

fn is_service_action<'a>(
    facts: &Facts,
    when: &Trigger,
    action: &str,
    reported: impl Fn(NodeId) -> Option<&'a ActionReport>,
) -> bool {
    let members = facts.members.keys().copied();
    let selected = members.filter(|node| has_label(facts, when, *node));
    let reports = selected.filter_map(reported);
    let mut offers = reports.filter_map(|report| report.offers.get(action));
    offers.any(|offer| offer.is_service)
}

fn has_label(facts: &Facts, when: &Trigger, node: NodeId) -> bool {
    let own = facts.node_labels.get(&node);
    let label = when.label.as_ref();
    label.is_none_or(|label| own.is_some_and(|own| own.labels.contains(label)))
}

/// Backoff before the next attempt: 1 s, 2 s, 4 s, ...
fn backoff(tries: u32) -> Duration {
    match tries.checked_sub(1) {
        None => Duration::ZERO,
        Some(before) => Duration::from_secs(1 << before.min(11)).min(BACKOFF_MAX),
    }
}

/// The nodes that can run `action` for an event of `subject`: first that of a failed server, and
/// then the others by name. Nodes that are drained or in maintenance qualify only if no other does.
pub fn runners<'a>(
    facts: &Facts,
    when: &Trigger,
    action: &str,
    subject: Option<&str>,
    reported: impl Fn(NodeId) -> Option<&'a ActionReport>,
) -> Vec<(NodeId, RunTicket, ActionOffer)> {
    let members = facts
        .members
        .values()
        .filter(|m| has_label(facts, when, m.id));
    let mut able: Vec<_> = members
        .filter_map(|m| {
            let reported = reported(m.id)?;
            Some((m, reported.ticket, *reported.offers.get(action)?))
        })
        .collect();
    able.sort_by_key(|(m, ..)| (facts.node_admin.contains_key(&m.id), &m.name));
    let is_in = |id| !facts.node_admin.contains_key(id);
    let ready = able.iter().filter(|(m, ..)| is_in(&m.id)).count();
    able.truncate(if ready == 0 { able.len() } else { ready });
    if let Some((node, _)) = subject.and_then(|subject| failed_server(facts, when, subject)) {
        able.sort_by_key(|(m, ..)| m.id != node);
        // On any other node, the action would restart a healthy service.
        if is_service_action(facts, when, action, &reported) {
            able.retain(|(m, ..)| m.id == node);
        }
    }
    let each = able.into_iter();
    each.map(|(m, ticket, offer)| (m.id, ticket, offer))
        .collect()
}

/// Opens incidents for servers that have been down for long enough.
fn due(facts: &Facts, now: Timestamp, epoch: Epoch) -> Vec<IncidentCommand> {
    // After a power cut, all servers have been down for hours but are about to return. A new VIP
    // owner therefore restarts the timer.
    let Some(holds) = facts.owner.as_ref().filter(|h| h.epoch == epoch) else {
        return Vec::new();
    };
    let mut steps = Vec::new();
    for when in &facts.config.triggers {
        let TriggerCondition::Down { down_for, .. } = when.on else {
            continue;
        };
        for (server, since) in down(facts, when) {
            let is_due = now >= since.max(holds.since) + down_for;
            if is_due && !is_known(facts, &when.name, server, since) {
                let when = when.name.clone();
                steps.push(IncidentCommand::Open { when, server });
            }
        }
    }
    steps
}

/// The trigger's servers that are down, and since when.
fn down<'a>(
    facts: &'a Facts,
    when: &'a Trigger,
) -> impl Iterator<Item = (ServerId, Timestamp)> + 'a {
    let of_it = placement::all(facts).filter(|p| when.on.has(&p.backend.name, &p.server.name));
    of_it.filter_map(|p| match (p.id, observed_health_at(facts, p)) {
        (id, ObservedHealth::Down(since)) => Some((id, since)),
        _ => None,
    })
}

/// A node's own turns. They are lost when the agent stops, which the leader detects from the
/// ticket.
#[derive(Debug)]
pub struct ActionRunner {
    me: NodeId,
    life: u64,
    began: Instant,
    turns: BTreeMap<u64, (u32, Option<RunResult>)>,
}

/// An action to run now. Report its result to [`ActionRunner::ended`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionRun {
    pub number: u64,
    pub turn: u32,
    /// The action's name in `agent.toml`.
    pub action: String,
    pub variables: Vec<(&'static str, String)>,
    /// A user has requested it.
    pub manual: bool,
    pub repair: Option<Repair>,
}

impl ActionRunner {
    /// `life` must be random, so that an agent never takes a turn that was granted before its
    /// restart.
    pub const fn new(me: NodeId, life: u64, now: Instant) -> ActionRunner {
        ActionRunner {
            me,
            life,
            began: now,
            turns: BTreeMap::new(),
        }
    }

    /// The actions to start according to `facts`, which may be stale.
    pub fn step(&mut self, facts: &Facts, now: Instant) -> Vec<ActionRun> {
        let open = &facts.incidents.open;
        self.turns.retain(|number, (turn, _)| {
            let known = open.get(number).and_then(|i| i.open_turn());
            known.is_some_and(|t| t.number == *turn && t.node == self.me)
        });
        let mut runs = Vec::new();
        for (number, incident) in open {
            let turn = incident.open_turn().filter(|t| t.node == self.me);
            // Nothing is known about turns that were granted before this agent started.
            let turn = turn.filter(|t| t.ticket.life == self.life);
            let Some(turn) = turn.filter(|_| !self.turns.contains_key(number)) else {
                continue;
            };
            let is_late = self.age(now) > millis(START_TIMEOUT).saturating_add(turn.ticket.age);
            let action = incident.action(facts);
            let (ended, run) = match action {
                Some(action) if incident.stands == IncidentState::Runs && !is_late => {
                    let run = ActionRun {
                        number: *number,
                        turn: turn.number,
                        action: action.to_owned(),
                        variables: variables(facts, *number, incident),
                        manual: incident.is_requested_by_user(),
                        repair: incident.repair.clone(),
                    };
                    (None, Some(run))
                }
                _ => {
                    let text = "the node received the request too late".to_owned();
                    let how = RunOutcome::NotBegun;
                    (Some(RunResult { how, text }), None)
                }
            };
            self.turns.insert(*number, (turn.number, ended));
            runs.extend(run);
        }
        runs
    }

    /// Records the result of a turn.
    pub fn ended(&mut self, number: u64, turn: u32, ended: RunResult) {
        if let Some((known, result)) = self.turns.get_mut(&number)
            && *known == turn
        {
            *result = Some(ended);
        }
    }

    /// Whether an action is running here or its result is not yet committed.
    pub fn is_busy(&self) -> bool {
        !self.turns.is_empty()
    }

    /// The report for the leader.
    pub fn report(&self, offers: BTreeMap<String, ActionOffer>, now: Instant) -> ActionReport {
        let (life, age) = (self.life, self.age(now));
        ActionReport {
            ticket: RunTicket { life, age },
            offers,
            turns: self.turns.clone(),
            requests: Vec::new(),
        }
    }

    fn age(&self, now: Instant) -> u64 {
        millis(now.saturating_since(self.began))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The environment variables that tell an action why it runs. `HA_INCIDENT` is the same for every
/// attempt and unique across all clusters.
pub fn variables(facts: &Facts, number: u64, incident: &Incident) -> Vec<(&'static str, String)> {
    let cause = &incident.cause;
    let (cluster, generation) = (facts.cluster_id, facts.generation());
    let step = if incident.undo { "undo" } else { "do" };
    let mut variables = vec![
        ("HA_INCIDENT", format!("{cluster}-{generation}-{number}")),
        ("HA_STEP", step.to_owned()),
        ("HA_EVENT", cause.event.clone()),
        ("HA_EPOCH", cause.epoch.to_string()),
        ("HA_SINCE", cause.at.to_string()),
    ];
    if incident.manual.is_none() {
        variables.push(("HA_WHEN", incident.when.clone()));
    }
    match (cause.event.as_str(), cause.name.split_once('/')) {
        ("backend-down", _) => variables.push(("HA_BACKEND", cause.name.clone())),
        (_, Some((backend, server))) => {
            variables.push(("HA_BACKEND", backend.to_owned()));
            variables.push(("HA_SERVER", server.to_owned()));
            let id = facts.server_id(backend, server);
            let place = id.and_then(|id| placement::of(facts, id));
            if let Some(node) = place.as_ref().and_then(|p| p.server.node.as_ref()) {
                variables.extend(node_variables(facts, node));
            }
            if let Some(address) = place.and_then(|p| p.address()) {
                variables.push(("HA_SERVER_ADDRESS", address.to_string()));
            }
        }
        _ => variables.extend(node_variables(facts, &cause.name)),
    }
    variables
}

/// A node that has left the cluster has no address.
fn node_variables(facts: &Facts, name: &str) -> Vec<(&'static str, String)> {
    let mut variables = vec![("HA_NODE", name.to_owned())];
    if let Some(member) = facts.member_named(name) {
        variables.push(("HA_NODE_HOST", member.address.to_string()));
    }
    variables
}

#[cfg(test)]
mod tests;
