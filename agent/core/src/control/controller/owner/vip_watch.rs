//! Combines the standbys' probes of the VIP into a verdict, and hands over if none reaches it.
//!
//! ```text
//!   reports --gather_evidence--> VipEvidence --finding--> VipVerdict
//!                                     +-- blames_owner --choose_move--> VipMove
//! ```
//!
//! A node that hands over for this reason reports it until it has seen no failure for
//! [`HOLD_DOWN`], and is not chosen again meanwhile. If every node has the fault, each therefore
//! owns the VIP once. A closed port says nothing about a node's routes, so an owner without routes
//! tries such a node again, and gets the VIP back once if nobody can connect to it.
//!
//! The standbys may be the ones at fault. Three rules limit the harm:
//! - a client that connects to the owner outweighs their failures on that port, and all their failures
//!   if they reach no port;
//! - if no client shows that the last node is better, the VIP returns to the first, once;
//! - failures that were known when a user chose the owner move nothing until they have ended.

mod pauses;
mod ports;
mod route;
mod verdict;

pub use ports::is_unused_in_range;

use super::successor;
use crate::base::id::{Epoch, NodeId};
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::{HandoverReason, NodeReport, Urgency};
use crate::control::vip_probe;
use crate::control::vip_probe::{
    ProbeContext, ProbeFailure, ProbeFault, VipFault, VipObservation, VipVerdict,
};
use crate::model::native::REACHABLE_WITHIN;
use crate::state::Facts;
use crate::state::events::EventKind;
use crate::state::events::typed::{HandoverCause, TypedEvent};
use pauses::RecentPauses;
use ports::{is_in_local_range, may_be_application};
use route::RouteWatch;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use verdict::{Finding, RETURN_TIME, SharedFailure, VipEvidence};

const HOLD_DOWN: Duration = Duration::from_secs(3600);
/// A new owner counts its own last probes for this long, until its predecessor reports.
const INHERIT_TIME: Duration = Duration::from_secs(5);
/// The shortest silence of the owner that suspends the probes.
const SILENCE_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct VipWatch {
    /// The verdict on the ports, without `routes`.
    verdict: VipVerdict,
    routes: RouteWatch,
    pauses: RecentPauses,
    /// This node's last report from before it owned the VIP.
    as_standby: Arc<NodeReport>,
    /// Since when every standby has failed on each port.
    unanimous_since: BTreeMap<SocketAddr, Instant>,
    doubted_since: Option<Instant>,
    /// When this owner last lacked the standbys that could probe it.
    unobserved_at: Option<Instant>,
    /// Until then, failures may stem from an address that Windows had refused.
    excused_until: Instant,
    /// The ports that no node reaches, or reached when this node last owned the VIP.
    unreached: Vec<ProbeFailure>,
    /// The nodes to which this node handed over, with the start of the hold-down.
    tried: BTreeMap<(NodeId, Attempt), Instant>,
    /// The epoch in which this node last owned the VIP.
    owned: Option<Epoch>,
    /// A client has connected to some port since the standbys began to reach none.
    has_clients: bool,
    /// The failing ports to which a client has connected since every standby began to fail.
    disproved: BTreeSet<SocketAddr>,
    /// The ports that were known to fail when a user moved the VIP to this node, and when each last
    /// failed for all standbys.
    overridden: BTreeMap<SocketAddr, Instant>,
    wants_vip_back: bool,
}

/// Why a node is chosen. Each reason applies to a node once in a hold-down, which bounds the moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attempt {
    First,
    /// Undoes [`Attempt::ForRoutes`], because a node without routes still serves its own subnet.
    ReturnToUnrouted,
    ForRoutes,
    ReturnToFirst,
}

/// A handover that the watch asks for.
#[derive(Clone, Copy, Debug)]
pub struct VipMove {
    pub to: NodeId,
    attempt: Attempt,
    wants_vip_back: bool,
}

type Observer<'a> = (NodeId, &'a VipObservation);

impl VipWatch {
    /// Records that the handover has started.
    pub fn on_handover(&mut self, now: Instant, started: VipMove) {
        self.tried.insert((started.to, started.attempt), now);
        self.wants_vip_back = started.wants_vip_back;
    }

    pub fn verdict(&self, cx: &Context<'_>) -> VipVerdict {
        self.routes.verdict(cx, self.verdict.clone())
    }

    pub fn awaited_routes(&self) -> Vec<IpAddr> {
        self.routes.awaited()
    }

