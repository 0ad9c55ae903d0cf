//! Builds the message for a delivery attempt.

use crate::conditions::ConditionWatch;
use crate::context::Context;
use crate::events::describe_event;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::notify::{DeliveryAttempt, Outgoing, Route};
use ha_core::control::problem::{Problem, Symptom};
use ha_core::model::check::ProbeOrigin;
use ha_core::model::{NotifyChannel, Severity};
use ha_core::state::events::filter::JOBS_CUT;
use ha_core::state::events::{EventKind, EventRecord, Wording};
use ha_core::state::notify::AuditHead;
use ha_core::state::{Facts, placement};
use ha_notify::{Advice, ConditionChange, Message, MessageEvent, Prominence};
use ha_trust::audit;

/// The characters that remain of an event that a receiver found too large.
const SHORTENED_TO: usize = 200;

/// Returns the message, and the head of the channel's audit chain after it.
pub(super) fn for_attempt(
    cx: &Context,
    condition_watch: &ConditionWatch,
    facts: &Facts,
    notify: &NotifyChannel,
    attempt: &DeliveryAttempt,
) -> (Message, AuditHead) {
    let mut end = attempt.audit_head;
    let is_audit_log = notify.receives_audit_log();
    let line = |outgoing: &Outgoing| {
        let EventRecord { seq, at, by, what } = &outgoing.event;
        let mut text = match what {
            _ if is_audit_log => describe_event(facts, what, Wording::Audit),
            // The stored event has neither a cause nor a next step.
            EventKind::BackendWentDown { backend } => {
                let current = condition_watch.text(ConditionKind::BackendDown, backend);
                current.unwrap_or_else(|| what.to_string())
            }
            _ => describe_event(facts, what, Wording::Display),
        };
        let mut summary = summary(facts, what);
        // The audit log must not keep addresses that can be erased.
        if !is_audit_log
            && what.kind() == JOBS_CUT
            && let Some(clients) = crate::cut_jobs::name_clients(facts, *seq)
        {
            summary = Some(text.clone());
            text = format!("{text}. {clients}");
        }
        if outgoing.is_during_drill && !is_audit_log {
            for text in summary.iter_mut().chain([&mut text]) {
                text.insert_str(0, "during a failover drill: ");
            }
        }
        if attempt.shortened
            && let Some((cut, _)) = text.char_indices().nth(SHORTENED_TO)
        {
            text.replace_range(cut.., " ...");
        }
        let audit_line = is_audit_log.then(|| {
            let entry = audit::AuditEntry {
                event: *seq,
                at: *at,
                kind: what.kind(),
                by,
                text: &text,
            };
            let (json, next) = audit::next(end, &entry);
            end = next;
            (next.lines, json)
        });
        let condition = match what {
            // With this key, `vip-steady` closes the receiver's incident.
            EventKind::OwnerFlapping { .. } if outgoing.severity == Severity::Critical => {
                Some((format!("{}/", ConditionKind::VipFlapping.word()), false))
            }
            _ => outgoing.condition.clone(),
        };
        MessageEvent {
            event: *seq,
            at: *at,
            severity: outgoing.severity,
            kind: what.kind().to_owned(),
            by: by.clone(),
            text,
            summary,
            prominence: prominence(what),
            advice: None,
            audit_line,
            condition: condition.map(|(key, has_ended)| ConditionChange { key, has_ended }),
        }
    };
    let gap = (notify.is_line_stream() && attempt.forgotten > 0).then(|| gap(attempt));
    let lines = gap.iter().chain(&attempt.events).map(line).collect();
    let part = match (attempt.route, attempt.events.first()) {
        (Route::Local, Some(alert)) => format!("{}-{}", cx.member.id, alert.event.at.0),
        _ => attempt.up_to.to_string(),
    };
    let message = Message {
        lines,
        expired: attempt.forgotten,
        silent_until: attempt.silent_until,
        ..empty(cx, facts, notify, &part)
    };
    (message, end)
}

