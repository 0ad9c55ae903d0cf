//! Says what an operation would do.

use super::{Action, Operation, is_in_window};
use crate::cautions;
use crate::redundancy::Fallback;
use crate::schedule::overlap_warning;
use ha_core::base::text::listed;
use ha_core::base::units::count;
use ha_proto::control::{PlannedMaintenance, ServerStatus, StatusReply};
use ha_proto::{ApplicationState, ServerDetail};
use std::collections::BTreeSet;

/// The number of servers listed by name. The rest are only counted.
const NAMES_MAX: usize = 6;

/// The sentences of [`MaintainReply`](ha_proto::control::MaintainReply).
#[derive(Debug, Default)]
pub struct Effects {
    pub effects: Vec<String>,
    pub risks: Vec<String>,
}

impl Effects {
    pub fn add(&mut self, effect: impl Into<String>) {
        self.effects.push(effect.into());
    }

    /// Says for each backend where its clients go without `servers`.
    pub fn add_loss(&mut self, status: &StatusReply, servers: &[&ServerStatus]) {
        let lost = BTreeSet::from_iter(servers.iter().map(|s| (&s.backend, &s.server)));
        let rest = status.servers.iter();
        let rest = Vec::from_iter(rest.filter(|s| !lost.contains(&(&s.backend, &s.server))));
        for backend in BTreeSet::from_iter(servers.iter().map(|s| s.backend.as_str())) {
            let name = status.backend_name(backend);
            // A group can send the clients to a server of another backend.
            let title = |s: &ServerStatus| match s.backend == backend {
                true => status.server_name(s).to_owned(),
                false => format!(
                    "{} of {}",
                    status.server_name(s),
                    status.backend_name(&s.backend)
                ),
            };
            match Fallback::of(status, backend, &rest) {
                Fallback::Servers(others) => {
                    let others = listed(others.into_iter().map(title), NAMES_MAX);
                    self.add(format!("{name}: New clients go to {others}."));
                }
                Fallback::Passive => self.add(format!(
                    "{name}: No other server is active, so first stop only this backend's application here, and a passive server takes over."
                )),
                Fallback::Warming => self.risks.push(format!(
                    "{name}: No other server has finished its warm-up, so its clients might not be served."
                )),
                Fallback::Nothing => self.risks.push(format!(
                    "{name}: No other server is usable, so its clients would not be served."
                )),
            }
        }
    }

    /// Says what a move of the VIP to `node`, or away from it, costs. `otherwise` says what becomes
    /// of connections that continue.
    pub fn add_move(&mut self, status: &StatusReply, node: &str, otherwise: &str) {
        match status.resets_on_move(node) {
            None => self.add(otherwise),
            Some((open, why)) => {
                let open = count(open, "open connection");
                self.risks
                    .push(format!("The move resets {open}, because {why}."));
            }
        }
        if status.has_direct_frontend() {
            self.add("The move does not affect direct connections.");
        }
    }

    pub fn add_slow_disks(&mut self, status: &StatusReply) {
        let caution = cautions::slow_disks(status);
        self.risks
            .extend(caution.map(|text| format!("At present, {text}.")));
    }
}

/// Says how many sessions are open.
pub fn open_sessions(servers: &[&ServerStatus]) -> String {
    let known = count(servers.iter().map(|s| s.sessions).sum(), "session");
    match servers
        .iter()
        .find_map(|s| Some((s.path(), s.uncounted()?)))
    {
        None => format!("{known} open"),
        Some((server, why)) => format!(
            "{known} counted, but the direct connections of {server} are unknown because {why}"
        ),
    }
}

