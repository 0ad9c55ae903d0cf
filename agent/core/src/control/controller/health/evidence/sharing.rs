//! Passes the VIP owner's evidence to the other servers, so that it outlasts a move of the VIP.
//!
//! ```text
//!   VIP owner --SharedEvidence--> standby --+--> itself, as the next owner or a survivor
//!                                           +--> the next owner, in the reply to its first message
//!                                           `--> itself, as a former owner
//! ```
//!
//! The sender may have been cut off, so no inherited fact becomes a verdict, and the heir tests each
//! failure at once. A server that works refutes it within a round trip, whereas a failure would take
//! seconds to prove again. A hang needs an established connection, and lasts until a trial's reply.

use super::Evidence;
use super::failures::{Failure, PROBE_AFTER, RELATED_WITHIN};
use super::parts::{Effect, Part, is_probe_representative};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::carry_over::{FINISH_MAX, PERMIT};
use crate::control::controller::context::Context;
use crate::control::controller::{Action, CheckPurpose};
use crate::model::check::ProbeOrigin;
use crate::state::overlay::{Findings, Liveness};
use crate::state::placement::{self, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// What a VIP owner has against the servers. It has ages, because no two nodes share a clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedEvidence {
    /// The sender's Raft term.
    pub epoch: u64,
    /// Tells one period as the owner from the next, because a survivor can restart in its term.
    pub tenure: u64,
    /// Orders the messages of one epoch.
    pub sequence: u64,
    pub servers: BTreeMap<ServerId, SharedServer>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedServer {
    /// For how long each part has failed.
    pub failures: BTreeMap<Part, Duration>,
    /// The age of a sign that alone proves nothing, such as a check without a result so far.
    pub doubted_for: Option<Duration>,
    /// For how long the server has served no client.
    pub unserved_for: Option<Duration>,
    /// For each marked port, the ages of its first and its last unanswered request.
    pub hangs: BTreeMap<u16, (Duration, Duration)>,
    /// New connections avoid the server, because it hangs.
    pub is_avoided: bool,
    /// The marked ports that justify a restart.
    pub confirmed_ports: BTreeSet<u16>,
    pub liveness: Liveness,
}

impl SharedEvidence {
    /// Limits the facts in one message, which the lease thread builds and applies.
    pub const FACTS_MAX: usize = 1024;

    /// The number of servers, failures and marks.
    pub fn facts(&self) -> usize {
        self.servers.values().map(SharedServer::facts).sum()
    }

    fn aged(&self, by: Duration) -> SharedEvidence {
        let mut aged = self.clone();
        for server in aged.servers.values_mut() {
            let hangs = server.hangs.values_mut().flat_map(|(a, b)| [a, b]);
            let ages = server.failures.values_mut().chain(&mut server.unserved_for);
            for age in ages.chain(&mut server.doubted_for).chain(hangs) {
                *age = age.saturating_add(by);
            }
        }
        aged
    }
}

impl SharedServer {
    fn facts(&self) -> usize {
        1 + self.failures.len() + self.hangs.len()
    }
}

/// The newest evidence of another owner, or of this node's own last time as the owner.
#[derive(Debug)]
pub(super) struct Legacy {
    evidence: SharedEvidence,
    received_at: Instant,
    /// This node has continued from it as the owner. Only the liveness still applies.
    is_inherited: bool,
}

impl Evidence {
    /// What this node shares as the VIP owner. `None` on any other node.
    pub fn shared(
        &self,
        cx: &Context<'_>,
        now: Instant,
        found: &Findings,
    ) -> Option<SharedEvidence> {
        let owner_since = self.owner_since?;
        let mut servers = BTreeMap::<ServerId, SharedServer>::new();
        for (&id, known) in &self.servers {
            let marks = &known.unanswered.marks;
            let slow_check = known.check_runs_since.filter(|at| now >= *at + PROBE_AFTER);
            let signs = slow_check.into_iter().chain(known.first_failed_at);
            let doubt = signs.filter(|at| now <= *at + RELATED_WITHIN).min();
            if known.failures.is_empty() && marks.is_empty() && doubt.is_none() {
                continue;
            }
            let server = servers.entry(id).or_default();
            server.doubted_for = doubt.map(|since| now - since);
            for (&part, failure) in &known.failures {
                server.failures.insert(part, now - failure.since);
            }
            for (&port, mark) in marks {
                server
                    .hangs
                    .insert(port, (now - mark.start, now - mark.end));
            }
            server.is_avoided = known.unanswered.avoided_since.is_some();
            server.confirmed_ports = known.unanswered.confirmed_ports(now);
        }
        let has_failure = !servers.is_empty();
        for (&id, &liveness) in &found.liveness {
            // A suspicion is no observation yet, and a verdict is in the Raft log.
            if liveness != Liveness::Suspect && cx.facts.is_up(id) {
                servers.entry(id).or_default().liveness = liveness;
            }
        }
        let mut room = SharedEvidence::FACTS_MAX;
        servers.retain(|_, server| {
            let fits = server.facts() <= room;
            room = room.saturating_sub(server.facts());
            fits
        });
        // An outage begins when the last server stops, which may be one that has its verdict.
        for (&id, record) in self.serving.servers.iter().filter(|_| has_failure) {
            let Some(since) = record.unserved_since() else {
                continue;
            };
            if room > 0 || servers.contains_key(&id) {
                room = room.saturating_sub(1);
                servers.entry(id).or_default().unserved_for = Some(now - since);
            }
        }
        Some(SharedEvidence {
            epoch: cx.raft.term,
            tenure: owner_since.0,
            sequence: now.0,
            servers,
        })
    }

    /// What the owner with this `tenure` may lack, because it has missed a message or has restarted.
    pub fn earlier(&self, cx: &Context<'_>, now: Instant, tenure: u64) -> Option<SharedEvidence> {
        let legacy = self.current_legacy(cx)?;
        let is_news = legacy.evidence.tenure != tenure && !legacy.evidence.servers.is_empty();
        is_news.then(|| legacy.evidence.aged(now - legacy.received_at))
    }

    /// The ports of this node's machine whose hang the VIP owner has confirmed.
    pub fn own_confirmed_ports(&self, cx: &Context<'_>) -> BTreeSet<u16> {
        // A message from before a failover may be outdated.
        let legacy = self
            .legacy
            .as_ref()
            .filter(|legacy| self.now < legacy.received_at + PERMIT);
        let mut ports = BTreeSet::new();
        for place in placement::all(&cx.facts).filter(|place| cx.facts.hosts(cx.settings.me, place))
        {
            if self.owner_since.is_some() {
                let known = self.servers.get(&place.id).into_iter();
                ports.extend(known.flat_map(|known| known.unanswered.confirmed_ports(self.now)));
            } else if let Some(shared) = legacy.and_then(|l| l.evidence.servers.get(&place.id)) {
                ports.extend(&shared.confirmed_ports);
            }
        }
        ports
    }

    pub(super) fn on_shared(&mut self, evidence: &SharedEvidence) {
        // By then, an owner has its own results for every server.
        let is_settled = self
            .owner_since
            .is_some_and(|since| self.now > since + RELATED_WITHIN);
        // A survivor can have an old term and another clock, so the order holds only for a while.
        let is_overtaken = self.legacy.as_ref().is_some_and(|known| {
            (evidence.epoch, evidence.sequence) < (known.evidence.epoch, known.evidence.sequence)
                && self.now < known.received_at + PERMIT
        });
        if !is_settled && !is_overtaken {
            self.legacy = Some(Legacy {
                evidence: evidence.clone(),
                received_at: self.now,
                is_inherited: false,
            });
        }
    }

    /// Keeps this node's evidence when it loses the VIP, because it may be the next owner too.
    pub(super) fn bequeath(&mut self, cx: &Context<'_>) {
        let own = self.shared(cx, self.now, &self.findings(cx));
        self.legacy = own.map(|own| Legacy {
            // The message of any other owner replaces it.
            evidence: SharedEvidence {
                servers: own.servers,
                ..SharedEvidence::default()
            },
            received_at: self.now,
            is_inherited: false,
        });
    }

    /// After a longer time without an owner, a server may have recovered and failed again.
    fn current_legacy(&self, cx: &Context<'_>) -> Option<&Legacy> {
        let lasts = RELATED_WITHIN + cx.settings.failover_timeout * 2;
        let legacy = self.legacy.as_ref();
        legacy.filter(|legacy| self.now <= legacy.received_at + lasts)
    }

    /// Continues from the last owner's evidence. Call it in each step of the owner.
    pub(super) fn inherit(&mut self, cx: &Context<'_>, actions: &mut Vec<Action>) {
        if self.current_legacy(cx).is_none() {
            self.legacy = None;
        }
        // What remains after the first step can wait for a review, as it may name many servers.
        let is_due = |legacy: &mut Legacy| !legacy.is_inherited || self.now >= self.next_review;
        let Some(mut legacy) = self.legacy.take_if(is_due) else {
            return;
        };
        legacy.evidence.servers.retain(|id, shared| {
            let Some(place) = placement::of(&cx.facts, *id) else {
                return false;
            };
            if !legacy.is_inherited {
                self.inherit_server(cx, &place, shared, legacy.received_at, actions);
            }
            // A machine that has shown a sign of life starts afresh with its next silence.
            shared.liveness >= Liveness::Silent && !self.knows_alive(cx, &place)
        });
        legacy.is_inherited = true;
        self.legacy = Some(legacy);
    }

    /// The ages in `shared` are those at the time `at`.
    fn inherit_server(
        &mut self,
        cx: &Context<'_>,
        place: &Placement<'_>,
        shared: &SharedServer,
        at: Instant,
        actions: &mut Vec<Action>,
    ) {
        let now = self.now;
        for (&part, &age) in &shared.failures {
            let since = at.saturating_sub(age);
            if !self.may_inherit(cx, place, part, since) {
                continue;
            }
            let failure = Failure {
                since,
                probe_at: now,
            };
            let failures = &mut self.server(place.id).failures;
            let known = failures.entry(part).or_insert(failure);
            known.since = known.since.min(since);
            // The review probes a port, but leaves a check to its schedule.
            if part == Part::Check {
                let probe = place.probe(ProbeOrigin::Owner);
                actions.extend(probe.map(|probe| Action::Probe {
                    server: place.id,
                    probe,
                    purpose: CheckPurpose::Repeat,
                }));
            }
        }
        let server = self.server(place.id);
        let doubt = shared.doubted_for.map(|age| at.saturating_sub(age));
        let doubt = doubt.filter(|since| server.worked_at <= *since);
        server.first_failed_at = doubt.into_iter().chain(server.first_failed_at).min();
        for (&port, &(first, last)) in &shared.hangs {
            let mark = at.saturating_sub(first)..at.saturating_sub(last);
            if server.replied_at.get(&port) < Some(&mark.start) {
                server.unanswered.mark(port, mark);
            }
        }
        if shared.is_avoided && !server.unanswered.marks.is_empty() {
            server.unanswered.may_avoid = true;
        }
        if let Some(node) = place.node_id()
            && shared.liveness == Liveness::MayBeCold
        {
            let until = self.cold_until.entry(node).or_default();
            *until = (at + place.server.warmup).max(*until);
        }
        self.next_review = now;
        self.publish(&cx.facts, place, self.gets_clients(place.id));
        if let Some(age) = shared.unserved_for
            && let Some(record) = Arc::make_mut(&mut self.serving.servers).get_mut(&place.id)
        {
            record.backdate(at.saturating_sub(age));
        }
    }

    /// Whether a failure that began `since` is not refuted yet, and this node can refute it.
    fn may_inherit(
        &mut self,
        cx: &Context<'_>,
        place: &Placement<'_>,
        part: Part,
        since: Instant,
    ) -> bool {
        let can_refute = match part.effect(&cx.facts, place) {
            Effect::None => false,
            Effect::Port => is_probe_representative(&cx.facts, place),
            Effect::Server => true,
        };
        let worked_at = match part {
            Part::Port(port) => self.worked_at(place, port),
            Part::Check => self.server(place.id).check_passed_at,
            Part::NodeCheck => Instant::ZERO,
        };
        can_refute && worked_at <= since && self.gets_clients(place.id)
    }

    /// Adds the silent machines that the owner has found, or the last one had. A former owner does
    /// not probe them, and a new owner only once their agents have missed its leases.
    pub(super) fn add_shared_silences(&self, cx: &Context<'_>, found: &mut Findings) {
        let may_finish = self
            .vip_lost_at
            .is_some_and(|at| self.now < at + FINISH_MAX);
        let has_clients = may_finish || self.owner_since.is_some();
        let Some(legacy) = self.current_legacy(cx).filter(|_| has_clients) else {
            return;
        };
        for (&id, shared) in &legacy.evidence.servers {
            if shared.liveness >= Liveness::Silent
                && placement::of(&cx.facts, id).is_some_and(|place| !self.knows_alive(cx, &place))
            {
                let liveness = found.liveness.entry(id).or_default();
                *liveness = shared.liveness.max(*liveness);
            }
        }
    }

    /// Whether this node reaches the server's machine, whatever another node has found.
    fn knows_alive(&self, cx: &Context<'_>, place: &Placement<'_>) -> bool {
        let report = place.node_id().and_then(|node| cx.current_report_of(node));
        report.is_some() || self.recent_probe(place.id).is_some_and(|p| p.has_passed)
    }
}
