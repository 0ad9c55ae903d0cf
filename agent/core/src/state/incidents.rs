//! The replicated state of incidents. A step is accepted only if it follows from the previous one,
//! whichever node proposes it.

use super::{Facts, plain};
use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::Timestamp;
use crate::model::{AdminState, Trigger, TriggerCondition};
use crate::state::command::{AdminChange, AdminTarget, CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::events::filter::classify;
use crate::state::placement::{self, Placement};
use crate::state::repairs::{ATTEMPTS_WINDOW, Repair};
use crate::state::stored_text;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Limit on open incidents. Further triggers only produce an event.
pub const INCIDENTS_MAX: usize = 256;

/// The notification event names that a trigger's `on` accepts.
pub const TRIGGER_EVENTS: &[&str] = &[
    "holder-changed",
    SERVER_DOWN,
    "server-up",
    "backend-down",
    "node-joined",
    "node-left",
];

pub const SERVER_DOWN: &str = "server-down";

/// The event name of a manual run.
pub const MANUAL_EVENT: &str = "ordered";

/// Time from a node's offer until it must have started the action.
pub const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Characters of an action's output that are retained.
pub const OUTPUT_MAX: usize = 1000;

/// How long the result of a manual run can be queried. Afterwards it is only in the event log.
pub const MANUAL_RETENTION: Duration = Duration::from_secs(600);

/// Limit on the length of a `track` chain.
const TRACKED_MAX: usize = 8;

/// The open incidents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Incidents {
    /// The highest number assigned so far.
    pub last: u64,
    /// By number, at most [`INCIDENTS_MAX`].
    pub open: BTreeMap<u64, Incident>,
}

/// An occurrence for which an action runs once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    /// The name of the trigger. Empty for a manual run.
    pub when: String,
    pub manual: Option<ManualRun>,
    /// Set if the node has requested the manual run itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<Repair>,
    pub cause: IncidentCause,
    /// The next or last run is the undo action, because the server has recovered.
    pub undo: bool,
    pub stands: IncidentState,
    /// When the incident entered its current state.
    pub since: Timestamp,
    /// The latest turn.
    pub turn: Option<RunGrant>,
    /// Unsuccessful attempts since a user last intervened.
    pub tries: u32,
    /// An attempt may have had an effect.
    pub touched: bool,
    /// The result of the last attempt.
    #[serde(rename = "said")]
    pub result: String,
}

/// An action that was requested for one node. It is never retried on any node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ManualRun {
    pub node: NodeId,
    /// The action's name in that node's `agent.toml`.
    pub action: String,
}

/// The cause of an incident, as recorded at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IncidentCause {
    /// One of [`TRIGGER_EVENTS`], [`MANUAL_EVENT`], or the fault of a repair.
    pub event: String,
    /// The subject: a server as `backend/server`, a backend or a node.
    pub name: String,
    /// The server whose recovery ends the incident. `None` for an event.
    pub server: Option<ServerId>,
    /// When the event occurred or the server went down.
    pub at: Timestamp,
    /// The VIP owner's epoch at the time. For a change of owner, the new epoch.
    pub epoch: Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum IncidentState {
    /// Waiting for a capable node, for an earlier incident, or for the next attempt.
    Waits,
    /// A node has the turn.
    Runs,
    /// The action succeeded. The incident is retained until the server recovers.
    Done,
    /// The action failed and runs again only if a user retries it.
    Failed,
    /// The node was lost, so the action may or may not have run. A user must decide.
    Unknown,
    /// Nothing more runs. The incident is retained until the server recovers.
    Dropped,
}

impl IncidentState {
    pub const fn word(self) -> &'static str {
        match self {
            IncidentState::Waits => "waits",
            IncidentState::Runs => "runs",
            IncidentState::Done => "done",
            IncidentState::Failed => "failed",
            IncidentState::Unknown => "unknown",
            IncidentState::Dropped => "dropped",
        }
    }

    /// Whether only a user can move the incident on.
    pub const fn needs_user(self) -> bool {
        matches!(self, IncidentState::Failed | IncidentState::Unknown)
    }
}

/// Permission for one node to run an action once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RunGrant {
    /// Sequence number within the incident.
    pub number: u32,
    pub node: NodeId,
    /// The ticket from the node's offer.
    pub ticket: RunTicket,
    /// The action may be repeated if its outcome is unknown.
    pub idempotent: bool,
    /// The action has ended by this time, even if no result is reported.
    pub until: Timestamp,
}

