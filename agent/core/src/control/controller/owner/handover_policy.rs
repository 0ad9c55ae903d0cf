//! Decides when a leader hands over without a user's request. The [parent module](super) states
//! the order of precedence.

use super::{application, shortage, successor};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::carry_over::{self, ResetCause};
use crate::control::controller::context::Context;
use crate::control::controller::{HandoverReason, ObstacleKind, Urgency};
use crate::control::drill;
use crate::control::survivor::SegmentFault;
use crate::model::{AdminState, Failback, Role};
use std::time::Duration;

/// A new leader waits this long before it fails back to the preferred node.
const FAILBACK_DELAY: Duration = Duration::from_secs(2);
/// A browser that has begun a patch through the VIP gets its page before the VIP moves.
const PATCH_DELAY: Duration = Duration::from_millis(500);
/// How long a leader that is cut off waits before it tries a node that reaches no gateway either.
const BLIND_HANDOVER_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct HandoverPolicy {
    /// Since when the preferred node has been able to take over.
    preferred_since: Option<Instant>,
    /// Since when this leader has heard a successor, but no quorum.
    minority_since: Option<Instant>,
}

impl HandoverPolicy {
    pub fn decide(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
    ) -> Option<(Option<NodeId>, HandoverReason)> {
        let settled = now.saturating_since(cx.led_since) > cx.settings.failover_timeout * 2;
        if log_is_stuck(cx, now) {
            return Some((
                successor::choose(cx, Urgency::Forced),
                HandoverReason::LogStuck,
            ));
        }
        let lacks_quorum = settled
            && now.saturating_since(cx.quorum_seen) > cx.settings.failover_timeout * 2
            && successor::choose(cx, Urgency::Advisable).is_some();
        self.minority_since = lacks_quorum.then(|| self.minority_since.unwrap_or(now));
        // After a pause, the first grant arrives just before those that complete the quorum.
        if self
            .minority_since
            .is_some_and(|since| now >= since + cx.settings.failover_timeout / 2)
        {
            return Some((None, HandoverReason::NoLeaseQuorum));
        }
        if cx.raft.applied_term != cx.raft.term || cx.survival.is_newly_elected(now) {
            return None;
        }
        if let Some(survivor) = successor::survivor(cx, now) {
            return Some((Some(survivor), HandoverReason::Survivor));
        }
        let wanted = if cx.own.never_owns_vip() {
            HandoverReason::NotEligible(cx.own.why_not.clone())
        } else if cx.settings.role == Role::Witness {
            HandoverReason::Witness
        } else if !cx.own.eligible
            && (settled || cx.ownership.holding().is_none_or(|h| h.last_resort))
            && !shortage::delays_handover(cx, now)
        {
            // A leader that has never been able to serve only prolongs the outage by waiting.
            let why = cx.own.why_not.clone();
            if shortage::began_as_leader(cx).is_some() {
                HandoverReason::Shortage(why)
            } else {
                HandoverReason::NotEligible(why)
            }
        } else if is_worse_connected_than_successor(cx, now) {
            HandoverReason::NotEligible(SegmentFault::NoHost.to_string())
        } else if let Some(order) = cx
            .facts
            .node_admin
            .get(&cx.settings.me)
            .filter(|a| a.state == AdminState::Maintenance)
        {
            let to = successor::choose(cx, Urgency::Needed);
            let to = to.filter(|to| !successor::may_lack_beacon(cx, now, *to));
            let (who, node) = (order.by.clone(), cx.facts.node_name(cx.settings.me));
            return to.map(|to| (Some(to), HandoverReason::Administrative { who, node }));
        } else if let Some((to, reason)) = early_handover(cx, now) {
            return Some((Some(to), reason));
        } else if let Some((to, reason)) = application::handover(cx, now) {
            return Some((Some(to), reason));
        } else {
            return self
                .failback(cx, now)
                .map(|to| (Some(to), HandoverReason::Failback));
        };
        // A last resort must wait until every eligible node has had the time to report.
        let urgency = if settled {
            successor::urgency_of_ineligible(cx)
        } else {
            Urgency::Forced
        };
        successor::choose(cx, urgency).map(|to| (Some(to), wanted))
    }

