//! Keeps the voters through a planned absence, and the quorum through a clean stop.
//!
//! ```text
//!   {A,B,C} --C is in maintenance or stops cleanly--> {A,B,C} --30 minutes, or A or B stops--> {A}
//! ```
//!
//! C is expected back, and can then form a quorum with either node. A stopping agent announces
//! itself in its report and waits for the change. If that is A, it then moves its vote to B.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::Urgency;
use crate::control::controller::context::Context;
use crate::control::controller::owner::successor;
use std::time::Duration;

/// How long a stopping agent waits for the voters to change.
const STOP_DELAY_MAX: Duration = Duration::from_secs(3);

/// Whether these rules apply. An explicit `voter_timeout` alone decides when a voter is demoted.
pub fn is_enabled(cx: &Context<'_>) -> bool {
    cx.facts.config.voter_timeout.is_none() && !cx.facts.voter_timeout().is_zero()
}

/// Whether the leader cannot reach `node`, and no other reachable voter can. That takes a few
/// pings, so a cluster whose nodes all stop together keeps its voters.
pub fn is_absent(cx: &Context<'_>, now: Instant, node: NodeId) -> bool {
    let agrees = |n| cx.report_of(n).is_some_and(|r| r.unheard.contains(&node));
    cx.unreachable.contains(&node)
        && cx
            .other_voters()
            .all(|n| n == node || !cx.is_reachable(now, n) || agrees(n))
}

/// Whether the VIP owner must demote the absent voters now, because another voter is stopping.
pub fn must_shrink(cx: &Context<'_>, now: Instant, this_node_stops: bool) -> bool {
    let stays = |n| match n == cx.settings.me {
        true => !this_node_stops,
        false if cx.is_reachable(now, n) => !cx.is_stopping(n),
        false => !is_absent(cx, now, n),
    };
    is_enabled(cx)
        && cx.ownership.holding().is_some()
        && !cx.is_only_voter()
        && !cx.is_quorum(stays)
        && (!this_node_stops || successor::choose(cx, Urgency::SHUTDOWN).is_some())
}

/// Whether this node, which began to stop at `since`, must keep running for now.
pub fn delays_stop(cx: &Context<'_>, now: Instant, since: Instant) -> bool {
    let (me, waited) = (cx.settings.me, now.saturating_since(since));
    if waited < STOP_DELAY_MAX && awaits_successor(cx, now) {
        return true;
    }
    if !is_enabled(cx) || !cx.raft.votes(me) || waited >= STOP_DELAY_MAX {
        return false;
    }
    if cx.leads() {
        // A joint membership leaves no successor.
        return cx.raft.voters.len() > 1 || must_shrink(cx, now, true);
    }
    let has_leader = now.saturating_since(cx.last_quorum_contact()) < cx.settings.failover_timeout;
    // The report travels with the reply to the next `Lease`.
    let has_reported = waited >= cx.settings.lease_answered_every * 2;
    has_leader && !(has_reported && cx.is_quorum(|n| n != me && !cx.own.unheard.contains(&n)))
}

/// Whether this owner lacks a successor only because a server has yet to report.
fn awaits_successor(cx: &Context<'_>, now: Instant) -> bool {
    let is_new_leader = now < cx.led_since + cx.settings.lease_answered_every * 2;
    let is_awaited = |node: NodeId| {
        cx.facts.is_server(node)
            && cx.report_of(node).is_none()
            && (cx.has_just_started(node) || is_new_leader)
    };
    cx.ownership.holding().is_some()
        && successor::choose(cx, Urgency::SHUTDOWN).is_none()
        && cx.other_members().any(is_awaited)
}
