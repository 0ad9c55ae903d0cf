//! Administrative state: drain and maintenance, the maintenance lock, scheduled maintenance, health
//! overrides and weights.

mod carried;
mod devices;
pub(crate) mod leadership;
pub(crate) mod sessions;
pub(crate) mod sticky;

use crate::actions::hooks::resume_hook;
use crate::actions::{action_report, incident_command, manual_run_command};
use crate::context::{Context, Destination};
use crate::error::{RequestError, rejection_error};
use crate::trust::message_reply;
use crate::validate::{fits, optional, reason_fits, target};
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::control::controller::Controller;
use ha_core::model::{AdminState, StickyPolicy};
use ha_core::routing::guard;
use ha_core::routing::usability::Usability;
use ha_core::routing::view::Routes;
use ha_core::state::command::{
    AdminChange, AdminTarget, Command, HealthOverride, Outcome, Rejection,
};
use ha_core::state::overlay::Overlay;
use ha_core::state::stored_text::reword;
use ha_core::state::{
    ClusterState, Facts, MaintenancePlan, PLAN_DURATION_MAX, PLAN_PAST_MAX, PlanStep,
    PlannedMaintenance, Weight, placement,
};
use ha_node::shutdown::Preparation;
use ha_os::service::JOBS_WAIT;
use ha_proto::control as pb;
use ha_proto::control::adjust_request::What;
use std::time::Duration;

/// Longest owner and purpose of the maintenance lock, in bytes.
const LOCK_WORDS_MAX: usize = 256;
/// Longest lifetime of the maintenance lock without renewal.
const LOCK_TTL_MAX: Duration = Duration::from_secs(86_400);
/// How far ahead maintenance can be scheduled.
const AHEAD_MAX: Duration = Duration::from_secs(366 * 86_400);
/// HAProxy's largest weight, and also the largest percentage.
const WEIGHT_MAX: u16 = 256;

pub(crate) async fn set_state(
    cx: &Context,
    r: pb::SetStateRequest,
    to: Destination,
) -> Result<pb::SetStateReply, RequestError> {
    let facts = cx.consensus.facts();
    let change = StateChange::parse(cx, &r)?;
    let target = change.target.clone();
    let began = cx.env.clock.wall();
    if let Some(before) = cx.earlier_result(began, r.asked.as_ref()) {
        return Ok(state_reply(cx, &target, &before?));
    }
    if to == Destination::RaftLog {
        change.guard(cx, r.yes).await?;
    }
    let command = change.into_command();
    let outcome = cx
        .submit(to, began, &r.by, r.asked.as_ref(), command)
        .await?;
    let mut reply = state_reply(cx, &target, &outcome);
    if to == Destination::Survivor {
        (reply.in_memory, reply.began_ms, reply.order) = (true, began.0, facts.order_of(&target));
    }
    Ok(reply)
}

/// Fails as [`set_state`] would on the leader, but changes nothing.
pub(crate) async fn check_state(cx: &Context, r: &pb::SetStateRequest) -> Result<(), RequestError> {
    let change = StateChange::parse(cx, r)?;
    change.guard(cx, r.yes).await?;
    let mut copy = ClusterState {
        facts: cx.consensus.facts(),
        ..ClusterState::default()
    };
    let result = copy.apply(&change.into_command().stamp(cx.env.clock.wall(), ""));
    result.map(drop).map_err(|why| rejection_error(&why))
}

/// A valid [`pb::SetStateRequest`].
struct StateChange {
    target: AdminTarget,
    order: AdminChange,
    force: bool,
    expect: Option<u64>,
}

