//! Says in the application's words which part of a health check fails, and what to do about it.

use super::applications::UNNAMED;
use super::{Grouping, listed};
use ha_core::base::id::ServerId;
use ha_core::control::problem::FailedServices;
use ha_core::model::check::{CheckKind, HealthReason};
use ha_core::state::placement::{self, Placement};
use ha_proto::control::ServerStatus;
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    Unanswered,
    /// The program answers only on its own machine.
    Blocked,
    HttpStatus(u16),
    Other,
}

/// The machine of a server: its node, or the server's own name if it is external.
pub(super) fn machine(server: &ServerStatus) -> &str {
    if server.node.is_empty() {
        &server.server
    } else {
        &server.node
    }
}

impl<'a> Grouping<'a> {
    pub(super) fn place(&self, server: &ServerStatus) -> Option<Placement<'a>> {
        placement::of(self.facts, ServerId(server.id))
    }

    fn failure_reason(&self, id: ServerId) -> Option<&'a HealthReason> {
        // The replicated health keeps only the first failure, so the latest result is preferred.
        let stored = self.facts.health.get(&id).filter(|h| !h.up);
        let checks = self.snapshot.checks.get(&id);
        let latest = checks.and_then(|checks| checks.failure.as_ref());
        latest.or(stored.map(|h| &h.why))
    }

    /// Notes the failing `ports` of a server, if an agent could restart its service.
    pub(super) fn note_failure(
        &self,
        failed: &mut FailedServices,
        server: &ServerStatus,
        ports: impl IntoIterator<Item = u16>,
    ) {
        if !server.node.is_empty() && !self.is_on_missing_node(server) {
            failed.entry(server.node.clone()).or_default().extend(ports);
        }
    }

    /// Where a restart may repair servers that fail their checks.
    pub(super) fn stopped_services<'s>(
        &self,
        servers: impl Iterator<Item = &'s ServerStatus>,
    ) -> FailedServices {
        let mut failed = FailedServices::new();
        for server in servers {
            // Starting a second active instance could harm an application that has passive servers.
            let Some(place) = self.place(server).filter(|p| p.backend.expected_up == 0) else {
                continue;
            };
            let checks = self.snapshot.checks.get(&place.id);
            // A restart does not open a firewall.
            if checks.is_some_and(|checks| checks.is_blocked) {
                continue;
            }
            let ports = self
                .failure_reason(place.id)
                .map(|reason| place.failed_ports(reason));
            self.note_failure(&mut failed, server, ports.unwrap_or_default());
        }
        failed
    }

    /// Returns the name of the failing program, and how it fails.
    fn diagnose(&self, server: &ServerStatus) -> (String, Failure) {
        let (id, backend) = (ServerId(server.id), self.backend_name(&server.backend));
        let checks = self.snapshot.checks.get(&id);
        let Some(reason) = self.failure_reason(id) else {
            // A server that is still up has failed only the clients' connections.
            let failure = if self.usability(server).fails() {
                Failure::Unanswered
            } else {
                Failure::Other
            };
            return (backend.to_owned(), failure);
        };
        // If several parts fail in different ways, the code describes only one of them.
        let Some(port) = self
            .place(server)
            .and_then(|place| place.failed_port(reason))
        else {
            return (backend.to_owned(), Failure::Other);
        };
        let name = self.port_name(&server.backend, port).unwrap_or(backend);
        let failure = match reason
            .code
            .strip_prefix("L7STS/")
            .and_then(|n| n.parse().ok())
        {
            Some(status) => Failure::HttpStatus(status),
            None if reason.is_connect_failure() && checks.is_some_and(|c| c.is_blocked) => {
                Failure::Blocked
            }
            None if reason.is_connect_failure() => Failure::Unanswered,
            None => Failure::Other,
        };
        (name.to_owned(), failure)
    }

    /// The virtual IP whose check fails with the result `detail`, and the failing parts. A node does not
    /// report which address's check fails, so this is known only if one address has a check.
    fn local_failure(&self, detail: &str) -> Option<(&'a str, Vec<&'a CheckKind>)> {
        let all = self.facts.config.virtual_ips.iter();
        let mut checks = all.filter_map(|v| Some((&v.name, v.floating.check.as_ref()?)));
        let (Some((vip, check)), None) = (checks.next(), checks.next()) else {
            return None;
        };
        let mut parts = check.kind.leaves();
        if parts.len() > 1 {
            parts.retain(|part| part.is_blamed_in(detail));
        }
        Some((vip, parts))
    }

    /// The program that fails a virtual IP's check with the result `detail`.
    pub(super) fn local_program(&self, detail: &str) -> &'a str {
        let failure = self.local_failure(detail);
        let name = failure
            .and_then(|(vip, parts)| self.status.local_port_name(vip, parts.first()?.port()?));
        name.unwrap_or(UNNAMED)
    }

    /// Like [`Self::stopped_services`], for the `nodes` of a failover-only cluster.
    pub(super) fn stopped_applications(&self, nodes: &[&str]) -> FailedServices {
        let mut failed = FailedServices::new();
        let mut vips = self.facts.config.virtual_ips.iter();
        if vips.any(|vip| vip.floating.expected_up > 0) {
            return failed;
        }
        for (node, application) in self.status.applications() {
            if nodes.contains(&node.name.as_str()) {
                let (_, parts) = self.local_failure(&application.detail).unwrap_or_default();
                let own = parts.iter().filter(|part| part.addr().is_none());
                failed.insert(
                    node.name.clone(),
                    own.filter_map(|part| part.port()).collect(),
                );
            }
        }
        failed
    }

    /// Returns what is wrong with servers that fail their checks, and the next step.
    pub(super) fn describe_failure(&self, servers: &[&ServerStatus]) -> (String, String) {
        let (mut names, mut failures): (BTreeSet<String>, BTreeSet<Failure>) =
            servers.iter().map(|s| self.diagnose(s)).unzip();
        let machines = BTreeSet::from_iter(servers.iter().copied().map(machine));
        if machines.len() > 1 && names.len() > 1 {
            // Not every program fails on every machine.
            names = servers
                .iter()
                .map(|s| self.backend_name(&s.backend).to_owned())
                .collect();
        }
        let failure = failures
            .pop_first()
            .filter(|_| failures.is_empty())
            .unwrap_or(Failure::Other);
        let (is, service) = if names.len() == 1 {
            ("is", "service")
        } else {
            ("are", "services")
        };
        let (names, machines) = (listed(names), listed(machines));
        let what = match failure {
            Failure::Unanswered => format!("{names} on {machines} {is} not answering."),
            Failure::Blocked => {
                format!("{names} on {machines} {is} running, but the VIP owner cannot connect.")
            }
            Failure::HttpStatus(status) => format!(
                "{names} on {machines} {is} answering the health check with HTTP status {status}."
            ),
            Failure::Other => format!("{names} on {machines} {is} failing the health check."),
        };
        // Starting a second active instance could harm an application that has passive servers.
        let has_passive = servers
            .iter()
            .filter_map(|s| self.place(s))
            .any(|p| p.backend.expected_up > 0);
        let next_step = match failure {
            Failure::Blocked => {
                format!("Check the firewall and the network profile on {machines}.")
            }
            _ if has_passive => format!(
                "Check the application on {machines}, and its role as an active or passive server."
            ),
            Failure::Unanswered if servers.iter().any(|s| s.node.is_empty()) => {
                format!("Check the machine, the network and the {service} of {machines}.")
            }
            Failure::Unanswered => format!(
                "Start the {service} on {machines}. If that does not help, check the firewall."
            ),
            _ => format!("Check the application and its log on {machines}."),
        };
        (what, next_step)
    }
}