    pub fn probe_context(&self, cx: &Context<'_>, now: Instant) -> ProbeContext {
        let clients = cx.term.reports.values().flat_map(|r| &r.vip_probe.clients);
        ProbeContext {
            hears_owner: hears_owner(cx, now),
            gave_up: !self.tried.is_empty(),
            wants_vip_back: self.wants_vip_back && !self.tried.is_empty(),
            left_failing: self.unreached.clone(),
            clients: clients.copied().collect(),
            running: running_owners(cx, now),
            passing: passing_vips(cx),
        }
    }

    /// Updates the verdict. Returns the handover that may make the VIP reachable.
    pub fn update(&mut self, cx: &Context<'_>, now: Instant) -> Option<(VipMove, HandoverReason)> {
        self.pauses.update(cx, now, cx.wall);
        let failing = match cx.ownership.holding() {
            Some(_) => &self.unreached,
            None => &cx.own.vip_probe.failures,
        };
        if failing.iter().any(|f| f.fault != ProbeFault::NeverOpen) {
            self.tried.values_mut().for_each(|at| *at = now);
        }
        self.tried
            .retain(|_, at| now.saturating_since(*at) < HOLD_DOWN);
        let Some(holding) = cx.ownership.holding() else {
            (self.unobserved_at, self.doubted_since) = (None, None);
            self.unanimous_since.clear();
            self.routes = RouteWatch::default();
            self.as_standby = cx.own.clone();
            self.verdict = standby_verdict(cx, now, &self.pauses);
            return None;
        };
        if self.owned.replace(holding.epoch) != Some(holding.epoch) {
            self.begin_ownership(cx, now, holding.epoch);
        }
        if cx.own.vip_probe.outage().is_some() {
            self.excused_until = now + REACHABLE_WITHIN;
        }
        self.weigh_clients(cx, now);
        self.routes.update(cx, now, holding.epoch, holding.since);
        let is_new = now.saturating_since(holding.since) < INHERIT_TIME;
        let evidence = self.gather_evidence(cx, now, holding.epoch, is_new);
        self.adopt_verdict(cx, now, &evidence);
        if !evidence.blames_owner(now) {
            return None;
        }
        self.choose_move(cx, holding.epoch)
    }

    /// Chooses the next owner for a VIP that is unreachable through this node's fault.
    fn choose_move(&self, cx: &Context<'_>, epoch: Epoch) -> Option<(VipMove, HandoverReason)> {
        let VipVerdict::Unreachable(fault) = &self.verdict else {
            return None;
        };
        // A firewall on the standbys would cause the same failures.
        let is_hearsay = fault.failures.iter().all(|f| f.fault.prevents_handshake());
        let may_return = self.disproved.is_empty()
            && fault.failures.iter().any(|f| f.fault.prevents_handshake());
        let mut attempts = [
            Attempt::First,
            Attempt::ReturnToUnrouted,
            Attempt::ForRoutes,
            Attempt::ReturnToFirst,
        ]
        .into_iter();
        let chosen = attempts.find_map(|attempt| {
            let accepts = |seen: &VipObservation| match attempt {
                Attempt::First => !seen.gave_up,
                Attempt::ForRoutes => fault.is_about_routes() && seen.may_have_routes,
                Attempt::ReturnToUnrouted => {
                    may_return && seen.wants_vip_back && !seen.may_have_routes
                }
                Attempt::ReturnToFirst => {
                    may_return && is_hearsay && seen.wants_vip_back && seen.may_have_routes
                }
            };
            Some((
                self.untried_successor(cx, epoch, attempt, accepts)?,
                attempt,
            ))
        });
        let (to, attempt) = chosen?;
        let is_first =
            self.tried.is_empty() && cx.term.reports.values().all(|r| !r.vip_probe.gave_up);
        let reason = HandoverReason::Unreachable(fault.to_string());
        let wants_vip_back = (is_first && is_hearsay) || attempt == Attempt::ForRoutes;
        Some((
            VipMove {
                to,
                attempt,
                wants_vip_back,
            },
            reason,
        ))
    }

    fn begin_ownership(&mut self, cx: &Context<'_>, now: Instant, epoch: Epoch) {
        let own = self.unreached.iter().filter(|_| !self.tried.is_empty());
        let known = own.chain(&self.as_standby.vip_probe.failures);
        let mut overridden: BTreeMap<_, _> = known.map(|f| (f.at, now)).collect();
        if !overridden.is_empty() && !is_chosen_by_user(cx, epoch) {
            overridden.clear();
        }
        (self.overridden, self.wants_vip_back, self.has_clients) = (overridden, false, false);
        self.disproved.clear();
        self.routes = RouteWatch::default();
    }

