//! Ends drains that are empty or past their deadline. Only the VIP owner knows the sessions, so
//! only it decides.

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, Timestamp, scan_pause};
use crate::control::controller::context::Context;
use crate::control::controller::owner::successor;
use crate::control::controller::proposal::Proposal;
use crate::control::controller::{Action, Urgency, direct};
use crate::control::direct::Planner;
use crate::control::emptying::Emptied;
use crate::model::{AdminState, StickyPolicy};
use crate::state::command::{AdminTarget, Command, DrainEnd};
use crate::state::direct::DirectHost;
use crate::state::{AdminRecord, Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Minimum length of a drain, so that sessions being opened at its start are counted.
const DRAIN_MIN: Duration = Duration::from_secs(1);

/// The session counts and the pending proposals.
#[derive(Debug, Default)]
pub struct Drains {
    next_scan: Instant,
    sessions: Option<BTreeMap<ServerId, u32>>,
    former_owners: BTreeSet<NodeId>,
    emptied: Emptied,
    running: BTreeMap<String, Drain>,
}

/// A drain that has not ended.
#[derive(Debug)]
struct Drain {
    sticky: StickyPolicy,
    /// An earlier count could miss a sticky client that was still admitted.
    counts_from: Instant,
    proposal: Proposal<Command>,
}

fn key_of(target: &AdminTarget, record: &AdminRecord) -> String {
    format!("{target:?} since {}", record.since.0)
}

/// The draining VIP owner of a failover-only cluster. It serves until the VIP moves, so the next
/// owner normally ends its drain.
#[derive(Clone, Copy)]
struct DrainingOwner {
    node: NodeId,
    is_idle: bool,
    /// The deadline has passed, and another node can take over.
    must_leave: bool,
}

impl Drains {
    /// Records the local proxy's sessions per server.
    pub fn on_sessions(&mut self, counts: BTreeMap<ServerId, u32>) {
        self.sessions = Some(counts);
    }

    pub fn on_former_owners(&mut self, nodes: BTreeSet<NodeId>) {
        self.former_owners = nodes;
    }

    pub fn on_emptied(&mut self, emptied: Emptied) {
        self.emptied = emptied;
    }

    /// Whether the proxy has sessions to the server that its drain must wait for.
    fn has_sessions(&self, server: ServerId) -> bool {
        let counts = self.sessions.as_ref();
        let is_used = counts.is_none_or(|counts| counts.get(&server).is_some_and(|n| *n > 0));
        is_used && !self.emptied.servers.contains(&server)
    }

    /// Whether a node that is being emptied still finishes sessions from before a move.
    fn is_finishing(&self, facts: &Facts, target: &AdminTarget) -> bool {
        matches!(*target, AdminTarget::Node(node) if self.former_owners.contains(&node)
            && facts.is_being_emptied(node)
            && !self.emptied.nodes.contains(&node))
    }

    /// Whether maintenance of the target would end sessions that its drain still waits for.
    pub fn waits_for(&self, facts: &Facts, target: &AdminTarget) -> bool {
        let servers = match target {
            AdminTarget::Servers(ids) => ids.clone(),
            AdminTarget::Node(node) => placement::on_node(facts, *node).map(|p| p.id).collect(),
        };
        servers.into_iter().any(|id| self.has_sessions(id))
    }

    /// Proposes the end of each drain that has ended. A server whose `direct` connections are
    /// unknown is not empty.
    fn reconcile(
        &mut self,
        now: Instant,
        age_of: impl Fn(Timestamp) -> Duration,
        facts: &Facts,
        direct: &BTreeMap<ServerId, Option<u32>>,
        owner: Option<DrainingOwner>,
        actions: &mut Vec<Action>,
    ) {
        if self.sessions.is_none() {
            return;
        }
        let of_servers = facts
            .server_admin
            .iter()
            .map(|(id, r)| (AdminTarget::Servers(vec![*id]), r, vec![*id]));
        let nodes = facts.node_admin.iter();
        let draining = nodes.filter(|(_, r)| r.state == AdminState::Drain && r.ended.is_none());
        let of_nodes = draining.map(|(n, r)| {
            // In direct mode, a removed server keeps its connections on the node.
            let entries = facts.direct.servers.iter();
            let entries = entries.filter(|(_, entry)| entry.host == DirectHost::Node(*n));
            // The end can move the VIP, so it also waits for draining servers at the node's address.
            let is_drained = |id| {
                let own = facts.server_admin.get(&id);
                own.is_some_and(|own| own.state == AdminState::Drain && own.then.is_some())
            };
            let ids = placement::all(facts)
                .filter(|p| facts.hosts(*n, p) && (p.node_id().is_some() || is_drained(p.id)));
            let ids = ids.map(|p| p.id);
            let ids = ids.chain(entries.map(|(id, _)| *id)).collect();
            (AdminTarget::Node(*n), r, ids)
        });
        let mut running = BTreeMap::new();
        for (target, record, servers) in of_servers.chain(of_nodes) {
            let key = key_of(&target, record);
            let drain = self.running.remove(&key).unwrap_or_else(|| Drain {
                sticky: record.sticky,
                counts_from: now,
                proposal: Proposal::default(),
            });
            let drain = running.entry(key).or_insert(drain);
            if std::mem::replace(&mut drain.sticky, record.sticky) != record.sticky {
                drain.counts_from = now + DRAIN_MIN;
            }
            let owner = owner.filter(|owner| target == AdminTarget::Node(owner.node));
            if owner.is_some_and(|owner| !owner.must_leave) {
                continue;
            }
            let is_empty = !self.is_finishing(facts, &target)
                && owner.is_none_or(|owner| owner.is_idle)
                && servers.iter().all(|id: &ServerId| {
                    !self.has_sessions(*id) && direct.get(id).is_none_or(|n| *n == Some(0))
                });
            let Some(end) = ended(record, is_empty, age_of(record.since)) else {
                continue;
            };
            // The end resets whatever has connected since the count, unless `ready` follows.
            let must_close = end == DrainEnd::Empty
                && record.sticky == StickyPolicy::Honour
                && record.then != Some(AdminState::Ready)
                && !servers.is_empty();
            let began = record.since;
            let command = if must_close {
                Command::CloseDrain { target, began }
            } else if end == DrainEnd::Empty && now < drain.counts_from {
                continue;
            } else {
                Command::DrainEnded { target, began, end }
            };
            if drain.proposal.attempt(now, command.clone()) {
                actions.push(Action::Propose(command));
            }
        }
        self.running = running;
    }

    /// Ends the drains that are due. Returns the node to which this owner must hand over now.
    pub fn scan(
        &mut self,
        cx: &Context<'_>,
        planner: &Planner,
        now: Instant,
        actions: &mut Vec<Action>,
    ) -> Option<NodeId> {
        let (facts, pause) = (&cx.facts, scan_pause(cx.facts.server_ids.len()));
        if (facts.server_admin.is_empty() && facts.node_admin.is_empty()) || now < self.next_scan {
            return None;
        }
        self.next_scan = now + pause * 16;
        let direct = direct::settled_connections(cx, planner);
        let node = cx.settings.me;
        let own = facts
            .node_admin
            .get(&node)
            .filter(|_| cx.is_draining_owner());
        let age_of = |since| cx.age_of_drain(now, since);
        let overdue = own.filter(|drain| ended(drain, false, age_of(drain.since)).is_some());
        let to = overdue.and_then(|_| successor::choose(cx, Urgency::Planned));
        let owner = own.map(|_| DrainingOwner {
            node,
            is_idle: cx.local_connections() == Some(0),
            must_leave: to.is_some(),
        });
        self.reconcile(now, age_of, facts, &direct, owner, actions);
        // Any other end leaves a state that causes the handover once it is committed.
        to.filter(|_| overdue.is_some_and(|drain| drain.then == Some(AdminState::Ready)))
    }
}

/// How a drain has ended, if it has.
fn ended(record: &AdminRecord, is_empty: bool, age: Duration) -> Option<DrainEnd> {
    if !record.is_running_drain() || age < DRAIN_MIN {
        return None;
    }
    if is_empty {
        return Some(DrainEnd::Empty);
    }
    record
        .deadline
        .filter(|deadline| age >= deadline.saturating_since(record.since))
        .map(|_| DrainEnd::Deadline)
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::state::direct::{Destination, DirectServer, Phase, Search};
    use std::sync::Arc;

    #[test]
    fn a_drain_stops_admitting_before_its_last_count() {
        use crate::testing::{apply, at_ms, backend, config, configure, server, three_members};
        let mut state = three_members();
        apply(
            &mut state,
            configure(config(vec![backend("b", vec![server(1)])])),
        );
        let drain = AdminRecord {
            state: AdminState::Drain,
            then: Some(AdminState::Maintenance),
            ..AdminRecord::default()
        };
        let facts = Arc::make_mut(&mut state.facts);
        facts.server_admin.insert(ServerId(1), drain);
        let mut drains = Drains::default();
        // A sticky client connects just after the first count, and shows only in the third.
        for (ms, sessions, has_ended) in [
            (0, 0, false),
            (100, 0, false),
            (1200, 1, false),
            (3000, 0, true),
        ] {
            let mut actions = Vec::new();
            drains.on_sessions([(ServerId(1), sessions)].into());
            drains.reconcile(
                at_ms(ms),
                |_| DRAIN_MIN,
                &state.facts,
                &BTreeMap::new(),
                None,
                &mut actions,
            );
            if let Some(Action::Propose(command)) = actions.pop() {
                apply(&mut state, command);
            }
            let record = &state.facts.server_admin[&ServerId(1)];
            assert_eq!(record.ended.is_some(), has_ended, "after {ms} ms");
            assert!(has_ended || record.sticky == StickyPolicy::Move);
        }
    }

    #[test]
    fn a_node_is_not_empty_while_a_removed_direct_server_has_connections() {
        let (node, server) = (NodeId::from_random(1), ServerId(1));
        let mut facts = Facts::default();
        let drain = AdminRecord {
            state: AdminState::Drain,
            then: Some(AdminState::Maintenance),
            ..AdminRecord::default()
        };
        facts.node_admin.insert(node, drain);
        let entry = DirectServer {
            backend: "b".into(),
            address: None,
            host: DirectHost::Node(node),
            phase: Phase::Closing,
            since: 1,
            share: 0,
            sticky: Destination::Nowhere,
            pinned: Destination::Nowhere,
            search: Search::Ask,
            problem: String::new(),
        };
        Arc::make_mut(&mut facts.direct).servers = [(server, entry)].into();
        for (connections, proposals) in [(1, 0), (0, 1)] {
            let (mut drains, mut actions) = (Drains::default(), Vec::new());
            drains.on_sessions(BTreeMap::new());
            let direct = [(server, Some(connections))].into();
            drains.reconcile(
                Instant::ZERO,
                |_| DRAIN_MIN,
                &facts,
                &direct,
                None,
                &mut actions,
            );
            assert_eq!(actions.len(), proposals);
        }
    }
}
