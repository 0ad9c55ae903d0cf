//! Turns what one node sees into spans of the [outage history](crate::state::outage_history).
//!
//! ```text
//!   Controller --Sample, each second--> Observer --Report--> leader --> Raft log
//!   Recorder ----exact times------------^
//! ```

mod claims;
mod clock;
mod periods;
mod planned;
mod sample;

pub use clock::HistoryClock;
pub use periods::{Period, periods};
pub use sample::{Sample, Tenure};

use crate::base::time::{Instant, Timestamp};
use crate::control::failover_report::recorder::{Observation, ObservationKind};
use crate::control::failover_report::{ClaimVerdict, ClockReading};
use crate::routing::view::Routes;
use crate::state::outage_history::{
    Evidence, Finding, Report, Service, ServiceState, Span, Timeline,
};
use claims::Claims;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

pub const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// After a longer time without a sample, the agent was frozen and has observed nothing.
const PAUSE_MIN: Duration = Duration::from_millis(2500);
const _: () = assert!(PAUSE_MIN.as_millis() > 2 * SAMPLE_EVERY.as_millis());
/// Clients do not notice a shorter handover, because the old owner passes their connections on.
const SEAMLESS_HANDOVER: Duration = Duration::from_millis(500);
/// Between two samples, a shorter time without a server is an ordinary change of servers.
const GAP_MIN: Duration = Duration::from_millis(500);
/// A longer time without an owner is no failover.
const FAILOVER_TIMEOUTS_MAX: u32 = 4;
/// After a smaller step back, the observation waits for the wall clock to catch up.
const STEP_MIN: Duration = Duration::from_secs(60);
/// A follower may apply its report later than the leader acknowledges it.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);
/// Each failed request prolongs a hang, and each report of that is a log entry.
const HANG_REPORTED_EVERY: Duration = Duration::from_secs(10);

/// One node's observations that may be missing from the replicated history.
#[derive(Default)]
pub struct Observer {
    pending: BTreeMap<Service, Timeline>,
    /// Increases with everything that should not wait for the next periodic report.
    revision: u64,
    sampled_at: Option<Instant>,
    /// The end of the last span with a VIP owner, or the start of the observation.
    covered: Option<ClockReading>,
    /// The tenure at the last sample.
    tenure: Option<Tenure>,
    /// Why no owner has been known since `covered`. `None` if there was none before either.
    gap: Option<ServiceState>,
    findings: BTreeMap<Service, Finding>,
    /// Each service's latest time without a server, as of the last sample.
    server_gaps: BTreeMap<Service, Range<Instant>>,
    /// When the application of a floating IP stopped on this owner, until the next sample.
    application_stopped_at: Option<Instant>,
    is_application_failing: bool,
    /// The last beacon of the owner from which this node took over as a survivor, until the next
    /// sample.
    last_beacon_at: Option<Instant>,
    tenure_ended_at: Option<Instant>,
    /// The tenure ended because the network fell silent.
    has_lost_network: bool,
    leader_heard_at: Instant,
    claims: Claims,
    /// For each service that hung at the last sample, its last failed request.
    hung_until: BTreeMap<Service, Instant>,
    has_unreported_hang: bool,
    next_hang_report: Instant,
}

impl Observer {
    /// Takes the exact time of a change that the next sample will show.
    pub fn on_seen(&mut self, seen: Observation) {
        match (seen.kind, self.tenure) {
            (ObservationKind::VipCheckFailed { margin }, _) => {
                self.is_application_failing = true;
                // After a release, `on_loss` may have stopped the application.
                if self.tenure_ended_at.is_none() {
                    self.application_stopped_at = Some(seen.at.saturating_sub(margin));
                }
            }
            (ObservationKind::VipCheckPassed, _) => self.is_application_failing = false,
            (
                ObservationKind::Survived {
                    after,
                    is_measured,
                    follows_survivor,
                },
                _,
            ) => {
                self.claims.on_takeover(seen.at, follows_survivor);
                let measured = after.filter(|_| is_measured);
                self.last_beacon_at = measured.map(|(_, ago)| seen.at.saturating_sub(ago));
            }
            (ObservationKind::Heard(_), _) => self.leader_heard_at = seen.at,
            (ObservationKind::LastHeard(_), Some(Tenure::Standby { .. }))
            | (
                ObservationKind::Frozen
                | ObservationKind::Isolated
                | ObservationKind::Releasing { .. },
                Some(Tenure::Owner(_) | Tenure::Survivor(_)),
            ) => {
                self.tenure_ended_at.get_or_insert(seen.at);
                self.has_lost_network |= seen.kind == ObservationKind::Isolated;
            }
            _ => {}
        }
    }

