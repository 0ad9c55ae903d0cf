//! The immutable snapshot that the proxy and the API read, derived from the replicated state.

use crate::base::id::ServerId;
use crate::base::network::{Network, mask};
use crate::base::network_map::{AccessList, NetworkMap};
use crate::base::time::Timestamp;
use crate::model::{
    AdminState, Backend, Balance, BindingMode, Frontend, Group, GroupBalance, OnDown, OnUp,
    Persistence, Pin, Protocol, SendProxy, Source, StickyPolicy,
};
use crate::state::direct::direct_problem;
use crate::state::overlay::{EarlyService, Hang, Liveness, Overlay};
use crate::state::server_status::StateCause;
use crate::state::stick::{StickEntry, StickKey, StickTable};
use crate::state::{Facts, placement, server_status};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// One node's view of the cluster at one moment.
#[derive(Clone, Debug)]
pub struct View {
    /// Frontends with their backends.
    pub routes: Arc<Routes>,
    /// The sticky sessions.
    pub stick: StickTable,
}

impl View {
    pub fn empty() -> Self {
        View {
            routes: Arc::new(Routes::default()),
            stick: StickTable::default(),
        }
    }
}

/// Everything that determines where a connection goes, except the sticky sessions.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    /// In configuration order.
    pub frontends: Vec<FrontendView>,
    /// In configuration order.
    pub backends: Vec<Arc<BackendView>>,
    /// The agents' listen addresses. No client is forwarded there, because it would arrive from a
    /// member's address and use the capacity reserved for members.
    pub agents: Arc<BTreeSet<SocketAddr>>,
    /// The members' own addresses, from which they probe the virtual IPs.
    pub members: Arc<BTreeSet<IpAddr>>,
    /// Whether the connection history is enabled.
    pub journal: bool,
}

/// A frontend with its addresses and target resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontendView {
    pub spec: Frontend,
    /// The addresses of its virtual IPs.
    pub addresses: Vec<IpAddr>,
    pub to: Target,
    /// The clients that may connect.
    pub access: Arc<AccessList>,
}

/// A backend with the state of its servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendView {
    pub name: String,
    pub balance: Balance,
    pub persistence: Option<Persistence>,
    /// The name of its stick table.
    pub table: Arc<str>,
    pub on_down: OnDown,
    /// The number of backend sessions at which server limits reach `maxconn`.
    pub fullconn: u32,
    pub connect_timeout: Duration,
    pub server_timeout: Duration,
    pub server_fin_timeout: Duration,
    pub keepalive: Duration,
    pub queue_timeout: Duration,
    pub maxqueue: u32,
    pub retries: u32,
    pub redispatch: bool,
    /// In configuration order.
    pub servers: Vec<ServerView>,
    /// Servers of pinned clients, as indexes into `servers`.
    pub pins: Arc<NetworkMap<usize>>,
    pub send_proxy: SendProxy,
    pub server_close: bool,
    pub source: Source,
}

/// A server with its effective state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerView {
    pub id: ServerId,
    /// Its name in the backend.
    pub name: String,
    /// `None` until its node has joined or its DNS name has resolved.
    pub address: Option<IpAddr>,
    /// `None` means the port that the client connected to.
    pub port: Option<u16>,
    /// HAProxy's weight, 0 to 256; 0 takes no new clients.
    pub weight: u16,
    /// The effective weight in hundredths, after slow start and percentages. Balancing uses this
    /// value.
    pub share: u32,
    /// Used only when no other is usable.
    pub backup: bool,
    /// Limit on concurrent sessions, or 0 for none.
    pub maxconn: u32,
    /// The limit under light backend load, or 0 to always use `maxconn`.
    pub minconn: u32,
    /// The stricter of the server's and its node's administrative states.
    pub admin: AdminState,
    /// How a drain treats sticky clients.
    pub sticky: StickyPolicy,
    pub up: bool,
    /// It is down only because of its warm-up.
    pub warms: bool,
    /// See [`Overlay::failing`].
    pub failing: bool,
    pub has_direct_fault: bool,
    pub liveness: Liveness,
    /// Its ports that have been closed for so long that a sticky client does not retry them.
    pub overdue_ports: BTreeSet<u16>,
    pub hang: Option<Hang>,
    /// The clients that keep failing on one of its ports.
    pub shunned_by: BTreeSet<(u16, IpAddr)>,
    /// Its machine has been silent for longer than a freeze, so its TCP sessions are judged.
    pub dead: bool,
    /// Its machine is shutting down, and other servers take its clients.
    pub restarting: bool,
    /// Set if its sessions must end now, except as [`BackendView::finishes_jobs_on`] says.
    pub cut: Option<CutReason>,
    /// Set if it is the substitute for another server.
    pub substitute: Option<Substitute>,
    /// It is a backup server whose sticky clients return to a recovered active server (`on_up`).
    pub reclaimed: bool,
}

