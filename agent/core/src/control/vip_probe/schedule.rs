//! Decides which ports a standby probes and when, and which failures it reports.
//!
//! Each round probes the first port of one virtual IP, with full-size packets if it is proxied, and
//! the next few of the other ports. The probes of a round run together, because waking up costs
//! more than a probe.

use super::targets::{PortKind, ports, source};
use super::{
    CLIENTS_MAX, ClientPath, FAILURES_MAX, ISOLATED, NativeObservation, ProbeFailure, ProbeFault,
    RouteReport, VipObservation, may_be_routed,
};
use crate::base::id::{Epoch, NodeId};
use crate::base::network::Network;
use crate::base::time::Instant;
use crate::control::vip_segment::has_left_subnet;
use crate::model::Member;
use crate::model::native::REACHABLE_WITHIN;
use crate::state::Facts;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const ROUND_INTERVAL: Duration = Duration::from_secs(3);
/// The interval between rounds while a port fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the owner gets to install this node's MAC address in its rules for direct mode.
/// Until then it would take a probe for a client.
const RULES_INSTALLED_AFTER: Duration = Duration::from_secs(2);
/// Ports in a round, besides the one with full-size packets. Ten ports take three rounds.
const PORTS_PER_ROUND: usize = 3;
/// A port is reported once it has failed repeatedly for this long.
const FAILING_FOR: Duration = Duration::from_millis(1900);
const _: () = assert!(super::SERVED_FOR.as_millis() < FAILING_FOR.as_millis());
/// What passes before a standby reports a port that has begun to fail.
pub(crate) const UNTIL_REPORTED: [Duration; 3] = [ROUND_INTERVAL, super::STEP_TIMEOUT, FAILING_FOR];
/// A node that has never reached a virtual IP slows down after this many attempts.
const FIRST_ATTEMPTS: u32 = 5;
/// It then tries once in this many turns.
const SLOW_TURNS: u32 = 10;

/// One probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeTarget {
    /// One of this member's addresses, by which the proxy recognises the probe.
    pub from: IpAddr,
    pub at: SocketAddr,
    pub kind: PortKind,
    /// The first port of its virtual IP. On a proxied port, the probe sends full-size packets.
    pub full_size: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Reached,
    Failed(ProbeFault),
    /// The result says nothing about the path: this node was paused or had no socket, or the proxy
    /// reset the connection because it is full or handing over.
    Inconclusive,
}

/// What the controller contributes to a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeContext {
    /// The recorded VIP owner is renewing its lease with this node.
    pub hears_owner: bool,
    /// See [`VipObservation::gave_up`].
    pub gave_up: bool,
    /// See [`VipObservation::wants_vip_back`].
    pub wants_vip_back: bool,
    /// The ports that no node reached when this node last owned the VIP.
    pub left_failing: Vec<ProbeFailure>,
    /// On the leader, the clients that earlier owners report.
    pub clients: Vec<ClientPath>,
    /// The possible VIP owners that are known to run. A standby knows only of the owner.
    pub running: Vec<NodeId>,
    /// On the owner, the VIPs that a standby probes without reporting a failure.
    pub passing: Vec<IpAddr>,
}

/// The probing state of one node.
#[derive(Debug)]
pub struct Schedule {
    me: NodeId,
    is_enabled: bool,
    /// This node could own the VIP in the kernel, so it is on the VIP's segment.
    shares_segment: bool,
    owner: Option<(NodeId, Epoch)>,
    /// When this node learned of `owner`.
    owner_since: Instant,
    /// When this node first found itself in the table of direct mode.
    listed_since: Option<Instant>,
    /// The ports without a listener in the last two rounds, in native mode.
    closed: Option<[BTreeSet<SocketAddr>; 2]>,
    next_round: Instant,
    began: Instant,
    /// Counts the rounds, for the rotation.
    round: usize,
    gave_up: bool,
    wants_vip_back: bool,
    may_have_routes: bool,
    addresses: BTreeMap<IpAddr, Access>,
    failing: BTreeMap<SocketAddr, Failing>,
    /// Unlike `addresses`, this outlasts a change of owner.
    routes: BTreeMap<IpAddr, RouteReport>,
    /// No probe has passed since the round in which the first port failed.
    reaches_nothing: bool,
    /// The direct and local ports that have passed.
    proven: BTreeSet<SocketAddr>,
    /// The clients to report.
    clients: Vec<ClientPath>,
    /// The clients' networks to which this node had no route when it last owned the VIP.
    unrouted: BTreeSet<Network>,
    /// They were at least half of the networks that need a route.
    is_widespread: bool,
}

