//! Runs the steps of a drill against the cluster, and returns the VIP to its initial owner.
//!
//! The agent to which `ha-cli` is connected may be the one that is suspended or killed, so every
//! wait tolerates failed requests until its deadline.

use std::cell::Cell;
use std::time::Duration;

use ha_core::base::units::{millis, span};
use ha_core::control::drill::Fault;
use ha_proto::control::{DrillNode, DrillStepRequest, DrillSurveyReply, StatusReply};

use super::evaluate::{StepReport, Verdict, evaluate, not_started};
use super::plan::{self, Plan, Step};
use super::report::{Report, summary};
use crate::client::Cluster;
use crate::clock;
use crate::commands::wait::leader_status;
use crate::exit::Exit;
use crate::output::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a suspended or killed agent may take to answer again.
const BACK_WITHIN: Duration = Duration::from_secs(120);
const MOVE_WITHIN: Duration = Duration::from_secs(30);
/// How long the observers go on after the old owner is back.
const WATCH_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Drill<'a> {
    pub(super) cluster: Cluster,
    pub(super) progress: Progress,
    pub(super) plan: &'a Plan,
    /// The status before the drill.
    pub(super) before: &'a StatusReply,
    /// The owner text of the maintenance lock.
    pub(super) lock: &'a str,
    pub(super) healthy_within: Duration,
    pub(super) interrupted: &'a Cell<bool>,
}

