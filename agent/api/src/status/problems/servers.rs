//! The problems of backends and servers, and where their clients go.

use super::checks::machine;
use super::{Grouping, NAMES_MAX, highest, listed, paragraph, words};
use ha_core::base::id::ServerId;
use ha_core::control::conditions::ConditionKind::{BackendDown, ServerDown};
use ha_core::control::problem::{Card, FailedServices, Symptom};
use ha_core::model::{OnDown, Severity};
use ha_core::routing::usability::Usability;
use ha_core::state::server_status::{self, StateCause};
use ha_proto::ServerDetail;
use ha_proto::control::ServerStatus;
use std::collections::{BTreeMap, BTreeSet};

/// Further machines or backends share one problem, which bounds the work for each status.
pub(super) const SEPARATE_MAX: usize = 20;
pub(super) const COMMON_CAUSE: &str = "Look for a common cause, such as the network.";

/// Why a server needs attention, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Checks,
    LastResort,
    Forced,
    NotJoined,
    Other,
    Recovering,
    Warmup,
}

impl<'a> Grouping<'a> {
    fn cause(&self, server: &ServerStatus) -> Cause {
        let Some(place) = self.place(server) else {
            return Cause::Other;
        };
        let state = server_status::of(self.facts, &self.snapshot.overlay, &place);
        let checks = self.snapshot.checks.get(&place.id);
        let is_recovering = checks.is_some_and(|checks| checks.is_recovering);
        match (self.usability(server), state.cause) {
            (_, StateCause::LastResort) => Cause::LastResort,
            (Usability::Down, _) if place.address().is_none() => Cause::NotJoined,
            (Usability::Down, StateCause::Override) => Cause::Forced,
            (Usability::Down, StateCause::Checks) if is_recovering => Cause::Recovering,
            (Usability::Down, StateCause::Checks) => Cause::Checks,
            (Usability::DirectFault, _) => Cause::Other,
            (Usability::Warming, _) => Cause::Warmup,
            (usability, _) if usability.fails() => Cause::Checks,
            // The checks say UP before that change is committed.
            (usability, _) if usability.works() => Cause::Recovering,
            _ => Cause::Other,
        }
    }

    fn failed_services(&self, servers: &[&ServerStatus]) -> FailedServices {
        let servers = servers.iter().copied();
        self.stopped_services(servers.filter(|s| self.cause(s) == Cause::Checks))
    }

