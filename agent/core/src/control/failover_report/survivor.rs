//! The reports of this node's takeovers as a survivor, until the replicated state has them.
//!
//! The log learns of no owner until quorum returns, so it then opens a report with the wrong time
//! or the wrong previous owner. A takeover waits for that report, and corrects it.
//! If another node had the VIP all along, the takeover becomes only an event.

use super::ClockReading;
use crate::base::id::{Epoch, NodeId};
use crate::base::time::{Instant, Timestamp};
use crate::base::units::{millis, span};
use crate::control::failover_report::recorder::{Observation, ObservationKind};
use crate::control::survivor::SegmentTiming;
use crate::routing::jobs::SILENCE_MAX;
use crate::state::Facts;
use crate::state::failover_report::{
    Downtime, FailoverReports, FailoverSubject, FailoverTimeline, SurvivorTakeover, TimelineEntry,
};
use std::collections::VecDeque;
use std::time::Duration;

/// Beyond this, the oldest takeover is dropped.
const PENDING_MAX: usize = 16;
/// By this time clients have reconnected.
const RECONNECTED_AFTER: Duration = Duration::from_millis(2500);
/// How long a node with quorum waits for the verdict and the next owner's report. No report
/// follows a split brain in which the recorded owner kept the VIP.
const NEXT_REPORT_WITHIN: Duration = Duration::from_secs(30);

/// Whether a takeover ended an outage, as the outage history judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimVerdict {
    Open,
    Confirmed,
    /// Another node served during the whole silence before the takeover.
    Refuted,
}

#[derive(Debug)]
pub struct Takeovers {
    me: NodeId,
    /// Oldest first.
    pending: VecDeque<Pending>,
    /// This node's sessions when it last released the VIP.
    released_sessions: Option<u32>,
    /// When this node last lacked quorum or was a survivor.
    alone_at: Instant,
    /// The texts of the events that the caller has yet to take.
    split_brains: Vec<String>,
}

#[derive(Debug)]
struct Pending {
    takeover: SurvivorTakeover,
    began: Instant,
    /// The newest report that this node had at the takeover.
    known_report: u64,
    service: Service,
    verdict: ClaimVerdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    Running,
    Elected(Epoch),
    Released,
    /// It ended at this time, because another node owned the VIP too.
    MetOwner(Timestamp),
}

impl Takeovers {
    pub const fn new(me: NodeId) -> Self {
        Takeovers {
            me,
            pending: VecDeque::new(),
            released_sessions: None,
            alone_at: Instant::ZERO,
            split_brains: Vec::new(),
        }
    }

    /// Takes each observation of this node. `sessions_of` gives another member's last known count. For
    /// this node it gives 0 if its sessions have resumed, and otherwise nothing.
    pub fn on_seen(
        &mut self,
        seen: Observation,
        now: ClockReading,
        facts: &Facts,
        timing: SegmentTiming,
        sessions_of: impl Fn(NodeId) -> Option<u32>,
    ) {
        let (after, is_measured) = match seen.kind {
            ObservationKind::Survived {
                after, is_measured, ..
            } => (after, is_measured),
            ObservationKind::Held(epoch) => return self.end_service(Service::Elected(epoch)),
            ObservationKind::Releasing { sessions, .. } => {
                self.released_sessions = Some(sessions);
                return self.end_service(Service::Released);
            }
            ObservationKind::MetOwner(owner) => {
                return self.on_met_owner(&facts.node_name(owner), seen.at, now);
            }
            _ => return,
        };
        let (to, at) = (facts.node_name(self.me), now.wall_at(seen.at));
        let line = |at, text| TimelineEntry {
            at,
            node: to.clone(),
            text,
        };
        let earlier =
            |by: Duration| now.wall_at(Instant(seen.at.0.saturating_sub(by.as_nanos() as u64)));
        let mut course = FailoverTimeline {
            began: at,
            ..FailoverTimeline::default()
        };
        if let Some((owner, ago)) = after {
            // Another node failed between its last beacon and the next.
            let (within, sessions, text) = match owner == self.me {
                true => (
                    Duration::ZERO,
                    sessions_of(owner).or(self.released_sessions),
                    "stopped answering for the VIP".to_owned(),
                ),
                false => (
                    timing.round / 2,
                    sessions_of(owner).filter(|_| is_measured),
                    format!("received the last beacon from {}", facts.node_name(owner)),
                ),
            };
            let length = ago.saturating_sub(within);
            course.began = earlier(length);
            course.gap = is_measured.then(|| Downtime {
                length,
                within: timing.round / 2,
                seen_by: to.clone(),
            });
            course.sessions = sessions.filter(|_| !facts.config.is_failover_only());
            course.lines.push(line(earlier(ago), text));
        }
        let text = "acquired the VIP without quorum: no other machine answered for it";
        course.lines.push(line(at, text.to_owned()));
        let from = after
            .map(|(node, _)| node)
            .or(facts.owner.as_ref().map(|owner| owner.node));
        let from = from.map_or_else(|| "unknown".to_owned(), |node| facts.node_name(node));
        self.pending.push_back(Pending {
            takeover: SurvivorTakeover {
                at,
                from,
                to,
                course,
                next_report_at: None,
                kept_vip: false,
            },
            began: seen.at,
            known_report: facts.failovers.last,
            service: Service::Running,
            verdict: ClaimVerdict::Open,
        });
        if self.pending.len() > PENDING_MAX {
            self.pending.pop_front();
        }
    }

