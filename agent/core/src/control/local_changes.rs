//! The changes that a survivor keeps until a leader has decided on them.
//!
//! They overlay the replicated state, but add no events and no sequence numbers to it. A change
//! applies only while the replicated state of its target is the one on which it was made, so its
//! own commit ends it too.

use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::AdminState;
use crate::state::command::{AdminTarget, Command, Rejection, StampedCommand};
use crate::state::events::EventKind;
use crate::state::{ClusterState, Facts, OverrideRecord};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Beyond this many audit events, the oldest is dropped.
const NOTES_MAX: usize = 1024;
/// Matches no revision. That of an override returns to 0 when the override is cleared.
const SUPERSEDED: u64 = u64::MAX;

/// Why a survivor does not accept a command.
#[derive(Debug, PartialEq, Eq)]
pub enum LocalRefusal {
    NeedsQuorum,
    Rejected(Rejection),
}

/// A command for one node, server or plan, or an audit event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalChange {
    pub stamped: StampedCommand,
    /// The revision of the target's replicated state when the change was made.
    pub base: u64,
}

/// A later change replaces an earlier one with the same subject.
#[derive(PartialEq)]
enum Subject<'a> {
    Admin(&'a AdminTarget),
    Override(ServerId),
    Plan(u64),
    Note(&'a str, &'a str),
}

impl Subject<'_> {
    /// `None` for a command that cannot be a local change.
    fn of(command: &Command) -> Option<Subject<'_>> {
        match command {
            Command::SetAdmin { target, order, .. } if order.state == AdminState::Ready => {
                Some(Subject::Admin(target))
            }
            Command::Override { servers, order, .. } if order.as_ref().is_none_or(|o| o.up) => {
                servers.first().copied().map(Subject::Override)
            }
            Command::PlanDue { number } => Some(Subject::Plan(*number)),
            Command::Note { kind, text } => Some(Subject::Note(kind, text)),
            _ => None,
        }
    }

    fn revision(&self, facts: &Facts) -> u64 {
        match self {
            Subject::Admin(target) => facts.order_of(target),
            Subject::Override(server) => forced(facts, *server).map_or(0, |f| f.since.0),
            Subject::Plan(_) | Subject::Note(..) => 0,
        }
    }
}

impl LocalChange {
    fn subject(&self) -> Option<Subject<'_>> {
        Subject::of(&self.stamped.command)
    }

    fn applies_to(&self, facts: &Facts) -> bool {
        self.subject()
            .is_some_and(|subject| subject.revision(facts) == self.base)
    }

    /// What a leader with the replicated state `facts` proposes: the change, an event that says why
    /// it was dropped, or nothing if its result is in place.
    pub fn proposal(&self, facts: &Facts) -> Option<Command> {
        let mut command = match self.applies_to(facts) {
            true => self.stamped.command.clone(),
            false => self.dropped_event(facts)?,
        };
        match &mut command {
            Command::SetAdmin { expect, .. } => *expect = Some(self.base),
            // An earlier attempt may have recorded it.
            Command::Note { kind, text } => {
                let note = EventKind::Note {
                    kind: kind.clone(),
                    text: text.clone(),
                };
                if facts.events.kept().any(|event| event.what == note) {
                    return None;
                }
            }
            _ => {}
        }
        Some(command)
    }

    fn dropped_event(&self, facts: &Facts) -> Option<Command> {
        let is_out = |target: &AdminTarget| match target {
            AdminTarget::Node(node) => facts.node_admin.contains_key(node),
            AdminTarget::Servers(ids) => ids.iter().any(|id| facts.server_admin.contains_key(id)),
        };
        let is_up = |id: &ServerId| forced(facts, *id).is_some_and(|f| f.up);
        let (name, target) = match &self.stamped.command {
            Command::SetAdmin { target, .. } if is_out(target) => ("ready", target.clone()),
            Command::Override {
                servers,
                order: Some(_),
                ..
            } if !servers.iter().all(is_up) => {
                ("override up", AdminTarget::Servers(servers.clone()))
            }
            _ => return None,
        };
        let (target, at) = (facts.target_names(&target).name(), self.stamped.at);
        Some(Command::Note {
            kind: "admin".to_owned(),
            text: format!(
                "`{name} {target}`, run without quorum at {at}, was dropped because the state has changed meanwhile"
            ),
        })
    }

    fn overlay(&self, facts: &mut Facts) {
        match &self.stamped.command {
            Command::SetAdmin {
                target: AdminTarget::Node(node),
                ..
            } => drop(facts.node_admin.remove(node)),
            Command::SetAdmin {
                target: AdminTarget::Servers(ids),
                ..
            } => facts.server_admin.retain(|id, _| !ids.contains(id)),
            Command::Override { servers, order, .. } => {
                for id in servers {
                    Arc::make_mut(&mut facts.adjusted)
                        .entry(*id)
                        .or_default()
                        .forced = order.as_ref().map(|order| OverrideRecord {
                        up: order.up,
                        until: order.until,
                        since: self.stamped.at,
                        by: self.stamped.by.clone(),
                        reason: order.reason.clone(),
                    });
                }
            }
            Command::PlanDue { .. } => {
                if let Ok(after) = try_on(facts, &self.stamped) {
                    (facts.node_admin, facts.server_admin, facts.planned) =
                        (after.node_admin, after.server_admin, after.planned);
                }
            }
            _ => {}
        }
    }
}

