//! Enforces a frontend's per-client `limit` on concurrent sessions and on the session rate, across
//! all workers.
//!
//! A client without sessions is remembered only under a rate limit, up to [`IDLE_MAX`]
//! clients. At that size, expired clients are evicted, or all idle ones. A lock is taken when a
//! session starts and ends; sharding keeps contention low.

use crate::refusals::Refusals;
use ha_core::base::hash::mix;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::model::{ClientLimit, Frequency, Rate};
use ha_core::routing::proxy_stats::RefusalCount;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

const SHARDS: usize = 64;
/// Maximum idle clients per frontend. This bounds the memory cost of one-time addresses.
const IDLE_MAX: usize = 65_536;

/// The client table of one frontend.
#[derive(Debug)]
pub(super) struct ClientLimiter {
    frontend: String,
    shards: [Mutex<Shard>; SHARDS],
    limited: Refusals,
}

#[derive(Debug, Default)]
struct Shard {
    of: HashMap<IpAddr, ClientUsage>,
    /// The number of clients without a session.
    idle: usize,
}

#[derive(Debug, Default)]
struct ClientUsage {
    sessions: u64,
    /// The recent session rate, if it is limited.
    recent: Option<(Frequency, Rate)>,
}

impl ClientLimiter {
    pub(super) fn at(frontend: &str) -> Self {
        ClientLimiter {
            frontend: frontend.to_owned(),
            shards: std::array::from_fn(|_| Mutex::default()),
            limited: Refusals::default(),
        }
    }
}

/// Counts one session of a client until it is dropped.
#[derive(Debug)]
pub(super) struct ClientPermit {
    clients: Arc<ClientLimiter>,
    network: IpAddr,
}

/// The client has reached its session limit or its rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LimitExceeded;

impl ClientPermit {
    /// Counts a session that is already open on another node, whatever the limit.
    pub(super) fn occupy(clients: &Arc<ClientLimiter>, network: IpAddr) -> ClientPermit {
        let mut shard = lock(clients.shard(network));
        let was_idle = shard
            .of
            .get(&network)
            .is_some_and(|client| client.sessions == 0);
        shard.idle -= usize::from(was_idle);
        shard.of.entry(network).or_default().sessions += 1;
        ClientPermit {
            clients: clients.clone(),
            network,
        }
    }

    /// Counts a new session of `client` on a node that allows `sessions_max` in total. Returns
    /// `None` if there is no limit; a limit added later counts only later sessions.
    ///
    /// # Errors
    /// The client is at its limit. The rejection is counted, and logged with a rate limit.
    pub(super) fn of(
        clients: &Arc<ClientLimiter>,
        limit: ClientLimit,
        client: IpAddr,
        sessions_max: u64,
        now: Instant,
    ) -> Result<Option<ClientPermit>, LimitExceeded> {
        let max = limit.of_node(sessions_max);
        if max.is_none() && limit.rate.is_none() {
            return Ok(None);
        }
        let network = limit.network_of(client);
        let full = max.unwrap_or(u64::MAX);
        let taken = lock(clients.shard(network)).take(network, full, limit.rate, now);
        match taken {
            Ok(()) => {
                let clients = clients.clone();
                Ok(Some(ClientPermit { clients, network }))
            }
            Err(why) => {
                clients.note_limited(client, why);
                Err(LimitExceeded)
            }
        }
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        lock(self.clients.shard(self.network)).give_back(self.network);
    }
}

/// The limit that a client has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitKind {
    Sessions(u64),
    Rate(Rate),
}

impl Shard {
    fn take(
        &mut self,
        network: IpAddr,
        max: u64,
        rate: Option<Rate>,
        now: Instant,
    ) -> Result<(), LimitKind> {
        if self.idle > IDLE_MAX / SHARDS {
            self.evict(now);
        }
        let client = self.of.entry(network).or_insert_with(|| {
            self.idle += 1;
            ClientUsage::default()
        });
        if client.sessions >= max {
            return Err(LimitKind::Sessions(max));
        }
        // Counting restarts when the configured rate changes.
        let recent = client.recent.filter(|(_, known)| Some(*known) == rate);
        client.recent = rate.map(|rate| (recent.map_or_else(Frequency::default, |l| l.0), rate));
        if let Some((recent, rate)) = &mut client.recent
            && !recent.take(now, *rate)
        {
            return Err(LimitKind::Rate(*rate));
        }
        self.idle -= usize::from(client.sessions == 0);
        client.sessions += 1;
        Ok(())
    }

    fn give_back(&mut self, network: IpAddr) {
        let Entry::Occupied(mut client) = self.of.entry(network) else {
            return;
        };
        client.get_mut().sessions -= 1;
        if client.get().sessions > 0 {
            return;
        }
        if client.get().recent.is_some() {
            self.idle += 1;
        } else {
            client.remove();
        }
    }

