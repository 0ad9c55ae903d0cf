//! Load balancing: chooses a group member ([`member`]) and then a server.
//!
//! A pinned client goes only to its server. A client with a sticky session goes to that server if
//! it is usable. The balancing algorithm decides for all others. The caller supplies the loads.

pub(super) mod hash;
mod member;
mod ramp;

pub(super) use member::home_member;
pub use member::{GroupClient, member};
pub use ramp::slots;

use crate::base::hash::mix;
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::{Balance, HashKey};
use crate::routing::trials::Trials;
use crate::routing::view::{BackendView, ClientKind, ServerView};
use crate::state::overlay::Liveness;
use crate::state::stick::StickTable;
use hash::{HashSeed, point_of};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;

/// The result of [`pick`]. Servers are indexes into [`BackendView::servers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// The client is pinned to this server or has a sticky session on it.
    Sticky(usize),
    /// The algorithm chose this server. With persistence, the client becomes sticky to it.
    Balanced(usize),
    /// The chosen server is full, so queue for it.
    Wait(usize),
    /// All suitable servers are full, so queue for the first free slot.
    WaitForAny,
    /// No server of the backend can accept the client.
    Nothing,
}

/// Server loads and randomness, supplied by the proxy.
pub trait Loads {
    /// The server's current sessions, including queued ones.
    fn sessions(&self, server: &ServerView) -> u32;
    /// The server's current session limit, or 0 for none. With `minconn` it may be below `maxconn`,
    /// see [`slots`].
    fn limit(&self, server: &ServerView) -> u32 {
        server.maxconn
    }
    /// Whether the client has a TCP session to the server that it has not closed. It may be slow.
    fn has_session(&self, _client: IpAddr, _: ServerId) -> bool {
        false
    }
    /// When clients have tried the server during its hang. Without that record, none does.
    fn trials(&self, _: ServerId) -> Option<&Mutex<Trials>> {
        None
    }
    /// A uniformly distributed random number.
    fn random(&mut self) -> u64;
}

/// One worker's `roundrobin` state: smooth weighted round robin, as in nginx.
#[derive(Clone, Debug, Default)]
pub struct RoundRobinState {
    current: BTreeMap<u32, i64>,
    /// Turns still to be skipped.
    skip: usize,
}

/// The round-robin state of each backend and group. There are few, so a linear search is cheaper
/// than copying the name.
#[derive(Clone, Debug, Default)]
pub struct RoundRobinStates {
    of: Vec<(String, RoundRobinState)>,
    first: usize,
}

impl RoundRobinStates {
    /// Each worker starts at a different server, or the first server would get more than its share.
    pub const fn of_worker(number: usize) -> RoundRobinStates {
        RoundRobinStates {
            of: Vec::new(),
            first: number,
        }
    }

    /// The state of one backend or group.
    pub fn of(&mut self, name: &str) -> &mut RoundRobinState {
        let known = self.of.iter().position(|(known, _)| known == name);
        let place = known.unwrap_or_else(|| {
            let turns = RoundRobinState {
                skip: self.first,
                ..RoundRobinState::default()
            };
            self.of.push((name.to_owned(), turns));
            self.of.len() - 1
        });
        &mut self.of[place].1
    }

    /// Drops the states for which `kept` is false.
    pub fn keep_only(&mut self, kept: impl Fn(&str) -> bool) {
        self.of.retain(|(backend, _)| kept(backend));
    }
}

/// The addresses of a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub client: IpAddr,
    /// The destination address.
    pub to: IpAddr,
    /// The client's sticky server is temporarily unusable, which this backend's view does not show.
    pub is_away: bool,
}

