//! Stores and lists the reports of drills.

use crate::context::Context;
use crate::error::RequestError;
use crate::validate::fits;
use ha_core::state::command::Command;
use ha_core::state::drill_reports::DrillReport;
use ha_proto::control as pb;

/// The length of the longest owner text, in bytes.
const DRILL_MAX: usize = 1000;

/// The client evaluates a drill, so only a role that may run one may store a report, under its own
/// name. The maintenance lock is not required, because a failed drill may have lost it.
pub(crate) async fn store(
    cx: &Context,
    r: pb::StoreDrillReportRequest,
) -> Result<pb::StoreDrillReportReply, RequestError> {
    let (drill, json) = (r.drill, r.json);
    fits("drill", &drill, DRILL_MAX)?;
    if !(1..=DrillReport::SIZE_MAX).contains(&json.len()) {
        return Err(RequestError::invalid_argument(format!(
            "the drill report has {} bytes, but must have 1 to {}",
            json.len(),
            DrillReport::SIZE_MAX
        )));
    }
    cx.propose(&r.by, Command::StoreDrillReport { drill, json })
        .await?;
    Ok(pb::StoreDrillReportReply {})
}

/// Answers from this node's state without confirming it, because a stored report never changes.
pub(crate) async fn list(
    cx: &Context,
    _: pb::DrillReportsRequest,
) -> Result<pb::DrillReportsReply, RequestError> {
    let facts = cx.consensus.facts();
    let reports = facts.drill_reports.iter().map(|report| pb::DrillReport {
        number: report.number,
        at_ms: report.at.0,
        by: report.by.clone(),
        json: report.json.clone(),
    });
    Ok(pb::DrillReportsReply {
        reports: reports.collect(),
    })
}
