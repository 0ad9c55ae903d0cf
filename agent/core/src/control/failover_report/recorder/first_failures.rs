//! Remembers when the current failure of each server began.
//!
//! Each observer is tracked by itself, because the leader and a server's node can run different
//! parts of a check. A pass for one says nothing about a failure that the other sees.

use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::controller::NodeReport;
use std::collections::BTreeMap;
use std::time::Duration;

/// Limit on the tracked failing servers, equal to the size limit of a backend.
const FAILING_MAX: usize = 4096;
/// Longer than the interval of lease replies and of a suspect's probes, with any timing.
const SILENCE_MAX: Duration = crate::model::Timing::FAILOVER_TIMEOUT_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observer {
    ScheduledChecks,
    SuspectProbes,
    OwnReport,
    ReportOf(NodeId),
}

#[derive(Debug, Default)]
pub struct FirstFailures(BTreeMap<Observer, BTreeMap<ServerId, Failure>>);

#[derive(Clone, Copy, Debug)]
struct Failure {
    first: Instant,
    last: Instant,
}

impl FirstFailures {
    pub fn on_probed(&mut self, now: Instant, by: Observer, server: ServerId, has_passed: bool) {
        let failing = self.0.entry(by).or_default();
        // Some entries belong to servers that are no longer configured.
        if failing.len() > FAILING_MAX {
            failing.clear();
        }
        if has_passed {
            failing.remove(&server);
        } else {
            self.on_failed(now, by, server);
        }
    }

    pub fn on_report(&mut self, now: Instant, by: Observer, report: &NodeReport) {
        if let Some(failing) = self.0.get_mut(&by) {
            failing.retain(|id, _| report.failing.contains(id) || report.down.contains_key(id));
        }
        for server in report.failing.iter().chain(report.down.keys()) {
            self.on_failed(now, by, *server);
        }
    }

    /// Forgets the failures of a server that has come up, because not every observer sees that.
    pub fn forget(&mut self, server: ServerId) {
        for failing in self.0.values_mut() {
            failing.remove(&server);
        }
    }

    pub fn since(&self, now: Instant, server: ServerId) -> Option<Instant> {
        self.0
            .keys()
            .filter_map(|by| self.seen_since(now, *by, server))
            .min()
    }

    fn on_failed(&mut self, now: Instant, by: Observer, server: ServerId) {
        let first = self.seen_since(now, by, server).unwrap_or(now);
        self.0
            .entry(by)
            .or_default()
            .insert(server, Failure { first, last: now });
    }

    fn seen_since(&self, now: Instant, by: Observer, server: ServerId) -> Option<Instant> {
        let failure = self.0.get(&by)?.get(&server)?;
        // These stop without a last word, when the server's node returns or when it falls silent.
        let may_stop = matches!(by, Observer::SuspectProbes | Observer::ReportOf(_));
        let has_stopped = may_stop && now > failure.last + SILENCE_MAX;
        (!has_stopped).then_some(failure.first)
    }
}
