//! The connections that a node keeps for the case that it gains the VIP.

use super::{BATCH_MAX, CONNECTIONS_MAX, ClientConnection, Update, UpdateReply};
use crate::base::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long connections are kept without news of them, which happens if no node gains the VIP.
pub(super) const RETENTION: Duration = Duration::from_secs(3600);

/// The current owner's connections, and the orphans of former owners.
#[derive(Debug, Default)]
pub struct Standby {
    current: Option<OwnerList>,
    /// Sorted.
    orphans: Vec<ClientConnection>,
    orphaned_at: Instant,
}

#[derive(Debug)]
struct OwnerList {
    list: u64,
    /// Of the last update that was applied.
    sequence: u64,
    updated_at: Instant,
    /// Whether each is busy.
    connections: BTreeMap<ClientConnection, bool>,
}

/// What a node has when it gains the VIP.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Orphans {
    /// The last owner has listed these as idle.
    pub idle: Vec<ClientConnection>,
    pub all: Vec<ClientConnection>,
}

impl Standby {
    /// Applies an update. Applying the last one again changes nothing.
    pub fn apply(&mut self, now: Instant, update: Update) -> UpdateReply {
        let follows = |c: &OwnerList| {
            c.list == update.list && matches!(update.sequence.checked_sub(c.sequence), Some(0 | 1))
        };
        let mut current = match self.current.take_if(|c| follows(c)) {
            Some(current) => current,
            None if update.sequence > 0 => return UpdateReply::OutOfStep,
            None => {
                self.orphan_current(now);
                OwnerList {
                    list: update.list,
                    sequence: 0,
                    updated_at: now,
                    connections: BTreeMap::new(),
                }
            }
        };
        for connection in &update.closed {
            current.connections.remove(connection);
        }
        for listed in update.opened {
            let known = &mut current.connections;
            if known.len() < CONNECTIONS_MAX || known.contains_key(&listed.connection) {
                known.insert(listed.connection, listed.is_busy);
            }
        }
        (current.sequence, current.updated_at) = (update.sequence, now);
        self.current = Some(current);
        if update.orphans_done {
            self.orphans = Vec::new();
        }
        let rest = self.orphans.iter().skip(update.orphans_received as usize);
        UpdateReply::Applied(rest.take(BATCH_MAX).copied().collect())
    }

    /// Adds orphans. At the limit, they displace older ones.
    pub fn keep(&mut self, now: Instant, mut orphans: Vec<ClientConnection>) {
        if orphans.is_empty() {
            return;
        }
        orphans.append(&mut self.orphans);
        orphans.truncate(CONNECTIONS_MAX);
        orphans.sort_unstable();
        orphans.dedup();
        (self.orphans, self.orphaned_at) = (orphans, now);
    }

    /// Removes and returns everything, because this node has gained the VIP.
    pub fn take(&mut self, now: Instant) -> Orphans {
        let listed = self.current.iter().flat_map(|list| &list.connections);
        let idle = listed.filter(|(_, is_busy)| !**is_busy);
        let idle = idle.map(|(connection, _)| *connection).collect();
        self.orphan_current(now);
        Orphans {
            idle,
            all: std::mem::take(&mut self.orphans),
        }
    }

    /// Forgets what has been kept for too long.
    pub fn expire(&mut self, now: Instant) {
        let is_old = |since| now.saturating_since(since) >= RETENTION;
        self.current.take_if(|current| is_old(current.updated_at));
        if is_old(self.orphaned_at) {
            self.orphans = Vec::new();
        }
    }

    fn orphan_current(&mut self, now: Instant) {
        if let Some(former) = self.current.take() {
            self.keep(now, former.connections.into_keys().collect());
        }
    }
}
