//! Combines the standbys' probes of the VIP into a verdict, and hands over if none reaches it.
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

use super::successor;
use crate::base::id::{Epoch, NodeId};
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::{HandoverReason, NodeReport};
use crate::control::vip_probe;
use crate::control::vip_probe::{
    ProbeContext, ProbeFailure, ProbeFault, VipFault, VipObservation, VipVerdict,
};
use crate::model::native::REACHABLE_WITHIN;
use crate::model::{AdminState, LocalPorts, PortRange, Protocol};
use crate::state::events::EventKind;
use crate::state::events::typed::{HandoverCause, TypedEvent};
use crate::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const HOLD_DOWN: Duration = Duration::from_secs(3600);
/// All standbys must fail for this long. One whose link has just recovered needs the time to
/// withdraw its failures.
const CONFIRM_TIME: Duration = Duration::from_secs(2);
/// Some standbys must fail for this long. It exceeds the time that the others need to get to the
/// same port.
const DOUBT_TIME: Duration = Duration::from_secs(10);
/// A new owner counts its own last probes for this long, until its predecessor reports.
const INHERIT_TIME: Duration = Duration::from_secs(5);
/// After its return or a takeover, a standby needs up to this long to report one port of ten.
const RETURN_TIME: Duration = Duration::from_secs(15);
/// The ports that [`RETURN_TIME`] covers. Each further port takes a standby one more second.
const RETURN_PORTS: usize = 10;
/// The shortest silence of the owner that suspends the probes.
const SILENCE_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct VipWatch {
    verdict: VipVerdict,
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

    pub fn verdict(&self) -> VipVerdict {
        self.verdict.clone()
    }

    pub fn probe_context(&self, cx: &Context<'_>, now: Instant) -> ProbeContext {
        let clients = cx.term.reports.values().flat_map(|r| &r.vip_probe.clients);
        ProbeContext {
            hears_owner: hears_owner(cx, now),
            gave_up: !self.tried.is_empty(),
            wants_vip_back: self.wants_vip_back && !self.tried.is_empty(),
            left_failing: self.unreached.clone(),
            clients: clients.copied().collect(),
        }
    }

    /// Updates the verdict. Returns the handover that may make the VIP reachable.
    pub fn update(&mut self, cx: &Context<'_>, now: Instant) -> Option<(VipMove, HandoverReason)> {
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
            self.as_standby = cx.own.clone();
            self.verdict = standby_verdict(cx, now);
            return None;
        };
        if self.owned.replace(holding.epoch) != Some(holding.epoch) {
            self.begin_ownership(cx, now, holding.epoch);
        }
        if cx.own.vip_probe.outage().is_some() {
            self.excused_until = now + REACHABLE_WITHIN;
        }
        self.weigh_clients(cx, now);
        let is_new = now.saturating_since(holding.since) < INHERIT_TIME;
        if !self.judge_vip(cx, now, holding.epoch, is_new) {
            return None;
        }
        let VipVerdict::Unreachable(fault) = &self.verdict else {
            return None;
        };
        let mut failures = fault.failures.iter();
        let is_hearsay = failures.all(|f| f.fault.prevents_handshake());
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
                self.untried_successor(cx, holding.epoch, attempt, accepts)?,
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

    /// Updates the owner's verdict. Returns whether this node is confirmed to be at fault.
    fn judge_vip(&mut self, cx: &Context<'_>, now: Instant, epoch: Epoch, is_new: bool) -> bool {
        let me = cx.settings.me;
        let mut observers: Vec<Observer<'_>> = observers(cx).collect();
        let is_observed = !observers.is_empty();
        // Moving a flood to another node would not help.
        let is_flood = |f: &ProbeFailure| cx.own.vip_probe.overloaded && f.fault.is_timeout();
        let counts = |f: &ProbeFailure| {
            !is_flood(f)
                && !f.is_isolated()
                && !is_unused_in_range(cx, f.at)
                && now >= self.excused_until
        };
        let is_current = |f: &ProbeFailure| f.epoch == epoch && counts(f);
        let facts = &*cx.facts;
        let is_disproved = |at| self.has_clients || self.disproved.contains(&at);
        let stands = |f: &ProbeFailure| !(f.fault.prevents_handshake() && is_disproved(f.at));
        let mut unanimous = failures(facts, &observers, |f| is_current(f) && stands(f), true);
        // The owner's own failures are missing routes, which need no second opinion.
        let own = cx.own.vip_probe.failures.iter().copied();
        unanimous.extend(own.clone().filter(is_current));
        let mut any = failures(facts, &observers, is_current, false);
        any.extend(own.filter(|f| f.epoch == epoch && f.is_isolated()));
        let began = |f: &ProbeFailure| self.unanimous_since.get(&f.at).copied().unwrap_or(now);
        let lasts = |since: Option<Instant>, time| {
            since.is_some_and(|since| now.saturating_since(since) >= time)
        };
        let confirmed = unanimous.iter();
        let mut confirmed = confirmed.filter(|f| lasts(Some(began(f)), CONFIRM_TIME));
        let is_confirmed = confirmed.clone().next().is_some();
        let is_own_fault = confirmed.any(|f| {
            let confirms =
                |(_, seen): &&Observer<'_>| seen.failures.iter().any(|own| own.at == f.at);
            let is_owners =
                !f.fault.is_ambiguous() || observers.iter().filter(confirms).count() >= 2;
            is_owners
                && !self.overridden.contains_key(&f.at)
                && !may_be_application(cx, f, began(f))
        });
        let unanimous_since = unanimous.iter().map(|f| (f.at, began(f))).collect();
        let doubted_since = (!any.is_empty()).then(|| self.doubted_since.unwrap_or(now));
        // A former owner that fails as a standby too has a fault of its own, such as its MTU.
        let fails_again =
            |(_, seen): &Observer<'_>| seen.gave_up && seen.failures.iter().any(is_current);
        let is_doubted = lasts(doubted_since, DOUBT_TIME)
            || (unanimous.is_empty() && observers.iter().any(fails_again));
        // An outage that began under the previous owner lasts until a standby reaches the port.
        let inherited = &self.as_standby.vip_probe;
        let all_reported = cx.term.reports.len() + cx.silent.len() + 1 >= cx.facts.members.len();
        // This node does not know yet which ports of a range are unused.
        let inherits = is_new
            && all_reported
            && inherited
                .failures
                .iter()
                .any(|f| f.fault != ProbeFault::NeverOpen || !is_in_local_range(cx, f.at));
        let unreached = if is_confirmed {
            unanimous
        } else if inherits || matches!(self.verdict, VipVerdict::Unreachable(_)) {
            if inherits {
                observers.push((me, inherited));
            }
            failures(facts, &observers, |f| counts(f) && stands(f), true)
        } else {
            Vec::new()
        };
        let was_observed = !matches!(self.verdict, VipVerdict::Unknown | VipVerdict::Unobserved);
        let is_unobserved = !is_observed && (was_observed || !cx.silent.is_empty());
        // Standbys seem silent during a handover, but keep their failures.
        let unobserved_at = (is_unobserved && !is_new).then_some(now);
        let unobserved_at = unobserved_at.or(self.unobserved_at);
        let is_returning = unobserved_at.is_some() && !lasts(unobserved_at, RETURN_TIME);
        let verdict = if !unreached.is_empty() {
            VipVerdict::Unreachable(vip_fault(cx, &observers, unreached.clone(), true))
        } else if is_doubted {
            VipVerdict::Doubtful(vip_fault(cx, &observers, any, false))
        } else if is_unobserved || is_returning {
            VipVerdict::Unobserved
        } else if is_observed {
            VipVerdict::Reachable
        } else {
            VipVerdict::Unknown
        };
        (self.verdict, self.unreached) = (verdict, unreached);
        (self.unanimous_since, self.doubted_since) = (unanimous_since, doubted_since);
        self.unobserved_at = unobserved_at;
        is_own_fault
    }

    /// A report from an earlier epoch may predate the node's own handover. A node in maintenance
    /// would hand the VIP straight back.
    fn untried_successor(
        &self,
        cx: &Context<'_>,
        epoch: Epoch,
        attempt: Attempt,
        accepts: impl Fn(&VipObservation) -> bool,
    ) -> Option<NodeId> {
        let is_untried = |node: &NodeId| {
            let seen = cx.term.reports.get(node).map(|r| &r.vip_probe);
            seen.is_some_and(|seen| seen.epoch == epoch && accepts(seen))
                && !self.tried.contains_key(&(*node, attempt))
                && cx.facts.admin_of(*node) < AdminState::Maintenance
        };
        let untried = successor::all(cx).filter(is_untried);
        untried.min_by_key(|node| (cx.facts.admin_of(*node), *node))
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
            && !cx.silent.contains(id)
            && cx.facts.members.contains_key(id)
    })
}

