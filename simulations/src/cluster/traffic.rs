//! Clients that find the VIP through their ARP cache and are routed by the product's dispatch.

use super::configuration::EXPIRE;
use super::connection::Connection;
use super::machine::Running;
use super::planted::Planted;
use super::scheduler::{self, WORLD, world_now};
use super::slots::Carried;
use super::universe::{CLIENTS, Universe, VIP};
use super::world::wall_of;
use ha_core::base::time::Instant;
use ha_core::model::Protocol;
use ha_core::routing::balance::RoundRobinStates;
use ha_core::routing::dispatch::{Dispatch, DispatchContext, Step, StepResult};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Connections per thousand that come from a new address.
const NEW_CLIENTS: u64 = 20;
/// The same if servers have few slots, because a new client may use any server.
const NEW_CLIENTS_PER_BURST: u64 = 300;
/// A client's connection timeout.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// Connections per thousand before which a client waits until its binding has almost expired.
const STAY_AWAY: u64 = 10;
const PORTS: [u16; 4] = [5012, 5014, 5019, 5022];

/// When each client was last served, in world time.
pub type Served = Arc<std::sync::Mutex<Vec<u64>>>;

/// Starts all clients. They run until the end.
pub fn start(universe: &Arc<Universe>) -> Served {
    let served: Served = Arc::new(std::sync::Mutex::new(vec![0; CLIENTS]));
    for client in 0..CLIENTS {
        let (universe, served) = (universe.clone(), served.clone());
        scheduler::spawn_on(WORLD, async move {
            let mut who = client;
            let new_clients = match universe.slots_each {
                0 => NEW_CLIENTS,
                _ => NEW_CLIENTS_PER_BURST,
            };
            loop {
                scheduler::world_ms(scheduler::between(50, 500)).await;
                // Sometimes the client takes a new address.
                if scheduler::happens(new_clients) {
                    who += CLIENTS;
                }
                if scheduler::happens(STAY_AWAY) {
                    let expire = EXPIRE.as_millis() as u64;
                    scheduler::world_ms(scheduler::between(expire * 8 / 10, expire * 97 / 100))
                        .await;
                }
                if come(&universe, client, who).await {
                    served
                        .lock()
                        .unwrap_or_else(std::sync::PoisonError::into_inner)[client] = world_now();
                }
            }
        });
    }
    served
}

/// Makes one connection and returns whether a server answered.
async fn come(universe: &Arc<Universe>, client: usize, who: usize) -> bool {
    let Some(node) = universe.with(|s| s.segment.neighbour[client]) else {
        return resolve(universe, client).await;
    };
    scheduler::world_ms(1).await;
    let running = universe.running(node).filter(|_| {
        universe.with(|s| {
            s.segment.owners().contains(&node) || universe.planted == Planted::ProxyIgnoresLease
        })
    });
    let Some(running) = running else {
        return resolve(universe, client).await;
    };
    let (at, port) = (
        universe.clone(),
        PORTS[scheduler::below(PORTS.len() as u64) as usize],
    );
    let session = scheduler::spawn_on(
        node,
        async move { serve(&at, node, &running, who, port).await },
    );
    matches!(tokio::time::timeout(PATIENCE, session).await, Ok(Ok(true)))
}

/// Refreshes the client's ARP cache after a failed connection.
async fn resolve(universe: &Arc<Universe>, client: usize) -> bool {
    scheduler::world_ms(scheduler::between(200, 1000)).await;
    universe.with(|s| s.segment.neighbour[client] = s.segment.owners().first().copied());
    false
}

pub(super) fn address_of(client: usize) -> IpAddr {
    let [.., high, middle, low] = (client as u32).to_be_bytes();
    IpAddr::from([10, 64 | high, middle, low])
}

/// Follows the proxy's steps: gate, choice, binding, connection.
async fn serve(
    universe: &Arc<Universe>,
    me: usize,
    running: &Running,
    client: usize,
    port: u16,
) -> bool {
    let now = || Instant(scheduler::clock_of(me));
    let ignores = universe.planted == Planted::ProxyIgnoresLease;
    let may_serve = || ignores || running.vip_control.gate.is_open(now());
    if !may_serve() {
        return false;
    }
    let closings = running.vip_control.gate.closings();
    let is_cut = || !may_serve() || (!ignores && running.vip_control.gate.closings() != closings);
    let mut connection = Connection::of(universe, me, running, client);
    let mut dispatch = Dispatch::new(
        Protocol::Tcp,
        address_of(client),
        SocketAddr::new(VIP, port),
    );
    let (mut turns, mut happened) = (RoundRobinStates::default(), StepResult::Arrived);
    loop {
        let view = connection.seen();
        let chooses = !matches!(happened, StepResult::Bound(_));
        let step = dispatch.step(
            happened,
            &mut DispatchContext {
                view: &view,
                now: wall_of(me),
                turns: &mut turns,
                loads: &mut Carried(&running.slots),
                pending: &*running.binder,
            },
        );
        if chooses
            && matches!(
                step,
                Step::Bind { .. } | Step::Refresh(..) | Step::Reserve(_) | Step::Wait(_)
            )
        {
            connection.decided_from(view);
        }
        if is_cut() || connection.is_left() {
            return false;
        }
        happened = match step {
            Step::Forward(forward) => return connection.forward(&forward, closings),
            Step::GiveUp(_) => return false,
            other => match connection.carry_out(other, &dispatch, &is_cut).await {
                Some(happened) => happened,
                None => return false,
            },
        };
    }
}
