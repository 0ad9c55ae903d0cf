//! Prints the result of a drill.

use std::collections::BTreeSet;

use serde::Serialize;

use super::evaluate::{StepReport, Verdict, transfer_problem};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::paint::Tint;
use crate::table::{Cell, Table};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) initial_owner: String,
    /// The initial owner owns the VIP again.
    pub(super) restored: bool,
    pub(super) interrupted: bool,
    /// Why some nodes have no steps.
    pub(super) excluded: Vec<String>,
    pub(super) steps: Vec<StepReport>,
}

impl Report {
    fn count(&self, verdict: Verdict) -> usize {
        self.steps.iter().filter(|s| s.result == verdict).count()
    }

    /// The overall result and its exit code.
    fn outcome(&self) -> (&'static str, Exit) {
        if self.count(Verdict::Failed) > 0 {
            ("failed", Exit::Unexpected)
        } else if self.interrupted {
            ("interrupted", Exit::Cancelled)
        } else if !self.restored {
            ("failed", Exit::Unexpected)
        } else if self.count(Verdict::Skipped) > 0 {
            ("incomplete", Exit::Done)
        } else {
            ("passed", Exit::Done)
        }
    }

    pub(super) fn print(&self, out: &Output) -> Result<Exit, Failure> {
        let (result, exit) = self.outcome();
        match self.write(out, result) {
            // A closed pipe must not turn a failed drill into a success.
            Err(failure) if !failure.quiet => Err(failure),
            _ => Ok(exit),
        }
    }

    fn write(&self, out: &Output, result: &str) -> Result<(), Failure> {
        if out.is_json() {
            #[derive(Serialize)]
            struct Json<'a> {
                result: &'a str,
                #[serde(flatten)]
                report: &'a Report,
            }
            return out.json(&Json {
                result,
                report: self,
            });
        }
        let mut table = Table::new(&[
            "NODE",
            "STEP",
            "RESULT",
            "NEW OWNER",
            ">DOWNTIME",
            "DOUBLE ANSWERS",
            "PORTS",
            "TRANSFER",
        ]);
        self.steps.iter().for_each(|step| table.row(row(step)));
        out.table(&table, "No step has run.")?;
        for step in &self.steps {
            for reason in &step.reasons {
                out.line(&format!("{} {}: {reason}", step.node, step.step.word()))?;
            }
        }
        let notes: BTreeSet<&String> = self.steps.iter().flat_map(|s| &s.notes).collect();
        for note in notes {
            out.line(&format!("note: {note}"))?;
        }
        let lines = self.conclusion(result);
        lines.iter().try_for_each(|line| out.line(line))
    }

    /// The last lines of the report.
    fn conclusion(&self, result: &str) -> Vec<String> {
        let excluded = self.excluded.iter();
        let mut lines: Vec<String> = excluded.map(|why| format!("Not tested: {why}")).collect();
        let [passed, failed, skipped] =
            [Verdict::Passed, Verdict::Failed, Verdict::Skipped].map(|v| self.count(v));
        lines.push(format!(
            "Drill {result}: {passed} passed, {failed} failed, {skipped} skipped."
        ));
        if failed == 0 && skipped > 0 {
            let steps = self.steps.iter().filter(|s| s.result == Verdict::Skipped);
            let steps = steps.map(|s| format!("{} {}", s.node, s.step.word()));
            lines.push(format!(
                "This is NOT a pass. Failover is unproven for: {}.",
                steps.collect::<Vec<_>>().join(", ")
            ));
        }
        let owner = &self.initial_owner;
        lines.push(match self.restored {
            true => format!("{owner} owns the VIP, as before the drill."),
            false => format!(
                "The VIP may not be back on {owner}. The cluster moves it there within a minute if it can: check `ha-cli status`."
            ),
        });
        lines
    }
}

fn verdict(step: &StepReport) -> (&'static str, Tint) {
    match step.result {
        Verdict::Passed => ("passed", Tint::Good),
        Verdict::Failed => ("FAILED", Tint::Bad),
        Verdict::Skipped => ("skipped", Tint::Warn),
    }
}

/// One line for a step that has just ended.
pub(super) fn summary(step: &StepReport) -> String {
    let detail = match (step.reasons.first(), &step.new_owner, step.downtime_ms) {
        (Some(reason), ..) => format!(": {reason}"),
        (None, Some(owner), Some(ms)) => format!(": {owner} took over, downtime {ms} ms"),
        _ => String::new(),
    };
    format!(
        "{} {} {}{detail}",
        step.node,
        step.step.word(),
        verdict(step).0
    )
}

fn row(step: &StepReport) -> [Cell; 8] {
    let or_dash = |text: Option<String>| Cell::from(text.unwrap_or_else(|| "-".to_owned()));
    let (result, tint) = verdict(step);
    let owner = step.new_owner.as_deref().unwrap_or_default();
    let doubles = step
        .double_answers
        .as_ref()
        .map(|all| match all.is_empty() {
            true => "none".to_owned(),
            false => "YES".to_owned(),
        });
    let reached = step.ports.iter().filter(|p| p.answered_by == owner).count();
    let ports = (!step.ports.is_empty()).then(|| format!("{reached}/{}", step.ports.len()));
    let transfer = step.transfer.as_ref().map(|t| {
        let rate = |ms: u64| t.bytes * 8 / 1000 / ms.max(1);
        match transfer_problem(t, owner) {
            None => format!(
                "verified, {}/{} Mbit/s",
                rate(t.upload_ms),
                rate(t.download_ms)
            ),
            Some(_) => "FAILED".to_owned(),
        }
    });
    [
        step.node.as_str().into(),
        step.step.word().into(),
        Cell::tinted(result, tint),
        or_dash(step.new_owner.clone()),
        or_dash(step.downtime_ms.map(|ms| format!("{ms} ms"))),
        or_dash(doubles),
        or_dash(ports),
        or_dash(transfer),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::drill::plan::Step;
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
            let text = report.conclusion(report.outcome().0).join("\n");
            let denial = "NOT a pass. Failover is unproven for: a kill.";
            assert_eq!(text.contains(denial), verdict == Skipped, "{text}");
            report.outcome()
        };
        assert_eq!(outcome(Passed, true, false), ("passed", Exit::Done));
        assert_eq!(outcome(Skipped, true, false), ("incomplete", Exit::Done));
        assert_eq!(
            outcome(Skipped, true, true),
            ("interrupted", Exit::Cancelled)
        );
        assert_eq!(outcome(Failed, true, true), ("failed", Exit::Unexpected));
        assert_eq!(outcome(Passed, false, false), ("failed", Exit::Unexpected));
    }
}
