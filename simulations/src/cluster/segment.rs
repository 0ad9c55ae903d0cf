//! The VIP's network segment: which kernels answer, and each client's ARP cache.
//!
//! A kernel's VIP entry expires on its machine's clock. It outlives a killed or paused agent, but
//! not a power loss. The invariants use this state, never what a node reports.

use super::direct::KernelControl;
use super::plan::Theme;
use super::planted::Planted;
use super::scheduler::{self, world_now};
use super::site::Host;
use super::survivors::wire;
use super::trace;
use super::universe::Universe;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::revert_guard::{Beacon, SegmentProbe};
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery, VipBeacon};
use ha_core::model::{Role, VirtualIp};
use ha_core::routing::gate::Gate;
use ha_core::routing::refusal::RefusedPorts;
use ha_node::environment::{
    Addresses, Boxed, Forwarding, ForwardingUnsupported, InterceptedPorts, ReleaseReason,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Longer than any run, in nanoseconds.
const NEVER: u64 = 1 << 50;

/// What a machine's switch port reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Port {
    #[default]
    Connected,
    /// Nothing, although the port keeps its carrier.
    Dead,
    /// The hosts and a gateway of another segment, or of the other half of a split one.
    OtherSegment,
    /// The other guests of a hypervisor that has lost its uplink.
    NoUplink,
    /// The gateway but no member, as with port isolation.
    GatewayOnly,
}

#[derive(Debug, Default)]
pub struct Segment {
    /// Until when each node's kernel answers, in world time.
    pub answers_until: BTreeMap<usize, u64>,
    /// Nodes that resumed from a freeze, and until when they may overlap with another owner.
    pub woken: BTreeMap<usize, u64>,
    /// The node in each client's ARP cache.
    pub neighbour: Vec<Option<usize>>,
    /// The machines whose ports are not simply connected.
    pub ports: BTreeMap<usize, Port>,
    /// No frame passes between these two machines, not even through the gateway.
    pub dead_path: Option<[usize; 2]>,
    /// Only members answer probes.
    pub has_no_hosts: bool,
    /// The gateway does not, but other hosts do.
    pub is_gateway_down: bool,
    /// The machines whose disk says that a gateway answers.
    pub gateway_known_to: BTreeSet<usize>,
    /// A machine outside the cluster answers for the VIP.
    pub has_foreign_owner: bool,
    /// A machine has had no chance yet to notice the VIP owner.
    pub overlap_allowed: bool,
}

impl Segment {
    pub fn port(&self, node: usize) -> Port {
        self.ports.get(&node).copied().unwrap_or_default()
    }

    pub fn connects(&self, one: usize, other: usize) -> bool {
        let port = self.port(one);
        one != other
            && !self
                .dead_path
                .is_some_and(|ends| ends.contains(&one) && ends.contains(&other))
            && port == self.port(other)
            && matches!(port, Port::Connected | Port::OtherSegment | Port::NoUplink)
    }

    pub fn reaches_gateway(&self, node: usize) -> bool {
        self.hears_gateway(node) && self.port(node) != Port::OtherSegment
    }

    /// Either half of a split segment has a gateway.
    pub fn hears_gateway(&self, node: usize) -> bool {
        let is_cut_off = matches!(self.port(node), Port::Dead | Port::NoUplink);
        !(self.has_no_hosts || self.is_gateway_down || is_cut_off)
    }

    pub fn sees_another_owner(&self, me: usize) -> bool {
        self.owners()
            .into_iter()
            .any(|owner| self.connects(me, owner))
    }

    /// Nodes whose kernel answers now.
    pub fn owners(&self) -> Vec<usize> {
        let now = world_now();
        self.answers_until
            .iter()
            .filter(|(_, until)| **until > now)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Whether a node resumed from a freeze and may still have its old lease.
    pub fn is_woken(&self, node: usize) -> bool {
        let until = self.woken.get(&node);
        until.is_some_and(|until| *until > world_now())
    }
}

/// One node's control of the VIP.
pub struct VipControl {
    me: usize,
    universe: Weak<Universe>,
    pub gate: Arc<Gate>,
    /// `None` in all themes but `site`, so their handovers reset the connections.
    pub host: Option<Arc<Host>>,
    pub refused: Mutex<RefusedPorts>,
    turn: Arc<AtomicU64>,
    planted: Planted,
    /// `None` on a witness, and in all themes but `direct`.
    kernel: Option<Arc<dyn Forwarding>>,
}

impl VipControl {
    pub fn new(me: usize, universe: &Arc<Universe>, planted: Planted) -> Arc<Self> {
        let forwards =
            universe.theme == Theme::Direct && universe.with(|s| s.nodes[me].role == Role::Server);
        let kernel = KernelControl::new(me, Arc::downgrade(universe));
        let gate = Arc::new(Gate::new());
        Arc::new(VipControl {
            kernel: forwards.then(|| Arc::new(kernel) as _),
            me,
            universe: Arc::downgrade(universe),
            host: (universe.theme == Theme::Site).then(|| Host::new(me, gate.clone(), planted)),
            gate,
            refused: Mutex::default(),
            turn: Arc::default(),
            planted,
        })
    }

    /// Checks that a user requested the handover.
    fn check_handover_reason(&self, universe: &Universe) {
        // Other themes have other valid reasons, such as a stalled log or a lost quorum.
        if universe.theme != Theme::Draining || universe.owner() != Some(self.me) {
            return;
        }
        let node = universe.id_of(self.me);
        universe.with(|s| {
            let (moves, ideal) = (&s.invariants.moves, &s.invariants.ideal);
            let outcome = moves.on_handover(ideal, self.me, node, world_now());
            s.check(outcome);
        });
    }
}

impl Addresses for VipControl {
    fn configure(&self, _: &[VirtualIp], _: &[InterceptedPorts]) {}

