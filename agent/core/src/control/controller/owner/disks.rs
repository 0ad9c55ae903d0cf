//! Keeps the VIP where it is while too few voters can write to elect another owner.
//!
//! A node that cannot write casts no vote and stores no entry, but a lease needs no disk. The owner
//! can therefore serve for as long as a quorum of agents runs.

use super::{successor, takeover};
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::vip_check::VipCheckState;
use crate::model::Role;
use std::time::Duration;

/// An agent without a log cannot follow an election, so it exits this long after it has lost quorum.
/// That outlasts a short pause, and precedes the alert about the quorum.
const QUORUM_GRACE: Duration = Duration::from_secs(4);

/// Shared storage fails on all nodes at once, and the others need this long to report that.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);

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

/// Whether an agent whose Raft log has failed should keep running, because it owns the VIP or
/// grants the lease. `can_restart` means that a new process could write again.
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
    let has_no_successor = !can_restart && successor::fallback(cx).is_none();
    takeover::may_own_vip(cx)
        && (has_no_successor
            || awaits_disk_reports(cx, now)
            || cx.lacks_write_quorum_if(can_restart))
}
