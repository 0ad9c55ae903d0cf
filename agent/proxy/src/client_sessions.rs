//! Finds a client's sessions to one server, in all workers.
//!
//! Only a client that may leave a failing server needs this, so no session pays for an index. Many
//! such clients ask at once, and they share one scan of the tables.

mod remote;

use crate::entry::{SessionEntry, Side};
use crate::table::Table;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::model::{OnDown, Protocol};
use ha_core::routing::close::CloseReason;
use remote::RemoteSessions;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::AbortHandle;

/// A scan is reused for many times as long as it takes, which limits its share of the processor.
const REUSE_PER_SESSION: Duration = Duration::from_micros(3);

pub(super) struct ClientSessions {
    tables: Vec<Arc<Table>>,
    scans: Mutex<BTreeMap<ServerId, Scan>>,
    remote: RemoteSessions,
}

struct Scan {
    expires: Instant,
    /// The client, the worker and the position in its table, in ascending order.
    sessions: Vec<(IpAddr, usize, u32)>,
}

impl ClientSessions {
    pub(super) fn new(tables: Vec<Arc<Table>>) -> ClientSessions {
        ClientSessions {
            tables,
            scans: Mutex::default(),
            remote: RemoteSessions::default(),
        }
    }

    pub(super) const fn remote(&self) -> &RemoteSessions {
        &self.remote
    }

    pub(super) fn any_open(&self, now: Instant, client: IpAddr, server: ServerId) -> bool {
        let mut found = self.remote.any_open(client, server);
        self.visit(now, client, server, |_, entry, _| {
            found |= entry.protocol() == Protocol::Tcp
        });
        found
    }

    /// Applies `on_down` to the sessions of a client that has left `server`.
    pub(super) fn leave(&self, now: Instant, client: IpAddr, server: ServerId, on_down: OnDown) {
        self.remote.leave(now, client, server);
        self.visit(now, client, server, |table, entry, task| {
            if let Some(reason) = leave(table, entry, on_down) {
                entry.end(reason, task);
            }
        });
    }

    /// Skips the sessions in which the client has finished sending. Such a session does not hold the
    /// client back, and its job still arrives if the server was only frozen.
    fn visit(
        &self,
        now: Instant,
        client: IpAddr,
        server: ServerId,
        mut visit: impl FnMut(&Table, &SessionEntry, &AbortHandle),
    ) {
        let mut scans = lock(&self.scans);
        scans.retain(|_, scan| now < scan.expires);
        let sessions = &scans
            .entry(server)
            .or_insert_with(|| self.scan(now, server))
            .sessions;
        let first = sessions.partition_point(|(other, ..)| *other < client);
        for (_, worker, index) in sessions[first..]
            .iter()
            .take_while(|(other, ..)| *other == client)
        {
            let table = &self.tables[*worker];
            table.visit(*index, |entry, task| {
                // Another session may have taken the position since the scan.
                if entry.held_server() == Some(server)
                    && entry.client().ip() == client
                    && !entry.timers().is_half_closed(Side::Server)
                {
                    visit(table, entry, task);
                }
            });
        }
    }

    fn scan(&self, now: Instant, server: ServerId) -> Scan {
        let (mut sessions, mut expires) = (Vec::new(), now);
        for (worker, table) in self.tables.iter().enumerate() {
            expires = expires + REUSE_PER_SESSION * table.len() as u32;
            table.for_each(|entry| {
                if entry.held_server() == Some(server) {
                    sessions.push((entry.client().ip(), worker, entry.index()));
                }
            });
        }
        sessions.sort_unstable();
        Scan { expires, sessions }
    }
}

/// Applies `on_down` to one session whose client has moved. Returns the reason to end it at once.
pub(super) fn leave(table: &Table, entry: &SessionEntry, on_down: OnDown) -> Option<CloseReason> {
    match (on_down, entry.protocol()) {
        _ if entry.timers().is_half_closed(Side::Server) => None,
        (OnDown::Finish, Protocol::Tcp) => {
            if entry.departure().set_client_moved() {
                table.request_check(entry);
            }
            None
        }
        (OnDown::Finish | OnDown::Purge, _) => Some(CloseReason::ServerDown),
        (OnDown::Keep, _) => None,
    }
}