/// The link from a substitute (`instead_of`) to its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Substitute {
    /// The primary, as an index into [`BackendView::servers`].
    pub of: usize,
    /// The primary is currently unusable.
    pub now: bool,
}

/// Why the sessions of a server end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutReason {
    /// The server is down, and `on_down` is not `"keep"`.
    Down,
    /// The server is in maintenance, and `on_down` is not `"keep"`.
    Maintenance,
    /// The server's drain completed or reached its deadline.
    Drained,
    /// The server is a backup, an active server recovered, and the backend has `on_up =
    /// "shutdown-backup-sessions"`.
    ActiveUp,
}

/// A client's relation to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// The client has a sticky session on the server.
    Bound,
    /// The client has no sticky session.
    New,
}

impl Routes {
    /// Builds the routes from the replicated state and the local overlay.
    pub fn from_facts(facts: &Facts, overlay: &Overlay) -> Routes {
        Routes::default().next(facts, overlay)
    }

    /// Builds the next routes, sharing every unchanged part with `before`.
    pub fn updated(before: &Arc<Routes>, facts: &Facts, overlay: &Overlay) -> Arc<Routes> {
        let next = before.next(facts, overlay);
        let mut backends = next.backends.iter().zip(&before.backends);
        let same = next.backends.len() == before.backends.len()
            && next.frontends == before.frontends
            && next.agents == before.agents
            && next.members == before.members
            && next.journal == before.journal
            && backends.all(|(a, b)| Arc::ptr_eq(a, b));
        if same { before.clone() } else { Arc::new(next) }
    }

    fn next(&self, facts: &Facts, overlay: &Overlay) -> Routes {
        let before: BTreeMap<&str, _> = self.backends.iter().map(|b| (&*b.name, b)).collect();
        let shared = |made: BackendView| match before.get(made.name.as_str()) {
            Some(same) if ***same == made => Arc::clone(same),
            _ => Arc::new(made),
        };
        let backends = facts.config.backends.iter();
        let mut backends = Vec::from_iter(backends.map(|b| backend_view(facts, b, overlay)));
        super::spill_over::keep_last_servers(facts, &mut backends);
        super::spill_over::spare_stranded_sessions(facts, &mut backends);
        let backends: Vec<Arc<BackendView>> = backends.into_iter().map(shared).collect();
        let address: BTreeMap<&str, IpAddr> = facts
            .config
            .virtual_ips
            .iter()
            .map(|v| (v.name.as_str(), v.address))
            .collect();
        let places = backends.iter().enumerate();
        let places: BTreeMap<&str, usize> = places.map(|(i, b)| (b.name.as_str(), i)).collect();
        let known: BTreeMap<&str, &Arc<GroupView>> = self.groups().collect();
        let groups = facts.config.groups.iter().map(|g| {
            let mut made = GroupView::of(g, overlay, &places);
            // Its own frontend may need a member's warming servers, while the group has better ones.
            for member in made
                .members
                .iter_mut()
                .filter(|_| !overlay.early.is_empty())
            {
                let mut servers = backends[member.backend].servers.iter();
                member.held_back |=
                    servers.any(|s| overlay.early.get(&s.id) == Some(&EarlyService::AllClients));
            }
            let before = known
                .get(g.name.as_str())
                .filter(|before| ****before == made);
            let shared = before.map_or_else(|| Arc::new(made), |before| (*before).clone());
            (g.name.as_str(), shared)
        });
        let groups: BTreeMap<&str, Arc<GroupView>> = groups.collect();
        let frontends = facts
            .config
            .frontends
            .iter()
            .filter_map(|f| {
                let of = |name: &String| address.get(name.as_str()).copied();
                Some(FrontendView {
                    spec: f.clone(),
                    addresses: f.virtual_ips.iter().filter_map(of).collect(),
                    to: Target::of(f, &groups, &places)?,
                    access: Arc::new(AccessList::of(&f.allow, &f.deny)),
                })
            })
            .collect();
        let agents = facts.members.values().map(|m| m.listen);
        let agents: BTreeSet<SocketAddr> = agents.map(canonical).collect();
        let members = facts.members.values();
        let members = members.flat_map(|m| [m.listen.ip(), m.address]);
        Routes {
            frontends,
            backends,
            agents: Arc::new(agents),
            members: Arc::new(members.map(|ip| ip.to_canonical()).collect()),
            journal: facts.config.journal.is_enabled(),
        }
    }

