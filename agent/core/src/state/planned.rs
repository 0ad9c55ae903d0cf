//! Planned maintenance, which begins and ends automatically under any leader.
//!
//! ```text
//!   Planned --drain--> Drains --from--> Out --until--> ready, plan removed
//!      `--------a user sets another state, or cancels--------> plan removed
//! ```
//!
//! A step is rejected if another node is out or a backend would have no server left. The plan then
//! records the reason and retries until its end time.
//!
//! A window returns only what it has taken out. What a user has taken out stays that user's.

use super::{Facts, plain};
use crate::base::time::{Timestamp, outlasting};
use crate::model::{AdminState, StickyPolicy};
use crate::state::command::{AdminChange, AdminTarget, CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::{AdminRecord, stored_text};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// Limit on concurrent plans.
pub const PLANNED_MAX: usize = 64;
/// Limit on a plan's duration. Longer maintenance must be started and ended manually.
pub const PLAN_DURATION_MAX: Duration = Duration::from_secs(7 * 86_400);
/// How far in the past a new window may start, for the caller's clock and for network delay.
pub const PLAN_PAST_MAX: Duration = Duration::from_secs(60);
/// A window that a user starts "now" begins within this time, and without a drain.
const ON_TIME: Duration = outlasting(65, &[PLAN_PAST_MAX]);

/// A maintenance window requested by a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MaintenancePlan {
    pub target: AdminTarget,
    /// When the drain begins.
    pub drain: Timestamp,
    /// When the maintenance begins.
    pub from: Timestamp,
    /// When the target becomes ready again.
    pub until: Timestamp,
    /// Shown to other users.
    pub reason: String,
}

/// A plan and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedMaintenance {
    pub number: u64,
    pub order: MaintenancePlan,
    pub by: String,
    pub step: PlanStep,
    /// Why the due step was rejected, or empty. This is a stored text.
    pub waits: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum PlanStep {
    Planned,
    /// Draining since this time. Any other change to the target ends the plan.
    Drains(Timestamp),
    /// In maintenance since this time.
    Out(Timestamp),
}

impl PlannedMaintenance {
    /// When its next step is due.
    pub const fn next(&self) -> Timestamp {
        match self.step {
            PlanStep::Planned => self.order.drain,
            PlanStep::Drains(_) => self.order.from,
            PlanStep::Out(_) => self.order.until,
        }
    }

    pub fn is_due(&self, at: Timestamp) -> bool {
        at >= self.next()
    }
}

impl Facts {
    /// Adds a plan. It replaces an overlapping plan for the same target that has not begun.
    pub(super) fn plan(
        &mut self,
        order: &MaintenancePlan,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.servers_of(&order.target)?;
        let same = |p: &PlannedMaintenance| {
            let together = p.order.drain < order.until && order.drain < p.order.until;
            p.order.target == order.target && together
        };
        let what = self.target_names(&order.target);
        if self
            .planned
            .iter()
            .any(|p| same(p) && p.step != PlanStep::Planned)
        {
            return Err(Rejection::PlanUnderWay(what.name()));
        }
        let mut planned = Vec::clone(&self.planned);
        planned.retain(|p| !same(p));
        if planned.len() >= PLANNED_MAX {
            let what = stored_text::TABLE_PLANS.stored.to_owned();
            return Err(Rejection::TooMany(what, PLANNED_MAX as u64));
        }
        self.plans_made += 1;
        planned.push(PlannedMaintenance {
            number: self.plans_made,
            order: order.clone(),
            by: by.to_owned(),
            step: PlanStep::Planned,
            waits: String::new(),
        });
        planned.sort_by_key(|p| (p.order.from, p.number));
        self.planned = Arc::new(planned);
        let event = EventKind::MaintenancePlanned {
            target: what,
            from: order.from,
            until: order.until,
            reason: order.reason.clone(),
        };
        self.event(at, event, by);
        Ok(Outcome::Done)
    }

    /// Ends the plans that a user's change of `target` has made pointless.
    pub(super) fn end_superseded_plans(&mut self, target: &AdminTarget, at: Timestamp) {
        let is_superseded = |p: &&PlannedMaintenance| match p.step {
            PlanStep::Planned => p.order.target == *target && !p.waits.is_empty(),
            _ => self.keeps_reasons_apart() && self.share_of(p).is_none(),
        };
        let superseded: Vec<_> = self.planned.iter().filter(is_superseded).cloned().collect();
        for plan in superseded {
            let why = stored_text::PLAN_SUPERSEDED.stored;
            self.end_plan(&plan, why, at, "");
        }
    }

