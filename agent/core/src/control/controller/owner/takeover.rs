//! The conditions under which a leader with a lease may own the VIP.

use super::{shortage, successor};
use crate::base::time::Instant;
use crate::control::controller::Urgency;
use crate::control::controller::context::Context;
use crate::control::controller::inputs::Inputs;
use crate::control::vip_check::VipCheckState;
use crate::model::Role;

/// Whether this node's kernel has an outdated table. As the VIP owner, it would not search the
/// servers that have joined since, and would reset their connections. A node that cannot
/// install the table soon is ineligible, and does not wait if it is the last resort.
fn awaits_direct_table(inputs: &Inputs) -> bool {
    let (table, own) = (&inputs.facts.direct, &inputs.own.direct);
    !table.is_empty()
        && own.installed < table.number
        && own.problem.is_empty()
        && !own.is_installing
        && own.unsupported.is_empty()
}

/// A leader may own the VIP once it has applied an entry of its own term, because it then knows
/// every committed entry. An owner that becomes ineligible keeps the VIP until it has handed
/// over.
pub fn may_own_vip(cx: &Context<'_>) -> bool {
    cx.ownership.is_claim_permitted()
        && cx.settings.role == Role::Server
        && cx.raft.applied_term == cx.raft.term
        && cx.term.handover.is_none()
        && (cx.ownership.holding().is_some() || !awaits_direct_table(cx))
        && (cx.own.eligible
            || cx.answers_for_vip()
            // A lapse of the lease must not cause the handover that `shortage` delays.
            || shortage::began_as_leader(cx).is_some()
            || successor::choose(cx, Urgency::Forced).is_none()
            || cx.lacks_write_quorum())
}

/// Whether the checks of the virtual IPs let this node own them. Taking them runs `on_gain`,
/// so this node must not do that on a guess.
pub fn checks_permit_vip(cx: &Context<'_>, now: Instant) -> bool {
    let state = cx.own.vip_check();
    if cx.ownership.holding().is_some() {
        return state != Some(VipCheckState::Barred);
    }
    let mut vips = cx.facts.config.virtual_ips.iter();
    if vips.any(|v| v.floating.check.is_some()) && cx.own.config_version != cx.facts.config_version
    {
        return false;
    }
    match state {
        None => true,
        Some(VipCheckState::Impaired) if has_better_last_resort(cx) => false,
        // By then every running node has reported whether it can take over.
        Some(VipCheckState::Failing | VipCheckState::Impaired) => {
            now.saturating_since(cx.led_since) > cx.settings.failover_timeout * 2
        }
        Some(VipCheckState::Pending | VipCheckState::Barred) => false,
    }
}

/// An eligible node does not count here, because [`may_own_vip`] has the exceptions for it.
fn has_better_last_resort(cx: &Context<'_>) -> bool {
    let urgency = successor::urgency_of_ineligible(cx);
    successor::candidates(cx).any(|c| c.suits(cx, urgency) && !c.suits(cx, Urgency::Forced))
}

pub fn reason(cx: &Context<'_>) -> String {
    // The previous leader has no part in it if this node regains the VIP within its term.
    let is_regained = cx
        .facts
        .owner
        .as_ref()
        .is_some_and(|owner| owner.node == cx.settings.me && owner.epoch.0 == cx.raft.term);
    match cx.leaders.previous().filter(|_| !is_regained) {
        Some(old) if cx.leaders.has_released(old, cx.raft.term.saturating_sub(1)) => {
            format!("handed over by {}", cx.facts.node_name(old))
        }
        Some(old) if cx.facts.members.contains_key(&old) => {
            let heard = cx.term.grants.heard(old).is_some();
            let what = if heard {
                "is no longer the leader"
            } else {
                "is unreachable"
            };
            format!(
                "elected in term {}, {} {what}",
                cx.raft.term,
                cx.facts.node_name(old)
            )
        }
        _ => format!("elected in term {}", cx.raft.term),
    }
}
