//! Checks that the network has brought each routed VIP to this owner.
//!
//! ```text
//!   takeover --standbys fail--> awaited --grace period--> overdue
//!       `-------------------------`--a probe passes or a client connects--`--> followed
//! ```
//!
//! A route that does not follow moves no VIP, because the next owner would depend on the same
//! network. A route that has worked and is then lost may be this owner's fault, and allows one move.

use crate::base::id::{Epoch, NodeId};
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::vip_probe::{
    ProbeFailure, ProbeFault, RouteFault, RouteReport, VipFault, VipVerdict, is_probably_routed,
    may_be_routed,
};
use crate::model::VirtualIp;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What this node has learned since it last acquired the VIPs.
#[derive(Debug, Default)]
pub struct RouteWatch {
    routes: BTreeMap<IpAddr, Route>,
}

#[derive(Debug, Default)]
struct Route {
    /// The VIP has `routed = true`.
    is_declared: bool,
    /// When this owner first saw `routed = true`.
    declared_at: Instant,
    is_probably_routed: bool,
    /// Some standby fails, whether or not it has ever reached the VIP.
    has_failures: bool,
    /// A standby or a client has reached this owner.
    has_followed: bool,
    /// When a standby last did.
    passed_at: Option<Instant>,
    is_grace_over: bool,
    /// The standbys that should reach this owner and never have, by name.
    waiting: BTreeMap<String, ProbeFailure>,
    /// No standby gets an answer from a VIP that is probably routed.
    is_suspect: bool,
    /// A lost route may be this owner's fault, such as a stopped routing daemon.
    may_move: bool,
}

impl Route {
    fn is_awaited(&self) -> bool {
        !self.has_followed && !self.waiting.is_empty()
    }

    fn is_overdue(&self) -> bool {
        self.is_awaited() && self.is_grace_over
    }

    fn update(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        vip: &VirtualIp,
        epoch: Epoch,
        since: Instant,
    ) {
        let standbys = Vec::from_iter(standbys(cx, vip.address));
        let passes = standbys
            .iter()
            .any(|(_, report)| report.reached == Some(epoch) && report.failure.is_none());
        if passes {
            self.passed_at = Some(now);
        }
        let has_client = cx
            .own
            .vip_probe
            .served
            .iter()
            .any(|at| at.ip() == vip.address);
        self.has_followed |= passes || has_client;

        // Once others get through, a former owner's unproven path is no reason to warn.
        let own = cx
            .own
            .vip_probe
            .routes
            .get(&vip.address)
            .filter(|_| !self.has_followed);
        let waiting: BTreeMap<_, _> = standbys
            .iter()
            .filter_map(|(node, report)| {
                let failure = report.failure.filter(|failure| failure.epoch == epoch)?;
                let is_waiting = report.reached != Some(epoch) && report.should_reach(own);
                is_waiting.then(|| (cx.facts.node_name(*node), failure))
            })
            .collect();
        // Standbys that stop or restart forget their evidence, which is no repair.
        if !waiting.is_empty() || !self.is_overdue() {
            self.waiting = waiting;
        }

        if vip.is_routed() && !self.is_declared {
            self.declared_at = now;
        }
        // The network needs as long to learn a new routed VIP as to follow a move.
        let since = since.max(self.declared_at);
        let grace = vip.follow_within();
        self.is_grace_over = now >= since + grace;
        self.is_declared = vip.is_routed();
        self.is_probably_routed = is_probably_routed(&cx.facts, vip);
        self.has_failures = standbys.iter().any(|(_, report)| report.failure.is_some());
        self.is_suspect = !passes && !standbys.is_empty() && self.is_probably_routed;
        self.may_move = self.passed_at.is_some_and(|at| {
            // An early pass may have come through the previous owner.
            let was_stable = at >= since + grace;
            was_stable && (!vip.is_routed() || now >= at + grace)
        });
    }
}

