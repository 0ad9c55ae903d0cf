//! The timeline of a loss of servers, which begins with their recorded faults.

use super::ClockReading;
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Timestamp;
use crate::base::units::{count, millis};
use crate::state::events::condition::ConditionKind;
use crate::state::failover_report::{FailoverSubject, FailoverTimeline, TimelineEntry};
use crate::state::faults::Faults;
use crate::state::stick::StickTable;
use crate::state::{Facts, placement};
use std::collections::BTreeSet;

/// Counts the clients whose sticky sessions moved from `lost` to other servers.
pub fn moved(
    before: &StickTable,
    after: &StickTable,
    lost: &BTreeSet<ServerId>,
    now: Timestamp,
) -> u32 {
    let was_there = before.iter().filter(|(_, e)| lost.contains(&e.server));
    let is_elsewhere = |key| {
        after
            .get(key, now)
            .is_some_and(|e| !lost.contains(&e.server))
    };
    let moved = was_there.filter(|(key, _)| is_elsewhere(key)).count();
    u32::try_from(moved).unwrap_or(u32::MAX)
}

/// The inputs for the timeline of a loss of servers.
#[derive(Clone, Copy, Debug)]
pub struct ServerLoss<'a> {
    pub facts: &'a Facts,
    pub me: NodeId,
    /// The servers as `backend/server`, with the names that they had at the time.
    pub names: &'a [String],
    /// When they were marked down.
    pub at: Timestamp,
    pub faults: &'a Faults,
    /// Their open sessions before the loss and now.
    pub sessions: Option<(u32, u32)>,
    /// Sticky clients that have moved to other servers.
    pub moved: Option<u32>,
}

impl ServerLoss<'_> {
    /// The earliest time at which the servers may have failed. Checks run only every `inter`.
    pub fn missed_since(&self) -> Timestamp {
        let since = self.names.iter().filter_map(|name| {
            let inter = placement::named(self.facts, name)?.check()?.inter;
            Some(self.first_failure(name)?.0.saturating_sub(millis(inter)))
        });
        since.min().map_or(self.at, Timestamp)
    }

    fn first_failure(&self, name: &str) -> Option<Timestamp> {
        let fault = self
            .faults
            .announced_at(ConditionKind::ServerDown, name, self.at)?;
        // A server that fails again during its warm-up continues its fault.
        let reports = self.facts.failovers.kept.iter();
        let mut earlier = reports.filter(|report| (fault.start..self.at).contains(&report.at));
        let is_relapse = earlier.any(|report| {
            matches!(&report.what, FailoverSubject::Servers { names, .. } if names.contains(&fault.subject))
        });
        (!is_relapse).then_some(fault.start.min(self.at))
    }

    pub fn timeline(&self, now: ClockReading) -> FailoverTimeline {
        let me = self.facts.node_name(self.me);
        let line = |at, node: &str, text| TimelineEntry {
            at,
            node: node.to_owned(),
            text,
        };
        let mut lines = Vec::new();
        let mut began = self.at;
        for name in self.names {
            let Some(id) = id_of(self.facts, name) else {
                continue;
            };
            if let Some(at) = self.first_failure(name) {
                began = began.min(at);
                lines.push(line(at, &me, format!("{name}: first failure")));
            }
            let Some(health) = self.facts.health.get(&id).filter(|h| !h.up) else {
                continue;
            };
            let seen_by = match health.why.seen_by.as_str() {
                "" => &me,
                node => node,
            };
            let text = format!("{name} is DOWN: {}", health.why.describe());
            lines.push(line(health.since, seen_by, text));
        }
        // The proxy's counts would omit the connections of direct frontends.
        let mut lost = self.names.iter().filter_map(|name| id_of(self.facts, name));
        let is_direct = lost.any(|id| self.facts.direct.servers.contains_key(&id));
        let sessions = self.sessions.filter(|_| !is_direct);
        let ended = sessions.map(|(before, now)| before.saturating_sub(now));
        if let Some((before, left)) = sessions {
            let before = count(before.into(), "session");
            let text = match left {
                0 => format!("{before} open before the failure, none left"),
                _ => format!("{before} open before the failure, {left} still open"),
            };
            lines.push(line(now.wall, &me, text));
        }
        if let Some(moved) = self.moved {
            let text = format!("{} moved to other servers", count(moved.into(), "client"));
            lines.push(line(now.wall, &me, text));
        }
        lines.sort_by_key(|line| line.at);
        FailoverTimeline {
            began,
            gap: None,
            sessions: ended,
            moved: self.moved,
            unheard: Vec::new(),
            lines,
        }
    }
}

fn id_of(facts: &Facts, name: &str) -> Option<ServerId> {
    let (backend, server) = name.split_once('/')?;
    facts.server_id(backend, server)
}
