//! Keeps the evidence current: it follows the VIP, the routes and the agents' reports. A failed
//! port is probed until it opens, so that no failure lasts merely because no client has tried again.

use super::failures::{FIRST_RESULTS_WITHIN, PROBE_AFTER};
use super::parts::{Effect, Part, announced_ports, is_probe_representative};
use super::{Evidence, ServerHealth};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::availability::{REPEAT_ABOVE, gets_clients};
use crate::control::controller::context::Context;
use crate::control::controller::{Action, CheckPurpose};
use crate::model::check::{Probe, ProbeOrigin};
use crate::model::{AdminState, Protocol};
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::placement::{self, Placement};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const REVIEW_EVERY: Duration = Duration::from_millis(200);
/// The failing servers of one review, which runs on the lease thread. The next review continues.
const REVIEWED_MAX: usize = 64;

impl Evidence {
    /// Call it last in each step.
    pub fn review(&mut self, cx: &Context<'_>, health: &ServerHealth, actions: &mut Vec<Action>) {
        // An agent that reports again says itself whether its applications have restarted.
        self.cold_until.retain(|node, until| {
            self.now < *until && !(cx.runs_checks() && health.has_report_of(*node))
        });
        let mut before = std::mem::take(&mut self.closed);
        let refusals = cx.refusal_evidence();
        for port in self.proven.closed_ports(&cx.facts, &refusals) {
            let since = before.get(&port).unwrap_or(&self.now);
            self.closed.insert(port, *since);
        }
        if self.refusals != refusals {
            self.refusals = refusals;
            actions.push(Action::Refresh);
        }
        self.review_isolation(cx, health, actions);
        if !cx.answers_for_vip() {
            return self.follow_other_owner(cx);
        }
        if self.owner_since.is_none() {
            self.owner_since = Some(self.now);
            self.serving.vacancy = self.previous_owner_until..self.now + FIRST_RESULTS_WITHIN;
            // Every closed port is a new failure for a new owner.
            before.clear();
            self.adopt_hangs(&cx.facts);
            // Only the previous owner may know that these ports have ever worked.
            for (place, port) in announced_ports(&cx.facts) {
                self.on_lost_port(&cx.facts, &place, port);
            }
        }
        self.note_started_checks(actions);
        self.inherit(cx, actions);
        let before: BTreeSet<_> = before.into_keys().collect();
        for (server, port) in &before ^ &self.closed.keys().copied().collect() {
            self.on_listener_changed(cx, server, port);
        }
        if self.now >= self.next_review {
            self.next_review = self.now + REVIEW_EVERY;
            self.review_failures(cx, actions);
            self.review_hangs(&cx.facts, health);
            self.proven.record(cx, self.now, actions);
        }
    }

    fn note_started_checks(&mut self, actions: &[Action]) {
        for action in actions {
            if let Action::Probe {
                server,
                purpose: CheckPurpose::Scheduled,
                ..
            } = action
            {
                self.server(*server).check_runs_since = Some(self.now);
            }
        }
    }

    fn follow_other_owner(&mut self, cx: &Context<'_>) {
        if self.owner_since.is_some() {
            self.bequeath(cx);
            self.owner_since = None;
            self.previous_owner_until = self.now;
            self.vip_lost_at = Some(self.now);
            for server in self.servers.values_mut() {
                server.failures.clear();
                server.has_failed_check = false;
                server.check_runs_since = None;
            }
            for record in Arc::make_mut(&mut self.serving.servers).values_mut() {
                record.forget_failures();
            }
        } else if cx.survival.heard_survivor(self.now).is_some() {
            self.previous_owner_until = self.now;
        } else if let Some((_, at)) = cx.leaders.heard().filter(|(n, _)| *n != cx.settings.me) {
            self.previous_owner_until = self.previous_owner_until.max(at);
        }
    }

    fn on_listener_changed(&mut self, cx: &Context<'_>, server: ServerId, port: u16) {
        let Some(place) = placement::of(&cx.facts, server) else {
            return;
        };
        if self.closed.contains_key(&(server, port)) {
            let unanswered = &mut self.servers.entry(server).or_default().unanswered;
            // The restart of another service does not repair the hung one.
            if unanswered.marks.is_empty() || unanswered.marks.contains_key(&port) {
                unanswered.start_over(self.now);
            }
            return self.on_lost_port(&cx.facts, &place, port);
        }
        // A port also leaves the list when its agent stops reporting. The probes then decide.
        let node = place
            .node_id()
            .filter(|node| !cx.unreachable.contains(node));
        let has_report = node.and_then(|node| cx.report_of(node)).is_some();
        if !has_report {
            return;
        }
        // A listener may be stalled, and an agent also omits a closed port after its own restart.
        if is_probe_representative(&cx.facts, &place) && self.gets_clients(server) {
            self.next_review = self.now;
            let now = self.now;
            if let Some(failure) = self.server(server).failures.get_mut(&Part::Port(port)) {
                failure.probe_at = now;
            }
        } else {
            self.on_open(&cx.facts, &place, port, self.now);
            self.publish(&cx.facts, &place, self.gets_clients(server));
        }
    }