    /// The frontend at this address. The proxy gets the clients of a direct frontend only if the
    /// kernel cannot forward their packets.
    pub fn frontend_at(&self, protocol: Protocol, local: SocketAddr) -> Option<&FrontendView> {
        let (address, port) = (local.ip().to_canonical(), local.port());
        let takes = |f: &FrontendView| {
            let mut listeners = f.spec.listeners.iter();
            f.addresses.contains(&address) && listeners.any(|l| l.contains(protocol, port))
        };
        self.frontends.iter().find(|f| takes(f))
    }

    pub fn server(&self, id: ServerId) -> Option<(&BackendView, &ServerView)> {
        self.backends.iter().find_map(|b| {
            b.servers
                .iter()
                .find(|s| s.id == id)
                .map(|s| (b.as_ref(), s))
        })
    }

    /// The servers of active/passive backends that must have no session: the standbys, and those
    /// that were removed or got another address or port since `before`.
    pub fn inactive_servers<'a>(&'a self, before: &'a Routes) -> impl Iterator<Item = ServerId> {
        let servers = |routes: &'a Routes| {
            let backends = routes.backends.iter();
            let backends = backends.filter(|b| b.balance == Balance::ActivePassive);
            backends.flat_map(|b| b.servers.iter().map(move |s| (b, s)))
        };
        let standbys = servers(self).filter(|(b, s)| b.is_standby(s.id));
        let replaced = servers(before).filter(move |(_, old)| {
            let now = self.server(old.id).map(|(_, s)| (s.address, s.port));
            now != Some((old.address, old.port))
        });
        standbys.chain(replaced).map(|(_, s)| s.id)
    }

    /// The servers that were removed, or got another address or port, since `before`.
    pub fn replaced_servers(&self, before: &Routes) -> BTreeSet<ServerId> {
        // Unchanged backends share their view, so most calls visit no server.
        let changed = |routes: &Routes, others: &Routes| {
            let backends = routes.backends.iter().enumerate();
            let backends = backends.filter(|(i, b)| {
                others
                    .backends
                    .get(*i)
                    .is_none_or(|other| !Arc::ptr_eq(b, other))
            });
            let servers = backends.flat_map(|(_, b)| &b.servers);
            BTreeSet::from_iter(servers.map(|s| (s.id, s.address, s.port)))
        };
        changed(before, self)
            .difference(&changed(self, before))
            .map(|(id, ..)| *id)
            .collect()
    }

    /// Whether a session may no longer use the server that it chose from earlier routes, with this
    /// address and port, because its active/passive backend has another active server or address.
    pub fn is_superseded(&self, id: ServerId, chosen: (Option<IpAddr>, Option<u16>)) -> bool {
        self.server(id).is_some_and(|(b, s)| {
            let has_moved = (s.address, s.port) != chosen;
            b.balance == Balance::ActivePassive && (has_moved || b.is_standby(id))
        })
    }

    /// The groups that frontends use, by name.
    fn groups(&self) -> impl Iterator<Item = (&str, &Arc<GroupView>)> {
        let groups = self.frontends.iter().filter_map(|f| match &f.to {
            Target::Group(group) => Some(group),
            Target::Backend(_) => None,
        });
        groups.map(|group| (group.name.as_str(), group))
    }

    /// The backends of a frontend, in priority order for a group.
    pub fn behind<'a>(
        &'a self,
        frontend: &'a FrontendView,
    ) -> impl Iterator<Item = &'a BackendView> {
        let (one, members) = match &frontend.to {
            Target::Backend(backend) => (Some(*backend), &[][..]),
            Target::Group(group) => (None, group.members.as_slice()),
        };
        let all = one.into_iter().chain(members.iter().map(|m| m.backend));
        all.filter_map(|i| self.backends.get(i)).map(AsRef::as_ref)
    }

    /// The frontends that use a backend, directly or through a group.
    pub fn frontends_of<'a>(
        &'a self,
        backend: &'a BackendView,
    ) -> impl Iterator<Item = &'a FrontendView> {
        let frontends = self.frontends.iter();
        frontends.filter(|f| self.behind(f).any(|b| b.name == backend.name))
    }

    /// The backends behind at least one direct frontend, in configuration order.
    pub fn direct_backends(&self) -> impl Iterator<Item = &Arc<BackendView>> {
        let places = self.frontends.iter().filter_map(|f| match f.to {
            Target::Backend(place) if f.spec.is_direct() => Some(place),
            _ => None,
        });
        let places = BTreeSet::from_iter(places).into_iter();
        places.filter_map(|place| self.backends.get(place))
    }

    /// The client's sticky server among the frontend's backends, whether usable or not.
    pub fn bound<'a>(
        &'a self,
        frontend: &'a FrontendView,
        stick: &StickTable,
        client: IpAddr,
        now: Timestamp,
    ) -> Option<(&'a BackendView, usize)> {
        let by_id = |b: &'a BackendView| Some((b, b.bound_by_id(stick, client, now)?));
        let by_host = |b: &'a BackendView| Some((b, b.bound(stick, client, now)?));
        // An exact server match in any member takes precedence over a match by host.
        let mut behind = self.behind(frontend);
        let found = behind.find_map(by_id);
        found.or_else(|| self.behind(frontend).find_map(by_host))
    }

    /// Whether `name` is a backend or a group in use, and therefore has round-robin state.
    pub fn has_balancer(&self, name: &str) -> bool {
        let is_group = |f: &FrontendView| matches!(&f.to, Target::Group(g) if g.name == name);
        self.backends.iter().any(|b| b.name == name) || self.frontends.iter().any(is_group)
    }
}

