//! Decides which sticky sessions the VIP owner writes for the clients that its kernel has seen.
//!
//! A record has no time stamp, and stays for [`SEEN_FOR`] after the client's last packet. It counts
//! as a use during that time, so it can extend a sticky session by that much.

use super::{SEEN_FOR, SeenClient};
use crate::base::id::ServerId;
use crate::base::time::{Instant, Timestamp};
use crate::routing::view::{BackendView, ClientKind, Routes};
use crate::state::direct::{Destination, DirectTable};
use crate::state::stick::{StickEntry, StickKey, StickTable};
use std::collections::BTreeMap;

/// The replicated state at one moment.
#[derive(Clone, Copy, Debug)]
pub struct SeenContext<'a> {
    pub table: &'a DirectTable,
    pub routes: &'a Routes,
    pub stick: &'a StickTable,
    pub now: Timestamp,
}

/// The records of the last poll whose clients have had a sticky session.
#[derive(Debug, Default)]
pub struct SeenTracker {
    /// The value is the time since which the sticky session has been missing.
    bound: BTreeMap<SeenClient, Option<Instant>>,
}

impl SeenTracker {
    /// Returns the bindings to write for all of the kernel's records, which were requested at
    /// `polled_at`. A binding that is not committed is returned again by the next call.
    ///
    /// A sticky session that was deleted (`clear-sticky`, a full table) returns only if its record
    /// lasts for more than [`SEEN_FOR`], which proves that the client has connected again.
    pub fn decide(
        &mut self,
        seen: Vec<SeenClient>,
        polled_at: Instant,
        cx: SeenContext<'_>,
    ) -> Vec<(StickKey, StickEntry)> {
        let (before, mut bindings) = (std::mem::take(&mut self.bound), Vec::new());
        let backends = cx.routes.direct_backends();
        let backends: BTreeMap<&str, _> = backends.map(|b| (b.name.as_str(), b)).collect();
        for record in seen {
            let Some(backend) = backends.get(&*record.backend) else {
                continue;
            };
            // The key differs if the record was made with a longer mask.
            let key = backend.stick_key(record.client);
            let Some(key) = key.filter(|key| key.client == record.client) else {
                continue;
            };
            let new = || cx.new_binding(backend, record.server);
            let binding = match (cx.stick.get(&key, cx.now), before.get(&record)) {
                (Some(old), _) => {
                    let binding = cx.successor(backend, old, new);
                    self.bound.insert(record, None);
                    binding
                }
                (None, None) => new(),
                (None, Some(missing_since)) => {
                    let since = missing_since.unwrap_or(polled_at);
                    let binding = new().filter(|_| polled_at.saturating_since(since) > SEEN_FOR);
                    self.bound.insert(record, Some(since));
                    binding
                }
            };
            bindings.extend(binding.map(|entry| (key, entry)));
        }
        bindings
    }
}

impl SeenContext<'_> {
    /// `None` if the server does not accept sticky clients.
    fn new_binding(&self, backend: &BackendView, server: ServerId) -> Option<StickEntry> {
        let place = backend.servers.iter().position(|s| s.id == server)?;
        let primary = backend.servers.get(backend.bound_as(place))?;
        let entry = StickEntry {
            server: primary.id,
            host: primary.address?,
            bound_at: self.now,
            used_at: self.now,
            expire: backend.persistence.as_ref()?.expire,
        };
        matches!(self.destination(primary.id)?, Destination::Server(_)).then_some(entry)
    }

    /// What replaces the binding of a client that has used `backend`, if anything does.
    fn successor(
        &self,
        backend: &BackendView,
        old: &StickEntry,
        new: impl FnOnce() -> Option<StickEntry>,
    ) -> Option<StickEntry> {
        let server = backend.named_by(old).map(|i| backend.servers[i].id);
        let destination = match server {
            Some(server) => self.destination(server)?,
            None => Destination::Nowhere,
        };
        match destination {
            Destination::Nowhere if self.is_usable(old.server) => None,
            Destination::Nowhere => new(),
            _ => old.wants_refresh(self.now).then_some(StickEntry {
                used_at: self.now,
                ..*old
            }),
        }
    }

    /// `None` if the table has no entry for the server.
    fn destination(&self, server: ServerId) -> Option<Destination> {
        self.table.servers.get(&server).map(|entry| entry.sticky)
    }

    /// Whether any frontend of the server's backend can serve the clients that are bound to it.
    fn is_usable(&self, server: ServerId) -> bool {
        let Some((backend, _)) = self.routes.server(server) else {
            return false;
        };
        let accepts = |i: usize| backend.servers[i].accepts(ClientKind::Bound);
        let place = backend.servers.iter().position(|s| s.id == server);
        let is_up = place.is_some_and(|i| backend.in_place_of(i, accepts).is_some());
        let mut frontends = self.routes.frontends_of(backend);
        frontends.any(|frontend| match self.destination(server) {
            Some(to) if frontend.spec.is_direct() => to != Destination::Nowhere,
            _ => is_up,
        })
    }
}