    /// Cancels the target's next plan, and ends the maintenance if it has begun.
    pub(super) fn unplan(
        &mut self,
        target: &AdminTarget,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let Some(plan) = self.planned.iter().find(|p| p.order.target == *target) else {
            let target = self.target_names(target);
            return Err(Rejection::NothingPlanned(target.name()));
        };
        let plan = plan.clone();
        if plan.step != PlanStep::Planned
            && let Some(share) = self.share_of(&plan)
        {
            self.set_ready(&plan, &share, at, by)?;
        }
        self.end_plan(&plan, "it was cancelled", at, by);
        Ok(Outcome::Done)
    }

    /// Performs the step that is due at `at`. The leader repeats the command until it succeeds.
    pub(super) fn advance_plan(&mut self, number: u64, at: Timestamp) -> CommandResult {
        let found = self.planned.iter().position(|p| p.number == number);
        let Some(plan) = found.map(|n| self.planned[n].clone()) else {
            return Ok(Outcome::Done);
        };
        if !plan.is_due(at) {
            return Ok(Outcome::Done);
        }
        if self.servers_of(&plan.order.target).is_err() {
            self.end_plan(&plan, stored_text::PLAN_TARGET_REMOVED.stored, at, "");
            return Ok(Outcome::Done);
        }
        // The drain of a rolling restart is no user's. The plan waits for its lock.
        let is_locked = self
            .maintenance
            .as_ref()
            .is_some_and(|lock| lock.expires > at);
        let may_begin = plan.step == PlanStep::Planned && at < plan.order.until && !is_locked;
        if may_begin && self.keeps_reasons_apart() {
            self.complete_drains(&plan, at);
        }
        let is_whole = plan.step == PlanStep::Planned && !may_begin;
        let share = self
            .share_of(&plan)
            .or_else(|| is_whole.then(|| plan.order.target.clone()));
        let Some(share) = share else {
            let why = stored_text::PLAN_SUPERSEDED.stored;
            self.end_plan(&plan, why, at, "");
            return Ok(Outcome::Done);
        };
        if at >= plan.order.until {
            if plan.step != PlanStep::Planned {
                self.set_ready(&plan, &share, at, &plan.by)?;
            }
            let why = match plan.step {
                PlanStep::Planned if plan.waits.is_empty() => stored_text::PLAN_MISSED.stored,
                PlanStep::Planned => stored_text::PLAN_BLOCKED.stored,
                _ => stored_text::PLAN_COMPLETED.stored,
            };
            self.end_plan(&plan, why, at, "");
            return Ok(Outcome::Done);
        }
        let (order, step) = self.next_step(&plan, at);
        let done = self.try_change(|next| next.order(&share, &order, false, None, at, &plan.by));
        let change = |p: &mut PlannedMaintenance| match &done {
            Ok(_) => (p.step, p.waits) = (step, String::new()),
            Err(refused) => p.waits = plain(&stored_reason(refused)),
        };
        if let Err(refused) = &done
            && plan.waits.is_empty()
        {
            let text = format!(
                "planned maintenance of {} waits: {}",
                self.target_names(&plan.order.target),
                stored_reason(refused)
            );
            let (kind, text) = ("admin".to_owned(), plain(&text));
            self.event(at, EventKind::Note { kind, text }, "");
        }
        let planned = Arc::make_mut(&mut self.planned);
        planned
            .iter_mut()
            .filter(|p| p.number == number)
            .for_each(change);
        Ok(Outcome::Done)
    }

    fn next_step(&self, plan: &PlannedMaintenance, at: Timestamp) -> (AdminChange, PlanStep) {
        let mut order = AdminChange {
            state: AdminState::Drain,
            reason: reason_of(plan),
            ..AdminChange::default()
        };
        if self.empties_alike() {
            order.sticky = StickyPolicy::Move;
        }
        if at < plan.order.from {
            return (order, PlanStep::Drains(at));
        }
        let drain_time = plan.order.from.saturating_since(plan.order.drain);
        // The owner's own guard and a lost quorum leave no reason in the plan.
        let is_late = !plan.waits.is_empty() || at > plan.order.from + ON_TIME;
        let was_blocked = plan.step == PlanStep::Planned && is_late;
        if self.empties_alike() && was_blocked && !drain_time.is_zero() {
            // The target still has all its jobs.
            order.deadline = Some(at + drain_time);
            order.then = Some(AdminState::Maintenance);
        } else {
            order.state = AdminState::Maintenance;
        }
        (order, PlanStep::Out(at))
    }

