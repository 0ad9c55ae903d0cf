//! Implements the product's `Environment` for one simulated node.

use super::disk::Disk;
use super::machine::Service;
use super::network::{self, Sender};
use super::planted::Planted;
use super::scheduler;
use super::segment::VipControl;
use super::survivors::wire;
use super::tamper;
use super::universe::{EPOCH_MS, Universe};
use ha_core::base::expiry_clock::ExpiryClock;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::revert_guard::{HistoryReply, HistoryRequest};
use ha_core::control::survivor::VipBeacon;
use ha_core::control::warm_up::ListenerRecord;
use ha_core::model::check::{CheckResult, Probe, Shortage};
use ha_node::environment::{
    Boxed, Call, CallError, CallTarget, Clock, Environment, Peers, Prober, Tasks,
};
use std::sync::Arc;
use std::time::Duration;

/// Longer than any lease grant, in nanoseconds.
const AHEAD: u64 = 2_000_000_000;

/// A timeout that suffices only for small messages.
const HURRY: Duration = Duration::from_millis(150);

pub struct NodeWorld {
    pub me: usize,
    /// The node's ID when this process started.
    pub id: NodeId,
    pub universe: Arc<Universe>,
    pub disk: Disk,
    pub vip_control: Arc<VipControl>,
    pub expiry_clock: ExpiryClock,
}

pub fn node_now() -> Instant {
    Instant(scheduler::clock_of(scheduler::current()))
}

/// A node's wall clock. Clocks are slightly skewed, as with NTP, unless one was set back.
pub fn wall_of(node: usize) -> Timestamp {
    let right = EPOCH_MS + scheduler::world_now() / 1_000_000 + 7 * node as u64;
    Timestamp(right.saturating_add_signed(-scheduler::wall_behind(node)))
}

impl NodeWorld {
    pub fn outside(self: &Arc<Self>) -> Environment {
        Environment {
            clock: self.clone(),
            tasks: self.clone(),
            peers: self.clone(),
            prober: self.clone(),
            store: Arc::new(self.disk.clone()),
            addresses: self.vip_control.clone(),
        }
    }
}

impl Clock for NodeWorld {
    fn now(&self) -> Instant {
        let ahead = if tamper::is_unguarded() { AHEAD } else { 0 };
        Instant(scheduler::clock_of(self.me) + ahead)
    }

    fn wall(&self) -> Timestamp {
        let wrong = if self.universe.planted == Planted::WallClockAhead {
            20_000
        } else {
            0
        };
        Timestamp(wall_of(self.me).0 + wrong)
    }

    fn expiry_time(&self) -> Timestamp {
        match self.universe.planted {
            Planted::ExpiresByWallClock => self.wall(),
            _ => self.expiry_clock.read(self.now(), self.wall()),
        }
    }

    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(scheduler::sleep(duration))
    }
}

impl Tasks for NodeWorld {
    fn spawn(&self, name: &'static str, task: Boxed<()>) {
        scheduler::spawn_named(self.me, name, task);
    }
}

impl Peers for NodeWorld {
    fn history(
        &self,
        to: CallTarget,
        request: HistoryRequest,
        within: Duration,
    ) -> Boxed<Result<HistoryReply, CallError>> {
        let from = Sender {
            node: self.me,
            id: self.id,
        };
        Box::pin(network::history(
            self.universe.clone(),
            from,
            to,
            request,
            within,
        ))
    }

    fn send_beacon(&self, to: CallTarget, beacon: VipBeacon) -> Boxed<()> {
        if let Some(target) = self.universe.node_at(&to.at) {
            wire::send_to_peer(&self.universe, self.me, target, beacon);
        }
        Box::pin(std::future::ready(()))
    }

    fn call(
        &self,
        to: CallTarget,
        call: Call,
        body: Vec<u8>,
        within: Duration,
    ) -> Boxed<Result<Vec<u8>, CallError>> {
        let hurries = self.universe.planted == Planted::LargeInAHurry;
        let within = match call {
            Call::AppendEntries | Call::InstallSnapshot if hurries => within.min(HURRY),
            Call::Vote if self.universe.planted == Planted::IgnoresLateVotes => HURRY,
            _ => within,
        };
        let watched = match call {
            Call::CarryOver => self
                .vip_control
                .host
                .clone()
                .zip(self.universe.node_at(&to.at)),
            _ => None,
        };
        let reply: Boxed<Result<Vec<u8>, CallError>> = Box::pin(network::call(
            self.universe.clone(),
            Sender {
                node: self.me,
                id: self.id,
            },
            to,
            call,
            body,
            within,
        ));
        match watched {
            Some((host, to)) => Box::pin(super::site::watch_list(
                self.universe.clone(),
                host,
                to,
                reply,
            )),
            None => reply,
        }
    }
}

impl Prober for NodeWorld {
    fn listeners(&self) -> Boxed<Option<Vec<std::net::SocketAddr>>> {
        Box::pin(std::future::ready(super::site::listeners(
            &self.universe,
            self.me,
        )))
    }

    fn identify_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        let record = super::site::identify_listeners(&self.universe, self.me);
        Box::pin(std::future::ready(record))
    }

    fn saved_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        let record = super::site::saved_listeners(&self.universe, self.me);
        Box::pin(std::future::ready(record))
    }

    fn save_listeners(&self, record: ListenerRecord) -> Boxed<()> {
        super::site::save_listeners(&self.universe, self.me, record);
        Box::pin(std::future::ready(()))
    }

    fn shortage(&self) -> Boxed<Option<Shortage>> {
        let shortage = super::site::shortage(&self.universe, self.me);
        Box::pin(std::future::ready(shortage))
    }

    fn probe(&self, probe: Probe) -> Boxed<CheckResult> {
        let (universe, me) = (self.universe.clone(), self.me);
        if let Some(setup) = universe.site.clone() {
            return Box::pin(super::site::probe(universe, setup, me, probe));
        }
        let within = scheduler::in_world(probe.within);
        Box::pin(async move {
            let Some(target) = universe.node_with(probe.address) else {
                return CheckResult::refused();
            };
            let hop = |from, to| {
                if from == to {
                    // Local traffic bypasses the network.
                    return Some(Duration::ZERO);
                }
                universe.with(|s| s.network.hop(from, to))
            };
            let (there, back) = (hop(me, target), hop(target, me));
            let reached = there
                .zip(back)
                .filter(|_| universe.with(|s| s.nodes[target].powered));
            let service = universe.with(|s| s.nodes[target].service);
            match (reached, service) {
                (Some((there, back)), Service::Up | Service::Refusing)
                    if there + back <= within =>
                {
                    tokio::time::sleep(there + back).await;
                    if service == Service::Up {
                        CheckResult::connected()
                    } else {
                        CheckResult::refused()
                    }
                }
                _ => {
                    tokio::time::sleep(within).await;
                    CheckResult::timed_out()
                }
            }
        })
    }
}
