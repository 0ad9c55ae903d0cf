//! Counts the sessions of former VIP owners against this proxy's limits.

use crate::capacity::Capacity;
use crate::client_limits::ClientPermit;
use crate::pool::Slot;
use crate::stats::{BackendGuard, Stats};
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::{EarlyDepartures, PassedConnections};
use ha_core::control::tickle::ClientConnection;
use ha_core::model::Protocol;
use ha_core::routing::view::Routes;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;

#[derive(Default)]
pub(crate) struct RemoteSessions {
    occupied: Mutex<BTreeMap<ClientConnection, Occupied>>,
    /// Each client with a session to a server, and whether it has since left that server.
    clients: Mutex<BTreeMap<(IpAddr, ServerId), bool>>,
    pub(crate) early: Mutex<EarlyDepartures>,
}

/// What one session occupies until this is dropped.
#[derive(Default)]
struct Occupied {
    frontend: Option<(Slot, Option<ClientPermit>)>,
    server: Option<(Slot, BackendGuard)>,
}

impl RemoteSessions {
    pub(crate) fn any_open(&self, client: IpAddr, server: ServerId) -> bool {
        lock(&self.clients).contains_key(&(client, server))
    }

    /// Records that the client has moved away from `server`.
    pub(crate) fn leave(&self, now: Instant, client: IpAddr, server: ServerId) {
        lock(&self.early).record(now, client, server);
        if let Some(has_left) = lock(&self.clients).get_mut(&(client, server)) {
            *has_left = true;
        }
    }

    pub(crate) fn occupy(
        &self,
        stats: &Stats,
        capacity: &Capacity,
        passed: &PassedConnections,
        routes: &Routes,
    ) {
        let mut all = lock(&self.occupied);
        all.retain(|connection, _| passed.get(connection).is_some_and(|c| c.session.is_some()));
        for (connection, passed) in passed {
            let Some(session) = passed.session else {
                continue;
            };
            let occupied = all.entry(*connection).or_default();
            if occupied.frontend.is_none()
                && let Some(frontend) = routes.frontend_at(Protocol::Tcp, connection.vip)
            {
                occupied.frontend = stats.occupy_frontend(frontend, session.client.ip(), capacity);
            }
            let server = session.server.filter(|_| session.uses_slot);
            if server != occupied.server.as_ref().and_then(|(slot, _)| slot.server()) {
                occupied.server = server.and_then(|id| stats.occupy_server(id));
            }
        }
    }

    /// Returns the connections whose client has left its server since the last call, or before
    /// they were listed.
    pub(crate) fn index_clients(
        &self,
        now: Instant,
        passed: &PassedConnections,
    ) -> Vec<ClientConnection> {
        let sessions = passed.iter().filter_map(|(connection, passed)| {
            let session = passed.session.filter(|session| session.uses_slot)?;
            Some((*connection, (session.client.ip(), session.server?)))
        });
        let index = sessions.clone().map(|(_, key)| (key, false)).collect();
        let before = std::mem::replace(&mut *lock(&self.clients), index);
        let left = sessions.filter(|(_, key)| {
            before.get(key) == Some(&true) || lock(&self.early).has_left(now, key.0, key.1)
        });
        left.map(|(connection, _)| connection).collect()
    }
}
