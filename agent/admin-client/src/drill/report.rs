//! The result of a drill, and its wording.

use super::evaluate::{StepReport, Verdict};
use ha_core::base::units::measured;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The headings of [`StepReport::figures`].
pub const COLUMNS: [&str; 5] = [
    "New owner",
    "Downtime",
    "Double answers",
    "Ports",
    "Transfer",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// No step failed, but some were skipped.
    Incomplete,
    Interrupted,
    Failed,
}

impl Outcome {
    pub const fn word(self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Incomplete => "incomplete",
            Outcome::Interrupted => "interrupted",
            Outcome::Failed => "failed",
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub initial_owner: String,
    /// The initial owner owns the VIP again.
    pub restored: bool,
    pub interrupted: bool,
    /// Why some nodes have no steps.
    pub excluded: Vec<String>,
    pub steps: Vec<StepReport>,
}

impl Report {
    fn count(&self, verdict: Verdict) -> usize {
        self.steps.iter().filter(|s| s.result == verdict).count()
    }

    pub fn outcome(&self) -> Outcome {
        if self.count(Verdict::Failed) > 0 {
            Outcome::Failed
        } else if self.interrupted {
            Outcome::Interrupted
        } else if !self.restored {
            Outcome::Failed
        } else if self.count(Verdict::Skipped) > 0 {
            Outcome::Incomplete
        } else {
            Outcome::Passed
        }
    }

    /// `8 passed, 1 failed, 0 skipped`.
    pub fn tally(&self) -> String {
        let [passed, failed, skipped] =
            [Verdict::Passed, Verdict::Failed, Verdict::Skipped].map(|v| self.count(v));
        format!("{passed} passed, {failed} failed, {skipped} skipped")
    }

    pub fn longest_downtime(&self) -> String {
        let longest = self.steps.iter().filter_map(|step| step.downtime_ms).max();
        longest.map_or_else(|| "-".to_owned(), measured)
    }

    /// Why steps failed or were skipped, what was not observed, and whether connections survived.
    pub fn remarks(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for step in &self.steps {
            let (node, fault) = (&step.node, step.step.word());
            lines.extend(
                step.reasons
                    .iter()
                    .map(|why| format!("{node} {fault}: {why}")),
            );
        }
        let notes: BTreeSet<&String> = self.steps.iter().flat_map(|s| &s.notes).collect();
        lines.extend(notes.iter().map(|note| format!("note: {note}")));
        let survivors = Vec::from_iter(self.steps.iter().filter_map(|s| s.survivor_took_over));
        if !survivors.is_empty() {
            lines.push(format!(
                "Faults after which the other server took over without quorum: {} of {}.",
                survivors.iter().filter(|took_over| **took_over).count(),
                survivors.len()
            ));
        }
        let held = Vec::from_iter(self.steps.iter().filter_map(|s| s.connection_survived));
        if !held.is_empty() {
            lines.push(format!(
                "Handovers that kept a test connection open: {} of {}.",
                held.iter().filter(|survived| **survived).count(),
                held.len()
            ));
        }
        if self.steps.iter().any(|step| step.ports_summary.is_some()) {
            lines.push("The column Ports counts the ports that answered on the new VIP owner. For a proxied port, that tests only the proxy, not the servers behind it.".to_owned());
        }
        lines
    }

    /// The last lines of the report.
    pub fn conclusion(&self) -> Vec<String> {
        let result = self.outcome().word();
        let excluded = self.excluded.iter();
        let mut lines: Vec<String> = excluded.map(|why| format!("Not tested: {why}")).collect();
        lines.push(format!("Drill {result}: {}.", self.tally()));
        if self.count(Verdict::Failed) == 0 && self.count(Verdict::Skipped) > 0 {
            let steps = self.steps.iter().filter(|s| s.result == Verdict::Skipped);
            let steps = steps.map(|s| format!("{} {}", s.node, s.step.word()));
            lines.push(format!(
                "This is NOT a pass. Failover is unproven for: {}.",
                steps.collect::<Vec<_>>().join(", ")
            ));
        }
        let owner = &self.initial_owner;
        lines.push(match self.restored {
            true => format!("{owner} owned the VIP before and after the drill."),
            false => format!(
                "The VIP may not be back on {owner}. The cluster moves it there within a minute if it can: check `ha-cli status`. For a routed VIP, also check the route or the balancer."
            ),
        });
        lines
    }
}

impl StepReport {
    pub const fn verdict(&self) -> &'static str {
        match self.result {
            Verdict::Passed => "passed",
            Verdict::Failed => "FAILED",
            Verdict::Skipped => "skipped",
        }
    }

    /// One line for a step that has just ended.
    pub fn summary(&self) -> String {
        let detail = match (self.reasons.first(), &self.new_owner, self.downtime_ms) {
            (Some(reason), ..) => format!(": {reason}"),
            (None, Some(owner), Some(ms)) if *owner == self.node => {
                format!(": {owner} took the VIP back, downtime {}", measured(ms))
            }
            (None, Some(owner), Some(ms)) => {
                format!(": {owner} took over, downtime {}", measured(ms))
            }
            _ => String::new(),
        };
        format!(
            "{} {} {}{detail}",
            self.node,
            self.step.word(),
            self.verdict()
        )
    }

    /// The values of the [`COLUMNS`].
    pub fn figures(&self) -> [String; 5] {
        let doubles = self.double_answers.as_ref();
        [
            self.new_owner.clone(),
            self.downtime_ms.map(measured),
            doubles.map(|all| if all.is_empty() { "none" } else { "YES" }.to_owned()),
            self.ports_summary.clone(),
            self.transfer_summary.clone(),
        ]
        .map(|figure| figure.unwrap_or_else(|| "-".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::plan::Step;
    use Verdict::{Failed, Passed, Skipped};

    #[test]
    fn only_a_complete_and_restored_drill_is_reported_as_passed() {
        let step = Step {
            node: "a".to_owned(),
            fault: ha_core::control::drill::Fault::Kill,
            skip: None,
        };
        let outcome = |verdict, restored, interrupted| {
            let steps = [Passed, verdict].map(|v| StepReport::without_data(&step, v, ""));
            let report = Report {
                initial_owner: "a".to_owned(),
                restored,
                interrupted,
                excluded: Vec::new(),
                steps: steps.to_vec(),
            };
            let text = report.conclusion().join("\n");
            let denial = "NOT a pass. Failover is unproven for: a kill.";
            assert_eq!(text.contains(denial), verdict == Skipped, "{text}");
            report.outcome()
        };
        assert_eq!(outcome(Passed, true, false), Outcome::Passed);
        assert_eq!(outcome(Skipped, true, false), Outcome::Incomplete);
        assert_eq!(outcome(Skipped, true, true), Outcome::Interrupted);
        assert_eq!(outcome(Failed, true, true), Outcome::Failed);
        assert_eq!(outcome(Passed, false, false), Outcome::Failed);
    }
}
