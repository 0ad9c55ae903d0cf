//! Samples of triggers and incidents.

use super::*;
use ha_core::control::action_runs::ActionReport;
use ha_core::state::incidents::{
    ActionOffer, Incident, IncidentCause, IncidentCommand, IncidentState, Incidents, ManualRun,
    RunGrant, RunOutcome, RunResult, RunTicket,
};
use ha_core::state::repairs::{Repair, ServiceFault};

const TICKET: RunTicket = RunTicket {
    life: 0x1234_5678_9abc_def0,
    age: 70_000,
};
const OFFER: ActionOffer = ActionOffer {
    idempotent: true,
    timeout: MINUTE,
    is_service: false,
};

pub(super) fn triggers() -> Vec<Trigger> {
    let text = |text: &str| text.to_owned();
    let down = TriggerCondition::Down {
        servers: vec![ServerName {
            backend: text("collectors"),
            server: text(EVERY_SERVER),
        }],
        down_for: 2 * MINUTE,
    };
    let events = TriggerCondition::Events(vec![text("holder-changed")]);
    let each = [down, events].into_iter().enumerate();
    each.map(|(n, on)| Trigger {
        name: format!("when-{n}"),
        on,
        action: text("forget-jobs"),
        undo: (n == 0).then(|| text("remember-jobs")),
        label: (n == 0).then(|| text("sql")),
        dry_run: n == 1,
    })
    .collect()
}

fn ended(how: RunOutcome) -> RunResult {
    let text = "exit 0 after 132ms: DELETE 17".to_owned();
    RunResult { how, text }
}

fn manual() -> ManualRun {
    ManualRun {
        node: node(2),
        action: "restart-spoc".to_owned(),
    }
}

/// An incident in each state.
fn repair(fault: ServiceFault) -> Repair {
    let service = "spoc".to_owned();
    Repair { service, fault }
}

pub(super) fn repair_order() -> Command {
    Command::Incident(IncidentCommand::Repair {
        run: manual(),
        repair: repair(ServiceFault::Crashed),
    })
}

pub(super) fn incidents(at: RecordVersion) -> Incidents {
    let ways = [
        IncidentState::Waits,
        IncidentState::Runs,
        IncidentState::Done,
        IncidentState::Failed,
        IncidentState::Unknown,
        IncidentState::Dropped,
    ];
    let incident = |stands| Incident {
        when: "when-0".to_owned(),
        manual: (stands == IncidentState::Dropped).then(manual),
        repair: (stands == IncidentState::Dropped && at >= RecordVersion(7))
            .then(|| repair(ServiceFault::Hung)),
        cause: IncidentCause {
            event: "server-down".to_owned(),
            name: "collectors/c3".to_owned(),
            server: (stands != IncidentState::Failed).then_some(ServerId(3)),
            at: NOW,
            epoch: Epoch(7),
        },
        undo: stands == IncidentState::Runs,
        stands,
        since: NOW,
        turn: (stands != IncidentState::Waits).then_some(RunGrant {
            number: 2,
            node: node(2),
            ticket: TICKET,
            idempotent: true,
            until: NOW,
        }),
        tries: 1,
        touched: true,
        result: ended(RunOutcome::Done).text,
    };
    Incidents {
        last: 300,
        open: (295..).zip(ways.map(incident)).collect(),
    }
}

pub(in crate::samples) fn action_report() -> ActionReport {
    let ways = [
        RunOutcome::Done,
        RunOutcome::Failed,
        RunOutcome::NotBegun,
        RunOutcome::Lost,
    ];
    let ended = ways.into_iter().map(|how| Some(ended(how)));
    let turns = ended.chain([None]).map(|e| (2, e));
    ActionReport {
        ticket: TICKET,
        offers: [("forget-jobs".to_owned(), OFFER)].into(),
        turns: (295..).zip(turns).collect(),
        requests: Vec::new(),
    }
}

/// A named command for each step.
pub(super) fn orders() -> Vec<(&'static str, Command)> {
    let number = 295;
    let orders = [
        (
            "incident-open",
            IncidentCommand::Open {
                when: "when-0".to_owned(),
                server: ServerId(3),
            },
        ),
        (
            "incident-begin",
            IncidentCommand::Begin {
                number,
                node: node(2),
                ticket: TICKET,
                offer: OFFER,
            },
        ),
        (
            "incident-end",
            IncidentCommand::End {
                number,
                turn: 2,
                ended: ended(RunOutcome::Done),
            },
        ),
        ("incident-over", IncidentCommand::Over { number }),
        ("incident-say", IncidentCommand::Say { number }),
        ("incident-retry", IncidentCommand::Retry { number }),
        ("incident-forget", IncidentCommand::Forget { number }),
        (
            "incident-run",
            IncidentCommand::Run {
                manual: manual(),
                interrupts: Some("ops 4711".to_owned()),
            },
        ),
    ];
    orders.map(|(name, o)| (name, Command::Incident(o))).into()
}