    fn running(&mut self) -> Option<&mut Pending> {
        self.pending
            .back_mut()
            .filter(|p| p.service == Service::Running)
    }

    fn end_service(&mut self, how: Service) {
        if let Some(pending) = self.running() {
            pending.service = how;
        }
    }

    fn on_met_owner(&mut self, owner: &str, at: Instant, now: ClockReading) {
        let Some(pending) = self.running() else {
            return;
        };
        pending.service = Service::MetOwner(now.wall_at(at));
        let text = format!(
            "split brain: {owner} and {} both answered for the VIP for up to {} from {}. Check the network between them",
            pending.takeover.to,
            span(millis(at - pending.began)),
            pending.takeover.at
        );
        self.split_brains.push(text);
    }

    /// Drops the takeovers that the outage history refutes. Returns an event's text for each new
    /// split brain.
    pub fn judge(&mut self, verdict_on: impl Fn(Instant) -> ClaimVerdict) -> Vec<String> {
        for pending in &mut self.pending {
            pending.verdict = verdict_on(pending.began);
            let has_event = matches!(pending.service, Service::MetOwner(_));
            if pending.verdict == ClaimVerdict::Refuted && !has_event {
                let SurvivorTakeover { to, at, .. } = &pending.takeover;
                self.split_brains.push(format!(
                    "split brain: {to} took the VIP at {at}, while another node still answered for it. Check the network of {to}"
                ));
            }
        }
        self.pending.retain(|p| p.verdict != ClaimVerdict::Refuted);
        std::mem::take(&mut self.split_brains)
    }

    /// The silent owner has returned `at` that time, and finishes all but its `idle` sessions.
    pub fn on_owner_thawed(&mut self, at: Instant, idle: u32) {
        for pending in &mut self.pending {
            if (pending.began..pending.began + SILENCE_MAX).contains(&at) {
                let sessions = &mut pending.takeover.course.sessions;
                *sessions = sessions.map(|all| all.min(idle));
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Call about once a second, with this node's open `sessions`. Returns the takeover to store,
    /// until `facts` has it.
    pub fn step(
        &mut self,
        now: Instant,
        facts: &Facts,
        has_quorum: bool,
        sessions: u32,
    ) -> Option<SurvivorTakeover> {
        if !has_quorum || self.running().is_some() {
            self.alone_at = now;
        }
        if let Some(pending) = self.running()
            && now >= pending.began + RECONNECTED_AFTER
            && !facts.config.is_failover_only()
        {
            pending.takeover.course.moved.get_or_insert(sessions);
        }
        self.pending
            .retain(|p| !facts.failovers.has_takeover(&p.takeover));
        let oldest = self.pending.front()?;
        let takeover = oldest.placed_in(&facts.failovers);
        let is_complete =
            oldest.verdict == ClaimVerdict::Confirmed && takeover.next_report_at.is_some();
        let is_due = is_complete || now >= self.alone_at + NEXT_REPORT_WITHIN;
        is_due.then_some(takeover)
    }

    /// The `stored` reports as they will be once they have this node's takeovers.
    pub fn added_to(&self, stored: &FailoverReports) -> FailoverReports {
        let mut reports = stored.clone();
        for pending in &self.pending {
            reports.add_takeover(&pending.placed_in(stored));
        }
        reports
    }
}

impl Pending {
    /// Names the report that followed this takeover, if there is one yet.
    fn placed_in(&self, reports: &FailoverReports) -> SurvivorTakeover {
        let mut newer = reports.kept.iter().filter(|r| r.number > self.known_report);
        let next = newer.find(|report| match (&report.what, self.service) {
            (FailoverSubject::Owner { epoch, to, .. }, Service::Elected(own)) => {
                // The report of a recovery has no epoch.
                let is_recovery = *epoch == Epoch::default() && report.at > self.takeover.at;
                (*epoch == own || is_recovery) && *to == self.takeover.to
            }
            // This node's log may have lacked older reports too.
            (FailoverSubject::Owner { .. }, Service::Released) => report.at > self.takeover.at,
            // A later move took the VIP from that owner, and not from this node.
            (FailoverSubject::Owner { .. }, Service::MetOwner(met_at)) => {
                (self.takeover.at..=met_at).contains(&report.at)
            }
            _ => false,
        });
        SurvivorTakeover {
            next_report_at: next.map(|report| report.at),
            kept_vip: matches!(self.service, Service::Elected(_)),
            ..self.takeover.clone()
        }
    }
}

#[cfg(test)]
mod tests;
