//! The reports of the latest failover drills. No decision reads them.

use super::Facts;
use super::command::Outcome;
use crate::base::time::Timestamp;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillReport {
    pub number: u64,
    pub at: Timestamp,
    pub by: String,
    /// The owner text of the drill's maintenance lock.
    pub drill: String,
    /// The report as the client sent it. Readers must escape its texts.
    pub json: Vec<u8>,
}

impl DrillReport {
    /// The number of reports that the cluster keeps.
    pub const KEPT: usize = 10;
    /// The size of the largest report that the API accepts, in bytes.
    pub const SIZE_MAX: usize = 32 << 10;
}

impl Facts {
    /// A repeated command has no effect, and no command changes a stored report.
    pub(super) fn store_drill_report(
        &mut self,
        drill: &str,
        json: &[u8],
        at: Timestamp,
        by: &str,
    ) -> Outcome {
        if self
            .drill_reports
            .iter()
            .any(|r| r.drill == drill && r.json == json)
        {
            return Outcome::Done;
        }
        let reports = Arc::make_mut(&mut self.drill_reports);
        let number = reports.front().map_or(1, |r| r.number.saturating_add(1));
        reports.push_front(DrillReport {
            number,
            at,
            by: by.to_owned(),
            drill: drill.to_owned(),
            json: json.to_vec(),
        });
        reports.truncate(DrillReport::KEPT);
        Outcome::Done
    }
}
