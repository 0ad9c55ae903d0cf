//! Rolls out hooks: managed configuration files that list the nodes with a label.
//!
//! ```text
//!   labels, facts     --report--> leader --Belongs--> log --> expected content of each file
//!   a file differs    --report--> leader --Begin----> log --> that node updates it, runs the action
//!   done, servers up  --report--> leader --End------> log --> next node
//! ```
//!
//! Nodes take turns in name order under the maintenance lock, so no other node can be taken out
//! meanwhile. A failure stops the rollout until a user resumes it. Before its action, a node empties
//! its machine as for a shutdown, and [`ActionWait`] decides when that is done.

mod wait;

pub use wait::{ActionWait, WaitStep};

use crate::base::id::NodeId;
use crate::base::text::truncate_chars;
use crate::base::time::{Instant, Timestamp};
use crate::control::action_runs::ActionReport;
use crate::control::mesh::CrossCheckReport;
use crate::model::{Hook, Member};
use crate::state::command::Command;
use crate::state::hooks::HookCommand;
use crate::state::labels::{NodeLabels, has_label, with_label};
use crate::state::{Facts, placement};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Limit on the length of a reported text.
const TEXT_MAX: usize = 4096;
const NAMES_MAX: usize = 64;

/// Interval at which a node inspects its files.
pub const INSPECT_INTERVAL: Duration = Duration::from_secs(1);
/// Time after a change by which every node has inspected its file and reported. An earlier rollout
/// would start with whichever node reported first.
const SETTLE_TIME: Duration = INSPECT_INTERVAL.saturating_mul(3);

/// A node's status for one hook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HookReport {
    /// The last turn that the node finished since it started, or 0.
    pub turn: u64,
    /// Why that turn failed, or empty.
    pub failed: String,
    /// Missing (`+`) and surplus (`-`) lines of the file. Empty if it is up to date.
    pub differs: String,
    /// Why the file cannot be managed, or empty.
    #[serde(rename = "trouble")]
    pub problem: String,
}

impl HookReport {
    /// Whether the update would remove or replace a line.
    pub fn removes_lines(&self) -> bool {
        self.differs.lines().any(|line| line.starts_with('-'))
    }
}

/// The labels, hooks, actions and cross-checks in a node's report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeDetails {
    #[serde(rename = "belongings")]
    pub node_labels: NodeLabels,
    pub hooks: BTreeMap<String, HookReport>,
    pub runs: ActionReport,
    #[serde(rename = "among")]
    pub cross_checks: CrossCheckReport,
}

impl NodeDetails {
    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let short = |text: &String| text.len() <= TEXT_MAX;
        let node_labels = std::mem::take(&mut self.node_labels);
        self.node_labels.labels = node_labels.labels.into_iter().filter(short).collect();
        let facts = node_labels.facts.into_iter();
        self.node_labels.facts = facts.filter(|(k, v)| short(k) && short(v)).collect();
        while self.node_labels.labels.len() > NAMES_MAX {
            self.node_labels.labels.pop_last();
        }
        while self.node_labels.facts.len() > NAMES_MAX {
            self.node_labels.facts.pop_last();
        }
        while self.hooks.len() > NAMES_MAX {
            self.hooks.pop_last();
        }
        self.hooks.retain(|name, _| short(name));
        for reported in self.hooks.values_mut() {
            for text in [
                &mut reported.failed,
                &mut reported.differs,
                &mut reported.problem,
            ] {
                truncate_chars(text, TEXT_MAX);
            }
        }
        self.runs = self.runs.bounded();
        self.cross_checks = self.cross_checks.bounded();
        self
    }
}

/// The members that a hook's file lists, sorted by name.
pub fn listed_nodes<'a>(facts: &'a Facts, hook: &'a Hook) -> Vec<(&'a Member, &'a NodeLabels)> {
    with_label(facts, &hook.of)
}

/// The nodes that a recovery removed from a hook's list and that are expected to rejoin.
pub fn awaited_nodes<'a>(facts: &'a Facts, hook: &Hook) -> Vec<&'a str> {
    let awaited = facts.awaited_members().into_iter();
    let listed = awaited.filter(|(_, (_, former))| former.node_labels.labels.contains(&hook.of));
    listed.map(|(name, _)| name).collect()
}

/// Whether the hook manages a file on `node`.
pub fn is_written_on(facts: &Facts, hook: &Hook, node: NodeId) -> bool {
    has_label(facts, node, &hook.label)
}

/// Measures how long the expected content of the files has been unchanged.
#[derive(Debug, Default)]
pub struct SettleTimer {
    seen: Option<(Arc<Facts>, Instant)>,
}

