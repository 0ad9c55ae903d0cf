//! Records the steps of each machine's [restart](crate::state::restarts). Runs only on the VIP owner.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::proposal::Proposal;
use crate::control::controller::{Action, NodeReport};
use crate::state::command::Command;
use crate::state::events::condition::ConditionKind;
use crate::state::overlay::Overlay;
use crate::state::restarts::{Restart, RestartStep};
use crate::state::{Facts, placement, server_status};
use std::collections::BTreeMap;
use std::time::Duration;

/// A review reads every server, and runs on the lease thread.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Restarts(BTreeMap<NodeId, Watch>);

#[derive(Debug, Default)]
struct Watch {
    proposal: Proposal<RestartStep>,
    next_review: Instant,
    serves_since: Option<Instant>,
    /// The last event at which the log had an unreported fault.
    faulty_at: Option<u64>,
}

impl Restarts {
    pub fn reconcile(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        for &node in cx.facts.members.keys() {
            if !cx.facts.restarts.contains_key(&node) && !cx.is_shutting_down(node) {
                self.0.remove(&node);
                continue;
            }
            let watch = self.0.entry(node).or_default();
            if let Some(step) = watch.next_step(cx, now, node)
                && watch.proposal.attempt(now, step)
            {
                actions.push(Action::Propose(Command::Restart { node, step }));
            }
        }
    }
}

impl Watch {
    fn next_step(&mut self, cx: &Context<'_>, now: Instant, node: NodeId) -> Option<RestartStep> {
        let Some(restart) = cx.facts.restarts.get(&node) else {
            return Some(RestartStep::Began);
        };
        let report = cx.current_report_of(node);
        match (restart.is_shutting_down, report.map(|r| r.is_shutting_down)) {
            (false, Some(true)) => return Some(RestartStep::Began),
            (true, Some(false)) => return Some(RestartStep::Booted),
            _ => {}
        }
        // A clock that was ahead must not keep the alerts back.
        let age = Duration::from_millis(cx.wall.0.abs_diff(restart.since.0));
        let is_late = age >= Restart::OVERDUE_AFTER;
        // The maintenance explains the absence from here on, and its own warm-up follows.
        if is_late && cx.facts.is_under_maintenance(node) {
            return Some(RestartStep::Returned);
        }
        if is_late && !restart.is_overdue {
            return Some(RestartStep::Overdue);
        }
        if now < self.next_review {
            return None;
        }
        self.next_review = now + REVIEW_EVERY;
        if !report.is_some_and(|report| has_settled(cx, node, report)) {
            self.serves_since = None;
            return None;
        }
        let is_steady = now >= *self.serves_since.get_or_insert(now) + Restart::STEADY_FOR;
        let last_event = Some(cx.facts.events.last_seq());
        if !is_steady || self.faulty_at == last_event {
            return None;
        }
        if has_unreported_fault(&cx.facts, node) {
            self.faulty_at = last_event;
            return None;
        }
        Some(RestartStep::Returned)
    }
}

fn has_unreported_fault(facts: &Facts, node: NodeId) -> bool {
    let mut open = BTreeMap::from_iter(facts.open_conditions());
    // Redundancy also depends on the other nodes.
    open.remove(&(ConditionKind::RedundancyLost, String::new()));
    // A server that was active may rightly return as a passive one.
    for place in placement::all(facts).filter(|place| facts.hosts(node, place)) {
        if server_status::is_passive(facts, &Overlay::default(), &place) {
            open.remove(&(ConditionKind::ServerDown, place.name()));
        }
    }
    let name = facts.node_name(node);
    open.values()
        .any(|open| open.restart_of.as_ref() == Some(&name))
}

/// Whether no server of the machine warms up or awaits a verdict. One that is down has a condition,
/// which may be older than the restart.
fn has_settled(cx: &Context<'_>, node: NodeId, report: &NodeReport) -> bool {
    let facts = &*cx.facts;
    for place in placement::all(facts).filter(|place| facts.hosts(node, place)) {
        let warms = facts.health.get(&place.id).is_some_and(|h| h.warms);
        let awaits_verdict = facts.is_up(place.id) && report.failing.contains(&place.id);
        if (warms || awaits_verdict) && !facts.in_maintenance(place.id) {
            return false;
        }
    }
    !report.is_shutting_down && !report.is_warming()
}
