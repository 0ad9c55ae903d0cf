//! The condition of a port whose jobs make no progress.

use super::{Condition, ConditionKind, Situation};
use crate::base::units::count;
use crate::control::availability::subject_of_port;
use crate::model::{Protocol, Severity};
use crate::routing::waiting::{WaitingJobs, has_worked};
use std::collections::BTreeMap;

impl Situation<'_> {
    /// A former owner can have waiting jobs too, so the reports of all nodes add up.
    pub(super) fn waiting_jobs(&self) -> Vec<Condition> {
        let mut ports = BTreeMap::<(&str, u16), WaitingJobs>::new();
        for (node, report) in self.heard() {
            for (local, waiting) in &report.waiting_jobs {
                let Some(frontend) = self.routes.frontend_at(Protocol::Tcp, *local) else {
                    continue;
                };
                // Only a scanner sends to a standing port that has never worked.
                let is_standing = frontend.spec.is_standing(local.port());
                if is_standing && !has_worked(self.facts, self.routes, *local) {
                    continue;
                }
                let sum = ports
                    .entry((&frontend.spec.name, local.port()))
                    .or_default();
                sum.jobs = sum.jobs.saturating_add(waiting.jobs);
                sum.is_long |= waiting.is_long;
                // Only the node that accepts connections refuses them.
                sum.is_full |= waiting.is_full && node == self.me;
            }
        }
        let ports = ports.into_iter();
        ports
            .filter_map(|((frontend, port), waiting)| condition(frontend, port, waiting))
            .collect()
    }
}

fn condition(frontend: &str, port: u16, waiting: WaitingJobs) -> Option<Condition> {
    let jobs = count(waiting.jobs.into(), "job");
    let (severity, fault) = if waiting.is_full {
        (
            Severity::Critical,
            "refuses new connections, because no more can wait",
        )
    } else if waiting.is_long {
        (
            Severity::Warning,
            "has delivered nothing of the oldest for over five minutes",
        )
    } else {
        return None;
    };
    let text = format!(
        "frontend {frontend}: port {port} has {jobs} waiting, and {fault}: check the printers for paper, and the application on the servers"
    );
    let subject = subject_of_port(frontend, port);
    Some(Condition::new(
        ConditionKind::JobsWaiting,
        &subject,
        severity,
        text,
    ))
}
