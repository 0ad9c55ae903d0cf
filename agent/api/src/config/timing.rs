//! Checks a change of `timing` or `failover_timeout`, and describes it and its progress.

use super::line_of;
use crate::context::quorum::ControllerStatus;
use ha_config::{ClusterFile, Problem, with_current_keys};
use ha_core::base::id::NodeId;
use ha_core::base::time::format_duration;
use ha_core::control::controller::RaftRole;
use ha_core::model::{ClusterConfig, OnQuorumLoss, TimersReport, TimingSettings};
use ha_core::state::timing::{Retiming, TimingPhase, TimingTask};
use ha_core::state::{ConfigVersion, Facts};
use ha_proto::control::TimingProgress;
use std::collections::BTreeMap;
use tokio::sync::Mutex;

const KEPT: &str = "a rollback keeps the timing and the failover timeout: change them under Settings > Timing in the web UI, or in cluster.toml";
const HOW_TO_RESTART: &str = "one node at a time and the VIP owner last";

/// The cluster's timing before a change.
pub(super) struct ClusterTiming {
    pub(super) settings: TimingSettings,
    /// The timing in the file does not count, as in a rollback.
    pub(super) is_kept: bool,
    pub(super) reachable: BTreeMap<NodeId, TimersReport>,
}

pub(super) fn reachable(snapshot: &ControllerStatus) -> BTreeMap<NodeId, TimersReport> {
    let reports = snapshot
        .reports
        .iter()
        .filter(|(id, _)| !snapshot.unreachable.contains(id));
    reports
        .filter_map(|(id, report)| Some((*id, report.timers?)))
        .collect()
}

impl ClusterTiming {
    /// The change that a file asks for, if any.
    pub(super) fn change(
        &self,
        (file, text): (&str, &str),
        facts: &Facts,
        parsed: &ClusterFile,
    ) -> Result<Option<Retiming>, Problem> {
        let problem = |key: &str, found, remedy| Problem {
            file: file.to_owned(),
            line: line_of(&with_current_keys(text), key),
            key: format!("cluster.{key}"),
            found,
            remedy,
        };
        let (from, to) = (
            self.settings,
            self.settings.with(parsed.timing, parsed.failover_timeout),
        );
        if self.is_kept || from == to {
            if serves_without_quorum(&parsed.config) && facts.pending_timing_change().is_some() {
                let found = "\"serve\", but a timing change is incomplete".to_owned();
                let remedy = "start or restart the agents that `ha-cli status` names, until it reports no timing change, then apply again";
                return Err(problem("on_quorum_loss", found, remedy.to_owned()));
            }
            // The cluster must not give up serving without quorum for a change that it would refuse.
            if !self.is_kept
                && parsed.config.planned_timing != facts.config.planned_timing
                && let Some(&planned) = parsed.config.planned_timing.as_deref()
                && let Some((obstacle, remedy)) = self.member_obstacle(facts, planned)
            {
                let found = format!("a change to {}, but {obstacle}", show(planned));
                return Err(problem("planned_timing", found, remedy));
            }
            return Ok(None);
        }
        let Some((obstacle, remedy)) = self.obstacle(facts, &parsed.config, to) else {
            return Ok(Some(Retiming { from, to }));
        };
        let key = if from.timing != to.timing {
            "timing"
        } else {
            "failover_timeout"
        };
        let found = format!(
            "a change from {} to {}, but {obstacle}",
            show(from),
            show(to)
        );
        Err(problem(key, found, remedy))
    }

    /// What remains for the user to do to get the file's timing.
    pub(super) fn note(&self, parsed: &ClusterFile) -> Option<String> {
        let to = self.settings.with(parsed.timing, parsed.failover_timeout);
        if self.is_kept {
            return (to != self.settings).then(|| KEPT.to_owned());
        }
        (to.timing != self.settings.timing).then(|| {
            format!("to complete the timing change, restart ha-agent on the nodes that the status then names, {HOW_TO_RESTART}")
        })
    }