fn hears_owner(cx: &Context<'_>, now: Instant) -> bool {
    let silence = SILENCE_MIN.max(cx.settings.lease_answered_every * 3);
    let (owner, heard) = (cx.facts.owner.as_ref(), cx.suspicion.heard_leader());
    owner.zip(heard).is_some_and(|(owner, (leader, at))| {
        (owner.node, owner.epoch) == (leader, Epoch(cx.raft.term))
            && now.saturating_since(at) < silence
    })
}

fn standby_verdict(cx: &Context<'_>, now: Instant) -> VipVerdict {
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
    VipVerdict::Doubtful(vip_fault(cx, &observers, failures, false))
}

/// Whether the program on a direct or local port may be the cause, so that a move would not help.
/// It may be starting. If timeouts `began` long after the takeover, it may be overloaded.
fn may_be_application(cx: &Context<'_>, failure: &ProbeFailure, began: Instant) -> bool {
    let config = &cx.facts.config;
    let mut vips = config.virtual_ips.iter();
    let Some(vip) = vips.find(|vip| vip.address == failure.at.ip()) else {
        return false;
    };
    let has_port = |ports: &[PortRange]| {
        ports
            .iter()
            .any(|p| p.contains(Protocol::Tcp, failure.at.port()))
    };
    let may_be_overload = || failure.fault.is_timeout() && !is_soon_after_takeover(cx, began);
    if matches!(&vip.floating.local_ports, LocalPorts::Listed(ports) if has_port(ports)) {
        return failure.fault == ProbeFault::Refused
            || cx.own.vip_probe.is_closed(failure.at)
            || vip.floating.on_gain.is_some()
            || may_be_overload();
    }
    let local = placement::on_node(&cx.facts, cx.settings.me);
    let mut served = local.flat_map(|place| cx.facts.frontends_of(&place.backend.name));
    served.any(|f| f.is_direct() && f.virtual_ips.contains(&vip.name) && has_port(&f.listeners))
        && may_be_overload()
}

