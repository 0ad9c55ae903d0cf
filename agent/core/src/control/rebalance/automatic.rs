//! Starts a rebalancing when all machines are back, with `auto_rebalance`.
//!
//! Each return gets one look at the spread. A rebalancing that a user has cancelled therefore stays
//! cancelled until the next return.

use super::DEFAULT_IDLE;
use crate::base::time::Timestamp;
use crate::model::AdminState;
use crate::routing::spread::{Readiness, Spread};
use crate::state::Facts;
use crate::state::events::EventKind;
use crate::state::events::typed::TypedEvent;
use crate::state::rebalancing::{RebalanceOrder, Rebalancing};
use crate::state::restarts::RestartStep;
use std::collections::BTreeMap;

/// When a machine or a server last returned to service, if that may start a rebalancing now.
pub fn last_return(facts: &Facts, now: Timestamp) -> Option<Timestamp> {
    let is_locked = facts
        .maintenance
        .as_ref()
        .is_some_and(|lock| lock.expires > now);
    let are_back = facts.restarts.is_empty() && facts.node_admin.is_empty() && !is_locked;
    if !facts.config.auto_rebalance || !are_back {
        return None;
    }
    let returns = facts.events.kept().filter(|event| match &event.what {
        EventKind::ServerWentUp { .. } => true,
        EventKind::AdminSet { state, .. } => *state == AdminState::Ready,
        EventKind::Typed(TypedEvent::Restart { step, .. }) => *step == RestartStep::Returned,
        _ => false,
    });
    let at = returns.last()?.at;
    (now < at + Rebalancing::LIFETIME).then_some(at)
}

/// The rebalancings that follow the return at that time, by stick table.
pub fn orders(
    facts: &Facts,
    spreads: &[Spread],
    returned_at: Timestamp,
) -> BTreeMap<String, RebalanceOrder> {
    let mut orders = BTreeMap::new();
    for spread in spreads.iter().filter(|spread| spread.refusal.is_none()) {
        let last = facts.rebalancings.get(&spread.table);
        let is_handled = last.is_some_and(|last| last.end.is_none() || last.since >= returned_at);
        // A rebalancing waits by itself for a server that warms up.
        let lacks_server = spread.destinations.iter().any(|d| {
            let server = d.least_ready();
            d.readiness() == Readiness::Out && !facts.is_up(server) && !facts.in_maintenance(server)
        });
        // A site with a few devices never reaches the threshold of the notice.
        let plan = spread.plan();
        let mut shares = spread.destinations.iter().zip(&plan.targets);
        let has_unused = shares.any(|(d, target)| *target > 0 && spread.clients_of(d.server) == 0);
        if !is_handled && !lacks_server && (plan.is_uneven || has_unused) {
            let order = RebalanceOrder {
                idle: DEFAULT_IDLE,
                servers: spread.servers_in_service(),
                closes_idle: false,
            };
            orders.insert(spread.table.clone(), order);
        }
    }
    orders
}
