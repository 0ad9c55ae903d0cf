//! Rates each event in the context of the log: whether a move of the VIP was planned, and which
//! condition the event begins or ends.

use super::condition::{ConditionKind, ConditionNote};
use super::expected::{self, Expectations};
use super::filter::classify;
use super::typed::{HandoverCause, TypedEvent};
use super::{EventKind, EventRecord, EventTarget};
use crate::base::time::Timestamp;
use crate::model::{AdminState, EventFilter, NotifyChannel, Severity};
use crate::state::failover_report::FLAPPING_WINDOW;
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A handover that is older than this does not explain a change of owner, even on slow disks.
const HANDOVER_WITHIN: Duration = Duration::from_secs(45);

/// An owner's further attempt to hand over within this time raises no further alert.
const RETRY_WITHIN: Duration = Duration::from_secs(60);

/// An event and its meaning for notifications.
#[derive(Clone, Copy, Debug)]
pub struct Rated<'a> {
    pub event: &'a EventRecord,
    pub severity: Severity,
    /// No rate limit and no time window may delay it.
    pub is_urgent: bool,
    /// It happened while a failover drill was running, or ends a condition that began then.
    pub is_during_drill: bool,
    /// The node whose restart explains it.
    pub restart_of: Option<&'a str>,
    pub change: Option<ConditionChange<'a>>,
    /// The configuration version under which it happened, or 0 without the context.
    pub config_version: u64,
}

/// The condition that an event begins or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConditionChange<'a> {
    pub kind: ConditionKind,
    pub subject: &'a str,
    /// The severity of the beginning.
    pub severity: Severity,
    pub has_ended: bool,
}

impl<'a> ConditionChange<'a> {
    pub const fn key(&self) -> (ConditionKind, &'a str) {
        (self.kind, self.subject)
    }
}

impl<'a> Rated<'a> {
    /// Rates an event without its context.
    pub fn alone(event: &'a EventRecord) -> Self {
        let plain = classify(&event.what).1;
        let change = |kind, subject, severity, has_ended| ConditionChange {
            kind,
            subject,
            severity,
            has_ended,
        };
        let change = match (&event.what, ConditionNote::of(&event.what)) {
            (_, Some(n)) => Some(change(n.kind, n.subject, n.severity, n.has_ended)),
            (EventKind::ServerWentDown { server, .. }, _) => {
                Some(change(ConditionKind::ServerDown, server, plain, false))
            }
            (EventKind::ServerWentUp { server, .. }, _) => Some(change(
                ConditionKind::ServerDown,
                server,
                Severity::Warning,
                true,
            )),
            (EventKind::BackendWentDown { backend }, _) => {
                Some(change(ConditionKind::BackendDown, backend, plain, false))
            }
            _ => None,
        };
        let began = change.map_or(plain, |c| c.severity);
        let has_ended = change.is_some_and(|c| c.has_ended);
        Rated {
            event,
            severity: if has_ended { Severity::Notice } else { began },
            is_urgent: began == Severity::Critical,
            is_during_drill: false,
            restart_of: None,
            config_version: 0,
            change,
        }
    }

    fn downgrade(&mut self, severity: Severity) {
        self.severity = severity;
        self.change = self.change.map(|c| ConditionChange { severity, ..c });
    }

    /// Whether the event reports an unplanned move of the VIP, or its cause.
    pub fn is_failover(&self) -> bool {
        match &self.event.what {
            EventKind::OwnerChanged { .. } => self.is_urgent,
            what => self.is_urgent && matches!(what.typed(), Some(TypedEvent::Handover { .. })),
        }
    }

    pub fn ends_drill(&self) -> bool {
        self.is_during_drill && self.event.what == EventKind::LockReturned
    }

    /// Whether the event reports two moves of the VIP, neither of which was planned.
    pub const fn is_flapping_alarm(&self) -> bool {
        self.is_urgent && matches!(self.event.what, EventKind::OwnerFlapping { .. })
    }

