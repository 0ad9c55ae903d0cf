//! Implements the product's `Forwarding` on the model kernel, for one run of an agent.

use super::kernel::{Kernel, Socket, mac_of};
use super::packets::PORT;
use super::{BACKEND, MS, machine_at, tamper};
use crate::cluster::network::Network;
use crate::cluster::scheduler::{self, between, happens, world_now};
use crate::cluster::state::State;
use crate::cluster::trace;
use crate::cluster::universe::{Universe, VIP};
use ha_core::control::direct::{DirectProbe, DirectProbeError, DirectProbeResult};
use ha_core::routing::direct::{DirectConnection, DirectPlan, SeenClient, StickyChange};
use ha_core::state::direct::Link;
use ha_node::environment::{Boxed, Forwarding, ForwardingError};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Installs per thousand that take up to 400 ms without a fault.
const SLOW_INSTALLS: u64 = 100;
/// Listings of sockets per thousand that take up to a second.
const SLOW_LISTINGS: u64 = 20;

#[derive(Clone)]
pub struct KernelControl {
    me: usize,
    universe: Weak<Universe>,
    requested: Arc<Mutex<Requested>>,
}

/// What the agent has asked for in this run.
#[derive(Default)]
struct Requested {
    has_backends: bool,
    /// The changes that no install has applied yet.
    sticky: Vec<StickyChange>,
    /// An install of this run has succeeded.
    has_installed: bool,
}

/// Makes the installs of a node wait for `lasts` milliseconds.
pub async fn stall_installs(universe: &Universe, node: usize, lasts: u64) {
    universe.with(|s| s.direct.machines[node].stalled_until = world_now() + lasts * MS);
    scheduler::world_ms(lasts).await;
}

/// Makes the installs of a node fail for `lasts` milliseconds.
pub async fn fail_installs(universe: &Universe, node: usize, lasts: u64) {
    universe.with(|s| s.direct.machines[node].failing_until = world_now() + lasts * MS);
    scheduler::world_ms(lasts).await;
}

impl KernelControl {
    pub fn new(me: usize, universe: Weak<Universe>) -> KernelControl {
        KernelControl {
            me,
            universe,
            requested: Arc::default(),
        }
    }

    fn universe(&self) -> Arc<Universe> {
        let universe = self.universe.upgrade();
        universe.expect("a task runs only while its universe exists")
    }

    fn requested(&self) -> MutexGuard<'_, Requested> {
        self.requested
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn with_kernel<T>(&self, act: impl FnOnce(&mut Kernel) -> T) -> T {
        self.universe()
            .with(|s| act(&mut s.direct.machines[self.me].kernel))
    }

    /// The kernel's transaction.
    fn commit(&self, plan: &Arc<DirectPlan>) -> Result<(), ForwardingError> {
        let (universe, me, mut requested) = (self.universe(), self.me, self.requested());
        universe.with(|s| {
            let machine = &mut s.direct.machines[me];
            let fails = machine.failing_until > world_now();
            let kernel = &mut machine.kernel;
            kernel.pending -= 1;
            kernel.error = fails.then(|| "the kernel refused the rules".to_owned());
            if let Some(error) = &kernel.error {
                return Err(ForwardingError::Kernel(error.clone()));
            }
            let is_first = !std::mem::replace(&mut requested.has_installed, true);
            if is_first {
                kernel.sticky.clear();
            }
            for plan in tamper::plans(universe.planted, kernel, plan, is_first) {
                replace_rules(s, me, plan);
            }
            let kernel = &mut s.direct.machines[me].kernel;
            for change in requested.sticky.drain(..) {
                match change.server.filter(|_| tamper::mirrors(universe.planted)) {
                    Some(server) => kernel.sticky.insert(change.client, server),
                    None => kernel.sticky.remove(&change.client),
                };
            }
            if kernel.backend().is_none_or(|b| b.sticky.is_none()) {
                kernel.forget_clients();
            }
            Ok(())
        })
    }
}

fn replace_rules(s: &mut State, me: usize, plan: Arc<DirectPlan>) {
    let kernel = &mut s.direct.machines[me].kernel;
    if kernel.number() != plan.number {
        trace::note(&format!("node-{me} installed table {}", plan.number));
    }
    kernel.plan = Some(plan);
    if !kernel.serves() {
        let numbers: Vec<u64> = kernel.sockets.keys().copied().collect();
        for number in numbers {
            reset_socket(s, me, number, "removed its server");
        }
    }
}

