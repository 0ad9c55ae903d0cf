//! The problems of a controller that has no API around it, as in the simulation.

use super::symptoms::Symptoms;
use super::{problems, tables};
use crate::context::quorum::ControllerStatus;
use crate::direct::counts::DirectCounts;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::conditions::{Condition, Tracker};
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::problem::Problem;
use ha_core::control::vip_probe::VipVerdict;
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_core::state::Facts;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Snapshot {
    facts: Arc<Facts>,
    status: ControllerStatus,
    probe: VipVerdict,
}

impl Snapshot {
    /// `missing` are the members that do not answer this node. They count only without quorum.
    pub fn of(c: &Controller, now: Instant, missing: BTreeSet<NodeId>) -> Snapshot {
        let mut status = ControllerStatus::of(now, c);
        let servers = c.facts().server_ids.values();
        let checks = servers.filter_map(|id| Some((*id, c.check_report(*id)?)));
        status.checks = checks.collect();
        status.usabilities = status.routes.usabilities();
        if status.quorum_lost {
            status.unreachable = missing;
        }
        Snapshot {
            facts: c.facts().clone(),
            status,
            probe: c.vip_verdict(),
        }
    }

    /// Groups the conditions as `ha-cli status` does.
    pub fn problems(
        &self,
        conditions: Vec<Condition>,
        tracker: &Tracker,
        wall: Timestamp,
    ) -> Vec<Problem> {
        let (facts, snapshot) = (&*self.facts, &self.status);
        let is_current = snapshot.raft.role == RaftRole::Leader && !snapshot.quorum_lost;
        let symptoms = Symptoms::new(conditions, Vec::new(), tracker, facts, wall, is_current);
        let direct = DirectCounts::new(facts, &snapshot.direct, None);
        let mut status = tables::of(facts, snapshot, (&ProxyCounters::default(), &direct), wall);
        let mut to_start = BTreeSet::new();
        if !is_current {
            "no current data".clone_into(&mut status.cut_off);
            to_start.clone_from(&snapshot.unreachable);
        }
        problems::group(&symptoms, &status, facts, snapshot, &to_start, &self.probe)
    }
}