/// Converts an IPv4-mapped address to IPv4.
fn canonical(at: SocketAddr) -> SocketAddr {
    SocketAddr::new(at.ip().to_canonical(), at.port())
}

impl BackendView {
    /// The view with further servers down. They keep their sessions.
    pub(crate) fn with_down(&self, on_up: OnUp, is_down: impl Fn(ServerId) -> bool) -> BackendView {
        let mut view = self.clone();
        for server in &mut view.servers {
            server.up &= !is_down(server.id);
            server.cut = server.cut.filter(|why| *why != CutReason::ActiveUp);
            server.reclaimed = false;
        }
        let serving: Vec<bool> = view.servers.iter().map(serves).collect();
        for link in view.servers.iter_mut().flat_map(|s| &mut s.substitute) {
            link.now = !serving[link.of];
        }
        reclaim(on_up, &mut view.servers);
        view
    }

    /// Whether [`super::jobs`] decides the end of each TCP session of this server.
    pub fn finishes_jobs_on(&self, server: &ServerView) -> bool {
        match server.cut {
            Some(cut) => self.on_down == OnDown::Finish && cut == CutReason::Down,
            // No check has failed it yet, so even `"purge"` spares a job that is still acknowledged.
            None => server.dead,
        }
    }

    /// The client's stick table key. `None` without persistence.
    pub fn stick_key(&self, client: IpAddr) -> Option<StickKey> {
        let p = self.persistence.as_ref()?;
        Some(StickKey {
            table: self.table.clone(),
            client: mask(client, p.mask_v4, p.mask_v6),
        })
    }

    /// The client's sticky server in this backend, whether usable or not.
    ///
    /// A binding made through another backend of the table selects the server on the same host.
    pub fn bound(&self, stick: &StickTable, client: IpAddr, now: Timestamp) -> Option<usize> {
        self.named_by(stick.get(&self.stick_key(client)?, now)?)
    }

    /// The server that a binding of this backend's table selects, as in [`BackendView::bound`].
    pub fn named_by(&self, entry: &StickEntry) -> Option<usize> {
        let by_id = self.servers.iter().position(|s| s.id == entry.server);
        by_id.or_else(|| {
            self.servers
                .iter()
                .position(|s| s.address == Some(entry.host))
        })
    }

