//! Checks the servers on this machine, and the services that the virtual IPs follow. Only the
//! scheduled checks connect to a listener. Between them, the service manager and the list of listeners show a
//! failure early, so that the VIP owner can check at once.
//!
//! ```text
//!   CheckRun --due--> Prober --result--> CheckRun --> down: counted by rise and fall
//!                                   \---------------> failing: the last probe failed
//! ```

mod ports;
mod sampler;
mod saved_listeners;

use crate::environment::{Boxed, Clock, Prober};
use crate::restarts::Restarts;
use crate::vip_checks::VipProbes;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Instant;
use ha_core::control::warm_up::Warmth;
use ha_core::model::AdminState;
use ha_core::model::check::{
    CheckKind, CheckResult, CheckRun, HealthReason, Probe, ProbeOrigin, Shortage, ShortageWatch,
};
use ha_core::routing::listeners::ports_of;
use ha_core::state::Facts;
use ha_core::state::placement;
use ports::{PortReport, PortWatch};
use sampler::Sampler;
use saved_listeners::SavedListeners;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The next poll reads the list of listeners, so a closed port is reported within a second.
const LIST_EVERY: Duration = Duration::from_millis(750);
/// Timeout of an unscheduled probe.
const QUICK_PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// A probe that overruns its own timeout by this much is discarded: the fault is this machine's,
/// not the server's.
const LOST_AFTER: Duration = Duration::from_millis(600);
/// Probes due within this time start now. Polling has jitter, and a probe that missed a poll by a
/// millisecond would wait for the next one.
const EARLY: Duration = Duration::from_millis(25);
/// Interval between the tests for a lack of sockets.
const SOCKET_TEST_EVERY: Duration = Duration::from_secs(1);
/// Maximum concurrent probes.
const CONCURRENCY: usize = 64;

/// The check state of the servers on this machine.
pub(crate) struct LocalChecks {
    prober: Arc<dyn Prober>,
    clock: Arc<dyn Clock>,
    servers: BTreeMap<ServerId, LocalServer>,
    /// The local servers that have no check. One that gets a check may already have clients.
    unchecked: BTreeSet<ServerId>,
    in_flight: FuturesUnordered<Boxed<LocalProbe>>,
    pub(crate) vips: VipProbes,
    pub(crate) restarts: Restarts,
    saved_listeners: SavedListeners,
    ports: PortWatch,
    socket_test: Sampler<Option<Shortage>>,
    shortage: ShortageWatch,
    listing: Sampler<Option<Vec<SocketAddr>>>,
    config_version: u64,
    /// The position of the first server that [`CONCURRENCY`] left out. The next round starts there.
    resume_at: usize,
}

struct LocalServer {
    run: CheckRun,
    quick_probe_at: Instant,
    /// Whether the port of a `tcp` check was in the last list of listeners.
    is_listening: Option<bool>,
    /// The result of the last probe, if it failed.
    failing: Option<CheckResult>,
    in_flight: bool,
    /// The check was edited and has not passed since, so it may name the wrong service.
    is_unproven: bool,
}

impl LocalServer {
    /// Only a change counts, because a port behind NAT never has a listener.
    fn on_listed(&mut self, is_listening: bool) {
        match (self.is_listening.replace(is_listening), is_listening) {
            (Some(true), false) => self.failing = Some(CheckResult::refused()),
            (Some(false), true) => self.failing = None,
            _ => {}
        }
    }
}

/// A completed probe.
struct LocalProbe {
    server: ServerId,
    /// The configured check when the probe started.
    of: CheckKind,
    /// The probe is a scheduled check, so it counts towards `rise` and `fall`.
    scheduled: bool,
    /// The probe covered the whole check.
    whole: bool,
    /// `None` if the probe was discarded.
    result: Option<CheckResult>,
}

/// The reported health of the local servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalHealth {
    pub down: BTreeMap<ServerId, HealthReason>,
    /// Servers whose last probe failed, or whose port has closed since.
    pub failing: BTreeSet<ServerId>,
    pub warmth: BTreeMap<ServerId, Warmth>,
    pub ports: PortReport,
    /// Why the proxy could not connect to any server.
    pub shortage: Option<Shortage>,
    /// The configuration version that was checked.
    pub config_version: u64,
}

