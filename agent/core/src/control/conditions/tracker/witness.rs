//! Dates the faults that this node observes, and writes their [record](crate::state::faults).
//!
//! ```text
//!   first sign ......... condition ......... has lasted ......... absent ... CLEAR_AFTER
//!   `- start                                 `- open report       `- end     `- final report
//! ```
//!
//! A report waits here until the leader has stored it. Readers see it meanwhile.

use super::{CLEAR_AFTER, EASED_AFTER, Key, RESTART, Seen, Tracker, Viewpoint};
use crate::base::time::{Instant, Timestamp};
use crate::base::units::millis;
use crate::control::conditions::description::{Devices, describe};
use crate::control::conditions::{Condition, ConditionKind, ServerPhase, VipOwner};
use crate::control::failover_report::ClockReading;
use crate::control::failover_report::recorder::{Observation, ObservationKind};
use crate::model::Severity;
use crate::state::faults::{Fault, Faults, OPEN_MAX, PRECISION};
use crate::state::{Facts, placement};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two steps.
pub const STEP_EVERY: Duration = Duration::from_secs(1);

/// What the evidence shows before it makes a condition, or in place of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sign {
    /// The first failure behind a condition, if that follows.
    Onset(ConditionKind, String, Timestamp),
    /// This node has no quorum, and does not reach the node with this name.
    Missing(String),
}

/// One fault that may be under way.
#[derive(Debug)]
struct Course {
    start: Timestamp,
    /// The earliest possible start, once the record has been consulted.
    not_before: Option<Timestamp>,
    /// The last step found it below a warning, so it was planned or harmless.
    is_mild: bool,
    last_sign: Instant,
    /// The end of the fault, unless it shows again.
    gone_at: Option<Timestamp>,
    is_counted: bool,
    devices: Option<u32>,
}

impl Course {
    /// Keeps the start from reaching back into what is recorded. With a clock that is far behind, one
    /// report would otherwise absorb every fault of its subject since then.
    fn limit_by(&mut self, known: &Faults, (kind, subject): &Key) {
        let earliest = known.latest(*kind, subject).map(|latest| {
            let backdated = Timestamp(latest.start.0.saturating_sub(millis(EASED_AFTER)));
            latest.end.unwrap_or(backdated)
        });
        let not_before = self.not_before.get_or_insert(earliest.unwrap_or_default());
        self.start = self.start.max(*not_before);
    }

    fn begin_again(&mut self, at: Timestamp) {
        self.not_before = Some(at);
        self.start = at;
    }
}

#[derive(Debug, Default)]
pub(super) struct Witness {
    courses: BTreeMap<Key, Course>,
    /// The reports that are not stored yet.
    pending: Faults,
    /// Since when this node has lacked quorum or a network, until it knows whether it alone was cut off.
    doubted_since: Option<Timestamp>,
    /// It has been a survivor since then, so no other node has served.
    has_served: bool,
    /// It has led since then without hearing any host.
    was_deaf: bool,
}

impl Witness {
    fn note(&mut self, key: Key, start: Timestamp, now: Instant) -> &mut Course {
        let course = self.courses.entry(key).or_insert(Course {
            start,
            not_before: None,
            is_mild: false,
            last_sign: now,
            gone_at: None,
            is_counted: false,
            devices: None,
        });
        // The drift of the wall clock must not cause a report in every step.
        if start + STEP_EVERY / 10 < course.start {
            course.start = start.max(course.not_before.unwrap_or_default());
        }
        course.last_sign = now;
        course.gone_at = None;
        course
    }
}

impl Tracker {
    /// The stored faults, and those that only this node knows.
    pub fn faults(&self, facts: &Facts) -> Arc<Faults> {
        let mut all = facts.faults.clone();
        for report in self.witness.pending.iter() {
            Arc::make_mut(&mut all).add(report);
        }
        all
    }

    /// When the fault behind a current condition began. `known` are [`Tracker::faults`].
    pub fn start_of(
        &self,
        condition: &Condition,
        facts: &Facts,
        known: &Faults,
    ) -> Option<Timestamp> {
        let key = (condition.kind, condition.subject.clone());
        if let Some(fault) = known.open(key.0, &key.1) {
            return Some(fault.start);
        }
        let own = self.witness.courses.get(&key).map(|course| course.start);
        let own = own.or(self.since(condition)).or(condition.began);
        // A node without quorum may have missed the end.
        let announced = facts.open_conditions().get(&key);
        let announced = announced.filter(|_| self.witness.doubted_since.is_none());
        own.into_iter()
            .chain(announced.map(|open| open.announced_at))
            .min()
    }

