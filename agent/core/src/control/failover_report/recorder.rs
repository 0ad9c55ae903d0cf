//! Records what a node observes during a failover, for [`failover_report`](super).
//!
//! ```text
//!   Event, Action --> Recorder --Observation--> ObservationLog, VipMonitor --> other members
//! ```
//!
//! The recorder only watches the controller's events and actions and decides nothing. It allocates
//! nothing in the usual case, when there is nothing to record.

mod clocks;
mod first_failures;
mod last_owner;
mod observation;
mod vip_monitor;

pub use clocks::ClockBounds;
pub use observation::{
    OBSERVATION_RETENTION, OBSERVATIONS_MAX, Observation, ObservationKind, ObservationLog,
};
pub use vip_monitor::{PROBE_TIMEOUT, VipMonitor};

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::controller::{
    Action, CheckPurpose, Controller, DropReason, Event, RaftRole, SessionFate,
};
use crate::control::survivor::{BeaconKind, SegmentRole, SegmentTiming};
use crate::state::{Facts, HealthRecord};
use first_failures::{FirstFailures, Observer};
use last_owner::LastOwner;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Derives one node's observations.
#[derive(Debug)]
pub struct Recorder {
    /// A leader counts as silent after this long without a `Lease`.
    silence: Duration,
    heard: Option<LastLeader>,
    /// The term, while this node is the leader.
    leads: Option<u64>,
    holds: Option<Epoch>,
    is_survivor: bool,
    last_owner: LastOwner,
    /// The owner with quorum whose beacon the controller is handling.
    beacon_from: Option<NodeId>,
    last_step: Instant,
    /// When this node released the VIP as a survivor, until that drop is confirmed.
    yielded_at: Option<Instant>,
    /// On the leader, when each node last answered a `Lease`.
    answered: BTreeMap<NodeId, Instant>,
    /// When a host on the VIPs' segment last answered a query.
    segment_answered_at: Option<Instant>,
    /// The latest count of open sessions on this node.
    sessions: u32,
    failing: FirstFailures,
    health: Arc<BTreeMap<ServerId, HealthRecord>>,
    noted: Vec<Observation>,
}

/// The sender of the last `Lease`.
#[derive(Clone, Copy, Debug)]
struct LastLeader {
    leader: NodeId,
    at: Instant,
    silence_recorded: bool,
}

impl Recorder {
    pub fn new(failover_timeout: Duration) -> Self {
        Recorder {
            silence: failover_timeout / 2,
            heard: None,
            leads: None,
            holds: None,
            is_survivor: false,
            last_owner: LastOwner::default(),
            beacon_from: None,
            last_step: Instant::ZERO,
            yielded_at: None,
            answered: BTreeMap::new(),
            segment_answered_at: None,
            sessions: 0,
            failing: FirstFailures::default(),
            health: Arc::default(),
            noted: Vec::new(),
        }
    }

