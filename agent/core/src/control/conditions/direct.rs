//! The conditions of direct mode: servers that pass their checks but cannot be forwarded to.

use super::{Condition, ConditionKind, Situation, warning_unless};
use crate::model::{AdminState, Severity};
use crate::routing::view::{BackendView, ClientKind};
use crate::state::direct::{any_problem, direct_problem, is_kept_despite_problem};

impl Situation<'_> {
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
