//! Seeds a new Raft log from existing state, for single-node recovery and for restoring a backup.
//! The source is only read.

pub use crate::stored_state::StoredState;

use crate::consensus::PROPOSAL_MAX;
use crate::consensus::recovery::TERM_MARGIN;
use crate::log_store::{Batch, LogStore, Meta};
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_core::model::Member;
use ha_core::state::command::Command;
use ha_core::state::stick::StickIndex;
use ha_core::state::{ClusterState, Facts};
use ha_format::encode;
use ha_format::vote::Vote;
use std::io;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Returns the commands that copy `state` into a log whose only node is `member` (formerly `was`),
/// and the number of old events that did not fit.
///
/// # Errors
/// A value does not exist at the active version.
pub fn commands(
    state: &ClusterState,
    was: NodeId,
    member: Member,
) -> io::Result<(impl Iterator<Item = Command> + '_, usize)> {
    let carried = fit_into_entry((*state.facts).clone())?;
    let left_out = state.facts.events.len() - carried.events.len();
    let recover = Command::Recover {
        facts: Box::new(carried),
        was,
        member,
    };
    Ok((
        std::iter::once(recover).chain(bindings(&state.stick)),
        left_out,
    ))
}

/// Makes the terms of a new single-node log continue after `term`, the old log's last known term.
/// The term is the epoch, and external systems (a router, a cloud API) reject a lower epoch.
///
/// # Errors
/// The disk write fails.
pub async fn continue_terms_after(store: &dyn LogStore, me: NodeId, term: u64) -> io::Result<()> {
    let vote = Vote {
        term: term.saturating_add(TERM_MARGIN),
        node: me,
        committed: false,
    };
    let (sender, written) = oneshot::channel();
    let batch = Batch {
        meta: vec![(Meta::Vote, encode(CURRENT.min, &vote)?)],
        ..Batch::default()
    };
    store.write(batch, Some(Box::new(|done| drop(sender.send(done)))))?;
    written.await.map_err(io::Error::other)?
}

/// Shrinks `facts` to fit one log entry by dropping the oldest events and configurations, and as
/// a last resort the oldest outages.
///
/// # Errors
/// A value does not exist at the active version.
pub fn fit_into_entry(mut facts: Facts) -> std::io::Result<Facts> {
    // 1 KiB is left for the command's tag, timestamp and author.
    while encode(facts.active_version, &facts)?.len() > PROPOSAL_MAX - (1 << 10) {
        if !Arc::make_mut(&mut facts.events).forget_half()
            && std::mem::take(&mut facts.expired_changes).is_empty()
        {
            let history = Arc::make_mut(&mut facts.history);
            // Keep the active configuration. If it is still too large, the proposal reports that.
            if history.len() > 1 {
                history.pop_front();
            } else if facts.edit_base.take().is_none() && !halve_outage_history(&mut facts) {
                break;
            }
        }
    }
    Ok(facts)
}

/// Returns false if no history was left.
fn halve_outage_history(facts: &mut Facts) -> bool {
    let services = Arc::make_mut(&mut facts.availability).values_mut();
    let spans: usize = services
        .map(|s| s.timeline.keep_latest(s.timeline.spans.len() / 2))
        .sum();
    if spans == 0 {
        return !std::mem::take(&mut facts.availability).is_empty();
    }
    tracing::warn!(
        spans,
        "the state exceeds one log entry, so the older half of the outage history is dropped"
    );
    true
}

/// Bindings per entry. With the longest names they take less than 2 MiB.
const BINDINGS_PER_ENTRY: usize = 10_000;

/// The commands that write these bindings to a log.
pub fn bindings(stick: &StickIndex) -> impl Iterator<Item = Command> + '_ {
    let mut all = stick
        .table()
        .iter()
        .map(|(key, entry)| (key.clone(), *entry));
    std::iter::from_fn(move || {
        let some: Vec<_> = all.by_ref().take(BINDINGS_PER_ENTRY).collect();
        (!some.is_empty()).then_some(Command::Bind(some))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::time::Timestamp;
    use ha_core::model::check::CheckKind;
    use ha_core::model::{ClusterConfig, Role};
    use ha_core::state::ConfigVersion;
    use ha_core::state::command::StampedCommand;
    use ha_core::state::events::EventKind;

    /// A long-running cluster can be restored. Only old data is dropped.
    #[test]
    fn a_large_state_is_trimmed_to_one_entry() {
        let mut facts = Facts {
            active_version: CURRENT.max,
            ..Facts::default()
        };
        for n in 0..3000 {
            Arc::make_mut(&mut facts.events).add(
                Timestamp(n),
                EventKind::Note {
                    kind: "config".to_owned(),
                    text: "x".repeat(1800),
                },
                "an operator",
            );
        }
        for version in 1..=11 {
            let (text, config) = ("y".repeat(600 << 10), Arc::new(ClusterConfig::default()));
            let kept = ConfigVersion {
                retiming: None,
                version,
                at: Timestamp(1),
                by: "an operator".to_owned(),
                text,
                config,
            };
            Arc::make_mut(&mut facts.history).push_back(kept);
        }
        assert!(encode(CURRENT.max, &facts).unwrap().len() > 2 * PROPOSAL_MAX);
        let facts = fit_into_entry(facts).unwrap();
        let restore = StampedCommand {
            at: Timestamp(u64::MAX),
            by: "restore".to_owned(),
            command: Command::Restore {
                facts: Box::new(facts.clone()),
                member: Member {
                    id: NodeId::from_random(1),
                    name: "node-1".to_owned(),
                    listen: ([10, 0, 0, 1], 7400).into(),
                    address: [10, 0, 0, 1].into(),
                    role: Role::Server,
                    version: String::new(),
                    record_versions: CURRENT,
                    checks: CheckKind::known_set(),
                },
            },
            request: None,
        };
        let size = encode(CURRENT.max, &restore).unwrap().len();
        assert!((PROPOSAL_MAX / 2..=PROPOSAL_MAX).contains(&size), "{size}");
        assert_eq!(facts.history.back().map(|v| v.version), Some(11));
    }

    #[test]
    fn the_latest_outages_are_dropped_last() {
        use ha_core::state::outage_history::{Evidence, Service, ServiceState, Span};
        let (mut facts, service) = (Facts::default(), Service::new("print", false));
        let spans = [0, 10, 20, 30].map(|at| Span {
            start: Timestamp(at),
            end: Timestamp(at + 5),
            finding: (Evidence::Owner, ServiceState::NoServer),
        });
        let history = Arc::make_mut(&mut facts.availability).entry(service.clone());
        history.or_default().timeline.spans = spans.to_vec();
        assert!(halve_outage_history(&mut facts));
        let timeline = &facts.availability[&service].timeline;
        assert_eq!(timeline.spans, spans[2..]);
        assert_eq!(timeline.kept_from, spans[1].end);
    }
}
