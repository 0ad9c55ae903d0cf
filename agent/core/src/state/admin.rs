//! Administrative states (ready, drain, maintenance) and the maintenance lock.

use super::Facts;
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Timestamp;
use crate::model::{AdminState, StickyPolicy};
use crate::state::command::{
    AdminChange, AdminTarget, CommandResult, DrainEnd, Outcome, Rejection,
};
use crate::state::events::{EventKind, EventTarget};
use crate::state::overlay::Overlay;
use crate::state::placement::{self, Placement};
use crate::state::{AdminRecord, MaintenanceLock, PlanStep, server_status};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A backend that would have servers out of service on several hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub backend: String,
    /// Servers already out of service, as `name (drain by alice)`.
    pub out: Vec<String>,
    /// The number of servers that would be out of service.
    pub would_be: usize,
    /// The total number of servers.
    pub of: usize,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortage {
            backend,
            out,
            would_be,
            of,
        } = self;
        write!(
            f,
            "{would_be} of {of} servers of backend {backend} would be out of service: {1} {0} already out",
            if out.len() == 1 { "is" } else { "are" },
            out.join(", ")
        )
    }
}

impl AdminTarget {
    pub(crate) fn covers(&self, place: &Placement<'_>) -> bool {
        match self {
            AdminTarget::Node(node) => place.node_id() == Some(*node),
            AdminTarget::Servers(ids) => ids.contains(&place.id),
        }
    }
}

impl Facts {
    /// The backends that already have servers out on other hosts if `order` takes `target` out too.
    /// Empty if the change would be rejected anyway.
    ///
    /// `is_unanswered` says whether a server's latest check got no answer. A passive server that
    /// answers can take over, so it is not out of service.
    pub fn shortages(
        &self,
        target: &AdminTarget,
        order: &AdminChange,
        at: Timestamp,
        is_unanswered: impl Fn(ServerId) -> bool,
    ) -> Vec<Shortage> {
        let taken_out = order.state != AdminState::Ready;
        if !taken_out
            || self
                .clone()
                .set_admin(target, order, false, at, "")
                .is_err()
        {
            return Vec::new();
        }
        let why_out = |p: &Placement<'_>| self.why_out(p, is_unanswered(p.id));
        let backends = self.config.backends.iter();
        let found = backends.filter_map(|backend| {
            let (taken, others): (Vec<_>, Vec<_>) =
                placement::in_backend(self, backend).partition(|p| target.covers(p));
            let elsewhere = |p: &Placement<'_>| taken.iter().all(|t| t.address() != p.address());
            let out: Vec<String> = others
                .iter()
                .filter(|p| elsewhere(p))
                .filter_map(|p| Some(format!("{} ({})", p.server.name, why_out(p)?)))
                .collect();
            let out_too = others.iter().filter(|p| why_out(p).is_some()).count();
            let is_short = !taken.is_empty() && !out.is_empty();
            is_short.then(|| Shortage {
                backend: backend.name.clone(),
                would_be: taken.len() + out_too,
                of: taken.len() + others.len(),
                out,
            })
        });
        found.collect()
    }

    /// Applies the last-server guard without a change.
    ///
    /// # Errors
    /// A backend would have no usable server without `target`.
    pub fn check_last_server(&self, target: &AdminTarget) -> Result<(), Rejection> {
        let mut without = self.clone();
        let out = AdminRecord {
            state: AdminState::Maintenance,
            ..AdminRecord::default()
        };
        without.put_admin(target, out);
        without.check_still_served(self.backends_served())
    }

    /// Checks that no other maintenance stands in the way of `target`. Only one node may be out at a
    /// time.
    ///
    /// # Errors
    /// The maintenance lock has another owner than `lock`, or another node is out.
    pub fn check_turn(
        &self,
        target: &AdminTarget,
        lock: &str,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        self.check_lock(lock, at)?;
        match target {
            AdminTarget::Node(node) => self.check_other_nodes_ready(Some(*node)),
            AdminTarget::Servers(_) => Ok(()),
        }
    }

    /// Whether a user has put the server or its node into maintenance.
    pub fn in_maintenance(&self, server: ServerId) -> bool {
        let node = placement::of(self, server).and_then(|p| p.node_id());
        self.effective_admin(server, node).state == AdminState::Maintenance
    }

    fn why_out(&self, place: &Placement<'_>, is_unanswered: bool) -> Option<String> {
        let admin = self.effective_admin(place.id, place.node_id());
        if admin.state != AdminState::Ready {
            return Some(match admin.by.as_str() {
                "" => admin.state.word().to_owned(),
                by => format!("{} by {by}", admin.state.word()),
            });
        }
        let overlay = Overlay::default();
        let is_up = server_status::of(self, &overlay, place).up;
        let is_passive = !is_unanswered && server_status::is_passive(self, &overlay, place);
        let warms = self.health.get(&place.id).is_some_and(|h| h.warms);
        let state = if warms { "warming up" } else { "down" };
        (!is_up && !is_passive).then(|| state.to_owned())
    }

