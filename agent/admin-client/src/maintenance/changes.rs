//! Turns an operation into the states and windows that the leader sets.

use super::scope::{Part, is_drained_by};
use super::{Action, Change, Operation, is_in_window};
use crate::schedule::{cancel_target, windows_of};
use ha_core::state::request::RequestId;
use ha_proto::AdminMode;
use ha_proto::control::{Asked, PlanRequest, ServerStatus, SetStateRequest};
use std::hash::{DefaultHasher, Hash, Hasher};

impl Operation<'_> {
    /// The changes, in the order in which they must be made.
    pub fn changes(&self) -> Vec<Change> {
        let parts = self.scope.parts.iter();
        match self.action {
            Action::Ready | Action::Return => {
                let parts = self.parts_to_return();
                parts
                    .iter()
                    .map(|part| Change::State(self.state(part, "ready")))
                    .collect()
            }
            Action::Window => parts
                .map(|part| Change::Plan(self.window(&part.target)))
                .collect(),
            Action::CancelWindow => self.cancellations(),
            _ => parts
                .filter_map(|part| self.take_out(part))
                .map(Change::State)
                .collect(),
        }
    }

    fn take_out(&self, part: &Part) -> Option<SetStateRequest> {
        let request = self.request;
        let ends_in_maintenance = matches!(self.action, Action::Maintenance | Action::Patch);
        if ends_in_maintenance && part.is_in_maintenance() {
            // This takes nothing more out. It makes the maintenance outlast a window.
            let is_news = self.action == Action::Maintenance
                || is_in_window(self.status, &self.scope.machine);
            return is_news.then(|| SetStateRequest {
                force: true,
                ..self.state(part, "maint")
            });
        }
        if self.action == Action::Maintenance && request.now {
            return Some(self.state(part, "maint"));
        }
        // The drain of a node must not end the maintenance of the servers at its address.
        if part.is_in_maintenance() && self.scope.node.is_some_and(|n| n.name != part.target) {
            return None;
        }
        let (sticky, then) = match self.action {
            Action::Drain if request.sticky.is_empty() => ("move", request.then.as_str()),
            Action::Drain => (request.sticky.as_str(), request.then.as_str()),
            Action::Restart => ("move", ""),
            _ => ("move", "maintenance"),
        };
        Some(SetStateRequest {
            deadline_ms: request.deadline_ms,
            sticky: sticky.to_owned(),
            then: then.to_owned(),
            ..self.state(part, "drain")
        })
    }

    /// Everything that keeps the target out.
    pub(super) fn parts_to_return(&self) -> Vec<Part> {
        let scope = &self.scope;
        let machine = &scope.machine;
        let covers_target = |node: &str| {
            scope.node.is_some() || scope.named.iter().any(|server| server.node == node)
        };
        let node = machine
            .node
            .filter(|n| n.admin().is_out() && covers_target(&n.name));
        let was_patched_with_it = |server: &ServerStatus| {
            let has_same_command = scope.named.iter().any(|named| named.order == server.order);
            has_same_command || (node.is_some() && server.own_drain_ends)
        };
        let returns = |server: &ServerStatus| {
            let is_by_address = machine.node.is_none_or(|node| node.name != server.node);
            if !self.request.lock.is_empty() {
                return is_by_address && is_drained_by(self.request, server);
            }
            scope.named.is_empty()
                || scope.named.iter().any(|named| std::ptr::eq(*named, server))
                || (is_by_address && was_patched_with_it(server))
        };
        let servers = scope
            .servers
            .iter()
            .filter(|s| s.own_admin().is_out() && returns(s));
        let servers = servers.map(|server| Part::of_servers(server.path(), &[server]));
        servers.chain(node.map(Part::of_node)).collect()
    }

    /// The changes that reverse those before a refused one. A node is never among those.
    pub(super) fn undo(&self) -> Vec<Change> {
        let takes_out = !self.action.returns() && self.action != Action::Window;
        let servers = self.scope.machine.by_address();
        let were_ready = servers.filter(|s| takes_out && s.own_admin() == AdminMode::Ready);
        were_ready
            .map(|server| self.unconditional(server.path(), "ready"))
            .collect()
    }

    /// The node's change decides the race for a turn, but comes last. HAProxy's kind of drain, which
    /// moves neither devices nor the VIP, decides it before a loser empties any server.
    pub(super) fn claim_of_turn(&self) -> Option<[Change; 2]> {
        let machine = &self.scope.machine;
        let must_claim = self.claims_turn() && !machine.is_out();
        must_claim.then(|| {
            ["drain", "ready"].map(|state| self.unconditional(machine.name.clone(), state))
        })
    }

    fn claims_turn(&self) -> bool {
        self.request.take_turns && self.scope.parts.len() > 1
    }

    fn unconditional(&self, target: String, state: &str) -> Change {
        Change::State(SetStateRequest {
            target,
            state: state.to_owned(),
            reason: self.request.reason.clone(),
            yes: self.request.yes,
            by: self.request.by.clone(),
            ..SetStateRequest::default()
        })
    }

    fn state(&self, part: &Part, state: &str) -> SetStateRequest {
        let request = self.request;
        // A part that has changed since the caller's preview gets a number that the leader refuses,
        // unless it was an earlier attempt at this request that changed it.
        let expected = request
            .expect_order
            .map_or(part.order, |seen| seen.min(part.order));
        SetStateRequest {
            target: part.target.clone(),
            state: state.to_owned(),
            reason: request.reason.clone(),
            force: request.force,
            yes: request.yes,
            lock: request.lock.clone(),
            by: request.by.clone(),
            // The claim of a turn, also that of an earlier attempt, changes the node.
            expect_order: (!self.claims_turn()).then_some(expected),
            asked: self.key_of(&part.target),
            ..SetStateRequest::default()
        }
    }

    pub(super) fn window(&self, target: &str) -> PlanRequest {
        let request = self.request;
        PlanRequest {
            target: target.to_owned(),
            from_ms: request.from_ms,
            lasts_ms: request.lasts_ms,
            drain_ms: request.drain_ms,
            reason: request.reason.clone(),
            cancel: self.action == Action::CancelWindow,
            by: request.by.clone(),
            asked: self.key_of(target),
        }
    }

    /// A node with servers that are given by address has two windows with one start.
    fn cancellations(&self) -> Vec<Change> {
        let status = self.status;
        let name = &self.scope.name;
        let next = status.planned.iter().find(|window| window.target == *name);
        let from_ms = match (self.request.from_ms, next) {
            (0, Some(window)) if self.scope.node.is_some() => window.from_ms,
            (0, _) => return vec![Change::Plan(self.window(name))],
            (given, _) => given,
        };
        let windows = windows_of(status, &self.scope.machine.name).into_iter();
        let windows = windows.filter(|window| window.from_ms == from_ms);
        let targets = windows.filter_map(|window| cancel_target(status, window));
        targets
            .map(|target| Change::Plan(self.window(&target)))
            .collect()
    }

    /// Each change needs an idempotency key of its own, which a retry must derive again. An invalid
    /// key is passed on, and refused there.
    fn key_of(&self, target: &str) -> Option<Asked> {
        let mut asked = self.request.asked.clone()?;
        if let Ok(RequestId(id)) = asked.id.parse() {
            let mut hasher = DefaultHasher::new();
            target.hash(&mut hasher);
            let derived = u128::from_be_bytes(id) ^ u128::from(hasher.finish());
            asked.id = RequestId(derived.to_be_bytes()).to_string();
        }
        Some(asked)
    }
}