    /// Why the timing cannot change now, and the remedy.
    fn obstacle(
        &self,
        facts: &Facts,
        config: &ClusterConfig,
        to: TimingSettings,
    ) -> Option<(String, String)> {
        if to.failover_timeout < to.timing.failover_timeout() {
            let least = format_duration(to.timing.failover_timeout());
            return Some((
                format!("this timing needs a failover timeout of at least {least}"),
                "raise `failover_timeout`, or set `timing` too".to_owned(),
            ));
        }
        if let Some(steps) = steps_without_survivors(facts, config) {
            let obstacle =
                "on_quorum_loss = \"serve\" needs the same timing on all nodes at all times";
            let remedy = format!("use Settings > Timing in the web UI, or {steps}");
            return Some((obstacle.to_owned(), remedy));
        }
        self.member_obstacle(facts, to)
    }

    /// Why a member cannot adopt `to`, and the remedy.
    fn member_obstacle(&self, facts: &Facts, to: TimingSettings) -> Option<(String, String)> {
        facts.members.values().find_map(|member| {
            let node = &member.name;
            let Some(report) = self.reachable.get(&member.id) else {
                return Some((
                    format!("{node} is unreachable or still starting"),
                    format!("every member must store the change: start {node} or remove it with `ha-cli member remove {node}`, then apply again"),
                ));
            };
            let least = format_duration(report.fence_minimum);
            (to.failover_timeout < report.fence_minimum).then(|| (
                format!("the fence of {node} relies on the address lifetime, which needs at least {least}"),
                format!("set failover_timeout = \"{least}\" or more; a shorter one needs nftables and `fence = \"auto\"` on Linux, or vip = \"packet\" on Windows"),
            ))
        })
    }
}

/// The steps that remain to reach `config` and its timing, if one `apply` cannot do that.
fn steps_without_survivors(facts: &Facts, config: &ClusterConfig) -> Option<String> {
    let (is_possible, is_wanted) = (facts.survivors_possible(), serves_without_quorum(config));
    let steps = [
        serves_without_quorum(&facts.config).then_some("apply on_quorum_loss = \"stop\" with the current timing"),
        is_possible.then_some("wait until `ha-cli status` no longer reports that \"stop\" is not in effect, which takes a few seconds if all nodes run"),
        Some("apply the new timing with \"stop\""),
        Some("restart the agents that `ha-cli status` names, until it reports no timing change"),
        is_wanted.then_some("apply \"serve\""),
    ];
    let numbered = steps.iter().flatten().zip(1..);
    let steps: Vec<String> = numbered.map(|(step, n)| format!("({n}) {step}")).collect();
    (is_possible || is_wanted).then(|| steps.join("; "))
}

fn serves_without_quorum(config: &ClusterConfig) -> bool {
    config.on_quorum_loss == OnQuorumLoss::Serve
}

fn show(settings: TimingSettings) -> String {
    let timeout = format_duration(settings.failover_timeout);
    format!("{} (failover timeout {timeout})", settings.timing.word())
}

/// The lines of a diff. The audit log has them too, so their wording is fixed.
pub(super) fn changes(change: Option<Retiming>) -> Vec<String> {
    let Some(Retiming { from, to }) = change else {
        return Vec::new();
    };
    let timings = [from, to].map(|s| s.timing.word().to_owned());
    let timeouts = [from, to].map(|s| format_duration(s.failover_timeout));
    let line = |(key, [old, new]): (&str, [String; 2])| {
        (old != new).then(|| format!("~ {key}: {old} -> {new}"))
    };
    [("timing", timings), ("failover_timeout", timeouts)]
        .into_iter()
        .filter_map(line)
        .collect()
}

/// The lines of the timing change that a retained version began.
pub(crate) fn version_changes(facts: &Facts, version: u64) -> Vec<String> {
    let found = facts.history.iter().find(|h| h.version == version);
    changes(found.and_then(|h| h.retiming))
}

/// Tells a user who returns to `version` that a later timing change stays.
pub(super) fn rollback_note(facts: &Facts, version: u64) -> Option<String> {
    let mut later = facts.history.iter().filter(|h| h.version > version);
    later.any(|h| h.retiming.is_some()).then(|| KEPT.to_owned())
}

