//! Samples of drill reports, which exist from version 4.

use super::*;
use ha_core::state::drill_reports::DrillReport;
use std::collections::VecDeque;

fn report(at: RecordVersion) -> Option<DrillReport> {
    (at >= RecordVersion(4)).then(|| DrillReport {
        number: 7,
        at: NOW,
        by: "alice".to_owned(),
        drill: "drill 1f node-1".to_owned(),
        json: b"{}".to_vec(),
    })
}

pub(super) fn records(at: RecordVersion) -> VecDeque<DrillReport> {
    report(at).into_iter().collect()
}

pub(super) fn command(at: RecordVersion) -> Option<(&'static str, Command)> {
    let DrillReport { drill, json, .. } = report(at)?;
    Some((
        "store-drill-report",
        Command::StoreDrillReport { drill, json },
    ))
}
