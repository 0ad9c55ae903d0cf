//! One TCP session, from accept to close.
//!
//! ```text
//!   accepted --> PROXY header --> frontend slot --> dispatch --> relay --> closed
//!                (if required)    (not in bind mode)   `-- in HTTP mode: `http::serve`
//! ```
//!
//! A session is aborted by dropping its task. All clean-up is in [`Session`]'s `Drop`, so no exit
//! path can miss a counter, a slot or the reset.

use super::connect::{find, send_proxy_header};
use super::delivery::{ABORT_GRACE, DeliveryError, delivered};
use super::proxy_protocol;
use super::relay::{CloseMode, relay};
use super::state::is_draining;
use super::stream::{Accepted, Stream};
use crate::client_limits::ClientPermit;
use crate::dispatch::{ServerHold, take_frontend_slot};
use crate::entry::{SessionEntry, SocketWatch};
use crate::events;
use crate::http::{self, HttpOutcome, HttpTimers, Upgraded};
use crate::pool::Slot;
use crate::records;
use crate::stats::FrontendStats;
use crate::worker::Worker;
use ha_core::base::time::Instant;
use ha_core::model::{ClientLimit, HttpMode, Mode, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use ha_core::routing::dispatch::BindingState;
use ha_core::routing::session_log::HttpLogFields;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::spawn_local;

/// A session and the resources that it owns.
pub(super) struct Session {
    pub(super) worker: Rc<Worker>,
    pub(super) entry: Arc<SessionEntry>,
    pub(super) client: Rc<Stream>,
    held: ServerHold<Stream>,
    place: Option<Slot>,
    counted: Option<ClientPermit>,
    /// Set if a PROXY header is expected: the limit to apply to the client that it names.
    announced: Option<ClientLimit>,
    mode: Mode,
    client_timeout: Duration,
    /// The request state, in HTTP mode.
    requests: Option<Rc<HttpTimers>>,
    /// The request that upgraded the connection to another protocol.
    upgraded_by: Option<Box<HttpLogFields>>,
    /// The status of the error page that ended an HTTP session.
    error_page: Option<u16>,
    number: usize,
    outcome: (CloseReason, CloseMode),
}

/// The frontend settings and permits of an admitted connection.
pub(super) struct Admission {
    pub(super) frontend: Arc<FrontendStats>,
    pub(super) place: Option<Slot>,
    pub(super) counted: Option<ClientPermit>,
    pub(super) announced: Option<ClientLimit>,
    pub(super) mode: Mode,
    pub(super) client_timeout: Duration,
    pub(super) now: Instant,
}

/// Starts a session. Returns `false` and closes the connection if that fails.
pub(super) fn start(
    worker: &Rc<Worker>,
    stream: impl Accepted,
    client: SocketAddr,
    local: SocketAddr,
    admitted: Admission,
) -> bool {
    let Admission {
        frontend,
        place,
        counted,
        announced,
        mode,
        client_timeout,
        now,
    } = admitted;
    let Ok(stream) = stream.into_stream() else {
        return false;
    };
    let shared = &worker.shared;
    if worker.table.len() == 0 {
        worker.update_coarse();
        worker.first_session.notify_one();
    }
    let (id, started) = (worker.next_session(), (shared.clock.wall)());
    shared.stats.counts.session(now, started);
    frontend.counts.session(now, started);
    let entry = Arc::new(SessionEntry::new(
        id,
        Protocol::Tcp,
        client,
        local,
        frontend,
        (now, started),
    ));
    worker.table.insert(entry.clone(), |number| {
        let outcome = (CloseReason::Shutdown, CloseMode::Reset);
        let mut session = Session {
            worker: worker.clone(),
            entry,
            client: Rc::new(stream),
            held: ServerHold::default(),
            place,
            counted,
            announced,
            mode,
            client_timeout,
            requests: None,
            upgraded_by: None,
            error_page: None,
            number,
            outcome,
        };
        // An `async fn` that takes the session by value would store it twice.
        spawn_local(async move { session.run().await }).abort_handle()
    });
    true
}

impl Session {
    async fn run(&mut self) {
        self.outcome = match self.serve().await {
            Ok(outcome) => outcome,
            Err(reason) => (reason, CloseMode::Reset),
        };
    }

    async fn serve(&mut self) -> Result<(CloseReason, CloseMode), CloseReason> {
        self.read_proxy_header().await?;
        if self.place.is_none() {
            self.place = Some(take_frontend_slot(&self.worker, &self.entry, &*self.client).await?);
        }
        match self.mode {
            Mode::Tcp => self.serve_tcp().await,
            Mode::Http(mode) => self.serve_requests(mode).await,
        }
    }

    /// Serves a session in TCP mode.
    async fn serve_tcp(&mut self) -> Result<(CloseReason, CloseMode), CloseReason> {
        let forward = find(&self.worker, &self.entry, &self.client, &mut self.held).await?;
        let (Some(server), Some(stats)) = (&mut self.held.server, &self.held.stats) else {
            return Err(CloseReason::Internal);
        };
        if forward.binding == BindingState::Uncommitted {
            let counted = &self.worker.shared.stats.bindings_uncommitted;
            counted.fetch_add(1, Relaxed);
        }
        send_proxy_header(&self.entry, &forward, server).await?;
        let ends = [
            SocketWatch::new(self.client.handle(), forward.client_keepalive),
            SocketWatch::new(server.handle(), forward.server_keepalive),
        ];
        let now = self.worker.coarse();
        self.entry.attach_server(stats.clone(), &forward, ends, now);
        self.worker.sweep.watch(&self.entry, self.number, now);
        self.relay([Vec::new(), Vec::new()]).await
    }

    async fn serve_requests(
        &mut self,
        mode: HttpMode,
    ) -> Result<(CloseReason, CloseMode), CloseReason> {
        let (worker, entry) = (self.worker.clone(), self.entry.clone());
        let timers = HttpTimers::new(worker, entry, self.number, self.client_timeout);
        self.requests = Some(timers.clone());
        match http::serve(timers, self.client.clone(), mode).await {
            HttpOutcome::Ended(reason, ending) => Ok(self.deliver_responses(reason, ending).await),
            HttpOutcome::Upgraded(upgraded) => {
                let Upgraded {
                    server,
                    held,
                    buffered,
                    by,
                } = *upgraded;
                (self.requests, self.upgraded_by) = (None, by);
                self.held = held;
                self.held.server = Some(server);
                self.relay(buffered).await
            }
        }
    }

    /// Keeps an HTTP session until the client has acknowledged what was written to it.
    async fn deliver_responses(
        &mut self,
        reason: CloseReason,
        ending: CloseMode,
    ) -> (CloseReason, CloseMode) {
        let ending = if self.send_error_page(reason) {
            CloseMode::Close
        } else {
            ending
        };
        let client = &self.client.handle();
        if client.unacknowledged() == 0 || !self.worker.may_serve() {
            return (reason, ending);
        }
        if ending == CloseMode::Reset {
            // The client is reset whether or not it accepts the rest.
            let _ = delivered(client, ABORT_GRACE).await;
            return (reason, ending);
        }
        self.client.finish_writing();
        match delivered(client, self.client_timeout).await {
            Ok(()) => (reason, ending),
            Err(DeliveryError::Lost(_)) => (reason, CloseMode::Reset),
            Err(DeliveryError::Stalled) => (CloseReason::ClientTimeout, CloseMode::Reset),
        }
    }

    /// Sends an error page if an HTTP client is waiting for a response. Whether this call did.
    fn send_error_page(&mut self, reason: CloseReason) -> bool {
        let Some(requests) = &self.requests else {
            return false;
        };
        if self.error_page.is_some() || !self.worker.may_serve() {
            return false;
        }
        self.error_page = requests.send_error_page(&self.client, reason);
        self.error_page.is_some()
    }

    /// Chooses between FIN and reset. Both sockets are set to reset until this point, except the
    /// server's once the upload is complete.
    fn prepare_close(&self, reason: CloseReason, ending: CloseMode) {
        if ending == CloseMode::Close && self.worker.may_serve() {
            return self.client.fin_on_close();
        }
        self.worker.prepare_abort(&*self.client);
        let Some(server) = self
            .held
            .server
            .as_ref()
            .filter(|_| ending == CloseMode::Reset)
        else {
            return;
        };
        // When this node stops serving, the kernel still delivers a complete upload.
        let node_stops = matches!(reason, CloseReason::LeaseEnded | CloseReason::Shutdown);
        if !node_stops || !is_draining(server.handle().send_queue()) {
            server.reset_on_close();
        }
    }

    /// Relays the buffered bytes and then the rest of the session.
    async fn relay(
        &mut self,
        buffered: [Vec<u8>; 2],
    ) -> Result<(CloseReason, CloseMode), CloseReason> {
        let entry = (&self.entry, self.number);
        // No other reference to the client's socket remains.
        let client = Rc::get_mut(&mut self.client).ok_or(CloseReason::Internal)?;
        let server = self.held.server.as_mut().ok_or(CloseReason::Internal)?;
        Ok(relay(&self.worker, entry, client, server, buffered).await)
    }

    /// Reads the PROXY header if one is expected, and applies the access rules to its client.
    async fn read_proxy_header(&mut self) -> Result<(), CloseReason> {
        let Some(limit) = self.announced.take() else {
            return Ok(());
        };
        let stream = Rc::get_mut(&mut self.client).ok_or(CloseReason::Internal)?;
        let found = proxy_protocol::take(stream).await.map_err(|error| {
            tracing::debug!(peer = %self.entry.client(), %error, "no PROXY header");
            CloseReason::NoProxyHeader
        })?;
        if let Some(ends) = found {
            self.entry.announce(ends);
        }
        let (client, clients) = (self.entry.client().ip(), &self.entry.frontend.clients);
        let counted = self.worker.counted_view();
        let view = counted
            .view
            .routes
            .frontend_at(Protocol::Tcp, self.entry.local);
        if !view.is_some_and(|view| view.access.admit(client)) {
            self.entry.frontend.note_denied(client);
            return Err(CloseReason::NoFrontend);
        }
        let shared = &self.worker.shared;
        let (most, now) = (shared.sessions_max, (shared.clock.now)());
        let counted = ClientPermit::of(clients, limit, client, most, now);
        self.counted = counted.map_err(|_| CloseReason::TooManyOfClient)?;
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let (reason, mut ending) = self
            .entry
            .cut()
            .map_or(self.outcome, |reason| (reason, CloseMode::Reset));
        if self.send_error_page(reason) {
            ending = CloseMode::Close;
        }
        self.prepare_close(reason, ending);
        let requests = self.requests.take();
        // Leave the table before the sockets close, because timer checks use their descriptors.
        self.worker.table.remove(self.number);
        self.entry.flush_bytes();
        let shared = &self.worker.shared;
        let now = (shared.clock.now)();
        let end = records::SessionClose {
            worker: &self.worker,
            entry: &self.entry,
            trace: &self.held.trace,
            holds: self.held.slot.is_some(),
            reason,
            now,
        };
        match requests {
            Some(requests) => requests.end(end, self.error_page),
            None => {
                end.to_journal();
                end.to_log(self.upgraded_by.take());
            }
        }
        // Close before freeing the slot, or the server could briefly exceed its `maxconn`.
        drop(self.held.server.take());
        drop((self.held.slot.take(), self.place.take()));
        drop(self.counted.take());
        self.held.trace.ended(reason, &self.entry, now);
        if reason.is_request_error() {
            self.entry.frontend.counts.one(SumCounter::RequestErrors);
        }
        shared.stats.sessions.fetch_sub(1, Relaxed);
        events::ended(&self.entry, reason);
    }
}