    pub(super) fn set_admin(
        &mut self,
        target: &AdminTarget,
        order: &AdminChange,
        force: bool,
        at: Timestamp,
        by: &str,
    ) -> Result<(), Rejection> {
        self.servers_of(target)?;
        if order.state != AdminState::Ready && !force {
            self.check_turn(target, &order.lock, at)?;
        }
        let served_before = self.backends_served();
        let record = AdminRecord {
            state: order.state,
            sticky: order.sticky,
            deadline: order.deadline,
            then: order.then,
            ended: None,
            since: at,
            by: by.to_owned(),
            reason: order.reason.clone(),
        };
        self.put_admin(target, record);
        if order.state != AdminState::Ready && !force {
            self.check_still_served(served_before)?;
        }
        let what = EventKind::AdminSet {
            target: self.target_names(target),
            state: order.state,
            reason: order.reason.clone(),
        };
        self.event(at, what, by);
        Ok(())
    }

    fn check_other_nodes_ready(&self, node: Option<NodeId>) -> Result<(), Rejection> {
        match self
            .node_admin
            .iter()
            .find(|(other, a)| Some(**other) != node && a.state != AdminState::Ready)
        {
            Some((other, a)) => Err(Rejection::OtherNodeOut {
                node: self.node_name(*other),
                by: a.by.clone(),
            }),
            None => Ok(()),
        }
    }

