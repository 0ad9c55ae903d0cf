//! The table of connections, and the timers of all of them.
//!
//! A thread may lock the table or the schedule while it holds a connection, never the reverse.

use super::Shared;
use crate::environment::{Environment, lock};
use crate::handshake::Handshakes;
use crate::segment::Key;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(crate) struct Table {
    pub(crate) connections: HashMap<Key, Arc<Shared>>,
    pub(crate) handshakes: Handshakes,
    pub(crate) backlog: VecDeque<Arc<Shared>>,
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
}

#[derive(Default)]
pub(crate) struct Schedule {
    /// At most one entry for each connection, by time and connection number.
    pub(crate) due: BTreeMap<(Duration, u64), Arc<Shared>>,
    /// The connections that have received packets since the last poll.
    pub(crate) touched: Vec<Arc<Shared>>,
    /// When the caller will poll next.
    pub(crate) next_poll: Option<Duration>,
}

pub(crate) struct Registry {
    pub(crate) environment: Arc<Environment>,
    pub(crate) max_backlog: usize,
    pub(crate) table: Mutex<Table>,
    pub(crate) schedule: Mutex<Schedule>,
}

impl Registry {
    /// Moves a connection's timer. Returns whether it precedes the next poll.
    pub(crate) fn reschedule(
        &self,
        shared: &Arc<Shared>,
        from: Option<Duration>,
        to: Option<Duration>,
    ) -> bool {
        let mut schedule = lock(&self.schedule);
        if let Some(from) = from {
            schedule.due.remove(&(from, shared.number));
        }
        let Some(to) = to else { return false };
        schedule.due.insert((to, shared.number), shared.clone());
        let earlier = schedule.next_poll.is_none_or(|next| to < next);
        if earlier {
            schedule.next_poll = Some(to);
        }
        earlier
    }

    pub(crate) fn touch(&self, shared: &Arc<Shared>) {
        lock(&self.schedule).touched.push(shared.clone());
    }

    pub(crate) fn remove(&self, key: Key) {
        lock(&self.table).connections.remove(&key);
        self.environment.connections.fetch_sub(1, Relaxed);
    }

    pub(crate) fn end(&self, local: Option<Ipv4Addr>, notify_peers: bool) {
        let chosen = |key: &Key| local.is_none_or(|local| *key.local.ip() == local);
        let wire = notify_peers.then_some(&*self.environment.wire);
        let ending: Vec<_> = {
            let mut table = lock(&self.table);
            table.handshakes.end(chosen, wire);
            table.backlog.retain(|shared| !chosen(&shared.key));
            let all = table.connections.values();
            all.filter(|shared| chosen(&shared.key)).cloned().collect()
        };
        for shared in ending {
            shared.run_in_batch(|flow| flow.abort(ErrorKind::ConnectionAborted, notify_peers));
        }
        if let Some(wire) = wire {
            wire.flush();
        }
    }
}
