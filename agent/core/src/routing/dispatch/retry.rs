//! Decides when a connect is abandoned, and what follows a failed one.
//!
//! As in HAProxy, a sticky or hashed client retries its server after the turn-around delay and is
//! redispatched only on its last attempt. Other clients are redispatched immediately.
//!
//! If the server's agent reports that the application is not listening, the session is redispatched
//! at once. If no other server takes the session, it returns and has the retries that it would have
//! had without that report.

use super::{AskAgent, Dispatch, DispatchContext, Phase, Step, StepResult, Tie};
use crate::base::id::ServerId;
use crate::model::Protocol;
use crate::routing::close::CloseReason;
use crate::routing::view::{ClientKind, ServerView, View};
use std::time::Duration;

/// Longest pause before the same server is tried again (HAProxy's turn-around).
pub(crate) const TURN_AROUND: Duration = Duration::from_secs(1);

/// Whether the session has left a server whose application is not listening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Diversion {
    Untried,
    /// With the numbers of retries and of failed servers to which the session can return.
    From {
        server: ServerId,
        retried: u32,
        failed: usize,
    },
    Undone,
}

impl Dispatch {
    /// Whether the current connect should continue under a new view.
    pub fn still_connects(&self, view: &View) -> bool {
        let Phase::Connecting(i) = self.phase else {
            return false;
        };
        let current = self.slot.and_then(|id| view.routes.server(id));
        current.is_some_and(|(_, server)| {
            // A down server that keeps its sessions is better than no server.
            let is_best = server.up || !self.has_alternative(server.id, view);
            // After a freeze, a new connect is seconds faster than the next retransmission of the SYN.
            let has_resumed =
                !server.is_silent() && self.server(i).is_some_and(|chosen| chosen.is_silent());
            // A connect that began without an alternative would wait out a stopped application.
            let may_leave_now =
                self.asks == AskAgent::Never && self.ask_agent(server.id, view) != AskAgent::Never;
            is_best
                && !has_resumed
                && !may_leave_now
                && !self.has_fallen_silent(server, view)
                && server.cut.is_none()
                && !self.is_superseded(i, view)
        })
    }

    pub(super) fn ask_agent(&self, server: ServerId, view: &View) -> AskAgent {
        let may_leave = match self.diversion {
            Diversion::Untried => {
                self.protocol == Protocol::Tcp
                    && self
                        .backend()
                        .is_some_and(|b| b.redispatch && self.retried < b.retries)
                    && self.has_alternative(server, view)
            }
            Diversion::From { .. } => true,
            Diversion::Undone => false,
        };
        match (
            may_leave,
            self.tie == Tie::Belongs && !self.is_port_overdue(server),
        ) {
            (false, _) => AskAgent::Never,
            (true, false) => AskAgent::IfSlow,
            (true, true) => AskAgent::IfSlowOrRefused,
        }
    }

    /// Whether the port has been closed for longer than the retries last. A client that gives up
    /// early would otherwise begin them again with each connection, and never move.
    fn is_port_overdue(&self, server: ServerId) -> bool {
        let mut servers = self.backend().into_iter().flat_map(|b| &b.servers);
        servers.any(|s| {
            s.id == server
                && s.overdue_ports
                    .contains(&s.port.unwrap_or(self.local.port()))
        })
    }

    /// Whether a healthy server other than `current` could take the session.
    pub(super) fn has_alternative(&self, current: ServerId, view: &View) -> bool {
        let frontend = view.routes.frontend_at(self.protocol, self.local);
        let backends = frontend.into_iter().flat_map(|f| view.routes.behind(f));
        let takes =
            |s: &ServerView| s.id != current && s.accepts(ClientKind::New) && !self.is_avoided(s);
        !self.is_pinned() && backends.flat_map(|b| &b.servers).any(takes)
    }

