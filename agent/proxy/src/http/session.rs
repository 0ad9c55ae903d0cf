//! The state that all requests of a session share, including the kept server connection.

use super::headers::ForwardedHeaders;
use super::server::ServerConnection;
use super::timers::HttpTimers;
use crate::tcp::stream::Stream;
use crate::trace::SessionTrace;
use ha_core::routing::close::CloseReason;
use ha_core::routing::session_log::HttpLogFields;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::task::Context;

pub(super) struct HttpSession {
    timers: Rc<HttpTimers>,
    client: Rc<Stream>,
    forwarded_headers: ForwardedHeaders,
    server: RefCell<Option<ServerConnection>>,
    /// Both sides have switched to another protocol.
    upgraded: Cell<bool>,
    /// The request that upgraded the connection, for the log line at the session's end.
    upgraded_by: Cell<Option<Box<HttpLogFields>>>,
}

impl HttpSession {
    pub(super) fn new(
        timers: Rc<HttpTimers>,
        client: Rc<Stream>,
        forwarded_headers: ForwardedHeaders,
    ) -> Rc<HttpSession> {
        Rc::new(HttpSession {
            timers,
            client,
            forwarded_headers,
            server: RefCell::default(),
            upgraded: Cell::new(false),
            upgraded_by: Cell::new(None),
        })
    }

    /// Provides a server connection with a slot. Returns whether the kept one is reused.
    pub(super) async fn connect(&self, is_replayable: bool) -> Result<bool, CloseReason> {
        if self
            .server
            .borrow_mut()
            .as_mut()
            .is_some_and(|server| server.try_reuse(is_replayable))
        {
            return Ok(true);
        }
        self.server.replace(None);
        let server = Box::pin(ServerConnection::connect(&self.timers, &self.client)).await?;
        self.server.replace(Some(server));
        Ok(false)
    }

    /// Returns the server's socket, and whether it is closed after the response.
    pub(super) fn begin_request(&self) -> Option<(Rc<Stream>, bool)> {
        self.server.borrow_mut().as_mut()?.begin_request()
    }

    /// Drops the kept connection if the server closes it, or sends data, between requests.
    pub(super) fn poll_idle_server(&self, cx: &mut Context<'_>) {
        let unusable = self
            .server
            .borrow_mut()
            .take_if(|server| server.poll_unusable(cx).is_ready());
        drop(unusable);
    }

    pub(super) fn timers(&self) -> &HttpTimers {
        &self.timers
    }

    pub(super) fn forwarded_headers(&self) -> &ForwardedHeaders {
        &self.forwarded_headers
    }

    /// The trace of the current request, even if its server connection is gone.
    pub(super) fn trace(&self) -> Ref<'_, SessionTrace> {
        Ref::filter_map(self.server.borrow(), |server| {
            server.as_ref().map(ServerConnection::trace)
        })
        .unwrap_or_else(|_| self.timers.kept_trace())
    }

    pub(super) fn is_server_busy(&self) -> bool {
        self.server
            .borrow()
            .as_ref()
            .is_some_and(ServerConnection::is_busy)
    }

    pub(super) fn close_server_after_response(&self) {
        if let Some(server) = self.server.borrow_mut().as_mut() {
            server.close_after_response();
        }
    }

    /// Keeps the server connection for the next request, or closes it.
    pub(super) fn end_exchange(&self, is_complete: bool) {
        let closing = self
            .server
            .borrow_mut()
            .take_if(|server| !server.end_exchange(is_complete));
        // Dropping the connection must wait until the borrow has ended.
        drop(closing);
    }

    pub(super) fn take_server(&self) -> Option<ServerConnection> {
        self.server.take()
    }

    pub(super) fn note_upgrade(&self) {
        self.upgraded.set(true);
    }

    pub(super) fn is_upgraded(&self) -> bool {
        self.upgraded.get()
    }

    pub(super) fn keep_upgrade_request(&self, request: HttpLogFields) {
        self.upgraded_by.set(Some(Box::new(request)));
    }

    pub(super) fn take_upgrade_request(&self) -> Option<Box<HttpLogFields>> {
        self.upgraded_by.take()
    }
}