impl StateChange {
    fn parse(cx: &Context, r: &pb::SetStateRequest) -> Result<StateChange, RequestError> {
        let facts = cx.consensus.facts();
        reason_fits(&r.reason)?;
        fits("lock", &r.lock, LOCK_WORDS_MAX)?;
        let mut target = target(&facts, &r.target)?;
        let mut expect = r.expect_order;
        if r.state == "drain" && r.target.parse::<std::net::IpAddr>().is_ok() {
            let rest = without_maintenance(&facts, &target);
            if expect == Some(facts.order_of(&target)) {
                expect = Some(facts.order_of(&rest));
            }
            target = rest;
        }
        let order = AdminChange {
            state: admin_state(&r.state)?,
            sticky: match r.sticky.as_str() {
                "" | "honour" => StickyPolicy::Honour,
                "move" => StickyPolicy::Move,
                other => {
                    return Err(RequestError::invalid_argument(format!(
                        "invalid sticky policy {other:?}: use honour or move"
                    )));
                }
            },
            deadline: (r.deadline_ms > 0)
                .then(|| cx.env.clock.wall() + Duration::from_millis(r.deadline_ms)),
            then: optional(&r.then, admin_state)?,
            reason: r.reason.clone(),
            lock: r.lock.clone(),
        };
        Ok(StateChange {
            target,
            order,
            force: r.force,
            expect,
        })
    }

    /// Refuses by what only the leader knows. `apply` has the other guards.
    async fn guard(&self, cx: &Context, is_confirmed: bool) -> Result<(), RequestError> {
        if self.order.state == AdminState::Ready || self.force {
            return Ok(());
        }
        guard_last_server(cx, &self.target, Some(&self.order.lock)).await?;
        if is_confirmed {
            return Ok(());
        }
        // A working server remains, so one failed check of another must not stop a script.
        let mut overlay = cx.overlay().await;
        overlay.failing.clone_from(&overlay.findings.stopped);
        overlay.findings.failing_beside_restart.clear();
        let facts = cx.consensus.facts();
        let known = guard::with_failures(&facts, &overlay);
        let known = known.as_ref().map_or(&*facts, |known| &known.facts);
        let checks = cx.ask_per_server(Controller::check_report).await;
        let is_unanswered = |id: ServerId| checks.get(&id).is_some_and(|c| c.is_unanswered);
        let short = known.shortages(
            &self.target,
            &self.order,
            cx.env.clock.wall(),
            is_unanswered,
        );
        if short.is_empty() {
            return Ok(());
        }
        let short: Vec<String> = short.iter().map(ToString::to_string).collect();
        Err(RequestError::confirm(short.join("; ")))
    }

    fn into_command(self) -> Command {
        Command::SetAdmin {
            target: self.target,
            order: self.order,
            force: self.force,
            expect: self.expect,
        }
    }
}

/// Refuses to take out the last server that works. A request that must also wait for its turn has a
/// `lock`, which may be empty. The refusal then names both causes, because `--force` overrules both.
async fn guard_last_server(
    cx: &Context,
    target: &AdminTarget,
    lock: Option<&str>,
) -> Result<(), RequestError> {
    let facts = cx.consensus.facts();
    let known = guard::with_failures(&facts, &cx.overlay().await);
    let refusal = guard::refusal(&facts, known.as_ref(), target);
    let turn = lock.map(|lock| facts.check_turn(target, lock, cx.env.clock.wall()));
    let Some(Err(other)) = turn else {
        return refusal.map_or(Ok(()), |refusal| Err(rejection_error(&refusal)));
    };
    // `apply` would stop at the other cause.
    let refusal = refusal.or_else(|| facts.check_last_server(target).err());
    let Some(Rejection::LastServer { backend }) = refusal else {
        return Ok(());
    };
    let text = format!("backend {backend} would have no usable server left; {other}");
    Err(RequestError::needs_force(text))
}

/// The drain of a machine must not end the maintenance of some of its servers.
fn without_maintenance(facts: &Facts, target: &AdminTarget) -> AdminTarget {
    let AdminTarget::Servers(ids) = target else {
        return target.clone();
    };
    let mut rest = ids.clone();
    rest.retain(|id| {
        facts
            .server_admin
            .get(id)
            .is_none_or(|own| own.state != AdminState::Maintenance)
    });
    AdminTarget::Servers(if rest.is_empty() { ids.clone() } else { rest })
}