    /// Takes the signs of this moment. Call it before [`Tracker::step`].
    pub fn on_signs(&mut self, now: ClockReading, facts: &Facts, signs: Vec<Sign>) {
        for sign in signs {
            match sign {
                Sign::Onset(kind, subject, at) => {
                    self.witness.note((kind, subject), at, now.boot);
                }
                Sign::Missing(node) => self.note_missing(now, facts, node),
            }
        }
    }

    /// Takes the exact time of a failure from the recorder.
    pub fn on_seen(&mut self, now: ClockReading, facts: &Facts, seen: Observation) {
        let key = match seen.kind {
            ObservationKind::LastHeard(node) => (ConditionKind::NodeDown, facts.node_name(node)),
            ObservationKind::Heard(node) => {
                let key = (ConditionKind::NodeDown, facts.node_name(node));
                if self.witness.pending.open(key.0, &key.1).is_none() {
                    self.witness.courses.remove(&key);
                }
                return;
            }
            ObservationKind::CheckFailed(id) if let Some((b, s)) = facts.server_name(id) => {
                (ConditionKind::ServerDown, format!("{b}/{s}"))
            }
            _ => return,
        };
        self.witness.note(key, now.wall_at(seen.at), now.boot);
    }

    /// Whether the caller should count the sticky sessions from before the last step, and pass
    /// them to [`Tracker::on_devices`].
    pub fn needs_devices(&self) -> bool {
        let mut courses = self.witness.courses.iter();
        courses.any(|(key, course)| Devices::are_affected_by(key.0) && !course.is_counted)
    }

    pub fn on_devices(&mut self, facts: &Facts, devices: &Devices) {
        for ((kind, subject), course) in &mut self.witness.courses {
            if !std::mem::replace(&mut course.is_counted, true) {
                course.devices = devices.of(facts, *kind, subject);
            }
        }
    }

    /// The reports that the caller should have the leader store.
    pub fn unrecorded(&self, facts: &Facts) -> Vec<Fault> {
        let has_log = matches!(
            self.viewpoint.0,
            Viewpoint::Leader | Viewpoint::Follower { .. }
        );
        if !has_log || self.witness.doubted_since.is_some() || !facts.records_faults() {
            return Vec::new();
        }
        self.witness
            .pending
            .iter()
            .take(OPEN_MAX)
            .cloned()
            .collect()
    }

    pub fn on_recorded(&mut self, reports: &[Fault]) {
        let pending = &mut self.witness.pending.kept;
        pending.retain(|report| !reports.contains(report));
    }

    /// Brings the reports up to date with the conditions of this step.
    pub(super) fn witness(&mut self, now: ClockReading, facts: &Facts) {
        self.review_doubt(now, facts);
        let known = self.faults(facts);
        let open = Vec::from_iter(known.iter().filter(|fault| fault.end.is_none()));
        let mut room = OPEN_MAX.saturating_sub(open.len());
        let mut reports = Vec::new();
        for (key, seen) in self.seen.iter().filter(|(_, seen)| seen.last == now.boot) {
            let condition = &seen.condition;
            // A warming server that has clients is no longer down for them.
            if !ConditionKind::TRACKED.contains(&key.0) || condition.phase == ServerPhase::Serving {
                continue;
            }
            let start = self.first_failure(key, condition, now, facts, &known);
            let fault = known.open(key.0, &key.1);
            let eased = fault.filter(|fault| is_outlived(fault, seen, now.boot, facts));
            let severity = self.severity_to_report(key, seen, now.boot, facts);
            let course = self.witness.note(key.clone(), start, now.boot);
            course.limit_by(&known, key);
            // The time in which it was planned or harmless is no part of the failure that follows.
            let was_mild = fault.map_or(course.is_mild, |f| f.severity < Severity::Warning);
            course.is_mild = condition.severity < Severity::Warning;
            let has_risen = was_mild && !course.is_mild;
            let changed_at = now.wall_at(seen.steady_since);
            if has_risen && fault.is_none() {
                course.begin_again(changed_at);
            }
            if let Some(fault) = eased.or(fault.filter(|_| has_risen)) {
                course.begin_again(changed_at.max(fault.start));
                let end = Some(course.start);
                reports.push(Fault {
                    end,
                    ..fault.clone()
                });
            } else if let Some(severity) = severity.filter(|_| fault.is_some() || room > 0) {
                room -= usize::from(fault.is_none());
                let report = Fault {
                    devices: course.devices,
                    ..describe(facts, condition, severity, course.start, now.wall)
                };
                reports.extend((!known.has(&report)).then_some(report));
            }
        }
        for course in self.witness.courses.values_mut() {
            if course.last_sign < now.boot {
                // The middle of the interval has the smallest error.
                let middle = now.wall_at(course.last_sign + STEP_EVERY / 2);
                course.gone_at.get_or_insert(middle.min(now.wall));
            }
        }
        for fault in &open {
            reports.extend(self.end_of(fault, now, facts));
        }
        for report in &reports {
            self.witness.pending.add(report);
        }
        self.witness.pending.limit(now.wall);
        self.forget_courses(now.boot, facts);
    }

