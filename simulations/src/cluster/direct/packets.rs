//! Carries one TCP packet hop by hop, as [`ha_core::routing::direct`] describes.

use super::MS;
use super::kernel::{Socket, machine_with};
use super::variant::{PINNED, PINNED_AT_TIMES};
use crate::cluster::machine::Service;
use crate::cluster::scheduler::{self, WORLD, world_now};
use crate::cluster::state::State;
use crate::cluster::universe::Universe;
use crate::cluster::world::wall_of;
use ha_core::base::id::ServerId;
use ha_core::routing::direct::{BackendPlan, ChoiceReason, Target, bucket_of};
use ha_core::state::direct::Destination;
use std::net::IpAddr;

pub(super) const PORT: u16 = 5012;
/// SYNs per thousand that a server answers with a cookie, without creating a socket.
const COOKIES: u64 = 30;
/// How long a server keeps an unfinished handshake, in milliseconds.
const HANDSHAKE_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Packet {
    pub connection: u64,
    pub client: usize,
    pub address: IpAddr,
    /// The machine that answered the SYN. `None`: this is the SYN.
    pub server: Option<usize>,
    /// The server answered with a cookie and has no socket yet.
    pub has_cookie: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Acknowledged {
        by: usize,
        owner: usize,
    },
    Cookie {
        by: usize,
    },
    Reset,
    /// The VIP owner has no rules, so the SYN is the proxy's business.
    Proxied,
    /// A kernel dropped the packet.
    Dropped,
    /// The packet or its answer was lost, or the addressee does not own the VIP.
    Lost,
}

/// What the VIP owner asks of the machine to which it sends a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marker {
    First,
    Asked,
    Final,
}

/// A packet on its way through the machine that the client has addressed.
struct Journey {
    packet: Packet,
    owner: usize,
    /// The owner gave no guarantees at one of the steps.
    is_unprotected: bool,
}

/// The next machine, or the end of a journey.
type Step = Result<(usize, Marker), Reply>;

/// Sends a client's packet, and returns what the client receives.
pub(super) async fn send(universe: &Universe, packet: Packet) -> Reply {
    let Some(owner) = universe.with(|s| s.segment.neighbour[packet.client]) else {
        return Reply::Lost;
    };
    let mut journey = Journey {
        packet,
        owner,
        is_unprotected: false,
    };
    let (mut at, mut returned) = (WORLD, None);
    let reply = loop {
        if !cross(universe, at, owner).await {
            return Reply::Lost;
        }
        at = owner;
        let (to, marker) = match universe.with(|s| journey.steer(s, returned)) {
            Ok(next) => next,
            Err(reply) => break reply,
        };
        if !cross(universe, owner, to).await {
            return Reply::Lost;
        }
        (at, returned) = (to, Some((to, marker)));
        if let Some(reply) = universe.with(|s| journey.receive(s, to, marker)) {
            break reply;
        }
    };
    match reply == Reply::Dropped || cross(universe, at, WORLD).await {
        true => reply,
        false => Reply::Lost,
    }
}

/// Whether a frame arrives. Later frames never overtake it, so it is lost if its link recovers.
async fn cross(universe: &Universe, from: usize, to: usize) -> bool {
    if from == to {
        return true;
    }
    let slow = |s: &mut State| s.network.slow.get(&(from, to)).copied();
    let (Some(takes), before) = universe.with(|s| (s.network.hop(from, to), slow(s))) else {
        return false;
    };
    tokio::time::sleep(takes).await;
    universe.with(|s| s.nodes[to].powered && slow(s) >= before)
}

