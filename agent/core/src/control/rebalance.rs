//! Decides which idle clients a rebalancing moves, and when it ends.
//!
//! Each round plans again from the stick table, so a new VIP owner needs nothing from the old one.
//! Only the idle times are lost, and they restart.

pub mod automatic;
mod connections;

pub use connections::keep_wholly_idle;

use crate::base::id::ServerId;
use crate::base::network::mask;
use crate::base::time::{Instant, Timestamp, outlasting};
use crate::control::emptying::OpenSession;
use crate::control::tickle::ClientConnection;
use crate::routing::jobs::SILENCE_MAX;
use crate::routing::spread::{Pool, Readiness, Spread};
use crate::state::Facts;
use crate::state::command::Command;
use crate::state::overlay::Overlay;
use crate::state::rebalancing::{RebalanceEnd, Rebalancing};
use crate::state::stick::{StickEntry, StickKey, StickTable};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::IpAddr;
use std::time::Duration;

/// Assumes that a printer connects more often than this while a user is signed in.
pub const DEFAULT_IDLE: Duration = Duration::from_secs(300);
pub const IDLE_MIN: Duration = Duration::from_secs(1);
/// A client that is busy for this long without a pause counts as always connected.
const PERMANENT_AFTER: Duration = Duration::from_secs(30 * 60);
/// After a slow round, no session counts as idle for almost this long.
const CLOSES_FOR: Duration = outlasting(15, &[SILENCE_MAX]);
/// The moves of one round fit into one Raft log entry.
const MOVES_MAX: usize = 1000;
/// The remaining clients that the status names for each table.
const NAMED_MAX: usize = 50;

/// The pause between two rounds. A round reads every sticky session, so it grows with their number.
pub fn round_pause(sticky_sessions: usize) -> Duration {
    Duration::from_micros(20 * sticky_sessions as u64).max(Duration::from_millis(250))
}

/// What the VIP owner knows at one round.
pub struct Round<'a> {
    pub facts: &'a Facts,
    pub overlay: &'a Overlay,
    pub stick: &'a StickTable,
    /// The clients that have an open connection, or have opened one since the last round.
    pub busy: &'a BTreeSet<IpAddr>,
    /// The sessions of those among them that have only idle ones, and have opened none.
    pub idle: &'a [OpenSession],
    pub now: Instant,
    pub wall: Timestamp,
}

#[derive(Debug, Default)]
pub struct Decisions {
    pub moves: Vec<(StickKey, StickEntry)>,
    pub ends: Vec<Command>,
    /// The idle connections of clients that have moved.
    pub closing: BTreeSet<ClientConnection>,
    /// By stick table.
    pub remaining: BTreeMap<String, Remaining>,
}

/// The clients that should move, but are not idle yet.
#[derive(Clone, Debug, Default)]
pub struct Remaining {
    pub named: Vec<RemainingClient>,
    /// An idle time that all of them have reached, except those that never paused.
    pub suggested_idle: Option<Duration>,
    /// This VIP owner has watched for less than the idle time, so they may all still move.
    pub is_early: bool,
}

#[derive(Clone, Debug)]
pub struct RemainingClient {
    pub client: IpAddr,
    pub server: ServerId,
    pub longest_idle: Duration,
}

/// The observations of one VIP owner, by stick table.
#[derive(Debug, Default)]
pub struct Planner {
    tables: BTreeMap<String, TableWatch>,
}

#[derive(Debug, Default)]
struct TableWatch {
    began: Timestamp,
    /// The servers that have been in service during this rebalancing.
    servers: BTreeSet<ServerId>,
    clients: BTreeMap<IpAddr, Activity>,
    watched_since: Option<Instant>,
    /// Until then, it waits for a moment in which the connections of moved clients are idle.
    closes_until: Instant,
    /// The moves of the last round, if they were all that the plan needed.
    final_moves: Vec<(StickKey, StickEntry)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    /// The first of the rounds in which the client was not busy. `None` while it is.
    idle_since: Option<Instant>,
    /// The first of the rounds in which the client was busy. `None` while it is not.
    busy_since: Option<Instant>,
    longest_idle: Duration,
}

impl Activity {
    fn idle_for(&self, now: Instant) -> Duration {
        now.saturating_since(self.idle_since.unwrap_or(now))
    }
}