    fn bound_by_id(&self, stick: &StickTable, client: IpAddr, now: Timestamp) -> Option<usize> {
        let entry = stick.get(&self.stick_key(client)?, now)?;
        self.servers.iter().position(|s| s.id == entry.server)
    }

    /// The server that `client` is pinned to, whether usable or not. A pin overrides bindings and
    /// balancing.
    pub fn pinned(&self, client: IpAddr) -> Option<usize> {
        self.pins.get(client).copied()
    }

    /// Whether the backend is active/passive and `server` is not its active server.
    pub fn is_standby(&self, server: ServerId) -> bool {
        let active = || self.servers.get(self.pinned(Ipv4Addr::UNSPECIFIED.into())?);
        self.balance == Balance::ActivePassive && active().is_none_or(|s| s.id != server)
    }

    /// Whether new bindings are committed before the first byte.
    pub fn commits_bindings(&self) -> bool {
        self.persistence
            .as_ref()
            .is_some_and(|p| p.mode == BindingMode::Commit)
    }

    /// Server `i` or its substitute, whichever is `usable`. Both are usable if `i` is only suspect.
    /// The substitute is then preferred, unless it is suspect too.
    pub fn in_place_of(&self, i: usize, usable: impl Fn(usize) -> bool) -> Option<usize> {
        let is_of = |s: &ServerView| s.substitute.is_some_and(|s| s.of == i && s.now);
        self.own_or(i, usable, || self.servers.iter().position(is_of))
    }

    /// [`BackendView::in_place_of`] for many servers, without a search for each.
    pub fn each_in_place(&self, usable: impl Fn(usize) -> bool) -> impl Fn(usize) -> Option<usize> {
        let links = self.servers.iter().enumerate().rev();
        let links = links.filter_map(|(j, s)| Some((s.substitute.filter(|s| s.now)?.of, j)));
        let substitutes: BTreeMap<usize, usize> = links.collect();
        move |i| self.own_or(i, &usable, || substitutes.get(&i).copied())
    }

    fn own_or(
        &self,
        i: usize,
        usable: impl Fn(usize) -> bool,
        substitute: impl FnOnce() -> Option<usize>,
    ) -> Option<usize> {
        let own = Some(i).filter(|i| *i < self.servers.len() && usable(*i));
        if own.is_some_and(|i| !self.servers[i].is_suspect()) {
            return own;
        }
        let other = substitute().filter(|j| usable(*j));
        match (own, other) {
            (Some(own), Some(other)) if self.servers[other].is_suspect() => Some(own),
            (own, other) => other.or(own),
        }
    }

    /// The servers that accept new clients and are not `excluded`, one per primary, in
    /// configuration order.
    pub fn places(&self, excluded: impl Fn(usize) -> bool) -> Vec<usize> {
        let usable = |i: usize| !excluded(i) && self.servers[i].accepts(ClientKind::New);
        (0..self.servers.len())
            .filter(|i| self.servers[*i].substitute.is_none())
            .filter_map(self.each_in_place(usable))
            .collect()
    }

    /// The server that bindings name for the clients of server `i`: its primary, or itself.
    pub fn bound_as(&self, i: usize) -> usize {
        let stands_in = self.servers.get(i).and_then(|s| s.substitute);
        stands_in.map_or(i, |s| s.of)
    }

    /// The id of [`BackendView::bound_as`].
    pub fn bound_as_id(&self, i: usize) -> Option<ServerId> {
        self.servers.get(self.bound_as(i)).map(|s| s.id)
    }
}

