//! TCP clients that connect, send for a while and close, and repeat each unanswered packet.

use super::MS;
use super::packets::{self, Packet, Reply};
use super::variant::{PINNED, PINNED_AT_TIMES};
use crate::cluster::scheduler::{self, WORLD, between, happens, world_now};
use crate::cluster::state::State;
use crate::cluster::trace;
use crate::cluster::traffic::address_of;
use crate::cluster::universe::Universe;
use std::sync::Arc;

pub(super) const CLIENTS: usize = 10;
/// The clients below this number keep their address. The others often take a new one.
pub(super) const REGULARS: usize = 6;
/// The retransmission timeout, in milliseconds.
const RETRY_MS: u64 = 200;
/// In a calm cluster with a usable server, no kernel drops a SYN after this many milliseconds.
const CONNECTED_WITHIN: u64 = 3000;
/// The client's connection timeout, in milliseconds.
const PATIENCE_MS: u64 = 4000;
/// Connections per thousand that last for seconds.
const LASTING: u64 = 250;

pub(super) fn start(universe: &Arc<Universe>) {
    for client in 0..CLIENTS {
        scheduler::spawn_on(WORLD, run(universe.clone(), client));
    }
}

async fn run(universe: Arc<Universe>, client: usize) {
    let mut who = client;
    loop {
        scheduler::world_ms(between(10, 300)).await;
        if client >= REGULARS && happens(500) {
            who += CLIENTS;
        }
        let connection = universe.with(|s| {
            s.direct.connections += 1;
            s.direct.open.insert(s.direct.connections);
            s.direct.connections
        });
        let mut packet = Packet {
            connection,
            client,
            address: address_of(who),
            server: None,
            has_cookie: false,
        };
        let is_complete = connect(&universe, &mut packet).await && talk(&universe, packet).await;
        universe.with(|s| {
            let model = &mut s.direct;
            model.open.remove(&connection);
            if let Some(server) = packet.server {
                model.machines[server].kernel.sockets.remove(&connection);
            }
            if is_complete && connection > model.closing {
                model.served.insert(client);
            }
        });
    }
}

/// Sends a packet once. If nothing answers, waits for the timeout and may repeat its ARP request.
async fn attempt(universe: &Universe, packet: Packet) -> Reply {
    let reply = packets::send(universe, packet).await;
    trace::mark(&[&packet.connection.to_le_bytes()]);
    if matches!(reply, Reply::Dropped | Reply::Lost) {
        scheduler::world_ms(RETRY_MS).await;
        if happens(500) {
            let segment = |s: &mut State| {
                s.segment.neighbour[packet.client] = s.segment.owners().first().copied();
            };
            universe.with(segment);
        }
    }
    reply
}

/// Returns whether a server has answered the SYN.
async fn connect(universe: &Universe, packet: &mut Packet) -> bool {
    let began = world_now();
    while world_now() < began + PATIENCE_MS * MS {
        let is_late = world_now() > began + CONNECTED_WITHIN * MS;
        let (by, has_cookie) = match attempt(universe, *packet).await {
            Reply::Acknowledged { by, .. } => (by, false),
            Reply::Cookie { by } => (by, true),
            Reply::Proxied => return false,
            Reply::Reset => {
                universe.with(|s| check_failure(s, packet, began, "was refused"));
                return false;
            }
            Reply::Dropped if is_late => {
                universe.with(|s| check_failure(s, packet, began, "is still being dropped"));
                continue;
            }
            Reply::Dropped | Reply::Lost => continue,
        };
        (packet.server, packet.has_cookie) = (Some(by), has_cookie);
        universe.with(|s| on_connected(s, packet, by));
        return true;
    }
    false
}

fn on_connected(s: &mut State, packet: &Packet, server: usize) {
    let (number, address) = (packet.connection, packet.address);
    trace::note(&format!("connection {number}: {address} to {server}"));
    if let Some(socket) = s.direct.machines[server].kernel.sockets.get_mut(&number) {
        socket.expires = None;
    }
    s.counts.add("connections");
    if server == s.direct.receive_only() {
        s.counts.add("connections to a receive-only server");
    }
}

/// A connect that began at the world time `began` may fail only if faults or decisions explain it.
fn check_failure(s: &mut State, packet: &Packet, began: u64, what: &str) {
    let model = &s.direct;
    // The receive-only server does not count, because lost probes take it out.
    let mut servers = match packet.client {
        PINNED if model.variant.has_pins => 1..2,
        PINNED_AT_TIMES if model.variant.has_pins => return,
        _ => 1..model.receive_only(),
    };
    let usable = servers.find(|machine| model.decisions.is_usable(*machine, began));
    if let Some(usable) = usable.filter(|_| model.is_calm_since(began)) {
        s.check(Err(format!(
            "connect: connection {} of {} {what}, although node-{usable} is usable",
            packet.connection, packet.address
        )));
    }
}

/// Sends until the connection's time is over. Returns whether every packet was acknowledged.
async fn talk(universe: &Universe, mut packet: Packet) -> bool {
    let lasts = between(0, if happens(LASTING) { 5000 } else { 200 });
    let (until, mut first_owner) = (world_now() + lasts * MS, None);
    loop {
        match attempt(universe, packet).await {
            Reply::Acknowledged { owner, .. } => {
                packet.has_cookie = false;
                if first_owner.replace(owner).is_some_and(|was| was != owner) {
                    universe.with(|s| s.counts.add("connections that outlived a VIP owner"));
                }
            }
            Reply::Reset => {
                trace::note(&format!("connection {} was reset", packet.connection));
                return false;
            }
            _ => continue,
        }
        if world_now() >= until || universe.with(|s| packet.connection <= s.direct.closing) {
            return true;
        }
        scheduler::world_ms(between(20, 300)).await;
    }
}
