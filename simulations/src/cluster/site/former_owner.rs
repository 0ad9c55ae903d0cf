//! Checks that a former owner accepts no connection, and sends only while it hears an owner.

use super::Site;
use super::devices::Activity;
use super::host::Host;
use crate::cluster::planted::Planted;
use crate::cluster::universe::Universe;
use ha_node::environment::{Boxed, CallError};
use std::sync::Arc;
use std::time::Duration;

/// The product's `PERMIT`. It is literal, so that a longer one fails the judge.
const UNHEARD_MAX: Duration = Duration::from_secs(2);

fn answers_for_vip(universe: &Universe, node: usize) -> bool {
    universe.with(|s| s.segment.owners().contains(&node))
}

pub(super) fn on_accepted(site: &Site, activity: Activity, node: usize) {
    if !answers_for_vip(&site.universe, node) {
        site.violate(format!(
            "former owner accepts: node-{node} accepted {activity} without the VIP"
        ));
    }
}

/// `host` has an open session.
pub(super) fn check_sending(site: &Site, host: &Host) {
    let Some(handover) = host.handover() else {
        if host.gate.is_finishing() {
            site.violate(format!(
                "former owner sends: node-{} has heard no VIP owner since its pause",
                host.node
            ));
        }
        return;
    };
    let unheard_for = host.clock() - handover.heard_at;
    if host.sends_as_former_owner() && unheard_for > UNHEARD_MAX {
        site.violate(format!(
            "former owner sends: node-{} has heard no VIP owner for {} ms",
            host.node,
            unheard_for.as_millis()
        ));
    }
}

/// Notes whether the reply to a list comes from a VIP owner, whatever the reply itself says.
pub async fn watch_list(
    universe: Arc<Universe>,
    from: Arc<Host>,
    to: usize,
    call: Boxed<Result<Vec<u8>, CallError>>,
) -> Result<Vec<u8>, CallError> {
    from.on_list_sent();
    if from.is_losing_lists() {
        return Err(CallError::NoAnswer("in time".to_owned()));
    }
    // The VIP can move while the list or the reply is in flight.
    let was_owner = answers_for_vip(&universe, to);
    let reply = call.await?;
    if universe.planted == Planted::OutlastsElement {
        // The bug shows only while no owner is heard, which few runs would bring about.
        return Err(CallError::NoAnswer("in time".to_owned()));
    }
    if was_owner || answers_for_vip(&universe, to) {
        from.on_owner_heard();
    }
    Ok(reply)
}
