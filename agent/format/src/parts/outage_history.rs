//! Layouts of the outage history and of the record of faults.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::time::Timestamp;
use ha_core::model::Severity;
use ha_core::state::events::condition::ConditionKind;
use ha_core::state::faults::{Fault, Faults};
use ha_core::state::outage_history::{
    Evidence, Finding, Service, ServiceHistory, ServiceState, Span, Timeline,
};
use std::sync::Arc;

structs! {
    Service { name: String, is_floating_ip: bool }
    ServiceHistory { since: Timestamp, removed: Option<Timestamp>, timeline: Timeline }
    Timeline { spans: Vec<Span>, kept_from: Timestamp }
    Span { start: Timestamp, end: Timestamp, finding: Finding }
    Faults { kept: Vec<Arc<Fault>> }
    Fault {
        kind: ConditionKind,
        subject: String,
        severity: Severity,
        machine: String,
        backend: String,
        start: Timestamp,
        end: Option<Timestamp>,
        is_planned: bool,
        is_drill: bool,
        cause: String,
        devices: Option<u32>,
        jobs_cut: u32,
    }
}

enums! {
    Evidence { 0 => Silence, 1 => Heartbeat, 2 => Owner }
    ServiceState {
        0 => Available,
        1 => Failover,
        2 => VipDown,
        3 => QuorumLost,
        4 => VipUnreachable,
        5 => NoServer,
        [5] 6 => Drill,
        [5] 7 => Drained,
        [5] 8 => Maintenance,
        [5] 9 => Removed,
    }
}
