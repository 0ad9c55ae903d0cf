//! A cluster-wide action starts only after its commit, on one node at a time, and only once unless
//! it is idempotent. Its result is kept as long as the process that ran it lives.

use ha_core::control::action_runs::ActionRun;
use ha_core::state::Facts;
use ha_core::state::incidents::IncidentState;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Runs {
    /// Incident and turn of each committed start.
    committed: BTreeSet<(u64, u32)>,
    /// The node that is running each incident.
    under_way: BTreeMap<u64, usize>,
    /// The node whose process knows the result.
    ended: BTreeMap<(u64, u32), usize>,
    /// Started incidents that must not run again.
    once: BTreeSet<u64>,
}

impl Runs {
    pub fn on_applied(&mut self, facts: &Facts) {
        let open = facts.incidents.open.iter();
        let turns = open.filter_map(|(number, i)| Some((*number, i.turn?.number)));
        self.committed.extend(turns);
    }

    pub fn on_begun(&mut self, node: usize, run: &ActionRun, once: bool) -> Result<(), String> {
        let ActionRun { number, turn, .. } = run;
        let what = format!("incident {number}, turn {turn}, on node-{node}");
        if !self.committed.contains(&(*number, *turn)) {
            return Err(format!("actions: {what} started before its commit"));
        }
        if let Some(other) = self.under_way.insert(*number, node) {
            return Err(format!(
                "actions: {what} started while node-{other} is running it"
            ));
        }
        if once && !self.once.insert(*number) {
            return Err(format!("actions: {what} ran twice"));
        }
        Ok(())
    }

    pub fn on_ended(&mut self, node: usize, run: &ActionRun) {
        self.under_way.remove(&run.number);
        self.ended.insert((run.number, run.turn), node);
    }

    /// Forgets the runs and results of a killed process.
    pub fn on_killed(&mut self, node: usize) {
        self.under_way.retain(|_, n| *n != node);
        self.ended.retain(|_, n| *n != node);
    }
}

/// Describes an action that is pending, or whose known result is missing from the log.
pub fn unsettled(runs: &Runs, facts: &Facts) -> Option<String> {
    facts.incidents.open.iter().find_map(|(number, i)| {
        let turn = i.turn.map_or(0, |t| t.number);
        let is_known = runs.ended.contains_key(&(*number, turn));
        match i.stands {
            IncidentState::Waits | IncidentState::Runs => {
                Some(format!("action {number} is not settled: {i:?}"))
            }
            IncidentState::Unknown if is_known => {
                Some(format!("the end of action {number} is lost"))
            }
            _ => None,
        }
    })
}
