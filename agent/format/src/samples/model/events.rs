//! Samples of every event.

use super::*;
use ha_core::state::events::condition::{ConditionKind, ConditionNote};
use ha_core::state::events::typed::{HandoverCause, TypedEvent};
use ha_core::state::restarts::RestartStep;

pub(super) fn happened() -> Vec<EventKind> {
    let text = |text: &str| text.to_owned();
    let listen = ([10, 0, 0, 4], 7400).into();
    let mut all = vec![
        EventKind::ConfigApplied { version: 3 },
        EventKind::AdminSet {
            target: EventTarget::Node(text("node-2")),
            state: AdminState::Drain,
            reason: text("updates"),
        },
        EventKind::DrainEnded {
            target: EventTarget::Servers(vec![text("a/server-1")]),
            began: NOW,
            end: DrainEnd::Empty,
            then: None,
        },
        EventKind::LockTaken {
            purpose: text("rolling restart"),
        },
        EventKind::LockReturned,
        EventKind::AgentReported {
            server: "b/server-1".to_owned(),
            state: "down (ink)".to_owned(),
        },
        EventKind::Overridden {
            servers: vec!["b/server-1".to_owned()],
            up: true,
            until: Some(NOW),
            reason: "known".to_owned(),
        },
        EventKind::OverrideEnded {
            servers: vec!["b/server-1".to_owned()],
        },
        EventKind::WeightSet {
            servers: vec!["b/server-1".to_owned()],
            weight: Some(Weight::Absolute(7)),
        },
        EventKind::Unbound {
            client: "10.0.7.1".to_owned(),
            servers: vec!["b/server-1".to_owned()],
        },
        EventKind::Pinned {
            clients: "10.9.0.0/16".to_owned(),
            server: "b/server-1".to_owned(),
        },
        EventKind::Unpinned {
            clients: "10.9.0.0/16".to_owned(),
            server: "b/server-1".to_owned(),
        },
        EventKind::ServerWentUp {
            server: text("a/server-1"),
            why: "L4OK".into(),
        },
        EventKind::ServerWentDown {
            server: text("a/server-1"),
            why: finding(),
        },
        EventKind::OwnerChanged {
            node: text("node-1"),
            epoch: Epoch(8),
            reason: text("elected"),
        },
        EventKind::BackendWentDown { backend: text("a") },
        EventKind::MemberAdded {
            node: text("node-4"),
            role: Role::Witness,
            listen,
        },
        EventKind::MemberAdmitted {
            node: text("node-5"),
            role: Role::Server,
            listen,
            token: text("0a1b"),
        },
        EventKind::MemberDescribed {
            node: text("node-2"),
            agent_version: text("0.2.1"),
            before: text("0.2.0"),
            record_versions: record_versions(),
        },
        EventKind::VersionActivated {
            version: RecordVersion(2),
            before: RecordVersion(1),
        },
        EventKind::MemberRemoved {
            node: text("node-3"),
        },
        EventKind::Restored,
        EventKind::Recovered {
            generation: 2,
            node: text("node-1"),
        },
        EventKind::MemberMoved {
            node: text("node-2"),
            listen,
            before: ([10, 0, 0, 2], 7400).into(),
        },
        EventKind::Note {
            kind: text("backup"),
            text: text("a backup was taken"),
        },
    ];
    let trust = [
        TrustChange::AuthorityFounded(text("01010101")),
        TrustChange::AuthorityIntroduced(text("02020202")),
        TrustChange::AuthoritySigns(text("02020202")),
        TrustChange::AuthorityRetired(text("01010101")),
        TrustChange::TokenMade {
            id: text("0a1b"),
            role: Role::Server,
        },
        TrustChange::TokenRevoked(text("0a1b")),
        TrustChange::UserAdded {
            name: text("alice"),
            access: Access::Admin,
            journal: false,
        },
        TrustChange::UserRemoved(text("alice")),
        TrustChange::SecretSet(text("smtp")),
        TrustChange::SecretRemoved(text("smtp")),
    ];
    all.extend(trust.into_iter().map(EventKind::Trust));
    all.extend(super::failovers::happened());
    all
}

fn condition_kinds(at: RecordVersion) -> impl Iterator<Item = ConditionKind> {
    use ConditionKind::{Advisory, Connectivity, Consistency, MaintenanceLock};
    let others = [MaintenanceLock, Connectivity, Consistency, Advisory];
    let tracked = match at.0 {
        ..5 => 17,
        5 => 20,
        6 => 24,
        7.. => ConditionKind::TRACKED.len(),
    };
    ConditionKind::TRACKED
        .into_iter()
        .take(tracked)
        .chain(others)
}

/// Empty before version 3.
pub(super) fn typed(at: RecordVersion) -> Vec<TypedEvent> {
    let condition = |kind| {
        TypedEvent::Condition(ConditionNote {
            kind,
            subject: "node-2",
            severity: ha_core::model::Severity::Warning,
            has_ended: kind == ConditionKind::NodeDown,
            text: "a fault",
        })
    };
    let handover = |cause| TypedEvent::Handover {
        from: "node-1",
        to: "node-2",
        cause,
        reason: "a reason",
    };
    let mut all = Vec::from_iter(condition_kinds(at).map(condition));
    all.extend((at.0 >= 4).then(|| condition(ConditionKind::Uneven)));
    all.extend(
        [
            HandoverCause::Requested,
            HandoverCause::Planned,
            HandoverCause::Fault,
        ]
        .map(handover),
    );
    all.extend((at.0 >= 5).then(|| handover(HandoverCause::Shortage)));
    let (node, channel, text) = ("node-1", "ops", "a text");
    all.extend([
        TypedEvent::Stall { node, text },
        TypedEvent::Dropped { channel, text },
        TypedEvent::Drill { step: text },
    ]);
    if at.0 >= 6 {
        use RestartStep::{Began, Booted, Overdue, Returned};
        all.extend(
            [Began, Booted, Overdue, Returned].map(|step| TypedEvent::Restart { node, step }),
        );
        all.extend([
            TypedEvent::LeftOut { node },
            condition(ConditionKind::LeftOut),
        ]);
    }
    if at.0 >= 7 {
        let cause = ha_core::state::cut_jobs::CutCause::NodeLost;
        all.push(TypedEvent::JobsCut {
            jobs: 3,
            cause,
            place: node,
        });
    }
    all.retain(|_| at >= RecordVersion(3));
    let owned = |event: &TypedEvent<&str>| event.map(|text| (*text).to_owned());
    all.iter().map(owned).collect()
}