impl Drill<'_> {
    /// Adds each step to `report` as it ends.
    pub(super) async fn run(&mut self, report: &mut Report) {
        let mut left = self.plan.steps.clone();
        left.retain(|step| step.skip.is_none());
        let (total, mut owner) = (left.len(), self.plan.initial_owner.clone());
        while !self.interrupted.get()
            && let Some(step) = plan::next(&mut left, &owner)
        {
            let label = format!("[{}/{total}]", total - left.len());
            let mut done = match self.run_step(&step, &label).await {
                Ok(Some(done)) => done,
                Ok(None) => break,
                Err(why) => StepReport::without_data(&step, Verdict::Failed, &why),
            };
            let mut is_last = done.ends_the_drill();
            if !is_last && let Err(why) = self.await_health(&label).await {
                done.fail(why);
                is_last = true;
            }
            self.progress.keep(&format!("{label} {}", summary(&done)));
            owner = done.new_owner.clone().unwrap_or(owner);
            report.steps.push(done);
            if is_last {
                break;
            }
        }
        let initial = &self.plan.initial_owner;
        match self.move_vip(initial, "").await {
            Ok(()) => report.restored = true,
            Err(why) => self.progress.keep(&why),
        }
    }

    fn show(&mut self, label: &str, what: &str) {
        let line = format!("{label} {what}");
        self.progress.show(line.trim_start(), line.trim_start());
    }

    /// Returns `None` if the drill was interrupted before the fault. Once the fault has been
    /// requested, the step runs to its end, so that the restoration cannot overtake the fault.
    async fn run_step(&mut self, step: &Step, label: &str) -> Result<Option<StepReport>, String> {
        self.move_vip(&step.node, label).await?;
        let before = match self.await_health(label).await? {
            Some(survey) if !self.interrupted.get() => survey,
            _ => return Ok(None),
        };
        let node = &step.node;
        if before.owner != *node {
            return Err(format!(
                "the VIP left {node} before the step: see `ha-cli failovers`"
            ));
        }
        let to = self.plan.successor(node).to_owned();
        self.show(
            label,
            &match step.fault {
                Fault::Handover => format!("{node}: handing over to {to}"),
                Fault::Suspend => format!("{node}: suspending the agent"),
                Fault::Kill => format!("{node}: killing the agent"),
            },
        );
        let request = DrillStepRequest {
            drill: self.lock.to_owned(),
            epoch: before.epoch,
            fault: step.fault.word().to_owned(),
            to,
            ..DrillStepRequest::default()
        };
        let refusal = match self.cluster.drill_step(request).await {
            Ok(reply) if reply.started => None,
            Ok(reply) => return Ok(Some(not_started(step, &reply.observations))),
            // The fault may have been quicker than the reply.
            Err(failure) if failure.exit == Exit::Unreachable => Some(failure.message),
            Err(failure) => match self.cluster.drill_survey(true).await {
                // A repeated request was refused because the first had taken effect.
                Ok(now) if fault_state(step, &before, &now) == FaultState::Over => None,
                _ => return Err(failure.message),
            },
        };
        let problem = self.await_return(step, &before).await.err();
        if let (Some(refusal), Some(_)) = (refusal, &problem) {
            return Err(refusal);
        }
        tokio::time::sleep(WATCH_AFTER).await;
        self.show(label, "testing the ports and a transfer");
        let result = self
            .cluster
            .drill_result(self.lock.to_owned(), before.epoch);
        let mut report = match result.await {
            Ok(result) => evaluate(step, &result),
            Err(failure) => return Err(problem.unwrap_or(failure.message)),
        };
        if let Some(problem) = problem {
            report.fail(problem);
        }
        Ok(Some(report))
    }

    /// Waits until the fault has ended and a node owns the VIP.
    async fn await_return(&mut self, step: &Step, before: &DrillSurveyReply) -> Result<(), String> {
        let began = clock::now();
        loop {
            let pending = match self.cluster.drill_survey(true).await {
                Ok(now) => match fault_state(step, before, &now) {
                    FaultState::Over => return Ok(()),
                    FaultState::Failed(why) => return Err(why),
                    FaultState::Pending(why) => why.to_owned(),
                },
                Err(failure) => failure.message,
            };
            if began.elapsed() > BACK_WITHIN {
                let (node, limit) = (&step.node, span(millis(BACK_WITHIN)));
                return Err(format!(
                    "{node} is not back after {limit} ({pending}): check its service and its log"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster is as healthy as before the drill. Returns `None` if interrupted.
    async fn await_health(&mut self, label: &str) -> Result<Option<DrillSurveyReply>, String> {
        let began = clock::now();
        while !self.interrupted.get() {
            let why = match self.health().await {
                Ok(survey) => return Ok(Some(survey)),
                Err(why) => why,
            };
            if began.elapsed() > self.healthy_within {
                let limit = span(millis(self.healthy_within));
                return Err(format!("the cluster is not healthy after {limit}: {why}"));
            }
            let line = format!("{label} waiting for a healthy cluster: {why}");
            self.progress.show("health", &line);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    async fn health(&mut self) -> Result<DrillSurveyReply, String> {
        let status = leader_status(&mut self.cluster)
            .await
            .map_err(|f| f.message)?;
        let problem = plan::health_problem(&status);
        if let Some(why) = problem.or_else(|| plan::lost_server(self.before, &status)) {
            return Err(why);
        }
        let survey = self
            .cluster
            .drill_survey(true)
            .await
            .map_err(|f| f.message)?;
        for node in &survey.nodes {
            if !node.error.is_empty() {
                return Err(format!("{}: {}", node.name, node.error));
            }
            if !node.cannot_own.is_empty() && self.plan.owners.contains(&node.name) {
                return Err(node.cannot_own.clone());
            }
        }
        match survey.owner.is_empty() {
            true => Err("no node owns the VIP".to_owned()),
            false => Ok(survey),
        }
    }

    /// Retries, because a node that has just returned refuses the VIP for a moment.
    async fn move_vip(&mut self, to: &str, label: &str) -> Result<(), String> {
        let (began, mut why) = (clock::now(), "it has not acquired the VIP".to_owned());
        while began.elapsed() < MOVE_WITHIN {
            match leader_status(&mut self.cluster).await {
                Ok(status) if status.leader == to && status.holder == to => return Ok(()),
                Ok(status) if status.leader == to => {}
                Ok(_) => {
                    self.show(label, &format!("moving the VIP to {to}"));
                    if let Err(failure) = self.cluster.move_leader(to.to_owned()).await {
                        why = failure.message;
                    }
                }
                Err(failure) => why = failure.message,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(format!("cannot move the VIP to {to}: {why}"))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum FaultState {
    Pending(&'static str),
    Over,
    Failed(String),
}

fn fault_state(step: &Step, before: &DrillSurveyReply, now: &DrillSurveyReply) -> FaultState {
    let find = |survey: &DrillSurveyReply| -> Option<DrillNode> {
        let mut nodes = survey.nodes.iter();
        nodes
            .find(|n| n.name == step.node && n.error.is_empty())
            .cloned()
    };
    let (Some(was), Some(is)) = (find(before), find(now)) else {
        return FaultState::Pending("its agent does not answer");
    };
    let has_restarted = is.started_ms != was.started_ms;
    match step.fault {
        Fault::Handover | Fault::Suspend if has_restarted => FaultState::Failed(format!(
            "the agent of {} restarted during the step: see its log",
            step.node
        )),
        Fault::Handover if now.epoch == before.epoch => {
            FaultState::Pending("it has not handed over")
        }
        Fault::Suspend if is.resumed_epoch != before.epoch => {
            FaultState::Pending("it has not resumed")
        }
        Fault::Suspend if !is.suspension_error.is_empty() => {
            FaultState::Failed(is.suspension_error)
        }
        Fault::Kill if !has_restarted => FaultState::Pending("its agent has not restarted"),
        _ if now.owner.is_empty() => FaultState::Pending("no node owns the VIP"),
        _ => FaultState::Over,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(fault: Fault, change: impl FnOnce(&mut DrillSurveyReply)) -> FaultState {
        let before = DrillSurveyReply {
            nodes: vec![DrillNode {
                name: "a".to_owned(),
                ..DrillNode::default()
            }],
            owner: "a".to_owned(),
            epoch: 4,
            ..DrillSurveyReply::default()
        };
        let (mut now, node) = (before.clone(), "a".to_owned());
        change(&mut now);
        fault_state(
            &Step {
                node,
                fault,
                skip: None,
            },
            &before,
            &now,
        )
    }

    #[test]
    fn a_fault_that_has_not_struck_yet_is_not_over() {
        for fault in Fault::ALL {
            assert!(matches!(state(fault, |_| {}), FaultState::Pending(_)));
        }
        assert_eq!(state(Fault::Handover, |s| s.epoch = 5), FaultState::Over);
        assert_eq!(
            state(Fault::Suspend, |s| s.nodes[0].resumed_epoch = 4),
            FaultState::Over
        );
        assert_eq!(
            state(Fault::Kill, |s| s.nodes[0].started_ms = 1),
            FaultState::Over
        );
    }

    #[test]
    fn a_suspension_that_failed_or_ended_in_a_restart_fails() {
        let restarted = state(Fault::Suspend, |s| s.nodes[0].started_ms = 1);
        assert!(matches!(restarted, FaultState::Failed(_)));
        let refused = state(Fault::Suspend, |s| {
            (s.nodes[0].resumed_epoch, s.nodes[0].suspension_error) = (4, "denied".to_owned());
        });
        assert_eq!(refused, FaultState::Failed("denied".to_owned()));
    }
}
