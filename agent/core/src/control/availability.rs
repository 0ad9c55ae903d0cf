//! Decides whether a service is unavailable, since when, and why.
//!
//! ```text
//!   Controller --Serving--> Availability --+--> badges and the outage history, from the first failure
//!                                          `--> conditions, after CRITICAL_AFTER
//! ```
//!
//! A service is unavailable while its clients fail, or would fail, on every server that they could
//! use. This only reports: routes, triggers, hooks and the VIP follow the verdicts of the checks.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::{PortRange, Protocol};
use crate::routing::view::{BackendView, ClientKind, FrontendView, Routes, ServerView};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// An outage without a verdict becomes a condition after this time, which outlasts a quick restart.
pub const CRITICAL_AFTER: Duration = Duration::from_secs(10);
/// With a longer interval between checks, one lost reply would become critical, so it is repeated.
pub(super) const REPEAT_ABOVE: Duration = CRITICAL_AFTER.checked_div(2).expect("not zero");

/// Which servers serve their clients at one moment. Only a node that answers for the VIP knows of
/// failures.
#[derive(Clone, Debug, Default)]
pub struct Serving {
    pub(super) now: Instant,
    /// Before this time, a service may have had other servers.
    pub(super) configured_at: Instant,
    /// From the end of the previous VIP owner until this node had its first results.
    pub(super) vacancy: Range<Instant>,
    pub(super) servers: Arc<BTreeMap<ServerId, ServerRecord>>,
    /// The ports of the services that have answered a request, so that a hang would show.
    pub(super) judged: Arc<BTreeSet<SocketAddr>>,
    /// Since when this node has answered for the virtual IPs although their check fails.
    pub(super) application_fails_since: Option<Instant>,
    /// This node has a fault that keeps it from serving any VIP, and no handover ends that.
    pub(super) cannot_serve: bool,
    /// The ports of the VIPs to which no standby can connect.
    pub(super) unreachable: Vec<SocketAddr>,
}

/// The state of a service. The first that applies counts. Each time says when the last server
/// stopped serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Availability {
    /// No server gets new clients, or all that do fail.
    NoServer(Instant),
    /// These ports of the frontend have failed on every server.
    PortsDown(BTreeMap<u16, Instant>),
    VipDown,
    VipUnreachable,
    /// No server answers on a port. The outage is proven only up to the last failed request.
    Hung(Range<Instant>),
    Available,
}

impl Availability {
    /// The word of the API.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::NoServer(_) => "no-server",
            Self::PortsDown(_) => "port-down",
            Self::VipDown => "vip-down",
            Self::VipUnreachable => "vip-unreachable",
            Self::Hung(_) => "hung",
            Self::Available => "available",
        }
    }

    /// The start of an outage that the servers cause.
    pub fn since(&self) -> Option<Instant> {
        match self {
            Self::NoServer(since) => Some(*since),
            Self::PortsDown(ports) => ports.values().copied().min(),
            _ => None,
        }
    }
}

/// What a client needs. Each includes the previous one.
#[derive(Clone, Copy)]
enum Need {
    Server,
    Port(u16),
    Reply(u16),
}

impl Serving {
    /// When the application on this VIP owner began to fail, once that is critical.
    pub fn application_outage(&self) -> Option<Instant> {
        self.application_fails_since
            .filter(|since| self.now >= *since + CRITICAL_AFTER)
    }

    pub fn of_service(&self, routes: &Routes, frontend: &FrontendView) -> Availability {
        if let Some(since) = self.unserved_since(routes, frontend, Need::Server) {
            return Availability::NoServer(since);
        }
        let listeners = &frontend.spec.listeners;
        let mut failed = BTreeMap::new();
        for port in frontend.spec.standing_ports() {
            if let Some(since) = self.unserved_since(routes, frontend, Need::Port(port)) {
                failed.insert(port, since);
            }
        }
        if !failed.is_empty() {
            return Availability::PortsDown(failed);
        }
        let of_vip = self.of_vip(|at| {
            frontend.addresses.contains(&at.ip())
                && listeners
                    .iter()
                    .any(|l| l.contains(Protocol::Tcp, at.port()))
        });
        let hangs = self.hung_ports(routes, frontend).into_values();
        match hangs.max_by_key(|outage| outage.end) {
            Some(outage) if of_vip == Availability::Available => Availability::Hung(outage),
            _ => of_vip,
        }
    }

