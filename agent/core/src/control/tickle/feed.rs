//! Decides what the VIP owner sends to one standby.

use super::{BATCH_MAX, ClientConnection, ConnectionList, ListedConnection, Update, UpdateReply};
use crate::base::time::Instant;
use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

/// The interval of empty updates while there are connections. They reveal a restarted standby.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(2);
/// The pause after a refusal. The node may come back upgraded, or with another `vip` mode.
pub(super) const DECLINED_PAUSE: Duration = Duration::from_secs(5);

/// The owner's knowledge of one standby. Only one update is in flight at a time.
#[derive(Debug, Default)]
pub struct Feed {
    list: u64,
    sequence: u64,
    /// What the standby has once it has applied `unanswered`, `closed` and `opened`.
    target: ConnectionList,
    closed: Vec<ClientConnection>,
    opened: Vec<ListedConnection>,
    unanswered: Option<Update>,
    answered_at: Instant,
    declined: bool,
    orphans_received: u32,
    has_all_orphans: bool,
    orphans_done: bool,
}

impl Feed {
    /// For `list`, see [`Update::list`].
    pub fn new(list: u64) -> Feed {
        Feed {
            list,
            ..Feed::default()
        }
    }

    /// The update to send, if one is due. It stays the same until it is answered. `is_tickling`
    /// says whether the owner still has orphans to tickle.
    pub fn due(
        &mut self,
        now: Instant,
        connections: &ConnectionList,
        is_tickling: bool,
    ) -> Option<Update> {
        let silence = now.saturating_since(self.answered_at);
        if self.declined && (silence < DECLINED_PAUSE || connections.0.is_empty()) {
            return None;
        }
        if self.unanswered.is_some() {
            return self.unanswered.clone();
        }
        let has_changes = |feed: &Feed| !feed.closed.is_empty() || !feed.opened.is_empty();
        if self.sequence > 0 && !has_changes(self) {
            self.aim_at(connections);
        }
        let orphans_done = self.has_all_orphans && !is_tickling;
        let is_due = has_changes(self)
            || !self.has_all_orphans
            || (orphans_done && !self.orphans_done)
            || (silence >= HEARTBEAT && !connections.0.is_empty());
        if !is_due {
            return None;
        }
        // Closed connections go first, so that the standby's list never exceeds the limit.
        let closed = take_last(&mut self.closed, BATCH_MAX);
        let opened = take_last(&mut self.opened, BATCH_MAX - closed.len());
        self.unanswered = Some(Update {
            list: self.list,
            sequence: self.sequence,
            closed,
            opened,
            orphans_received: self.orphans_received,
            orphans_done,
        });
        self.unanswered.clone()
    }

    /// Takes the reply to the last update, and returns the orphans in it.
    pub fn answered(&mut self, now: Instant, reply: UpdateReply) -> Vec<ClientConnection> {
        let UpdateReply::Applied(orphans) = reply else {
            *self = Feed {
                answered_at: now,
                declined: reply == UpdateReply::Declined,
                ..Feed::new(self.list)
            };
            return Vec::new();
        };
        self.orphans_done |= self.unanswered.take().is_some_and(|u| u.orphans_done);
        self.sequence += 1;
        (self.answered_at, self.declined) = (now, false);
        self.orphans_received = self.orphans_received.saturating_add(orphans.len() as u32);
        self.has_all_orphans = orphans.len() < BATCH_MAX;
        orphans
    }

    /// Queues the difference between the standby's list and `connections`.
    fn aim_at(&mut self, connections: &ConnectionList) {
        if Arc::ptr_eq(&self.target.0, &connections.0) {
            return;
        }
        let (mut old, mut new) = (self.target.as_slice(), connections.as_slice());
        while let ([was, old_rest @ ..], [is, new_rest @ ..]) = (old, new) {
            match was.connection.cmp(&is.connection) {
                Ordering::Equal => {
                    self.opened.extend((was != is).then_some(*is));
                    old = old_rest;
                    new = new_rest;
                }
                Ordering::Less => {
                    self.closed.push(was.connection);
                    old = old_rest;
                }
                Ordering::Greater => {
                    self.opened.push(*is);
                    new = new_rest;
                }
            }
        }
        self.closed.extend(old.iter().map(|was| was.connection));
        self.opened.extend_from_slice(new);
        self.target = connections.clone();
    }
}

fn take_last<T>(from: &mut Vec<T>, most: usize) -> Vec<T> {
    match from.len().checked_sub(most) {
        Some(rest @ 1..) => from.split_off(rest),
        _ => std::mem::take(from),
    }
}