/// The local changes of one node.
#[derive(Debug, Default)]
pub struct LocalChanges {
    /// By number, each with the log index at which a leader has decided on it.
    changes: BTreeMap<u64, (LocalChange, Option<u64>)>,
    last_number: u64,
    /// The log index that the changes had seen. After a restart, the log is replayed up to it.
    seen: u64,
}

/// What a restart must keep: the log index that the changes had seen, and each undecided change with its base.
pub type SavedChanges = (u64, Vec<(StampedCommand, u64)>);

impl LocalChanges {
    pub fn restore((seen, saved): SavedChanges) -> LocalChanges {
        let changes = saved
            .into_iter()
            .map(|(stamped, base)| (LocalChange { stamped, base }, None));
        let changes = BTreeMap::from_iter((1..).zip(changes));
        LocalChanges {
            last_number: changes.len() as u64,
            changes,
            seen,
        }
    }

    pub fn to_saved(&self) -> SavedChanges {
        let undecided = self
            .changes
            .values()
            .filter(|(_, decided)| decided.is_none());
        let saved = undecided.map(|(change, _)| (change.stamped.clone(), change.base));
        (self.seen, saved.collect())
    }

    /// Accepts `ready`, `override up` or an audit event. `facts` is the replicated state.
    ///
    /// # Errors
    /// It is another command, or a leader would reject it.
    pub fn accept(&mut self, facts: &Facts, stamped: &StampedCommand) -> Result<(), LocalRefusal> {
        let (at, command) = (stamped.at, &stamped.command);
        Subject::of(command).ok_or(LocalRefusal::NeedsQuorum)?;
        // Each server's state can change separately.
        let parts: Vec<Command> = match command {
            Command::SetAdmin {
                target: AdminTarget::Servers(ids),
                order,
                ..
            } => ids
                .iter()
                .map(|id| Command::SetAdmin {
                    target: AdminTarget::Servers(vec![*id]),
                    order: order.clone(),
                    force: false,
                    expect: None,
                })
                .collect(),
            Command::SetAdmin { .. } => vec![command.clone()],
            Command::Override {
                servers,
                order: order @ Some(_),
                ..
            } => servers
                .iter()
                .map(|id| Command::Override {
                    servers: vec![*id],
                    order: order.clone(),
                    force: false,
                })
                .collect(),
            Command::Note { kind, text } => vec![Command::Note {
                kind: kind.clone(),
                text: format!("{text} (without quorum, at {at})"),
            }],
            _ => return Err(LocalRefusal::NeedsQuorum),
        };
        try_on(facts, stamped).map_err(LocalRefusal::Rejected)?;
        for part in parts {
            self.add(facts, part.stamp(at, &stamped.by));
        }
        Ok(())
    }