    pub fn step(&mut self, sample: &Sample) {
        let now = sample.now;
        if Some(now.boot) < self.sampled_at {
            return;
        }
        let previous = self.sampled_at.replace(now.boot).unwrap_or(now.boot);
        // An unbroken lease proves that only the sampling was late.
        let kept_lease =
            matches!(self.tenure, Some(Tenure::Owner(_))) && self.tenure == sample.tenure;
        let has_paused = now.boot - previous > PAUSE_MIN && !kept_lease;
        let froze_with_vip = has_paused && self.has_lost_vip_by(previous + PAUSE_MIN);
        if has_paused && !froze_with_vip {
            (self.covered, self.tenure, self.gap) = (None, None, None);
        }
        let mut from = self.covered.unwrap_or(now);
        // A step forward leaves a gap, because it may correct the clock of a paused machine.
        if now.wall_at(from.boot).saturating_since(from.wall) > PAUSE_MIN
            || from.wall.saturating_since(now.wall_at(from.boot)) > STEP_MIN
        {
            from = reading(now, from.boot);
        }
        let ended_at = self.tenure_ended_at.take();
        self.backdate_application(sample, ended_at.unwrap_or(now.boot));
        let continues = self.tenure == sample.tenure;
        if !continues {
            self.revision += 1;
            if self.tenure.is_some() {
                from = self.end_tenure(sample, from, ended_at);
            }
            if froze_with_vip {
                from = self.note_freeze(sample, from);
            }
        }
        match sample.tenure {
            None => self.note_silence(sample, from),
            Some(tenure) => {
                if !continues {
                    from = self.begin_tenure(sample, tenure, from, previous);
                }
                from = match tenure {
                    Tenure::Standby { .. } => self.note_heartbeats(sample, from),
                    _ => self.note_own_service(sample, from),
                };
            }
        }
        (self.covered, self.tenure) = (Some(from), sample.tenure);
        let last_beacon_at = self.last_beacon_at.take();
        if self.claims.step(sample, last_beacon_at, &mut self.pending) {
            self.revision += 1;
        }
        self.has_lost_network = false;
        let services = self.pending.len();
        self.pending.values_mut().for_each(|t| t.limit(services));
    }

    /// Whether this node had the VIP at the last sample, and stopped serving no later than `limit`.
    /// The caller knows that no lease has lasted until now.
    fn has_lost_vip_by(&self, limit: Instant) -> bool {
        match self.tenure {
            // The first sample after a freeze can precede the recorder's observation.
            Some(Tenure::Owner(_)) => self.tenure_ended_at.is_none_or(|at| at <= limit),
            Some(Tenure::Survivor(_)) => self.tenure_ended_at.is_some_and(|at| at <= limit),
            _ => false,
        }
    }

    /// Records the freeze of this VIP owner, and returns its end. Another node may have served
    /// meanwhile, so the finding is the weakest outage, which any other report overrules.
    fn note_freeze(&mut self, sample: &Sample, from: ClockReading) -> ClockReading {
        let end = match sample.tenure {
            Some(Tenure::Owner(since) | Tenure::Survivor(since)) => reading(sample.now, since),
            _ => sample.now,
        };
        let finding = (Evidence::Silence, ServiceState::Failover);
        self.add_to_all(sample, from.wall, end.wall, finding);
        self.gap = None;
        end
    }