/// Chooses the server for a new connection. `tried` lists the servers that already failed for it.
///
/// A client whose sticky server is suspect is diverted by its hash, so that all its ports reach the
/// same server. A pinned client is never diverted.
pub fn pick(
    backend: &BackendView,
    stick: &StickTable,
    info: ClientInfo,
    now: Timestamp,
    turns: &mut RoundRobinState,
    loads: &mut (impl Loads + ?Sized),
    tried: &[usize],
) -> Pick {
    let (servers, client) = (&backend.servers, info.client);
    let usable = |i: &usize, who: ClientKind| !tried.contains(i) && servers[*i].accepts(who);
    if let Some(i) = backend.pinned(client) {
        return match backend.in_place_of(i, |i| usable(&i, ClientKind::Bound)) {
            None => Pick::Nothing,
            Some(i) if is_full(&servers[i], loads) => Pick::Wait(i),
            Some(i) => Pick::Sticky(i),
        };
    }
    let bound = backend
        .bound(stick, client, now)
        .and_then(|i| backend.in_place_of(i, |i| usable(&i, ClientKind::Bound)));
    let better = |(j, s): (usize, &ServerView)| usable(&j, ClientKind::New) && !s.is_suspect();
    let displaced = info.is_away
        || (bound.is_some_and(|i| servers[i].is_suspect())
            && servers.iter().enumerate().any(better));
    if let Some(i) = bound.filter(|_| !displaced) {
        return if is_full(&servers[i], loads) {
            Pick::Wait(i)
        } else {
            Pick::Sticky(i)
        };
    }
    let candidates = preferred(backend, backend.places(|i| tried.contains(&i)));
    let free: Vec<usize> = candidates
        .iter()
        .copied()
        .filter(|i| !is_full(&servers[*i], loads))
        .collect();
    let by_hash = |from: &[usize]| hashed(backend, info, from);
    let any_will_do = || {
        let open = open_to_new_clients(backend);
        candidates.iter().all(|i| open.contains(i))
    };
    match (backend.balance, free.is_empty()) {
        _ if candidates.is_empty() => Pick::Nothing,
        (_, false) if displaced => by_hash(&free).map_or(Pick::Nothing, Pick::Balanced),
        // A hashed client queues for its server, as a sticky client does.
        (balance, _) if balance.is_by_hash() && !displaced => match by_hash(&candidates) {
            None => Pick::Nothing,
            Some(i) if free.contains(&i) => Pick::Balanced(i),
            Some(i) => Pick::Wait(i),
        },
        (_, true) if any_will_do() => Pick::WaitForAny,
        (_, full) => {
            let from = if full { &candidates } else { &free };
            match by_balance(backend, from, info, turns, loads) {
                None => Pick::Nothing,
                Some(i) if full => Pick::Wait(i),
                Some(i) => Pick::Balanced(i),
            }
        }
    }
}

/// The servers whose free slots go to the backend's queue.
pub fn open_to_new_clients(backend: &BackendView) -> Vec<usize> {
    preferred(backend, backend.places(|_| false))
}

/// The server among `from` that the client's hash selects. A substitute inherits its primary's
/// clients.
fn hashed(backend: &BackendView, info: ClientInfo, from: &[usize]) -> Option<usize> {
    let point = match backend.balance {
        Balance::Hash(HashKey::Dst) => point_of(info.to),
        Balance::Hash(HashKey::Both) => {
            mix(point_of(info.client).rotate_left(1) ^ point_of(info.to))
        }
        _ => point_of(info.client),
    };
    let of = |i: usize| backend.servers.get(i).and_then(HashSeed::of);
    // The primary has no address until its node has joined.
    let drawer = |i: usize| of(backend.bound_as(i)).or_else(|| of(i));
    let drawers = from.iter().filter_map(|i| Some((*i, drawer(*i)?)));
    hash::best(point, drawers)
}

/// Prefers servers that are not suspect, then those that cannot be cold, and among equals active
/// servers over the first backup server.
fn preferred(backend: &BackendView, mut places: Vec<usize>) -> Vec<usize> {
    let servers = &backend.servers;
    let best = places.iter().map(|i| preference(&servers[*i])).min();
    places.retain(|i| Some(preference(&servers[*i])) == best);
    if best.is_some_and(|(_, is_backup)| is_backup) {
        places.truncate(1);
    }
    places
}

