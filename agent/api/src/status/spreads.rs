//! The sticky clients of each server in the status, and the notice about an uneven backend.

use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::base::units::millis;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::model::Severity;
use ha_core::routing::spread::{Readiness, Spread};
use ha_core::state::overlay::Overlay;
use ha_core::state::rebalancing::RebalanceEnd;
use ha_core::state::{Facts, placement};
use ha_proto::control as pb;
use ha_proto::{RebalanceState, ShareState};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Up to this many sticky sessions and servers are counted for each request.
const FEW: usize = 1000;
/// How long a count is reused, per sticky session, so that a larger table is scanned less often.
const REUSE_PER_SESSION: Duration = Duration::from_micros(100);
/// After this wait, a request gets the previous count.
const COUNT_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
pub(super) struct Census {
    pub spreads: Vec<pb::Spread>,
    pub clients: BTreeMap<ServerId, usize>,
    facts: Weak<Facts>,
    expires: Instant,
}

/// Shares the scans of a large stick table among all requests.
pub(super) struct CensusCache {
    latest: watch::Sender<Census>,
    scan: Arc<Semaphore>,
}

impl CensusCache {
    pub(super) fn new() -> CensusCache {
        CensusCache {
            latest: watch::Sender::default(),
            scan: Arc::new(Semaphore::new(1)),
        }
    }

    pub(super) async fn get(&self, cx: &Context, facts: &Arc<Facts>, overlay: &Overlay) -> Census {
        let (stick, now, wall) = (
            cx.consensus.sticky_sessions(),
            cx.env.clock.now(),
            cx.env.clock.expiry_time(),
        );
        let (size, known, overlay) = (
            stick.len() + facts.server_ids.len(),
            facts.clone(),
            overlay.clone(),
        );
        let count = move || {
            let all = Spread::of_all(&known, &overlay, &stick, wall);
            Census {
                spreads: all.iter().map(|spread| describe(&known, spread)).collect(),
                clients: all.into_iter().flat_map(|spread| spread.clients).collect(),
                facts: Arc::downgrade(&known),
                expires: now + REUSE_PER_SESSION * size as u32,
            }
        };
        if size <= FEW {
            return count();
        }
        let mut latest = self.latest.subscribe();
        let is_current =
            |census: &Census| now < census.expires && census.facts.as_ptr() == Arc::as_ptr(facts);
        if is_current(&latest.borrow()) {
            return latest.borrow().clone();
        }
        if let Ok(permit) = self.scan.clone().try_acquire_owned() {
            let sender = self.latest.clone();
            cx.env.tasks.spawn_blocking(Box::new(move || {
                sender.send_replace(count());
                drop(permit);
            }));
        }
        tokio::time::timeout(COUNT_WAIT, latest.changed())
            .await
            .ok();
        latest.borrow().clone()
    }
}

fn server_path(facts: &Facts, id: ServerId) -> String {
    placement::of(facts, id).map_or_else(String::new, |place| place.name().to_string())
}

/// Describes a table, without its rebalancing.
pub(crate) fn describe(facts: &Facts, spread: &Spread) -> pb::Spread {
    let plan = spread.plan();
    let servers = spread
        .destinations
        .iter()
        .zip(plan.targets)
        .map(|(d, target)| pb::ServerShare {
            server: server_path(facts, d.server),
            clients: spread.clients_of(d.server) as u64,
            target: target as u64,
            state_of: server_path(facts, d.least_ready()),
            state: match d.readiness() {
                Readiness::Ready => ShareState::Ready,
                Readiness::Awaited => ShareState::Awaited,
                Readiness::Out => ShareState::Out,
            }
            .word()
            .to_owned(),
        });
    pb::Spread {
        table: spread.table.clone(),
        backends: spread.backends.clone(),
        servers: servers.collect(),
        moves: plan.moves as u64,
        uneven: plan.is_uneven,
        refusal: spread
            .refusal
            .as_ref()
            .map_or_else(String::new, ToString::to_string),
        rebalancing: None,
    }
}

pub(crate) fn add_progress(cx: &Context, facts: &Facts, spreads: &mut [pb::Spread]) {
    for spread in spreads {
        let Some(record) = facts.rebalancings.get(&spread.table) else {
            continue;
        };
        let remaining = match record.end {
            None => cx.rebalancer.remaining(&spread.table),
            Some(_) => Default::default(),
        };
        let named = remaining.named.iter().map(|c| pb::RemainingClient {
            client: c.client.to_string(),
            server: server_path(facts, c.server),
            longest_idle_ms: millis(c.longest_idle),
        });
        spread.rebalancing = Some(pb::Rebalancing {
            state: match record.end {
                None => RebalanceState::Running,
                Some(RebalanceEnd::Complete) => RebalanceState::Complete,
                Some(RebalanceEnd::Cancelled) => RebalanceState::Cancelled,
                Some(RebalanceEnd::Expired) => RebalanceState::Expired,
                Some(RebalanceEnd::ServerLost(_) | RebalanceEnd::Reconfigured) => {
                    RebalanceState::Stopped
                }
            }
            .word()
            .to_owned(),
            end: record
                .end
                .map_or_else(String::new, |end| facts.describe_rebalance_end(end)),
            since_ms: record.since.0,
            by: record.by.clone(),
            idle_ms: millis(record.order.idle),
            remaining: named.collect(),
            early: remaining.is_early,
            close_idle: record.order.closes_idle,
            suggested_idle_ms: remaining.suggested_idle.map_or(0, millis),
        });
    }
}

/// Devices leave a dead machine before its checks have failed, which is no reason to rebalance.
pub(super) fn discount_lost_nodes(
    facts: &Facts,
    snapshot: &ControllerStatus,
    spreads: &mut [pb::Spread],
) {
    let is_lost = |share: &pb::ServerShare| {
        let node = placement::named(facts, &share.server).and_then(|place| place.node_id());
        share.target > share.clients && node.is_some_and(|id| snapshot.unreachable.contains(&id))
    };
    for spread in spreads {
        spread.uneven = spread.uneven && !spread.servers.iter().any(is_lost);
    }
}

/// A rebalancing is no advice during an outage, so only a running one is reported then.
pub(super) fn notices(spreads: &[pb::Spread], conditions: &[Condition]) -> Vec<Condition> {
    let has_outage = conditions.iter().any(|c| c.severity == Severity::Critical);
    let shown = spreads.iter().filter(|s| !has_outage || s.is_running());
    shown.filter_map(notice).collect()
}

fn notice(spread: &pb::Spread) -> Option<Condition> {
    let text = if spread.is_running() {
        spread.progress()
    } else if spread.uneven && spread.can_improve() {
        format!(
            "{}: run `ha-cli rebalance {}`",
            spread.imbalance(),
            spread.backend()
        )
    } else {
        return None;
    };
    Some(Condition::new(
        ConditionKind::Uneven,
        spread.backend(),
        Severity::Notice,
        text,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rebalancing_is_advised_during_an_outage() {
        let spreads = [pb::Spread {
            uneven: true,
            moves: 15,
            ..pb::Spread::default()
        }];
        for (severity, count) in [(Severity::Warning, 1), (Severity::Critical, 0)] {
            let fault = Condition::new(
                ConditionKind::BackendDown,
                "ts",
                severity,
                "down".to_owned(),
            );
            assert_eq!(notices(&spreads, &[fault]).len(), count);
        }
    }
}