    /// The earliest time from which a present condition is known.
    fn first_failure(
        &self,
        key: &Key,
        condition: &Condition,
        now: ClockReading,
        facts: &Facts,
        known: &Faults,
    ) -> Timestamp {
        let courses = &self.witness.courses;
        let estimate = now.wall_at(now.boot.saturating_sub(self.noticed_after(key.0)));
        let signed = courses.get(key).map(|course| course.start);
        let mut start = condition.began.or(signed).unwrap_or(estimate);
        // A fault that was announced under an older record version has no entry yet.
        if let Some(open) = facts.open_conditions().get(key)
            && self.viewpoint.0.leads()
            && known.latest(key.0, &key.1).is_none()
        {
            start = start.min(open.announced_at);
        }
        // The servers of a silent machine fail only once its node is unreachable.
        if condition.phase == ServerPhase::Lost
            && let Some(node) = placement::named(facts, &key.1).and_then(|place| place.node)
            && let Some(loss) = courses.get(&(ConditionKind::NodeDown, node.name.clone()))
            && start <= loss.start + self.noticed_after(ConditionKind::QuorumLost) + PRECISION
        {
            start = start.min(loss.start);
        }
        start
    }

    /// How long a fault has lasted, on average, when a step first finds its condition.
    fn noticed_after(&self, kind: ConditionKind) -> Duration {
        let timeouts = match kind {
            ConditionKind::NodeDown => 1,
            ConditionKind::QuorumLost => 2,
            _ => 0,
        };
        self.failover_timeout * timeouts + STEP_EVERY / 2
    }

    /// `None` unless a present condition is a fault for the record.
    fn severity_to_report(
        &self,
        key: &Key,
        seen: &Seen,
        now: Instant,
        facts: &Facts,
    ) -> Option<Severity> {
        let condition = &seen.condition;
        let logged = facts.announced(key).filter(|_| self.viewpoint.0.leads());
        // A server that fails and is passive or warms up a moment later has failed all the same.
        let announced = logged.filter(|_| now < seen.steady_since + EASED_AFTER);
        let severity = announced.max(Some(condition.severity))?;
        if key.0 == ConditionKind::ServerDown {
            let has_failed = announced.is_some() || condition.phase != ServerPhase::Warming;
            // The checks have confirmed a verdict already.
            let is_confirmed =
                condition.is_verdict || logged.is_some() || self.has_lasted(seen, now);
            return (has_failed && is_confirmed && severity >= Severity::Warning)
                .then_some(severity);
        }
        (logged.is_some() || self.has_lasted(seen, now)).then_some(severity)
    }

    /// Without quorum, no leader reports the nodes that are down.
    fn note_missing(&mut self, now: ClockReading, facts: &Facts, node: String) {
        let key = (ConditionKind::NodeDown, node);
        let noticed_after = self.noticed_after(ConditionKind::QuorumLost);
        let estimate = now.wall_at(now.boot.saturating_sub(noticed_after));
        let noted = self.witness.courses.get(&key).map(|course| course.start);
        let course = self
            .witness
            .note(key.clone(), noted.unwrap_or(estimate), now.boot);
        course.limit_by(&facts.faults, &key);
        let start = course.start;
        // By then, a leader that has lost only this node has logged that.
        if now.wall >= start + RESTART + self.settles_in() + noticed_after {
            let condition = super::super::node_down(facts, &key.1);
            let report = describe(facts, &condition, condition.severity, start, now.wall);
            if !self.faults(facts).has(&report) {
                self.witness.pending.add(&report);
            }
        }
    }