/// The least value is the best.
fn preference(server: &ServerView) -> (Liveness, bool) {
    let mut doubt = server.liveness.min(Liveness::Suspect);
    // A backup server that must give its clients back is no better than a cold active one.
    if server.reclaimed {
        doubt = doubt.max(Liveness::MayBeCold);
    }
    (doubt, server.backup)
}

fn is_full(server: &ServerView, loads: &(impl Loads + ?Sized)) -> bool {
    let limit = loads.limit(server);
    limit > 0 && loads.sessions(server) >= limit
}

fn by_balance(
    backend: &BackendView,
    from: &[usize],
    info: ClientInfo,
    turns: &mut RoundRobinState,
    loads: &mut (impl Loads + ?Sized),
) -> Option<usize> {
    let servers = &backend.servers;
    match (backend.balance, from) {
        // All clients of an active/passive backend are pinned, so none may be balanced.
        (Balance::ActivePassive, _) | (_, []) => None,
        (_, [only]) => Some(*only),
        (Balance::First, _) => from.first().copied(),
        (Balance::RoundRobin, _) => turns.of_servers(servers, from),
        (Balance::LeastConn, _) => least_loaded(servers, from, turns, loads),
        (Balance::Source | Balance::Hash(_), _) => hashed(backend, info, from),
        (Balance::Random, _) => {
            let (a, b) = (
                by_weight(servers, from, loads.random()),
                by_weight(servers, from, loads.random()),
            );
            Some(
                if load_over_weight(&servers[b], loads) < load_over_weight(&servers[a], loads) {
                    b
                } else {
                    a
                },
            )
        }
    }
}

fn least_loaded(
    servers: &[ServerView],
    from: &[usize],
    turns: &mut RoundRobinState,
    loads: &(impl Loads + ?Sized),
) -> Option<usize> {
    let mut least = u64::MAX;
    let mut equals = Vec::new();
    for &i in from {
        // Each load is read once, because other workers change it meanwhile.
        let load = load_over_weight(&servers[i], loads);
        if load < least {
            least = load;
            equals.clear();
        }
        if load == least {
            equals.push(i);
        }
    }
    // Round robin among equals, as in HAProxy. Otherwise the first server would get every client
    // when idle.
    turns.of_servers(servers, &equals)
}

/// Sessions per weight, as an integer that compares exactly: HAProxy's `served * MAX_WEIGHT /
/// weight`.
fn load_over_weight(server: &ServerView, loads: &(impl Loads + ?Sized)) -> u64 {
    u64::from(loads.sessions(server)) * 6_553_600 / u64::from(server.share.max(1))
}

fn by_weight(servers: &[ServerView], from: &[usize], random: u64) -> usize {
    let total: u64 = from.iter().map(|i| u64::from(servers[*i].share)).sum();
    let mut left = random % total.max(1);
    for i in from {
        let w = u64::from(servers[*i].share);
        if left < w {
            return *i;
        }
        left -= w;
    }
    from[0]
}

impl RoundRobinState {
    fn of_servers(&mut self, servers: &[ServerView], from: &[usize]) -> Option<usize> {
        let shares = from.iter().map(|i| (servers[*i].id.0, servers[*i].share));
        self.next(shares).map(|place| from[place])
    }

    /// Chooses among `(id, weight)` pairs and returns the position of the choice.
    fn next(&mut self, of: impl Iterator<Item = (u32, u32)> + Clone) -> Option<usize> {
        for _ in 0..std::mem::take(&mut self.skip) {
            self.turn(of.clone());
        }
        self.turn(of)
    }

    fn turn(&mut self, of: impl Iterator<Item = (u32, u32)>) -> Option<usize> {
        let mut total: i64 = 0;
        let mut best: Option<(usize, u32, i64)> = None;
        for (place, (number, weight)) in of.enumerate() {
            let current = self.current.entry(number).or_default();
            *current += i64::from(weight);
            total += i64::from(weight);
            if best.is_none_or(|(_, _, c)| *current > c) {
                best = Some((place, number, *current));
            }
        }
        let (place, number, _) = best?;
        *self.current.entry(number).or_default() -= total;
        Some(place)
    }
}

#[cfg(test)]
pub(super) mod tests;
