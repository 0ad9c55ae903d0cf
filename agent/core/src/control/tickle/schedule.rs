//! Decides when the new VIP owner tickles each orphan.

use super::{CONNECTIONS_MAX, ClientConnection};
use crate::base::time::Instant;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The pauses between the tickles of one connection. The first repeat covers a lost packet. The
/// others cover a stale ARP cache, and come late enough for Linux, which answers at most one such
/// segment per connection in 500 ms (`tcp_invalid_ratelimit`).
pub(super) const PAUSES: [Duration; 4] = [
    Duration::from_millis(150),
    Duration::from_millis(550),
    Duration::from_millis(1300),
    Duration::from_millis(3000),
];
/// At most `BURST` tickles per `BURST_INTERVAL`, which is 20,000 per second. Each is four packets
/// and causes up to two more, and Linux queues 1000 per processor (`netdev_max_backlog`).
pub(super) const BURST: usize = 60;
pub(super) const BURST_INTERVAL: Duration = Duration::from_millis(3);

/// The tickles that remain to be sent.
#[derive(Debug, Default)]
pub struct Schedule {
    /// By the number of tickles already sent: the connections, with the time of their next one.
    rounds: [VecDeque<(Instant, ClientConnection)>; PAUSES.len() + 1],
    scheduled: BTreeSet<ClientConnection>,
    /// The orphans that a silent owner may still finish.
    held: BTreeSet<ClientConnection>,
    next_burst: Instant,
    /// The last round is repeated until then.
    route_due: Instant,
}

impl Schedule {
    /// A client's answer is lost until the network has followed a routed VIP, which is due at
    /// `route_due`.
    pub fn new(route_due: Instant) -> Schedule {
        Schedule {
            route_due,
            ..Schedule::default()
        }
    }

    /// Schedules those of `orphans` that are not scheduled yet.
    pub fn add(&mut self, now: Instant, orphans: Vec<ClientConnection>) {
        for orphan in orphans {
            if self.scheduled.len() < CONNECTIONS_MAX && self.scheduled.insert(orphan) {
                self.rounds[0].push_back((now, orphan));
            }
        }
    }

    /// Keeps those of `orphans` that are not scheduled, until [`Schedule::add_held`].
    pub fn hold(&mut self, mut orphans: Vec<ClientConnection>) {
        orphans.retain(|orphan| !self.scheduled.contains(orphan));
        orphans.truncate(CONNECTIONS_MAX.saturating_sub(self.held.len()));
        self.held.extend(orphans);
    }

    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Call once no earlier owner is awaited.
    pub fn add_held(&mut self, now: Instant) {
        let held = std::mem::take(&mut self.held);
        self.add(now, held.into_iter().collect());
    }

    /// No burst is due before `until`.
    pub fn postpone(&mut self, until: Instant) {
        self.next_burst = self.next_burst.max(until);
    }

    /// When the next burst is due. `None`: nothing remains.
    pub fn next_at(&self) -> Option<Instant> {
        let heads = self.rounds.iter().filter_map(VecDeque::front);
        heads.map(|(at, _)| self.next_burst.max(*at)).min()
    }

    /// The connections to tickle at `now`, first attempts before repeats. Those that are not
    /// `wanted` leave the schedule.
    pub fn burst(
        &mut self,
        now: Instant,
        wanted: impl Fn(&ClientConnection) -> bool,
    ) -> Vec<ClientConnection> {
        let mut burst = Vec::new();
        if now < self.next_burst {
            return burst;
        }
        self.next_burst = now + BURST_INTERVAL;
        for round in 0..self.rounds.len() {
            while burst.len() < BURST
                && let Some(&(at, connection)) = self.rounds[round].front()
                && at <= now
            {
                self.rounds[round].pop_front();
                let is_wanted = wanted(&connection);
                burst.extend(is_wanted.then_some(connection));
                match PAUSES.get(round).filter(|_| is_wanted) {
                    Some(pause) => self.rounds[round + 1].push_back((now + *pause, connection)),
                    None if is_wanted && now < self.route_due => {
                        self.rounds[round].push_back((now + PAUSES[round - 1], connection));
                    }
                    None => _ = self.scheduled.remove(&connection),
                }
            }
        }
        if self.scheduled.is_empty() {
            self.rounds = Default::default();
        }
        burst
    }

    /// The connections that have not had all their tickles.
    pub fn unfinished(&self) -> impl Iterator<Item = ClientConnection> {
        self.scheduled.iter().chain(&self.held).copied()
    }
}