/// A line stream carries only events, and the faults of a drill need no action.
pub(super) fn wants_advice(notify: &NotifyChannel, attempt: &DeliveryAttempt) -> bool {
    let begins_fault = |e: &Outgoing| !e.is_during_drill && matches!(e.condition, Some((_, false)));
    !notify.is_line_stream() && !attempt.shortened && attempt.events.iter().any(begins_fault)
}

/// Explains each event that began a condition which still lasts.
pub(super) fn add_advice(events: &mut [MessageEvent], problems: &[Problem]) {
    for event in events {
        let began = event.condition.as_ref().filter(|c| !c.has_ended);
        let Some((kind, subject)) = began.and_then(|c| c.key.split_once('/')) else {
            continue;
        };
        let is_it =
            |s: &Symptom| s.id.kind.as_condition().word() == kind && s.id.subject == subject;
        let explains = |p: &&Problem| p.symptoms.iter().any(is_it);
        // A problem that only quotes its condition would repeat the event.
        let says_more = |p: &&Problem| !p.card.effect.is_empty() || !p.card.next_step.is_empty();
        event.advice = problems
            .iter()
            .find(explains)
            .filter(says_more)
            .map(|p| Advice {
                what: p.card.what.clone(),
                effect: p.card.effect.clone(),
                next_step: p.card.next_step.clone(),
            });
    }
}

fn prominence(what: &EventKind) -> Prominence {
    let is = |kind| what.condition(kind).is_some();
    match what {
        EventKind::OwnerChanged { .. } => Prominence::Cause,
        _ if is(ConditionKind::NodeDown) => Prominence::Cause,
        EventKind::ServerWentDown { .. }
        | EventKind::ServerWentUp { .. }
        | EventKind::BackendWentDown { .. } => Prominence::Service,
        _ if is(ConditionKind::ServerDown) || is(ConditionKind::BackendDown) => Prominence::Service,
        _ if is(ConditionKind::ServerHung) => Prominence::Service,
        _ => Prominence::Ordinary,
    }
}

/// Says in plain words what an event means. Servers on one node and port get the same words.
fn summary(facts: &Facts, what: &EventKind) -> Option<String> {
    if let EventKind::OwnerFlapping { node } = what {
        return Some(format!(
            "the virtual IP moved twice within a minute, and {node} serves it now"
        ));
    }
    let EventKind::ServerWentDown { server, why } = what else {
        return None;
    };
    let (backend, name) = server.split_once('/')?;
    let place = placement::of(facts, facts.server_id(backend, name)?)?;
    let host = place.node.map_or(name, |node| &node.name);
    let kind = &place.check()?.kind;
    let port = place
        .probe(ProbeOrigin::Owner)
        .filter(|_| kind.has_a_port());
    let why = match port.map(|probe| probe.port) {
        Some(port) if why.is_connect_failure() => format!("{host} does not answer on port {port}"),
        Some(port) => format!(
            "{host} fails its {} check on port {port}",
            kind.plain().name()
        ),
        None => format!("{host} fails its health check ({kind})"),
    };
    Some(format!("server DOWN: {why}"))
}

/// Marks a gap in the audit chain. The line is hashed and another node may repeat the attempt, so
/// it must be the same in every attempt and every version.
fn gap(attempt: &DeliveryAttempt) -> Outgoing {
    let text = format!(
        "up to {} events before this were forgotten before they could be told",
        attempt.forgotten
    );
    let kind = "trail".to_owned();
    Outgoing {
        event: EventRecord {
            seq: 0,
            at: attempt
                .events
                .first()
                .map(|e| e.event.at)
                .unwrap_or_default(),
            by: String::new(),
            what: EventKind::Note { kind, text },
        },
        severity: Severity::Notice,
        condition: None,
        is_during_drill: false,
    }
}