impl Planner {
    pub fn decide(&mut self, round: &Round<'_>) -> Decisions {
        let spreads = Spread::of_all(round.facts, round.overlay, round.stick, round.wall);
        let (mut earlier, mut decisions) = (std::mem::take(&mut self.tables), Decisions::default());
        for (table, record) in round.facts.running_rebalancings() {
            let mut watch = earlier.remove(table).unwrap_or_default();
            if record.order.closes_idle {
                let left = connections::left_behind(round, table, &watch.clients);
                decisions.closing.extend(left);
            }
            let spread = spreads
                .iter()
                .find(|s| s.table == *table && s.refusal.is_none());
            let end = spread.map_or(Some(RebalanceEnd::Reconfigured), |s| {
                watch.end(record, s, round)
            });
            if let Some(end) = end {
                decisions.ends.push(Command::EndRebalance {
                    table: table.clone(),
                    began: record.since,
                    end,
                });
                watch.clients.clear();
                watch.watched_since = None;
            } else if let Some(spread) = spread {
                watch.observe(spread, record.order.closes_idle, round);
                let first = decisions.moves.len();
                for pool in &spread.pools {
                    watch.even_out(spread, pool, record.order.idle, round, &mut decisions);
                }
                if record.order.closes_idle && decisions.moves.len() > first {
                    watch.closes_until = round.now + CLOSES_FOR;
                }
                if decisions.moves.len() - first == spread.plan().moves {
                    watch.final_moves = decisions.moves[first..].to_vec();
                }
                let remaining = decisions.remaining.entry(table.clone()).or_default();
                remaining.is_early =
                    round.now < *watch.watched_since.get_or_insert(round.now) + record.order.idle;
            }
            self.tables.insert(table.clone(), watch);
        }
        decisions
    }
}

impl TableWatch {
    fn end(
        &mut self,
        record: &Rebalancing,
        spread: &Spread,
        round: &Round<'_>,
    ) -> Option<RebalanceEnd> {
        // The idle times stay when a user repeats the command with a shorter one.
        if std::mem::replace(&mut self.began, record.since) != record.since {
            self.servers.clone_from(&record.order.servers);
        }
        let in_service = spread.servers_in_service();
        if let Some(lost) = self.servers.difference(&in_service).next() {
            return Some(RebalanceEnd::ServerLost(*lost));
        }
        self.servers = in_service;
        // A warming server still loses each of its clients that connects.
        let plan = spread.plan();
        let is_settled = spread
            .destinations
            .iter()
            .zip(&plan.targets)
            .all(|(d, target)| *target == 0 || d.readiness() != Readiness::Awaited);
        // In a large table, clients come and go between any two rounds, so no plan is ever empty.
        let final_moves = std::mem::take(&mut self.final_moves);
        let has_moved = |(key, to): &(StickKey, StickEntry)| {
            round
                .stick
                .get(key, round.wall)
                .is_none_or(|now| now.server == to.server)
        };
        let was_even = !final_moves.is_empty() && final_moves.iter().all(has_moved);
        if is_settled
            && round.now >= self.closes_until
            && (plan.moves == 0 || was_even || self.has_only_permanent_surplus(spread, round))
        {
            return Some(RebalanceEnd::Complete);
        }
        (round.wall.saturating_since(record.since) >= Rebalancing::LIFETIME)
            .then_some(RebalanceEnd::Expired)
    }

    /// Whether the servers above their share have only clients that are always connected. Such a
    /// client never moves, and its connection keeps its sticky session from expiring.
    fn has_only_permanent_surplus(&self, spread: &Spread, round: &Round<'_>) -> bool {
        let is_permanent = |client: &IpAddr| {
            let since = self.clients.get(client).and_then(|seen| seen.busy_since);
            since.is_some_and(|since| round.now >= since + PERMANENT_AFTER)
        };
        spread.pools.iter().all(|pool| {
            let surplus = pool.surplus(is_permanent);
            let crowded = pool.clients.iter().filter(|(at, _)| surplus[*at] > 0);
            crowded.flat_map(|(_, clients)| clients).all(is_permanent)
        })
    }

    fn observe(&mut self, spread: &Spread, closes_idle: bool, round: &Round<'_>) {
        let mut busy = round.busy.clone();
        for session in round.idle.iter().filter(|_| closes_idle) {
            busy.remove(&session.connection.client.ip());
        }
        let busy = table_clients(round.facts, &spread.table, &busy);
        let clients = spread
            .pools
            .iter()
            .flat_map(|pool| pool.clients.values())
            .flatten();
        let observed = clients.map(|client| {
            let mut activity = self.clients.get(client).copied().unwrap_or_default();
            activity.idle_since =
                (!busy.contains(client)).then(|| activity.idle_since.unwrap_or(round.now));
            activity.busy_since = busy
                .contains(client)
                .then(|| activity.busy_since.unwrap_or(round.now));
            activity.longest_idle = activity.longest_idle.max(activity.idle_for(round.now));
            (*client, activity)
        });
        self.clients = observed.collect();
    }

