//! Finds the destinations of a stick table, and sorts its clients into pools.

use super::{Destination, Pool, Readiness, Refusal, Spread};
use crate::base::id::ServerId;
use crate::model::{Balance, GroupBalance, HashKey};
use crate::routing::balance::{home_member, open_to_new_clients};
use crate::routing::view::{BackendView, ClientKind, FrontendView, GroupView, Routes, Target};
use crate::state::overlay::Liveness;
use crate::state::stick::StickEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The backend or the group behind one or more frontends.
struct Balancer<'a> {
    name: &'a str,
    group: Option<&'a GroupView>,
    members: Vec<&'a BackendView>,
    by_id: BTreeMap<ServerId, Server>,
    by_host: BTreeMap<IpAddr, Server>,
}

#[derive(Clone, Copy)]
struct Server {
    id: ServerId,
    readiness: Readiness,
    is_backup: bool,
    /// False also for a backup server that is not needed.
    gets_new_clients: bool,
}

impl<'a> Balancer<'a> {
    /// In `settled`, every warm-up, slow start, hold-down and suspicion of `current` has ended.
    fn new(frontend: usize, settled: &'a Routes, current: &Routes) -> Balancer<'a> {
        let (view, now) = (&settled.frontends[frontend], &current.frontends[frontend]);
        let members = Vec::from_iter(settled.behind(view));
        let (mut by_id, mut by_host) = (BTreeMap::new(), BTreeMap::new());
        for (member, (backend, backend_now)) in members.iter().zip(current.behind(now)).enumerate()
        {
            let is_held_back = group_of(now).is_some_and(|g| g.members[member].held_back);
            let open = BTreeSet::from_iter(open_to_new_clients(backend));
            for (i, (s, now)) in backend.servers.iter().zip(&backend_now.servers).enumerate() {
                let is_avoided = now.avoided_since().is_some();
                let readiness = if is_avoided || !s.accepts(ClientKind::New) {
                    Readiness::Out
                } else if !now.up
                    || now.liveness != Liveness::Heard
                    || now.share < s.share
                    || now.restarting
                    || is_held_back
                {
                    Readiness::Awaited
                } else {
                    Readiness::Ready
                };
                let server = Server {
                    id: s.id,
                    readiness,
                    is_backup: s.backup,
                    gets_new_clients: open.contains(&i) && !is_avoided,
                };
                by_id.insert(s.id, server);
                if let Some(host) = s.address {
                    by_host.entry(host).or_insert(server);
                }
            }
        }
        Balancer {
            name: &view.spec.backend,
            group: group_of(view),
            members,
            by_id,
            by_host,
        }
    }

    /// The server that a binding selects, as in [`Routes::bound`].
    fn select(&self, server: ServerId, host: IpAddr) -> Option<&Server> {
        self.by_id.get(&server).or_else(|| self.by_host.get(&host))
    }
}

fn group_of(frontend: &FrontendView) -> Option<&GroupView> {
    match &frontend.to {
        Target::Group(group) => Some(group),
        Target::Backend(_) => None,
    }
}

/// The destinations that serve the same balancers. A client moves only among them, because any other
/// move would leave one of its ports without a server. The first balancer supplies the weights.
#[derive(Default)]
struct Peers<'a> {
    group: Option<&'a GroupView>,
    /// By group member, the weight of each destination that gets new clients.
    weights: BTreeMap<usize, BTreeMap<usize, f64>>,
    /// By the member that the group would choose, or `None` if it takes turns.
    pools: BTreeMap<Option<usize>, Pool>,
}

impl Peers<'_> {
    fn add(&mut self, client: IpAddr, at: usize) {
        if self.weights.is_empty() {
            return;
        }
        let usable = || self.weights.keys().copied();
        let chosen = self.group.and_then(|group| match group.balance {
            GroupBalance::RoundRobin => None,
            GroupBalance::Priority => usable().next(),
            GroupBalance::Geo => home_member(group, client, &Vec::from_iter(usable())),
        });
        let pool = self.pools.entry(chosen).or_insert_with(|| {
            let mut pool = Pool::default();
            for (member, weights) in self
                .weights
                .iter()
                .filter(|(m, _)| chosen.is_none_or(|c| c == **m))
            {
                let of_member = self.group.map_or(1, |g| g.members[*member].weight);
                let scale = f64::from(of_member) / weights.values().sum::<f64>();
                pool.weights
                    .extend(weights.iter().map(|(at, weight)| (*at, weight * scale)));
            }
            pool
        });
        pool.clients.entry(at).or_default().push(client);
    }
}

