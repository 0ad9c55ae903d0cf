//! Leads new connections past a hung server, and lets one client a minute try it again.
//!
//! An avoided server is not among the session's failures, so the client's move ends none of its
//! sessions there. It also remains the last resort if every other server fails.

use super::{Dispatch, DispatchContext};
use crate::base::id::ServerId;
use crate::base::sync::lock;
use crate::model::Protocol;
use crate::routing::view::{BackendView, ClientKind, FrontendView, ServerView};
use crate::state::stick::{StickEntry, StickKey};
use std::net::IpAddr;

impl Dispatch {
    /// Decides which servers the next choice avoids, and whether it is a trial.
    pub(super) fn avoid_hung(&mut self, frontend: &FrontendView, ctx: &DispatchContext<'_>) {
        self.hung.clear();
        self.trial = None;
        let behind = || ctx.view.routes.behind(frontend);
        let servers = || behind().flat_map(|backend| &backend.servers);
        if self.protocol != Protocol::Tcp || servers().all(|s| s.avoided_since().is_none()) {
            return;
        }
        let has_choice = servers()
            .any(|s| s.hang.is_none() && s.accepts(ClientKind::New) && !self.is_avoided(s));
        if !has_choice || behind().any(|backend| backend.pinned(self.client).is_some()) {
            return;
        }
        for backend in behind() {
            for server in backend
                .servers
                .iter()
                .filter(|s| s.avoided_since().is_some())
            {
                if self.begins_trial(backend, server, ctx) {
                    self.trial = Some(server.id);
                } else {
                    self.hung.push(server.id);
                }
            }
        }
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
        let is_marked = server
            .hang
            .as_ref()
            .is_some_and(|h| h.ports.contains(&port));
        let limit = ctx.loads.limit(server);
        let has_slot = limit == 0 || ctx.loads.sessions(server) < limit;
        // A client that has always had another server would never have met this hang.
        let key = backend.stick_key(self.client);
        let binding = key.and_then(|key| ctx.view.stick.get(&key, ctx.now));
        let is_concerned =
            binding.is_none_or(|b| b.bound_at >= trials.began_at || b.server == server.id);
        let begins = is_marked
            && has_slot
            && is_concerned
            && server.accepts(ClientKind::New)
            && !server.is_suspect()
            && !has_session(self.client, backend, None, ctx);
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
    if has_session(client, backend, Some(server), ctx) {
        return None;
    }
    let i = backend.servers.iter().position(|s| s.id == server)?;
    super::binding::proposal(backend, i, client, ctx.now)
}

/// Looks at all backends of the stick table, because a binding moves the client in each.
fn has_session(
    client: IpAddr,
    backend: &BackendView,
    except: Option<ServerId>,
    ctx: &DispatchContext<'_>,
) -> bool {
    let backends = ctx.view.routes.backends.iter();
    let mut servers = backends
        .filter(|b| b.table == backend.table)
        .flat_map(|b| &b.servers);
    servers.any(|s| Some(s.id) != except && ctx.loads.has_session(client, s.id))
}
