//! Tells new problems from repeats, which are all that the default rate limit holds.

use super::NotifyContext;
use crate::model::{NotifyChannel, Severity};
use crate::state::events::EventKind;
use crate::state::events::condition::ConditionKind;
use crate::state::events::rating::{Rated, rated};
use crate::state::events::typed::TypedEvent;
use crate::state::notify::DeliveryCursor;
use crate::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A note has only its text for an identity, and one problem can have many texts, as a DNS name with
/// changing addresses does. At most this many notes of one kind count as new.
const NOTES_MAX: usize = 10;
/// A fault that returns after its end was sent is news once it has lasted this long.
const RELAPSE_AFTER: Duration = Duration::from_secs(15);
/// The same holds only up to this many messages in the period, because each may carry another end.
const RELAPSES_UP_TO: u32 = 30;

/// Whether `pending` has a warning, or the end of one, that the channel has not received in this
/// period of the rate limit. The answer comes from the event log, so a new leader takes no repeat
/// for news.
pub(super) fn has_news(
    notify: &NotifyChannel,
    cursor: &DeliveryCursor,
    pending: &[Rated<'_>],
    m: &NotifyContext<'_>,
) -> bool {
    let facts = m.facts;
    let mut resolved = BTreeSet::new();
    let mut reported: BTreeSet<RepeatKey<'_>> = BTreeSet::new();
    for r in rated(facts) {
        if r.event.at < cursor.counted_since || !r.is_wanted_by(notify) {
            continue;
        }
        // A server that fails on a running machine has another problem than that machine's reboot.
        let absence = r.change.filter(|c| c.kind == ConditionKind::NodeDown);
        if let Some(node) = absence.and_then(|c| facts.member_named(c.subject)) {
            let servers = BTreeSet::from_iter(placement::on_node(facts, node.id).map(|p| p.name()));
            reported.retain(|key| !servers.contains(key.subject));
        }
        if let Some(key) = RepeatKey::of(&r).filter(|_| r.event.seq <= cursor.up_to) {
            if key.form == Form::End {
                resolved.insert((key.kind, key.subject));
            } else {
                resolved.remove(&(key.kind, key.subject));
            }
            // The end of a new warning is new too. If every end were, two servers that flap in turn
            // would take each other's warnings past the limit.
            if reported.insert(key) && key.form == Form::Warning {
                reported.remove(&RepeatKey {
                    form: Form::End,
                    ..key
                });
            }
        }
    }
    let is_new = |key: RepeatKey<'_>| {
        let alike = reported.iter().filter(|known| known.kind == key.kind);
        !reported.contains(&key) && (key.form != Form::Note || alike.count() < NOTES_MAX)
    };
    // The readers must not take a lasting fault for resolved.
    let latest = BTreeMap::from_iter(pending.iter().filter_map(|r| Some((r.change?.key(), r))));
    let has_relapse = latest.iter().any(|((kind, subject), r)| {
        resolved.contains(&(kind.word(), *subject))
            && r.severity >= Severity::Warning
            && m.wall.saturating_since(r.event.at) >= RELAPSE_AFTER
    });
    pending.iter().filter_map(RepeatKey::of).any(is_new)
        || pending.iter().any(Rated::ends_drill)
        || (has_relapse && cursor.counted < RELAPSES_UP_TO)
}

/// Two events with the same key repeat each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RepeatKey<'a> {
    form: Form,
    kind: &'a str,
    subject: &'a str,
    /// A failure in a drill must not make a real one a repeat.
    is_during_drill: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    Warning,
    End,
    Note,
}

impl<'a> RepeatKey<'a> {
    /// `None` for planned work.
    fn of(r: &Rated<'a>) -> Option<Self> {
        let what = &r.event.what;
        let (form, subject) = match (r.change, what.typed(), what) {
            (Some(change), ..) if change.has_ended => (Form::End, change.subject),
            (Some(change), ..) => (Form::Warning, change.subject),
            (_, Some(TypedEvent::Stall { node, .. }), _) => (Form::Warning, node),
            (_, Some(TypedEvent::Dropped { channel, .. }), _) => (Form::Warning, channel),
            (.., EventKind::Note { text, .. }) => (Form::Note, text.as_str()),
            _ => (Form::Warning, ""),
        };
        let severity = r.change.map_or(r.severity, |change| change.severity);
        (severity >= Severity::Warning).then(|| RepeatKey {
            form,
            kind: r.change.map_or(what.kind(), |change| change.kind.word()),
            subject,
            is_during_drill: r.is_during_drill,
        })
    }
}