/// Needs no quorum and no lock, because nothing can refuse a shutdown.
pub(crate) async fn prepare_shutdown(
    cx: &Context,
    r: pb::PrepareShutdownRequest,
) -> Result<pb::PrepareShutdownReply, RequestError> {
    let result = if r.cancel {
        cx.consensus.cancel_shutdown();
        Preparation::Cancelled
    } else {
        tracing::info!(by = r.by, "a shutdown was announced");
        cx.consensus.prepare_shutdown(&cx.driver, JOBS_WAIT).await
    };
    Ok(pb::PrepareShutdownReply {
        node: cx.member.name.clone(),
        result: result.word().to_owned(),
    })
}

/// Acquires, renews or releases the maintenance lock.
pub(crate) async fn lock(cx: &Context, r: pb::LockRequest) -> Result<pb::TrustReply, RequestError> {
    if r.owner.is_empty() || r.owner.len() > LOCK_WORDS_MAX || r.purpose.len() > LOCK_WORDS_MAX {
        return Err(RequestError::invalid_argument(format!(
            "invalid lock owner or purpose: use 1 to {LOCK_WORDS_MAX} bytes"
        )));
    }
    if r.release {
        let command = Command::Unlock { owner: r.owner };
        cx.propose_once(&r.by, r.asked.as_ref(), command).await?;
        return Ok(message_reply("maintenance lock released".to_owned()));
    }
    let ttl = Duration::from_millis(r.ttl_ms);
    if ttl.is_zero() || ttl > LOCK_TTL_MAX {
        return Err(RequestError::invalid_argument(format!(
            "invalid ttl {ttl:?}: use more than 0 and at most {LOCK_TTL_MAX:?}"
        )));
    }
    let command = Command::Lock {
        owner: r.owner,
        purpose: r.purpose,
        expires: cx.env.clock.wall() + ttl,
    };
    cx.propose_once(&r.by, r.asked.as_ref(), command).await?;
    Ok(message_reply(format!(
        "maintenance lock acquired for {ttl:?}"
    )))
}

fn state_reply(cx: &Context, target: &AdminTarget, outcome: &Outcome) -> pb::SetStateReply {
    let facts = cx.consensus.facts();
    // Servers that were removed in the meantime are left out.
    let servers = facts.servers_of(target).unwrap_or_default();
    let places: Vec<_> = placement::all(&facts)
        .filter(|place| servers.contains(&place.name()))
        .collect();
    let of_vips = facts.config.virtual_ips.iter().map(|v| v.floating.warmup);
    let of_vips = of_vips.filter(|_| facts.config.is_failover_only());
    let warmup = places
        .iter()
        .map(|place| place.server.warmup)
        .chain(of_vips)
        .max();
    let (since, number) = match outcome {
        Outcome::Ordered { since, number } => (since.0, *number),
        _ => (0, 0),
    };
    pb::SetStateReply {
        sticky_clients: sticky::clients_of(cx, places.iter().map(|place| place.id)),
        warmup_ms: warmup.map_or(0, ha_core::base::units::millis),
        servers,
        began_ms: since,
        order: number,
        in_memory: false,
    }
}

fn admin_state(word: &str) -> Result<AdminState, RequestError> {
    match word {
        "ready" => Ok(AdminState::Ready),
        "drain" => Ok(AdminState::Drain),
        "maint" | "maintenance" => Ok(AdminState::Maintenance),
        other => Err(RequestError::invalid_argument(format!(
            "invalid state {other:?}: use ready, drain or maint"
        ))),
    }
}

pub(crate) async fn plan(cx: &Context, r: pb::PlanRequest) -> Result<pb::PlanReply, RequestError> {
    reason_fits(&r.reason)?;
    let target = target(&cx.consensus.facts(), &r.target)?;
    if r.cancel {
        let command = Command::Unplan(target);
        cx.propose_once(&r.by, r.asked.as_ref(), command).await?;
        return Ok(pb::PlanReply { planned: None });
    }
    let order = maintenance_plan(&r, target.clone(), cx.env.clock.wall())?;
    let command = Command::Plan(order);
    cx.propose_once(&r.by, r.asked.as_ref(), command).await?;
    let facts = cx.consensus.facts();
    let mut plans = facts.planned.iter();
    let planned = plans.find(|p| p.order.target == target && p.order.from.0 == r.from_ms);
    Ok(pb::PlanReply {
        planned: planned.map(|plan| plan_status(&facts, plan)),
    })
}

