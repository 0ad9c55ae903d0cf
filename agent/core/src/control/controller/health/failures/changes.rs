//! Adapts the known failures to new routes and to a new configuration.

use super::parts::Effect;
use super::{FailureWatch, Subject, is_reported_closed};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::availability::gets_clients;
use crate::model::AdminState;
use crate::routing::view::Routes;
use crate::state::{Facts, placement};
use std::sync::Arc;

impl FailureWatch {
    /// Records which servers get new clients from `now`.
    pub fn note_routes(&mut self, facts: &Facts, now: Instant, before: &Routes, after: &Routes) {
        let is_reconfigured = self.config_version != facts.config_version;
        if is_reconfigured {
            self.follow_configuration(facts, now);
        }
        for (i, backend) in after.backends.iter().enumerate() {
            if !is_reconfigured
                && before
                    .backends
                    .get(i)
                    .is_some_and(|old| Arc::ptr_eq(old, backend))
            {
                continue;
            }
            for server in &backend.servers {
                let gets_clients = gets_clients(backend, server);
                let known = self.serving.servers.get(&server.id);
                if known.is_none_or(|known| known.gets_clients != gets_clients)
                    && let Some(subject) = Subject::of(facts, server.id, now)
                {
                    // The verdict of the server's own agent can come before any connect has timed out.
                    if !server.up
                        && server.admin == AdminState::Ready
                        && self.owner_since.is_some()
                        && self.gets_clients(server.id)
                        && let Some(record) =
                            Arc::make_mut(&mut self.serving.servers).get_mut(&server.id)
                    {
                        record.update(
                            now,
                            true,
                            Some(self.onsets.date(server.id, now, self.owner_since)),
                        );
                    }
                    // The verdict replaces what the check covers. Any other port must still open.
                    if let Some(failures) = self.failures.get_mut(&server.id) {
                        failures.retain(|part, _| {
                            subject.effect(*part) == Effect::Port
                                || is_reported_closed(&self.closed, server.id, *part)
                        });
                    }
                    self.next_review = now;
                    self.publish(&subject, gets_clients);
                }
            }
        }
    }

    /// Notes the checks that a new configuration has added or changed.
    pub fn note_edits(&mut self, now: Instant, before: &Facts, after: &Facts) {
        self.edited_until.retain(|_, until| now < *until);
        for place in placement::all(after) {
            if let Some(check) = place.check()
                && let Some(old) = placement::of(before, place.id)
                && old.check() != Some(check)
            {
                let round = check.inter.max(check.fastinter) + check.total_timeout();
                self.edited_until
                    .insert(place.id, now + round * check.fall.into());
            }
        }
    }

    fn follow_configuration(&mut self, facts: &Facts, now: Instant) {
        self.config_version = facts.config_version;
        self.serving.configured_at = now;
        let exists = |server: &ServerId| placement::of(facts, *server).is_some();
        Arc::make_mut(&mut self.serving.servers).retain(|server, _| exists(server));
        self.onsets.retain(exists);
        self.failures.retain(|server, _| exists(server));
        self.worked_at.retain(|(server, _), _| exists(server));
        self.proven
            .retain(|backend, _| !facts.frontends_of(backend).is_empty());
    }
}
