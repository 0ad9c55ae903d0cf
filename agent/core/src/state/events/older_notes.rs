//! Converts the free-form notes of record versions 1 and 2 into typed events, and back.
//!
//! The audit log has this wording in every version, and the replay of old entries reads it, so it
//! must never change. This is the only module that derives a meaning from the text of an event.

use super::condition::{ConditionKind, ConditionNote};
use super::typed::{HandoverCause, TypedEvent};
use crate::model::Severity;
use crate::state::cut_jobs::CutCause;
use crate::state::stored_text::CHECK_RECOVERED;

const HANDS_OVER: &str = " hands over to ";
const CHANNEL: &str = "notification channel ";
const DRILL: &str = "failover drill: ";

/// The text of the note. Its kind is [`TypedEvent::kind`].
pub(super) fn write(event: &TypedEvent) -> String {
    match event {
        TypedEvent::Condition(note) if note.kind.is_cross_check() => match note.has_ended {
            true => format!("{}: {}", note.subject, CHECK_RECOVERED.stored),
            false => format!("{}: {}", note.subject, note.text),
        },
        TypedEvent::Condition(note) => {
            let was = if note.has_ended { "was " } else { "" };
            let tag = format!("{was}{} {}", note.severity.word(), note.subject);
            format!("[{}] {}", tag.trim_end(), note.text)
        }
        TypedEvent::Handover {
            from, to, reason, ..
        } => format!("{from}{HANDS_OVER}{to}: {reason}"),
        TypedEvent::Stall { text, .. } => text.clone(),
        TypedEvent::Dropped { channel, text } => format!("{CHANNEL}{channel}: {text}"),
        TypedEvent::Drill { step } => format!("{DRILL}{step}"),
        TypedEvent::Restart { node, step } => format!("{node} {}", step.describe()),
        TypedEvent::LeftOut { node } => {
            format!("{node} has been out of service for a day: `ha-cli return {node}` returns it")
        }
        TypedEvent::JobsCut { jobs, cause, place } => {
            let subject = if *jobs == 1 { "job was" } else { "jobs were" };
            let mut text = format!("{jobs} {subject} cut, because {}", cause.describe(place));
            if *cause == CutCause::NodeLost {
                text += "; the list may be incomplete, or include a job that had just finished";
            }
            text
        }
    }
}

pub(super) fn read<'a>(kind: &str, text: &'a str) -> Option<TypedEvent<&'a str>> {
    Some(match kind {
        "holder" => {
            let (nodes, reason) = text.split_once(": ")?;
            let (from, to) = nodes.split_once(HANDS_OVER)?;
            TypedEvent::Handover {
                from,
                to,
                cause: handover_cause(from, reason),
                reason,
            }
        }
        "stall" => TypedEvent::Stall {
            node: text.split(' ').next()?,
            text,
        },
        "notify-dropped" => {
            let (channel, text) = text.strip_prefix(CHANNEL)?.split_once(": ")?;
            TypedEvent::Dropped { channel, text }
        }
        "admin" => TypedEvent::Drill {
            step: text.strip_prefix(DRILL)?,
        },
        // A path is named `CHECK: NODE to NODE at port N`.
        "mesh" => cross_check(ConditionKind::Connectivity, text, 1)?,
        "same" => cross_check(ConditionKind::Consistency, text, 0)?,
        _ => tagged(kind, text)?,
    })
}

/// The second wording of a reason is that of release 0.2.0.
fn handover_cause(from: &str, reason: &str) -> HandoverCause {
    let is_maintenance = || reason.ends_with(&format!(" set {from} to maint"));
    match reason {
        _ if reason.starts_with("requested by ") || reason.ends_with(" asked for it") => {
            HandoverCause::Requested
        }
        "the agent is stopping"
        | "the agent stops"
        | "this node is drained"
        | "this node is still warming up"
        | "the preferred node is healthy again" => HandoverCause::Planned,
        _ if is_maintenance() => HandoverCause::Planned,
        _ => HandoverCause::Fault,
    }
}