/// Whether this node's failures say anything about a virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// The node is in the VIP's subnet, but has no result yet.
    Expected,
    /// The network may keep this node from the VIP by design. Failures are ignored until it has
    /// reached the current owner.
    Unproven {
        turns: u32,
    },
    Watched,
    /// Something accepted the first probe but did not greet. Behind NAT that is the application, so
    /// the node stops until the owner changes.
    Abandoned,
}

#[derive(Clone, Copy, Debug, Default)]
struct Failing {
    /// The fault is not [`ProbeFault::NeverOpen`].
    was_open: bool,
    /// The port is in a range and has never passed. Behind Windows Firewall, an unused port never does.
    may_be_unused: bool,
    /// When the current series of failed probes began.
    since: Option<Instant>,
    reported: Option<ProbeFailure>,
}

impl Failing {
    /// Whether the port is probed every second, and not only in its turn.
    const fn is_retried(&self) -> bool {
        !self.may_be_unused || self.reported.is_none()
    }
}

impl Schedule {
    /// A disabled schedule has no targets, but still reports what the controller contributes.
    pub const fn new(me: NodeId, is_enabled: bool, shares_segment: bool) -> Self {
        Schedule {
            me,
            is_enabled,
            shares_segment,
            owner: None,
            owner_since: Instant::ZERO,
            listed_since: None,
            closed: None,
            next_round: Instant::ZERO,
            began: Instant::ZERO,
            round: 0,
            gave_up: false,
            wants_vip_back: false,
            may_have_routes: false,
            addresses: BTreeMap::new(),
            failing: BTreeMap::new(),
            routes: BTreeMap::new(),
            reaches_nothing: false,
            proven: BTreeSet::new(),
            clients: Vec::new(),
            unrouted: BTreeSet::new(),
            is_widespread: false,
        }
    }

    /// Whether to call [`Schedule::begin`]. Ask about once a second.
    pub fn is_due(&self, now: Instant, facts: &Facts) -> bool {
        // The tolerance keeps a poll that is slightly early from delaying the round.
        let is_time = now + RETRY_INTERVAL / 4 >= self.next_round;
        is_time || owner(facts) != self.owner
    }

    /// Begins a round and returns its probes.
    pub fn begin(&mut self, now: Instant, facts: &Facts, cx: &ProbeContext) -> Vec<ProbeTarget> {
        (self.began, self.gave_up, self.wants_vip_back) = (now, cx.gave_up, cx.wants_vip_back);
        let mut faults = cx.left_failing.iter().map(|failure| failure.fault);
        self.may_have_routes = cx.gave_up && faults.all(ProbeFault::prevents_handshake);
        self.follow_owner(facts, cx);
        self.list_routes(facts);
        let is_listed = facts.direct.nodes.contains_key(&self.me);
        self.listed_since = is_listed.then(|| self.listed_since.unwrap_or(now));
        let is_standby = self.owner.is_some_and(|(node, _)| node != self.me);
        let member = facts.members.get(&self.me);
        let Some(member) = member.filter(|_| self.is_enabled && is_standby) else {
            self.addresses.clear();
            self.failing.clear();
            return Vec::new();
        };
        let all = self.targets(facts, member);
        let is_configured = |at: &SocketAddr| all.iter().any(|target| target.at == *at);
        self.failing.retain(|at, _| is_configured(at));
        self.proven.retain(is_configured);
        self.addresses
            .retain(|ip, _| all.iter().any(|target| target.at.ip() == *ip));
        for route in self.routes.values_mut() {
            route.failure.take_if(|failure| !is_configured(&failure.at));
        }
        if !cx.hears_owner {
            return Vec::new();
        }
        let is_new = self
            .listed_since
            .is_some_and(|since| now < since + RULES_INSTALLED_AFTER);
        if is_new && all.iter().any(|target| target.kind == PortKind::Direct) {
            return Vec::new();
        }
        self.round = self.round.wrapping_add(1);
        let (first, other): (Vec<_>, Vec<_>) = all.iter().partition(|target| target.full_size);
        let is_watched = |target: &&ProbeTarget| {
            let access = self.addresses.get(&target.at.ip());
            matches!(access, Some(Access::Expected | Access::Watched))
        };
        let other: Vec<&ProbeTarget> = other.into_iter().filter(is_watched).collect();
        let awaits_route = |target: &ProbeTarget| {
            let route = self.routes.get(&target.at.ip());
            target.full_size && route.is_some_and(RouteReport::is_waiting)
        };
        let retries = all.iter().filter(|t| {
            self.failing.get(&t.at).is_some_and(Failing::is_retried) || awaits_route(t)
        });
        let mut chosen: Vec<ProbeTarget> = retries.copied().collect();
        let turns = turn(&first, self.round, 1).chain(turn(&other, self.round, PORTS_PER_ROUND));
        for target in turns {
            if !chosen.contains(&target) && self.takes_turn(target.at.ip()) {
                chosen.push(target);
            }
        }
        chosen
    }