/// Whether the port would pass with a reset, if Windows Firewall let this node send one.
pub fn is_unused_in_range(cx: &Context<'_>, at: SocketAddr) -> bool {
    cx.own.vip_probe.is_closed(at) && is_in_local_range(cx, at)
}

fn is_in_local_range(cx: &Context<'_>, at: SocketAddr) -> bool {
    let has_port =
        |range: &PortRange| range.first < range.last && range.contains(Protocol::Tcp, at.port());
    cx.facts.config.virtual_ips.iter().any(|vip| {
            vip.address == at.ip() && matches!(&vip.floating.local_ports, LocalPorts::Listed(ports) if ports.iter().any(has_port))
        })
}

/// Whether a port that is first reported `at` that time may have failed since the takeover.
fn is_soon_after_takeover(cx: &Context<'_>, at: Instant) -> bool {
    let facts = &*cx.facts;
    let (Some(holding), Some(me)) = (cx.ownership.holding(), facts.members.get(&cx.settings.me))
    else {
        return false;
    };
    let vips = facts.config.virtual_ips.iter();
    let ports: usize = vips.map(|vip| vip_probe::ports(facts, me, vip).len()).sum();
    let more = Duration::from_secs(ports.saturating_sub(RETURN_PORTS) as u64);
    at.saturating_since(holding.since) < RETURN_TIME + more
}

fn vip_fault(
    cx: &Context<'_>,
    observers: &[Observer<'_>],
    failures: Vec<ProbeFailure>,
    is_unanimous: bool,
) -> VipFault {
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