    fn failback(&mut self, cx: &Context<'_>, now: Instant) -> Option<NodeId> {
        let Failback::Auto { prefer, hold_down } = &cx.facts.config.failback else {
            return None;
        };
        let preferred = cx.facts.member_named(prefer)?.id;
        if !successor::accepts(cx, preferred, Urgency::Optional) || drill::is_running(&cx.facts) {
            self.preferred_since = None;
            return None;
        }
        let since = *self.preferred_since.get_or_insert(now);
        (now.saturating_since(since) >= *hold_down
            && now.saturating_since(cx.led_since) > FAILBACK_DELAY)
            .then_some(preferred)
    }
}

/// Whether this node finishes its connections after a handover. If its network or its proxy may be
/// the reason, the clients are better off with a reset.
pub fn carries_over(cx: &Context<'_>, to: NodeId, reason: &HandoverReason) -> bool {
    let has_working_path = match reason {
        HandoverReason::Operator(_)
        | HandoverReason::Shutdown
        | HandoverReason::Shortage(_)
        | HandoverReason::Administrative { .. }
        | HandoverReason::Drained
        | HandoverReason::Warming
        | HandoverReason::Patch
        | HandoverReason::Restart
        | HandoverReason::Failback
        | HandoverReason::LogStuck => true,
        HandoverReason::NotEligible(_) => cx.own.obstacle == ObstacleKind::Disk,
        HandoverReason::Witness
        | HandoverReason::Survivor
        | HandoverReason::NoLeaseQuorum
        | HandoverReason::Unreachable(_) => false,
    };
    has_working_path && check_carry_over(cx, to).is_ok()
}

pub fn check_carry_over(cx: &Context<'_>, to: NodeId) -> Result<(), ResetCause> {
    carry_over::check_cluster(&cx.facts)?;
    if !cx.own.can_carry_over {
        return Err(ResetCause::Node(cx.settings.me));
    }
    let is_able = cx.report_of(to).is_some_and(|r| r.can_carry_over);
    is_able.then_some(()).ok_or(ResetCause::Node(to))
}

/// The handover with which this node begins to empty its machine. Where the move would reset the
/// connections, the VIP stays until the jobs have ended.
fn early_handover(cx: &Context<'_>, now: Instant) -> Option<(NodeId, HandoverReason)> {
    let me = cx.settings.me;
    // With the record, the next owner avoids this machine before it has any report.
    let is_recorded = cx
        .facts
        .restarts
        .get(&me)
        .is_some_and(|r| r.is_shutting_down);
    let is_new = |since| (since..since + PATCH_DELAY).contains(&cx.wall);
    // A hook restarts only an application, and the proxy keeps running.
    let is_hook = cx.facts.has_hook_turn(me);
    let reason = if cx.own.is_shutting_down && is_recorded && !is_hook {
        HandoverReason::Restart
    } else if cx.facts.is_being_emptied(me) && !is_new(cx.facts.node_admin[&me].since) {
        HandoverReason::Patch
    } else {
        return None;
    };
    let to = successor::choose(cx, Urgency::Planned)?;
    let is_harmless = carry_over::may_move_first(&cx.facts.config) && carries_over(cx, to, &reason);
    (is_harmless && successor::is_answering(cx, to) && !successor::may_lack_beacon(cx, now, to))
        .then_some((to, reason))
}

/// Whether the log has stalled for so long that another leader should try. An owner without a
/// successor keeps serving.
pub fn log_is_stuck(cx: &Context<'_>, now: Instant) -> bool {
    cx.raft.committed < cx.raft.last_log
        && now.saturating_since(cx.log_moved) > cx.settings.log_stall_max
        && (cx.ownership.holding().is_none() || successor::choose(cx, Urgency::Forced).is_some())
}

/// Whether nothing answers this leader on the segment, and its successor is worth a try.
fn is_worse_connected_than_successor(cx: &Context<'_>, now: Instant) -> bool {
    cx.survival.is_cut_off(now)
        && successor::choose(cx, Urgency::Forced)
            .is_some_and(|to| !cx.reaches_no_host(to) || now > cx.led_since + BLIND_HANDOVER_AFTER)
}
