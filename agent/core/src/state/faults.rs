//! The record of faults: one entry for each, from its first failure to its end.
//!
//! The [`Tracker`](crate::control::conditions::Tracker) writes it, and everything that says when a
//! fault began, how long it lasted or whom it affected reads it. Reports of the same fault merge,
//! so a new leader continues what its predecessor began.

use super::cut_jobs::{CutCause, CutJob};
use super::events::condition::ConditionKind;
use super::outage_history::RETENTION;
use super::{Facts, plain};
use crate::base::text::abbreviated;
use crate::base::time::Timestamp;
use crate::model::Severity;
use serde::Serialize;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The error of a fault's start and end.
pub const PRECISION: Duration = Duration::from_secs(2);
/// Limit on the faults that have not ended, and on those in one command.
pub const OPEN_MAX: usize = 500;
/// About 8000 faults. A recovery writes the whole state as one log entry.
const BYTES_MAX: usize = 1 << 20;
/// The characters of each text.
const TEXT_MAX: usize = 200;

/// A condition that has lasted. Everything has the name that it had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    pub kind: ConditionKind,
    pub subject: String,
    /// The highest that it had.
    pub severity: Severity,
    /// A node's name, or a server's own. Empty if the fault is not that of one machine.
    pub machine: String,
    /// Empty if the fault is not that of one backend or its server.
    pub backend: String,
    pub start: Timestamp,
    pub end: Option<Timestamp>,
    /// Maintenance or an announced restart explains all of it.
    pub is_planned: bool,
    /// A drill was running throughout.
    pub is_drill: bool,
    /// A sentence without its full stop. That of a server also lacks the machine, so that the same
    /// cause on several machines reads as one.
    pub cause: String,
    /// The sticky clients of its server or backend when it began. `None` if that is unknown.
    pub devices: Option<u32>,
    pub jobs_cut: u32,
}

impl Fault {
    pub const fn is_of_server(&self) -> bool {
        matches!(
            self.kind,
            ConditionKind::ServerDown | ConditionKind::ServerHung
        )
    }

    pub fn overlaps(&self, time: &Range<Timestamp>) -> bool {
        self.start < time.end && self.end.is_none_or(|end| time.start < end)
    }

    /// Whether it lasted at that time, within the error of its dates.
    fn covers(&self, at: Timestamp) -> bool {
        self.start <= at + PRECISION && self.end.is_none_or(|end| at <= end + PRECISION)
    }

    fn key(&self) -> (ConditionKind, &str) {
        (self.kind, &self.subject)
    }

    /// Whether `report`, which has the same key, is about this fault.
    fn is_same(&self, report: &Fault) -> bool {
        let time = report.start..report.end.unwrap_or(Timestamp(u64::MAX));
        self.start == report.start || self.overlaps(&time)
    }

    /// Adds a newer report, which decides whether the fault is open.
    fn merged(&self, report: &Fault) -> Fault {
        let first = if report.start < self.start {
            report
        } else {
            self
        };
        Fault {
            severity: self.severity.max(report.severity),
            end: report.end.and(report.end.max(self.end)),
            is_planned: self.is_planned && report.is_planned,
            is_drill: self.is_drill && report.is_drill,
            devices: self.devices.max(report.devices),
            jobs_cut: self.jobs_cut.max(report.jobs_cut),
            ..first.clone()
        }
    }

    fn bounded(&self) -> Fault {
        let mut fault = self.clone();
        for text in [
            &mut fault.subject,
            &mut fault.machine,
            &mut fault.backend,
            &mut fault.cause,
        ] {
            *text = abbreviated(&plain(text), TEXT_MAX);
        }
        // A clock can be set back during a fault.
        fault.end = fault.end.map(|end| end.max(fault.start));
        fault
    }

    /// At least its size in a record.
    const fn bytes(&self) -> usize {
        40 + self.subject.len() + self.machine.len() + self.backend.len() + self.cause.len()
    }

    fn has_cut(&self, job: &CutJob, facts: &Facts) -> bool {
        use CutCause::{NoServer, NodeLost, ServerLost, Stop, VipLost};
        self.covers(job.at)
            && match (self.kind, job.cause) {
                (ConditionKind::ServerDown, ServerLost) => job.server == self.subject,
                (ConditionKind::NodeDown, NodeLost | VipLost | Stop) => job.node == self.subject,
                (ConditionKind::BackendDown, NoServer) => {
                    let frontends = facts.frontends_of(&self.subject);
                    frontends.iter().any(|f| f.name == job.frontend)
                }
                _ => false,
            }
    }
}

/// Faults in the order of their kinds, subjects and starts. Those of one subject do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub kept: Vec<Arc<Fault>>,
}