impl LocalChecks {
    pub(crate) fn new(prober: Arc<dyn Prober>, clock: Arc<dyn Clock>) -> LocalChecks {
        LocalChecks {
            vips: VipProbes::new(prober.clone(), clock.clone()),
            prober,
            clock,
            servers: BTreeMap::new(),
            unchecked: BTreeSet::new(),
            in_flight: FuturesUnordered::new(),
            restarts: Restarts::default(),
            saved_listeners: SavedListeners::default(),
            ports: PortWatch::default(),
            socket_test: Sampler::default(),
            shortage: ShortageWatch::default(),
            listing: Sampler::default(),
            config_version: 0,
            resume_at: 0,
        }
    }

    /// Applies the current configuration and starts the probes that are due.
    pub(crate) fn begin_due(&mut self, facts: &Facts, me: NodeId) {
        let now = self.clock.now();
        self.config_version = facts.config_version;
        self.vips.begin_due(facts, me);
        self.test_sockets(now, facts);
        let (mut wanted, mut probes) = (BTreeSet::new(), Vec::new());
        let unchecked = std::mem::take(&mut self.unchecked);
        for place in placement::on_node(facts, me) {
            let (Some(check), Some(probe)) = (place.check(), place.probe(ProbeOrigin::Node)) else {
                if place.check().is_none() {
                    self.unchecked.insert(place.id);
                }
                continue;
            };
            wanted.insert(place.id);
            if facts.effective_admin(place.id, Some(me)).state == AdminState::Maintenance {
                if let Some(local) = self.servers.get_mut(&place.id) {
                    local.run.rest(now);
                    local.failing.take_if(|_| !local.run.health().is_up());
                }
                continue;
            }
            let local = self.servers.get(&place.id);
            if local.is_none_or(|local| local.run.check() != check) {
                // A server that is warming up passes its checks.
                let stored = facts.health.get(&place.id).map(|h| h.up || h.warms);
                let is_added = unchecked.contains(&place.id);
                // A server that has never changed its state has no record. An edit keeps it up.
                let stays_up = is_added || (local.is_some() && place.server.init_state.is_up());
                let known = stored.or(stays_up.then_some(true));
                let is_unproven = is_added
                    || local
                        .is_some_and(|old| old.is_unproven || old.run.check().kind != check.kind);
                let (init, seed) = (place.server.init_state, u64::from(place.id.0));
                let mut run = CheckRun::new(check, known, init, now, seed);
                if local.is_none() {
                    run.doubt_failure(init);
                }
                let local = LocalServer {
                    run,
                    quick_probe_at: now,
                    is_listening: None,
                    failing: None,
                    in_flight: false,
                    is_unproven,
                };
                self.servers.insert(place.id, local);
            }
            probes.push((probes.len(), place.id, probe));
        }
        let listing = self.listing.take();
        if let Some(listeners) = &listing {
            self.ports.record(now, facts, me, listeners.as_deref());
        }
        self.ports.connect_due(now, &self.prober);
        let listeners = listing.flatten();
        let mut has_tcp_check = false;
        for (_, server, probe) in &probes {
            if !matches!(probe.kind.plain(), CheckKind::Tcp { .. }) {
                continue;
            }
            has_tcp_check = true;
            if let (Some(all), Some(local)) = (&listeners, self.servers.get_mut(server)) {
                let on_port = all.iter().filter(|at| at.port() == probe.port);
                local.on_listed(!ports_of(on_port, probe.address).is_empty());
            }
        }
        let first = std::mem::take(&mut self.resume_at).min(probes.len());
        probes.rotate_left(first);
        for (position, server, probe) in probes {
            if self.in_flight.len() >= CONCURRENCY {
                self.resume_at = position;
                break;
            }
            self.begin(server, probe, now);
        }
        self.servers.retain(|id, _| wanted.contains(id));
        let passes = |id| {
            self.servers
                .get(&id)
                .is_some_and(|local| local.run.health().is_up())
        };
        self.restarts
            .poll(now, (facts, me), listeners.as_deref(), passes);
        if self.restarts.is_watching() {
            self.saved_listeners
                .poll(now, (facts, me), &*self.prober, &mut self.restarts);
        }
        let list = || self.prober.listeners();
        if self.restarts.is_watching() || self.ports.has_closed() {
            // A restart that falls between two lists would get no warm-up, and the VIP may refuse
            // clients until a list shows the port again.
            self.listing.begin_due(now, Duration::ZERO, list);
        } else if has_tcp_check
            || placement::on_node(facts, me).any(|place| !place.watched_ports().is_empty())
        {
            self.listing.begin_due(now, LIST_EVERY, list);
        }
    }

