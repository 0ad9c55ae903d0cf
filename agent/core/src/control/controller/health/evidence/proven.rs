//! Knows which ports have ever worked. Only their failure is an outage, because a site may forward
//! ports that it does not use, and a scanner tries those too.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::base::version::RecordVersion;
use crate::control::controller::Action;
use crate::control::controller::context::Context;
use crate::control::controller::proposal::Proposal;
use crate::routing::refusal::RefusalEvidence;
use crate::state::Facts;
use crate::state::command::Command;
use crate::state::placement::{self, Placement};
use crate::state::working_ports::BackendPorts;

#[derive(Debug, Default)]
pub(super) struct ProvenPorts {
    /// What this node has seen. The replicated state adds what outlasts a restart.
    seen: BackendPorts,
    /// The part of `seen` that the replicated state may still lack.
    unrecorded: BackendPorts,
    proposal: Proposal,
}

impl ProvenPorts {
    /// Notes that the port has worked on a server, which counts for its whole backend.
    pub fn insert(&mut self, place: &Placement<'_>, port: u16) {
        let backend = &place.backend.name;
        let is_new = self.seen.entry(backend.clone()).or_default().insert(port);
        if is_new && place.watched_ports().contains(&port) {
            let unrecorded = self.unrecorded.entry(backend.clone()).or_default();
            unrecorded.insert(port);
        }
    }

    pub fn contains(&self, facts: &Facts, place: &Placement<'_>, port: u16) -> bool {
        let backend = &place.backend.name;
        let seen = self.seen.get(backend);
        seen.is_some_and(|ports| ports.contains(&port)) || facts.has_worked(backend, port)
    }

    /// The closed ports that have worked. An agent that has restarted knows only that a port is absent.
    pub fn closed_ports(&self, facts: &Facts, reported: &RefusalEvidence) -> Vec<(ServerId, u16)> {
        let mut closed = Vec::new();
        for (&server, ports) in &reported.closed {
            closed.extend(ports.iter().map(|port| (server, *port)));
        }
        for (&server, ports) in &reported.absent {
            if let Some(place) = placement::of(facts, server) {
                let proven = ports
                    .iter()
                    .filter(|port| self.contains(facts, &place, **port));
                closed.extend(proven.map(|port| (server, *port)));
            }
        }
        closed
    }

    /// Takes the listeners that the agents report, and proposes what the replicated state lacks.
    pub fn record(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        let facts = &*cx.facts;
        for (server, ports) in cx.reachable_reports().flat_map(|(_, r)| &r.new_ports) {
            if let Some(place) = placement::of(facts, *server) {
                ports.iter().for_each(|port| self.insert(&place, *port));
            }
        }
        if facts.active_version < RecordVersion(7) {
            return;
        }
        self.unrecorded.retain(|backend, ports| {
            ports.retain(|port| !facts.has_worked(backend, *port));
            !ports.is_empty()
        });
        if !self.unrecorded.is_empty() && self.proposal.attempt(now, ()) {
            let command = Command::RecordWorkingPorts(self.unrecorded.clone());
            actions.push(Action::Propose(command));
        }
    }

    /// Call after a change of the configuration.
    pub fn forget_unused(&mut self, facts: &Facts) {
        self.seen
            .retain(|backend, _| !facts.frontends_of(backend).is_empty());
        facts.keep_watched(&mut self.unrecorded);
    }
}
