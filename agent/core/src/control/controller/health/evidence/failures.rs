//! Notes since when each part of a server fails.
//!
//! Clients' connects, checks, probes and the agents' lists of listeners all say whether a port is
//! open, and the newest result counts. Whoever changes a server's failures publishes them afterwards.

use super::Evidence;
use super::parts::{Effect, Part, required_ports};
use crate::base::time::Instant;
use crate::control::availability::ServerRecord;
use crate::control::controller::CheckPurpose;
use crate::control::controller::context::Context;
use crate::model::Source;
use crate::model::check::{CheckResult, HealthReason, Probe};
use crate::routing::connects::Connect;
use crate::state::Facts;
use crate::state::placement::{self, Placement};
use std::sync::Arc;
use std::time::Duration;

/// A failed port is probed this long after the last attempt began. This is also the timeout.
pub(super) const PROBE_AFTER: Duration = Duration::from_secs(1);
/// A new owner has started its first checks and has the first reports within this time.
pub(super) const FIRST_RESULTS_WITHIN: Duration = Duration::from_secs(1);
/// An older sign of a failure may have another cause, such as a port scan.
pub(super) const RELATED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub since: Instant,
    pub probe_at: Instant,
}

impl Evidence {
    /// Whether an attempt that `began` then says what this node's clients experience.
    fn counts(&self, place: &Placement<'_>, began: Instant) -> bool {
        self.owner_since.is_some_and(|since| since <= began) && self.gets_clients(place.id)
    }

    pub(super) fn on_connect(&mut self, facts: &Facts, connect: &Connect) {
        let place = placement::of(facts, connect.server);
        let Some(place) = place.filter(|place| self.counts(place, connect.began)) else {
            return;
        };
        if connect.has_worked {
            self.on_open(facts, &place, connect.port, connect.began);
        } else if place.backend.source != Source::ClientIp {
            // A connect from the client's own address could have failed for that client alone.
            let server = self.server(place.id);
            if connect.began >= server.worked_at {
                server.first_failed_at.get_or_insert(connect.began);
            }
            self.on_failed(facts, &place, Part::Port(connect.port), connect.began);
            self.backdate_failures(facts, &place);
        }
        self.publish(facts, &place, true);
    }

    /// A connect that has timed out may be older than the known failure of the whole server.
    fn backdate_failures(&mut self, facts: &Facts, place: &Placement<'_>) {
        let mut failures = std::mem::take(&mut self.server(place.id).failures);
        for (part, failure) in &mut failures {
            if part.effect(facts, place) == Effect::Server {
                failure.since = self.onset(place, failure.since);
            }
        }
        self.server(place.id).failures = failures;
    }

    /// Handles the result of a check or a probe.
    pub(super) fn on_result(
        &mut self,
        cx: &Context<'_>,
        place: &Placement<'_>,
        purpose: CheckPurpose,
        result: &CheckResult,
    ) {
        let facts = &*cx.facts;
        let began = self.now.saturating_sub(result.took);
        if purpose == CheckPurpose::Scheduled && self.owner_since.is_some() {
            self.server(place.id).has_failed_check = !result.passed();
            self.server(place.id).check_runs_since = None;
        }
        if !self.counts(place, began) {
            return;
        }
        match purpose {
            CheckPurpose::Scheduled | CheckPurpose::Repeat if result.passed() => {
                self.on_worked(place);
                self.server(place.id).check_passed_at = self.now;
                self.server(place.id).failures.remove(&Part::Check);
                if Part::NodeCheck.effect(facts, place) == Effect::None {
                    self.server(place.id).edited_until = Instant::ZERO;
                }
                for port in required_ports(place) {
                    self.on_open(facts, place, port, began);
                }
            }
            // A mistyped check can time out after it has been corrected.
            CheckPurpose::Scheduled if began < self.serving.configured_at => {}
            CheckPurpose::Scheduled if let Some(check) = place.check() => {
                let reason = HealthReason::of(result, &check.kind);
                let port = place.failed_port(&reason);
                let port = port
                    .filter(|p| reason.is_connect_failure() && required_ports(place).contains(p));
                self.on_failed(facts, place, port.map_or(Part::Check, Part::Port), began);
            }
            CheckPurpose::Port(port) if result.passed() => self.on_open(facts, place, port, began),
            // A known failure keeps the pace of its probes.
            CheckPurpose::Port(port)
                if !self
                    .server(place.id)
                    .failures
                    .contains_key(&Part::Port(port)) =>
            {
                self.on_failed(facts, place, Part::Port(port), began)
            }
            CheckPurpose::Suspicion
                if let Some(Probe { port, .. }) = place.quick_probe(PROBE_AFTER) =>
            {
                if result.passed() {
                    self.on_open(facts, place, port, began);
                } else if let Some(node) = place.node_id().filter(|n| cx.unreachable.contains(n))
                    // A quick probe has a short timeout, so a single failure proves little.
                    && self.is_silent(place.id)
                {
                    // The silence began some time before the first probe.
                    let since = self.silences.get(&node).map_or(began, |s| s.start);
                    let since = since.max(self.counts_from).max(self.worked_at(place, port));
                    self.on_failed(facts, place, Part::Port(port), since.min(began));
                }
            }
            _ => {}
        }
        self.publish(facts, place, true);
    }

