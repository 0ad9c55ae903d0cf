//! Starts and cancels the rebalancing of sticky clients.

use crate::context::Context;
use crate::error::RequestError;
use crate::status::spreads;
use ha_core::base::version::RecordVersion;
use ha_core::control::controller::Controller;
use ha_core::control::rebalance::{DEFAULT_IDLE, IDLE_MIN};
use ha_core::routing::spread::Spread;
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::rebalancing::{RebalanceEnd, RebalanceOrder, Rebalancing};
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) async fn run_rebalancer(cx: Arc<Context>) {
    let data_plane = cx.data_plane.clone();
    let open = Arc::new(move || data_plane.open_clients());
    cx.rebalancer
        .clone()
        .run(cx.consensus.clone(), cx.env.clone(), open)
        .await;
}

pub(crate) async fn rebalance(
    cx: &Context,
    r: pb::RebalanceRequest,
) -> Result<pb::RebalanceReply, RequestError> {
    let idle = r.idle_ms.map_or(DEFAULT_IDLE, Duration::from_millis);
    if !(IDLE_MIN..Rebalancing::LIFETIME).contains(&idle) {
        return Err(RequestError::invalid_argument(
            "the idle time must be at least 1s, and less than one day",
        ));
    }
    let facts = cx.consensus.facts();
    if r.close_idle && facts.active_version < RecordVersion(7) {
        return Err(RequestError::failed_precondition(
            "cannot close idle connections before all nodes are upgraded",
        ));
    }
    let table = table_of(&facts, &r.backend)?;
    let overlay = cx.driver.ask(Controller::overlay).await.unwrap_or_default();
    let (known, stick, now) = (
        facts.clone(),
        cx.consensus.sticky_sessions(),
        cx.env.clock.expiry_time(),
    );
    let counting =
        tokio::task::spawn_blocking(move || Spread::of_all(&known, &overlay, &stick, now));
    let mut all = counting
        .await
        .map_err(|e| RequestError::internal(format!("cannot count the sticky sessions: {e}")))?;
    all.retain(|spread| table.is_none_or(|table| table == spread.table));
    let mut plans = Vec::from_iter(all.iter().map(|spread| spreads::describe(&facts, spread)));
    let running = |table: &str| facts.rebalancings.get(table).filter(|r| r.end.is_none());
    if r.cancel {
        plans.retain(|plan| running(&plan.table).is_some());
        for plan in plans.iter().filter(|_| !r.dry_run) {
            let (table, began) = (plan.table.clone(), facts.rebalancings[&plan.table].since);
            cx.propose(
                &r.by,
                Command::EndRebalance {
                    table,
                    began,
                    end: RebalanceEnd::Cancelled,
                },
            )
            .await?;
        }
    } else if plans.iter().all(|plan| !plan.refusal.is_empty()) {
        let why = plans
            .first()
            .map_or("no frontend creates sticky sessions for it", |plan| {
                &plan.refusal
            });
        let what = table.map_or("this cluster", |_| &r.backend);
        return Err(RequestError::failed_precondition(format!(
            "cannot rebalance {what}: {why}"
        )));
    } else if !r.dry_run {
        let mut orders = BTreeMap::new();
        for (spread, plan) in all
            .iter()
            .zip(&plans)
            .filter(|(_, plan)| plan.refusal.is_empty())
        {
            let before = running(&plan.table).map(|running| &running.order);
            let order = RebalanceOrder {
                idle: before
                    .filter(|_| r.idle_ms.is_none())
                    .map_or(idle, |order| order.idle),
                servers: spread.servers_in_service(),
                closes_idle: r.close_idle,
            };
            // A repeated command restarts the rebalancing only if it asks for something else.
            let is_wanted = before.map_or(plan.moves > 0, |before| {
                let changes_closing = before.closes_idle != order.closes_idle;
                before.idle != order.idle
                    || (changes_closing && (r.close_idle || r.idle_ms.is_some()))
            });
            if is_wanted {
                orders.insert(plan.table.clone(), order);
            }
        }
        if !orders.is_empty() {
            cx.propose_at(now, &r.by, r.asked.as_ref(), Command::Rebalance(orders))
                .await?;
        }
    }
    spreads::add_progress(cx, &cx.consensus.facts(), &mut plans);
    Ok(pb::RebalanceReply { spreads: plans })
}

/// The stick table of a backend or a group. An empty name means all tables.
fn table_of<'f>(facts: &'f Facts, name: &str) -> Result<Option<&'f str>, RequestError> {
    if name.is_empty() {
        return Ok(None);
    }
    let group = facts.config.groups.iter().find(|g| g.name == name);
    let name = group
        .and_then(|g| g.members.first())
        .map_or(name, |m| &m.backend);
    let Some(backend) = facts.config.backends.iter().find(|b| b.name == name) else {
        return Err(RequestError::not_found(format!("unknown backend {name}")));
    };
    match &backend.persistence {
        Some(persistence) => Ok(Some(&persistence.table)),
        None => Err(RequestError::failed_precondition(format!(
            "backend {name} has no sticky sessions, so it needs no rebalancing"
        ))),
    }
}