    /// The marked ports of servers whose clients find no answer on any other server of the frontend.
    pub(super) fn hung_ports(
        &self,
        routes: &Routes,
        frontend: &FrontendView,
    ) -> BTreeMap<(ServerId, u16), Range<Instant>> {
        let mut found = BTreeMap::new();
        let listeners = &frontend.spec.listeners;
        let mut unserved = BTreeMap::new();
        for (backend, server) in servers_behind(routes, frontend) {
            for (&port, mark) in self.marks(server.id) {
                let is_used = server.port == Some(port)
                    || listeners.iter().any(|l| l.contains(Protocol::Tcp, port));
                if is_used
                    && gets_clients(backend, server)
                    && let Some(since) = *unserved
                        .entry(port)
                        .or_insert_with(|| self.unserved_since(routes, frontend, Need::Reply(port)))
                {
                    found.insert((server.id, port), since..mark.end);
                }
            }
        }
        found
    }

    /// The TCP ports of a frontend on which a hang would not show.
    pub fn unjudged_ports(&self, frontend: &FrontendView) -> Vec<PortRange> {
        let judged = self.judged.iter();
        let judged = judged.filter(|at| frontend.addresses.contains(&at.ip().to_canonical()));
        let judged = BTreeSet::from_iter(judged.map(SocketAddr::port));
        let mut rest = Vec::new();
        for range in frontend
            .spec
            .listeners
            .iter()
            .filter(|l| l.protocol == Protocol::Tcp)
        {
            let mut first = u32::from(range.first);
            let gaps = judged
                .range(range.first..=range.last)
                .copied()
                .map(u32::from);
            for gap in gaps.chain([u32::from(range.last) + 1]) {
                if first < gap {
                    let (first, last) = (first as u16, (gap - 1) as u16);
                    rest.push(PortRange {
                        first,
                        last,
                        ..*range
                    });
                }
                first = gap + 1;
            }
        }
        rest
    }

    /// A server's marked ports, with the time from the first unanswered request to the last.
    pub(super) fn marks(&self, server: ServerId) -> impl Iterator<Item = (&u16, &Range<Instant>)> {
        self.servers.get(&server).into_iter().flat_map(|r| &r.marks)
    }

    /// The state of a service that `uses` some ports of the VIPs, apart from its servers.
    pub(super) fn of_vip(&self, uses: impl Fn(&SocketAddr) -> bool) -> Availability {
        if self.cannot_serve {
            Availability::VipDown
        } else if self.unreachable.iter().any(uses) {
            Availability::VipUnreachable
        } else {
            Availability::Available
        }
    }

    /// Since when no server has met a need of the frontend's clients.
    fn unserved_since(
        &self,
        routes: &Routes,
        frontend: &FrontendView,
        need: Need,
    ) -> Option<Instant> {
        let mut latest = None;
        for (backend, server) in servers_behind(routes, frontend) {
            let record = self.servers.get(&server.id);
            let stopped_at = record.and_then(|record| record.stopped_at(need, server.port));
            let fails = record.is_some_and(|r| r.gets_clients) && stopped_at.is_some();
            let is_cut_off = frontend.spec.is_direct() && server.has_direct_fault;
            if gets_clients(backend, server) && !is_cut_off && !fails {
                return None;
            }
            // An unusable server counts too, because it may have been the last to serve.
            latest = latest.max(stopped_at.or(Some(self.now)));
        }
        let since = latest.unwrap_or(self.configured_at);
        // A server that seemed usable only while no node knew better has served nobody.
        if self.vacancy.contains(&since) {
            return Some(self.vacancy.start.max(self.configured_at).min(since));
        }
        Some(since)
    }

