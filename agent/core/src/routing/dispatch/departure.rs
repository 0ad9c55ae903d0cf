//! Decides when a sticky client leaves a server that is still up, and which sessions it loses.
//!
//! A silent machine is usually frozen, and only sometimes dead. A client with an open session there
//! has something to lose, so it waits for one connect timeout. Any other client moves at once.

use super::{Dispatch, DispatchContext};
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::{OnDown, Protocol};
use crate::routing::view::{BackendView, ServerView, View};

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
        if own.silent && self.has_alternative(own.id, ctx.view) {
            let mut servers = self.bound_servers(ctx.view, ctx.now);
            if !servers.any(|(_, s)| ctx.loads.has_session(self.client, s.id)) {
                self.failed.push(own.id);
                self.again.take_if(|again| *again == own.id);
                return None;
            }
            self.has_noticed_silence = true;
        }
        Some(own.id)
    }

    /// Whether another session has moved the client while this one was waiting for `server`.
    pub(super) fn has_left(&self, server: Option<ServerId>, ctx: &DispatchContext<'_>) -> bool {
        self.followed == server
            && self
                .sticky_server(ctx.view, ctx.now)
                .is_some_and(|own| Some(own.id) != server)
    }

    /// Whether a queued or connecting session should choose again. It does so only once, because a
    /// pending binding may send it back.
    pub(super) fn has_fallen_silent(&self, server: &ServerView, view: &View) -> bool {
        server.silent && !self.has_noticed_silence && self.has_alternative(server.id, view)
    }

    /// Notes the sessions that a move of the binding ends. A healthy server of another backend keeps
    /// its sessions, because their jobs can still finish.
    pub(super) fn abandon_bound_servers(&mut self, ctx: &DispatchContext<'_>) {
        let servers = self.bound_servers(ctx.view, ctx.now);
        let servers = servers.filter(|(backend, server)| {
            let has_failed = server.up && (server.silent || self.failed.contains(&server.id));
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