impl Faults {
    /// Merges a report into the record.
    pub fn add(&mut self, report: &Fault) {
        let (place, merged) = self.merge(report);
        self.kept.splice(place, [Arc::new(merged)]);
    }

    /// Whether the report would change nothing.
    pub fn has(&self, report: &Fault) -> bool {
        let (place, merged) = self.merge(report);
        matches!(&self.kept[place], [only] if **only == merged)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Fault> {
        self.kept.iter().map(Arc::as_ref)
    }

    /// The fault of a condition that has not ended.
    pub fn open(&self, kind: ConditionKind, subject: &str) -> Option<&Fault> {
        self.latest(kind, subject).filter(|f| f.end.is_none())
    }

    pub fn latest(&self, kind: ConditionKind, subject: &str) -> Option<&Fault> {
        let latest = self.kept[self.places((kind, subject))].last();
        latest.map(Arc::as_ref)
    }

    /// The fault whose beginning was announced at that time.
    pub fn announced_at(
        &self,
        kind: ConditionKind,
        subject: &str,
        at: Timestamp,
    ) -> Option<&Fault> {
        let all = &self.kept[self.places((kind, subject))];
        let begun = all.partition_point(|fault| fault.start <= at);
        // The start is only an estimate if nothing preceded the announcement.
        let nearest = all.iter().skip(begun.saturating_sub(1)).take(2);
        nearest.map(Arc::as_ref).find(|fault| fault.covers(at))
    }

    /// Ends the open faults, because nothing is known of the time after `at`.
    pub fn end_all(&mut self, at: Timestamp) {
        for fault in self.kept.iter_mut().filter(|fault| fault.end.is_none()) {
            Arc::make_mut(fault).end = Some(at.max(fault.start));
        }
    }

    /// Drops ended faults until the record fits. Those beyond the retention go first, and then
    /// those of the most frequent subject, so that a flapping server displaces no other fault.
    pub fn limit(&mut self, now: Timestamp) {
        let mut bytes: usize = self.iter().map(Fault::bytes).sum();
        if bytes > BYTES_MAX {
            self.kept
                .retain(|fault| fault.end.is_none_or(|end| now < end + RETENTION));
            bytes = self.iter().map(Fault::bytes).sum();
        }
        while bytes > BYTES_MAX {
            let subjects = self.kept.chunk_by(|a, b| a.key() == b.key());
            let with_ended = subjects.filter(|faults| faults[0].end.is_some());
            let Some(faults) = with_ended.max_by_key(|faults| faults.len()) else {
                return;
            };
            let oldest = self.places(faults[0].key()).start;
            bytes -= self.kept.remove(oldest).bytes();
        }
    }

    fn places(&self, key: (ConditionKind, &str)) -> Range<usize> {
        let first = self.kept.partition_point(|fault| fault.key() < key);
        first..self.kept.partition_point(|fault| fault.key() <= key)
    }

    /// The entries that a report replaces, and their replacement.
    fn merge(&self, report: &Fault) -> (Range<usize>, Fault) {
        let mut merged = report.bounded();
        let places = self.places(merged.key());
        let earlier = self.kept[places.clone()]
            .partition_point(|fault| fault.start < merged.start && !fault.is_same(&merged));
        let first = places.start + earlier;
        let mut after = first;
        while after < places.end && self.kept[after].is_same(&merged) {
            merged = self.kept[after].merged(&merged);
            after += 1;
        }
        (first..after, merged)
    }
}

impl Facts {
    /// Whether the active record version stores faults.
    pub const fn records_faults(&self) -> bool {
        self.active_version.0 >= 7
    }

    pub(super) fn record_faults(&mut self, reports: &[Fault], at: Timestamp) {
        let faults = Arc::make_mut(&mut self.faults);
        for report in reports.iter().take(OPEN_MAX) {
            faults.add(report);
        }
        faults.limit(at);
        let earliest = reports.iter().map(|report| report.start).min();
        self.count_cut_jobs(earliest.unwrap_or(at));
    }

    /// Updates the faults that have lasted after `since`. A job can be recorded before or after its
    /// fault, and leaves the record much sooner.
    pub(super) fn count_cut_jobs(&mut self, since: Timestamp) {
        let mut counts = Vec::new();
        for (index, fault) in self.faults.iter().enumerate() {
            if fault.end.is_none_or(|end| since <= end + PRECISION) {
                let jobs = self.cut_jobs.kept.iter();
                let count = jobs.filter(|job| fault.has_cut(job, self)).count() as u32;
                counts.extend((count > fault.jobs_cut).then_some((index, count)));
            }
        }
        for (index, count) in counts {
            let faults = Arc::make_mut(&mut self.faults);
            Arc::make_mut(&mut faults.kept[index]).jobs_cut = count;
        }
    }
}

#[cfg(test)]
mod tests;
