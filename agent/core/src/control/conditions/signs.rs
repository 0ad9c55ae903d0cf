//! The evidence that dates a fault, and that is gone by the time of its condition or verdict.

use super::{ConditionKind, Sign, Situation};
use crate::control::availability::Availability;
use crate::state::overlay::Liveness;
use crate::state::placement;

impl Situation<'_> {
    /// The first failures of the servers and backends.
    pub fn onsets(&self) -> Vec<Sign> {
        let now = self.now();
        let mut signs = Vec::new();
        for place in placement::all(self.facts) {
            // A silent server gets no new clients, so it no longer counts as failing.
            let is_silent = self.overlay.findings.liveness_of(place.id) >= Liveness::Silent;
            let silent_since = is_silent.then_some(now.boot);
            if let Some(since) = self.serving.failing_since(place.id).or(silent_since)
                && !self.facts.in_maintenance(place.id)
            {
                let at = now.wall_at(since);
                signs.push(Sign::Onset(ConditionKind::ServerDown, place.name(), at));
            }
        }
        // Any other node does not know when the clients began to fail.
        if !self.owns && self.survivor != Some(self.me) {
            return signs;
        }
        for frontend in &self.routes.frontends {
            if let Availability::NoServer(since) = self.serving.of_service(self.routes, frontend) {
                for backend in self.routes.behind(frontend) {
                    let name = backend.name.clone();
                    let at = now.wall_at(since.max(self.serving.configured_at));
                    signs.push(Sign::Onset(ConditionKind::BackendDown, name, at));
                }
            }
        }
        signs
    }

    /// The members that a node without quorum does not reach.
    pub fn missing_nodes(&self) -> impl Iterator<Item = Sign> {
        let others = self.unreachable.iter().filter(|node| **node != self.me);
        others.map(|node| Sign::Missing(self.facts.node_name(*node)))
    }
}