impl Journey {
    /// The owner's rules, for a packet from the client or one that a machine has `returned`.
    fn steer(&mut self, s: &mut State, returned: Option<(usize, Marker)>) -> Step {
        let (owner, owners) = (self.owner, s.segment.owners());
        if !owners.contains(&owner) {
            return Err(Reply::Lost);
        }
        if owners.len() > 1 {
            s.check(Err(format!("forwarding: nodes {owners:?} steer packets")));
        }
        self.is_unprotected |= s.direct.is_unprotected(owner);
        let plan = s.direct.machines[owner].kernel.plan.clone();
        let Some((plan, backend)) = plan.as_ref().and_then(|p| Some((p, p.backends.first()?)))
        else {
            return Err(self.without_rules(s));
        };
        s.direct.steered = s.direct.steered.max(plan.number);
        if plan.number < s.direct.decisions.facts.direct.number {
            s.counts.add("packets steered by a stale table");
        }
        let next = match returned {
            None => return self.choose(s, backend, Marker::First),
            Some((_, Marker::First)) => None,
            Some((from, _)) => Some(from),
        };
        self.search(s, backend, next)
    }

    fn without_rules(&self, s: &mut State) -> Reply {
        if !self.is_unprotected {
            let owner = self.owner;
            s.check(Err(format!(
                "forwarding: node-{owner} owns the VIP without rules"
            )));
        }
        match self.packet.server {
            None => Reply::Proxied,
            Some(_) => self.reset(s, self.owner),
        }
    }

    /// Sends the packet to its first choice.
    fn choose(&self, s: &mut State, backend: &BackendPlan, marker: Marker) -> Step {
        let (packet, kernel) = (self.packet, &s.direct.machines[self.owner].kernel);
        let masked = backend.masked(packet.address);
        let (sticky, seen) = (kernel.sticky.get(&masked).copied(), kernel.seen(masked));
        let choice = backend.first_choice(packet.address, sticky, seen);
        let server = match choice.to {
            Destination::Server(server) => server,
            Destination::Wait => return Err(Reply::Dropped),
            _ if packet.server.is_some() && marker == Marker::First => {
                return self.search(s, backend, None);
            }
            _ => return Err(self.reset(s, self.owner)),
        };
        let machine = self.machine_of(backend, server).ok_or(Reply::Dropped)?;
        self.check_choice(s, machine);
        if matches!(choice.reason, ChoiceReason::Sticky)
            && backend.buckets.get(bucket_of(masked)) != Some(&server)
        {
            s.counts.add("sticky sessions that overrode a bucket");
        }
        if backend.sticky.is_some()
            && !matches!(choice.reason, ChoiceReason::Pin(_))
            && (packet.server.is_none() || machine == s.direct.receive_only())
        {
            s.direct.machines[self.owner].kernel.record(masked, server);
        }
        Ok((machine, marker))
    }

    fn check_choice(&self, s: &mut State, machine: usize) {
        let (
            model,
            Packet {
                client, address, ..
            },
        ) = (&s.direct, self.packet);
        let (kind, expected) = match client {
            PINNED if model.variant.has_pins => ("pin", Some(1)),
            PINNED_AT_TIMES if model.variant.has_pins => return,
            _ if !model.is_calm_since(world_now()) => return,
            _ => {
                let sticky = model.decisions.sticky_machine(address, wall_of(WORLD));
                ("affinity", sticky)
            }
        };
        if let Some(expected) = expected.filter(|m| *m != machine && !self.is_unprotected) {
            s.check(Err(format!(
                "{kind}: node-{} sends {address} to machine {machine} instead of {expected}",
                self.owner
            )));
        }
    }

    /// Continues the search after the machine that was asked last.
    fn search(&self, s: &mut State, backend: &BackendPlan, after: Option<usize>) -> Step {
        if after.is_none() && self.socket(s, self.owner).is_some() {
            return Ok((self.owner, Marker::Asked));
        }
        let machines = backend.search.iter();
        let mut machines = machines.filter_map(|id| self.machine_of(backend, *id));
        if after.is_some() && !machines.any(|machine| Some(machine) == after) {
            // The plan has changed, and no rule matches the sender any more.
            return Err(Reply::Dropped);
        }
        match machines.next() {
            Some(machine) => Ok((machine, Marker::Asked)),
            None if backend.is_search_partial => {
                s.counts.add("partial searches");
                Err(Reply::Dropped)
            }
            None => self.choose(s, backend, Marker::Final),
        }
    }

