//! The drill reports that the cluster stores.
//!
//! A report is stored as the JSON of `ha-cli drill`, without the evidence. That format only grows,
//! so a new field needs a default here, but no record version.

use super::report::Report;
use super::steps::Drill;
use ha_proto::control::{DrillReportsReply, StoreDrillReportRequest};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct StoredReport {
    pub number: u64,
    /// When the cluster stored the report.
    pub at_ms: u64,
    pub by: String,
    pub result: &'static str,
    #[serde(flatten)]
    pub report: Report,
}

impl Report {
    /// Reads a stored report. `None` if this release cannot parse it.
    pub fn parse(json: &[u8]) -> Option<Report> {
        serde_json::from_slice(json).ok()
    }
}

impl StoredReport {
    /// Leaves out a report that this release cannot parse, so that it does not hide the others.
    pub fn all(reply: &DrillReportsReply) -> Vec<StoredReport> {
        let parsed = reply.reports.iter().filter_map(|stored| {
            let report = Report::parse(&stored.json)?;
            Some(StoredReport {
                number: stored.number,
                at_ms: stored.at_ms,
                by: stored.by.clone(),
                result: report.outcome().word(),
                report,
            })
        });
        parsed.collect()
    }
}

impl Drill {
    /// The request that stores this drill's report.
    pub fn store_request(&self) -> StoreDrillReportRequest {
        let mut report = self.report();
        for step in &mut report.steps {
            step.condense();
        }
        StoreDrillReportRequest {
            drill: self.lock.clone(),
            json: serde_json::to_vec(&report).unwrap_or_default(),
            by: String::new(),
        }
    }
}