/// Reads `SUBJECT: RESULT`, where the subject has `colons` separators of its own.
fn cross_check(kind: ConditionKind, text: &str, colons: usize) -> Option<TypedEvent<&str>> {
    let (at, separator) = text.match_indices(": ").nth(colons)?;
    let result = &text[at + separator.len()..];
    Some(TypedEvent::Condition(ConditionNote {
        kind,
        subject: &text[..at],
        severity: Severity::Warning,
        has_ended: result == CHECK_RECOVERED.stored,
        text: result,
    }))
}

/// Reads `[warning node-2] TEXT`, or `[was warning node-2] TEXT` for an end.
fn tagged<'a>(name: &str, text: &'a str) -> Option<TypedEvent<&'a str>> {
    let (tag, text) = text.strip_prefix('[')?.split_once("] ")?;
    let mut kinds = ConditionKind::TRACKED.into_iter();
    let kind = kinds.find(|k| k.words().0 == name || k.words().1 == name)?;
    let tag = tag.strip_prefix("was ").unwrap_or(tag);
    let (severity, subject) = tag.split_once(' ').unwrap_or((tag, ""));
    Some(TypedEvent::Condition(ConditionNote {
        kind,
        subject,
        severity: Severity::ALL.into_iter().find(|s| s.word() == severity)?,
        has_ended: kind.words().1 == name,
        text,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::events::filter::{EVENT_NAMES, is_audited};
    use crate::state::events::{EventKind, Wording};

    #[test]
    fn the_handovers_of_every_release_have_their_cause() {
        use HandoverCause::{Fault, Planned, Requested};
        for (reason, expected) in [
            // Release 0.2.0.
            ("root on a asked for it", Requested),
            ("the agent stops", Planned),
            ("an operator set a to maint", Planned),
            ("this node may not hold: no carrier", Fault),
            ("no majority promises itself", Fault),
            // Release 0.3.0.
            ("requested by root on a", Requested),
            ("the agent is stopping", Planned),
            ("a user set a to maint", Planned),
            ("the preferred node is healthy again", Planned),
            ("this node cannot own the VIP: no carrier", Fault),
        ] {
            let text = format!("a hands over to b: {reason}");
            let Some(TypedEvent::Handover { to, cause, .. }) = read("holder", &text) else {
                panic!("{text}");
            };
            assert_eq!((to, cause), ("b", expected), "{text}");
        }
    }

    /// The audit logs of all nodes must match, whichever release they run.
    #[test]
    fn a_released_note_and_its_typed_event_are_audited_alike() {
        for (kind, text) in [
            ("node-up", "[was warning node-2] node-2 is reachable again"),
            (
                "vip-down",
                "[crit] no node owns [the] virtual IPs: start one",
            ),
            ("holder", "a hands over to b: the agent stops"),
            ("mesh", "agents: a to b at port 7200: refused"),
            ("same", "queues: well again"),
            (
                "stall",
                "a stalled for 2.0 s (number 1 since its agent started): its machine ran nothing",
            ),
            (
                "notify-dropped",
                "notification channel ops: a message was dropped",
            ),
            ("admin", "failover drill: killing the agent of a"),
        ] {
            let typed = read(kind, text).expect(text).map(|s| (*s).to_owned());
            let (kind, text) = (kind.to_owned(), text.to_owned());
            let (note, typed) = (EventKind::Note { kind, text }, EventKind::Typed(typed));
            let audited =
                |e: &EventKind| (e.kind().to_owned(), is_audited(e), e.text(Wording::Audit));
            assert_eq!(audited(&typed), audited(&note));
            assert_eq!(typed.typed(), note.typed());
        }
    }

    #[test]
    fn a_condition_is_read_back_and_displayed_without_its_tag() {
        for kind in ConditionKind::TRACKED {
            for (subject, has_ended) in [("", false), ("node-2", false), ("b", true)] {
                let note = ConditionNote {
                    kind,
                    subject,
                    severity: Severity::Critical,
                    has_ended,
                    text: "a [text] here: too",
                };
                let typed = note.to_event();
                let (kind, text) = (typed.kind().to_owned(), write(&typed));
                let event = EventKind::Note { kind, text };
                assert_eq!(ConditionNote::of(&event), Some(note));
                assert_eq!(event.to_string(), note.text);
                assert!(EVENT_NAMES.iter().any(|(name, _)| *name == event.kind()));
            }
        }
    }
}
