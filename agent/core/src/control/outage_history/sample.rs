//! What a node knows about the VIP and the services at one moment.

use super::planned;
use crate::base::time::Instant;
use crate::control::availability::{Availability, Serving};
use crate::control::controller::{Controller, RaftRole};
use crate::control::failover_report::ClockReading;
use crate::control::vip_probe::VipVerdict;
use crate::model::VirtualIp;
use crate::routing::view::{FrontendView, Routes};
use crate::state::Facts;
use crate::state::outage_history::{Service, ServiceState};
use crate::state::overlay::Overlay;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A node reports a lack of sockets after three failed tests, which are a second apart.
const SHORTAGE_REPORTED_AFTER: Duration = Duration::from_secs(3);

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
    pub(super) has_several_voters: bool,
    pub(super) last_contact: Instant,
    pub(super) cut_off_since: Option<Instant>,
    pub(super) handover_at: Option<Instant>,
    pub(super) failover_timeout: Duration,
    pub(super) overlay: Overlay,
    serving: Serving,
    awaited_routes: Vec<IpAddr>,
    lacks_sockets: bool,
    /// The probes of the VIP fail only because no application listens.
    has_closed_port: bool,
}

/// A service as the VIP owner sees it.
pub(super) struct ServiceSample {
    pub service: Service,
    pub state: ServiceState,
    /// The start of the current outage of its servers, or of a new lack of sockets.
    pub fails_since: Option<Instant>,
    /// The last such outage that has ended. It may be empty.
    pub last_gap: Option<Range<Instant>>,
    /// The present hang of all servers, up to its last failed request.
    pub hang: Option<Range<Instant>>,
}

impl Sample {
    pub fn of(c: &Controller, now: ClockReading) -> Sample {
        let (own, tenure) = (c.report_of(c.me()), tenure(c, now.boot));
        let mut serving = c.serving(now.boot);
        serving.cannot_serve |= tenure == Some(Tenure::Vacant);
        Sample {
            now,
            facts: c.facts().clone(),
            tenure,
            has_lost_quorum: c.has_lost_quorum(now.boot),
            cannot_write: own.is_some_and(|r| r.cannot_write),
            may_propose: c.is_current(now.boot)
                && !c.lacks_write_quorum()
                && own.is_some_and(|r| !r.cannot_write),
            has_several_voters: c.raft().voters.iter().any(|set| set.len() > 1),
            last_contact: c.last_quorum_contact(),
            cut_off_since: c.cut_off_since(),
            handover_at: c.last_handover(now.boot).map(|(at, _)| at),
            failover_timeout: c.failover_timeout(),
            overlay: c.overlay(),
            serving,
            awaited_routes: c.awaited_routes(),
            lacks_sockets: own.is_some_and(|r| r.lacks_sockets),
            has_closed_port: match c.vip_verdict() {
                VipVerdict::Unreachable(fault) => fault.closed_port(&c.facts().config).is_some(),
                _ => false,
            },
        }
    }

    pub(super) fn services(
        &self,
        routes: &Routes,
        is_application_failing: bool,
    ) -> Vec<ServiceSample> {
        let floating = Service::all(&self.facts.config)
            .into_iter()
            .filter_map(|service| {
                let vip = self.floating_ip(&service)?;
                let is_unreachable = self
                    .serving
                    .unreachable
                    .iter()
                    .any(|at| at.ip() == vip.address);
                let fails_check = is_application_failing && self.has_check(&service);
                let is_refused = is_unreachable && self.has_closed_port;
                let state = if fails_check || is_refused {
                    ServiceState::NoServer
                } else {
                    recorded(&self.serving.of_vip(|at| at.ip() == vip.address))
                };
                let seen = ServiceSample {
                    service,
                    state,
                    fails_since: None,
                    last_gap: None,
                    hang: None,
                };
                Some(self.with_route(seen, &[vip.address]))
            });
        let frontends = routes
            .frontends
            .iter()
            .map(|f| self.with_route(self.frontend(routes, f), &f.addresses));
        frontends.chain(floating).collect()
    }

    /// A failover lasts until the network has followed, and becomes a fault after the grace period.
    fn with_route(&self, seen: ServiceSample, vips: &[IpAddr]) -> ServiceSample {
        let is_awaited = vips.iter().any(|vip| self.awaited_routes.contains(vip));
        let Some(Tenure::Owner(since)) = self.tenure.filter(|_| is_awaited) else {
            return seen;
        };
        let is_overdue = self
            .serving
            .unreachable
            .iter()
            .any(|at| self.awaited_routes.contains(&at.ip()));
        let state = if is_overdue {
            ServiceState::VipUnreachable
        } else if planned::drill(&self.facts, self.now.wall).is_some() {
            ServiceState::Drill
        } else {
            ServiceState::Failover
        };
        if seen.state > state {
            return seen;
        }
        ServiceSample {
            state,
            fails_since: Some(since.max(self.serving.configured_at)),
            ..seen
        }
    }

    fn frontend(&self, routes: &Routes, frontend: &FrontendView) -> ServiceSample {
        let spec = &frontend.spec;
        let availability = self.serving.of_service(routes, frontend);
        let last_gap = self.serving.last_gap(routes, frontend);
        // Another owner, or a server that has been removed, may have served until then.
        let earliest = match self.tenure {
            Some(Tenure::Owner(since) | Tenure::Survivor(since)) => {
                since.max(self.serving.configured_at)
            }
            _ => self.now.boot,
        };
        let shortage_since = self
            .lacks_sockets
            .then(|| self.now.boot.saturating_sub(SHORTAGE_REPORTED_AFTER));
        let fails_since = availability.since().or(shortage_since);
        ServiceSample {
            service: Service::new(&spec.name, false),
            state: planned::out_of_service(routes, frontend)
                .unwrap_or_else(|| recorded(&availability)),
            fails_since: fails_since.map(|since| since.max(earliest)),
            last_gap: last_gap.map(|gap| gap.start.max(earliest)..gap.end),
            hang: match availability {
                Availability::Hung(outage) => Some(outage.start.max(earliest)..outage.end),
                _ => None,
            },
        }
    }

    fn floating_ip(&self, service: &Service) -> Option<&VirtualIp> {
        let mut all = self.facts.config.virtual_ips.iter();
        all.find(|vip| service.is_floating_ip && vip.name == service.name)
    }

    pub(super) fn has_check(&self, service: &Service) -> bool {
        self.floating_ip(service)
            .is_some_and(|vip| vip.floating.check.is_some())
    }
}

const fn recorded(availability: &Availability) -> ServiceState {
    match availability {
        Availability::NoServer(_) | Availability::PortsDown(_) => ServiceState::NoServer,
        Availability::VipDown => ServiceState::VipDown,
        Availability::VipUnreachable => ServiceState::VipUnreachable,
        // The history cannot withdraw an outage, so a hang enters it with each failed request.
        Availability::Hung(_) | Availability::Available => ServiceState::Available,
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
        // A sole voter still leads when it is cut off, but cannot hear the survivor that serves.
        let may_miss_survivor = c.facts().survivors_possible()
            && c.facts().members.len() > 1
            && c.reachable_reports().all(|(node, _)| node == c.me());
        let is_vacant = c.is_current(now) && c.heard_survivor(now).is_none() && !may_miss_survivor;
        is_vacant.then_some(Tenure::Vacant)
    } else {
        c.hears(owner.node, now)
            .then_some(Tenure::Standby { term: raft.term })
    }
}
