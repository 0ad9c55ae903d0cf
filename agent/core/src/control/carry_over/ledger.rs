//! The lists of the former owners, as each server keeps them.

use super::{AwaitedLists, CarriedList, CarriedSession, Connections, PERMIT, SessionOrder};
use crate::base::id::NodeId;
use crate::base::time::{Instant, PAUSED_AFTER};
use crate::control::tickle::ClientConnection;
use crate::routing::gate::PAUSE_MAX;
use crate::routing::jobs::SILENCE_MAX;
use crate::routing::view::Routes;
use crate::state::direct::Mac;
use std::collections::BTreeMap;
use std::time::Duration;

/// A connection whose packets the VIP owner passes to a former owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PassedConnection {
    pub node: NodeId,
    pub mac: Mac,
    pub session: Option<CarriedSession>,
}

pub type PassedConnections = BTreeMap<ClientConnection, PassedConnection>;

#[derive(Debug, Default)]
pub struct Ledger {
    former_owners: BTreeMap<NodeId, FormerOwner>,
}

#[derive(Debug, Default)]
struct FormerOwner {
    list: CarriedList,
    heard_at: Instant,
    /// For how much of its silence this node has owned the VIPs without a break.
    silent_for: Duration,
    counted_until: Instant,
    /// They are repeated, because a reply can be lost.
    orders: BTreeMap<ClientConnection, SessionOrder>,
}

impl Ledger {
    pub fn is_empty(&self) -> bool {
        self.former_owners.is_empty()
    }

    /// Stores a list unless a later one has overtaken it, and returns the orders for its sender.
    pub fn receive(
        &mut self,
        now: Instant,
        from: NodeId,
        list: CarriedList,
    ) -> BTreeMap<ClientConnection, SessionOrder> {
        let former = self.former_owners.entry(from).or_default();
        if (list.term, list.sequence) >= (former.list.term, former.list.sequence) {
            let session = |list: &CarriedList, connection: &ClientConnection| {
                *list.connections.get(connection)?
            };
            // An order applies neither to a later session on the same ports, nor to the server of a
            // later HTTP request.
            former.orders.retain(|c, order| {
                session(&former.list, c)
                    .zip(session(&list, c))
                    .is_some_and(|(was, is)| {
                        was.started == is.started
                            && (*order == SessionOrder::Kill || was.server == is.server)
                    })
            });
            former.list = list;
        }
        former.heard_at = now;
        former.silent_for = Duration::ZERO;
        former.counted_until = now;
        let orders = former.orders.clone();
        // The owner repeats this order for as long as the server's state lasts.
        former
            .orders
            .retain(|_, order| *order != SessionOrder::Expire);
        orders
    }

    /// Whether a list has arrived `since` that time, which the node sent after its release in `term`.
    pub fn has_list(&self, node: NodeId, term: u64, since: Instant) -> bool {
        self.former_owners.get(&node).is_some_and(|former| {
            former.list.has_released && former.list.term >= term && former.heard_at >= since
        })
    }

    /// Forgets the list of a node that has been heard as an owner long after it. This node has missed
    /// the empty lists, and would otherwise pass idle connections on to a silent owner.
    pub fn forget_regained(&mut self, awaited: &AwaitedLists) {
        self.former_owners
            .retain(|node, former| awaited.heard_at(*node) <= Some(former.heard_at + PERMIT));
    }

    /// Forgets the nodes that have failed. A former owner may be silent for as long as an owner.
    /// It may only be frozen, so its jobs wait as long as those of a silent server.
    ///
    /// A node without the VIPs may itself be cut off, so it keeps a list for the whole pause.
    pub fn expire(&mut self, now: Instant, failover_timeout: Duration, owns_vip: bool) {
        self.former_owners.retain(|_, former| {
            let step = now.saturating_since(former.counted_until).min(PAUSED_AFTER);
            former.counted_until = now;
            if owns_vip || former.list.connections.is_empty() {
                former.silent_for += step;
                if former.silent_for < failover_timeout.max(PERMIT) {
                    return true;
                }
                // A connection without a session may be the handshake or the close of a job.
                let connections = &mut former.list.connections;
                connections.retain(|_, session| session.is_none_or(|session| session.is_job));
                !connections.is_empty() && former.silent_for < SILENCE_MAX
            } else {
                former.silent_for = Duration::ZERO;
                now < former.heard_at + PERMIT + PAUSE_MAX
            }
        });
    }

    /// The connections to pass on. A client may have used its port again, so the `own` connections
    /// of this node come first, and then the list of the latest move.
    pub fn passed(&self, own: &Connections) -> PassedConnections {
        let mut lists = Vec::from_iter(&self.former_owners);
        lists.sort_by_key(|(_, former)| former.list.term);
        let mut passed = PassedConnections::new();
        for (&node, FormerOwner { list, .. }) in lists {
            for (connection, &session) in &list.connections {
                if let Some(&mac) = list.macs.get(&connection.vip.ip())
                    && connection.vip.is_ipv4() == connection.client.is_ipv4()
                    && !own.contains_key(connection)
                {
                    passed.insert(*connection, PassedConnection { node, mac, session });
                }
            }
        }
        passed
    }

    /// Sends an order with the next reply to the node that has the session.
    pub fn order(&mut self, connection: ClientConnection, order: SessionOrder) {
        for former in self.former_owners.values_mut() {
            if let Some(Some(_)) = former.list.connections.get(&connection) {
                let known = former.orders.entry(connection).or_insert(order);
                *known = order.max(*known);
            }
        }
    }
}

impl PassedConnection {
    /// Whether the state of its server ends the session. A former owner normally sees that itself,
    /// but one with a full disk applies no log entry.
    pub fn has_expired(&self, routes: &Routes) -> bool {
        let found = self
            .session
            .and_then(|session| routes.server(session.server?));
        found.is_some_and(|(backend, server)| {
            server.cut.is_some() && !backend.finishes_jobs_on(server)
        })
    }
}
