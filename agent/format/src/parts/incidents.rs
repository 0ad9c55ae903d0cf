//! Layouts of triggers and their incidents.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::control::action_runs::ActionReport;
use ha_core::model::{ServerName, Trigger, TriggerCondition};
use ha_core::state::incidents::{
    ActionOffer, Incident, IncidentCause, IncidentCommand, IncidentState, Incidents, ManualRun,
    RunGrant, RunOutcome, RunResult, RunTicket,
};
use ha_core::state::repairs::{Repair, ServiceFault};
use std::collections::BTreeMap;
use std::time::Duration;

structs! {
    Trigger {
        name: String,
        on: TriggerCondition,
        action: String,
        undo: Option<String>,
        label: Option<String>,
        dry_run: bool,
    }
    Incidents { last: u64, open: BTreeMap<u64, Incident> }
    Incident {
        when: String,
        manual: Option<ManualRun>,
        cause: IncidentCause,
        undo: bool,
        stands: IncidentState,
        since: Timestamp,
        turn: Option<RunGrant>,
        tries: u32,
        touched: bool,
        result: String,
        [7] repair: Option<Repair>,
    }
    Repair { service: String, fault: ServiceFault }
    ManualRun { node: NodeId, action: String }
    IncidentCause { event: String, name: String, server: Option<ServerId>, at: Timestamp, epoch: Epoch }
    RunGrant { number: u32, node: NodeId, ticket: RunTicket, idempotent: bool, until: Timestamp }
    RunTicket { life: u64, age: u64 }
    ActionOffer { idempotent: bool, timeout: Duration, [7] is_service: bool = false }
    RunResult { how: RunOutcome, text: String }
    ActionReport {
        ticket: RunTicket,
        offers: BTreeMap<String, ActionOffer>,
        turns: BTreeMap<u64, (u32, Option<RunResult>)>,
        [7] requests: Vec<IncidentCommand> = Vec::new(),
    }
}

enums! {
    TriggerCondition {
        0 => Down { servers: Vec<ServerName>, down_for: Duration },
        1 => Events(words: Vec<String>),
    }
    IncidentState { 0 => Waits, 1 => Runs, 2 => Done, 3 => Failed, 4 => Unknown, 5 => Dropped }
    ServiceFault { 0 => Crashed, 1 => Hung }
    RunOutcome { 0 => Done, 1 => Failed, 2 => NotBegun, 3 => Lost }
    IncidentCommand {
        0 => Open { when: String, server: ServerId },
        1 => Begin { number: u64, node: NodeId, ticket: RunTicket, offer: ActionOffer },
        2 => End { number: u64, turn: u32, ended: RunResult },
        3 => Over { number: u64 },
        4 => Say { number: u64 },
        5 => Retry { number: u64 },
        6 => Forget { number: u64 },
        7 => Run { manual: ManualRun, interrupts: Option<String> },
        [7] 8 => Repair { run: ManualRun, repair: Repair },
    }
}