fn maintenance_plan(
    r: &pb::PlanRequest,
    target: AdminTarget,
    now: Timestamp,
) -> Result<MaintenancePlan, RequestError> {
    let wrong = |why: String| Err(RequestError::invalid_argument(why));
    let (from, lasts) = (Timestamp(r.from_ms), Duration::from_millis(r.lasts_ms));
    if lasts.is_zero() || lasts > PLAN_DURATION_MAX {
        return wrong(format!(
            "invalid duration: a window must last longer than 0 and at most {} days",
            PLAN_DURATION_MAX.as_secs() / 86_400
        ));
    }
    if now.saturating_since(from) > PLAN_PAST_MAX || from.saturating_since(now) > AHEAD_MAX {
        return wrong(format!(
            "invalid start time {from}: use a time within the next year (the leader's clock reads {now})"
        ));
    }
    let drain = Timestamp(r.from_ms.saturating_sub(r.drain_ms));
    Ok(MaintenancePlan {
        target,
        drain,
        from,
        until: from + lasts,
        reason: r.reason.clone(),
    })
}

/// All scheduled maintenance, earliest first.
pub(crate) fn scheduled_maintenance(
    facts: &Facts,
    overlay: &Overlay,
    wall: Timestamp,
) -> Vec<pb::PlannedMaintenance> {
    let known = std::cell::LazyCell::new(|| guard::with_failures(facts, overlay));
    let mut plans = Vec::new();
    for plan in facts.planned.iter() {
        let mut status = plan_status(facts, plan);
        // The Raft log has no reason for a step that the owner has not proposed.
        if plan.is_due(wall) && guard::refusal(facts, known.as_ref(), &plan.order.target).is_some()
        {
            status.waits = "the other servers of a backend are failing".to_owned();
        }
        plans.push(status);
    }
    plans
}

fn plan_status(facts: &Facts, plan: &PlannedMaintenance) -> pb::PlannedMaintenance {
    pb::PlannedMaintenance {
        target: facts.target_names(&plan.order.target).name(),
        drain_at_ms: plan.order.drain.0,
        from_ms: plan.order.from.0,
        until_ms: plan.order.until.0,
        state: match plan.step {
            PlanStep::Planned => "planned",
            PlanStep::Drains(_) => "drains",
            PlanStep::Out(_) => "out",
        }
        .to_owned(),
        waits: reword(&plan.waits).into_owned(),
        by: plan.by.clone(),
        reason: plan.order.reason.clone(),
    }
}

pub(crate) async fn adjust(
    cx: &Context,
    r: pb::AdjustRequest,
    to: Destination,
) -> Result<pb::AdjustReply, RequestError> {
    match r.what {
        Some(What::HookGoesOn(_)) => adjust_other(cx, &r, resume_hook(&r)).await,
        Some(What::IncidentRetry(_) | What::IncidentForget(_)) => {
            adjust_other(cx, &r, incident_command(&r)?).await
        }
        Some(What::RunAction(ref action)) => {
            let action = action.clone();
            let node = cx.find_member(&r.target)?;
            let earlier = cx.earlier_result(cx.env.clock.wall(), r.asked.as_ref());
            let mut r = r;
            if r.interrupts && !r.force && earlier.is_none() {
                guard_last_server(cx, &AdminTarget::Node(node.id), Some(&r.lock)).await?;
                r.force = is_repair(cx, node.id, &action, &r.lock).await;
            }
            adjust_other(cx, &r, manual_run_command(&r, node.id)?).await
        }
        _ => adjust_servers(cx, r, to).await,
    }
}