/// Identifies a node's offer. An offer expires after [`START_TIMEOUT`] or when the agent restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RunTicket {
    /// Chosen at random when the agent starts. 0 means no offer.
    pub life: u64,
    /// The agent's uptime in milliseconds, including suspended time.
    pub age: u64,
}

/// An action in `agent.toml` that a node can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ActionOffer {
    pub idempotent: bool,
    /// The action ends within this time.
    pub timeout: Duration,
    /// It starts, stops or restarts a service of its node.
    #[serde(skip)]
    pub is_service: bool,
}

/// How a turn ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RunResult {
    pub how: RunOutcome,
    /// Exit code, duration and output, in one line.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RunOutcome {
    /// The action succeeded.
    Done,
    /// The action started and failed.
    Failed,
    /// The action did not start.
    NotBegun,
    /// The node failed or became unreachable.
    Lost,
}

/// A step of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum IncidentCommand {
    /// A server has been down for the trigger's `down_for`.
    Open { when: String, server: ServerId },
    /// Gives the turn to a node.
    Begin {
        number: u64,
        node: NodeId,
        ticket: RunTicket,
        offer: ActionOffer,
    },
    /// Ends a turn.
    End {
        number: u64,
        turn: u32,
        ended: RunResult,
    },
    /// The server has recovered or been removed.
    Over { number: u64 },
    /// Logs the incident without running anything.
    Say { number: u64 },
    /// A user retries the action.
    Retry { number: u64 },
    /// A user cancels all further runs.
    Forget { number: u64 },
    /// A user requests a manual run.
    Run {
        manual: ManualRun,
        /// Set if the action may interrupt the node's servers. The run is then refused whenever a
        /// drain by the owner of this maintenance lock would be. `None` skips that check.
        interrupts: Option<String>,
    },
    /// A node requests the repair of its own service.
    Repair { run: ManualRun, repair: Repair },
}

impl Incident {
    /// The next or last action. `None` if it is no longer configured.
    pub fn action<'a>(&'a self, facts: &'a Facts) -> Option<&'a str> {
        if let Some(manual) = &self.manual {
            return Some(&manual.action);
        }
        let when = when(facts, &self.when)?;
        if self.undo {
            when.undo.as_deref()
        } else {
            Some(&when.action)
        }
    }

    pub const fn is_requested_by_user(&self) -> bool {
        self.manual.is_some() && self.repair.is_none()
    }

    /// Whether this is a manual run that has ended.
    pub const fn is_manual_and_over(&self) -> bool {
        self.manual.is_some() && !matches!(self.stands, IncidentState::Waits | IncidentState::Runs)
    }

    /// The turn, if it is running or its outcome is unknown.
    pub fn open_turn(&self) -> Option<&RunGrant> {
        let open = matches!(self.stands, IncidentState::Runs | IncidentState::Unknown);
        self.turn.as_ref().filter(|_| open)
    }

    fn set_state(&mut self, stands: IncidentState, at: Timestamp) {
        (self.stands, self.since) = (stands, at);
    }
}

pub(crate) fn when<'a>(facts: &'a Facts, name: &str) -> Option<&'a Trigger> {
    facts.config.triggers.iter().find(|w| w.name == name)
}

/// The trigger name and subject of an event. `None` if the event cannot fire a trigger.
fn trigger_event(what: &EventKind) -> Option<(&'static str, &str)> {
    let word = classify(what).0;
    let word = TRIGGER_EVENTS.iter().find(|known| **known == word)?;
    let name = match what {
        EventKind::OwnerChanged { node, .. }
        | EventKind::MemberAdded { node, .. }
        | EventKind::MemberAdmitted { node, .. }
        | EventKind::MemberRemoved { node } => node,
        EventKind::ServerWentUp { server, .. } | EventKind::ServerWentDown { server, .. } => server,
        EventKind::BackendWentDown { backend } => backend,
        _ => return None,
    };
    Some((word, name))
}

/// A server's health as triggers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObservedHealth {
    Up,
    /// Its checks have been failing since this time or earlier.
    Down(Timestamp),
    /// In maintenance or warming up.
    Between,
}

/// `None` if the server is no longer configured.
fn observed_health(facts: &Facts, server: ServerId) -> Option<ObservedHealth> {
    placement::of(facts, server).map(|place| observed_health_at(facts, place))
}

