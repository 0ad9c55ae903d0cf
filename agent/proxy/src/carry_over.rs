//! The proxy's part in [carrying connections over](ha_core::control::carry_over) a move of the VIP,
//! in the wait for jobs before a stop, and in the naming of cut jobs.

use crate::Proxy;
use crate::client_sessions;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::{Connections, PassedConnections, SessionOrder};
use ha_core::control::cut_jobs::Job;
use ha_core::control::emptying::{OpenSession, SessionState};
use ha_core::control::tickle::{ClientConnection, ListedConnection};
use ha_core::routing::close::CloseReason;
use ha_core::routing::view::Routes;
use ha_core::routing::waiting::WaitingJobs;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Longer than the time between two counts of one stop.
const REVIEWS_LAST: Duration = Duration::from_secs(5);

impl Proxy {
    /// The TCP sessions. Each is a job until its worker has reviewed it, so the caller must ask repeatedly.
    pub fn open_sessions(&self) -> Vec<OpenSession> {
        self.shared
            .request_reviews(self.shared.now() + REVIEWS_LAST);
        let mut open = Vec::new();
        for table in self.shared.tables() {
            table.for_each(|entry| open.extend(entry.open_session()));
        }
        open
    }

    /// Resets those of the sessions that are still idle, so that their clients connect again.
    pub fn close_idle(&self, connections: &BTreeSet<ClientConnection>) {
        for table in self.shared.tables() {
            table.cut(|entry| {
                let is_due = connections.contains(&entry.connection()?);
                (is_due && entry.state() == SessionState::Idle).then_some(CloseReason::Drained)
            });
        }
    }

    /// The documents that the proxy is delivering, up to the limit of one list.
    pub fn running_jobs(&self) -> Vec<Job> {
        self.shared.open_jobs().running()
    }

    /// The documents whose session has ended unfinished since the last call.
    pub fn take_ended_jobs(&self) -> Vec<(Job, CloseReason)> {
        self.shared.open_jobs().take_ended()
    }

    /// The jobs that wait, by the address to which they were sent.
    pub fn waiting_jobs(&self) -> BTreeMap<SocketAddr, WaitingJobs> {
        self.shared.open_jobs().shares().report()
    }

    /// The TCP connections of all clients, including queued and idle ones, as the owner lists them.
    pub fn client_connections(&self) -> Vec<ListedConnection> {
        let mut connections = Vec::new();
        for table in self.shared.tables() {
            let now = self.shared.coarse();
            let at = self.shared.now();
            table.for_each(|entry| {
                connections.extend(entry.connection().map(|connection| ListedConnection {
                    connection,
                    is_busy: entry.is_busy(now, at),
                }));
            });
        }
        connections
    }

    /// The TCP connections, as a former owner lists them.
    pub fn carried_connections(&self) -> Connections {
        let probes = self.shared.probes().held();
        let mut connections = Vec::from_iter(probes.into_iter().map(|c| (c, None)));
        for table in self.shared.tables() {
            table.for_each(|entry| {
                connections.extend(entry.connection().map(|c| (c, Some(entry.carried()))))
            });
        }
        connections.into_iter().collect()
    }

    /// Applies the VIP owner's decisions to the sessions of this former owner.
    pub fn obey(&self, orders: &BTreeMap<ClientConnection, SessionOrder>, routes: &Routes) {
        for table in self.shared.tables() {
            table.cut(|entry| match orders.get(&entry.connection()?)? {
                SessionOrder::Kill => Some(CloseReason::Killed),
                // A session that has not connected yet chooses its server again.
                SessionOrder::Expire => entry.held_server().map(|_| CloseReason::Maintenance),
                SessionOrder::Leave => {
                    let (backend, _) = routes.server(entry.held_server()?)?;
                    client_sessions::leave(table, entry, backend.on_down)
                }
            });
        }
    }

    /// Sessions of a former owner may be listed until `until`.
    pub fn await_passed(&self, until: Instant) {
        let remote = self.shared.client_sessions().remote();
        lock(&remote.early).on_awaited(self.shared.now(), until);
    }

    /// Counts the sessions of former owners like this proxy's own. Returns those whose client has
    /// moved to another server.
    pub fn count_passed(
        &self,
        passed: &PassedConnections,
        routes: &Routes,
    ) -> Vec<ClientConnection> {
        let remote = self.shared.client_sessions().remote();
        remote.occupy(self.shared.stats(), self.shared.capacity(), passed, routes);
        remote.index_clients(self.shared.now(), passed)
    }
}
