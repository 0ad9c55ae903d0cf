//! What each node observed during failovers. Members exchange observations with their counters, so
//! that they survive the node that made them.

use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::failover_report::NodeObservations;
use ha_core::control::failover_report::recorder::{
    ClockBounds, Observation, ObservationKind, ObservationLog, VipMonitor,
};
use ha_core::state::stick::StickTable;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

/// Members remembered; more than any cluster has.
const OTHERS_MAX: usize = 64;
/// Retention of traffic snapshots. It must reach back to a server's first failed check.
const SNAPSHOTS_FOR: Duration = Duration::from_secs(64);

/// The observations of this node and its peers.
#[derive(Default)]
pub(crate) struct Observations(Mutex<ObservationState>);

#[derive(Default)]
struct ObservationState {
    own: ObservationLog,
    vip_monitor: VipMonitor,
    others: BTreeMap<NodeId, PeerObservations>,
    /// On the leader: the newest snapshot, and one for each doubling of age. Few are kept, because
    /// each retains the changed parts of a table with up to a million sticky sessions.
    snapshots: VecDeque<TrafficSnapshot>,
}

/// What one member has sent.
#[derive(Default)]
struct PeerObservations {
    /// Timestamps are on that member's clock.
    log: ObservationLog,
    clock: ClockBounds,
    last: Instant,
    sessions: u32,
}

/// Sessions and sticky sessions before a failure.
#[derive(Clone)]
pub(crate) struct TrafficSnapshot {
    pub(crate) at: Timestamp,
    pub(crate) sessions: BTreeMap<ServerId, u32>,
    pub(crate) stick: StickTable,
}

impl Observations {
    /// Returns this node's observations after the first `sent`, and their new total.
    pub(crate) fn after(&self, sent: u64) -> (Vec<pb::Sighting>, u64) {
        let state = lock(&self.0);
        let new = state.own.after(sent).map(encode);
        (new.collect(), state.own.noted())
    }

    /// Stores the observations in a member's update.
    pub(crate) fn hear(&self, from: NodeId, now: Instant, update: &pb::NumbersRequest) {
        let mut state = lock(&self.0);
        if state.others.len() >= OTHERS_MAX && !state.others.contains_key(&from) {
            state.others.clear();
        }
        let other = state.others.entry(from).or_default();
        (other.last, other.sessions) = (now, update.sessions);
        if update.now_ns > 0 {
            other.clock.heard(now, Instant(update.now_ns));
        }
        for observation in update.sightings.iter().filter_map(decode) {
            // A member repeats observations if the reply was late.
            if !other.log.all().any(|known| *known == observation) {
                other.log.note(observation);
            }
        }
    }

    /// Refines a member's clock offset from its reply to a request sent at `asked`.
    pub(crate) fn compare(&self, with: NodeId, asked: Instant, now: Instant, theirs: u64) {
        if let Some(other) = lock(&self.0).others.get_mut(&with)
            && theirs > 0
        {
            other.clock.answered(asked, now, Instant(theirs));
        }
    }

    /// All observations on this node's clock, with the time of each peer's last update.
    pub(crate) fn accounts(&self, me: NodeId) -> Vec<(NodeObservations, Option<Instant>)> {
        let state = lock(&self.0);
        let own = NodeObservations {
            node: me,
            observations: state.own.all().copied().collect(),
        };
        let others = state.others.iter().map(|(node, other)| {
            let here = |s: &Observation| {
                let at = other.clock.to_local(s.at)?;
                Some(Observation { at, ..*s })
            };
            let account = NodeObservations {
                node: *node,
                observations: other.log.all().filter_map(here).collect(),
            };
            (account, Some(other.last))
        });
        std::iter::once((own, None)).chain(others).collect()
    }

    /// The open sessions of a member that failed after `since`. It may have restarted meanwhile.
    pub(crate) fn sessions_of(&self, node: NodeId, since: Instant) -> Option<u32> {
        let state = lock(&self.0);
        let latest = state.others.get(&node).map(|other| other.sessions);
        let at_loss = state.own.all().filter_map(|seen| match seen.kind {
            ObservationKind::LastSessions(of, count) if of == node && seen.at >= since => {
                Some(count)
            }
            _ => None,
        });
        at_loss.chain(latest).max()
    }

    pub(crate) fn add_snapshot(&self, moment: TrafficSnapshot) {
        let now = moment.at;
        let mut ages = BTreeSet::new();
        let mut state = lock(&self.0);
        // Keep the oldest snapshot of each age class, so that it can age into the next.
        state.snapshots.retain(|m| {
            let age = now.saturating_since(m.at);
            m.at <= now && age < SNAPSHOTS_FOR && ages.insert(age.as_secs().checked_ilog2())
        });
        state.snapshots.push_back(moment);
    }

    /// The last snapshot before `at`, or else the oldest.
    pub(crate) fn snapshot_before(&self, at: Timestamp) -> Option<TrafficSnapshot> {
        let state = lock(&self.0);
        let before = state.snapshots.iter().rev().find(|m| m.at < at);
        before.or(state.snapshots.front()).cloned()
    }

    pub(crate) fn clear_snapshots(&self) {
        lock(&self.0).snapshots.clear();
    }

    /// Records an observation, and returns whether to start probing the VIP.
    pub fn record(&self, now: Instant, observation: Observation) -> bool {
        let mut state = lock(&self.0);
        state.own.forget(now);
        state.own.note(observation);
        if let ObservationKind::LastHeard(leader) | ObservationKind::Disconnected(leader) =
            observation.kind
            && let Some(other) = state.others.get(&leader)
        {
            let kind = ObservationKind::LastSessions(leader, other.sessions);
            state.own.note(Observation {
                kind,
                ..observation
            });
        }
        state.vip_monitor.on_seen(now, observation.kind)
    }

    /// The delay until the next VIP probe, or `None` to stop.
    pub fn next_probe_in(&self, now: Instant) -> Option<Duration> {
        lock(&self.0).vip_monitor.next_delay(now)
    }

    /// Records that a VIP probe was answered.
    pub fn probe_answered(&self, now: Instant) {
        let mut state = lock(&self.0);
        for observation in state.vip_monitor.on_answered(now) {
            state.own.note(observation);
        }
    }
}

fn encode(observation: &Observation) -> pb::Sighting {
    let (what, node, number) = observation.kind.to_wire();
    pb::Sighting {
        at_ns: observation.at.0,
        what: what.to_owned(),
        node: node.map_or_else(Vec::new, |node| node.0.as_bytes().to_vec()),
        number,
    }
}

fn decode(update: &pb::Sighting) -> Option<Observation> {
    let node = NodeId::from_slice(&update.node);
    let kind = ObservationKind::from_wire(&update.what, node, update.number)?;
    let at = Instant(update.at_ns);
    Some(Observation { at, kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_snapshots_cover_a_long_time() {
        let observations = Observations::default();
        let at = |second: u64| Timestamp(second * 1000);
        for second in 1..=1000 {
            observations.add_snapshot(TrafficSnapshot {
                at: at(second),
                sessions: BTreeMap::new(),
                stick: StickTable::default(),
            });
            assert!(lock(&observations.0).snapshots.len() <= 8);
            // Each failure has an earlier snapshot that is at most four times as old.
            for ago in [1, 2, 5, 10, 16].into_iter().filter(|ago| second > 4 * ago) {
                let before = observations.snapshot_before(at(second - ago)).unwrap().at;
                assert!(before < at(second - ago) && before >= at(second - 4 * ago));
            }
        }
    }
}
