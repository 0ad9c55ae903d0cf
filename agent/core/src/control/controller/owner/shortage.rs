//! Limits the handovers of an owner that has no source port, buffer or descriptor left.
//!
//! Its open sessions still work, and not every handover keeps them. The clients' load may also be the
//! cause, and would then exhaust each owner in turn.

use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::state::events::typed::{HandoverCause, TypedEvent};
use std::time::Duration;

/// This outlasts a burst of connections, and lets other nodes report the same fault.
const HAND_OVER_AFTER: Duration = Duration::from_secs(7);
/// The minimum time between two such handovers in the cluster.
const HOLD_DOWN: Duration = Duration::from_secs(3600);

/// When this leader ran out of sockets, if that was after its election. One that was elected in this
/// state hands over like any ineligible leader.
pub fn began_as_leader(cx: &Context<'_>) -> Option<Instant> {
    cx.lacks_sockets_since.filter(|since| *since > cx.led_since)
}

/// Whether this leader has run out of sockets, and must not hand over for that yet.
pub fn delays_handover(cx: &Context<'_>, now: Instant) -> bool {
    let Some(since) = began_as_leader(cx) else {
        return false;
    };
    let own = cx.leaders.last_shortage_handover();
    // This node has led ever since, so that handover failed and moved nothing.
    if let Some(failed_at) = own.filter(|at| *at > cx.led_since) {
        return now < since.max(failed_at) + HAND_OVER_AFTER;
    }
    // The event may be lost, or the wall clock set, so each node also limits itself.
    now < since + HAND_OVER_AFTER
        || own.is_some_and(|at| now < at + HOLD_DOWN)
        || recent_owners(cx).next().is_some()
}

/// The names of the nodes that have handed over for a lack of sockets within the hold-down.
pub fn recent_owners<'a>(cx: &Context<'a>) -> impl Iterator<Item = &'a str> {
    let wall = cx.wall;
    let events = cx.inputs.facts.events.kept();
    // Another node's clock may be ahead of this one.
    let recent =
        events.filter(move |event| wall < event.at + HOLD_DOWN && event.at < wall + HOLD_DOWN);
    recent.filter_map(|event| match event.what.typed()? {
        TypedEvent::Handover {
            from,
            cause: HandoverCause::Shortage,
            ..
        } => Some(from),
        _ => None,
    })
}