    /// Notes the clients that contradict the standbys, and forgets the ports that work again.
    fn weigh_clients(&mut self, cx: &Context<'_>, now: Instant) {
        let observers: Vec<Observer<'_>> = observers(cx).collect();
        let shared = failures(&cx.facts, &observers, |_| true, true);
        let failing = shared.iter().chain(&cx.own.vip_probe.failures);
        let failing: BTreeSet<SocketAddr> = failing.map(|f| f.at).collect();
        let is_unobserved = observers.is_empty();
        let reach_nothing =
            !failing.is_empty() && observers.iter().all(|(_, seen)| seen.reaches_nothing);
        let served = &cx.own.vip_probe.served;
        self.has_clients = reach_nothing && (self.has_clients || !served.is_empty());
        self.disproved.retain(|at| failing.contains(at));
        self.disproved
            .extend(served.iter().filter(|at| failing.contains(at)));
        self.overridden.retain(|at, failed| {
            if is_unobserved || failing.contains(at) {
                *failed = now;
            }
            // A standby that has restarted has yet to report the port again.
            now < *failed + RETURN_TIME
        });
    }

    /// Reads the reports. `is_new` means that this node has owned the VIP for less than
    /// [`INHERIT_TIME`].
    fn gather_evidence(
        &self,
        cx: &Context<'_>,
        now: Instant,
        epoch: Epoch,
        is_new: bool,
    ) -> VipEvidence {
        let observers: Vec<Observer<'_>> = observers(cx).collect();
        let own = &cx.own.vip_probe.failures;
        let is_current = |f: &ProbeFailure| f.epoch == epoch && self.counts(cx, now, f);

        let stands = |f: &ProbeFailure| is_current(f) && !self.is_disproved(f);
        let mut unanimous = failures(&cx.facts, &observers, stands, true);
        // The owner's own failures are missing routes, which need no second opinion.
        unanimous.extend(own.iter().copied().filter(is_current));

        let mut reported = failures(&cx.facts, &observers, is_current, false);
        // The route to a minority of the networks may have been withdrawn on purpose.
        reported.extend(own.iter().filter(|f| f.epoch == epoch && f.is_isolated()));

        let was_observed = !matches!(self.verdict, VipVerdict::Unknown | VipVerdict::Unobserved);
        // A standby that waits for the route is not absent, so its first pass ends the outage.
        let is_unprobed = observers.is_empty() && !self.routes.has_waiting_standby();
        let lacks_observers = is_unprobed && (was_observed || !cx.unreachable.is_empty());
        VipEvidence {
            unanimous: unanimous
                .into_iter()
                .map(|failure| self.examine(cx, now, &observers, failure))
                .collect(),
            unresolved: self.unresolved_failures(cx, now, is_new),
            reported_since: (!reported.is_empty()).then(|| self.doubted_since.unwrap_or(now)),
            reported,
            former_owner_fails: observers
                .iter()
                .any(|(_, seen)| seen.gave_up && seen.failures.iter().any(is_current)),
            has_observers: !observers.is_empty(),
            lacks_observers,
            // Standbys seem unreachable during a handover, but keep their failures.
            lacked_observers_at: (lacks_observers && !is_new)
                .then_some(now)
                .or(self.unobserved_at),
        }
    }

    /// Whether a failed probe says anything about the VIP.
    fn counts(&self, cx: &Context<'_>, now: Instant, failure: &ProbeFailure) -> bool {
        // Moving a flood to another node would not help.
        let is_flood = cx.own.vip_probe.overloaded && failure.fault.is_timeout();
        !is_flood
            && !failure.is_isolated()
            && !is_unused_in_range(cx, failure.at)
            && now >= self.excused_until
    }

    /// Whether a client has completed the handshake that the standbys cannot.
    fn is_disproved(&self, failure: &ProbeFailure) -> bool {
        failure.fault.prevents_handshake()
            && (self.has_clients || self.disproved.contains(&failure.at))
    }

