//! What a TCP session or a UDP flow occupies, and the order in which its end releases that.

use crate::client_limits::ClientPermit;
use crate::dispatch::{Connector, ServerHold};
use crate::entry::SessionEntry;
use crate::events;
use crate::pool::{Acquired, Slot};
use crate::records::SessionClose;
use crate::worker::Worker;
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use std::time::Duration;

/// Maximum accepted sessions that wait for a frontend at its `maxconn`. Further ones are rejected.
const FRONTEND_QUEUE: u32 = 1024;

/// `S` is the connection to the server. The owner calls [`Resources::release`] in its `Drop`.
pub(super) struct Resources<S> {
    held: ServerHold<S>,
    frontend_slot: Option<Slot>,
    permit: Option<ClientPermit>,
}

impl<S> Resources<S> {
    pub(super) fn new(frontend_slot: Option<Slot>, permit: Option<ClientPermit>) -> Self {
        Resources {
            held: ServerHold::default(),
            frontend_slot,
            permit,
        }
    }

    pub(super) fn held(&self) -> &ServerHold<S> {
        &self.held
    }

    pub(super) fn held_mut(&mut self) -> &mut ServerHold<S> {
        &mut self.held
    }

    /// Sets the permit of the client that a PROXY header names.
    pub(super) fn set_permit(&mut self, permit: Option<ClientPermit>) {
        self.permit = permit;
    }

    /// Takes a frontend slot unless the session has one, waiting up to the backend's queue timeout.
    pub(super) async fn take_frontend_slot(
        &mut self,
        worker: &Worker,
        entry: &SessionEntry,
        client: &impl Connector,
    ) -> Result<(), CloseReason> {
        if self.frontend_slot.is_some() {
            return Ok(());
        }
        let slot = match entry.frontend().pool().acquire(FRONTEND_QUEUE) {
            Acquired::Now(slot) => slot,
            Acquired::Full => return Err(CloseReason::QueueFull),
            Acquired::Later(turn) => {
                entry.set_dispatching(true);
                let bound = queue_timeout(worker, entry).ok_or(CloseReason::NoFrontend)?;
                let gate = worker.shared().gate();
                tokio::select! {
                    biased;
                    slot = turn => slot,
                    () = gate.queue_timeout(bound) => return Err(CloseReason::QueueTimeout),
                    () = client.gone() => return Err(CloseReason::ClientGone),
                }
            }
        };
        entry.set_dispatching(false);
        self.frontend_slot = Some(slot);
        Ok(())
    }

    /// Ends the session. `record` runs after the session has left the table, and before it closes
    /// the server connection and frees its slots.
    pub(super) fn release(
        &mut self,
        worker: &Worker,
        entry: &SessionEntry,
        reason: CloseReason,
        record: impl FnOnce(SessionClose<'_>),
    ) {
        entry.review_request(worker.shared(), worker.coarse(), Some(reason));
        worker.remove_session(entry);
        let end = self.held.ending(worker, entry, reason);
        let now = end.now();
        record(end);
        self.held.close();
        self.frontend_slot = None;
        self.permit = None;
        self.held.trace().ended(reason, entry, now);
        if entry.protocol() == Protocol::Tcp && reason.is_request_error() {
            entry.frontend().counts().one(SumCounter::RequestErrors);
        }
        worker.shared().capacity().release(entry.protocol());
        events::ended(entry, reason);
    }
}

fn queue_timeout(worker: &Worker, entry: &SessionEntry) -> Option<Duration> {
    let counted = worker.counted_view();
    let routes = &counted.view().routes;
    let frontend = entry.frontend_in(routes)?;
    // The group member is not chosen yet, so use the longest timeout.
    routes.behind(frontend).map(|b| b.queue_timeout).max()
}