    /// Applies `change` only if it succeeds.
    fn try_change(&mut self, change: impl FnOnce(&mut Facts) -> CommandResult) -> CommandResult {
        let mut next = self.clone();
        let done = change(&mut next)?;
        *self = next;
        Ok(done)
    }

    fn set_ready(
        &mut self,
        plan: &PlannedMaintenance,
        share: &AdminTarget,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let ready = AdminChange {
            reason: reason_of(plan),
            ..AdminChange::default()
        };
        self.order(share, &ready, true, None, at, by)
    }

    /// The part of its target that a plan may change: what is in service before it begins, and then
    /// what is still in the state that it has set.
    fn share_of(&self, plan: &PlannedMaintenance) -> Option<AdminTarget> {
        let is_its = |record: Option<&AdminRecord>| match plan.step {
            PlanStep::Planned => record.is_none() || !self.keeps_reasons_apart(),
            PlanStep::Drains(since) | PlanStep::Out(since) => {
                record.is_some_and(|r| r.since == since)
            }
        };
        match &plan.order.target {
            AdminTarget::Node(node) => {
                is_its(self.node_admin.get(node)).then_some(AdminTarget::Node(*node))
            }
            AdminTarget::Servers(ids) => {
                let mut share = ids.clone();
                share.retain(|id| is_its(self.server_admin.get(id)));
                let is_enough =
                    share.len() == ids.len() || (self.keeps_reasons_apart() && !share.is_empty());
                is_enough.then_some(AdminTarget::Servers(share))
            }
        }
    }

    /// Makes a user's drains of the plan's target end in maintenance, so that the target is empty
    /// when the work begins. They remain that user's.
    fn complete_drains(&mut self, plan: &PlannedMaintenance, at: Timestamp) {
        let drain_time = plan.order.from.saturating_since(plan.order.drain);
        let deadline = plan.order.from.max(at + drain_time);
        let records: Vec<&mut AdminRecord> = match &plan.order.target {
            AdminTarget::Node(node) => Vec::from_iter(self.node_admin.get_mut(node)),
            AdminTarget::Servers(ids) => {
                let all = self.server_admin.iter_mut();
                Vec::from_iter(all.filter_map(|(id, record)| ids.contains(id).then_some(record)))
            }
        };
        for record in records {
            if record.ended.is_some() {
                record.state = AdminState::Maintenance;
            } else if record.state == AdminState::Drain {
                record.sticky = StickyPolicy::Move;
                record.then = Some(AdminState::Maintenance);
                record.deadline.get_or_insert(deadline);
            }
        }
    }

    fn end_plan(&mut self, plan: &PlannedMaintenance, why: &str, at: Timestamp, by: &str) {
        let event = EventKind::MaintenanceOver {
            target: self.target_names(&plan.order.target),
            why: why.to_owned(),
        };
        self.event(at, event, by);
        Arc::make_mut(&mut self.planned).retain(|p| p.number != plan.number);
    }
}

fn reason_of(plan: &PlannedMaintenance) -> String {
    match plan.order.reason.as_str() {
        "" => "planned maintenance".to_owned(),
        reason => format!("planned maintenance: {reason}"),
    }
}

/// Why a step was rejected, as a stored text. The message of a [`Rejection`] may change between
/// versions, so it must not be stored.
fn stored_reason(rejection: &Rejection) -> String {
    match rejection {
        Rejection::LastServer { backend } => stored_text::BLOCKED_BY_LAST_SERVER.fill(&[backend]),
        Rejection::OtherNodeOut { node, by } => {
            stored_text::BLOCKED_BY_NODE.fill(&[node, by, node])
        }
        Rejection::Locked {
            by,
            purpose,
            seconds,
        } => stored_text::BLOCKED_BY_LOCK.fill(&[by, purpose, seconds]),
        // Unreachable: the target exists, and a plan expects no change number.
        other => other.to_string(),
    }
}