    fn check_lock(&self, owner: &str, at: Timestamp) -> Result<(), Rejection> {
        match &self.maintenance {
            Some(lock) if lock.owner != owner && lock.expires > at => Err(Rejection::Locked {
                by: lock.by.clone(),
                purpose: lock.purpose.clone(),
                seconds: lock.expires.saturating_since(at).as_secs().max(1),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn lock(
        &mut self,
        owner: &str,
        purpose: &str,
        expires: Timestamp,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.check_lock(owner, at)?;
        let mine = self.maintenance.as_ref().filter(|l| l.owner == owner);
        let since = mine.map_or(at, |l| l.since);
        if mine.is_none() {
            self.check_other_nodes_ready(None)?;
            let purpose = purpose.to_owned();
            self.event(at, EventKind::LockTaken { purpose }, by);
        }
        self.maintenance = Some(MaintenanceLock {
            owner: owner.to_owned(),
            purpose: purpose.to_owned(),
            by: by.to_owned(),
            since,
            expires,
        });
        Ok(Outcome::Done)
    }

    pub(super) fn unlock(&mut self, owner: &str, at: Timestamp, by: &str) -> Outcome {
        if self.maintenance.as_ref().is_some_and(|l| l.owner == owner) {
            self.maintenance = None;
            self.event(at, EventKind::LockReturned, by);
        }
        Outcome::Done
    }

    fn running_drain(&self, target: &AdminTarget, began: Timestamp) -> Option<AdminRecord> {
        let record = match target {
            AdminTarget::Node(node) => self.node_admin.get(node)?,
            AdminTarget::Servers(ids) => self.server_admin.get(ids.first()?)?,
        };
        let is_running = record.state == AdminState::Drain && record.ended.is_none();
        (is_running && record.since == began).then(|| record.clone())
    }

    pub(super) fn close_drain(&mut self, target: &AdminTarget, began: Timestamp) -> Outcome {
        if let Some(mut record) = self.running_drain(target, began) {
            record.sticky = StickyPolicy::Move;
            self.put_admin(target, record);
        }
        Outcome::Done
    }

    pub(super) fn drain_ended(
        &mut self,
        target: &AdminTarget,
        began: Timestamp,
        end: DrainEnd,
        at: Timestamp,
    ) -> CommandResult {
        self.servers_of(target)?;
        let Some(mut record) = self.running_drain(target, began) else {
            return Ok(Outcome::Done);
        };
        let what = EventKind::DrainEnded {
            target: self.target_names(target),
            began,
            end,
            then: record.then,
        };
        self.event(at, what, "");
        match record.then {
            Some(then) => {
                // A window recognises its target's state by this time.
                let is_window = self.empties_alike()
                    && self.planned.iter().any(|p| p.step == PlanStep::Out(began));
                record = AdminRecord {
                    state: then,
                    ended: (then != AdminState::Ready).then_some(end),
                    since: if is_window { began } else { at },
                    by: record.by,
                    reason: record.reason,
                    ..AdminRecord::default()
                };
            }
            None => {
                record.ended = Some(end);
                record.deadline = None;
            }
        }
        self.put_admin(target, record);
        Ok(Outcome::Done)
    }

    fn put_admin(&mut self, target: &AdminTarget, record: AdminRecord) {
        let ready = record.state == AdminState::Ready;
        match target {
            AdminTarget::Node(n) if ready => drop(self.node_admin.remove(n)),
            AdminTarget::Node(n) => drop(self.node_admin.insert(*n, record)),
            AdminTarget::Servers(ids) => {
                for id in ids {
                    if ready {
                        self.server_admin.remove(id);
                    } else {
                        self.server_admin.insert(*id, record.clone());
                    }
                }
            }
        }
    }

    /// The servers of a target, as `backend/server`.
    ///
    /// # Errors
    /// The node or a server is unknown.
    pub fn servers_of(&self, target: &AdminTarget) -> Result<Vec<String>, Rejection> {
        match target {
            AdminTarget::Node(n) => {
                if !self.members.contains_key(n) {
                    return Err(Rejection::NodeUnknown(n.to_string()));
                }
                Ok(placement::on_node(self, *n).map(|p| p.name()).collect())
            }
            AdminTarget::Servers(ids) => ids
                .iter()
                .map(|id| {
                    self.server_name(*id)
                        .map(|(b, s)| format!("{b}/{s}"))
                        .ok_or(Rejection::ServerUnknown(*id))
                })
                .collect(),
        }
    }

    /// Backends with at least one server that accepts new sessions.
    /// The second list also counts warming servers: neither the last usable server nor the last one
    /// with clients may go.
    pub(super) fn backends_served(&self) -> [Vec<String>; 2] {
        [
            self.backends_served_under(&Overlay::default()),
            self.backends_with_clients(),
        ]
    }

    /// The backends with a usable server, or with a warming one as their last resort.
    pub(super) fn backends_with_clients(&self) -> Vec<String> {
        let mut overlay = Overlay::default();
        overlay.health = overlay.last_resorts(self).map(|id| (id, true)).collect();
        self.backends_served_under(&overlay)
    }

    fn backends_served_under(&self, overlay: &Overlay) -> Vec<String> {
        let mut served: Vec<String> = placement::all(self)
            .filter(|p| {
                let status = server_status::of(self, overlay, p);
                status.admin == AdminState::Ready && status.up && status.weight > 0
            })
            .map(|p| p.backend.name.clone())
            .collect();
        served.dedup();
        served
    }

    /// Rejects a change that leaves a backend without servers, unless other members of all its
    /// groups can serve its clients.
    pub(super) fn check_still_served(&self, before: [Vec<String>; 2]) -> Result<(), Rejection> {
        let mut lists = before.into_iter().zip(self.backends_served());
        lists.try_for_each(|(before, now)| self.check_none_lost(before, &now))
    }

    fn check_none_lost(&self, before: Vec<String>, now: &[String]) -> Result<(), Rejection> {
        let spills_over = |b: &String| {
            let config = &self.config;
            let mut groups = config.groups.iter().filter(|g| g.has(b)).peekable();
            groups.peek().is_some()
                && config.frontends.iter().all(|f| f.backend != *b)
                && groups.all(|g| g.members.iter().any(|m| now.contains(&m.backend)))
        };
        match before
            .into_iter()
            .find(|b| !now.contains(b) && !spills_over(b))
        {
            Some(backend) => Err(Rejection::LastServer { backend }),
            None => Ok(()),
        }
    }

    /// The target with names instead of ids.
    pub fn target_names(&self, target: &AdminTarget) -> EventTarget {
        match target {
            AdminTarget::Node(n) => EventTarget::Node(self.node_name(*n)),
            AdminTarget::Servers(ids) => {
                let names = ids.iter().filter_map(|id| self.server_name(*id));
                EventTarget::Servers(names.map(|(b, s)| format!("{b}/{s}")).collect())
            }
        }
    }

    /// The number of the target's latest change, or 0.
    pub fn order_of(&self, target: &AdminTarget) -> u64 {
        match target {
            AdminTarget::Node(node) => self.orders.nodes.get(node).copied(),
            AdminTarget::Servers(ids) => {
                let of = |id| self.orders.servers.get(id).copied();
                ids.iter().filter_map(of).max()
            }
        }
        .unwrap_or_default()
    }

    /// Applies an administrative change if the target's last change is the expected one.
    pub(super) fn order(
        &mut self,
        target: &AdminTarget,
        order: &AdminChange,
        force: bool,
        expect: Option<u64>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let now = self.order_of(target);
        if let Some(expected) = expect.filter(|e| *e != now) {
            return Err(Rejection::OrderMoved { now, expected });
        }
        self.set_admin(target, order, force, at, by)?;
        let orders = Arc::make_mut(&mut self.orders);
        orders.last += 1;
        let number = orders.last;
        match target {
            AdminTarget::Node(node) => drop(orders.nodes.insert(*node, number)),
            AdminTarget::Servers(ids) => orders.servers.extend(ids.iter().map(|id| (*id, number))),
        }
        Ok(Outcome::Ordered { since: at, number })
    }

    /// Drops the numbers of removed nodes and servers.
    pub(super) fn prune_admin_sequence(&mut self) {
        let known: std::collections::BTreeSet<ServerId> =
            self.server_ids.values().copied().collect();
        let (members, orders) = (self.members.clone(), Arc::make_mut(&mut self.orders));
        orders.nodes.retain(|id, _| members.contains_key(id));
        orders.servers.retain(|id, _| known.contains(id));
    }
}

/// Sequence numbers of administrative changes. A request names the last one that its user saw, so a
/// delayed request cannot undo a newer one. The end of a drain gets no number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AdminSequence {
    /// The highest number assigned so far.
    pub last: u64,
    /// Each node's last change, including a change to ready.
    pub nodes: BTreeMap<NodeId, u64>,
    /// Each server's last change.
    pub servers: BTreeMap<ServerId, u64>,
}