    /// Extends the last findings to the end of the tenure, and returns that time.
    fn end_tenure(
        &mut self,
        sample: &Sample,
        from: ClockReading,
        ended_at: Option<Instant>,
    ) -> ClockReading {
        let end = ended_at
            .filter(|at| *at > from.boot)
            .map_or(from, |at| reading(sample.now, at));
        for (service, finding) in std::mem::take(&mut self.findings) {
            self.add(&service, from.wall, end.wall, finding);
        }
        // An isolated node knows of no failover. It uses the cause that the rest of the outage will
        // have, so that the report shows one row.
        let state = if !self.has_lost_network {
            ServiceState::Failover
        } else if sample.has_lost_quorum {
            ServiceState::QuorumLost
        } else {
            ServiceState::VipDown
        };
        // The node may learn only now that nobody could reach it.
        let may_backdate = self.has_lost_network || matches!(self.tenure, Some(Tenure::Owner(_)));
        if let Some(at) = ended_at.filter(|at| may_backdate && *at < from.boot) {
            let finding = (Evidence::Owner, state);
            self.add_to_all(sample, sample.now.wall_at(at), from.wall, finding);
        }
        self.gap = Some(state);
        end
    }

    /// Accounts for the time without an owner, and returns its end.
    fn begin_tenure(
        &mut self,
        sample: &Sample,
        tenure: Tenure,
        from: ClockReading,
        previous: Instant,
    ) -> ClockReading {
        let owner = sample.facts.owner.as_ref();
        let took_over_at = owner.map_or(previous, |owner| sample.now.boot_at(owner.since));
        let since = match tenure {
            Tenure::Owner(since) | Tenure::Survivor(since) => since,
            Tenure::Standby { .. } => {
                // A leader may wait before it takes the VIP, for example for a survivor's release.
                self.leader_heard_at.max(previous).max(took_over_at)
            }
            Tenure::Vacant => sample.now.boot,
        };
        let start = if since > from.boot {
            reading(sample.now, since)
        } else {
            from
        };
        let is_planned = sample
            .handover_at
            .is_some_and(|at| since - at < SEAMLESS_HANDOVER)
            && since - from.boot < sample.failover_timeout
            // A leader also hands over to a survivor that has just ended an outage.
            && self.last_beacon_at.is_none();
        // A survivor that is elected keeps the VIP without a release.
        let was_survivor = matches!(self.tenure, Some(Tenure::Survivor(_)));
        let finding = match (self.gap.take(), tenure) {
            // This node has heard no owner since its start or its freeze. A node that knows of one
            // overrules this.
            (None, Tenure::Owner(_) | Tenure::Survivor(_) | Tenure::Vacant) => {
                (Evidence::Silence, ServiceState::VipDown)
            }
            // The takeover has another node's time, so it must lie well within this node's search.
            (None, _) if (from.boot + SAMPLE_EVERY..sample.now.boot).contains(&took_over_at) => {
                let finding = (Evidence::Silence, ServiceState::VipDown);
                self.add_to_all(sample, from.wall, sample.now.wall_at(took_over_at), finding);
                return start;
            }
            // The owner may have served while this node was searching for it.
            (None, _) => return start,
            (_, Tenure::Owner(_)) if was_survivor => return from,
            (Some(ServiceState::Failover), _) if is_planned => return from,
            // One clock has timed both ends, so no other node's clock may shorten this outage.
            (Some(state @ ServiceState::Failover), Tenure::Owner(_)) => (Evidence::Owner, state),
            (_, Tenure::Survivor(_)) => (Evidence::Silence, ServiceState::QuorumLost),
            (Some(state), _) => (Evidence::Silence, state),
        };
        self.add_to_all(sample, from.wall, start.wall, finding);
        // The beacons overrule an old owner that believed it was serving, unless `claims` refutes them.
        if let (Tenure::Owner(_) | Tenure::Survivor(_), Some(at)) = (tenure, self.last_beacon_at) {
            // A last heartbeat near that beacon is the same moment, and must not split the row.
            let is_near = (at - from.boot).max(from.boot - at) <= SAMPLE_EVERY;
            let silent_from = if is_near {
                from.wall
            } else {
                sample.now.wall_at(at)
            };
            self.add_to_all(
                sample,
                silent_from,
                start.wall,
                (Evidence::Owner, finding.1),
            );
        }
        start
    }