pub(crate) fn backend_view(facts: &Facts, b: &Backend, overlay: &Overlay) -> BackendView {
    let on_down = match (b.on_down, b.balance) {
        // A job on the former active server would keep two servers in use.
        (OnDown::Finish, Balance::ActivePassive) => OnDown::Purge,
        (configured, _) => configured,
    };
    let mut servers: Vec<ServerView> = placement::in_backend(facts, b)
        .map(|place| {
            let (id, s) = (place.id, place.server);
            let status = server_status::of(facts, overlay, &place);
            let (order, up) = (status.order, status.up);
            // Maintenance counts as down, as with HAProxy's `on-marked-down`. A finished drain
            // always ends sessions, because a user requested it.
            let is_drained = status.admin != AdminState::Ready && order.ended.is_some();
            let is_lost = !up && (b.down_for.is_zero() || overlay.lost.contains(&id));
            let cut = match on_down {
                OnDown::Purge | OnDown::Finish if status.admin == AdminState::Maintenance => {
                    Some(CutReason::Maintenance)
                }
                OnDown::Purge if is_lost => Some(CutReason::Down),
                OnDown::Finish if is_lost && !is_drained => Some(CutReason::Down),
                _ => is_drained.then_some(CutReason::Drained),
            };
            let found = &overlay.findings;
            let mut liveness = found.liveness_of(id);
            // A hash without sticky sessions cannot tell new clients from the server's own.
            if liveness == Liveness::MayBeCold && b.persistence.is_none() && b.balance.is_by_hash()
            {
                liveness = Liveness::Heard;
            }
            ServerView {
                id,
                name: s.name.clone(),
                address: place.address(),
                port: s.port,
                weight: status.weight,
                share: status.share,
                backup: s.backup,
                maxconn: status.maxconn,
                minconn: status.minconn,
                admin: status.admin,
                sticky: status.sticky,
                up,
                warms: status.cause == StateCause::Checks && overlay.warms(facts, id),
                failing: overlay.failing.contains(&id)
                    || found.failing_beside_restart.contains(&id),
                has_direct_fault: direct_problem(facts, id).is_some(),
                liveness,
                overdue_ports: found.overdue_ports.get(&id).cloned().unwrap_or_default(),
                hang: found.hangs.get(&id).cloned(),
                shunned_by: found.shunned_by.get(&id).cloned().unwrap_or_default(),
                dead: found.dead.contains(&id),
                restarting: found.restarting.contains(&id) && facts.routes_each_client(b),
                cut,
                substitute: None,
                reclaimed: false,
            }
        })
        .collect();
    link_substitutes(b, &mut servers);
    reclaim(b.on_up, &mut servers);
    let table = b
        .persistence
        .as_ref()
        .map_or(b.name.as_str(), |p| p.table.as_str())
        .into();
    BackendView {
        name: b.name.clone(),
        balance: b.balance,
        persistence: b.persistence.clone(),
        table,
        on_down,
        fullconn: if b.servers.iter().any(|s| s.minconn > 0) {
            b.fullconn_behind(facts.frontends_of(&b.name))
        } else {
            0
        },
        connect_timeout: b.connect_timeout,
        server_timeout: b.server_timeout,
        server_fin_timeout: b.server_fin_timeout,
        keepalive: b.keepalive,
        queue_timeout: b.queue_timeout,
        maxqueue: b.maxqueue,
        retries: b.retries,
        redispatch: b.redispatch,
        pins: Arc::new(pin_map(facts, b, &servers)),
        servers,
        send_proxy: b.send_proxy,
        server_close: b.server_close,
        source: b.source,
    }
}

/// The destination of a frontend's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An index into [`Routes::backends`].
    Backend(usize),
    Group(Arc<GroupView>),
}

/// A group with its members resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    pub name: String,
    pub balance: GroupBalance,
    /// In order of priority.
    pub members: Vec<MemberView>,
    /// The home member of each client network, as an index into `members`.
    pub homes: NetworkMap<usize>,
}

/// A backend of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// An index into [`Routes::backends`].
    pub backend: usize,
    pub weight: u16,
    /// It is the home of all clients that match no member's networks.
    pub is_default_home: bool,
    /// It is in its hold-down period, so new clients go elsewhere.
    pub held_back: bool,
}

impl Target {
    /// Resolves a frontend's target. `places` maps backend names to indexes. `None` if the target
    /// does not exist.
    fn of(
        frontend: &Frontend,
        groups: &BTreeMap<&str, Arc<GroupView>>,
        places: &BTreeMap<&str, usize>,
    ) -> Option<Target> {
        let name = frontend.backend.as_str();
        let group = groups.get(name).cloned().map(Target::Group);
        group.or_else(|| places.get(name).copied().map(Target::Backend))
    }
}

