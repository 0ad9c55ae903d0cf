//! The replicated record of the jobs that the cluster has cut, so that their users can print again.
//!
//! The clients' addresses follow the rules of the connection history: they are masked, they expire,
//! and they can be erased. Viewers read the events, so an event has only the number of its jobs.

use super::Facts;
use super::events::typed::TypedEvent;
use super::failover_report::{FailoverReport, FailoverReports, FailoverSubject};
use crate::base::network::Network;
use crate::base::text::printable;
use crate::base::time::Timestamp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The most jobs in the record, and in one list of a node.
pub const CUT_JOBS_MAX: usize = 1000;
/// An event names this many nodes or servers.
const PLACES_MAX: usize = 3;
/// A job belongs to no failover that is further away. A former owner may finish for an hour.
const SAME_FAILOVER: Duration = Duration::from_secs(3600);
/// The same for a failover that follows the cut, and for the loss of a server.
const SAME_FAULT: Duration = Duration::from_secs(180);

/// Why a job ended unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum CutCause {
    /// Its server failed, or reset the connection.
    ServerLost,
    /// No server took it.
    NoServer,
    /// Its node lost the VIP, or the contact with the next owner.
    VipLost,
    /// Its node fell silent. Another node knows the job only from that node's last list.
    NodeLost,
    /// Its node's agent stopped.
    Stop,
    /// Its server entered maintenance.
    Maintenance,
    /// The drain of its server reached its deadline.
    Deadline,
    /// A user ended the session.
    User,
    /// Its frontend was changed, or another server became the active one.
    Rerouted,
}

impl CutCause {
    /// The word of the API.
    pub const fn word(self) -> &'static str {
        match self {
            Self::ServerLost => "server-lost",
            Self::NoServer => "no-server",
            Self::VipLost => "vip-lost",
            Self::NodeLost => "node-lost",
            Self::Stop => "stop",
            Self::Maintenance => "maintenance",
            Self::Deadline => "deadline",
            Self::User => "user",
            Self::Rerouted => "rerouted",
        }
    }

    /// A clause about the node, server or frontend in [`CutJob::place`]. The audit log has this text.
    pub fn describe(self, place: &str) -> String {
        match self {
            Self::ServerLost => format!("server {place} failed"),
            Self::NoServer => format!("no server of {place} was available"),
            Self::VipLost => format!("{place} lost the virtual IP"),
            Self::NodeLost => format!("{place} failed"),
            Self::Stop => format!("the agent of {place} stopped"),
            Self::Maintenance => format!("server {place} entered maintenance"),
            Self::Deadline => format!("the drain of {place} reached its deadline"),
            Self::User => format!("a user ended sessions of {place}"),
            Self::Rerouted => format!("the route of {place} changed"),
        }
    }
}

/// Identifies a job on every node, without its client's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct JobId {
    pub started: Timestamp,
    pub session: u64,
}

/// A job that ended unfinished. Everything has the name that it had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CutJob {
    pub id: JobId,
    /// `None` if the address has expired or was erased, or if the connection history is off.
    pub client: Option<Network>,
    pub frontend: String,
    pub port: u16,
    /// As `backend/server`. Empty if it had none.
    pub server: String,
    /// The node whose proxy had it.
    pub node: String,
    pub at: Timestamp,
    /// What the client had sent, or received if that is more.
    pub bytes: u64,
    pub cause: CutCause,
    /// The number of the event that announced it, or 0 before that.
    pub event: u64,
}

impl CutJob {
    /// What its cause is about.
    pub fn place(&self) -> &str {
        use CutCause::*;
        match self.cause {
            VipLost | NodeLost | Stop => &self.node,
            ServerLost | Maintenance | Deadline if !self.server.is_empty() => &self.server,
            ServerLost | Maintenance | Deadline | NoServer | User | Rerouted => &self.frontend,
        }
    }

    pub fn is_of(&self, clients: Network) -> bool {
        self.client.is_some_and(|client| client.overlaps(clients))
    }

