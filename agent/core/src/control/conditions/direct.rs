//! The conditions of direct mode: servers that pass their checks but cannot be forwarded to.

use super::{Condition, ConditionKind, Observation, warning_unless};
use crate::base::id::ServerId;
use crate::model::{AdminState, Severity};
use crate::routing::view::{BackendView, ClientKind};
use crate::state::Facts;
use crate::state::direct::Destination;

/// Why direct mode cannot use a server, if it cannot. A server that is still joining the table has
/// no problem, because its clients repeat their packets.
pub fn direct_problem(facts: &Facts, server: ServerId) -> Option<&str> {
    any_problem(facts, server).filter(|_| !is_kept_despite_problem(facts, server))
}

/// Also the problem of a server that still gets clients.
pub(super) fn any_problem(facts: &Facts, server: ServerId) -> Option<&str> {
    let entry = facts.direct.servers.get(&server)?;
    Some(entry.problem.as_str()).filter(|problem| !problem.is_empty())
}

/// Whether a server with a problem still gets clients, because no better one is known.
fn is_kept_despite_problem(facts: &Facts, server: ServerId) -> bool {
    let entry = facts.direct.servers.get(&server);
    entry.is_some_and(|entry| entry.pinned == Destination::Server(server))
}

impl Observation<'_> {
    /// For a backend that has usable servers: all of them have a problem in direct mode.
    pub(super) fn direct_backend(&self, backend: &BackendView) -> Option<Condition> {
        let usable = backend.servers.iter();
        let usable = usable.filter(|s| s.accepts(ClientKind::New));
        let problems = usable.map(|s| Some((&s.name, any_problem(self.facts, s.id)?)));
        let (server, problem) = *problems.collect::<Option<Vec<_>>>()?.first()?;
        let name = &backend.name;
        // The table outlives a frontend's return to proxy mode by one entry of the Raft log.
        let mut frontends = self.facts.config.frontends_of(name);
        frontends.any(|f| f.is_direct()).then(|| {
            let mut servers = backend.servers.iter();
            let fault = match servers.any(|s| is_kept_despite_problem(self.facts, s.id)) {
                true => "clients of its direct frontends may fail on every server",
                false => "no server accepts new clients of its direct frontends",
            };
            let text = format!("backend {name}: {fault}: {server}: {problem}");
            Condition::new(ConditionKind::BackendDown, name, Severity::Critical, text)
        })
    }

    /// Leaves out servers that are down or in maintenance, which get no clients anyway.
    pub(super) fn direct_servers(&self) -> impl Iterator<Item = Condition> {
        let backends = self.routes.backends.iter();
        let servers = backends.flat_map(|b| b.servers.iter().map(move |s| (b, s)));
        let in_service = servers.filter(|(_, s)| s.up && s.admin != AdminState::Maintenance);
        in_service.filter_map(|(backend, server)| {
            let warning = || {
                self.heard()
                    .find_map(|(_, r)| r.direct.warnings.get(&server.id))
            };
            let problem =
                any_problem(self.facts, server.id).or_else(|| warning().map(String::as_str))?;
            let name = format!("{}/{}", backend.name, server.name);
            let text = match direct_problem(self.facts, server.id).is_none() {
                true => format!("server {name} may fail its clients in direct mode: {problem}"),
                false => format!("server {name} gets no clients in direct mode: {problem}"),
            };
            let severity = warning_unless(server.admin != AdminState::Ready);
            let kind = ConditionKind::DirectFailed;
            Some(Condition::new(kind, &name, severity, text))
        })
    }
}