/// What remains to do for a change. Only the leader knows.
pub(crate) fn remaining(facts: &Facts, snapshot: &ControllerStatus) -> Option<TimingProgress> {
    let change = facts
        .timing_change
        .filter(|_| snapshot.raft.role == RaftRole::Leader)?;
    let nodes_that = |task| {
        let report = |id| snapshot.reports.get(id).and_then(|r| r.timers);
        let members = facts
            .members
            .iter()
            .filter(|(id, _)| change.task(report(*id)) == Some(task));
        let mut names: Vec<String> = members.map(|(_, m)| m.name.clone()).collect();
        names.sort_unstable();
        names
    };
    let is_pending = change.phase != TimingPhase::Complete;
    let remaining = TimingProgress {
        unconfirmed: if is_pending {
            nodes_that(TimingTask::Store)
        } else {
            Vec::new()
        },
        to_restart: nodes_that(TimingTask::Restart),
    };
    (is_pending || !remaining.to_restart.is_empty()).then_some(remaining)
}

/// The warning about an incomplete change.
pub(crate) fn progress(facts: &Facts, snapshot: &ControllerStatus) -> Option<String> {
    let Some(nodes) = remaining(facts, snapshot) else {
        let planned = show(*facts.config.planned_timing.as_deref()?);
        return Some(format!(
            "the timing change to {planned} is incomplete, and serving without quorum is suspended: finish it under Settings > Timing in the web UI, or apply that timing and then on_quorum_loss = \"serve\" without the `planned_` keys"
        ));
    };
    let change = facts.timing_change?;
    let list = |names: &[String]| (!names.is_empty()).then(|| names.join(", "));
    let remains = match (list(&nodes.unconfirmed), list(&nodes.to_restart)) {
        (Some(nodes), _) => format!(
            "waiting for {nodes} to confirm it. If this lasts, check the agent and its disk there, or remove a lost node with `ha-cli member remove`"
        ),
        (_, Some(nodes)) => format!("restart ha-agent on {nodes}, {HOW_TO_RESTART}"),
        _ => "waiting for the Raft log".to_owned(),
    };
    Some(format!(
        "the timing change to {} is incomplete: {remains}",
        show(change.to)
    ))
}

/// The timing while `version` was active, if it has changed since.
pub(super) fn during(facts: &Facts, version: u64) -> Option<TimingSettings> {
    let mut later = facts.history.iter().filter(|h| h.version > version);
    later.find_map(|h| Some(h.retiming?.from))
}

/// A version's text with the timing that the cluster had. The two differ after a rollback or a
/// restore, and if the file omits the keys. A large file parses slowly, so the last result is cached.
#[derive(Default)]
pub(super) struct TextWithTiming(Mutex<Option<(u64, String)>>);

impl TextWithTiming {
    pub(super) async fn of(&self, stored: &ConfigVersion, timing: TimingSettings) -> String {
        let mut cached = self.0.lock().await;
        if let Some((_, text)) = cached.as_ref().filter(|(v, _)| *v == stored.version) {
            return text.clone();
        }
        let text = stored.text.clone();
        match tokio::task::spawn_blocking(move || ha_config::with_timing(&text, timing)).await {
            Ok(text) => cached.insert((stored.version, text)).1.clone(),
            Err(_) => stored.text.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_lists_only_the_steps_that_remain() {
        use OnQuorumLoss::{Serve, Stop};
        use ha_core::state::SurvivorPhase::{Flushing, Off, On};
        let config = |on_quorum_loss| ClusterConfig {
            on_quorum_loss,
            ..ClusterConfig::default()
        };
        for (active, survivors, wanted, first, last) in [
            (
                Serve,
                On,
                Serve,
                "(1) apply on_quorum",
                "(5) apply \"serve\"",
            ),
            (Serve, On, Stop, "(1) apply on_quorum", "no timing change"),
            (Stop, Flushing, Stop, "(1) wait", "no timing change"),
            (Stop, Off, Serve, "(1) apply the new", "(3) apply \"serve\""),
        ] {
            let facts = Facts {
                config: config(active).into(),
                survivors,
                ..Facts::default()
            };
            let steps = steps_without_survivors(&facts, &config(wanted)).unwrap();
            assert!(steps.starts_with(first) && steps.ends_with(last), "{steps}");
        }
    }
}
