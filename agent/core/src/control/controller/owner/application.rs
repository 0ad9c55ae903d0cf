//! Keeps the VIP away from a node whose application is warming up or drained.
//!
//! Both are preferences. Such a node stays eligible, and serves if no better node can.

use super::candidate::{Candidate, Urgency};
use super::successor;
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::HandoverReason;
use crate::control::controller::context::Context;
use crate::model::AdminState;
use crate::state::command::DrainEnd;

/// The handover of an owner whose drain has reached its deadline, or of a leader that has just
/// been elected although another node would serve better.
pub fn handover(cx: &Context<'_>, now: Instant) -> Option<(NodeId, HandoverReason)> {
    let me = cx.settings.me;
    if cx.is_draining_owner() {
        cx.facts
            .node_admin
            .get(&me)
            .filter(|drain| drain.ended == Some(DrainEnd::Deadline))?;
        let to = successor::choose(cx, Urgency::Planned)?;
        return (!successor::may_lack_beacon(cx, now, to)).then_some((to, HandoverReason::Drained));
    }
    if !is_reluctant(cx, now) {
        return None;
    }
    let to = successor::choose(cx, Urgency::Forced)?;
    let reason = if cx.facts.admin_of(me) == AdminState::Ready {
        HandoverReason::Warming
    } else {
        HandoverReason::Drained
    };
    Candidate::of(cx, to)
        .serves_better(cx)
        .then_some((to, reason))
}

/// Whether a new leader leaves the VIP alone, because it is about to hand over or a better node
/// may still report. Taking the VIP first would run `on_gain` and accept jobs.
pub fn defers_takeover(cx: &Context<'_>, now: Instant) -> bool {
    let awaits_reports = || {
        now.saturating_since(cx.led_since) < cx.settings.lease_every
            && cx
                .other_voters()
                .any(|n| !cx.term.reports.contains_key(&n) && Some(n) != cx.leaders.previous())
    };
    is_reluctant(cx, now) && (handover(cx, now).is_some() || awaits_reports())
}

/// Whether this node has just won an election while warming up or out of service. The target of
/// a handover was chosen on purpose, and keeps the VIP.
fn is_reluctant(cx: &Context<'_>, now: Instant) -> bool {
    let me = cx.settings.me;
    !cx.answers_for_vip()
        && (cx.is_warming(me) || cx.application_admin(me) != AdminState::Ready)
        && now.saturating_since(cx.led_since) < cx.settings.failover_timeout
        && cx
            .leaders
            .last_handover()
            .is_none_or(|(_, term)| term.saturating_add(1) < cx.raft.term)
}