    /// The checks cannot replace this test, because a standby may have no server to check.
    fn test_sockets(&mut self, now: Instant, facts: &Facts) {
        // Only the proxy opens connections for clients.
        if facts.config.frontends.iter().all(|f| f.is_direct()) {
            self.shortage = ShortageWatch::default();
            return;
        }
        if let Some(found) = self.socket_test.take() {
            self.shortage.record(found);
        }
        self.socket_test
            .begin_due(now, SOCKET_TEST_EVERY, || self.prober.shortage());
    }

    /// Makes all cheap probes due, after a change on this machine.
    pub(crate) fn probe_now(&mut self) {
        let now = self.clock.now();
        self.servers
            .values_mut()
            .for_each(|local| local.quick_probe_at = now);
    }

    fn begin(&mut self, server: ServerId, probe: Probe, now: Instant) {
        let Some(local) = self
            .servers
            .get_mut(&server)
            .filter(|local| !local.in_flight)
        else {
            return;
        };
        let soon = now + EARLY;
        let scheduled = local.run.next_deadline() <= soon;
        let quick = probe.kind.quick();
        let quick_due = quick.as_ref().is_some_and(|_| local.quick_probe_at <= soon);
        local.quick_probe_at = match &quick {
            Some((_, every)) if scheduled || quick_due => now + *every,
            _ => local.quick_probe_at,
        };
        let (probe, whole) = match quick {
            _ if scheduled => {
                local.run.begin(now);
                (probe, true)
            }
            Some((kind, _)) if quick_due => {
                let whole = kind == probe.kind;
                (Probe { kind, ..probe }.at_most(QUICK_PROBE_TIMEOUT), whole)
            }
            _ => return,
        };
        local.in_flight = true;
        let of = local.run.check().kind.clone();
        let lost = self.clock.sleep(probe.total_timeout() + LOST_AFTER);
        let probing = self.prober.probe(probe);
        self.in_flight.push(Box::pin(async move {
            let result = match select(probing, lost).await {
                Either::Left((result, _)) => Some(result).filter(CheckResult::is_verdict),
                Either::Right(_) => None,
            };
            LocalProbe {
                server,
                of,
                scheduled,
                whole,
                result,
            }
        }));
    }

    /// Waits for a probe and records its result. Never completes if none is running. Cancel-safe.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            biased;
            Some(done) = self.in_flight.next() => self.take(done),
            () = self.vips.next() => {}
            () = self.ports.next(&*self.clock) => {}
        }
    }

    fn take(&mut self, done: LocalProbe) {
        let now = self.clock.now();
        let Some(local) = self.servers.get_mut(&done.server) else {
            return;
        };
        local.in_flight = false;
        if local.run.check().kind != done.of {
            // The check was reconfigured in the meantime, so the result does not apply.
            return;
        }
        let Some(mut result) = done.result else {
            if done.scheduled {
                local.run.postpone(now);
            }
            return;
        };
        if local.is_unproven {
            // Only the scheduled checks count, and `fall` applies.
            result.certain = false;
        }
        if !result.passed() {
            local.failing = Some(result.clone());
        } else if done.whole {
            local.failing = None;
            local.is_unproven = false;
        }
        if done.scheduled {
            local.run.on_checked(now, result);
        } else if result.certain {
            // A definitive result counts like a scheduled check.
            local.run.count(result);
        }
    }

    /// Collects the running probes that finish `within` the timeout. The others are collected
    /// later.
    pub(crate) async fn finish(&mut self, within: Duration) {
        let mut time = self.clock.sleep(within);
        while !self.in_flight.is_empty() {
            match select(time, self.in_flight.next()).await {
                Either::Left(_) => return,
                Either::Right((done, rest)) => {
                    time = rest;
                    done.into_iter().for_each(|done| self.take(done));
                }
            }
        }
    }

    pub(crate) fn health(&self) -> LocalHealth {
        let down = self
            .servers
            .iter()
            .filter(|(_, local)| !local.run.health().is_up());
        let why = |local: &LocalServer| {
            let last = local.run.last().filter(|last| !last.passed());
            let kind = &local.run.check().kind;
            let found = last.or(local.failing.as_ref());
            let down = || HealthReason {
                check: kind.to_string(),
                ..HealthReason::from_text("down")
            };
            found.map_or_else(down, |found| HealthReason::of(found, kind))
        };
        let failing = self
            .servers
            .iter()
            .filter(|(_, local)| local.failing.is_some());
        LocalHealth {
            down: down.map(|(id, local)| (*id, why(local))).collect(),
            failing: failing.map(|(id, _)| *id).collect(),
            warmth: self.restarts.report(),
            ports: self.ports.report(),
            shortage: self.shortage.confirmed(),
            config_version: self.config_version,
        }
    }
}

#[cfg(test)]
mod tests;
