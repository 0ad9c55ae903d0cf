//! Streams the cluster's event log and describes its events.

use crate::conditions::{ConditionWatch, describe_fault};
use crate::config::{active_when_applied, compared, label_servers};
use crate::context::Context;
use crate::context::quorum::QuorumLoss;
use crate::error::RequestError;
use crate::permissions::{Permission, authorize};
use ha_admin_client::availability::fault_summary;
use ha_admin_client::names::Names;
use ha_admin_client::vip_moves;
use ha_core::base::units::millis;
use ha_core::base::version::RecordVersion;
use ha_core::model::{ClusterConfig, diff};
use ha_core::state::events::label::label;
use ha_core::state::events::rating::rated;
use ha_core::state::events::{EventKind, EventRecord, TEXT_MAX, Wording};
use ha_core::state::faults::{Fault, Faults};
use ha_core::state::trust::Access;
use ha_core::state::{Facts, placement};
use ha_node_transport::listener::ClientCredential;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;

/// Poll interval when following the event log.
const FOLLOW_EVERY: Duration = Duration::from_millis(100);
/// Quorum is checked once in this many polls.
const POLLS_PER_QUORUM_CHECK: u32 = 10;

/// A stream of events, oldest first.
pub(crate) type EventStream =
    Pin<Box<dyn Stream<Item = Result<pb::EventRecord, RequestError>> + Send>>;

/// Streams the matching events and, with `follow`, new ones until the caller disconnects.
pub(crate) fn events(
    cx: Arc<Context>,
    conditions: Arc<ConditionWatch>,
    shows: ClientCredential,
    r: pb::EventsRequest,
) -> EventStream {
    let (send, receive) = tokio::sync::mpsc::channel(64);
    let tasks = cx.env.tasks.clone();
    let task = async move {
        let (mut seq, mut first) = (0, true);
        let wanted = r.grep.to_lowercase();
        let (mut polls, mut warned) = (0_u32, false);
        loop {
            // End the stream if the user has lost access.
            let caller = cx.authenticate(&shows);
            let viewer = Permission::Access(Access::Viewer);
            if let Err(refused) = caller.and_then(|caller| authorize(&caller, viewer)) {
                send.send(Err(refused)).await.unwrap_or(());
                return;
            }
            // Without quorum this node receives no new events, so tell the caller.
            if polls.is_multiple_of(POLLS_PER_QUORUM_CHECK) {
                let loss = cx.quorum_loss().await;
                let is_news = loss.is_some() && !warned;
                warned = loss.is_some();
                if let Some(loss) = loss.filter(|_| is_news)
                    && send.send(Ok(stale_marker(loss))).await.is_err()
                {
                    return;
                }
            }
            polls = polls.wrapping_add(1);
            let facts = cx.consensus.facts();
            let names = LazyLock::new(|| names(&facts.config));
            let log = &facts.events;
            let later = log.after(seq).filter(|e| e.at.0 >= r.since_ms);
            let described = later.map(|e| (e, describe_event(&facts, &e.what, Wording::Display)));
            // A rating reads the whole log, so a poll without news skips it.
            let ratings = LazyLock::new(|| ratings(&facts, &conditions.faults(&facts)));
            let now = cx.env.clock.wall();
            let matching = described.filter(|(e, line)| {
                has_words(line, &wanted)
                    || matches_elsewhere(&facts, &names, e, &wanted)
                    || ratings
                        .get(&e.seq)
                        .and_then(|(_, fault)| fault.as_ref())
                        .is_some_and(|fault| {
                            has_words(&fault_summary(&describe_fault(fault, now)), &wanted)
                        })
            });
            let mut found: Vec<_> = matching.map(|(e, line)| (e.clone(), line)).collect();
            if first && r.limit > 0 && found.len() > r.limit as usize {
                found.drain(..found.len() - r.limit as usize);
            }
            (seq, first) = (log.last_seq(), false);
            for (e, text) in found {
                let (severity, fault) = ratings.get(&e.seq).cloned().unwrap_or_default();
                let record = pb::EventRecord {
                    seq: e.seq,
                    at_ms: e.at.0,
                    kind: e.what.kind().to_owned(),
                    text,
                    transition: transition(&e.what),
                    headline: headline(&facts, &e.what).unwrap_or_default(),
                    display_text: display_text(&names, &e.what).unwrap_or_default(),
                    severity: severity.to_owned(),
                    fault: fault.map(|fault| describe_fault(&fault, now)),
                    by: e.by,
                    may_be_old: None,
                };
                if send.send(Ok(record)).await.is_err() {
                    return;
                }
            }
            if !r.follow || send.is_closed() {
                return;
            }
            cx.env.clock.sleep(FOLLOW_EVERY).await;
        }
    };
    tasks.spawn("events", Box::pin(task));
    Box::pin(ReceiverStream::new(receive))
}

/// Each event's severity, and the fault that it begins or ends.
fn ratings(facts: &Facts, faults: &Faults) -> BTreeMap<u64, (&'static str, Option<Fault>)> {
    let mut ratings = BTreeMap::new();
    // An end can follow its fault by any time, so it belongs to the fault of its beginning.
    let mut open = BTreeMap::new();
    for rated in rated(facts) {
        let mut fault = None;
        if let Some(change) = rated.change.filter(|change| change.has_ended) {
            fault = open.remove(&change.key());
        } else if let Some(change) = rated.change {
            fault = faults.announced_at(change.kind, change.subject, rated.event.at);
            open.extend(fault.map(|fault| (change.key(), fault)));
        }
        ratings.insert(rated.event.seq, (rated.severity.word(), fault.cloned()));
    }
    ratings
}

