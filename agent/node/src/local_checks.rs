//! Checks the servers on this machine, and the services that the virtual IPs follow. Besides the
//! scheduled checks, cheap probes of the servers run once per second, so that other nodes learn of
//! a failure early.
//!
//! ```text
//!   CheckRun --due--> Prober --result--> CheckRun --> down: counted by rise and fall
//!                                   \---------------> failing: the last probe failed
//! ```

use crate::environment::{Boxed, Clock, Prober};
use crate::restarts::Restarts;
use crate::vip_checks::VipProbes;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Instant;
use ha_core::control::warm_up::Warmth;
use ha_core::model::AdminState;
use ha_core::model::check::{CheckKind, CheckResult, CheckRun, HealthReason, Probe, ProbeOrigin};
use ha_core::state::Facts;
use ha_core::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of an unscheduled probe.
const QUICK_PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// A probe that overruns its own timeout by this much is discarded: the fault is this machine's,
/// not the server's.
const LOST_AFTER: Duration = Duration::from_millis(600);
/// Probes due within this time start now. Polling has jitter, and a probe that missed a poll by a
/// millisecond would wait for the next one.
const EARLY: Duration = Duration::from_millis(25);
/// Maximum concurrent probes.
const CONCURRENCY: usize = 64;

/// The check state of the servers on this machine.
pub(crate) struct LocalChecks {
    prober: Arc<dyn Prober>,
    clock: Arc<dyn Clock>,
    servers: BTreeMap<ServerId, LocalServer>,
    in_flight: FuturesUnordered<Boxed<LocalProbe>>,
    pub(crate) vips: VipProbes,
    restarts: Restarts,
    config_version: u64,
    /// The position of the first server that [`CONCURRENCY`] left out. The next round starts there.
    resume_at: usize,
}

struct LocalServer {
    run: CheckRun,
    quick_probe_at: Instant,
    /// The result of the last probe, if it failed.
    failing: Option<CheckResult>,
    in_flight: bool,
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
    /// Servers whose last probe failed.
    pub failing: BTreeSet<ServerId>,
    pub warmth: BTreeMap<ServerId, Warmth>,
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
            in_flight: FuturesUnordered::new(),
            restarts: Restarts::default(),
            config_version: 0,
            resume_at: 0,
        }
    }

    /// Applies the current configuration and starts the probes that are due.
    pub(crate) fn begin_due(&mut self, facts: &Facts, me: NodeId) {
        let now = self.clock.now();
        self.config_version = facts.config_version;
        self.vips.begin_due(facts, me);
        let (mut wanted, mut probes) = (BTreeSet::new(), Vec::new());
        for place in placement::on_node(facts, me) {
            let (Some(check), Some(probe)) = (place.check(), place.probe(ProbeOrigin::Node)) else {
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
                let known = facts.health.get(&place.id).map(|h| h.up || h.warms);
                let (init, seed) = (place.server.init_state, u64::from(place.id.0));
                let local = LocalServer {
                    run: CheckRun::new(check, known, init, now, seed),
                    quick_probe_at: now,
                    failing: None,
                    in_flight: false,
                };
                self.servers.insert(place.id, local);
            }
            probes.push((probes.len(), place.id, probe));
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
        self.restarts.poll(now, (facts, me), &*self.prober, passes);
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
        let lost = self.clock.sleep(probe.within + LOST_AFTER);
        let probing = self.prober.probe(probe);
        self.in_flight.push(Box::pin(async move {
            let result = match select(probing, lost).await {
                Either::Left((result, _)) => Some(result),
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
        if self.in_flight.is_empty() {
            return self.vips.next().await;
        }
        let done = match select(self.in_flight.next(), std::pin::pin!(self.vips.next())).await {
            Either::Left((done, _)) => done,
            Either::Right(_) => None,
        };
        if let Some(done) = done {
            self.take(done);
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
        let Some(result) = done.result else {
            if done.scheduled {
                local.run.postpone(now);
            }
            return;
        };
        if !result.passed() {
            local.failing = Some(result.clone());
        } else if done.whole {
            local.failing = None;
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
            config_version: self.config_version,
        }
    }
}

#[cfg(test)]
mod tests;