    /// Handles a port that is known to have lost its listener.
    pub(super) fn on_lost_port(&mut self, facts: &Facts, place: &Placement<'_>, port: u16) {
        self.proven.insert(place, port);
        self.on_failed(facts, place, Part::Port(port), self.now);
        self.publish(facts, place, self.gets_clients(place.id));
    }

    /// Handles a failed attempt that began at `at`.
    pub(super) fn on_failed(
        &mut self,
        facts: &Facts,
        place: &Placement<'_>,
        part: Part,
        at: Instant,
    ) {
        let effect = part.effect(facts, place);
        let mut worked_at = Instant::ZERO;
        let mut is_proven = false;
        if let Part::Port(port) = part {
            is_proven = self.proven.contains(facts, place, port);
            worked_at = self.worked_at(place, port);
        }
        let now = self.now;
        let needs_proof = effect == Effect::Port || now < self.server(place.id).edited_until;
        if effect == Effect::None || (needs_proof && !is_proven) || at < worked_at {
            return;
        }
        let mut since = at;
        if effect == Effect::Server {
            since = self.onset(place, at);
        }
        // If a new owner finds the failure at once, clients have had no service since the last owner.
        if let Some(takeover) = self.owner_since
            && worked_at < takeover
            && since < takeover + FIRST_RESULTS_WITHIN
        {
            since = since.min(self.previous_owner_until.max(self.serving.configured_at));
        }
        let failures = &mut self.server(place.id).failures;
        let mut next_probe = Instant::ZERO;
        if let Some(known) = failures.get(&part) {
            since = since.min(known.since);
            next_probe = known.probe_at;
        }
        let probe_at = match part {
            // A check that has timed out may be old enough to be critical already.
            Part::Check => now,
            // A connect that has timed out does not show that the port is still closed.
            Part::NodeCheck | Part::Port(_) => next_probe.max(at + PROBE_AFTER),
        };
        failures.insert(part, Failure { since, probe_at });
    }

    /// Handles a successful attempt that began at `at`.
    pub(super) fn on_open(&mut self, facts: &Facts, place: &Placement<'_>, port: u16, at: Instant) {
        self.on_worked(place);
        let part = Part::Port(port);
        let effect = part.effect(facts, place);
        if effect == Effect::None {
            return;
        }
        self.proven.insert(place, port);
        let server = self.servers.entry(place.id).or_default();
        server.port_worked_at.insert(port, self.now);
        // The attempt may have connected just before the port closed, which is reported only once.
        let is_closed = self.closed.contains_key(&(place.id, port));
        let failure = server.failures.get(&part);
        if failure.is_none_or(|failure| is_closed && at <= failure.since) {
            return;
        }
        server.failures.remove(&part);
        if effect == Effect::Server {
            // The other ports have probably recovered too.
            for failure in server.failures.values_mut() {
                failure.probe_at = self.now;
            }
            self.next_review = self.now;
        }
    }

    fn on_worked(&mut self, place: &Placement<'_>) {
        self.server(place.id).worked_at = self.now;
        self.server(place.id).first_failed_at = None;
    }

    /// The start of a whole server's failure that is proven from `proven_at`. A new owner checks
    /// each server at once, so one that has not worked for it has failed since the takeover.
    pub(super) fn onset(&mut self, place: &Placement<'_>, proven_at: Instant) -> Instant {
        let server = self.servers.entry(place.id).or_default();
        let takeover = self.owner_since.filter(|since| server.worked_at < *since);
        let signs = takeover.into_iter().chain(server.first_failed_at);
        let related = signs.filter(|at| proven_at <= *at + RELATED_WITHIN);
        related.fold(proven_at, Instant::min)
    }

    /// Brings a server's record in `serving` up to date with its failures.
    pub(super) fn publish(&mut self, facts: &Facts, place: &Placement<'_>, gets_clients: bool) {
        let known = self.serving.servers.get(&place.id);
        let mut record = known.cloned().unwrap_or(ServerRecord::new(self.now));
        record.ports.clear();
        let server = self.servers.entry(place.id).or_default();
        if self.owner_since.is_some() {
            record.marks.clone_from(&server.unanswered.marks);
        }
        let mut failing_since = None;
        for (&part, failure) in &server.failures {
            if let Part::Port(port) = part {
                record.ports.insert(port, failure.since);
            }
            if part.effect(facts, place) == Effect::Server {
                failing_since = Some(failure.since.min(failing_since.unwrap_or(failure.since)));
            }
        }
        record.update(self.now, gets_clients, failing_since);
        // A write copies all records while a snapshot exists.
        if known != Some(&record) {
            Arc::make_mut(&mut self.serving.servers).insert(place.id, record);
        }
    }

    pub(super) fn worked_at(&mut self, place: &Placement<'_>, port: u16) -> Instant {
        let worked_at = self.server(place.id).port_worked_at.get(&port);
        worked_at.copied().unwrap_or_default()
    }
}