    /// On the owner, looks up the routes to the clients that this node has `served` and to those of
    /// earlier owners, except in the subnet of a VIP. Call it once in each round.
    pub fn check_routes(
        &mut self,
        facts: &Facts,
        mut served: Vec<ClientPath>,
        cx: &ProbeContext,
        has_route: impl Fn(ClientPath) -> bool,
    ) {
        let is_off_link = |path: &ClientPath| {
            let mut vips = facts.config.virtual_ips.iter();
            !vips.any(|vip| Network::of(vip.address, vip.prefix).contains(path.client))
        };
        served.retain(is_off_link);
        if self.owns_vip() && self.is_enabled {
            let all = served.iter().chain(&cx.clients);
            let networks: BTreeSet<Network> = all.clone().map(ClientPath::network).collect();
            let unrouted = all.filter(|path| !has_route(**path));
            self.unrouted = unrouted.map(ClientPath::network).collect();
            self.is_widespread = self.unrouted.len() * 2 >= networks.len();
        }
        // The majority comes first, so that the next owner finds the same one in the sample.
        served.sort_by_key(|path| self.unrouted.contains(&path.network()) != self.is_widespread);
        served.truncate(CLIENTS_MAX);
        self.clients = served;
    }

    /// In native mode, compares the probed ports with this machine's `listeners`. Call it once in each
    /// round while [`Schedule::owns_vip`]. A port counts as closed for one more round, in which the
    /// standbys withdraw their failures.
    pub fn check_listeners(&mut self, facts: &Facts, member: &Member, listeners: &[SocketAddr]) {
        let probed = facts.config.virtual_ips.iter().flat_map(|vip| {
            ports(facts, member, vip)
                .into_keys()
                .map(|port| SocketAddr::new(vip.address, port))
        });
        let is_open = |at: &SocketAddr| {
            listeners.iter().any(|l| {
                l.port() == at.port()
                    && (l.ip().is_unspecified() || l.ip().to_canonical() == at.ip())
            })
        };
        let [_, last] = self.closed.take().unwrap_or_default();
        self.closed = Some([last, probed.filter(|at| !is_open(at)).collect()]);
    }

    /// Ends the round. `hears_owner` is false if the owner was lost before or during it; its
    /// failures then belong to a failover and are discarded.
    pub fn finish(
        &mut self,
        now: Instant,
        hears_owner: bool,
        outcomes: &[(ProbeTarget, ProbeOutcome)],
    ) {
        if hears_owner {
            let was_failing = self.failing.values().any(|f| f.was_open);
            let mut passed = BTreeSet::new();
            for (target, raw) in outcomes {
                let outcome = self.interpret(target, *raw);
                if outcome == ProbeOutcome::Reached {
                    passed.insert(target.at.ip());
                }
                self.note_route(target, *raw, passed.contains(&target.at.ip()));
                self.note(now, target, outcome);
            }
            self.reaches_nothing = !was_failing || (self.reaches_nothing && passed.is_empty());
        } else {
            self.restart_series();
        }
        while self.failing.len() > FAILURES_MAX {
            // Ports that have never been open must not hide a new failure.
            let least = self
                .failing
                .iter()
                .max_by_key(|(at, f)| (!f.was_open, f.may_be_unused, **at));
            let least = least.map(|(at, _)| *at);
            self.failing.retain(|at, _| Some(*at) != least);
        }
        let is_failing = self.failing.values().any(Failing::is_retried)
            || self.routes.values().any(RouteReport::is_waiting)
            || self.route_failures().next().is_some();
        let interval = if is_failing {
            RETRY_INTERVAL
        } else {
            ROUND_INTERVAL
        };
        self.next_round = self.began + interval;
    }