    /// The time without a server that preceded a service's present servers. It is empty if they
    /// overlapped with their predecessors, and `None` if no server serves.
    pub(super) fn last_gap(
        &self,
        routes: &Routes,
        frontend: &FrontendView,
    ) -> Option<Range<Instant>> {
        let records =
            || servers_behind(routes, frontend).filter_map(|(_, s)| self.servers.get(&s.id));
        let start = records().map(|r| r.served_until).max()?;
        let end = records()
            .filter(|r| r.serves())
            .map(|r| r.serves_since)
            .min()?;
        Some(start..end)
    }

    /// The first failure of a server that still gets clients.
    pub fn failing_since(&self, server: ServerId) -> Option<Instant> {
        let record = self.servers.get(&server)?;
        record.failing_since.filter(|_| record.gets_clients)
    }
}

/// When a server has served. It serves while it gets new clients and does not fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServerRecord {
    pub gets_clients: bool,
    /// The first failure of each failing port.
    pub ports: BTreeMap<u16, Instant>,
    pub marks: BTreeMap<u16, Range<Instant>>,
    failing_since: Option<Instant>,
    /// When it last began to serve.
    serves_since: Instant,
    /// When it last stopped serving.
    served_until: Instant,
}

impl ServerRecord {
    pub const fn new(now: Instant) -> ServerRecord {
        ServerRecord {
            gets_clients: false,
            ports: BTreeMap::new(),
            marks: BTreeMap::new(),
            failing_since: None,
            serves_since: now,
            served_until: now,
        }
    }

    pub fn update(&mut self, now: Instant, gets_clients: bool, failing_since: Option<Instant>) {
        if self.serves() {
            if !gets_clients || failing_since.is_some() {
                self.served_until = now;
            }
        } else if gets_clients && failing_since.is_none() {
            self.serves_since = now;
        }
        // A timeout becomes known late, possibly after a newer failure.
        if let Some(since) = failing_since {
            self.served_until = self.served_until.min(since.max(self.serves_since));
        }
        self.gets_clients = gets_clients;
        self.failing_since = failing_since;
    }

    /// Drops a failure that this node can no longer observe. That is no recovery, so the failure
    /// can keep its start if the node finds it again.
    pub fn forget_failures(&mut self) {
        self.failing_since = None;
        self.ports.clear();
        self.marks.clear();
    }

    /// Since when the server has not served. `None` if it serves.
    pub fn unserved_since(&self) -> Option<Instant> {
        (!self.serves()).then_some(self.served_until)
    }

    /// Takes an earlier owner's time for the start of the present failure.
    pub fn backdate(&mut self, unserved_since: Instant) {
        if !self.serves() {
            self.served_until = self.served_until.min(unserved_since);
        }
    }

    const fn serves(&self) -> bool {
        self.gets_clients && self.failing_since.is_none()
    }

    /// Since when it has not met the need. A server's `own_port` replaces that of the frontend.
    fn stopped_at(&self, need: Need, own_port: Option<u16>) -> Option<Instant> {
        let whole = self.unserved_since();
        let (Need::Port(port) | Need::Reply(port)) = need else {
            return whole;
        };
        let port = own_port.unwrap_or(port);
        let closed = self.ports.get(&port).copied();
        let mark = self
            .marks
            .get(&port)
            .filter(|_| matches!(need, Need::Reply(_)));
        whole
            .into_iter()
            .chain(closed)
            .chain(mark.map(|m| m.start))
            .min()
    }
}

pub(super) fn gets_clients(backend: &BackendView, server: &ServerView) -> bool {
    server.accepts(ClientKind::New) && !backend.is_standby(server.id)
}

/// The subject of a `port-down` condition, or with a server that of `server-hung`.
pub(super) fn subject_of_port(frontend: &str, port: u16) -> String {
    format!("{frontend}:{port}")
}

/// The frontend or server and the port of such a subject.
pub fn port_of_subject(subject: &str) -> Option<(&str, u16)> {
    let (frontend, port) = subject.rsplit_once(':')?;
    Some((frontend, port.parse().ok()?))
}

fn servers_behind<'a>(
    routes: &'a Routes,
    frontend: &'a FrontendView,
) -> impl Iterator<Item = (&'a BackendView, &'a ServerView)> {
    routes
        .behind(frontend)
        .flat_map(|b| b.servers.iter().map(move |s| (b, s)))
}
