//! Finds the steps of the setup that a cluster has completed.

use ha_admin_client::drill::{Outcome, Report};
use ha_core::base::sync::lock;
use ha_core::state::Facts;
use ha_core::state::drill_reports::DrillReport;
use ha_proto::control::FirstSteps;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Parses the drill reports only when they change, because pages poll the status every second.
#[derive(Default)]
pub(super) struct FirstStepsCache(Mutex<ParsedDrills>);

#[derive(Default)]
struct ParsedDrills {
    reports: Arc<VecDeque<DrillReport>>,
    has_passed: bool,
}

impl FirstStepsCache {
    pub(super) fn of(&self, facts: &Facts) -> FirstSteps {
        let mut parsed = lock(&self.0);
        if !Arc::ptr_eq(&parsed.reports, &facts.drill_reports) {
            parsed.reports = facts.drill_reports.clone();
            parsed.has_passed = facts.drill_reports.iter().any(has_passed);
        }
        FirstSteps {
            has_backup: facts.has_backup(),
            has_drill: parsed.has_passed,
        }
    }
}

fn has_passed(stored: &DrillReport) -> bool {
    Report::parse(&stored.json).is_some_and(|report| report.outcome() == Outcome::Passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::time::Timestamp;

    #[test]
    fn only_a_passed_drill_completes_its_step() {
        let cache = FirstStepsCache::default();
        let mut facts = Facts::default();
        assert!(!cache.of(&facts).has_drill);
        for (restored, is_done) in [(false, false), (true, true), (false, true)] {
            let json = format!(
                r#"{{"initial_owner":"a","restored":{restored},"interrupted":false,"excluded":[],"steps":[]}}"#
            );
            Arc::make_mut(&mut facts.drill_reports).push_front(DrillReport {
                number: 1,
                at: Timestamp(0),
                by: String::new(),
                drill: String::new(),
                json: json.into_bytes(),
            });
            assert_eq!(cache.of(&facts).has_drill, is_done);
        }
    }
}