    fn examine(
        &self,
        cx: &Context<'_>,
        now: Instant,
        observers: &[Observer<'_>],
        failure: ProbeFailure,
    ) -> SharedFailure {
        let since = self
            .unanimous_since
            .get(&failure.at)
            .copied()
            .unwrap_or(now);
        let reports_it =
            |(_, seen): &&Observer<'_>| seen.failures.iter().any(|f| f.at == failure.at);
        SharedFailure {
            failure,
            since,
            standbys: observers.iter().filter(reports_it).count(),
            is_overridden: self.overridden.contains_key(&failure.at),
            may_be_overload: self.pauses.explain(cx, observers, &failure).is_some(),
            may_be_network: self.routes.excuses(&failure),
            may_be_application: may_be_application(cx, &failure, since),
        }
    }

    /// See [`VipEvidence::unresolved`].
    fn unresolved_failures(
        &self,
        cx: &Context<'_>,
        now: Instant,
        is_new: bool,
    ) -> Vec<ProbeFailure> {
        let as_standby = &self.as_standby.vip_probe;
        // Before all have reported, this node's own failures would seem unanimous.
        let all_reported =
            cx.term.reports.len() + cx.unreachable.len() + 1 >= cx.facts.members.len();
        // This node does not know yet which ports of a range are unused.
        let may_be_unused =
            |f: &ProbeFailure| f.fault == ProbeFault::NeverOpen && is_in_local_range(cx, f.at);
        let inherits = is_new && all_reported && !as_standby.failures.iter().all(may_be_unused);
        if !inherits && !matches!(self.verdict, VipVerdict::Unreachable(_)) {
            return Vec::new();
        }
        let inherited = inherits.then_some((cx.settings.me, as_standby));
        let observers: Vec<Observer<'_>> = observers(cx).chain(inherited).collect();
        let stands = |f: &ProbeFailure| self.counts(cx, now, f) && !self.is_disproved(f);
        failures(&cx.facts, &observers, stands, true)
    }

    /// Stores the verdict, and the times that the next evidence builds on.
    fn adopt_verdict(&mut self, cx: &Context<'_>, now: Instant, evidence: &VipEvidence) {
        self.unanimous_since = evidence
            .unanimous
            .iter()
            .map(|shared| (shared.failure.at, shared.since))
            .collect();
        self.doubted_since = evidence.reported_since;
        self.unobserved_at = evidence.lacked_observers_at;
        self.unreached.clear();
        let fault = |failures, is_unanimous| {
            vip_fault(
                cx,
                &self.pauses,
                &Vec::from_iter(observers(cx)),
                failures,
                is_unanimous,
            )
        };
        self.verdict = match evidence.finding(now) {
            Finding::Unreachable(failures) => {
                self.unreached.clone_from(&failures);
                VipVerdict::Unreachable(fault(failures, true))
            }
            Finding::Doubtful(failures) => VipVerdict::Doubtful(fault(failures, false)),
            Finding::Unobserved => VipVerdict::Unobserved,
            Finding::Reachable => VipVerdict::Reachable,
            Finding::Unknown => VipVerdict::Unknown,
        };
    }

    /// A report from an earlier epoch may predate the node's own handover.
    fn untried_successor(
        &self,
        cx: &Context<'_>,
        epoch: Epoch,
        attempt: Attempt,
        accepts: impl Fn(&VipObservation) -> bool,
    ) -> Option<NodeId> {
        let untried = successor::candidates(cx).filter(|candidate| {
            let seen = cx.term.reports.get(&candidate.node).map(|r| &r.vip_probe);
            seen.is_some_and(|seen| seen.epoch == epoch && accepts(seen))
                && !self.tried.contains_key(&(candidate.node, attempt))
                && candidate.suits(cx, Urgency::Needed)
        });
        Some(untried.min()?.node)
    }
}

/// Whether this node acquired the VIP in `epoch` because a user asked for that.
fn is_chosen_by_user(cx: &Context<'_>, epoch: Epoch) -> bool {
    let me = cx.facts.node_name(cx.settings.me);
    let moves =
        cx.facts
            .events
            .kept()
            .filter_map(|event| match (&event.what, event.what.typed()) {
                (EventKind::OwnerChanged { epoch: other, .. }, _) => {
                    (*other != epoch).then_some(false)
                }
                (_, Some(TypedEvent::Handover { to, cause, .. })) => {
                    Some(to == me && cause == HandoverCause::Requested)
                }
                _ => None,
            });
    moves.last() == Some(true)
}

/// The reachable standbys that probe a virtual IP.
fn observers<'a>(cx: &Context<'a>) -> impl Iterator<Item = Observer<'a>> {
    let reports = cx.term.reports.iter().map(|(id, r)| (*id, &r.vip_probe));
    reports.filter(|(id, seen)| {
        *id != cx.settings.me
            && !seen.watched.is_empty()
            && !cx.unreachable.contains(id)
            && cx.facts.members.contains_key(id)
    })
}