    /// Whether the channel selects the event, or selects the beginning of what it ends.
    pub fn is_wanted_by(&self, channel: &NotifyChannel) -> bool {
        // This condition gives the alarm about two moves its end. People get both in one alert.
        if let Some(change) = self.change.filter(|c| c.kind == ConditionKind::VipFlapping)
            && (change.has_ended || channel.is_read_by_people())
            && channel.wants(&EventKind::OwnerFlapping {
                node: String::new(),
            })
        {
            return true;
        }
        if !channel.is_read_by_people() {
            return self.is_selected_by(channel);
        }
        // This alert stands in for those that the restart has held back.
        if let Some(overdue) = self.change.filter(|c| c.kind == ConditionKind::NodeOverdue) {
            for kind in expected::KINDS {
                let change = Some(ConditionChange { kind, ..overdue });
                let held_back = Rated { change, ..*self };
                if held_back.is_selected_by(channel) {
                    return true;
                }
            }
        }
        self.restart_of.is_none() && self.is_selected_by(channel)
    }

    fn is_selected_by(&self, channel: &NotifyChannel) -> bool {
        match (&channel.wants, self.change) {
            (EventFilter::From(least), change) => {
                // People get the result of every drill, which may be a warning.
                let is_reminder =
                    matches!(self.event.what.typed(), Some(TypedEvent::LeftOut { .. }));
                let is_for_people = (self.ends_drill() || is_reminder)
                    && channel.is_read_by_people()
                    && *least <= Severity::Warning;
                is_for_people
                    || self.severity >= *least
                    || change.is_some_and(|c| c.severity >= *least)
            }
            (EventFilter::Events(_), None) => channel.wants(&self.event.what),
            (EventFilter::Events(names), Some(change)) => {
                let selects = |name: &String| match name.as_str() {
                    "outage" => {
                        !change.kind.is_cross_check() && change.kind != ConditionKind::ServerDown
                    }
                    "health" => matches!(
                        change.kind,
                        ConditionKind::BackendDown
                            | ConditionKind::ServerDown
                            | ConditionKind::ServerHung
                    ),
                    name => name == change.kind.word(),
                };
                channel.wants(&self.event.what) || names.iter().any(selects)
            }
        }
    }
}