/// Whether a service action is refused only because of work on another node, although a server of
/// `node` has failed. The action leaves the quorum alone, and the wait would prolong the fault.
async fn is_repair(cx: &Context, node: NodeId, action: &str, lock: &str) -> bool {
    let facts = cx.consensus.facts();
    let turn = facts.check_turn(&AdminTarget::Node(node), lock, cx.env.clock.wall());
    if turn.is_ok() || facts.admin_of(node) != AdminState::Ready {
        return false;
    }
    let Ok(status) = cx.controller_status(cx.env.clock.now()).await else {
        return false;
    };
    let offer = action_report(&status, node).and_then(|report| report.offers.get(action));
    let usabilities = Routes::from_facts(&facts, &cx.overlay().await).usabilities();
    let mut own = placement::on_node(&facts, node).filter_map(|place| usabilities.get(&place.id));
    offer.is_some_and(|offer| offer.is_service)
        && own.any(|usability| usability.fails() || *usability == Usability::Down)
}

/// Proposes an adjustment that concerns a hook, an incident or an action.
async fn adjust_other(
    cx: &Context,
    r: &pb::AdjustRequest,
    command: Command,
) -> Result<pb::AdjustReply, RequestError> {
    let began = cx.env.clock.wall();
    let reply = |outcome: Outcome| pb::AdjustReply {
        incident: match outcome {
            Outcome::Incident(number) => number,
            _ => 0,
        },
        ..pb::AdjustReply::default()
    };
    let outcome = cx.recall_or_propose(began, &r.by, r.asked.as_ref(), command);
    outcome.await.map(reply)
}

async fn adjust_servers(
    cx: &Context,
    r: pb::AdjustRequest,
    to: Destination,
) -> Result<pb::AdjustReply, RequestError> {
    let facts = cx.consensus.facts();
    let servers = servers_of(&facts, &r.target)?;
    let began = cx.env.clock.wall();
    let reply = || pb::AdjustReply {
        servers: facts
            .servers_of(&AdminTarget::Servers(servers.clone()))
            .unwrap_or_default(),
        incident: 0,
        in_memory: to == Destination::Survivor,
    };
    if let Some(before) = cx.earlier_result(began, r.asked.as_ref()) {
        return before.map(|_| reply());
    }
    let servers = servers.clone();
    let command = match r.what {
        Some(What::Override(o)) => {
            reason_fits(&o.reason)?;
            if to == Destination::RaftLog && !o.up && !r.force {
                guard_last_server(cx, &AdminTarget::Servers(servers.clone()), None).await?;
            }
            let until = Duration::from_millis(o.ends_after_ms);
            let order = HealthOverride {
                up: o.up,
                until: (!until.is_zero()).then(|| began + until),
                reason: o.reason,
            };
            Command::Override {
                servers,
                order: Some(order),
                force: r.force,
            }
        }
        Some(What::EndOverride(_)) => Command::Override {
            servers,
            order: None,
            force: r.force,
        },
        Some(What::Weight(text)) => Command::SetWeight {
            servers,
            weight: Some(weight(&text)?),
        },
        Some(What::EndWeight(_)) => Command::SetWeight {
            servers,
            weight: None,
        },
        _ => {
            return Err(RequestError::invalid_argument(
                "nothing to change: specify an override or a weight",
            ));
        }
    };
    cx.submit(to, began, &r.by, r.asked.as_ref(), command)
        .await?;
    Ok(reply())
}

/// Resolves a target to servers. A node stands for all servers on it.
fn servers_of(facts: &Facts, text: &str) -> Result<Vec<ServerId>, RequestError> {
    let servers = match target(facts, text)? {
        AdminTarget::Servers(servers) => servers,
        AdminTarget::Node(node) => placement::on_node(facts, node).map(|p| p.id).collect(),
    };
    if servers.is_empty() {
        return Err(RequestError::not_found(format!("no server runs on {text}")));
    }
    Ok(servers)
}

fn weight(text: &str) -> Result<Weight, RequestError> {
    let number = |digits: &str| digits.parse().ok().filter(|n: &u16| *n <= WEIGHT_MAX);
    let weight = match text.strip_suffix('%') {
        Some(percent) => number(percent).map(Weight::Percent),
        None => number(text).map(Weight::Absolute),
    };
    weight.ok_or_else(|| {
        RequestError::invalid_argument(format!(
            "invalid weight {text:?}: use 0 to {WEIGHT_MAX}, or 0% to {WEIGHT_MAX}% of the configured weight"
        ))
    })
}