impl Operation<'_> {
    pub(super) fn effects(&self) -> Effects {
        let mut all = Effects::default();
        match self.action {
            Action::Ready | Action::Return => self.describe_return(&mut all),
            Action::CancelWindow => {}
            Action::Window => self.describe_window(&mut all),
            _ => self.describe_taking_out(&mut all),
        }
        all
    }

    fn cuts_jobs(&self) -> bool {
        self.action == Action::Maintenance && self.request.now
    }

    fn describe_taking_out(&self, all: &mut Effects) {
        let status = self.status;
        let scope = &self.scope;
        let name = &scope.name;
        let owns_vip = scope.node.is_some() && *name == status.holder;
        let only_drains = self.action == Action::Drain && self.request.then != "maintenance";
        match self.application() {
            Some(application) => self.describe_application(all, application.serves),
            None => {
                if owns_vip {
                    self.describe_owner(all, only_drains);
                }
                self.describe_servers(all);
            }
        }
        if owns_vip && !only_drains {
            all.add_slow_disks(status);
        }
        if !only_drains && self.action != Action::Restart {
            all.add(format!("{name} then enters maintenance, which stops its health checks, and stays there until you return it."));
        }
        if is_in_window(status, &scope.machine) && scope.node.is_some() {
            all.add("Its maintenance window ends, and no longer returns it.");
        }
        if scope.node.is_none() && self.action == Action::Patch {
            all.add(format!("No node has the address {name}. If an agent runs on that machine, patch its node too."));
        }
        if status.virtual_ips.is_empty() {
            all.risks.push(format!(
                "{name} may still get clients: this cluster has no virtual IP, so it carries none of the traffic of {name} and cannot count or stop its sessions. Also take {name} out of the load balancer or DNS name that sends it clients."
            ));
        }
    }

    fn describe_servers(&self, all: &mut Effects) {
        let servers = &self.scope.servers;
        if servers.is_empty() {
            return all.add("This node has no servers.");
        }
        let open = open_sessions(servers);
        let names = listed(servers.iter().map(|s| s.path()), NAMES_MAX);
        if self.cuts_jobs() {
            all.risks.push(format!(
                "{names}: {open}. Their jobs are cut at once, unless the backend has on_down = \"keep\"."
            ));
        } else {
            let limit = match self.request.deadline_ms {
                0 => "",
                _ => " until the deadline, which cuts the rest",
            };
            let devices = match self.request.sticky.as_str() {
                "honour" => "Sticky clients keep returning",
                // The previous release reports no standing.
                _ if self.status.nodes.iter().all(|n| n.standing.is_empty()) => {
                    "Sticky clients move at their next connection. Until the leader is upgraded, idle connections delay the end too"
                }
                _ => {
                    "Idle connections are closed, and sticky clients move at their next connection"
                }
            };
            all.add(format!(
                "{names}: {open}. Running jobs can finish{limit}. {devices}."
            ));
        }
        let endless = servers
            .iter()
            .find(|s| s.direct.as_ref().is_some_and(|d| d.receive_only));
        if let Some(server) = endless.filter(|_| self.request.deadline_ms == 0 && !self.cuts_jobs())
        {
            all.risks.push(format!(
                "The connections of {} cannot be counted, so its drain ends only at a deadline, or if you cut its jobs.",
                server.path()
            ));
        }
        all.add_loss(self.status, servers);
    }

    fn describe_owner(&self, all: &mut Effects, only_drains: bool) {
        if only_drains {
            return all
                .add("This node remains the VIP owner: a drain does not move the virtual IPs.");
        }
        let planned = self.scope.node.and_then(|node| node.planned_move.as_ref());
        let moves_first = planned.is_some_and(|m| m.keeps_connections && !m.patch_moves_last);
        let (when, connections) = match moves_first && !self.cuts_jobs() {
            true => (
                "first",
                "Open connections continue through this node until their jobs end.",
            ),
            false => (
                "when its servers are empty",
                "Jobs to other servers can finish. The remaining connections are then reset.",
            ),
        };
        all.add(format!(
            "This node is the VIP owner. The virtual IPs move to another node {when}."
        ));
        all.add_move(self.status, &self.scope.name, connections);
    }

    /// A node of a failover-only cluster.
    fn describe_application(&self, all: &mut Effects, serves: bool) {
        if !serves {
            return all
                .add("This server has no clients. It will take over only if no other node can.");
        }
        if self.cuts_jobs() {
            all.risks.push("This is the active server. The virtual IP moves at once, which resets the open connections.".to_owned());
        } else {
            all.add("This is the active server. It serves all clients until no connection is open or a deadline passes. The virtual IP then moves to a standby.");
        }
        let mut applications = self.status.applications();
        if !applications.any(|(_, a)| a.is(ApplicationState::Standby)) {
            all.risks.push("No standby is ready. The virtual IP may move to a server that is still warming up, and stays here if no other server passes its check.".to_owned());
        }
    }

    fn describe_return(&self, all: &mut Effects) {
        let parts = self.parts_to_return();
        if parts.is_empty() {
            all.add(format!(
                "Nobody has taken {} out of service.",
                self.scope.name
            ));
        } else {
            let names = listed(parts.into_iter().map(|part| part.target), NAMES_MAX);
            all.add(format!("Any drain or maintenance of {names} ends."));
            all.add(match self.application() {
                Some(_) => "The server stands by once its check passes and any warm-up has ended.",
                None => "New clients are accepted once health checks pass.",
            });
        }
        let servers = self.scope.servers.iter();
        let forced =
            servers.filter(|s| s.state().is_down() && s.state().detail == ServerDetail::Forced);
        let forced = Vec::from_iter(forced.map(|s| s.path()));
        if !forced.is_empty() {
            all.add(format!(
                "An override keeps {} down.",
                listed(forced, NAMES_MAX)
            ));
        }
    }

    fn describe_window(&self, all: &mut Effects) {
        let request = self.request;
        all.add(format!(
            "{} is emptied before the start, which cuts the jobs that still run, and returns to service at the end. If somebody has taken it out by hand, it stays out.",
            self.scope.name
        ));
        all.add("A new window replaces one of the same target that it overlaps.");
        let window = PlannedMaintenance {
            target: self
                .scope
                .parts
                .iter()
                .flat_map(|p| &p.members)
                .next()
                .cloned()
                .unwrap_or_default(),
            drain_at_ms: request.from_ms.saturating_sub(request.drain_ms),
            until_ms: request.from_ms.saturating_add(request.lasts_ms),
            ..PlannedMaintenance::default()
        };
        let overlap = overlap_warning(self.status, &window);
        all.risks
            .extend(overlap.map(|warning| format!("At present, {warning}.")));
    }
}