    /// Returns a diverted session to its server, which may only be restarting.
    pub(super) fn undo_diversion(&mut self) -> Option<Step> {
        let Diversion::From {
            server,
            retried,
            failed,
        } = self.diversion
        else {
            return None;
        };
        let pause = self.backend()?.connect_timeout.min(TURN_AROUND);
        self.failed.truncate(failed);
        self.full.clear();
        (self.retried, self.again) = (retried, Some(server));
        (self.diversion, self.phase) = (Diversion::Undone, Phase::Pausing);
        Some(Step::Pause(pause))
    }

    /// Handles a failed connect: retries, redispatches or gives up.
    pub(super) fn failed(
        &mut self,
        i: usize,
        how: StepResult,
        ctx: &mut DispatchContext<'_>,
    ) -> Step {
        let Some((backend, server)) = self.backend().zip(self.server(i)) else {
            return Step::GiveUp(CloseReason::Internal);
        };
        let (retries, redispatch, id) = (backend.retries, backend.redispatch, server.id);
        let pause = backend.connect_timeout.min(TURN_AROUND);
        let others = |(j, s): (usize, &ServerView)| {
            j != i && s.accepts(ClientKind::New) && !self.failed.contains(&s.id)
        };
        let others = !self.is_pinned()
            && (backend.servers.iter().enumerate().any(others)
                || !self.failed.is_empty()
                || self.has_other_members(&backend.name, ctx.view));
        let no_port = how == StepResult::NoPortLeft;
        let by_udp = self.protocol == Protocol::Udp;
        // A trial must not use up the client's retries.
        if self.trial.is_some() || (!by_udp && self.has_left(Some(id), ctx)) {
            return self.choose(ctx);
        }
        let found = ctx.view.routes.server(id);
        // A client without a session would have left at once, whatever the retries.
        if !by_udp
            && !no_port
            && found.is_some_and(|(_, s)| s.is_silent())
            && self.has_alternative(id, ctx.view)
            && !self.failed.contains(&id)
        {
            self.failed.push(id);
            return self.choose(ctx);
        }
        if self.retried >= retries {
            self.again = Some(id);
            return Step::GiveUp(if no_port {
                CloseReason::Resources
            } else {
                CloseReason::ConnectFailed
            });
        }
        let is_overdue =
            !no_port && self.is_port_overdue(id) && self.ask_agent(id, ctx.view) != AskAgent::Never;
        self.retried += 1;
        self.full.clear();
        self.slot = None;
        let serves = found.is_some_and(|(_, s)| s.accepts(ClientKind::Bound));
        let is_stopped = how == StepResult::NotListening || is_overdue;
        let is_closed = by_udp || is_stopped;
        let leaves =
            self.retried == retries || self.tie != Tie::Belongs || !serves || no_port || is_closed;
        if redispatch && leaves && others {
            if is_stopped && self.diversion == Diversion::Untried {
                self.diversion = Diversion::From {
                    server: id,
                    retried: self.retried,
                    failed: self.failed.len(),
                };
            }
            let stays_bound = no_port || (by_udp && self.tie == Tie::Belongs);
            self.set_aside = self.set_aside.or(stays_bound.then_some(id));
            self.failed.push(id);
            return self.choose(ctx);
        }
        self.again = Some(id);
        // A connect that timed out needs no further delay.
        if how == StepResult::ConnectTimedOut {
            return self.choose(ctx);
        }
        self.phase = Phase::Pausing;
        Step::Pause(pause)
    }

    /// Whether another member of the group accepts new clients.
    fn has_other_members(&self, here: &str, view: &View) -> bool {
        let frontend = view.routes.frontend_at(self.protocol, self.local);
        let takes = |s: &ServerView| s.accepts(ClientKind::New) && !self.failed.contains(&s.id);
        frontend.is_some_and(|frontend| {
            let mut others = view.routes.behind(frontend).filter(|b| b.name != here);
            others.any(|b| b.servers.iter().any(takes))
        })
    }
}
