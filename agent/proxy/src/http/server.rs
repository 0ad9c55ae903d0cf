//! The connection to a server. It is chosen and opened as in TCP mode, and kept between requests.

use super::timers::HttpTimers;
use crate::dispatch::ServerHold;
use crate::tcp::connect::{attach, find};
use crate::tcp::stream::Stream;
use crate::trace::SessionTrace;
use ha_core::base::id::ServerId;
use ha_core::routing::close::CloseReason;
use ha_core::routing::view::ClientKind;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Dropping the connection closes the socket and then frees the slot.
pub(super) struct ServerConnection {
    /// `None` after an upgrade.
    socket: Option<Rc<Stream>>,
    held: ServerHold<Stream>,
    id: ServerId,
    /// The server's address and port in the routes when the connection was made.
    chosen: (Option<IpAddr>, Option<u16>),
    /// The connection is closed after the current response.
    closes: bool,
    /// A request is in progress, so an abort must reach the server as a reset.
    busy: bool,
    timers: Rc<HttpTimers>,
}

impl ServerConnection {
    /// Selects a server for the client, takes a slot and connects.
    pub(super) async fn connect(
        timers: &Rc<HttpTimers>,
        client: &Stream,
    ) -> Result<ServerConnection, CloseReason> {
        let (worker, entry) = (timers.worker(), timers.entry());
        let mut held = ServerHold::for_request(worker, entry);
        let found = find(worker, entry, client, &mut held).await;
        let forward = found.inspect_err(|_| timers.keep_trace(held.take_trace()))?;
        attach(worker, entry, client, &mut held, &forward).await?;
        let stream = held.take_server().ok_or(CloseReason::Internal)?;
        timers.set_timeouts(forward.client_timeout, forward.server_timeout);
        // The timers start when the request is sent.
        timers.stop_timers();
        // Headers and body are separate writes, which Nagle's algorithm would delay.
        if stream.set_nodelay().is_err() {
            entry.detach_server();
            return Err(CloseReason::ServerAbort);
        }
        let counted = worker.counted_view();
        let server = counted.view().routes.server(forward.server);
        Ok(ServerConnection {
            chosen: server.map(|(_, s)| (s.address, s.port)).unwrap_or_default(),
            socket: Some(Rc::new(stream)),
            held,
            id: forward.server,
            closes: forward.server_close,
            busy: false,
            timers: timers.clone(),
        })
    }

    /// Completes when an idle connection has data, an EOF or an error.
    pub(super) fn poll_unusable(&self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.socket {
            Some(socket) => socket.poll_peek(cx, &mut [0]).map(drop),
            None => Poll::Ready(()),
        }
    }

    /// Whether the next request can reuse the connection: it is open, the server still accepts this
    /// client, and a slot is free. Takes the slot.
    pub(super) fn try_reuse(&mut self, is_replayable: bool) -> bool {
        // The kernel may know of a close that the runtime has not reported yet. That is worth a
        // system call only for a request that cannot be sent again.
        let peeked = self.socket.as_deref().map(|socket| match is_replayable {
            true => socket.try_peek(&mut [0]),
            false => socket.peek_now(&mut [0]),
        });
        let alive = matches!(peeked, Some(Err(e)) if e.kind() == ErrorKind::WouldBlock);
        let (worker, entry) = (self.timers.worker(), self.timers.entry());
        alive && self.is_still_eligible() && self.held.resume(worker, entry, self.id)
    }

    /// Applies the rules for a new connection: the client is bound to this server or to none, and
    /// the server accepts it.
    fn is_still_eligible(&self) -> bool {
        let (worker, entry) = (self.timers.worker(), self.timers.entry());
        let counted = worker.counted_view();
        let view = counted.view();
        let is_superseded = view.routes.is_superseded(self.id, self.chosen);
        let Some((_, server)) = view
            .routes
            .server(self.id)
            .filter(|(_, s)| !is_superseded && !s.is_silent() && s.avoided_since().is_none())
        else {
            return false;
        };
        let now = worker.shared().wall_time();
        let frontend = entry.frontend_in(&view.routes);
        let bound =
            frontend.and_then(|f| view.routes.bound(f, &view.stick, entry.client().ip(), now));
        let bound = bound.and_then(|(b, i)| b.servers.get(i)).map(|s| s.id);
        match bound {
            Some(id) => id == self.id && server.accepts(ClientKind::Bound),
            None => server.accepts(ClientKind::New),
        }
    }

    /// Returns the socket, and whether it is closed after the response.
    pub(super) fn begin_request(&mut self) -> Option<(Rc<Stream>, bool)> {
        self.busy = true;
        Some((self.socket.clone()?, self.closes))
    }

    pub(super) const fn close_after_response(&mut self) {
        self.closes = true;
    }

    /// Returns whether the connection can be kept. A complete exchange frees the slot: if the
    /// server's sessions are ended now, this session survives and its next request goes elsewhere.
    pub(super) fn end_exchange(&mut self, is_complete: bool) -> bool {
        if is_complete {
            self.busy = false;
            self.held.rest(self.timers.entry(), self.id);
        }
        !(self.busy || self.closes)
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.busy
    }

    pub(super) fn trace(&self) -> &SessionTrace {
        self.held.trace()
    }

    /// Gives up the socket and the slot after an upgrade.
    pub(super) fn into_hold(mut self) -> Option<ServerHold<Stream>> {
        let stream = Rc::try_unwrap(self.socket.take()?).ok()?;
        Some(std::mem::take(&mut self.held).with_server(stream))
    }
}

impl Drop for ServerConnection {
    fn drop(&mut self) {
        let Some(socket) = self.socket.take() else {
            return;
        };
        if !self.busy {
            socket.fin_on_close();
        }
        let (worker, entry) = (self.timers.worker(), self.timers.entry());
        let reason = self.timers.failure().unwrap_or(CloseReason::Finished);
        self.held.ending(worker, entry, reason).to_journal();
        self.timers.keep_trace(self.held.take_trace());
        // HTTP answers every request, so a connection without a reply or a failure was given up.
        let end = self.timers.failure().unwrap_or(CloseReason::ClientAbort);
        entry.review_request(worker.shared(), worker.coarse(), Some(end));
        entry.detach_server();
        // Close before freeing the slot, or the server could briefly exceed its `maxconn`.
        drop(socket);
        self.held = ServerHold::default();
    }
}