/// Uses the server's checks, or those of the server that it tracks.
pub(crate) fn observed_health_at<'a>(facts: &'a Facts, mut place: Placement<'a>) -> ObservedHealth {
    let admin = facts.effective_admin(place.id, place.node_id());
    if admin.state == AdminState::Maintenance {
        return ObservedHealth::Between;
    }
    for _ in 0..TRACKED_MAX {
        let tracked = place.server.track.as_ref();
        let tracked = tracked.and_then(|t| facts.server_id(&t.backend, &t.server));
        match tracked.and_then(|id| placement::of(facts, id)) {
            Some(other) => place = other,
            None => break,
        }
    }
    let forced_up = facts.forced_health(place.id) == Some(true);
    match facts.health.get(&place.id) {
        Some(health) if !health.up && !forced_up => {
            if health.warms {
                ObservedHealth::Between
            } else {
                ObservedHealth::Down(health.since)
            }
        }
        _ => ObservedHealth::Up,
    }
}

/// Whether the incident's server has recovered or been removed.
pub(crate) fn is_over(facts: &Facts, incident: &Incident) -> bool {
    let server = incident.cause.server.filter(|_| !incident.undo);
    server.is_some_and(|id| matches!(observed_health(facts, id), None | Some(ObservedHealth::Up)))
}

/// Whether this is a manual run whose result has been retained for long enough.
pub(crate) fn is_expired_manual_run(incident: &Incident, now: Timestamp) -> bool {
    let retention = match incident.repair {
        Some(_) => ATTEMPTS_WINDOW,
        None => MANUAL_RETENTION,
    };
    incident.is_manual_and_over()
        && !incident.is_abandoned_repair()
        && now >= incident.since + retention
}

/// Whether this outage already has an incident. One from an earlier outage that awaits a user does
/// not count.
pub(crate) fn is_known(facts: &Facts, when: &str, server: ServerId, since: Timestamp) -> bool {
    let mut open = facts.incidents.open.values();
    open.any(|i| {
        i.when == when
            && i.cause.server == Some(server)
            && (i.cause.at == since || !i.stands.needs_user())
    })
}

/// Reduces a program's output to one printable line of at most [`OUTPUT_MAX`] characters.
pub fn one_line(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let line = lines.join(" | ");
    let plain = crate::base::text::printable(&line);
    plain.chars().take(OUTPUT_MAX).collect()
}

/// The kinds of incident events. The second means that a user must act.
const KIND: &str = "action";
const KIND_FAILED: &str = "action-failed";
/// Allowance for clock drift between two nodes during a turn.
const MARGIN: Duration = Duration::from_secs(5);

impl Facts {
    pub(super) fn incident(
        &mut self,
        order: &IncidentCommand,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let number = match order {
            IncidentCommand::Open { when, server } => return self.open(when, *server, at),
            IncidentCommand::Run { manual, interrupts } => {
                return self.open_manual(manual, interrupts.as_deref(), at, by);
            }
            IncidentCommand::Repair { run, repair } => return self.open_repair(run, repair, at),
            IncidentCommand::Begin { number, .. }
            | IncidentCommand::End { number, .. }
            | IncidentCommand::Over { number }
            | IncidentCommand::Say { number }
            | IncidentCommand::Retry { number }
            | IncidentCommand::Forget { number } => *number,
        };
        let known = self.incidents.open.get(&number);
        let mut incident = known.cloned().ok_or(Rejection::IncidentUnknown(number))?;
        let stepped = self.step(number, &mut incident, order, at);
        let (stays, text) = stepped.ok_or(Rejection::IncidentMoved(number))?;
        if incident.repair.is_some() && matches!(order, IncidentCommand::End { .. }) {
            self.note_repair(number, incident.repair_report(), at);
        } else if !text.is_empty() && (incident.repair.is_none() || !by.is_empty()) {
            // The user who requested a manual run is already waiting for its result.
            let failed = incident.stands.needs_user() && incident.manual.is_none();
            let kind = if failed { KIND_FAILED } else { KIND };
            self.note((number, &incident.when), kind, &text, at, by);
        }
        let incidents = Arc::make_mut(&mut self.incidents);
        if stays {
            incidents.open.insert(number, incident);
        } else {
            incidents.open.remove(&number);
        }
        Ok(Outcome::Done)
    }