/// For each balancer that a destination serves, whether its `backup` setting agrees with the first.
type Roles = Vec<Option<bool>>;

#[derive(Default)]
pub(super) struct Layout<'a> {
    spread: Spread,
    balancers: Vec<Balancer<'a>>,
    peers: BTreeMap<Roles, Peers<'a>>,
    /// For each destination whose clients may move, its index and its key in `peers`.
    movable: BTreeMap<ServerId, (usize, Roles)>,
}

impl<'a> Layout<'a> {
    /// The layout of each table, still without clients.
    pub(super) fn of_all(settled: &'a Routes, current: &Routes) -> BTreeMap<&'a str, Layout<'a>> {
        let mut layouts = BTreeMap::<&str, Layout<'_>>::new();
        for (i, frontend) in settled.frontends.iter().enumerate() {
            // The members of a group share one table.
            let Some(first) = settled.behind(frontend).find(|b| b.persistence.is_some()) else {
                continue;
            };
            let layout = layouts.entry(&first.table).or_default();
            if frontend.spec.is_direct() {
                layout.spread.refusal = Some(Refusal::Direct(frontend.spec.name.clone()));
            }
            if layout
                .balancers
                .iter()
                .all(|b| b.name != frontend.spec.backend)
            {
                layout.balancers.push(Balancer::new(i, settled, current));
            }
        }
        for (table, layout) in &mut layouts {
            layout.spread.table = (*table).to_owned();
            layout.find_destinations();
        }
        layouts
    }

    fn find_destinations(&mut self) {
        let spread = &mut self.spread;
        for (number, balancer) in self.balancers.iter().enumerate() {
            for (member, backend) in balancer.members.iter().enumerate() {
                if !spread.backends.contains(&backend.name) {
                    spread.backends.push(backend.name.clone());
                }
                if matches!(
                    backend.balance,
                    Balance::First | Balance::ActivePassive | Balance::Hash(HashKey::Dst)
                ) {
                    spread.refusal = Some(Refusal::NoShares(backend.name.clone()));
                }
                spread
                    .clients
                    .extend(backend.servers.iter().map(|s| (s.id, 0)));
                // Bindings never name a substitute.
                let primaries = backend.servers.iter().filter(|s| s.substitute.is_none());
                for (server, host) in primaries.filter_map(|s| Some((s, s.address?))) {
                    let selected = self.balancers.iter().map(|b| b.select(server.id, host));
                    let served = Vec::from_iter(
                        selected
                            .clone()
                            .map(|s| s.map(|s| s.is_backup == server.backup)),
                    );
                    if served[..number].iter().any(Option::is_some) {
                        continue;
                    }
                    let servers = selected
                        .clone()
                        .flatten()
                        .map(|s| (s.id, s.readiness))
                        .collect();
                    let (at, destination) = (
                        spread.destinations.len(),
                        Destination {
                            server: server.id,
                            host,
                            servers,
                        },
                    );
                    let peers = self.peers.entry(served.clone()).or_default();
                    peers.group = balancer.group;
                    if selected.flatten().all(|s| s.gets_new_clients) {
                        peers
                            .weights
                            .entry(member)
                            .or_default()
                            .insert(at, server.share.into());
                    }
                    if destination.readiness() != Readiness::Out {
                        self.movable.insert(server.id, (at, served));
                    }
                    spread.destinations.push(destination);
                    spread.is_scattered |=
                        backend.balance.is_by_hash() || backend.balance == Balance::Random;
                }
            }
        }
    }

    pub(super) fn add(&mut self, client: IpAddr, entry: &StickEntry) {
        let (mut servers, mut is_pinned) = (Vec::new(), false);
        for balancer in &self.balancers {
            if balancer.members.iter().any(|b| b.pinned(client).is_some()) {
                is_pinned = true;
            } else if let Some(server) = balancer.select(entry.server, entry.host)
                && !servers.contains(&server.id)
            {
                servers.push(server.id);
                *self.spread.clients.entry(server.id).or_default() += 1;
            }
        }
        if !is_pinned
            && self.spread.refusal.is_none()
            && let Some((at, served)) = servers.first().and_then(|first| self.movable.get(first))
            && let Some(peers) = self.peers.get_mut(served)
        {
            peers.add(client, *at);
        }
    }

    pub(super) fn into_spread(self) -> Spread {
        let pools = self
            .peers
            .into_values()
            .flat_map(|peers| peers.pools.into_values());
        Spread {
            pools: pools.collect(),
            ..self.spread
        }
    }
}
