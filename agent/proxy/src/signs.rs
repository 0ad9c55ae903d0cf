//! Reports the packets of servers whose probes fail, so that a busy machine is not taken for dead.

use crate::events::ProxyEvent;
use crate::shared::Shared;
use crate::stats::CountedView;
use crate::table::Table;
use ha_core::base::time::Instant;
use ha_core::routing::jobs::{REVIEW_EVERY, SILENCE_MAX};
use std::collections::BTreeMap;

/// Searches one worker's sessions, at most once in each [`REVIEW_EVERY`].
#[derive(Debug, Default)]
pub(super) struct SignSearch {
    due: Instant,
}

impl SignSearch {
    pub(super) fn run(
        &mut self,
        shared: &Shared,
        counted: &CountedView,
        table: &Table,
        coarse: u32,
        now: Instant,
    ) {
        if now < self.due || table.len() == 0 {
            return;
        }
        self.due = now + REVIEW_EVERY;
        let in_use = |id| counted.server(id).is_some_and(|s| s.pool().used() > 0);
        let servers = counted
            .view()
            .routes
            .backends
            .iter()
            .flat_map(|b| &b.servers);
        let silent = servers.filter(|s| s.is_silent() && in_use(s.id));
        let mut ages = BTreeMap::from_iter(silent.map(|s| (s.id, SILENCE_MAX)));
        if ages.is_empty() {
            return;
        }
        table.for_each(|entry| {
            if let Some(newest) = entry.held_server().and_then(|id| ages.get_mut(&id))
                && let Some(age) = entry.server_heard_ago(coarse)
            {
                *newest = age.min(*newest);
            }
        });
        for (server, age) in ages.into_iter().filter(|(_, age)| *age < SILENCE_MAX) {
            let at = Instant(now.0.saturating_sub(age.as_nanos() as u64));
            shared.events().send(ProxyEvent::ServerHeard { server, at });
        }
    }
}