impl GroupView {
    fn of(group: &Group, overlay: &Overlay, places: &BTreeMap<&str, usize>) -> GroupView {
        let known = group.members.iter().filter_map(|m| {
            let held_back = overlay
                .held_back
                .get(&group.name)
                .is_some_and(|held| held.contains(&m.backend));
            let view = MemberView {
                backend: *places.get(m.backend.as_str())?,
                weight: m.weight,
                is_default_home: m.clients.is_empty(),
                held_back,
            };
            Some((m, view))
        });
        let known: Vec<_> = known.collect();
        let homes = known.iter().enumerate();
        let homes =
            homes.flat_map(|(i, (m, _))| m.clients.iter().map(move |network| (*network, i)));
        GroupView {
            name: group.name.clone(),
            balance: group.balance,
            homes: homes.collect(),
            members: known.iter().map(|(_, view)| *view).collect(),
        }
    }
}

fn places_by_name(servers: &[ServerView]) -> BTreeMap<&str, usize> {
    servers.iter().map(|s| s.name.as_str()).zip(0..).collect()
}

/// Links each substitute (`instead_of`) to its primary. While the primary is down, the substitute
/// takes its clients, with its weight and backup flag. Bindings continue to name the primary.
fn link_substitutes(b: &Backend, servers: &mut [ServerView]) {
    let links: Vec<(usize, usize)> = {
        let places = LazyCell::new(|| places_by_name(servers));
        let links = b.servers.iter().filter_map(|spec| {
            let primary = spec.instead_of.as_deref()?;
            Some((*places.get(spec.name.as_str())?, *places.get(primary)?))
        });
        links.collect()
    };
    for (i, of) in links {
        let (share, weight, backup) = {
            let of = &servers[of];
            (of.share, of.weight, of.backup)
        };
        let now = !serves(&servers[of]);
        let stand_in = &mut servers[i];
        (stand_in.share, stand_in.weight, stand_in.backup) = (share, weight, backup);
        stand_in.substitute = Some(Substitute { of, now });
    }
}

/// Applies `on_up`: once an active server accepts new clients again, the clients of backup servers
/// return to it.
fn reclaim(on_up: OnUp, servers: &mut [ServerView]) {
    if on_up == OnUp::Keep {
        return;
    }
    let serves =
        |s: &ServerView| !s.backup && s.accepts(ClientKind::New) && s.liveness == Liveness::Heard;
    // A substitute only replaces its primary and does not count as an active server for the others.
    let active = servers.iter().any(|s| s.substitute.is_none() && serves(s));
    for server in servers.iter_mut() {
        let is_over = match server.substitute {
            Some(stands_in) => !stands_in.now,
            None => server.backup && active,
        };
        if !is_over {
            continue;
        }
        server.reclaimed = server.substitute.is_none();
        if on_up == OnUp::ShutdownBackupSessions && server.cut.is_none() {
            server.cut = Some(CutReason::ActiveUp);
        }
    }
}

/// Whether the server needs no substitute. A draining server still serves its clients.
fn serves(server: &ServerView) -> bool {
    server.up
        && server.admin != AdminState::Maintenance
        && server.address.is_some()
        && !server.is_suspect()
        && !server.restarting
}

/// Maps pinned clients to server indexes. A pin to a missing server blocks its clients.
fn pin_map(facts: &Facts, b: &Backend, servers: &[ServerView]) -> NetworkMap<usize> {
    if b.balance == Balance::ActivePassive {
        let active = facts.active_server(b);
        let place = servers.iter().position(|s| Some(s.id) == active);
        let all: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let pin = |any| (Network::of(any, 0), place.unwrap_or(usize::MAX));
        return all.into_iter().map(pin).collect();
    }
    let by_name = LazyCell::new(|| places_by_name(servers));
    let place = |name: &str| by_name.get(name).copied();
    let of_pin = |pin: &Pin| {
        let server = place(&pin.server).unwrap_or(usize::MAX);
        let each = pin.clients.iter();
        each.map(move |network| (*network, server))
            .collect::<Vec<_>>()
    };
    // A runtime pin comes later, so it overrides a configured pin of the same clients.
    let first = (b.name.clone(), Network::of(Ipv4Addr::UNSPECIFIED.into(), 0));
    let given = facts
        .pins
        .range(first..)
        .take_while(|((name, _), _)| *name == b.name);
    let by_id = LazyCell::new(|| BTreeMap::from_iter(servers.iter().map(|s| s.id).zip(0usize..)));
    let given = given.filter_map(|((_, clients), pin)| Some((*clients, *by_id.get(&pin.server)?)));
    b.pins.iter().flat_map(of_pin).chain(given).collect()
}

#[cfg(test)]
mod tests;