    /// Discards what this node saw while it was cut off from a cluster that may have served.
    fn review_doubt(&mut self, now: ClockReading, facts: &Facts) {
        let (viewpoint, since) = self.viewpoint;
        let is_survivor = viewpoint == Viewpoint::Survivor;
        // A sole voter keeps its quorum behind a dead port.
        let vip_down = self.seen.get(&(ConditionKind::VipDown, String::new()));
        let is_deaf = vip_down.is_some_and(|seen| seen.condition.owner == VipOwner::Inaudible);
        if is_survivor || is_deaf || self.seen.contains_key(&self.own_loss_of_quorum()) {
            self.witness.doubted_since.get_or_insert(now.wall);
            self.witness.has_served |= is_survivor;
            self.witness.was_deaf |= is_deaf;
            return;
        }
        // A follower needs a moment to receive the entries that it has missed.
        let knows_log =
            viewpoint.leads() || (viewpoint.follows() && now.boot >= since + CLEAR_AFTER);
        let Some(lost_at) = self.witness.doubted_since.take_if(|_| knows_log) else {
            return;
        };
        let was_deaf = std::mem::take(&mut self.witness.was_deaf);
        if std::mem::take(&mut self.witness.has_served) {
            return self.end_own_absence(lost_at, facts);
        }
        let later = facts.events.kept().filter(|event| event.at >= lost_at);
        let mut absences = later.filter_map(|e| e.what.condition(ConditionKind::NodeDown));
        // A node that has started without a network was reported before its own loss began.
        let is_absent = facts.announced(&(ConditionKind::NodeDown, self.me.clone()));
        if was_deaf || is_absent.is_some() || absences.any(|note| note.subject == self.me) {
            let pending = &mut self.witness.pending.kept;
            pending.retain(|fault| fault.kind == ConditionKind::QuorumLost);
            let courses = &mut self.witness.courses;
            courses.retain(|key, _| key.0 == ConditionKind::QuorumLost);
        }
    }

    /// A leader that has failed before this survivor's return has left its absence open.
    fn end_own_absence(&mut self, returned_at: Timestamp, facts: &Facts) {
        for fault in facts.faults.iter() {
            let is_own = fault.machine == self.me && fault.start < returned_at;
            let lasts = self.witness.pending.latest(fault.kind, &fault.subject);
            if is_own && fault.end.is_none() && lasts.is_none() {
                self.witness.pending.add(&Fault {
                    end: Some(returned_at),
                    ..fault.clone()
                });
            }
        }
    }

    /// The final report of an open fault, if it is over.
    fn end_of(&mut self, fault: &Fault, now: ClockReading, facts: &Facts) -> Option<Fault> {
        use ConditionKind::{BackendDown, PortDown, QuorumLost};
        let key = (fault.kind, fault.subject.clone());
        let (viewpoint, since) = self.viewpoint;
        let is_own_loss = fault.kind == QuorumLost && fault.subject == self.me;
        let is_of_service = fault.is_of_server() || matches!(fault.kind, BackendDown | PortDown);
        let observes = viewpoint.leads() || (viewpoint == Viewpoint::Survivor && is_of_service);
        let is_own = self.witness.pending.open(key.0, &key.1).is_some();
        if !observes && !is_own {
            return None;
        }
        if observes && !self.is_observable(&key, now.boot, facts) {
            self.witness.note(key, fault.start, now.boot);
            return None;
        }
        let course = self.witness.courses.get(&key);
        // A fault that this node has never seen was over when it took over.
        let took_over_at = Some(now.wall_at(since)).filter(|at| *at > fault.start);
        let end = match course {
            Some(course) => course.gone_at?,
            None => took_over_at.unwrap_or(now.wall),
        };
        let absent_for = now.boot - course.map_or(since, |course| course.last_sign);
        let is_over = if observes || is_own_loss {
            absent_for >= CLEAR_AFTER && (is_own_loss || now.boot >= since + self.settles_in())
        } else {
            // The next leader gets the open report, and finds out whether the fault lasts.
            absent_for >= self.handed_over_within()
        };
        is_over.then(|| Fault {
            end: Some(end),
            ..fault.clone()
        })
    }

    fn handed_over_within(&self) -> Duration {
        RESTART + self.settles_in()
    }

    fn forget_courses(&mut self, now: Instant, facts: &Facts) {
        let known = self.faults(facts);
        let (viewpoint, since) = self.viewpoint;
        let observes = viewpoint.leads() || viewpoint == Viewpoint::Survivor;
        // An election lies between the last sign of a leader and its condition.
        let awaits_leader = !viewpoint.leads() || now < since + CLEAR_AFTER;
        let election = self.handed_over_within();
        let pending = &self.witness.pending;
        self.witness.courses.retain(|(kind, subject), course| {
            let is_open = pending.open(*kind, subject).is_some()
                || (observes && known.open(*kind, subject).is_some());
            let is_awaited = *kind == ConditionKind::NodeDown && awaits_leader;
            is_open || now - course.last_sign < if is_awaited { election } else { CLEAR_AFTER }
        });
    }
}

/// Whether a less severe fault has taken the place of this one. A hang and a loss of quorum change
/// their severity with the state of the other machines, and remain one fault.
fn is_outlived(fault: &Fault, seen: &Seen, now: Instant, facts: &Facts) -> bool {
    use ConditionKind::{QuorumLost, ServerHung};
    !matches!(fault.kind, QuorumLost | ServerHung) && seen.has_eased(fault.severity, now, facts)
}
