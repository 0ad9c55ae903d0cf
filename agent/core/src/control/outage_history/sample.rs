//! What a node knows about the VIP and the services at one moment.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::conditions::direct_problem;
use crate::control::controller::{BackendAvailability, Controller, ObstacleKind, RaftRole};
use crate::control::failover_report::ClockReading;
use crate::control::vip_check::VipCheckState;
use crate::control::vip_probe::VipVerdict;
use crate::model::{Protocol, VirtualIp};
use crate::routing::view::{ClientKind, FrontendView, Routes};
use crate::state::Facts;
use crate::state::outage_history::{Service, ServiceState};
use crate::state::overlay::Overlay;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// An unbroken period in which this node knows who has the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenure {
    /// This node has had the lease since then.
    Owner(Instant),
    Survivor(Instant),
    /// This node hears the recorded owner.
    Standby {
        term: u64,
    },
    /// This node is the recorded owner and still leads, but has released the VIP.
    Vacant,
}

/// Taking a sample is cheap, because it happens on the lease thread.
#[derive(Clone)]
pub struct Sample {
    pub now: ClockReading,
    pub facts: Arc<Facts>,
    pub tenure: Option<Tenure>,
    pub has_lost_quorum: bool,
    pub cannot_write: bool,
    /// This node leads, and a new log entry would disturb neither a handover nor a full disk.
    pub may_propose: bool,
    pub(super) last_contact: Instant,
    pub(super) handover_at: Option<Instant>,
    pub(super) failover_timeout: Duration,
    pub(super) overlay: Overlay,
    backends: Arc<BTreeMap<String, BackendAvailability>>,
    unreachable: Vec<SocketAddr>,
    cannot_serve: bool,
    pub(super) fails_vip_check: bool,
}

/// A service as the VIP owner sees it.
pub(super) struct ServiceSample {
    pub service: Service,
    pub state: ServiceState,
    /// The servers that accept new clients.
    pub servers: Vec<ServerId>,
    /// When one of its backends last went up or down.
    pub changed_at: Option<Instant>,
}

impl Sample {
    pub fn of(c: &Controller, now: ClockReading) -> Sample {
        let (own, tenure) = (c.report_of(c.me()), tenure(c, now.boot));
        let obstacle = own
            .filter(|r| !r.eligible && !r.is_stopping)
            .map(|r| r.obstacle);
        let has_no_successor = matches!(
            obstacle,
            Some(ObstacleKind::Other | ObstacleKind::Check(VipCheckState::Impaired))
        ) && !c.reachable_reports().any(|(_, r)| r.eligible);
        // An owner without sockets may keep the VIP beside an eligible node.
        let is_stuck = has_no_successor || own.is_some_and(|r| r.lacks_sockets);
        Sample {
            now,
            facts: c.facts().clone(),
            tenure,
            has_lost_quorum: c.has_lost_quorum(now.boot),
            cannot_write: own.is_some_and(|r| r.cannot_write),
            may_propose: c.is_current(now.boot)
                && !c.lacks_write_quorum()
                && own.is_some_and(|r| !r.cannot_write),
            last_contact: c.last_quorum_contact(),
            handover_at: c.last_handover(now.boot).map(|(at, _)| at),
            failover_timeout: c.failover_timeout(),
            overlay: c.overlay(),
            backends: c.availability(),
            unreachable: match c.vip_verdict() {
                VipVerdict::Unreachable(fault) => fault.failures.iter().map(|f| f.at).collect(),
                _ => Vec::new(),
            },
            cannot_serve: is_stuck
                || tenure == Some(Tenure::Vacant)
                || own.is_some_and(|r| r.vip_probe.outage().is_some()),
            fails_vip_check: matches!(obstacle, Some(ObstacleKind::Check(state)) if state != VipCheckState::Pending),
        }
    }

    pub(super) fn services(&self, routes: &Routes) -> Vec<ServiceSample> {
        let floating = Service::all(&self.facts.config)
            .into_iter()
            .filter_map(|service| {
                let vip = self.floating_ip(&service)?;
                let is_unreachable = self.unreachable.iter().any(|at| at.ip() == vip.address);
                let state = self.state(self.fails_check(&service), is_unreachable);
                Some(ServiceSample {
                    service,
                    state,
                    servers: Vec::new(),
                    changed_at: None,
                })
            });
        let frontends = routes.frontends.iter().map(|f| self.frontend(routes, f));
        frontends.chain(floating).collect()
    }

    fn frontend(&self, routes: &Routes, frontend: &FrontendView) -> ServiceSample {
        let (spec, backends) = (&frontend.spec, || routes.behind(frontend));
        let active = backends().flat_map(|b| b.servers.iter().filter(|s| !b.is_standby(s.id)));
        let usable = active.filter(|s| {
            s.accepts(ClientKind::New)
                && (!spec.is_direct() || direct_problem(&self.facts, s.id).is_none())
        });
        let servers = Vec::from_iter(usable.map(|s| s.id));
        let is_unreachable = self.unreachable.iter().any(|at| {
            frontend.addresses.contains(&at.ip())
                && spec
                    .listeners
                    .iter()
                    .any(|l| l.contains(Protocol::Tcp, at.port()))
        });
        ServiceSample {
            service: Service::new(&spec.name, false),
            state: self.state(servers.is_empty(), is_unreachable),
            changed_at: backends()
                .filter_map(|b| Some(self.backends.get(&b.name)?.since))
                .max(),
            servers,
        }
    }

    const fn state(&self, has_no_server: bool, is_unreachable: bool) -> ServiceState {
        if has_no_server {
            ServiceState::NoServer
        } else if self.cannot_serve {
            ServiceState::VipDown
        } else if is_unreachable {
            ServiceState::VipUnreachable
        } else {
            ServiceState::Available
        }
    }

    fn floating_ip(&self, service: &Service) -> Option<&VirtualIp> {
        let mut all = self.facts.config.virtual_ips.iter();
        all.find(|vip| service.is_floating_ip && vip.name == service.name)
    }

    pub(super) fn fails_check(&self, service: &Service) -> bool {
        self.fails_vip_check
            && self
                .floating_ip(service)
                .is_some_and(|vip| vip.floating.check.is_some())
    }
}

fn tenure(c: &Controller, now: Instant) -> Option<Tenure> {
    if let Some(held) = c.holding().filter(|held| held.until > now) {
        return Some(Tenure::Owner(held.since));
    }
    if let Some(since) = c.serving_without_quorum() {
        return Some(Tenure::Survivor(since));
    }
    let (raft, owner) = (c.raft(), c.facts().owner.as_ref()?);
    if (Some(owner.node), owner.epoch.0) != (raft.leader, raft.term) {
        None
    } else if raft.role == RaftRole::Leader {
        (c.is_current(now) && c.heard_survivor(now).is_none()).then_some(Tenure::Vacant)
    } else {
        c.hears(owner.node, now)
            .then_some(Tenure::Standby { term: raft.term })
    }
}