    /// What this node reports. `overloaded`, `served` and `is_proxy_only` are left to the caller.
    pub fn observation(&self) -> VipObservation {
        let addresses = self.addresses.iter();
        let watched = addresses.filter(|(_, access)| **access == Access::Watched);
        let failures = self.failing.values().filter_map(|f| f.reported);
        VipObservation {
            epoch: self.epoch(),
            watched: watched.map(|(ip, _)| *ip).collect(),
            failures: failures.chain(self.route_failures()).collect(),
            clients: self.clients.clone(),
            routes: self.routes.clone(),
            gave_up: self.gave_up,
            reaches_nothing: self.reaches_nothing && !self.failing.is_empty(),
            wants_vip_back: self.wants_vip_back,
            may_have_routes: self.may_have_routes,
            native: self
                .closed
                .as_ref()
                .map(|[before, last]| NativeObservation {
                    outage: None,
                    closed: before | last,
                }),
            ..VipObservation::default()
        }
    }

    fn route_failures(&self) -> impl Iterator<Item = ProbeFailure> {
        let unrouted = self.unrouted.iter().filter(|_| self.owns_vip());
        let port = if self.is_widespread { 0 } else { ISOLATED };
        unrouted
            .take(FAILURES_MAX)
            .map(move |network| ProbeFailure {
                at: SocketAddr::new(network.address, port),
                fault: ProbeFault::NoReturnRoute,
                epoch: self.epoch(),
            })
    }

    /// Whether this node owned the VIP when the round began.
    pub fn owns_vip(&self) -> bool {
        self.owner.is_some_and(|(node, _)| node == self.me)
    }

    fn epoch(&self) -> Epoch {
        self.owner.map_or(Epoch(0), |(_, epoch)| epoch)
    }

    fn follow_owner(&mut self, facts: &Facts, cx: &ProbeContext) {
        let owner = owner(facts);
        let before = std::mem::replace(&mut self.owner, owner);
        if before == owner {
            return;
        }
        (self.owner_since, self.closed) = (self.began, None);
        if before.is_some_and(|(node, _)| node == self.me) {
            for failure in &cx.left_failing {
                let (since, reported) = (None, Some(*failure));
                self.failing.insert(
                    failure.at,
                    Failing {
                        was_open: true,
                        may_be_unused: false,
                        since,
                        reported,
                    },
                );
                self.addresses.insert(failure.at.ip(), Access::Watched);
            }
        }
        self.restart_series();
        // A route to the VIP may follow the owner late, or lead to one site only.
        let failing = &self.failing;
        self.addresses.retain(|ip, access| {
            // No route follows an address of the nodes' subnet, so this node should still reach it.
            let must_still_work = *access == Access::Watched && has_left_subnet(facts, *ip);
            must_still_work || failing.keys().any(|at| at.ip() == *ip)
        });
    }

    /// Keeps one report for each VIP that may be routed.
    fn list_routes(&mut self, facts: &Facts) {
        let mut known = std::mem::take(&mut self.routes);
        for vip in facts
            .config
            .virtual_ips
            .iter()
            .filter(|vip| may_be_routed(vip))
        {
            let mut route = known.remove(&vip.address).unwrap_or_else(|| {
                // A VIP that has just become routed is no longer expected to answer on the segment.
                self.addresses.remove(&vip.address);
                self.failing.retain(|at, _| at.ip() != vip.address);
                RouteReport::default()
            });
            if self.owns_vip() {
                let is_unprobed = route == RouteReport::default();
                route.began_as_owner |= is_unprobed && self.is_enabled;
                // An owner sends no probes, so it has nothing to wait for.
                if route.is_waiting() {
                    route.failure = None;
                }
            }
            self.routes.insert(vip.address, route);
        }
    }

    /// `has_passed` means that some port of this VIP has passed in this round.
    fn note_route(&mut self, target: &ProbeTarget, outcome: ProbeOutcome, has_passed: bool) {
        let epoch = self.epoch();
        let Some(route) = self.routes.get_mut(&target.at.ip()) else {
            return;
        };
        // The owner's greeting proves the route, so a wrong MTU is an ordinary failure of the port.
        if has_passed || outcome == ProbeOutcome::Failed(ProbeFault::LargePackets) {
            self.addresses.insert(target.at.ip(), Access::Watched);
            route.reached = Some(epoch);
            route.failure = None;
        } else if let ProbeOutcome::Failed(fault) = outcome
            && target.full_size
        {
            route.failure = Some(ProbeFailure {
                at: target.at,
                fault,
                epoch,
            });
            // Behind NAT, further probes would reach the application.
            route.began_as_owner &= fault.prevents_handshake();
        }
    }