    fn machine_of(&self, backend: &BackendPlan, server: ServerId) -> Option<usize> {
        match backend.targets.get(&server)? {
            Target::Local => Some(self.owner),
            Target::Node(links) => Some(machine_with(links.first()?.mac)),
            Target::ReceiveOnly(mac) => Some(machine_with(*mac)),
        }
    }

    /// The packet's socket on a machine. An abandoned handshake on another machine does not match.
    fn socket(&self, s: &State, machine: usize) -> Option<Socket> {
        let sockets = &s.direct.machines[machine].kernel.sockets;
        let socket = sockets.get(&self.packet.connection).copied();
        socket.filter(|_| self.packet.server == Some(machine))
    }

    /// A server's kernel. `None`: it returns the packet to the owner.
    fn receive(&self, s: &mut State, me: usize, marker: Marker) -> Option<Reply> {
        let (owner, kernel) = (self.owner, &s.direct.machines[me].kernel);
        let is_receive_only = me == s.direct.receive_only();
        if !is_receive_only && me != owner && !kernel.accepts_from(owner) {
            self.check_drop(s, me);
            return Some(Reply::Dropped);
        }
        if self.packet.server.is_none() {
            return Some(self.on_syn(s, me));
        }
        if self.socket(s, me).is_some() {
            if marker == Marker::Asked {
                s.counts.add("connections found by a search");
            }
            return Some(Reply::Acknowledged { by: me, owner });
        }
        if marker != Marker::Final && !is_receive_only {
            return None;
        }
        if self.packet.has_cookie && self.packet.server == Some(me) {
            s.counts.add("SYN cookies accepted");
            return Some(self.accept(s, me, None));
        }
        Some(self.reset(s, me))
    }

    /// A node may drop a SYN only after a reboot, or after the cluster has stopped its server.
    fn check_drop(&self, s: &mut State, me: usize) {
        let (kernel, owner) = (&s.direct.machines[me].kernel, self.owner);
        let is_excused = self.is_unprotected || s.direct.decisions.is_stopped[me];
        if self.packet.server.is_none() && kernel.plan.is_some() && !kernel.serves() && !is_excused
        {
            s.check(Err(format!(
                "forwarding: node-{owner} with table {} sends a SYN to node-{me}, which has no server in table {}",
                s.direct.machines[owner].kernel.number(),
                kernel.number()
            )));
        }
    }

    fn on_syn(&self, s: &mut State, me: usize) -> Reply {
        match s.nodes[me].service {
            Service::Refusing => Reply::Reset,
            Service::Hanging => Reply::Dropped,
            Service::Up if scheduler::happens(COOKIES) => Reply::Cookie { by: me },
            Service::Up => self.accept(s, me, Some(world_now() + HANDSHAKE_MS * MS)),
        }
    }

    fn accept(&self, s: &mut State, me: usize, expires: Option<u64>) -> Reply {
        let (model, owner) = (&mut s.direct, self.owner);
        let decisions = &model.decisions;
        let socket = Socket {
            client: self.packet.address,
            opened: world_now(),
            expires,
            may_end: self.is_unprotected || decisions.is_switching || decisions.is_stopped[me],
        };
        let sockets = &mut model.machines[me].kernel.sockets;
        sockets.insert(self.packet.connection, socket);
        Reply::Acknowledged { by: me, owner }
    }

    /// Answers with a reset, which must not hit a connection that still has its socket.
    fn reset(&self, s: &mut State, by: usize) -> Reply {
        let (number, owner) = (self.packet.connection, self.owner);
        let Some(server) = self.packet.server else {
            return Reply::Reset;
        };
        if !self.socket(s, server).is_some_and(|k| k.must_survive()) {
            return Reply::Reset;
        }
        if [by, server].contains(&s.direct.receive_only()) {
            s.counts.add("resets for lack of a search");
        } else if self.is_unprotected {
            s.counts.add("resets by an owner of last resort");
        } else {
            s.check(Err(format!(
                "reset: node-{by} ended connection {number} of node-{server}, steered by node-{owner} with table {}",
                s.direct.machines[owner].kernel.number()
            )));
        }
        Reply::Reset
    }
}