    /// Applies a step. Returns whether the incident stays open and the event text, or `None` if the
    /// step is not allowed in this state.
    fn step(
        &self,
        number: u64,
        i: &mut Incident,
        order: &IncidentCommand,
        at: Timestamp,
    ) -> Option<(bool, String)> {
        let action = i.action(self).unwrap_or("what it ran").to_owned();
        let configured = when(self, &i.when);
        let is_manual = i.manual.is_some();
        let has_undo = configured.is_some_and(|w| w.undo.is_some());
        let lasts = i.cause.server.is_some() && !i.undo;
        let before = i.stands;
        match (order, before) {
            (
                IncidentCommand::Begin {
                    node,
                    ticket,
                    offer,
                    ..
                },
                IncidentState::Waits,
            ) if i.manual.as_ref().is_none_or(|m| m.node == *node) => {
                let member = self.members.get(node)?;
                i.set_state(IncidentState::Runs, at);
                i.turn = Some(RunGrant {
                    number: i.turn.map_or(0, |t| t.number) + 1,
                    node: *node,
                    ticket: *ticket,
                    idempotent: offer.idempotent,
                    until: at + START_TIMEOUT + offer.timeout + MARGIN,
                });
                let why = cause_text(i);
                Some((true, format!("{} runs {action}: {why}", member.name)))
            }
            (
                IncidentCommand::End { turn, ended, .. },
                IncidentState::Runs | IncidentState::Unknown,
            ) => {
                let turn = i.turn.filter(|t| t.number == *turn)?;
                let (stands, template) = self.after(number, i, ended, turn);
                i.set_state(stands, at);
                i.result = one_line(&ended.text);
                let text = template.fill(&[&action, &self.node_name(turn.node), &i.result]);
                let stays = (stands != IncidentState::Done || lasts) && configured.is_some();
                Some((stays || is_manual, text))
            }
            (IncidentCommand::Over { .. }, _)
                if is_expired_manual_run(i, at) || i.is_abandoned_repair() =>
            {
                Some((false, String::new()))
            }
            (
                IncidentCommand::Over { .. },
                IncidentState::Waits | IncidentState::Done | IncidentState::Dropped,
            ) if is_over(self, i) => {
                // A server that was removed has not recovered.
                let is_there = i
                    .cause
                    .server
                    .and_then(|id| observed_health(self, id))
                    .is_some();
                let undone = has_undo && is_there && i.touched && before != IncidentState::Dropped;
                let text = if before == IncidentState::Waits && !i.touched {
                    stored_text::RUN_UNNECESSARY.fill(&[&i.cause.name, &action])
                } else {
                    String::new()
                };
                i.set_state(IncidentState::Waits, at);
                (i.undo, i.tries) = (true, 0);
                Some((undone, text))
            }
            (IncidentCommand::Say { .. }, IncidentState::Waits) if is_manual => {
                i.set_state(IncidentState::Dropped, at);
                i.result = stored_text::RUN_NOT_OFFERED.fill(&[&i.cause.name]);
                Some((true, format!("{action}: {}", i.result)))
            }
            (IncidentCommand::Say { .. }, IncidentState::Waits) => {
                i.set_state(IncidentState::Dropped, at);
                let text = format!("{action} would be run (dry_run): {}", cause_text(i));
                Some((lasts, text))
            }
            (
                IncidentCommand::Retry { .. },
                IncidentState::Waits | IncidentState::Failed | IncidentState::Unknown,
            ) if !is_manual => {
                i.set_state(IncidentState::Waits, at);
                i.tries = 0;
                Some((true, stored_text::RUN_RETRIED.fill(&[&action])))
            }
            (
                IncidentCommand::Forget { .. },
                IncidentState::Waits
                | IncidentState::Done
                | IncidentState::Failed
                | IncidentState::Unknown,
            ) => {
                i.set_state(IncidentState::Dropped, at);
                // A user may be waiting for the result.
                let is_waited_for = is_manual && before == IncidentState::Waits;
                if is_waited_for {
                    stored_text::RUN_CANCELLED.stored.clone_into(&mut i.result);
                }
                Some((
                    lasts || is_waited_for,
                    stored_text::INCIDENT_DROPPED.stored.to_owned(),
                ))
            }
            _ => None,
        }
    }

