//! Decides when a sticky client leaves a server that is still up, and which sessions it loses.
//!
//! A silent machine is usually frozen, and only sometimes dead. A client with an open session there
//! has something to lose, so it waits until the server's deadline. Any other client moves at once.

use super::{Dispatch, DispatchContext};
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::{OnDown, Protocol};
use crate::routing::view::{BackendView, ServerView, View};
use crate::state::overlay::Liveness;
use crate::state::stick::StickEntry;

impl Dispatch {
    /// The servers on which `on_down` applies to the client's sessions, because this session has
    /// moved it.
    pub fn abandoned_servers(&self) -> &[ServerId] {
        &self.abandoned
    }

    /// Returns the client's suspect server if the session should still try it. Serving the session
    /// elsewhere without moving the client would split the client over two servers.
    pub(super) fn try_or_leave_suspect(
        &mut self,
        own: &ServerView,
        ctx: &DispatchContext<'_>,
    ) -> Option<ServerId> {
        if self.protocol != Protocol::Tcp || self.excludes(own) {
            return None;
        }
        let is_pinned = ctx
            .view
            .routes
            .server(own.id)
            .is_some_and(|(b, _)| self.pin(ctx.view, b).is_some());
        if is_pinned {
            return None;
        }
        if own.is_silent() && self.has_alternative(own.id, ctx.view) {
            let mut servers = self.bound_servers(ctx.view, ctx.now);
            if own.liveness == Liveness::Overdue
                || !servers.any(|(_, s)| ctx.loads.has_session(self.client, s.id))
            {
                self.failed.push(own.id);
                self.again.take_if(|again| *again == own.id);
                return None;
            }
            self.notice_silence(own);
        }
        Some(own.id)
    }

    /// Decides by the same rule whether the client leaves the server of a `pending` binding for
    /// server `i`. The commit of that binding may be waiting for the silent machine itself.
    pub(super) fn leaves_pending(
        &mut self,
        i: usize,
        pending: &StickEntry,
        ctx: &DispatchContext<'_>,
    ) -> bool {
        let Some((here, next)) = self.backend().zip(self.server(i)) else {
            return false;
        };
        if self.protocol != Protocol::Tcp
            || next.is_suspect()
            || here.bound_as_id(i) == Some(pending.server)
        {
            return false;
        }
        let backends = ctx
            .view
            .routes
            .backends
            .iter()
            .filter(|b| b.table == here.table);
        let named = Vec::from_iter(backends.filter_map(|b| {
            // A substitute takes the clients of a silent server without a new binding.
            let place = b.in_place_of(b.named_by(pending)?, |j| {
                b.servers[j].substitute.is_none() || b.servers[j].up
            })?;
            Some((b, &b.servers[place]))
        }));
        let has_waited = named
            .iter()
            .any(|(_, s)| s.liveness == Liveness::Overdue || self.failed.contains(&s.id));
        let has_session = || {
            named
                .iter()
                .any(|(_, s)| ctx.loads.has_session(self.client, s.id))
        };
        let is_silent = !named.is_empty() && named.iter().all(|(_, s)| s.is_silent());
        if !is_silent || (!has_waited && has_session()) {
            return false;
        }
        for (backend, server) in named {
            if backend.on_down != OnDown::Keep && !self.abandoned.contains(&server.id) {
                self.abandoned.push(server.id);
            }
        }
        true
    }

    pub(super) fn notice_silence(&mut self, server: &ServerView) {
        self.noticed = self.noticed.max(server.liveness);
    }

    /// Whether another session has moved the client while this one was waiting for `server`.
    pub(super) fn has_left(&self, server: Option<ServerId>, ctx: &DispatchContext<'_>) -> bool {
        self.followed == server
            && self
                .sticky_server(ctx.view, ctx.now)
                .is_some_and(|own| Some(own.id) != server)
    }

    /// Whether a queued or connecting session should choose again. It does so only once for each
    /// stage of the silence, because a pending binding may send it back.
    pub(super) fn has_fallen_silent(&self, server: &ServerView, view: &View) -> bool {
        server.liveness > self.noticed && self.has_alternative(server.id, view)
    }

    /// Notes the sessions that a move of the binding ends. A healthy server of another backend keeps
    /// its sessions, because their jobs can still finish.
    pub(super) fn abandon_bound_servers(&mut self, ctx: &DispatchContext<'_>) {
        let servers = self.bound_servers(ctx.view, ctx.now);
        let servers = servers.filter(|(backend, server)| {
            let has_failed = server.up && (server.is_silent() || self.failed.contains(&server.id));
            // A job may outlast its server's downtime. Its session must still end afterwards, or
            // the client would go on using two servers.
            (backend.on_down != OnDown::Keep && has_failed) || backend.finishes_jobs_on(server)
        });
        self.abandoned = servers.map(|(_, server)| server.id).collect();
    }

    /// The client's sticky server in each backend that shares this frontend's stick table.
    fn bound_servers<'v>(
        &self,
        view: &'v View,
        now: Timestamp,
    ) -> impl Iterator<Item = (&'v BackendView, &'v ServerView)> + use<'v> {
        let (routes, client) = (&view.routes, self.client);
        let frontend = routes.frontend_at(self.protocol, self.local);
        let own = frontend.and_then(|f| routes.bound(f, &view.stick, client, now));
        let backends = routes
            .backends
            .iter()
            .filter(move |b| own.is_some_and(|(own, _)| own.table == b.table));
        backends
            .filter_map(move |b| Some((&**b, b.servers.get(b.bound(&view.stick, client, now)?)?)))
    }
}