/// Searches an event's kind, label, actor, display names and audit wording.
fn matches_elsewhere(facts: &Facts, names: &Names, event: &EventRecord, wanted: &str) -> bool {
    let what = &event.what;
    let shown = headline(facts, what).or_else(|| display_text(names, what));
    has_words(what.kind(), wanted)
        || has_words(&label(what.kind()), wanted)
        || has_words(&event.by, wanted)
        || shown.is_some_and(|line| has_words(&line, wanted))
        || has_words(
            &describe(facts, what, Wording::Audit, diff::changes),
            wanted,
        )
}

/// `wanted` is in lower case.
fn has_words(text: &str, wanted: &str) -> bool {
    text.to_lowercase().contains(wanted)
}

/// The backends that have a display name, and their servers.
fn names(config: &ClusterConfig) -> Names {
    let mut names = Names::default();
    for backend in config.backends.iter() {
        let name = config.display_names.backend_name(&backend.name);
        if name == backend.name {
            continue;
        }
        for server in &backend.servers {
            let node = server.node.as_deref().unwrap_or_default();
            names.add_server(&backend.name, name, &server.name, node);
        }
    }
    names
}

/// The event in the words of the first page, if its text has others. The names are those of the
/// current configuration.
fn display_text(names: &Names, what: &EventKind) -> Option<String> {
    match what {
        EventKind::ServerWentUp { .. } | EventKind::ServerWentDown { .. } => None,
        EventKind::OwnerChanged { .. } => Some(vip_moves::event(&what.to_string())),
        _ => {
            let text = what.to_string();
            Some(names.in_text(&text)).filter(|shown| *shown != text)
        }
    }
}

/// A server's health transition in the words of the first page, by the current configuration.
fn headline(facts: &Facts, what: &EventKind) -> Option<String> {
    let (server, failure) = match what {
        EventKind::ServerWentUp { server, .. } => (server, None),
        EventKind::ServerWentDown { server, why } => (server, Some(why)),
        _ => return None,
    };
    let (place, names) = (
        placement::named(facts, server)?,
        &facts.config.display_names,
    );
    let (backend, machine) = (
        &place.backend.name,
        place.server.node.as_ref().unwrap_or(&place.server.name),
    );
    let name = names.backend_name(backend);
    let program = failure.and_then(|why| names.port_name(backend, place.failed_port(why)?));
    Some(match (failure, program) {
        (None, _) => format!("{name} on {machine} is up."),
        (_, Some(program)) if program != name => {
            format!("{name} on {machine} is down, because {program} fails its check.")
        }
        _ => format!("{name} on {machine} is down."),
    })
}

/// The machine-readable form of a server's health transition.
fn transition(what: &EventKind) -> Option<pb::Transition> {
    let (server, why, from, to) = match what {
        EventKind::ServerWentUp { server, why } => (server, why, "DOWN", "UP"),
        EventKind::ServerWentDown { server, why } => (server, why, "UP", "DOWN"),
        _ => return None,
    };
    Some(pb::Transition {
        server: server.clone(),
        from: from.to_owned(),
        to: to.to_owned(),
        code: why.code.clone(),
        text: why.text.clone(),
        took_ms: millis(why.took),
        check: why.check.clone(),
        seen_by: why.seen_by.clone(),
        beside: why.beside,
    })
}

/// Marks the following events as possibly stale. `ha-cli events` prints it as a line of JSON, in
/// which a script reads `kind` and `text` as in any other.
fn stale_marker(loss: QuorumLoss) -> pb::EventRecord {
    pb::EventRecord {
        at_ms: loss.since.0,
        kind: "may-be-old".to_owned(),
        text: loss.message.clone(),
        may_be_old: Some(loss.into()),
        ..pb::EventRecord::default()
    }
}

/// Describes an event. A configuration event lists its changes while both versions are retained.
pub(crate) fn describe_event(facts: &Facts, what: &EventKind, wording: Wording) -> String {
    // The audit logs of all nodes must match, and releases before 0.4.0 hide no credentials.
    describe(facts, what, wording, |old, new| match wording {
        Wording::Display => label_servers::changes(facts, old, new),
        Wording::Audit if precedes_redaction(facts, what) => diff::unredacted_changes(old, new),
        Wording::Audit => diff::changes(old, new),
    })
}

/// Whether this is a configuration that was applied before record version 3 was active.
fn precedes_redaction(facts: &Facts, what: &EventKind) -> bool {
    matches!(what, EventKind::ConfigApplied { version } if active_when_applied(facts, *version) < RecordVersion(3))
}

fn describe(
    facts: &Facts,
    what: &EventKind,
    wording: Wording,
    changes: impl Fn(&ClusterConfig, &ClusterConfig) -> Vec<String>,
) -> String {
    let mut line = what.text(wording);
    if let EventKind::ConfigApplied { version } = what {
        let changes =
            compared(facts, *version).map_or_else(Vec::new, |(old, new)| changes(&old, &new));
        let timing = crate::config::timing::version_changes(facts, *version);
        for (n, change) in timing.into_iter().chain(changes).enumerate() {
            if line.len() + change.len() > TEXT_MAX {
                line.push_str("; ...");
                break;
            }
            line.push_str(if n == 0 { ": " } else { "; " });
            line.push_str(&change);
        }
    }
    line
}