/// Returns whether the socket existed. The client finds out when it next sends.
fn reset_socket(s: &mut State, me: usize, number: u64, why: &str) -> bool {
    let kernel = &mut s.direct.machines[me].kernel;
    let Some(socket) = kernel.sockets.remove(&number) else {
        return false;
    };
    let table = kernel.number();
    s.counts.add("connections reset by their node");
    if socket.must_survive() {
        s.check(Err(format!(
            "reset: node-{me} {why} with table {table} and ended connection {number}"
        )));
    }
    true
}

fn listed((number, socket): (&u64, &Socket)) -> DirectConnection {
    DirectConnection {
        cookie: *number,
        client: SocketAddr::new(socket.client, *number as u16),
        local: SocketAddr::new(VIP, PORT),
        bytes_in: 0,
        bytes_out: 0,
        idle: Duration::ZERO,
    }
}

impl Forwarding for KernelControl {
    fn install(
        &self,
        plan: Arc<DirectPlan>,
        sticky: Vec<StickyChange>,
    ) -> Boxed<Result<(), ForwardingError>> {
        let mut requested = self.requested();
        requested.has_backends = !plan.backends.is_empty();
        requested.sticky.extend(sticky);
        self.with_kernel(|kernel| kernel.pending += 1);
        let this = self.clone();
        Box::pin(async move {
            let takes = between(1, if happens(SLOW_INSTALLS) { 400 } else { 20 });
            scheduler::world_ms(takes).await;
            let stalled_until = |s: &mut State| s.direct.machines[this.me].stalled_until;
            let until = this.universe().with(stalled_until);
            scheduler::world_ms(until.saturating_sub(world_now()) / MS).await;
            let result = this.commit(&plan);
            // The agent may crash after the commit, before the call returns.
            scheduler::world_ms(between(0, 3)).await;
            result
        })
    }

    fn links(&self) -> Vec<Link> {
        let link = Link {
            vip: VIP,
            mac: mac_of(self.me),
            address: self.universe().address_of(self.me),
        };
        Vec::from_iter(self.requested().has_backends.then_some(link))
    }

    fn problem(&self) -> Option<String> {
        self.with_kernel(|kernel| kernel.error.clone())
    }

    fn seen_clients(&self) -> Boxed<Result<Vec<SeenClient>, ForwardingError>> {
        let seen = self.with_kernel(Kernel::all_seen).into_iter();
        let seen = seen.map(|(client, server)| SeenClient {
            backend: BACKEND.into(),
            client,
            server,
        });
        Box::pin(std::future::ready(Ok(seen.collect())))
    }

    fn connections(&self) -> Boxed<Result<Vec<DirectConnection>, ForwardingError>> {
        let this = self.clone();
        Box::pin(async move {
            // A slow listing may show the sockets of its start or of its end.
            let takes = between(1, if happens(SLOW_LISTINGS) { 1000 } else { 4 });
            let before = between(0, takes);
            scheduler::world_ms(before).await;
            let found = this.with_kernel(|kernel| {
                kernel.expire_handshakes();
                kernel.sockets.iter().map(listed).collect()
            });
            scheduler::world_ms(takes - before).await;
            Ok(found)
        })
    }

    fn reset(&self, connections: Vec<DirectConnection>) -> Boxed<Result<usize, ForwardingError>> {
        let this = self.clone();
        Box::pin(async move {
            scheduler::world_ms(between(1, 4)).await;
            this.universe().with(|s| {
                let reset = |c: &&DirectConnection| {
                    reset_socket(s, this.me, c.cookie, "stopped its server")
                };
                Ok(connections.iter().filter(reset).count())
            })
        })
    }

    fn probe(&self, probe: DirectProbe) -> Boxed<DirectProbeResult> {
        let (me, to) = (self.me, machine_at(probe.address));
        let timeout: u64 = DirectProbe::ROUNDS_MS.iter().sum();
        let takes = self.universe().with(|s| {
            s.counts.add("direct probes");
            let kernel = &s.direct.machines[to].kernel;
            let accepts = to == s.direct.receive_only() || kernel.accepts_from(me);
            first_answer(&s.network, me, to).filter(|ms| accepts && *ms < timeout)
        });
        Box::pin(async move {
            scheduler::world_ms(takes.unwrap_or(timeout)).await;
            let answer = takes.map(|_| mac_of(to));
            answer
                .ok_or_else(|| DirectProbeError::of_server("it does not answer a forwarded packet"))
        })
    }
}

/// The milliseconds until a probe gets its first answer. It repeats its request in each round.
fn first_answer(network: &Network, from: usize, to: usize) -> Option<u64> {
    let round_trip = || Some(network.hop(from, to)? + network.hop(to, from)?);
    let mut sent_at = 0;
    for wait in DirectProbe::ROUNDS_MS {
        if let Some(takes) = round_trip() {
            return Some(sent_at + takes.as_millis() as u64);
        }
        sent_at += wait;
    }
    None
}