    fn note_silence(&mut self, sample: &Sample, from: ClockReading) {
        let is_lasting =
            sample.now.boot - from.boot > sample.failover_timeout * FAILOVER_TIMEOUTS_MAX;
        let state = match sample.has_lost_quorum {
            true => Some(ServiceState::QuorumLost),
            false => is_lasting.then_some(ServiceState::VipDown),
        };
        if state > self.gap {
            self.gap = state;
            self.revision += 1;
        }
        if let Some(state) = self.gap {
            self.add_to_all(
                sample,
                from.wall,
                sample.now.wall,
                (Evidence::Silence, state),
            );
        }
    }

    /// The owner reports each change at once. A standby can therefore vouch for the time since the
    /// last report, which would be lost with the owner.
    fn note_heartbeats(&mut self, sample: &Sample, from: ClockReading) -> ClockReading {
        if sample.last_contact <= from.boot {
            return from;
        }
        let end = reading(sample.now, sample.last_contact);
        let before = std::mem::take(&mut self.findings);
        for (service, history) in sample.facts.availability.iter() {
            let mut spans = history.timeline.spans.iter().rev();
            let last =
                spans.find(|s| s.finding.0 == Evidence::Owner && s.start < end.wall + STEP_MIN);
            if let Some(last) = last.filter(|_| history.removed.is_none()) {
                let finding = (Evidence::Heartbeat, last.finding.1);
                self.add(service, from.wall, end.wall, finding);
                self.findings.insert(service.clone(), finding);
            }
        }
        // This node learns of a change late. Its report makes the owner cover that time.
        self.revision += u64::from(before != self.findings);
        end
    }

    fn note_own_service(&mut self, sample: &Sample, from: ClockReading) -> ClockReading {
        let (now, before) = (sample.now, std::mem::take(&mut self.findings));
        let known_gaps = std::mem::take(&mut self.server_gaps);
        let hung_until = std::mem::take(&mut self.hung_until);
        let routes = Routes::from_facts(&sample.facts, &sample.overlay);
        for mut seen in sample.services(&routes, self.is_application_failing) {
            if let Some(since) = sample.cut_off_since
                && !seen.state.is_planned()
            {
                seen.state = ServiceState::VipUnreachable;
                seen.fails_since = Some(since);
            }
            let service = &seen.service;
            let sampled = (Evidence::Owner, seen.state);
            let old = before.get(service).copied().unwrap_or(sampled);
            // Taking a failed server out for its repair does not make the outage a planned one.
            let is_repair = old.1 == ServiceState::NoServer && seen.state.is_planned();
            let finding = if is_repair { old } else { sampled };
            // Without an exact time, the middle of the interval has the smallest error.
            let middle = from.boot + (now.boot - from.boot) / 2;
            let recovered_at = seen.last_gap.as_ref().map(|gap| gap.end);
            let changed_at = seen
                .fails_since
                .or(recovered_at.filter(|at| *at > from.boot));
            if let Some(gap) = &seen.last_gap {
                self.server_gaps.insert(service.clone(), gap.clone());
            }
            let new_gap = seen
                .last_gap
                .filter(|gap| known_gaps.get(service) != Some(gap));
            let changed = now
                .wall_at(changed_at.unwrap_or(middle))
                .max(from.wall)
                .min(now.wall);
            self.add(service, from.wall, changed, old);
            self.add(service, changed, now.wall, finding);
            if matches!(old.1, ServiceState::Available | ServiceState::Failover) {
                // A timeout becomes known only seconds after the failure began.
                if let Some(since) = seen.fails_since {
                    self.add(service, now.wall_at(since), changed, finding);
                }
                // Another server can have returned by then, so that no sample lacks a server.
                if let Some(gap) = new_gap.filter(|gap| gap.end - gap.start >= GAP_MIN) {
                    let missed = (Evidence::Owner, ServiceState::NoServer);
                    self.add(
                        service,
                        now.wall_at(gap.start),
                        now.wall_at(gap.end),
                        missed,
                    );
                    self.revision += 1;
                }
            }
            // Nothing has answered between the last failed request and the outage's next proof.
            let unserved = (Evidence::Owner, ServiceState::NoServer);
            let last_failed = hung_until.get(service).copied();
            let last_failed = last_failed.filter(|_| before.contains_key(service));
            if let Some(hang) = seen.hang {
                let start = last_failed.map_or(hang.start, |at| at.min(hang.start));
                if hang.end > from.boot {
                    self.add(service, now.wall_at(start), now.wall_at(hang.end), unserved);
                    self.has_unreported_hang = true;
                }
                let end = last_failed.map_or(hang.end, |at| at.max(hang.end));
                self.hung_until.insert(service.clone(), end);
            } else if let Some(at) = last_failed.filter(|_| seen.state != ServiceState::Available) {
                self.add(service, now.wall_at(at), changed, unserved);
            }
            self.findings.insert(seen.service, finding);
        }
        if self.has_unreported_hang && now.boot >= self.next_hang_report {
            self.has_unreported_hang = false;
            self.next_hang_report = now.boot + HANG_REPORTED_EVERY;
            self.revision += 1;
        }
        // A removed service has existed for a part of this interval.
        for (service, finding) in &before {
            if !self.findings.contains_key(service) {
                self.add(service, from.wall, now.wall, *finding);
            }
        }
        self.revision += u64::from(before != self.findings);
        now
    }

