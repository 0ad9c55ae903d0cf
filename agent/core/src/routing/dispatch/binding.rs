//! Creates a client's binding, and follows the one that a concurrent session has made.

use super::{BindingMove, Dispatch, DispatchContext, Phase, RecentBinding, Route, Step};
use crate::base::time::Timestamp;
use crate::model::Protocol;
use crate::routing::close::CloseReason;
use crate::routing::view::{BackendView, ClientKind, ServerView, View};
use crate::state::stick::{StickEntry, StickKey};
use std::net::IpAddr;

/// Limit on binding attempts, when the binding that another session made names an unusable server.
const BIND_ROUNDS: u8 = 2;

impl Dispatch {
    /// Requests a binding to server `i`, unless the session has it or the backend has no
    /// persistence.
    pub(super) fn bind(&mut self, i: usize, round: u8, now: Timestamp) -> Step {
        let Some((key, proposal)) = self.proposal(i, now) else {
            return self.wait(i);
        };
        if round == 0 && self.asked == Some(proposal.server) {
            return self.wait(i);
        }
        // While this session's earlier binding is pending, every new request would return it.
        if self.asked.is_some() {
            self.phase = Phase::Settling(i, round);
            return Step::Settle;
        }
        self.phase = Phase::Binding(i, round);
        // Another session's recent binding is accepted at first, but not after this session has
        // found a server unusable.
        let remembered = if round == 0 && self.failed.is_empty() {
            RecentBinding::Reuse
        } else {
            RecentBinding::Replace
        };
        Step::Bind {
            key,
            proposal,
            remembered,
        }
    }

    /// Continues towards server `i` after the wait for an earlier binding.
    pub(super) fn settled(&mut self, i: usize, round: u8, ctx: &mut DispatchContext<'_>) -> Step {
        let earlier = self.asked.take();
        if self.protocol == Protocol::Tcp && self.binding_move != BindingMove::Connected {
            // The choice of `i` predates the earlier binding, which moves only after a connect.
            let key = self.backend().and_then(|b| b.stick_key(self.client));
            let committed = key.and_then(|key| ctx.view.stick.get(&key, ctx.now));
            if committed.is_some_and(|entry| Some(entry.server) == earlier) {
                return self.choose(ctx);
            }
            // The view can lag behind the commit. A later round replaces only a binding that this
            // session has not followed.
            if round == 0 {
                self.binding_move = BindingMove::AwaitsConnect;
                return self.wait(i);
            }
        }
        self.bind(i, round, ctx.now)
    }

    /// Follows the binding that was returned if its server is usable, and otherwise binds again.
    pub(super) fn bound(
        &mut self,
        i: usize,
        round: u8,
        entry: StickEntry,
        ctx: &DispatchContext<'_>,
    ) -> Step {
        self.asked = Some(entry.server);
        if round + 1 < BIND_ROUNDS
            && let Some((key, proposal)) = self.proposal(i, ctx.now)
            && self.leaves_pending(i, &entry, ctx)
        {
            self.phase = Phase::Binding(i, round + 1);
            return Step::Bind {
                key,
                proposal,
                remembered: RecentBinding::Leave(entry.server),
            };
        }
        let by_id = |s: &ServerView| s.id == entry.server;
        let by_host = |s: &ServerView| s.address == Some(entry.host);
        // The same order as in a binding lookup.
        for is_it in [&by_id as &dyn Fn(&ServerView) -> bool, &by_host] {
            let here = self.backend().is_some_and(|b| b.servers.iter().any(is_it));
            if here {
                break;
            }
            if let Some(there) = self.in_another_member(is_it, ctx.view) {
                return self.wait(there);
            }
        }
        let Some(backend) = self.backend() else {
            return Step::GiveUp(CloseReason::Internal);
        };
        let there = backend.servers.iter().position(by_id);
        let there = there.or_else(|| backend.servers.iter().position(by_host));
        let takes = |s: &ServerView| s.accepts(ClientKind::Bound) && !self.excludes(s);
        let there = there.and_then(|there| {
            if there == backend.bound_as(i) {
                return Some(i);
            }
            backend.in_place_of(there, |i| takes(&backend.servers[i]))
        });
        match there {
            Some(there) => self.wait(there),
            _ if round + 1 < BIND_ROUNDS => self.bind(i, round + 1, ctx.now),
            _ => self.wait(i),
        }
    }

    /// Follows a binding that another session made to a usable server in another group member.
    fn in_another_member(
        &mut self,
        is_it: &dyn Fn(&ServerView) -> bool,
        view: &View,
    ) -> Option<usize> {
        let here = self.backend()?;
        let frontend = view.routes.frontend_at(self.protocol, self.local)?;
        let place = |b: &BackendView| b.servers.iter().position(is_it);
        let mut others = view.routes.behind(frontend);
        let backend = others.find(|b| b.name != here.name && place(b).is_some())?;
        let takes = |s: &ServerView| s.accepts(ClientKind::Bound) && !self.excludes(s);
        let there = backend.in_place_of(place(backend)?, |i| takes(&backend.servers[i]))?;
        let backend = view
            .routes
            .backends
            .iter()
            .find(|b| b.name == backend.name)?;
        self.route = Some(Route::of(frontend, backend.clone(), self.local.port()));
        Some(there)
    }

    /// The client's binding with a new use time, if that use must be replicated.
    pub(super) fn refreshed(
        &self,
        i: usize,
        ctx: &DispatchContext<'_>,
    ) -> Option<(StickKey, StickEntry)> {
        let (key, proposal) = self.proposal(i, ctx.now)?;
        let old = ctx.view.stick.get(&key, ctx.now)?;
        // A survivor's table may be outdated. Unless it records its own use, an entry that it
        // receives later would move the client away from its open sessions.
        let is_unrecorded = ctx.pending.is_survivor()
            && ctx
                .view
                .stick
                .local()
                .is_none_or(|local| local.get(&key, ctx.now).is_none());
        (is_unrecorded || old.wants_refresh(ctx.now)).then_some((
            key,
            StickEntry {
                used_at: proposal.used_at,
                ..*old
            },
        ))
    }

    fn proposal(&self, i: usize, now: Timestamp) -> Option<(StickKey, StickEntry)> {
        proposal(self.backend()?, i, self.client, now)
    }
}

pub(super) fn proposal(
    backend: &BackendView,
    i: usize,
    client: IpAddr,
    now: Timestamp,
) -> Option<(StickKey, StickEntry)> {
    let expire = backend.persistence.as_ref()?.expire;
    let server = backend.servers.get(backend.bound_as(i))?;
    let entry = StickEntry {
        server: server.id,
        host: server.address?,
        bound_at: now,
        used_at: now,
        expire,
    };
    Some((backend.stick_key(client)?, entry))
}