    /// Call before the controller handles `event`.
    pub fn on_event(&mut self, now: Instant, event: &Event) {
        match event {
            Event::LeaseGranted { to } => self.on_granted(now, *to),
            Event::LeaseAnswered {
                from,
                result: Ok(()),
                report,
                ..
            } => {
                self.answered.insert(*from, now);
                self.failing
                    .on_report(now, Observer::ReportOf(*from), report);
            }
            Event::SegmentAnswered { round, answer } if answer.is_live => {
                self.segment_answered_at = self.segment_answered_at.max(Some(round.sent));
            }
            Event::Own(report) => self.failing.on_report(now, Observer::OwnReport, report),
            Event::Checked {
                server,
                purpose,
                result,
            } => {
                let by = match purpose {
                    CheckPurpose::Scheduled => Observer::ScheduledChecks,
                    CheckPurpose::Suspicion => Observer::SuspectProbes,
                    CheckPurpose::AgentCheck | CheckPurpose::Port(_) | CheckPurpose::Repeat => {
                        return;
                    }
                };
                if result.is_verdict() {
                    self.failing.on_probed(now, by, *server, result.passed());
                }
            }
            Event::Sessions(counts) => {
                self.sessions = counts.values().fold(0, |sum, n| sum.saturating_add(*n));
            }
            Event::Beacon { beacon, .. } => {
                if beacon.kind == BeaconKind::Role(SegmentRole::Owner) {
                    self.beacon_from = Some(beacon.node);
                    self.last_owner.follows_survivor = false;
                } else if beacon.kind == BeaconKind::Role(SegmentRole::Survivor) {
                    self.last_owner.follows_survivor = true;
                }
                if let BeaconKind::Role(SegmentRole::Owner | SegmentRole::Survivor) = beacon.kind
                    && self.last_owner.on_owner(now, beacon.node)
                {
                    self.note(now, ObservationKind::AddressAnswers);
                }
            }
            // A survivor confirms its drop only after it has sent its sticky sessions.
            Event::Dropped { .. } => {
                let at = self.yielded_at.take().unwrap_or(now);
                self.note(at, ObservationKind::Gone);
            }
            Event::Applied(facts) => self.on_applied(now, facts),
            _ => {}
        }
    }

    /// Call after the controller has returned `actions`.
    pub fn on_actions(&mut self, now: Instant, actions: &[Action], controller: &Controller) {
        self.silence = controller.failover_timeout() / 2;
        self.note_interruption(now, controller);
        let raft = controller.raft();
        let leads = (raft.role == RaftRole::Leader).then_some(raft.term);
        if leads != self.leads {
            if self.leads.is_some() {
                // A former leader would not see these failures end.
                self.failing = FirstFailures::default();
            }
            self.leads = leads;
            if let Some(term) = leads {
                self.forget_leader();
                self.note(now, ObservationKind::Elected(term));
                self.answered.clear();
            }
        }
        if actions.contains(&Action::Campaign) {
            self.note(now, ObservationKind::Campaigned);
        }
        self.follow_survival(now, actions, controller);
        let holds = controller.holding().map(|h| h.epoch);
        if holds != self.holds {
            if self.holds.is_some() {
                self.on_release(now, actions, controller.handing_over_to());
            }
            if let Some(epoch) = holds {
                self.note(now, ObservationKind::Held(epoch));
            }
            self.holds = holds;
        }
        if let Some(heard) = &mut self.heard
            && !heard.silence_recorded
            && now.saturating_since(heard.at) >= self.silence
        {
            heard.silence_recorded = true;
            let (at, leader) = (heard.at, heard.leader);
            self.note(at, ObservationKind::LastHeard(leader));
        }
    }

    /// Takes the observations since the last call.
    pub fn take(&mut self) -> Vec<Observation> {
        std::mem::take(&mut self.noted)
    }

    fn note(&mut self, at: Instant, sight: ObservationKind) {
        self.noted.push(Observation { at, kind: sight });
    }

    /// A frozen or isolated owner releases the VIP long after its clients have begun to fail.
    fn note_interruption(&mut self, now: Instant, controller: &Controller) {
        let had_vip = self.holds.is_some() || self.is_survivor;
        let has_vip =
            controller.holding().is_some() || controller.serving_without_quorum().is_some();
        if !had_vip || has_vip {
            return;
        }
        // An owner takes a step for each renewal of its lease.
        if now - self.last_step > self.silence {
            return self.note(self.last_step, ObservationKind::Frozen);
        }
        // A sole voter or a survivor needs no peer, so only the silence of all hosts ends its lease.
        let needs_peers = !controller.is_only_voter() && !self.is_survivor;
        if needs_peers || controller.handing_over_to().is_some() {
            return;
        }
        let timing = SegmentTiming::of(controller.failover_timeout());
        let others = self
            .answered
            .iter()
            .filter(|(node, _)| **node != controller.me());
        let last_peer_reply = others.map(|(_, at)| *at).max();
        let last_reply = last_peer_reply.max(self.segment_answered_at);
        // A healthy segment answers only once in each round.
        let silence = self.silence.max(timing.round * 2);
        // A node that fell silent earlier has a fault of its own.
        let same_fault = silence..timing.lease + timing.round;
        if let Some(at) = last_reply.filter(|at| same_fault.contains(&(now - *at))) {
            self.note(at, ObservationKind::Isolated);
        }
    }