    fn hold(&self, until: Instant, _: bool) {
        trace::mark(&[b"hold", &[self.me as u8], &until.0.to_le_bytes()]);
        self.turn.fetch_add(1, Ordering::Relaxed);
        self.gate.open(until);
        if let Some(host) = &self.host {
            host.on_hold();
        }
        let Some(universe) = self.universe.upgrade() else {
            return;
        };
        // The kernel's timer runs on this machine's clock.
        let left = scheduler::in_world(until - Instant(scheduler::clock_of(self.me)));
        let left = match self.planted {
            Planted::FenceWithoutLife => NEVER,
            _ => left.as_nanos() as u64,
        };
        universe.claim(self.me, world_now() + left);
    }

    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        trace::mark(&[b"release", &[self.me as u8, why as u8]]);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) + 1;
        let Some(universe) = self.universe.upgrade() else {
            return;
        };
        if why == ReleaseReason::Handover {
            self.check_handover_reason(&universe);
        }
        let has_remainder = self.host.as_ref().is_some_and(|host| host.has_remainder());
        if matches!(why, ReleaseReason::Finish | ReleaseReason::Paused) && has_remainder {
            return done();
        }
        if !matches!(why, ReleaseReason::Handover | ReleaseReason::Finish) {
            if why == ReleaseReason::Paused && self.planted != Planted::PauseResetsJobs {
                match &self.host {
                    Some(host) => host.pause(),
                    None => self.gate.pause(),
                }
            } else {
                self.gate.close();
            }
            universe.give_up(self.me);
            return done();
        }
        let (me, turns, gate, planted) =
            (self.me, self.turn.clone(), self.gate.clone(), self.planted);
        let host = self.host.clone();
        scheduler::spawn_on(me, async move {
            if planted == Planted::ReleasedBeforeAway {
                done();
                scheduler::sleep(Duration::from_millis(60)).await;
                universe.give_up(me);
                return;
            }
            // The time that the proxy takes to finish or close its sessions.
            scheduler::sleep(Duration::from_millis(scheduler::between(2, 12))).await;
            if turns.load(Ordering::Relaxed) == turn {
                match host {
                    Some(host) => host.hand_over(why),
                    None => gate.close(),
                }
                universe.give_up(me);
                done();
            }
        });
    }

    fn refuse(&self, ports: &RefusedPorts) {
        if self.planted != Planted::AcceptsWithoutServer {
            lock(&self.refused).clone_from(ports);
        }
    }

    fn announce(&self) {
        trace::mark(&[b"announce", &[self.me as u8]]);
        if let Some(universe) = self.universe.upgrade() {
            universe.announce(self.me);
        }
    }

    fn survey(&self, _: Vec<IpAddr>) -> Boxed<SegmentProbe> {
        let (me, universe, planted) = (self.me, self.universe.clone(), self.planted);
        Box::pin(async move {
            scheduler::sleep(Duration::from_millis(250)).await;
            let Some(universe) = universe.upgrade() else {
                return SegmentProbe::Silent;
            };
            universe.with(|s| {
                if s.segment.port(me) == Port::Dead && planted != Planted::ClaimsOnSilence {
                    SegmentProbe::Silent
                } else if s.segment.sees_another_owner(me) && planted != Planted::YieldsToAnyMember
                {
                    SegmentProbe::Claimed
                } else {
                    SegmentProbe::Free
                }
            })
        })
    }

    fn broadcast(&self, beacon: Beacon) {
        let Some(universe) = self
            .universe
            .upgrade()
            .filter(|_| self.planted != Planted::BeaconsLost)
        else {
            return;
        };
        for node in (1..=universe.spare()).filter(|n| {
            universe.with(|s| s.segment.connects(self.me, *n) && s.nodes[*n].host.is_some())
        }) {
            if let Some(running) = universe.running(node) {
                scheduler::spawn_on(node, async move {
                    running.consensus.history().on_beacon(beacon)
                });
            }
        }
    }

    fn query_segment(&self, query: SegmentQuery) -> Boxed<SegmentAnswer> {
        match self.universe.upgrade() {
            Some(universe) => Box::pin(wire::query(universe, self.me, query)),
            None => Box::pin(std::future::pending()),
        }
    }

    fn send_beacon(&self, beacon: VipBeacon) {
        if let Some(universe) = self.universe.upgrade() {
            wire::broadcast(&universe, self.me, beacon);
        }
    }

    fn knows_gateway(&self) -> bool {
        let universe = self.universe.upgrade();
        self.planted != Planted::ForgetsGateway
            && universe.is_some_and(|u| u.with(|s| s.segment.gateway_known_to.contains(&self.me)))
    }

    fn remember_gateway(&self, is_known: bool) {
        if let Some(universe) = self.universe.upgrade() {
            universe.with(|s| match is_known {
                true => s.segment.gateway_known_to.insert(self.me),
                false => s.segment.gateway_known_to.remove(&self.me),
            });
        }
    }

    fn forwarding(&self) -> Result<Arc<dyn Forwarding>, ForwardingUnsupported> {
        self.kernel
            .clone()
            .ok_or(ForwardingUnsupported::NoKernelAddresses)
    }

    fn fence(&self) -> String {
        "simulated kernel".to_owned()
    }
}
