//! The conditions of backends, ports and applications: by verdicts, or by what clients experience.

use super::{Condition, ConditionKind, Situation, VipOwner};
use crate::base::time::Instant;
use crate::control::availability::{Availability, CRITICAL_AFTER, subject_of_port};
use crate::control::failover_report::ClockReading;
use crate::control::vip_probe::VipVerdict;
use crate::model::Severity;
use crate::state::placement::{self, Placement};
use std::cell::LazyCell;
use std::collections::BTreeMap;

impl Situation<'_> {
    pub(super) fn backends_and_ports(&self) -> Vec<Condition> {
        let mut found = Vec::from_iter(self.routes.backends.iter().filter_map(|b| self.backend(b)));
        let now = self.now();
        let mut add = |kind, subject: &str, since: Instant, text| {
            let is_same = |c: &Condition| c.kind == kind && c.subject == subject;
            if found
                .iter()
                .any(|c| is_same(c) && c.severity == Severity::Critical)
            {
                return;
            }
            // A new VIP owner must not end the announced outage merely because it has just found it.
            let is_due = now.boot - since >= CRITICAL_AFTER
                || self.facts.announced(&(kind, subject.to_owned())) == Some(Severity::Critical);
            if is_due {
                found.retain(|c| !is_same(c));
                found.push(Condition {
                    began: Some(now.wall_at(since)),
                    ..Condition::new(kind, subject, Severity::Critical, text)
                });
            }
        };
        for frontend in &self.routes.frontends {
            match self.serving.of_service(self.routes, frontend) {
                Availability::PortsDown(ports) => {
                    let name = &frontend.spec.name;
                    for (port, since) in ports {
                        let text = format!(
                            "frontend {name}: port {port} no longer accepts connections on any server: start the program that listens on it, check the servers' firewalls, or remove the port from the service"
                        );
                        add(
                            ConditionKind::PortDown,
                            &subject_of_port(name, port),
                            since,
                            text,
                        );
                    }
                }
                Availability::NoServer(since) => {
                    for backend in self.routes.behind(frontend) {
                        let text = format!(
                            "backend {}: every server that clients could use is failing: check their machines and their application",
                            backend.name
                        );
                        add(ConditionKind::BackendDown, &backend.name, since, text);
                    }
                }
                // A fault of the VIP is one condition for all its services.
                _ => {}
            }
        }
        found.extend(self.hung_servers());
        found
    }

    fn hung_servers(&self) -> Vec<Condition> {
        let outages = LazyCell::new(|| {
            let frontends = self.routes.frontends.iter();
            BTreeMap::from_iter(frontends.flat_map(|f| self.serving.hung_ports(self.routes, f)))
        });
        let mut found = Vec::new();
        for (&id, hang) in &self.overlay.findings.hangs {
            let Some(place) = placement::of(self.facts, id) else {
                continue;
            };
            let name = place.name();
            for (&port, mark) in self.serving.marks(id) {
                let (severity, effect) = if outages.contains_key(&(id, port)) {
                    (Severity::Critical, "no other server answers")
                } else if hang.avoided_since.is_some() {
                    (Severity::Warning, "new connections go to other servers")
                } else {
                    (Severity::Warning, "its clients stay on it")
                };
                let text = format!(
                    "server {name} accepts connections on port {port} but answers no request, and {effect}: restart its application"
                );
                let subject = subject_of_port(&name, port);
                found.push(Condition {
                    began: Some(self.now().wall_at(mark.start)),
                    ..Condition::new(ConditionKind::ServerHung, &subject, severity, text)
                });
            }
        }
        found
    }

    /// In a failover-only cluster, the VIP owner is the only server that clients can use.
    pub(super) fn failing_application(&self) -> Option<Condition> {
        let since = self.serving.application_outage()?;
        // The standbys' probes find a closed port sooner, and one critical condition is enough.
        let is_reported = matches!(self.probe, VipVerdict::Unreachable(_));
        if is_reported || !self.owns || !self.facts.config.is_failover_only() {
            return None;
        }
        let text = format!(
            "{} owns the virtual IPs, but its application fails the health check: check the application and its log",
            self.facts.node_name(self.me)
        );
        Some(Condition {
            began: Some(self.now().wall_at(since)),
            owner: VipOwner::Failing,
            ..Condition::new(ConditionKind::VipDown, "", Severity::Critical, text)
        })
    }

    /// Its sticky clients wait meanwhile. Only the verdict sends an alert.
    pub(super) fn failing_server(&self, place: &Placement<'_>) -> Option<Condition> {
        let now = self.now();
        let since = self.serving.failing_since(place.id)?;
        (now.boot - since >= CRITICAL_AFTER).then(|| {
            let name = place.name();
            let text = format!(
                "server {name} is failing, although its checks have not marked it DOWN yet"
            );
            Condition {
                began: Some(now.wall_at(since)),
                ..Condition::new(ConditionKind::ServerDown, &name, Severity::Warning, text)
            }
        })
    }

    pub(super) const fn now(&self) -> ClockReading {
        ClockReading {
            boot: self.serving.now,
            wall: self.wall,
        }
    }
}