    /// Evicts idle clients whose rate period has passed. If too many remain, evicts all idle
    /// clients, which resets their counts.
    fn evict(&mut self, now: Instant) {
        let is_over = |c: &ClientUsage| {
            c.recent
                .is_none_or(|(recent, rate)| recent.is_over(now, rate))
        };
        self.of.retain(|_, c| c.sessions > 0 || !is_over(c));
        self.idle = self.of.values().filter(|c| c.sessions == 0).count();
        if self.idle > IDLE_MAX / SHARDS / 2 {
            self.of.retain(|_, c| c.sessions > 0);
            self.idle = 0;
        }
    }
}

impl ClientLimiter {
    /// The rejections so far.
    pub(super) fn limited(&self) -> RefusalCount {
        self.limited.counted()
    }

    /// The client with the most sessions, and their number. `None` if the frontend has no `limit`.
    pub(super) fn heaviest(&self) -> Option<(IpAddr, u64)> {
        let of_shard = |shard: &Mutex<Shard>| {
            let shard = lock(shard);
            let clients = shard.of.iter().map(|(network, c)| (c.sessions, *network));
            clients.filter(|(sessions, _)| *sessions > 0).max()
        };
        let (sessions, network) = self.shards.iter().filter_map(of_shard).max()?;
        Some((network, sessions))
    }

    fn shard(&self, network: IpAddr) -> &Mutex<Shard> {
        let bits = match network {
            IpAddr::V4(a) => u64::from(u32::from(a)),
            IpAddr::V6(a) => (u128::from(a) >> 64) as u64 ^ u128::from(a) as u64,
        };
        &self.shards[mix(bits) as usize % SHARDS]
    }

    fn note_limited(&self, client: IpAddr, why: LimitKind) {
        let Some(all) = self.limited.note(client) else {
            return;
        };
        let frontend = &self.frontend;
        match why {
            LimitKind::Rate(rate) => {
                tracing::warn!(%frontend, %client, %rate, total = all, "rejected new connections: client exceeded its rate limit");
            }
            LimitKind::Sessions(max) => {
                tracing::warn!(%frontend, %client, max, total = all, "rejected new connections: client reached its session limit");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const RATE: Rate = Rate {
        count: 3,
        per: Duration::from_secs(10),
    };

    fn client(n: u32) -> IpAddr {
        IpAddr::from((0x0a00_0000 + n).to_be_bytes())
    }

    fn come(clients: &Arc<ClientLimiter>, n: u32, seconds: u64) -> bool {
        let limit = ClientLimit {
            rate: Some(RATE),
            ..ClientLimit::NONE
        };
        let now = Duration::from_secs(100 + seconds).into();
        ClientPermit::of(clients, limit, client(n), 1000, now).is_ok()
    }

    fn remembered(clients: &ClientLimiter) -> usize {
        clients.shards.iter().map(|p| lock(p).of.len()).sum()
    }

    #[test]
    fn ended_sessions_count_towards_their_own_clients_rate() {
        let clients = Arc::new(ClientLimiter::at("f"));
        let all: Vec<bool> = (0..5).map(|_| come(&clients, 1, 0)).collect();
        assert_eq!(all, [true, true, true, false, false]);
        assert_eq!(clients.limited().connections, 2);
        assert!(come(&clients, 2, 0));
        assert!(!come(&clients, 1, 9));
        assert!(come(&clients, 1, 30));
    }

    #[test]
    fn idle_clients_are_bounded() {
        let clients = Arc::new(ClientLimiter::at("f"));
        for n in 0..300_000 {
            come(&clients, n, 0);
        }
        let max = IDLE_MAX + SHARDS;
        let found = remembered(&clients);
        assert!(found <= max, "{found}");
        // Expired clients are evicted before recent ones.
        let clients = Arc::new(ClientLimiter::at("f"));
        for n in 0..60_000 {
            come(&clients, n, 0);
        }
        assert!((0..3).all(|_| come(&clients, 70_000, 25)));
        for n in 80_000..100_000 {
            come(&clients, n, 25);
        }
        assert!(!come(&clients, 70_000, 25), "it was remembered");
    }

    #[test]
    fn the_top_client_follows_current_sessions() {
        let clients = Arc::new(ClientLimiter::at("f"));
        let limit = ClientLimit::default();
        let come = |n| ClientPermit::of(&clients, limit, client(n), 1000, Instant::ZERO);
        assert_eq!(clients.heaviest(), None);
        let others: Vec<_> = (10..90).map(come).collect();
        let heavy: Vec<_> = (0..3).map(|_| come(7)).collect();
        assert_eq!(clients.heaviest(), Some((client(7), 3)));
        drop(heavy);
        assert_eq!(clients.heaviest().map(|(_, sessions)| sessions), Some(1));
        drop(others);
        assert_eq!(clients.heaviest(), None);
    }

    #[test]
    fn idle_clients_are_dropped_without_a_rate_limit() {
        let clients = Arc::new(ClientLimiter::at("f"));
        let limit = ClientLimit {
            sessions: Some(1),
            ..ClientLimit::NONE
        };
        let one = ClientPermit::of(&clients, limit, client(1), 1000, Instant::ZERO);
        assert!(one.is_ok());
        assert!(ClientPermit::of(&clients, limit, client(1), 1000, Instant::ZERO).is_err());
        drop(one);
        assert_eq!(remembered(&clients), 0);
    }
}