    /// The state after a turn ends, and the template of its event.
    fn after(
        &self,
        number: u64,
        i: &mut Incident,
        ended: &RunResult,
        turn: RunGrant,
    ) -> (IncidentState, stored_text::StoredText) {
        i.touched |= ended.how != RunOutcome::NotBegun;
        i.tries += u32::from(ended.how != RunOutcome::Done);
        let mut later = self.incidents.open.range(number + 1..);
        // An incident is not retried automatically after a newer event of the same trigger, because
        // it would take effect last. Newer incidents wait while it runs, but they may have come and
        // gone while its outcome was unknown.
        let is_last = i.cause.server.is_some()
            || i.stands == IncidentState::Runs && !later.any(|(_, l)| l.when == i.when);
        let is_last = is_last && i.manual.is_none();
        let again = turn.idempotent && is_last;
        match ended.how {
            RunOutcome::Done => (IncidentState::Done, stored_text::RUN_SUCCEEDED),
            RunOutcome::NotBegun if is_last => (IncidentState::Waits, stored_text::RUN_NOT_STARTED),
            RunOutcome::NotBegun => (IncidentState::Failed, stored_text::RUN_NOT_STARTED),
            RunOutcome::Failed if again => (IncidentState::Waits, stored_text::RUN_FAILED_RETRYING),
            RunOutcome::Failed => (IncidentState::Failed, stored_text::RUN_FAILED),
            RunOutcome::Lost if again => (IncidentState::Waits, stored_text::RUN_LOST_RETRYING),
            RunOutcome::Lost => (IncidentState::Unknown, stored_text::RUN_LOST),
        }
    }

    fn open(&mut self, name: &str, server: ServerId, at: Timestamp) -> CommandResult {
        let names = self.server_name(server);
        let (backend, of_server) = names.ok_or(Rejection::ServerUnknown(server))?;
        let is_meant = when(self, name).is_some_and(|w| w.on.has(backend, of_server));
        let since = match observed_health(self, server) {
            Some(ObservedHealth::Down(since))
                if is_meant && !is_known(self, name, server, since) =>
            {
                since
            }
            _ => return Err(Rejection::IncidentMoved(self.incidents.last)),
        };
        let cause = IncidentCause {
            event: SERVER_DOWN.to_owned(),
            name: format!("{backend}/{of_server}"),
            server: Some(server),
            at: since,
            epoch: self.owner.as_ref().map_or(Epoch::default(), |h| h.epoch),
        };
        if self.begin_incident(name, cause, at) {
            return Ok(Outcome::Done);
        }
        let what = stored_text::TABLE_INCIDENTS.stored.to_owned();
        Err(Rejection::TooMany(what, INCIDENTS_MAX as u64))
    }

    /// Opens an incident for a manual run.
    fn open_manual(
        &mut self,
        manual: &ManualRun,
        interrupts: Option<&str>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let node = manual.node;
        let name = self.member_name(node)?;
        if let Some(lock) = interrupts {
            let out = AdminChange {
                state: AdminState::Maintenance,
                lock: lock.to_owned(),
                ..AdminChange::default()
            };
            let target = AdminTarget::Node(node);
            self.clone().set_admin(&target, &out, false, at, by)?;
        }
        let text = stored_text::RUN_REQUESTED.fill(&[&manual.action, &name]);
        let number = self.open_run(manual, MANUAL_EVENT, at)?;
        self.note((number, ""), KIND, &text, at, by);
        Ok(Outcome::Incident(number))
    }

    fn member_name(&self, node: NodeId) -> Result<String, Rejection> {
        let name = self.members.get(&node).map(|member| member.name.clone());
        name.ok_or_else(|| Rejection::NodeUnknown(node.to_string()))
    }

    /// Opens an incident for a run on one node, and returns its number.
    pub(super) fn open_run(
        &mut self,
        manual: &ManualRun,
        event: &str,
        at: Timestamp,
    ) -> Result<u64, Rejection> {
        let cause = IncidentCause {
            event: event.to_owned(),
            name: self.member_name(manual.node)?,
            server: None,
            at,
            epoch: self.owner.as_ref().map_or(Epoch::default(), |h| h.epoch),
        };
        if !self.begin_incident("", cause, at) {
            let what = stored_text::TABLE_INCIDENTS.stored.to_owned();
            return Err(Rejection::TooMany(what, INCIDENTS_MAX as u64));
        }
        let incidents = Arc::make_mut(&mut self.incidents);
        let number = incidents.last;
        if let Some(incident) = incidents.open.get_mut(&number) {
            incident.manual = Some(manual.clone());
        }
        Ok(number)
    }

