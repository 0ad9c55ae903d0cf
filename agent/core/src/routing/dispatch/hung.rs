//! Leads new connections past a hung server, and lets one client a minute try it again. A client that
//! keeps failing tries another server. Either trial moves its client only after a reply.
//!
//! An avoided server is not among the session's failures, so the client's move ends none of its
//! sessions there. It also remains the last resort if every other server fails.

use super::{Dispatch, DispatchContext};
use crate::base::id::ServerId;
use crate::base::sync::lock;
use crate::model::Protocol;
use crate::routing::trials::TRIAL_EVERY;
use crate::routing::view::{BackendView, ClientKind, FrontendView, ServerView};
use crate::state::stick::{StickEntry, StickKey};
use std::net::IpAddr;

impl Dispatch {
    /// Decides which servers the next choice avoids, and whether it is a trial.
    pub(super) fn avoid_hung(&mut self, frontend: &FrontendView, ctx: &DispatchContext<'_>) {
        self.hung.clear();
        self.trial = None;
        self.is_searching = false;
        let behind = || ctx.view.routes.behind(frontend);
        let servers = || behind().flat_map(|backend| &backend.servers);
        let is_doubted = |s: &ServerView| s.avoided_since().is_some() || !s.shunned_by.is_empty();
        if self.protocol != Protocol::Tcp
            || !servers().any(is_doubted)
            || behind().any(|backend| backend.pinned(self.client).is_some())
        {
            return;
        }
        let is_choice =
            |s: &&ServerView| s.hang.is_none() && s.accepts(ClientKind::New) && !self.is_avoided(s);
        let mut choices = servers().filter(is_choice).peekable();
        if choices.peek().is_none() {
            return;
        }
        if choices.any(|server| !self.shuns(server)) {
            let shunned = servers().filter(|s| self.shuns(s) && s.avoided_since().is_none());
            self.hung = shunned.map(|server| server.id).collect();
            self.is_searching = !self.hung.is_empty();
        }
        for backend in behind() {
            for server in backend
                .servers
                .iter()
                .filter(|s| s.avoided_since().is_some())
            {
                if !self.is_searching && self.begins_trial(backend, server, ctx) {
                    self.trial = Some(server.id);
                } else {
                    self.hung.push(server.id);
                }
            }
        }
    }

    fn shuns(&self, server: &ServerView) -> bool {
        let port = server.port.unwrap_or(self.local.port());
        server.shunned_by.contains(&(port, self.client))
    }

    /// Whether a queued session should choose again, because hung sessions free no slot.
    pub(super) fn has_begun_to_hang(&self, server: &ServerView) -> bool {
        let mut at_choice = self.backend().into_iter().flat_map(|b| &b.servers);
        server.avoided_since().is_some()
            && at_choice.any(|s| s.id == server.id && s.avoided_since().is_none())
    }

    fn begins_trial(
        &self,
        backend: &BackendView,
        server: &ServerView,
        ctx: &DispatchContext<'_>,
    ) -> bool {
        let Some(mut trials) = ctx.loads.trials(server.id).map(lock) else {
            return false;
        };
        let is_first_choice = self.route.is_none() && self.trial.is_none();
        if !trials.is_due(ctx.now, server.avoided_since()) || !is_first_choice {
            return false;
        }
        // Only a reply on a marked port proves the repair.
        let port = server.port.unwrap_or(self.local.port());
        let can_prove = server
            .hang
            .as_ref()
            .is_some_and(|h| h.ports.contains(&port) && !h.failing_clients.contains(&self.client));
        let limit = ctx.loads.limit(server);
        let has_slot = limit == 0 || ctx.loads.sessions(server) < limit;
        // A client that has always had another server would never have met this hang. Those that
        // have proven it moved shortly before the server was avoided.
        let key = backend.stick_key(self.client);
        let binding = key.and_then(|key| ctx.view.stick.get(&key, ctx.now));
        let is_concerned = binding
            .is_none_or(|b| b.bound_at + TRIAL_EVERY >= trials.began_at || b.server == server.id);
        let begins = can_prove
            && has_slot
            && is_concerned
            && server.accepts(ClientKind::New)
            && !server.is_suspect()
            && !has_session(self.client, backend, server.id, ctx);
        if begins {
            trials.tried_at = ctx.now;
        }
        begins
    }
}

/// The binding of a client whose trial of `server` has had a reply. A client that has meanwhile
/// opened a session elsewhere stays there.
pub fn binding_after_trial(
    client: IpAddr,
    server: ServerId,
    ctx: &DispatchContext<'_>,
) -> Option<(StickKey, StickEntry)> {
    let (backend, _) = ctx.view.routes.server(server)?;
    let i = backend.servers.iter().position(|s| s.id == server)?;
    let is_bound = backend.bound(&ctx.view.stick, client, ctx.now) == Some(backend.bound_as(i));
    if is_bound || has_session(client, backend, server, ctx) {
        return None;
    }
    super::binding::proposal(backend, i, client, ctx.now)
}

/// Looks at all backends of the stick table, because a binding moves the client in each.
fn has_session(
    client: IpAddr,
    backend: &BackendView,
    except: ServerId,
    ctx: &DispatchContext<'_>,
) -> bool {
    let backends = ctx.view.routes.backends.iter();
    let servers = backends
        .filter(|b| b.table == backend.table)
        .flat_map(|b| &b.servers);
    // The sessions that a client has given up stay open on a hung machine.
    let is_shunned = |s: &&ServerView| s.shunned_by.iter().any(|(_, other)| *other == client);
    let left = Vec::from_iter(servers.clone().filter(is_shunned).map(|s| s.address));
    let mut others = servers.filter(|s| s.id != except && !left.contains(&s.address));
    others.any(|s| ctx.loads.has_session(client, s.id))
}