impl RouteWatch {
    /// This node has owned the VIPs in `epoch` since `since`.
    pub fn update(&mut self, cx: &Context<'_>, now: Instant, epoch: Epoch, since: Instant) {
        let mut known = std::mem::take(&mut self.routes);
        for vip in cx
            .facts
            .config
            .virtual_ips
            .iter()
            .filter(|vip| may_be_routed(vip))
        {
            let mut route = known.remove(&vip.address).unwrap_or_default();
            route.update(cx, now, vip, epoch, since);
            self.routes.insert(vip.address, route);
        }
    }

    /// The VIPs that have not worked since the takeover, also within the grace period.
    pub fn awaited(&self) -> Vec<IpAddr> {
        let awaited = self.routes.iter().filter(|(_, route)| route.is_awaited());
        awaited.map(|(address, _)| *address).collect()
    }

    /// Whether a standby probes every second, and has yet to reach this owner.
    pub fn has_waiting_standby(&self) -> bool {
        self.routes.values().any(|route| !route.waiting.is_empty())
    }

    /// Whether `failure` is the network's, so that another owner would not help.
    pub fn excuses(&self, failure: &ProbeFailure) -> bool {
        // Until the route has followed, even a refusal may come from another machine.
        let is_pending = self
            .routes
            .get(&failure.at.ip())
            .is_some_and(|route| route.is_suspect && !route.has_followed);
        is_pending || self.suspect(failure).is_some_and(|route| !route.may_move)
    }

    fn suspect(&self, failure: &ProbeFailure) -> Option<&Route> {
        let route = self.routes.get(&failure.at.ip())?;
        let fits = match failure.fault {
            // A balancer without a healthy node may refuse connections.
            ProbeFault::Refused => route.is_declared,
            fault => fault.prevents_handshake(),
        };
        (fits && route.is_suspect).then_some(route)
    }

    /// Combines these findings with the verdict on the `ports`. The first rule that applies decides.
    pub fn verdict(&self, cx: &Context<'_>, ports: VipVerdict) -> VipVerdict {
        let fault = |route: &Route| VipFault {
            owner: cx.facts.node_name(cx.settings.me),
            observers: route.waiting.keys().cloned().collect(),
            failures: route.waiting.values().take(1).copied().collect(),
            is_unanimous: !route.has_followed,
            route: route.is_probably_routed.then_some(RouteFault::NotFollowed),
            ..VipFault::default()
        };
        let routes = || self.routes.values();
        if let Some(route) = routes().find(|route| route.is_overdue()) {
            return VipVerdict::Unreachable(fault(route));
        }
        if let VipVerdict::Unreachable(mut fault) = ports {
            let suspect = fault.failures.first().and_then(|first| self.suspect(first));
            fault.route = suspect.map(|_| RouteFault::Lost);
            return VipVerdict::Unreachable(fault);
        }
        if let Some(route) = routes().find(|route| route.is_grace_over && !route.waiting.is_empty())
        {
            return VipVerdict::Doubtful(fault(route));
        }
        // Neither another move nor a restart of every agent may end an announced outage.
        let is_undecided = routes().any(|route| {
            let still_fails = route.has_failures && ports == VipVerdict::Unknown;
            route.is_suspect && !route.has_followed && (still_fails || !route.is_grace_over)
        });
        match ports {
            VipVerdict::Unknown | VipVerdict::Reachable if is_undecided => VipVerdict::Unobserved,
            _ => ports,
        }
    }
}

/// The reports of the reachable standbys about one VIP.
fn standbys<'a>(cx: &Context<'a>, vip: IpAddr) -> impl Iterator<Item = (NodeId, &'a RouteReport)> {
    let reports = cx.term.reports.iter().filter(|(node, _)| {
        **node != cx.settings.me
            && !cx.unreachable.contains(*node)
            && cx.facts.members.contains_key(*node)
    });
    reports.filter_map(move |(node, report)| Some((*node, report.vip_probe.routes.get(&vip)?)))
}