    pub(super) fn servers_of(&self, backend: &str) -> Vec<&'a ServerStatus> {
        self.by_backend.get(backend).cloned().unwrap_or_default()
    }

    /// The names of the services that use a backend, also through a group.
    fn services_of(&self, backend: &str) -> Vec<&'a str> {
        let frontends = self.facts.frontends_of(backend).into_iter();
        frontends
            .map(|f| self.status.service_name(&f.name))
            .collect()
    }

    /// The controller may not know a server that has just been added.
    pub(super) fn usability(&self, server: &ServerStatus) -> Usability {
        let known = self.snapshot.usabilities.get(&ServerId(server.id));
        known.copied().unwrap_or(Usability::Serving)
    }

    /// Whether the backend has its `expected_up` servers without this one, which may have stopped.
    fn should_be_passive(&self, server: &ServerStatus) -> bool {
        let place = self.place(server);
        place.is_some_and(|place| {
            server_status::is_passive(self.facts, &self.snapshot.overlay, &place)
        })
    }

    /// Whether the server may have had no devices when it was lost.
    fn is_spare(&self, server: &ServerStatus) -> bool {
        server.backup || server.role == "standby" || self.should_be_passive(server)
    }

    /// The servers that get the new clients of a backend, and are known to work.
    pub(super) fn usable(&self, backend: &str) -> Vec<&'a ServerStatus> {
        let mut usable = self.servers_of(backend);
        usable.retain(|s| s.serves_clients());
        if usable.iter().any(|s| s.role == "active") {
            usable.retain(|s| s.role == "active");
        } else if usable.iter().any(|s| !s.backup) {
            usable.retain(|s| !s.backup);
        }
        // This comes last, because a spare takes over only after the verdict on these.
        usable.retain(|s| matches!(self.usability(s), Usability::Serving | Usability::MayBeCold));
        usable
    }

    pub(super) fn name_usable(&self, usable: &[&ServerStatus]) -> String {
        match usable.len() {
            2.. if usable[0].backup => "a backup server".to_owned(),
            many if many > NAMES_MAX => format!("{many} other servers"),
            _ => listed(usable.iter().map(|s| self.status.server_name(s))),
        }
    }

    /// What it means that no server of a backend is known to accept new clients.
    fn effect_of_outage(&self, backend: &str) -> String {
        let (name, services) = (
            self.backend_name(backend),
            listed(self.services_of(backend)),
        );
        let mut symptoms = self.symptoms.iter();
        let Some(outage) = symptoms.find(|s| s.is(BackendDown) && s.id.subject == backend) else {
            return format!("No other server of {name} is known to work.");
        };
        let is_in_group = self.facts.config.groups.iter().any(|g| g.has(backend));
        match outage.severity == Severity::Critical {
            true if is_in_group || services.is_empty() => {
                format!("New devices that depend on {name} are not served.")
            }
            true if self
                .servers_of(backend)
                .iter()
                .any(|s| self.usability(s) == Usability::StickyOnly) =>
            {
                format!("New devices cannot use {services}.")
            }
            true => format!("Devices cannot use {services}."),
            false if services.is_empty() => format!("No service uses {name}."),
            false if is_in_group => {
                format!("New devices of {name} go to the other members of its group.")
            }
            false => String::new(),
        }
    }

    /// The backends of `servers`, each after its usable servers. One without any comes first.
    fn remaining<'s>(&self, servers: &[&'s ServerStatus]) -> Vec<(Vec<&'a ServerStatus>, &'s str)> {
        let backends = BTreeSet::from_iter(servers.iter().map(|s| s.backend.as_str()));
        let mut rest = Vec::from_iter(backends.into_iter().map(|b| (self.usable(b), b)));
        rest.sort_by_key(|(usable, _)| !usable.is_empty());
        rest
    }

    /// Says where the clients of servers go that are out of service.
    pub(super) fn effect_of_losing(&self, servers: &[&ServerStatus]) -> String {
        let rest = self.remaining(servers);
        let Some((others, _)) = rest.first() else {
            return String::new();
        };
        let hosts =
            |usable: &[&ServerStatus]| BTreeSet::from_iter(usable.iter().map(|s| s.host.clone()));
        let is_alike = rest.iter().all(|(usable, backend)| {
            hosts(usable) == hosts(others) && !self.facts.frontends_of(backend).is_empty()
        });
        let had_devices = servers.iter().any(|s| !self.is_spare(s));
        if is_alike && had_devices && !others.is_empty() && self.vip_works() {
            let others = self.name_usable(others);
            // A sticky session moves with the device's next connection.
            let is_one_machine = servers.iter().all(|s| machine(s) == machine(servers[0]));
            return match servers.iter().filter_map(|s| s.sticky_clients).max() {
                Some(devices @ 2..) if is_one_machine => {
                    format!("Its {devices} devices use {others} from their next connection.")
                }
                _ => format!("Devices now use {others}."),
            };
        }
        self.effect_by_backend(servers)
    }

    /// Says what remains of each backend of `servers`, without claiming that a device has moved.
    pub(super) fn effect_by_backend(&self, servers: &[&ServerStatus]) -> String {
        paragraph(
            self.remaining(servers)
                .iter()
                .take(NAMES_MAX)
                .map(|(usable, backend)| match usable.is_empty() {
                    true => self.effect_of_outage(backend),
                    false => format!(
                        "{} still runs on {}.",
                        self.backend_name(backend),
                        self.name_usable(usable)
                    ),
                }),
        )
    }

    /// Takes the conditions of servers, and the failed paths to the ports that their checks test.
    fn take_servers(&mut self, servers: &[&ServerStatus]) -> Vec<Symptom> {
        let mut taken = Vec::new();
        for server in servers {
            taken.extend(self.take(ServerDown, &server.path()));
            taken.extend(self.take_hangs(server));
            if !server.node.is_empty()
                && matches!(self.cause(server), Cause::Checks | Cause::Recovering)
            {
                for (_, port) in self
                    .place(server)
                    .into_iter()
                    .flat_map(|place| place.checked_ports())
                {
                    taken.extend(self.take_paths(&server.node, Some(port)));
                }
            }
        }
        taken
    }

    pub(super) fn backends(&mut self) {
        let facts = self.facts;
        let mut down = Vec::from_iter(facts.config.backends.iter().map(|b| b.name.as_str()));
        down.retain(|backend| self.peek(BackendDown, backend).is_some());
        let (separate, more) = down.split_at(down.len().min(SEPARATE_MAX));
        for &backend in separate {
            let (servers, mut symptoms) =
                (self.servers_of(backend), self.take(BackendDown, backend));
            let name = self.backend_name(backend);
            let mut answers = servers.iter().map(|s| self.usability(s));
            let mut card = if answers.any(|answer| answer == Usability::DirectFault) {
                Card {
                    cause: symptoms[0].text.clone(),
                    ..words(
                        format!("Direct mode has a fault on every usable server of {name}."),
                        "Devices may fail to connect.",
                        "Correct this fault on at least one server.",
                    )
                }
            } else {
                let (why, next_step) = self.remedy(&servers);
                words(
                    format!("{name} has no usable server."),
                    paragraph([why, self.effect_of_outage(backend)]),
                    next_step,
                )
            };
            symptoms.extend(self.take_servers(&servers));
            card.failed_services = self.failed_services(&servers);
            self.report(BackendDown, backend, symptoms, card);
        }
        if !more.is_empty() {
            let mut symptoms = self.take_all(BackendDown);
            let servers = Vec::from_iter(more.iter().flat_map(|b| self.servers_of(b)));
            symptoms.extend(self.take_servers(&servers));
            let what = format!(
                "More backends have no usable server: {} in total.",
                more.len()
            );
            self.report(BackendDown, "", symptoms, words(what, "", COMMON_CAUSE));
        }
    }

    /// Why a backend has no usable server, and the ways to get one.
    fn remedy(&self, servers: &[&ServerStatus]) -> (String, String) {
        let (mut missing, mut out) = (Vec::new(), Vec::new());
        let mut down = BTreeMap::<Cause, Vec<&ServerStatus>>::new();
        for &server in servers {
            if self.is_on_missing_node(server) {
                missing.push(machine(server));
            } else if server.admin().is_out() && server.admin_since_ms > 0 {
                out.push(machine(server));
            } else if server.state().is_down() || self.usability(server).fails() {
                down.entry(self.cause(server)).or_default().push(server);
            }
        }
        let first = down
            .pop_first()
            .map(|(cause, servers)| self.describe(cause, &servers));
        let (why, repair) = first.unwrap_or_default();
        // A node from before a recovery must not simply be started.
        let must_rejoin = self
            .status
            .awaited_nodes
            .iter()
            .any(|n| missing.contains(&n.as_str()));
        let bring_back = (!missing.is_empty()).then(|| match must_rejoin {
            true => format!("See the separate advice for {}.", listed(missing)),
            false => format!("Bring {} back.", listed(missing)),
        });
        let put_back = (!out.is_empty()).then(|| {
            format!(
                "Return {} to service as soon as the maintenance allows.",
                listed(out)
            )
        });
        let steps = paragraph([repair].into_iter().chain(bring_back).chain(put_back));
        match (servers.is_empty(), steps.is_empty()) {
            (true, _) => (why, "Add a server.".to_owned()),
            (_, true) => (
                why,
                "Check the state and the weight of each server.".to_owned(),
            ),
            _ => (why, steps),
        }
    }

    pub(super) fn servers(&mut self) {
        let status = self.status;
        let by_path = BTreeMap::from_iter(status.servers.iter().map(|s| (s.path(), s)));
        let mut machines = BTreeMap::<_, Vec<&ServerStatus>>::new();
        for (path, &server) in &by_path {
            let Some(severity) = self.peek(ServerDown, path) else {
                continue;
            };
            if server.is_passive() && severity == Severity::Notice {
                // This is the normal state of such a server.
                self.take(ServerDown, path);
                continue;
            }
            let origin = match server.state().detail {
                ServerDetail::Via(tracked) => by_path.get(tracked).copied().unwrap_or(server),
                _ => server,
            };
            // External servers of different backends may have the same name.
            let key = (self.cause(origin), machine(origin), origin.host.as_str());
            machines.entry(key).or_default().push(server);
        }
        for ((cause, name, _), servers) in machines.into_iter().take(SEPARATE_MAX) {
            let mut symptoms = self.take_servers(&servers);
            if self.should_be_passive(servers[0]) {
                // Its condition began when it became passive, not when it stopped.
                symptoms[0].since = None;
            }
            let origins =
                Vec::from_iter(servers.iter().copied().filter(|s| self.cause(s) == cause));
            let (what, mut next_step) = match origins.is_empty() {
                true => self.describe(Cause::Other, &servers),
                false => self.describe(cause, &origins),
            };
            if cause == Cause::Checks && highest(&symptoms) == Some(Severity::Notice) {
                next_step = format!("Check the application before you return {name} to service.");
            }
            let effect = match cause {
                Cause::LastResort => {
                    "No other server was usable. Devices may fail until the application is ready."
                        .to_owned()
                }
                Cause::Checks if servers.iter().any(|s| self.usability(s).fails()) => {
                    "Its devices may fail until the health check marks it down.".to_owned()
                }
                _ => self.effect_of_losing(&servers),
            };
            let subject = origins.first().unwrap_or(&servers[0]).path();
            let card = Card {
                failed_services: self.failed_services(&origins),
                ..words(what, effect, next_step)
            };
            self.report(ServerDown, &subject, symptoms, card);
        }
        let rest = self.take_all(ServerDown);
        if !rest.is_empty() {
            let what = format!("More servers are not ready: {} in total.", rest.len());
            self.report(ServerDown, "", rest, words(what, "", COMMON_CAUSE));
        }
    }

    /// Warns against a restart while failing servers have jobs, because a hung application looks
    /// the same as a busy one.
    fn waiting_jobs(&self, servers: &[&ServerStatus]) -> Option<String> {
        let keeps_only_jobs = |server: &&&ServerStatus| {
            let backend = self.place(server).map(|place| place.backend);
            backend.is_some_and(|b| b.on_down != OnDown::Keep && b.down_for.is_zero())
        };
        let jobs = match servers
            .iter()
            .filter(keeps_only_jobs)
            .map(|s| s.sessions)
            .sum()
        {
            0 => return None,
            1_u64 => "One job waits".to_owned(),
            many => format!("{many} jobs wait"),
        };
        Some(format!(
            "{jobs} there, because the application may only be busy. A restart cuts waiting jobs."
        ))
    }

    /// Returns what happened, and the next step.
    fn describe(&self, cause: Cause, servers: &[&ServerStatus]) -> (String, String) {
        let (state, next_step) = match cause {
            Cause::Checks => {
                let (what, next_step) = self.describe_failure(servers);
                let caution = self.waiting_jobs(servers).unwrap_or_default();
                return (what, paragraph([caution, next_step]));
            }
            Cause::LastResort => (
                "in use before the end of the warm-up",
                "Leave the application running, and bring any other server back.",
            ),
            Cause::Forced => (
                "forced down by a user",
                "Clear the override when it is no longer needed.",
            ),
            Cause::NotJoined => (
                "not usable, because the node has not joined",
                "Add the node to the cluster.",
            ),
            Cause::Other => (
                "down",
                "Check the server's own report, or the server that it tracks.",
            ),
            Cause::Recovering => (
                "passing the health check again",
                "Wait for the next checks to confirm the recovery.",
            ),
            Cause::Warmup => ("warming up", "Wait for the warm-up to end."),
        };
        let names = BTreeSet::from_iter(servers.iter().map(|s| self.backend_name(&s.backend)));
        let is = if names.len() == 1 { "is" } else { "are" };
        let machines = listed(servers.iter().copied().map(machine));
        (
            format!("{} on {machines} {is} {state}.", listed(names)),
            next_step.to_owned(),
        )
    }
}
