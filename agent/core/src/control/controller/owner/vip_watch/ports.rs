//! Tells a fault of the VIP owner from one of the application on a direct or local port.

use super::verdict::RETURN_TIME;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::vip_probe::{self, ProbeFailure, ProbeFault};
use crate::model::{LocalPorts, PortRange, Protocol};
use crate::state::placement;
use std::net::SocketAddr;
use std::time::Duration;

/// The ports that [`RETURN_TIME`] covers. Each further port takes a standby one more second.
const RETURN_PORTS: usize = 10;

/// Whether the program on a direct or local port may be the cause, so that a move would not help.
/// It may be starting. If timeouts `began` long after the takeover, it may be overloaded.
pub fn may_be_application(cx: &Context<'_>, failure: &ProbeFailure, began: Instant) -> bool {
    let config = &cx.facts.config;
    let mut vips = config.virtual_ips.iter();
    let Some(vip) = vips.find(|vip| vip.address == failure.at.ip()) else {
        return false;
    };
    let has_port = |ports: &[PortRange]| {
        ports
            .iter()
            .any(|p| p.contains(Protocol::Tcp, failure.at.port()))
    };
    let may_be_overload = || failure.fault.is_timeout() && !is_soon_after_takeover(cx, began);
    if matches!(&vip.floating.local_ports, LocalPorts::Listed(ports) if has_port(ports)) {
        return failure.fault == ProbeFault::Refused
            || cx.own.vip_probe.is_closed(failure.at)
            || vip.floating.on_gain.is_some()
            || may_be_overload();
    }
    let local = placement::on_node(&cx.facts, cx.settings.me);
    let mut served = local.flat_map(|place| cx.facts.frontends_of(&place.backend.name));
    served.any(|f| f.is_direct() && f.virtual_ips.contains(&vip.name) && has_port(&f.listeners))
        && may_be_overload()
}

/// Whether the port would pass with a reset, if Windows Firewall let this node send one.
pub fn is_unused_in_range(cx: &Context<'_>, at: SocketAddr) -> bool {
    cx.own.vip_probe.is_closed(at) && is_in_local_range(cx, at)
}

pub fn is_in_local_range(cx: &Context<'_>, at: SocketAddr) -> bool {
    let has_port =
        |range: &PortRange| range.first < range.last && range.contains(Protocol::Tcp, at.port());
    cx.facts.config.virtual_ips.iter().any(|vip| {
            vip.address == at.ip() && matches!(&vip.floating.local_ports, LocalPorts::Listed(ports) if ports.iter().any(has_port))
        })
}

/// Whether a port that is first reported `at` that time may have failed since the takeover.
fn is_soon_after_takeover(cx: &Context<'_>, at: Instant) -> bool {
    let facts = &*cx.facts;
    let (Some(holding), Some(me)) = (cx.ownership.holding(), facts.members.get(&cx.settings.me))
    else {
        return false;
    };
    let vips = facts.config.virtual_ips.iter();
    let ports: usize = vips.map(|vip| vip_probe::ports(facts, me, vip).len()).sum();
    let more = Duration::from_secs(ports.saturating_sub(RETURN_PORTS) as u64);
    at.saturating_since(holding.since) < RETURN_TIME + more
}