    fn follow_survival(&mut self, now: Instant, actions: &[Action], controller: &Controller) {
        let pause = now.saturating_since(std::mem::replace(&mut self.last_step, now));
        let timing = SegmentTiming::of(controller.failover_timeout());
        if pause > timing.survivor_wait || controller.segment_fault(now).is_some() {
            self.last_owner.on_gap();
        }
        let is_survivor = controller.serving_without_quorum().is_some();
        let was_survivor = std::mem::replace(&mut self.is_survivor, is_survivor);
        if is_survivor && !was_survivor {
            self.note(now, self.last_owner.takeover(now));
        }
        let beacon_from = self.beacon_from.take();
        if is_survivor || controller.holding().is_some() {
            self.last_owner.on_owner(now, controller.me());
            self.last_owner.follows_survivor &= is_survivor;
        } else if was_survivor {
            if let Some(owner) = beacon_from {
                self.note(now, ObservationKind::MetOwner(owner));
            }
            self.last_owner.on_yield();
            self.yielded_at = Some(now);
            self.on_release(now, actions, None);
        }
        // The time that a survivor served is no downtime of the next failover.
        if was_survivor && !is_survivor {
            self.note(now, ObservationKind::AddressSilent);
        }
    }

    fn on_granted(&mut self, now: Instant, to: NodeId) {
        if let Some(heard) = &mut self.heard
            && heard.leader == to
        {
            heard.at = now;
            if std::mem::take(&mut heard.silence_recorded) {
                self.note(now, ObservationKind::Heard(to));
            }
            return;
        }
        self.forget_leader();
        self.note(now, ObservationKind::Heard(to));
        self.heard = Some(LastLeader {
            leader: to,
            at: now,
            silence_recorded: false,
        });
    }

    /// Records the last contact with the previous leader after a change of leader.
    fn forget_leader(&mut self) {
        if let Some(before) = self.heard.take()
            && !before.silence_recorded
        {
            self.note(before.at, ObservationKind::LastHeard(before.leader));
        }
    }

    fn on_release(&mut self, now: Instant, actions: &[Action], to: Option<NodeId>) {
        let dropped = actions.iter().find_map(|action| match action {
            Action::Drop { why, sessions, .. } => Some((*why, *sessions)),
            _ => None,
        });
        let (why, fate) = dropped.unwrap_or((DropReason::NotLeader, SessionFate::Reset));
        if why != DropReason::Handover {
            for (node, at) in std::mem::take(&mut self.answered) {
                self.note(at, ObservationKind::AnsweredLast(node));
            }
        }
        let sessions = match fate {
            SessionFate::Finish => 0,
            SessionFate::Pause | SessionFate::Reset => self.sessions,
        };
        self.note(now, ObservationKind::Releasing { why, sessions, to });
    }

    /// Records the first failed check of each server that went down.
    fn on_applied(&mut self, now: Instant, facts: &Facts) {
        if Arc::ptr_eq(&self.health, &facts.health) {
            return;
        }
        let before = std::mem::replace(&mut self.health, facts.health.clone());
        for (id, health) in facts.health.iter() {
            let was_up = before.get(id).is_none_or(|h| h.up);
            if health.up && !was_up {
                self.failing.forget(*id);
            } else if was_up
                && !health.up
                && let Some(since) = self.failing.since(now, *id)
            {
                self.note(since, ObservationKind::CheckFailed(*id));
            }
        }
    }
}

#[cfg(test)]
mod tests;
