//! Samples of failover reports, sent and unsent, and of each step of planned maintenance.

use super::*;
use ha_core::state::failover_report::{
    Downtime, FailoverReport, FailoverReports, FailoverSubject, FailoverTimeline, TimelineEntry,
};

pub(super) fn failovers() -> FailoverReports {
    let owner = FailoverSubject::Owner {
        from: "node-1".to_owned(),
        to: "node-2".to_owned(),
        epoch: Epoch(8),
        reason: "elected".to_owned(),
    };
    let servers = FailoverSubject::Servers {
        names: vec!["a/server-1".to_owned()],
        count: 2,
        why: "L4CON".to_owned(),
    };
    let failover_report = |number, what, course| {
        let at = NOW;
        Arc::new(FailoverReport {
            number,
            at,
            what,
            course,
        })
    };
    FailoverReports {
        last: 4,
        kept: [
            failover_report(3, owner, Some(Arc::new(course()))),
            failover_report(4, servers, None),
        ]
        .into(),
    }
}

/// The timeline of a VIP failover.
pub(super) fn course() -> FailoverTimeline {
    let gap = Downtime {
        length: Duration::from_millis(305),
        within: Duration::from_millis(5),
        seen_by: "node-3".to_owned(),
    };
    let line = TimelineEntry {
        at: NOW,
        node: "node-2".to_owned(),
        text: "asked for votes".to_owned(),
    };
    FailoverTimeline {
        began: NOW,
        gap: Some(gap),
        sessions: Some(12),
        moved: Some(11),
        unheard: vec!["node-1".to_owned()],
        lines: vec![line],
    }
}

pub(super) fn plan() -> MaintenancePlan {
    MaintenancePlan {
        target: AdminTarget::Node(node(2)),
        drain: NOW,
        from: NOW,
        until: NOW,
        reason: "updates".to_owned(),
    }
}

pub(super) fn planned() -> Vec<PlannedMaintenance> {
    let steps = [PlanStep::Planned, PlanStep::Drains(NOW), PlanStep::Out(NOW)];
    let plan = |(n, step)| PlannedMaintenance {
        number: n,
        order: plan(),
        by: "alice".to_owned(),
        step,
        waits: "a text".to_owned(),
    };
    (1..).zip(steps).map(plan).collect()
}

/// The events of both reports.
pub(super) fn happened() -> [EventKind; 3] {
    let target = || EventTarget::Node("node-2".to_owned());
    let text = || "a text".to_owned();
    [
        EventKind::OwnerFlapping { node: text() },
        EventKind::MaintenancePlanned {
            target: target(),
            from: NOW,
            until: NOW,
            reason: text(),
        },
        EventKind::MaintenanceOver {
            target: target(),
            why: text(),
        },
    ]
}

pub(super) fn recovery(at: RecordVersion) -> Recovery {
    let former = |i: u8, admin| FormerMember {
        node_labels: hooks::node_labels(),
        name: format!("node-{i}"),
        listen: ([10, 0, 0, i], 7400).into(),
        admin,
    };
    Recovery {
        was: (at >= RecordVersion(3)).then(|| NodeId::from_random(9)),
        generation: 2,
        at: NOW,
        node: node(1),
        by: "node-1".to_owned(),
        former: BTreeMap::from([
            (node(8), former(8, Some(admin(AdminState::Drain)))),
            (node(9), former(9, None)),
        ]),
    }
}