impl SettleTimer {
    /// Records the current facts. Returns how long hooks, members and labels have been unchanged.
    pub fn note(&mut self, facts: &Arc<Facts>, now: Instant) -> Duration {
        let same = self.seen.take().filter(|(seen, _)| {
            seen.config.hooks == facts.config.hooks
                && seen.members == facts.members
                && seen.node_labels == facts.node_labels
        });
        let since = same.map_or(now, |(_, since)| since);
        self.seen = Some((facts.clone(), since));
        now.saturating_since(since)
    }
}

/// The commands that the leader proposes. `unchanged` comes from [`SettleTimer::note`]. `reported`
/// returns a member's last report, or `None` if it is unreachable.
pub fn decide<'a>(
    facts: &Facts,
    now: Timestamp,
    unchanged: Duration,
    reported: impl Fn(NodeId) -> Option<&'a NodeDetails>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    for id in facts.members.keys() {
        let known = facts.node_labels.get(id);
        if let Some(reported) = reported(*id)
            && known.unwrap_or(&NodeLabels::default()) != &reported.node_labels
        {
            commands.push(Command::SetLabels {
                node: *id,
                node_labels: reported.node_labels.clone(),
            });
        }
    }
    // Update no file while label changes are uncommitted.
    if commands.is_empty() {
        let orders = facts.config.hooks.iter();
        commands.extend(orders.filter_map(|hook| {
            let order = next_step(facts, hook, now, unchanged, &reported)?;
            let hook = hook.name.clone();
            Some(Command::Hook { hook, order })
        }));
    }
    // Each turn takes the maintenance lock, so only one could begin.
    commands.truncate(1);
    commands
}

fn next_step<'a>(
    facts: &Facts,
    hook: &Hook,
    now: Timestamp,
    unchanged: Duration,
    reported: &impl Fn(NodeId) -> Option<&'a NodeDetails>,
) -> Option<HookCommand> {
    let of_hook = |node| reported(node).and_then(|s| s.hooks.get(&hook.name));
    let last = facts.hooks.get(&hook.name);
    if let Some(open) = last.filter(|t| t.ended.is_none()) {
        let done = of_hook(open.node).filter(|s| s.turn == open.turn);
        let limit = turn_limit(hook);
        let waited = now.saturating_since(open.since) >= limit;
        let failed = match done {
            Some(done) if !done.failed.is_empty() => done.failed.clone(),
            Some(_) => match down_server(facts, open.node) {
                None => String::new(),
                Some(server) if waited => {
                    format!("{server} did not come back up within {limit:?}")
                }
                Some(_) => return None,
            },
            None if waited => format!("the node did not report completion within {limit:?}"),
            None => return None,
        };
        let turn = open.turn;
        return Some(HookCommand::End { turn, failed });
    }
    let locked = facts.maintenance.as_ref().is_some_and(|l| l.expires > now);
    if locked || last.is_some_and(|t| !t.failed.is_empty()) {
        return None;
    }
    let turn = now.0.max(last.map_or(0, |t| t.turn) + 1);
    if unchanged < SETTLE_TIME {
        return None;
    }
    // Removing a node that is about to rejoin would restart the application twice for nothing.
    let keeps_lines = !awaited_nodes(facts, hook).is_empty();
    if let Some(last) = last.filter(|t| t.again && is_written_on(facts, hook, t.node)) {
        let node = last.node;
        let waits = keeps_lines && of_hook(node).is_none_or(HookReport::removes_lines);
        return (!waits).then_some(HookCommand::Begin { turn, node });
    }
    // A label that no node has is probably a typo, so do not empty the files.
    with_label(facts, &hook.of).first()?;
    let mut written = with_label(facts, &hook.label).into_iter();
    let is_due = |s: &HookReport| !(s.differs.is_empty() || keeps_lines && s.removes_lines());
    let differs = |id| of_hook(id).is_some_and(is_due);
    let (next, _) = written.find(|(m, _)| differs(m.id))?;
    let node = next.id;
    Some(HookCommand::Begin { turn, node })
}

/// The jobs get `wait` before an action, and the restart gets it again. The turn's lock lasts as long.
fn turn_limit(hook: &Hook) -> Duration {
    if hook.then.is_some() {
        hook.wait * 2
    } else {
        hook.wait
    }
}

/// The name of a server on `node` that is down.
fn down_server(facts: &Facts, node: NodeId) -> Option<String> {
    let down = |id| facts.health.get(&id).is_some_and(|h| !h.up);
    let place = placement::on_node(facts, node).find(|p| down(p.id))?;
    Some(format!("{}/{}", place.backend.name, place.server.name))
}

/// How long a node waits after its action before it reports completion. By then each of its servers
/// has been checked.
pub fn settle_time(facts: &Facts, node: NodeId) -> Duration {
    let places = placement::on_node(facts, node);
    let longest = places
        .filter_map(|p| p.check().map(|c| c.inter * u32::from(c.fall)))
        .max();
    longest.unwrap_or_default() + Duration::from_secs(1)
}

#[cfg(test)]
mod tests;