    fn even_out(
        &self,
        spread: &Spread,
        pool: &Pool,
        idle: Duration,
        round: &Round<'_>,
        decisions: &mut Decisions,
    ) {
        let is_busy = |client: &IpAddr| self.clients[client].idle_for(round.now) < idle;
        let mut surplus = pool.surplus(is_busy);
        surplus.retain(|at, _| spread.destinations[*at].readiness() == Readiness::Ready);
        let mut lacking =
            BinaryHeap::from_iter(surplus.iter().map(|(at, surplus)| (-surplus, *at)));
        let table: std::sync::Arc<str> = spread.table.as_str().into();
        for (from, clients) in &pool.clients {
            let Some(excess) = surplus
                .get(from)
                .filter(|n| **n > 0)
                .map(|n| n.unsigned_abs())
            else {
                continue;
            };
            let (mut busy, free): (Vec<IpAddr>, Vec<IpAddr>) =
                clients.iter().partition(|c| is_busy(c));
            let mut free = Vec::from_iter(free.into_iter().filter_map(|client| {
                let key = StickKey {
                    table: table.clone(),
                    client,
                };
                round.stick.get(&key, round.wall).map(|entry| (key, *entry))
            }));
            busy.sort_by_cached_key(|client| (Reverse(self.clients[client].longest_idle), *client));
            for client in busy.into_iter().take(excess.saturating_sub(free.len())) {
                let (server, longest_idle) = (
                    spread.destinations[*from].server,
                    self.clients[&client].longest_idle,
                );
                let remaining = decisions.remaining.entry(spread.table.clone()).or_default();
                remaining.add(
                    RemainingClient {
                        client,
                        server,
                        longest_idle,
                    },
                    idle,
                );
            }
            // The client that has been silent longest may be gone, and moving it would shift no load.
            free.sort_by_key(|(_, entry)| Reverse(entry.used_at));
            for (key, entry) in free
                .into_iter()
                .take(excess.min(MOVES_MAX - decisions.moves.len()))
            {
                let Some(mut emptiest) = lacking.peek_mut().filter(|to| to.0 > 0) else {
                    break;
                };
                emptiest.0 -= 1;
                let to = &spread.destinations[emptiest.1];
                // A move keeps the expiry. An earlier `bound_at` would make it a refresh.
                let bound_at = round.wall.max(entry.used_at);
                decisions.moves.push((
                    key,
                    StickEntry {
                        server: to.server,
                        host: to.host,
                        bound_at,
                        ..entry
                    },
                ));
            }
        }
    }
}

impl Remaining {
    fn add(&mut self, client: RemainingClient, idle: Duration) {
        // The margin allows for a client whose next pause is shorter.
        let enough = Duration::from_secs(client.longest_idle.as_secs() * 3 / 4).max(IDLE_MIN);
        if client.longest_idle >= IDLE_MIN && enough < self.suggested_idle.unwrap_or(idle) {
            self.suggested_idle = Some(enough);
        }
        if self.named.len() < NAMED_MAX {
            self.named.push(client);
        }
    }
}

/// The addresses under which a table knows these clients. With a mask, one connection keeps its
/// whole network from moving.
fn table_clients(facts: &Facts, table: &str, clients: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let settings = facts.config.backends.iter().flat_map(|b| &b.persistence);
    let masks = BTreeSet::from_iter(
        settings
            .filter(|p| p.table == table)
            .map(|p| (p.mask_v4, p.mask_v6)),
    );
    masks
        .into_iter()
        .flat_map(|(v4, v6)| clients.iter().map(move |client| mask(*client, v4, v6)))
        .collect()
}

/// Drops the moves of the clients that have `arrived` since the round began.
pub fn spare_arrivals(
    moves: &mut Vec<(StickKey, StickEntry)>,
    facts: &Facts,
    arrived: &BTreeSet<IpAddr>,
) {
    let mut by_table = BTreeMap::new();
    moves.retain(|(key, _)| {
        let busy = by_table.entry(key.table.clone());
        !busy
            .or_insert_with(|| table_clients(facts, &key.table, arrived))
            .contains(&key.client)
    });
}

#[cfg(test)]
mod tests;