    /// Opens an incident, and returns false if the table is full. A finished manual run is evicted
    /// to make room.
    fn begin_incident(&mut self, when: &str, cause: IncidentCause, at: Timestamp) -> bool {
        if self.incidents.open.len() >= INCIDENTS_MAX {
            let mut open = self.incidents.open.iter();
            let Some(oldest) = open.find(|(_, i)| i.is_manual_and_over()).map(|(n, _)| *n) else {
                return false;
            };
            Arc::make_mut(&mut self.incidents).open.remove(&oldest);
        }
        let incidents = Arc::make_mut(&mut self.incidents);
        incidents.last += 1;
        let incident = Incident {
            when: when.to_owned(),
            manual: None,
            repair: None,
            cause,
            undo: false,
            stands: IncidentState::Waits,
            since: at,
            turn: None,
            tries: 0,
            touched: false,
            result: String::new(),
        };
        incidents.open.insert(incidents.last, incident);
        true
    }

    /// Opens an incident for each trigger that matches the event. This happens in the same command,
    /// so that no event is missed.
    pub(super) fn fire_triggers(&mut self, what: &EventKind, at: Timestamp) {
        let Some((word, name)) = trigger_event(what) else {
            return;
        };
        let config = self.config.clone();
        let waits = |on: &TriggerCondition| matches!(on, TriggerCondition::Events(words) if words.iter().any(|w| w == word));
        for when in config.triggers.iter().filter(|w| waits(&w.on)) {
            let held = self.owner.as_ref().map_or(Epoch::default(), |h| h.epoch);
            let cause = IncidentCause {
                event: word.to_owned(),
                name: name.to_owned(),
                server: None,
                at,
                epoch: match what {
                    EventKind::OwnerChanged { epoch, .. } => *epoch,
                    _ => held,
                },
            };
            self.stop_earlier_retries(&when.name);
            if !self.begin_incident(&when.name, cause, at) {
                let text =
                    stored_text::RUN_SKIPPED.fill(&[&when.action, &word, &name, &INCIDENTS_MAX]);
                let about = (self.incidents.last, when.name.as_str());
                self.note(about, KIND_FAILED, &text, at, "");
            }
        }
    }

    /// Stops the retries of a trigger's earlier incidents when a newer event occurs.
    fn stop_earlier_retries(&mut self, when: &str) {
        let tried =
            |i: &Incident| i.when == when && i.stands == IncidentState::Waits && i.tries > 0;
        if self.incidents.open.values().any(tried) {
            let open = &mut Arc::make_mut(&mut self.incidents).open;
            for incident in open.values_mut().filter(|i| tried(i)) {
                incident.stands = IncidentState::Failed;
            }
        }
    }

    /// Drops the incidents of removed triggers, except those that are running.
    pub(super) fn prune_incidents(&mut self) {
        let config = self.config.clone();
        let stays = |i: &Incident| {
            i.stands == IncidentState::Runs
                || i.manual.is_some()
                || config.triggers.iter().any(|w| w.name == i.when)
        };
        if !self.incidents.open.values().all(stays) {
            let incidents = Arc::make_mut(&mut self.incidents);
            incidents.open.retain(|_, i| stays(i));
        }
    }

    fn note(
        &mut self,
        (number, when): (u64, &str),
        kind: &str,
        text: &str,
        at: Timestamp,
        by: &str,
    ) {
        let of = if when.is_empty() { "" } else { ", " };
        let text = plain(&format!("incident {number}{of}{when}: {text}"));
        let kind = kind.to_owned();
        self.event(at, EventKind::Note { kind, text }, by);
    }
}

/// The cause of a run, as a stored text.
fn cause_text(incident: &Incident) -> String {
    let IncidentCause {
        event, name, at, ..
    } = &incident.cause;
    if incident.manual.is_some() {
        return stored_text::CAUSE_MANUAL.stored.to_owned();
    }
    match (incident.cause.server, incident.undo) {
        (Some(_), false) => stored_text::CAUSE_SERVER_DOWN.fill(&[name, at]),
        (Some(_), true) => format!("server {name} is back"),
        (None, _) => format!("{event}: {name}"),
    }
}
