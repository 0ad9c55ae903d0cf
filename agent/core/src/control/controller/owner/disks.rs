//! Keeps the VIP where it is while too few voters can write to elect another owner.
//!
//! A node that cannot write casts no vote and stores no entry, but a lease needs no disk. The owner
//! can therefore serve for as long as a quorum of agents runs.

use super::candidate::{Candidate, Urgency};
use super::{successor, takeover};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::vip_check::VipCheckState;
use crate::model::Role;
use std::time::Duration;

/// An agent without a log cannot follow an election, so it exits this long after it has lost quorum.
/// That outlasts a short pause, and precedes the alert about the quorum.
pub(crate) const QUORUM_GRACE: Duration = Duration::from_secs(4);

/// Shared storage fails on all nodes at once, and the others need this long to report that.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);

/// A leader without a log never learns of the next term, so it gives its transfer this long.
const TRANSFER_GRACE: Duration = Duration::from_secs(1);

/// A former owner without a log restarts after its last job, and can vote within this time.
const VOTES_AGAIN_WITHIN: Duration = Duration::from_secs(15);

/// Whether a leader that can serve must not hand over, because the election might not finish.
pub fn prevent_handover(cx: &Context<'_>, now: Instant) -> bool {
    cx.settings.role == Role::Server
        && cx.own.vip_check() != Some(VipCheckState::Barred)
        && (awaits_disk_reports(cx, now) || cx.lacks_write_quorum())
}

fn awaits_disk_reports(cx: &Context<'_>, now: Instant) -> bool {
    cx.ownership.holding().is_some()
        && cx
            .disk_failed_at
            .is_some_and(|at| now < at + REPORTED_WITHIN)
}

/// The voter that replaces a target whose disk has failed during the transfer. Even a witness will
/// do: only a new term ends a transfer, and the witness then hands the leadership on or back.
pub fn replacement_target(cx: &Context<'_>) -> Option<NodeId> {
    let handover = cx.term.handover.as_ref()?;
    if !handover.has_target_failed() {
        return None;
    }
    cx.other_voters()
        .filter(|n| cx.raft.votes_throughout(*n) && handover.can_write(*n) == Some(true))
        .min_by_key(|n| (!cx.is_possible_owner(*n), Candidate::of(cx, *n)))
}

/// Whether an agent whose Raft log has failed should keep running, because it owns the VIP, hands
/// it over or grants the lease. `can_restart` means that a new process could write again.
pub fn is_needed_without_log(cx: &Context<'_>, now: Instant, can_restart: bool) -> bool {
    // A restart would interrupt a survivor for its whole wait.
    if cx.survival.is_serving() || (cx.survival.is_candidate() && !can_restart) {
        return true;
    }
    let silence = now.saturating_since(cx.last_quorum_contact());
    if silence > cx.settings.failover_timeout * 2 + QUORUM_GRACE {
        return false;
    }
    if !cx.leads() {
        return !can_restart;
    }
    if let Some(handover) = &cx.term.handover {
        return handover
            .transfer_began()
            .is_none_or(|at| now < at + TRANSFER_GRACE);
    }
    // An exit resets the connections, so it is right only where no handover will follow.
    let will_hand_over =
        successor::choose(cx, Urgency::Forced).is_some() && !cx.lacks_write_quorum();
    let awaits_voter = cx.other_voters().any(|node| cx.has_just_started(node));
    let restart_helps = can_restart && !awaits_voter && !cx.lacks_write_quorum_if(true);
    takeover::may_own_vip(cx) && (will_hand_over || awaits_disk_reports(cx, now) || !restart_helps)
}

/// Whether an owner without a log postpones its restart, because a handover may soon be possible.
/// `carried_job_at` is when a former owner was last finishing a job.
pub fn awaits_former_owner(cx: &Context<'_>, now: Instant, carried_job_at: Instant) -> bool {
    cx.ownership.holding().is_some()
        && !cx.is_only_voter()
        && now < carried_job_at + VOTES_AGAIN_WITHIN
}