fn hears_owner(cx: &Context<'_>, now: Instant) -> bool {
    let silence = SILENCE_MIN.max(cx.settings.lease_answered_every * 3);
    let (owner, heard) = (cx.facts.owner.as_ref(), cx.leaders.heard());
    owner.zip(heard).is_some_and(|(owner, (leader, at))| {
        (owner.node, owner.epoch) == (leader, Epoch(cx.raft.term))
            && now.saturating_since(at) < silence
    })
}

/// See [`ProbeContext::passing`].
fn passing_vips(cx: &Context<'_>) -> Vec<IpAddr> {
    let epoch = cx.ownership.holding().map(|held| held.epoch);
    let content =
        observers(cx).filter(|(_, seen)| Some(seen.epoch) == epoch && seen.failures.is_empty());
    content
        .flat_map(|(_, seen)| &seen.watched)
        .copied()
        .collect()
}

/// See [`ProbeContext::running`].
fn running_owners(cx: &Context<'_>, now: Instant) -> Vec<NodeId> {
    if cx.leads() {
        let eligible = cx
            .reachable_reports()
            .filter(|(node, report)| report.eligible && cx.is_reachable(now, *node));
        return eligible.map(|(node, _)| node).collect();
    }
    let owner = cx.facts.owner.as_ref().filter(|_| hears_owner(cx, now));
    Vec::from_iter(owner.map(|owner| owner.node))
}

fn standby_verdict(cx: &Context<'_>, now: Instant, pauses: &RecentPauses) -> VipVerdict {
    let own = &cx.own.vip_probe;
    if own.watched.is_empty() || !hears_owner(cx, now) {
        return VipVerdict::Unknown;
    }
    let is_current = |f: &ProbeFailure| f.epoch == Epoch(cx.raft.term);
    let observers = [(cx.settings.me, own)];
    let failures = failures(&cx.facts, &observers, is_current, false);
    if failures.is_empty() {
        return VipVerdict::Reachable;
    }
    VipVerdict::Doubtful(vip_fault(cx, pauses, &observers, failures, false))
}

fn vip_fault(
    cx: &Context<'_>,
    pauses: &RecentPauses,
    observers: &[Observer<'_>],
    failures: Vec<ProbeFailure>,
    is_unanimous: bool,
) -> VipFault {
    let explanations = failures.iter().map(|f| pauses.explain(cx, observers, f));
    let pause = explanations.reduce(Option::and).flatten();
    let recorded = cx.facts.owner.as_ref().map(|h| h.node);
    let owner = recorded.filter(|_| cx.ownership.holding().is_none());
    let owner = owner.unwrap_or(cx.settings.me);
    let is_listed = |f: &ProbeFailure| failures.iter().any(|listed| listed.at == f.at);
    let mut observers: Vec<String> = observers
        .iter()
        .filter(|(id, seen)| *id != owner && seen.failures.iter().any(is_listed))
        .map(|(id, _)| cx.facts.node_name(*id))
        .collect();
    observers.sort();
    let native = cx
        .own
        .vip_probe
        .native
        .as_ref()
        .filter(|_| cx.ownership.holding().is_some());
    VipFault {
        is_listening: native
            .zip(failures.first())
            .map(|(native, first)| !native.closed.contains(&first.at)),
        owner: cx.facts.node_name(owner),
        observers,
        failures,
        is_unanimous,
        pause,
        route: None,
    }
}

/// The failures that `counts` accepts, one for each port. With `unanimous`, only those that every
/// observer of the port has, on a port that one of them has seen open.
fn failures(
    facts: &Facts,
    observers: &[Observer<'_>],
    counts: impl Fn(&ProbeFailure) -> bool,
    unanimous: bool,
) -> Vec<ProbeFailure> {
    let is_shared = |failure: &ProbeFailure| {
        failure.fault != ProbeFault::NeverOpen
            && observers.iter().all(|observer| {
                let mut own = observer.1.failures.iter();
                own.any(|f| f.at == failure.at && counts(f))
                    || !vip_probe::can_probe(facts, *observer, failure.at)
            })
    };
    let all = observers.iter().flat_map(|(_, seen)| &seen.failures);
    let mut found: Vec<ProbeFailure> = all
        .filter(|f| counts(f) && (!unanimous || is_shared(f)))
        .copied()
        .collect();
    found.sort_by_key(|f| f.at);
    found.dedup_by_key(|f| f.at);
    found
}
