//! One TCP session, from accept to close.
//!
//! ```text
//!   accepted --> PROXY header --> frontend slot --> dispatch --> relay --> closed
//!                (if required)    (not in bind mode)   `-- in HTTP mode: `http::serve`
//! ```
//!
//! A session is aborted by dropping its task. All clean-up is in [`Session`]'s `Drop`, so no exit
//! path can miss a counter, a slot or the reset.

use super::connect::{attach, find};
use super::delivery::{ABORT_GRACE, DeliveryError, delivered};
use super::proxy_protocol;
use super::raw_client::{EarlyBytes, RawClient};
use super::relay::{CloseMode, relay};
use super::state::is_draining;
use super::stream::Stream;
use crate::entry::{SessionEntry, Side};
use crate::http::{self, HttpOutcome, HttpTimers, Upgraded};
use crate::resources::Resources;
use crate::worker::Worker;
use ha_core::model::{ClientLimit, HttpMode, Mode};
use ha_core::routing::close::CloseReason;
use ha_core::routing::session_log::HttpLogFields;
use ha_core::routing::view::FrontendView;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;
use tokio::task::spawn_local;

/// A session and the resources that it owns.
struct Session {
    worker: Rc<Worker>,
    entry: Arc<SessionEntry>,
    client: Rc<Stream>,
    resources: Resources<Stream>,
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
    outcome: (CloseReason, CloseMode),
}

/// Starts the session of an admitted connection.
pub(super) fn start(
    worker: &Rc<Worker>,
    entry: Arc<SessionEntry>,
    client: Stream,
    frontend: &FrontendView,
    resources: Resources<Stream>,
) {
    let spec = &frontend.spec;
    worker.add_session(entry.clone(), || {
        let mut session = Session {
            worker: worker.clone(),
            entry,
            client: Rc::new(client),
            resources,
            announced: (!spec.accept_proxy.is_empty()).then_some(spec.limit),
            mode: spec.mode,
            client_timeout: spec.client_timeout,
            requests: None,
            upgraded_by: None,
            error_page: None,
            outcome: (CloseReason::Shutdown, CloseMode::Reset),
        };
        // An `async fn` that takes the session by value would store it twice.
        spawn_local(async move { session.run().await }).abort_handle()
    });
}

impl Session {
    async fn run(&mut self) {
        let worker = self.worker.clone();
        let id = self.entry.id();
        let served = {
            let mut serving = pin!(self.serve());
            // Every phase of the session stands still without a lease, so no byte is forwarded then.
            poll_fn(|cx| {
                ready!(worker.poll_serving(id, cx));
                serving.as_mut().poll(cx)
            })
            .await
        };
        self.outcome = match served {
            Ok(outcome) => outcome,
            Err(reason) => (reason, CloseMode::Reset),
        };
    }

    async fn serve(&mut self) -> Result<(CloseReason, CloseMode), CloseReason> {
        self.read_proxy_header().await?;
        self.resources
            .take_frontend_slot(&self.worker, &self.entry, &*self.client)
            .await?;
        match self.mode {
            Mode::Tcp => self.serve_tcp().await,
            Mode::Http(mode) => self.serve_requests(mode).await,
        }
    }

    /// Serves a session in TCP mode.
    async fn serve_tcp(&mut self) -> Result<(CloseReason, CloseMode), CloseReason> {
        let held = self.resources.held_mut();
        let client = RawClient::new(&self.worker, &self.entry, &self.client);
        let forward = find(&self.worker, &self.entry, &client, held).await?;
        let early = client.into_early_bytes();
        attach(&self.worker, &self.entry, &self.client, held, &forward).await?;
        self.relay(early, Vec::new()).await
    }

    async fn serve_requests(
        &mut self,
        mode: HttpMode,
    ) -> Result<(CloseReason, CloseMode), CloseReason> {
        let (worker, entry) = (self.worker.clone(), self.entry.clone());
        let timers = HttpTimers::new(worker, entry, self.client_timeout);
        self.requests = Some(timers.clone());
        match http::serve(timers, self.client.clone(), mode).await {
            HttpOutcome::Ended(reason, ending) => Ok(self.deliver_responses(reason, ending).await),
            HttpOutcome::Upgraded(upgraded) => {
                let Upgraded { held, buffered, by } = *upgraded;
                (self.requests, self.upgraded_by) = (None, by);
                *self.resources.held_mut() = held;
                let [by_client, by_server] = buffered;
                self.relay(by_client.into(), by_server).await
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
        if client.unacknowledged() == 0 {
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
            .resources
            .held()
            .server()
            .filter(|_| ending == CloseMode::Reset)
        else {
            return;
        };
        // When this node stops serving, the kernel still delivers a complete upload.
        let node_stops = matches!(reason, CloseReason::LeaseEnded | CloseReason::Shutdown);
        let is_complete = self.entry.timers().is_half_closed(Side::Server);
        let is_queued = is_draining(server.handle().send_queue());
        // A busy server may not have read the job that it has acknowledged, and a reset would discard it.
        let keeps_job = if is_queued { node_stops } else { is_complete };
        if !keeps_job {
            server.reset_on_close();
        }
    }

    /// Relays the buffered bytes and then the rest of the session.
    async fn relay(
        &mut self,
        by_client: EarlyBytes,
        by_server: Vec<u8>,
    ) -> Result<(CloseReason, CloseMode), CloseReason> {
        // No other reference to the client's socket remains.
        let client = Rc::get_mut(&mut self.client).ok_or(CloseReason::Internal)?;
        let (server, _) = self.resources.held_mut().connected()?;
        Ok(relay(
            &self.worker,
            &self.entry,
            client,
            server,
            by_client,
            by_server,
        )
        .await)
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
        let (client, frontend) = (self.entry.client().ip(), self.entry.frontend());
        let counted = self.worker.counted_view();
        let view = self.entry.frontend_in(&counted.view().routes);
        if !view.is_some_and(|view| view.access.admit(client)) {
            frontend.note_denied(client);
            return Err(CloseReason::NoFrontend);
        }
        let shared = self.worker.shared();
        let permit = frontend.permit(client, limit, shared.capacity(), shared.now());
        self.resources
            .set_permit(permit.map_err(|_| CloseReason::TooManyOfClient)?);
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let (reason, mut ending) = self
            .entry
            .cut()
            .map_or(self.outcome, |reason| (reason, CloseMode::Reset));
        let raw_client = || (self.mode == Mode::Tcp).then(|| self.client.handle());
        self.entry.end_document(
            self.worker.shared(),
            reason,
            raw_client,
            self.worker.coarse(),
        );
        if self.send_error_page(reason) {
            ending = CloseMode::Close;
        }
        self.prepare_close(reason, ending);
        let requests = self.requests.take();
        self.resources
            .release(&self.worker, &self.entry, reason, |end| match requests {
                Some(requests) => requests.end(end, self.error_page),
                None => {
                    end.to_journal();
                    end.to_log(self.upgraded_by.take());
                }
            });
    }
}