    /// Clients have failed since the application stopped, whether or not a verdict follows.
    fn backdate_application(&mut self, sample: &Sample, until: Instant) {
        let stopped_at = self.application_stopped_at.take();
        let (Some(stopped_at), Some(Tenure::Owner(since) | Tenure::Survivor(since))) =
            (stopped_at, self.tenure)
        else {
            return;
        };
        let start = sample.now.wall_at(stopped_at.max(since));
        let end = sample.now.wall_at(until);
        for service in Service::all(&sample.facts.config) {
            if sample.has_check(&service) {
                self.add(
                    &service,
                    start,
                    end,
                    (Evidence::Owner, ServiceState::NoServer),
                );
            }
        }
        self.revision += 1;
    }

    /// Records a time without a VIP owner.
    fn add_to_all(&mut self, sample: &Sample, start: Timestamp, end: Timestamp, finding: Finding) {
        let drill = planned::drill(&sample.facts, start);
        for service in Service::all(&sample.facts.config) {
            self.add(&service, start, end, finding);
            if let Some(until) = drill {
                self.add(
                    &service,
                    start,
                    end.min(until),
                    (finding.0, ServiceState::Drill),
                );
            }
        }
    }

    fn add(&mut self, service: &Service, start: Timestamp, end: Timestamp, finding: Finding) {
        let timeline = self.pending.entry(service.clone()).or_default();
        timeline.add(Span {
            start,
            end,
            finding,
        });
    }

    /// Takes the report of an earlier run of the agent, or of another node.
    pub fn adopt(&mut self, report: &Report) {
        for (service, spans) in report {
            for span in spans {
                self.add(service, span.start, span.end, span.finding);
            }
        }
        self.revision += 1;
    }

    /// Whether no owner has been known for longer than a failover takes.
    pub fn is_gap_lasting(&self) -> bool {
        self.gap > Some(ServiceState::Failover)
    }

    /// The verdict on this node's takeover as a survivor at that time.
    pub fn verdict(&self, took_over_at: Instant) -> ClaimVerdict {
        self.claims.verdict(took_over_at)
    }

    pub const fn revision(&self) -> u64 {
        self.revision
    }

    pub fn report(&self) -> Report {
        let pending = self.pending.iter().filter(|(_, t)| !t.spans.is_empty());
        pending
            .map(|(service, t)| (service.clone(), self.claims.reportable(t)))
            .collect()
    }

    /// Forgets the spans of a committed report.
    pub fn on_committed(&mut self, report: &Report, now: Timestamp) {
        for (service, spans) in report {
            let settled =
                BTreeSet::from_iter(spans.iter().filter(|s| s.end + APPLIED_WITHIN < now));
            if let Some(timeline) = self.pending.get_mut(service) {
                timeline.spans.retain(|span| !settled.contains(span));
            }
        }
        self.pending.retain(|_, t| !t.spans.is_empty());
    }

    /// A standby knows nothing about the time since the last heartbeat.
    pub fn observed_until(&self, now: Timestamp) -> Timestamp {
        let covered = self.covered.filter(|_| self.tenure.is_some());
        covered.map_or(now, |at| at.wall.min(now))
    }
}

fn reading(now: ClockReading, boot: Instant) -> ClockReading {
    ClockReading {
        boot,
        wall: now.wall_at(boot),
    }
}

#[cfg(test)]
mod tests;