    /// Ends the maintenance windows and the local overrides whose time is over. Returns whether it
    /// ended any. No window begins, because it could take out the last server.
    pub fn expire(&mut self, facts: &Facts, now: Timestamp) -> bool {
        let is_ended = |number| {
            self.all()
                .any(|c| c.subject() == Some(Subject::Plan(number)))
        };
        let windows = facts
            .planned
            .iter()
            .filter(|plan| now >= plan.order.until && !is_ended(plan.number));
        let mut ends = Vec::from_iter(windows.map(|plan| Command::PlanDue {
            number: plan.number,
        }));
        for change in self.all().filter(|change| change.applies_to(facts)) {
            if let Command::Override {
                servers,
                order: Some(order),
                ..
            } = &change.stamped.command
                && order.until.is_some_and(|until| now >= until)
            {
                ends.push(Command::Override {
                    servers: servers.clone(),
                    order: None,
                    force: false,
                });
            }
        }
        let has_ended = !ends.is_empty();
        for end in ends {
            self.add(facts, end.stamp(now, ""));
        }
        has_ended
    }

    fn add(&mut self, facts: &Facts, stamped: StampedCommand) {
        let subject = Subject::of(&stamped.command);
        self.changes
            .retain(|_, (earlier, _)| earlier.subject() != subject);
        let base = subject.map_or(0, |subject| subject.revision(facts));
        self.last_number += 1;
        self.changes
            .insert(self.last_number, (LocalChange { stamped, base }, None));
        let mut notes = self
            .changes
            .iter()
            .filter(|(_, (c, _))| matches!(c.subject(), Some(Subject::Note(..))));
        if let Some((&oldest, _)) = notes.nth_back(NOTES_MAX) {
            self.changes.remove(&oldest);
        }
    }

    fn all(&self) -> impl Iterator<Item = &LocalChange> {
        self.changes.values().map(|(change, _)| change)
    }

    /// The oldest change on which no leader has decided, with its number.
    pub fn next_undecided(&self) -> Option<(u64, LocalChange)> {
        let (number, (change, _)) = self
            .changes
            .iter()
            .find(|(_, (_, decided))| decided.is_none())?;
        Some((*number, change.clone()))
    }

    /// The change stays in effect until this node has applied the log up to `index`.
    pub fn note_decided(&mut self, number: u64, index: u64) {
        if let Some((_, decided)) = self.changes.get_mut(&number) {
            *decided = Some(index);
        }
    }

    /// Returns `facts`, the replicated state at the log index `applied`, with the changes.
    pub fn overlay(&mut self, facts: &Arc<Facts>, applied: u64) -> Arc<Facts> {
        self.changes
            .retain(|_, (_, decided)| decided.is_none_or(|index| applied < index));
        let mut changed = facts.clone();
        self.seen = self.seen.max(applied);
        for (change, _) in self.changes.values_mut() {
            if change.applies_to(facts) {
                change.overlay(Arc::make_mut(&mut changed));
            } else if applied == self.seen {
                change.base = SUPERSEDED;
            }
        }
        changed
    }
}

fn forced(facts: &Facts, server: ServerId) -> Option<&OverrideRecord> {
    facts.adjusted.get(&server)?.forced.as_ref()
}

fn try_on(facts: &Facts, stamped: &StampedCommand) -> Result<Facts, Rejection> {
    let mut state = ClusterState {
        facts: Arc::new(facts.clone()),
        ..ClusterState::default()
    };
    state.apply(stamped)?;
    Ok(Arc::unwrap_or_clone(state.facts))
}