    fn review_failures(&mut self, cx: &Context<'_>, actions: &mut Vec<Action>) {
        let facts = &*cx.facts;
        let mut reported = BTreeSet::new();
        for (_, report) in cx.reachable_reports() {
            if report.config_version == facts.config_version {
                reported.extend(&report.failing);
            }
        }
        let has_first_reports = self
            .owner_since
            .is_some_and(|since| self.now >= since + FIRST_RESULTS_WITHIN);
        let failing = self.servers.iter().filter(|(_, s)| !s.failures.is_empty());
        let mut due = &reported | &failing.map(|(id, _)| *id).collect();
        due.retain(|id| Some(*id) >= self.next_reviewed && self.gets_clients(*id));
        self.next_reviewed = due.iter().nth(REVIEWED_MAX).copied();
        let due = due.into_iter().take(REVIEWED_MAX);
        for place in due.filter_map(|id| placement::of(facts, id)) {
            let has_report = place.node_id().is_some_and(|n| cx.report_of(n).is_some());
            if reported.contains(&place.id) {
                self.on_failed(facts, &place, Part::NodeCheck, self.now);
            } else if has_report || has_first_reports {
                self.server(place.id).failures.remove(&Part::NodeCheck);
            }
            // The configuration or an override may have changed.
            let failures = &mut self.server(place.id).failures;
            failures.retain(|part, _| part.effect(facts, &place) != Effect::None);
            self.probe_failures(&place, actions);
            self.publish(facts, &place, true);
        }
    }

    fn probe_failures(&mut self, place: &Placement<'_>, actions: &mut Vec<Action>) {
        let server = place.id;
        for (part, failure) in &mut self.servers.entry(server).or_default().failures {
            if self.now < failure.probe_at {
                continue;
            }
            if let Part::Port(port) = *part
                && !self.closed.contains_key(&(server, port))
                && let Some(address) = place.address()
            {
                failure.probe_at = self.now + PROBE_AFTER;
                actions.push(Action::Probe {
                    server,
                    probe: Probe::connect((address, port).into(), PROBE_AFTER),
                    purpose: CheckPurpose::Port(port),
                });
            } else if *part == Part::Check
                && let Some(check) = place.check()
                && check.fastinter > REPEAT_ABOVE
                && let Some(probe) = place.probe(ProbeOrigin::Owner)
            {
                failure.probe_at = self.now + check.fastinter + check.total_timeout();
                actions.push(Action::Probe {
                    server,
                    probe,
                    purpose: CheckPurpose::Repeat,
                });
            }
        }
    }

    /// Records which servers get new clients from `now`.
    pub fn note_routes(&mut self, facts: &Facts, now: Instant, before: &Routes, after: &Routes) {
        self.advance(now);
        let is_reconfigured = self.config_version != facts.config_version;
        if is_reconfigured {
            self.config_version = facts.config_version;
            self.serving.configured_at = now;
            self.servers
                .retain(|id, _| placement::of(facts, *id).is_some());
            Arc::make_mut(&mut self.serving.servers).retain(|id, _| self.servers.contains_key(id));
            let is_served = |local: &SocketAddr| after.frontend_at(Protocol::Tcp, *local).is_some();
            self.clients.retain(|(local, own), _| {
                is_served(local) && own.is_none_or(|id| self.servers.contains_key(&id))
            });
            Arc::make_mut(&mut self.serving.judged).retain(is_served);
            self.proven.forget_unused(facts);
        }
        for (i, backend) in after.backends.iter().enumerate() {
            let old = before.backends.get(i);
            if !is_reconfigured && old.is_some_and(|old| Arc::ptr_eq(old, backend)) {
                continue;
            }
            for server in &backend.servers {
                let gets_clients = gets_clients(backend, server);
                let got_clients = self.serving.servers.get(&server.id).map(|r| r.gets_clients);
                if got_clients != Some(gets_clients)
                    && let Some(place) = placement::of(facts, server.id)
                {
                    let has_failed = !server.up && server.admin == AdminState::Ready;
                    self.on_verdict(facts, &place, has_failed);
                    self.publish(facts, &place, gets_clients);
                }
            }
        }
    }

    /// Handles a server that begins or ceases to get new clients.
    fn on_verdict(&mut self, facts: &Facts, place: &Placement<'_>, has_failed: bool) {
        // The verdict of the server's own agent can come before any connect has timed out.
        if has_failed && self.owner_since.is_some() {
            let onset = self.onset(place, self.now);
            if let Some(record) = Arc::make_mut(&mut self.serving.servers).get_mut(&place.id) {
                record.update(self.now, true, Some(onset));
            }
        }
        // A request from the warm-up may fail only now.
        self.server(place.id).unanswered.counts_from = self.now;
        // The verdict replaces what the check covers. Any other port must still open.
        let failures = &mut self.servers.entry(place.id).or_default().failures;
        failures.retain(|part, _| match *part {
            Part::Port(port) if self.closed.contains_key(&(place.id, port)) => true,
            _ => part.effect(facts, place) == Effect::Port,
        });
        self.next_review = self.now;
    }
}