/// What the earlier events say.
#[derive(Default)]
struct Earlier<'a> {
    owner: Option<&'a str>,
    /// The time and the target of the owner's planned handover.
    handover: Option<(Timestamp, &'a str)>,
    /// When the owner last began an unplanned handover.
    forced_at: Option<Timestamp>,
    /// The two latest failovers outside a drill, oldest first.
    failovers: [Option<Timestamp>; 2],
    /// With the severity of their failure.
    servers_down: BTreeMap<&'a str, Severity>,
    config_version: u64,
    is_locked: bool,
    is_drilling: bool,
    /// The open conditions that began during a drill.
    drilled: BTreeSet<(ConditionKind, &'a str)>,
    /// The node that is drained under the maintenance lock.
    drained: Option<&'a str>,
    expectations: Expectations<'a>,
}

impl<'a> Earlier<'a> {
    fn rate(&mut self, facts: &Facts, event: &'a EventRecord) -> Rated<'a> {
        let mut rated = Rated::alone(event);
        let within = |at: Timestamp, limit| event.at.saturating_since(at) <= limit;
        let mut is_planned = false;
        rated.config_version = self.config_version;
        rated.is_during_drill = self.is_drilling;
        if let Some(change) = rated.change {
            rated.is_during_drill |= self.drilled.remove(&change.key()) && change.has_ended;
            if self.is_drilling && !change.has_ended {
                self.drilled.insert(change.key());
            }
        }
        match event.what.typed() {
            Some(TypedEvent::Handover {
                from, to, cause, ..
            }) => {
                self.handover = None;
                // A node that only just became the leader hands over as part of a failover.
                let by_owner = self.owner.is_none_or(|owner| owner == from);
                if by_owner && matches!(cause, HandoverCause::Requested | HandoverCause::Planned) {
                    self.handover = Some((event.at, to));
                } else if by_owner {
                    let before = self.forced_at.replace(event.at);
                    if !before.is_some_and(|at| within(at, RETRY_WITHIN)) {
                        (rated.severity, rated.is_urgent) = (Severity::Warning, true);
                    }
                }
            }
            Some(TypedEvent::Stall { node, .. }) => {
                let node = facts.member_named(node);
                is_planned = node.is_some_and(|n| facts.is_under_maintenance(n.id));
            }
            Some(TypedEvent::Drill { .. }) => {
                (self.is_drilling, rated.is_during_drill) = (self.is_locked, false);
            }
            Some(TypedEvent::Condition(note)) if note.kind == ConditionKind::ServerDown => {
                match note.has_ended {
                    true => self.servers_down.remove(note.subject),
                    false => self.servers_down.insert(note.subject, note.severity),
                };
            }
            _ => {}
        }
        match &event.what {
            EventKind::OwnerChanged { node, .. } => {
                self.forced_at = None;
                let handover = self.handover.take();
                is_planned =
                    handover.is_some_and(|(at, to)| to == node && within(at, HANDOVER_WITHIN));
                rated.is_urgent = true;
                let before = self.owner.replace(node);
                if !is_planned && !self.is_drilling && before.is_some_and(|before| before != node) {
                    self.failovers = [self.failovers[1], Some(event.at)];
                }
            }
            EventKind::OwnerFlapping { .. } => {
                is_planned = self.failovers[1] != Some(event.at)
                    || !self.failovers[0].is_some_and(|at| within(at, FLAPPING_WINDOW));
            }
            EventKind::ServerWentDown { server, .. } => {
                let node = self.drained.and_then(|name| facts.member_named(name));
                let mut local = node
                    .into_iter()
                    .flat_map(|n| placement::on_node(facts, n.id));
                if local.any(|place| place.name() == *server) {
                    rated.downgrade(Severity::Notice);
                }
                let highest = self.servers_down.entry(server).or_insert(rated.severity);
                *highest = rated.severity.max(*highest);
            }
            EventKind::ServerWentUp { server, .. } => {
                // The end of a warm-up follows no failure.
                let failure = self.servers_down.remove(server.as_str());
                let change = rated.change.zip(failure);
                rated.change = change.map(|(c, severity)| ConditionChange { severity, ..c });
            }
            EventKind::LockTaken { .. } => (self.is_locked, self.is_drilling) = (true, false),
            EventKind::LockReturned => {
                (self.is_locked, self.is_drilling, self.drained) = (false, false, None);
            }
            EventKind::AdminSet {
                target: EventTarget::Node(node),
                state,
                ..
            } => {
                let is_drained = self.is_locked && *state == AdminState::Drain;
                self.drained = is_drained.then_some(node);
            }
            EventKind::ConfigApplied { version } => self.config_version = *version,
            EventKind::BackendWentDown { backend } => {
                rated.downgrade(backend_severity(facts, self.config_version, backend));
            }
            _ => {}
        }
        if is_planned {
            (rated.severity, rated.is_urgent) = (Severity::Notice, false);
        }
        rated.restart_of = self.expectations.explain(facts, &rated);
        rated
    }
}

/// Whether a frontend uses the backend directly, not through a group.
pub fn has_frontend(facts: &Facts, backend: &str) -> bool {
    facts.config.frontends.iter().any(|f| f.backend == backend)
}

/// The severity of a backend's failure under a configuration version. Its end must go to the same
/// channels, whatever is configured by then. If its whole group fails, a critical note follows.
pub(super) fn backend_severity(facts: &Facts, version: u64, backend: &str) -> Severity {
    let then = facts.history.iter().find(|h| h.version >= version);
    let config = then.map_or(&facts.config, |then| &then.config);
    match config.frontends.iter().any(|f| f.backend == backend) {
        true => Severity::Critical,
        false => Severity::Warning,
    }
}

/// The configuration version that was active at the oldest event in the log.
pub(super) fn oldest_config_version(facts: &Facts) -> u64 {
    let replaced = facts.events.kept().find_map(|event| match event.what {
        EventKind::ConfigApplied { version } => Some(version.saturating_sub(1)),
        _ => None,
    });
    replaced.unwrap_or(facts.config_version)
}

/// Rates [`Facts::known_events`].
pub fn rated(facts: &Facts) -> impl Iterator<Item = Rated<'_>> {
    let mut earlier = Earlier {
        config_version: oldest_config_version(facts),
        ..Earlier::default()
    };
    facts.known_events().map(move |e| earlier.rate(facts, e))
}
