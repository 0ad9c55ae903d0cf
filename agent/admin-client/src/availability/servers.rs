//! Adds up the faults of each server and node in the monthly report.

use crate::names::server_title;
use ha_core::base::units::{count, measured};
use ha_core::control::conditions::ConditionKind::{NodeDown, ServerDown, ServerHung};
use ha_proto::control::{Fault, StatusReply};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;

/// The month of a server, or of a node if `backend` is empty. Drills do not count.
#[derive(Debug, Default, Serialize)]
pub struct ServerReport {
    /// The display name.
    pub name: String,
    pub machine: String,
    pub backend: String,
    /// How often it was down, or the node unreachable, without a plan.
    pub failures: u64,
    pub downtime_ms: u64,
    /// The part of the downtime that maintenance or an announced restart explains.
    pub planned_ms: u64,
    pub hangs: u64,
    pub hung_ms: u64,
    /// The most devices that one of its unplanned faults affected. `None` if that is unknown.
    pub devices: Option<u32>,
    pub jobs_cut: u64,
    /// Oldest first. Unlike the figures, this includes the drills.
    pub faults: Vec<Fault>,
}

impl ServerReport {
    /// The reports of the servers and nodes that had a fault within `month`.
    pub(super) fn all(faults: Vec<Fault>, month: &Range<u64>, status: &StatusReply) -> Vec<Self> {
        let mut by_server = BTreeMap::<_, Vec<Fault>>::new();
        for mut fault in faults {
            let kinds = [NodeDown, ServerDown, ServerHung];
            if !kinds.iter().any(|kind| kind.word() == fault.kind) {
                continue;
            }
            fault.is_ongoing &= fault.end_ms < month.end;
            // A fault cuts its jobs when it begins, and two months must not both count them.
            if fault.start_ms < month.start {
                fault.jobs_cut = 0;
            }
            fault.start_ms = fault.start_ms.max(month.start);
            fault.end_ms = fault.end_ms.min(month.end);
            let key = (fault.machine.clone(), fault.backend.clone());
            add_fault(by_server.entry(key).or_default(), fault);
        }
        let mut reports = Vec::new();
        for ((machine, backend), faults) in by_server {
            let mut report = ServerReport {
                name: match backend.as_str() {
                    "" => machine.clone(),
                    backend => server_title(status.backend_name(backend), &machine),
                },
                machine,
                backend,
                ..ServerReport::default()
            };
            for fault in faults.iter().filter(|fault| !fault.is_drill) {
                report.count(fault);
            }
            reports.push(ServerReport { faults, ..report });
        }
        reports
    }

    /// Whether it had a fault outside the drills.
    pub fn has_figures(&self) -> bool {
        self.faults.iter().any(|fault| !fault.is_drill)
    }

    /// The failures, the downtime, its planned part, the hangs, their length, the devices and the
    /// cut jobs.
    pub fn figures(&self) -> [String; 7] {
        [
            self.failures.to_string(),
            total(self.downtime_ms),
            total(self.planned_ms),
            self.hangs.to_string(),
            total(self.hung_ms),
            devices(self.devices),
            self.jobs_cut.to_string(),
        ]
    }

    fn count(&mut self, fault: &Fault) {
        let length = fault_ms(fault);
        self.jobs_cut += u64::from(fault.jobs_cut);
        if !fault.is_planned {
            self.devices = self.devices.max(fault.devices);
        }
        if is_hang(fault) {
            self.hangs += 1;
            self.hung_ms += length;
            return;
        }
        self.downtime_ms += length;
        if fault.is_planned {
            self.planned_ms += length;
        } else {
            self.failures += 1;
        }
    }
}

/// Each port of a hung server has a fault, and those that overlap are one hang.
fn add_fault(faults: &mut Vec<Fault>, fault: Fault) {
    let last = faults.iter_mut().rfind(|last| last.kind == fault.kind);
    match last.filter(|last| is_hang(last) && fault.start_ms < last.end_ms) {
        Some(hang) => {
            hang.end_ms = hang.end_ms.max(fault.end_ms);
            hang.is_ongoing |= fault.is_ongoing;
            hang.devices = hang.devices.max(fault.devices);
        }
        None => faults.push(fault),
    }
}

pub(super) fn is_hang(fault: &Fault) -> bool {
    fault.kind == ServerHung.word()
}

pub fn fault_ms(fault: &Fault) -> u64 {
    fault.end_ms.saturating_sub(fault.start_ms)
}

/// The length and the effect of a fault: `lasted 29.0 s, 400 devices, 2 jobs cut`.
pub fn fault_summary(fault: &Fault) -> String {
    let mut parts = vec![if fault.is_ongoing {
        "ongoing".to_owned()
    } else {
        format!("lasted {}", measured(fault_ms(fault)))
    }];
    parts.extend(fault.devices.map(|devices| count(devices.into(), "device")));
    if fault.jobs_cut > 0 {
        parts.push(format!("{} cut", count(fault.jobs_cut.into(), "job")));
    }
    parts.join(", ")
}

/// The type of a fault in the report.
pub fn fault_label(fault: &Fault) -> &'static str {
    if fault.is_planned {
        "Planned"
    } else if is_hang(fault) {
        "Hung"
    } else if fault.backend.is_empty() {
        "Unreachable"
    } else {
        "Down"
    }
}

pub fn devices(count: Option<u32>) -> String {
    count.map_or_else(|| "-".to_owned(), |count| count.to_string())
}

pub(super) fn total(ms: u64) -> String {
    if ms == 0 {
        "none".to_owned()
    } else {
        measured(ms)
    }
}