/// The message of `ha-cli notify test`.
pub(super) fn for_test(cx: &Context, facts: &Facts, notify: &NotifyChannel, by: String) -> Message {
    let at = cx.env.clock.wall();
    let test = MessageEvent {
        event: 0,
        at,
        severity: Severity::Notice,
        kind: "test".to_owned(),
        by,
        text: format!("test message for notification channel {}", notify.name),
        summary: None,
        prominence: Prominence::Ordinary,
        advice: None,
        audit_line: None,
        condition: None,
    };
    Message {
        lines: vec![test],
        ..empty(cx, facts, notify, &format!("test-{}", at.0))
    }
}

/// Creates a message without events. The same `part` gives the same ID on every node.
fn empty(cx: &Context, facts: &Facts, notify: &NotifyChannel, part: &str) -> Message {
    let (cluster, generation) = (facts.cluster_id, facts.generation());
    // Full stops separate the fields of a webhook signature.
    let name = notify.name.replace('.', "_");
    let web = facts.trust.enabled_web_ui();
    Message {
        id: format!("{cluster}-{generation}-{name}-{part}"),
        cluster: facts.config.name.clone(),
        node: cx.member.name.clone(),
        notify: notify.name.clone(),
        at: cx.env.clock.wall(),
        lines: Vec::new(),
        expired: 0,
        silent_until: None,
        lead: None,
        url: web.map(|web| crate::web_access::url(web, cx.member.address) + "/"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::{add_member, configure};
    use ha_core::control::problem::{Card, ProblemId};
    use ha_core::model::Role;
    use ha_core::model::check::{CheckKind, CheckResult, HealthReason};
    use ha_core::state::ClusterState;

    #[test]
    fn a_refused_check_is_summarised_by_its_node_and_port() {
        let text = r#"
            virtual_ip = [{ name = "v", address = "10.0.0.100/24" }]
            frontend = [{ name = "f", virtual_ip = "v", listeners = [515], backend = "b" }]
            backend = [{ name = "b", check = { tcp = 5555 }, server = [{ name = "s", node = "node-3" }] }]
        "#;
        let mut state = ClusterState::default();
        add_member(&mut state, "node-3", Role::Server);
        configure(
            &mut state,
            ha_config::parse_cluster("c", text).unwrap().config,
        );
        let (server, why) = (
            "b/s".to_owned(),
            HealthReason::of(&CheckResult::refused(), &CheckKind::Icmp),
        );
        let down = EventKind::ServerWentDown { server, why };
        assert_eq!(prominence(&down), Prominence::Service);
        let summary = summary(&state.facts, &down);
        assert_eq!(
            summary.unwrap(),
            "server DOWN: node-3 does not answer on port 5555"
        );
    }

    #[test]
    fn only_the_beginning_of_a_symptom_gets_the_advice_of_its_problem() {
        let event = |(key, has_ended): (&str, bool)| MessageEvent {
            event: 1,
            at: ha_core::base::time::Timestamp(0),
            severity: Severity::Warning,
            kind: String::new(),
            by: String::new(),
            text: String::new(),
            summary: None,
            prominence: Prominence::Ordinary,
            advice: None,
            audit_line: None,
            condition: Some(ConditionChange {
                key: key.into(),
                has_ended,
            }),
        };
        let mut events = [
            ("server-down/b/s", false),
            ("server-down/b/s", true),
            ("server-down/b/t", false),
        ]
        .map(event);
        let problem = Problem {
            id: ProblemId::new(ConditionKind::NodeDown, "node-2"),
            severity: Severity::Warning,
            card: Card {
                next_step: "Start node-2.".into(),
                ..Card::default()
            },
            symptoms: vec![Symptom::warning(
                ConditionKind::ServerDown.into(),
                "b/s",
                String::new(),
            )],
        };
        add_advice(&mut events, &[problem]);
        let steps = events.map(|e| e.advice.map(|advice| advice.next_step));
        assert_eq!(steps, [Some("Start node-2.".to_owned()), None, None]);
    }
}
