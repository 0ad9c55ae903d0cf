//! The events that agents propose and that later decisions depend on.
//!
//! Old data has them as notes, which [`EventKind::typed`] converts.

use super::condition::{ConditionKind, ConditionNote};
use super::filter::JOBS_CUT;
use super::{EventKind, older_notes};
use crate::state::cut_jobs::CutCause;
use crate::state::restarts::RestartStep;
use crate::state::stored_text;
use serde::Serialize;

/// An event with owned or borrowed texts. No decision may depend on `text`, `reason` or `step`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum TypedEvent<S = String> {
    Condition(ConditionNote<S>),
    /// A leader begins to hand over.
    Handover {
        from: S,
        to: S,
        cause: HandoverCause,
        reason: S,
    },
    /// A node's machine was paused.
    Stall {
        node: S,
        text: S,
    },
    /// A notification channel gave up on a message.
    Dropped {
        channel: S,
        text: S,
    },
    /// A step of a failover drill.
    Drill {
        step: S,
    },
    /// A step of a machine's restart.
    Restart {
        node: S,
        step: RestartStep,
    },
    /// A node has been out of service for a day.
    LeftOut {
        node: S,
    },
    /// Jobs have ended unfinished. [`CutJobs`](crate::state::cut_jobs::CutJobs) has their clients.
    JobsCut {
        jobs: u32,
        cause: CutCause,
        place: S,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum HandoverCause {
    /// A user chose the next owner.
    Requested,
    /// A stop, maintenance or a failback.
    Planned,
    Fault,
    /// The owner could open no connection.
    Shortage,
}

impl<S> TypedEvent<S> {
    /// Converts each text.
    pub fn map<'a, T>(&'a self, mut f: impl FnMut(&'a S) -> T) -> TypedEvent<T> {
        match self {
            Self::Condition(note) => TypedEvent::Condition(ConditionNote {
                text: f(&note.text),
                subject: f(&note.subject),
                kind: note.kind,
                severity: note.severity,
                has_ended: note.has_ended,
            }),
            Self::Handover {
                from,
                to,
                cause,
                reason,
            } => TypedEvent::Handover {
                reason: f(reason),
                from: f(from),
                to: f(to),
                cause: *cause,
            },
            Self::Stall { node, text } => TypedEvent::Stall {
                text: f(text),
                node: f(node),
            },
            Self::Dropped { channel, text } => TypedEvent::Dropped {
                text: f(text),
                channel: f(channel),
            },
            Self::Drill { step } => TypedEvent::Drill { step: f(step) },
            Self::Restart { node, step } => TypedEvent::Restart {
                node: f(node),
                step: *step,
            },
            Self::LeftOut { node } => TypedEvent::LeftOut { node: f(node) },
            Self::JobsCut { jobs, cause, place } => TypedEvent::JobsCut {
                jobs: *jobs,
                cause: *cause,
                place: f(place),
            },
        }
    }

    /// The kind to filter by.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Condition(note) if note.has_ended => note.kind.words().1,
            Self::Condition(note) => note.kind.word(),
            Self::Handover { .. } => "holder",
            Self::Stall { .. } => "stall",
            Self::Dropped { .. } => "notify-dropped",
            Self::Drill { .. } => "admin",
            Self::Restart { .. } => "restart",
            Self::LeftOut { .. } => ConditionKind::LeftOut.word(),
            Self::JobsCut { .. } => JOBS_CUT,
        }
    }
}

impl TypedEvent {
    /// The texts in the order in which they are truncated.
    pub(super) fn texts(&mut self) -> Vec<&mut String> {
        match self {
            Self::Condition(note) => vec![&mut note.text, &mut note.subject],
            Self::Handover {
                from, to, reason, ..
            } => vec![reason, from, to],
            Self::Stall { node, text } => vec![text, node],
            Self::Dropped { channel, text } => vec![text, channel],
            Self::Drill { step } => vec![step],
            Self::Restart { node, .. } | Self::LeftOut { node } => vec![node],
            Self::JobsCut { place, .. } => vec![place],
        }
    }

    /// The line for people.
    pub fn display(&self) -> String {
        match self {
            Self::Condition(note) if note.kind.is_cross_check() => {
                format!("{}: {}", note.subject, note.text)
            }
            Self::Condition(note) => note.text.clone(),
            Self::Stall { text, .. } => stored_text::reword(text).into_owned(),
            _ => older_notes::write(self),
        }
    }
}

impl From<TypedEvent> for EventKind {
    fn from(event: TypedEvent) -> EventKind {
        EventKind::Typed(event)
    }
}

impl EventKind {
    /// The typed form of the event, if it has one.
    pub fn typed(&self) -> Option<TypedEvent<&str>> {
        match self {
            EventKind::Typed(event) => Some(event.map(String::as_str)),
            EventKind::Note { kind, text } => older_notes::read(kind, text),
            _ => None,
        }
    }

    /// The event's note, if it begins or ends a condition of this kind.
    pub fn condition(&self, kind: ConditionKind) -> Option<ConditionNote<&str>> {
        ConditionNote::of(self).filter(|note| note.kind == kind)
    }
}
