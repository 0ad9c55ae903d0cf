//! The outage history: for each service, the spans of time that some node has observed.
//!
//! Where spans overlap, the greater [`Finding`] wins. Reports may therefore arrive late, twice and
//! in any order. Time without a span is unknown.

use super::Facts;
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use crate::model::ClusterConfig;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// At least 13 months.
pub const RETENTION: Duration = Duration::from_secs(400 * 86_400);
/// An outage takes two to four spans.
const SPANS_PER_SERVICE_MAX: usize = 4000;
/// Less than 1 MiB, because a recovery writes the whole state as one log entry.
const SPANS_MAX: usize = 60_000;
const REMOVED_MAX: usize = 32;

/// A frontend, or a virtual IP that has none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Service {
    pub name: String,
    pub is_floating_ip: bool,
}

impl Service {
    pub fn new(name: &str, is_floating_ip: bool) -> Service {
        Service {
            name: name.to_owned(),
            is_floating_ip,
        }
    }

    pub fn all(config: &ClusterConfig) -> BTreeSet<Service> {
        let used = BTreeSet::from_iter(config.frontends.iter().flat_map(|f| &f.virtual_ips));
        let floating = config
            .virtual_ips
            .iter()
            .filter(|v| !used.contains(&v.name));
        let frontends = config
            .frontends
            .iter()
            .map(|f| Service::new(&f.name, false));
        frontends
            .chain(floating.map(|v| Service::new(&v.name, true)))
            .collect()
    }
}

/// How a node knows a state, weakest first. `apply` depends on this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Evidence {
    /// The node heard no VIP owner, perhaps because it was isolated.
    Silence,
    /// The node heard the VIP owner, whose last report had this state.
    Heartbeat,
    /// The node was responsible for the VIP.
    Owner,
}

/// With equal evidence the later variant wins, so that a node can backdate a fault. `apply`
/// depends on this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum ServiceState {
    Available,
    Failover,
    VipDown,
    QuorumLost,
    /// No node owned the VIP during a failover drill.
    Drill,
    VipUnreachable,
    NoServer,
    /// The last server was drained. Sticky clients may still have been served.
    Drained,
    /// The last server was in maintenance.
    Maintenance,
    /// The service was not configured, and has been added again since.
    Removed,
}

impl ServiceState {
    pub const fn is_planned(self) -> bool {
        matches!(
            self,
            Self::Drill | Self::Drained | Self::Maintenance | Self::Removed
        )
    }
}

pub type Finding = (Evidence, ServiceState);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Span {
    pub start: Timestamp,
    pub end: Timestamp,
    pub finding: Finding,
}

/// Spans in order of time, without overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Timeline {
    pub spans: Vec<Span>,
    /// Earlier spans were dropped. That time stays unknown, whatever a late report says.
    pub kept_from: Timestamp,
}

impl Timeline {
    pub fn add(&mut self, mut new: Span) {
        new.start = new.start.max(self.kept_from);
        if new.start >= new.end {
            return;
        }
        let first = self.spans.partition_point(|s| s.end < new.start);
        let after = self
            .spans
            .partition_point(|s| s.start <= new.end)
            .max(first);
        let mut merged: Vec<Span> = Vec::new();
        let mut push = |start, end, finding| match merged.last_mut() {
            _ if start >= end => {}
            Some(last) if (last.end, last.finding) == (start, finding) => last.end = end,
            _ => merged.push(Span {
                start,
                end,
                finding,
            }),
        };
        let mut done = new.start;
        for old in &self.spans[first..after] {
            push(old.start, new.start, old.finding);
            push(done, old.start, new.finding);
            done = old.end.min(new.end);
            push(old.start.max(new.start), done, old.finding.max(new.finding));
            push(new.end, old.end, old.finding);
        }
        push(done, new.end, new.finding);
        self.spans.splice(first..after, merged);
    }

    /// Drops the oldest spans beyond an equal share among `services`. Age counts in observed time,
    /// so that a clock that jumps ahead erases nothing.
    pub fn limit(&mut self, services: usize) {
        let share = (SPANS_MAX / services.max(1)).clamp(1, SPANS_PER_SERVICE_MAX);
        let mut age = Duration::ZERO;
        let kept = self.spans.iter().rev().take(share).take_while(|span| {
            let is_recent = age < RETENTION;
            age += span.end.saturating_since(span.start);
            is_recent
        });
        self.keep_latest(kept.count());
    }

    /// Returns the number of spans that were dropped.
    pub fn keep_latest(&mut self, count: usize) -> usize {
        let dropped = self.spans.len().saturating_sub(count);
        if let Some(last) = self.spans.drain(..dropped).next_back() {
            self.kept_from = last.end;
        }
        dropped
    }
}

/// What a node has observed.
pub type Report = Vec<(Service, Vec<Span>)>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceHistory {
    /// When a VIP owner first observed the service.
    pub since: Timestamp,
    pub removed: Option<Timestamp>,
    pub timeline: Timeline,
}

impl Facts {
    /// Merges a report into the history, and notes which services have been added or removed.
    pub fn record_availability(&mut self, report: &Report, at: Timestamp) {
        let configured = Service::all(&self.config);
        let configured_at = self.history.back().map_or(at, |version| version.at);
        let all = Arc::make_mut(&mut self.availability);
        for (service, history) in all.iter_mut() {
            let removed = history.removed.unwrap_or(configured_at);
            history.removed = (!configured.contains(service)).then_some(removed);
            if history.removed.is_none() && self.active_version >= RecordVersion(5) {
                // The span is empty unless the service has just returned.
                history.timeline.add(Span {
                    start: removed,
                    end: configured_at,
                    finding: (Evidence::Owner, ServiceState::Removed),
                });
            }
        }
        for (service, spans) in report {
            let first = spans.iter().find(|s| s.finding.0 == Evidence::Owner);
            if let Some(first) = first.filter(|_| configured.contains(service)) {
                let history = all
                    .entry(service.clone())
                    .or_insert_with(|| ServiceHistory {
                        since: first.start,
                        ..ServiceHistory::default()
                    });
                // The first owner's clock may have been ahead.
                history.since = history.since.min(at);
            }
            let Some(history) = all.get_mut(service) else {
                continue;
            };
            for span in spans {
                history.timeline.add(Span {
                    start: span.start.max(history.since),
                    end: span.end.min(history.removed.unwrap_or(at)),
                    ..*span
                });
            }
        }
        limit(all);
    }
}

fn limit(all: &mut BTreeMap<Service, ServiceHistory>) {
    let removed = all
        .iter()
        .filter_map(|(s, history)| Some((history.removed?, s.clone())));
    for (_, service) in BTreeSet::from_iter(removed).iter().rev().skip(REMOVED_MAX) {
        all.remove(service);
    }
    let services = all.len();
    for history in all.values_mut() {
        history.timeline.limit(services);
    }
}