    /// The failover that has cut it: the nearest one of its node or its server.
    fn report_in<'a>(&self, reports: &'a FailoverReports) -> Option<&'a Arc<FailoverReport>> {
        use CutCause::*;
        let is_cause = |report: &&Arc<FailoverReport>| {
            let earlier_by = self.at.saturating_since(report.at);
            let is_near = report.at.saturating_since(self.at) <= SAME_FAULT;
            match (&report.what, self.cause) {
                (FailoverSubject::Owner { from, .. }, VipLost | NodeLost | Stop) => {
                    is_near && earlier_by <= SAME_FAILOVER && *from == self.node
                }
                (FailoverSubject::Servers { names, .. }, ServerLost) => {
                    is_near && earlier_by <= SAME_FAULT && names.contains(&self.server)
                }
                _ => false,
            }
        };
        let causes = reports.kept.iter().filter(is_cause);
        causes.min_by_key(|report| report.at.0.abs_diff(self.at.0))
    }
}

/// The latest [`CUT_JOBS_MAX`] jobs, in the order in which they were recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutJobs {
    pub kept: VecDeque<CutJob>,
    /// The time of the newest job that has left the record.
    pub dropped_until: Timestamp,
}

impl CutJobs {
    /// Removes the jobs that the record has, or may have had. Several nodes can report the same job.
    pub fn keep_unknown(&self, jobs: &mut Vec<CutJob>) {
        if jobs.is_empty() {
            return;
        }
        let mut known = BTreeSet::from_iter(self.kept.iter().map(|job| job.id));
        jobs.retain(|job| job.at > self.dropped_until && known.insert(job.id));
    }

    /// The jobs that one event has announced.
    pub fn of_event(&self, event: u64) -> impl Iterator<Item = &CutJob> {
        self.kept.iter().filter(move |job| job.event == event)
    }

    /// How many jobs each failover has cut, by the number of its report.
    pub fn by_report(&self, reports: &FailoverReports) -> BTreeMap<u64, u32> {
        let mut counts = BTreeMap::new();
        for report in self.kept.iter().filter_map(|job| job.report_in(reports)) {
            *counts.entry(report.number).or_default() += 1;
        }
        counts
    }

    /// Deletes the addresses of some jobs. The jobs stay, so that the failover reports still count them.
    pub fn forget_clients(&mut self, applies: impl Fn(&CutJob) -> bool) {
        for job in self.kept.iter_mut().filter(|job| applies(job)) {
            job.client = None;
        }
    }
}

impl Facts {
    /// Whether the job has an address that is older than the connection history may be.
    pub fn has_expired_client(&self, job: &CutJob, now: Timestamp) -> bool {
        job.client.is_some() && now.saturating_since(job.at) >= self.config.journal.keep
    }

    /// Adds the new jobs, with one event for each cause.
    pub(super) fn record_cut_jobs(&mut self, jobs: &[CutJob], at: Timestamp) {
        let mut new = Vec::from_iter(jobs.iter().take(CUT_JOBS_MAX).cloned());
        self.cut_jobs.keep_unknown(&mut new);
        let earliest = new.iter().map(|job| job.at).min();
        let mut by_cause = BTreeMap::<CutCause, Vec<CutJob>>::new();
        for mut job in new {
            for text in [&mut job.frontend, &mut job.server, &mut job.node] {
                *text = printable(text).into_owned();
            }
            by_cause.entry(job.cause).or_default().push(job);
        }
        let mut record = CutJobs::clone(&self.cut_jobs);
        for (cause, jobs) in by_cause {
            let what = TypedEvent::JobsCut {
                jobs: jobs.len() as u32,
                cause,
                place: name_places(&jobs),
            };
            self.event(at, what.into(), "");
            // A trigger may have added events of its own.
            let events = self.events.kept();
            let announced =
                events.filter(|e| matches!(e.what.typed(), Some(TypedEvent::JobsCut { .. })));
            let event = announced.last().map_or(0, |event| event.seq);
            record
                .kept
                .extend(jobs.into_iter().map(|job| CutJob { event, ..job }));
        }
        let surplus = record.kept.len().saturating_sub(CUT_JOBS_MAX);
        for dropped in record.kept.drain(..surplus) {
            // A clock that was ahead must not hide the jobs of the future.
            record.dropped_until = record.dropped_until.max(dropped.at).min(at);
        }
        record.forget_clients(|job| self.has_expired_client(job, at));
        self.cut_jobs = Arc::new(record);
        self.count_cut_jobs(earliest.unwrap_or(at));
    }
}

fn name_places(jobs: &[CutJob]) -> String {
    let places = BTreeSet::from_iter(jobs.iter().map(CutJob::place));
    let named = Vec::from_iter(places.iter().copied().take(PLACES_MAX)).join(", ");
    match places.len().saturating_sub(PLACES_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