    fn restart_series(&mut self) {
        self.failing.retain(|_, failing| {
            failing.since = None;
            failing.reported.is_some()
        });
    }

    /// Every port that this node can probe. Notes the addresses that are new.
    fn targets(&mut self, facts: &Facts, member: &Member) -> Vec<ProbeTarget> {
        let mut all = Vec::new();
        for vip in &facts.config.virtual_ips {
            let Some((from, in_subnet)) = source(member, vip) else {
                continue;
            };
            let access = match in_subnet && self.shares_segment {
                true => Access::Expected,
                false => Access::Unproven { turns: 0 },
            };
            self.addresses.entry(vip.address).or_insert(access);
            let ports = ports(facts, member, vip);
            let first = ports
                .iter()
                .min_by_key(|(_, kind)| **kind != PortKind::Proxied);
            all.extend(ports.iter().map(|(port, kind)| ProbeTarget {
                from,
                at: SocketAddr::new(vip.address, *port),
                kind: *kind,
                full_size: first == Some((port, kind)),
            }));
        }
        all
    }

    fn takes_turn(&mut self, ip: IpAddr) -> bool {
        match self.addresses.get_mut(&ip) {
            Some(Access::Expected | Access::Watched) => true,
            Some(Access::Unproven { turns }) => {
                *turns = turns.wrapping_add(1);
                *turns <= FIRST_ATTEMPTS || turns.is_multiple_of(SLOW_TURNS)
            }
            Some(Access::Abandoned) | None => false,
        }
    }

    /// Judges the outcome on a direct or local port, where no agent answers.
    fn interpret(&mut self, target: &ProbeTarget, outcome: ProbeOutcome) -> ProbeOutcome {
        let is_reset = outcome == ProbeOutcome::Failed(ProbeFault::Refused);
        if target.kind == PortKind::Proxied || outcome == ProbeOutcome::Inconclusive {
            outcome
        } else if outcome == ProbeOutcome::Reached || (is_reset && target.kind.may_refuse()) {
            self.proven.insert(target.at);
            ProbeOutcome::Reached
        } else if self.proven.contains(&target.at) {
            outcome
        } else {
            ProbeOutcome::Failed(ProbeFault::NeverOpen)
        }
    }

    fn note(&mut self, now: Instant, target: &ProbeTarget, outcome: ProbeOutcome) {
        let (at, epoch) = (target.at, self.epoch());
        // The owner of a local port may be in native mode.
        let is_early = matches!(target.kind, PortKind::Local | PortKind::LocalRange)
            && self.began < self.owner_since + REACHABLE_WITHIN;
        let has_worked = self
            .routes
            .get(&at.ip())
            .is_some_and(|route| route.reached.is_some());
        let Some(access) = self.addresses.get_mut(&at.ip()) else {
            return;
        };
        match (outcome, *access) {
            (ProbeOutcome::Reached, _) => {
                *access = Access::Watched;
                self.failing.remove(&at);
            }
            (ProbeOutcome::Inconclusive, _) => {
                self.failing.remove(&at);
            }
            (ProbeOutcome::Failed(fault), Access::Expected | Access::Watched) => {
                *access = Access::Watched;
                let failing = self.failing.entry(at).or_default();
                failing.was_open = fault != ProbeFault::NeverOpen;
                failing.may_be_unused = !failing.was_open && target.kind == PortKind::LocalRange;
                let since = *failing.since.get_or_insert(self.began);
                if since < self.began && now.saturating_since(since) >= FAILING_FOR && !is_early {
                    failing.reported = Some(ProbeFailure { at, fault, epoch });
                }
            }
            (ProbeOutcome::Failed(ProbeFault::Silent | ProbeFault::Foreign), _) if !has_worked => {
                *access = Access::Abandoned;
            }
            (ProbeOutcome::Failed(_), _) => {}
        }
    }
}

fn owner(facts: &Facts) -> Option<(NodeId, Epoch)> {
    facts.owner.as_ref().map(|h| (h.node, h.epoch))
}

/// The `count` targets whose turn it is in `round`.
fn turn<'a>(
    all: &'a [&ProbeTarget],
    round: usize,
    count: usize,
) -> impl Iterator<Item = ProbeTarget> + 'a {
    let start = round.wrapping_mul(count) % all.len().max(1);
    let rotated = all.iter().cycle().skip(start);
    rotated.take(count.min(all.len())).map(|target| **target)
}
