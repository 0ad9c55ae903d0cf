//! Removes what a crashed agent may have left: managed addresses, return routes and tables.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::address::service_ports::ServicePorts;
use super::address::{local_clients, return_routes};
use super::instance_lock::InstanceLock;
use super::netlink::{Netlink, addresses};
use super::nftables::delete_all;
use super::nftables::nft::Nft;
use super::nftables::ruleset::INTERCEPT_GUARD;
use super::{carry_over, clientip, direct};
use crate::types::{VipError, VipSettings};

const TIMEOUT: Duration = Duration::from_millis(500);
const TABLES_WITHIN: Duration = Duration::from_secs(2);

/// Removes the agent's tables and managed addresses, and returns the addresses. They are found by
/// their mark or, on kernels before 5.18, through `also`. Takes at most about 3 s. A missing `nft`
/// program is not an error.
///
/// # Errors
/// [`VipError::InUse`] while a [`super::Kernel`] is running, so that a live owner keeps its VIPs.
pub fn cleanup(settings: &VipSettings, also: &[IpAddr]) -> Result<Vec<IpAddr>, VipError> {
    remove_leftovers(&InstanceLock::take()?, settings, also)
}

/// Removes the rules for `source = "clientip"`, which ends the sessions that depend on them.
/// Returns whether any existed.
///
/// # Errors
/// As [`cleanup`].
pub fn remove_clientip_rules(settings: &VipSettings) -> Result<bool, VipError> {
    let _lock = InstanceLock::take()?;
    clientip::remove_rules(settings)
}

/// Removes the rules of direct mode, and resets the connections of this node's servers that depend
/// on them. Returns whether any existed.
///
/// # Errors
/// As [`cleanup`], if there are rules.
pub fn remove_direct_rules(settings: &VipSettings) -> Result<bool, VipError> {
    // The lock would leave a file, and could make the start of another agent fail.
    if !direct::has_rules() {
        return Ok(false);
    }
    let _lock = InstanceLock::take()?;
    direct::remove_rules(settings)
}

/// Does the work of [`cleanup`] for a caller that has the instance lock.
pub(crate) fn remove_leftovers(
    _: &InstanceLock,
    settings: &VipSettings,
    also: &[IpAddr],
) -> Result<Vec<IpAddr>, VipError> {
    let mut route =
        Netlink::open(libc::NETLINK_ROUTE, TIMEOUT).map_err(VipError::kernel("open rtnetlink"))?;
    let removed = remove_addresses(&mut route, settings.mark, &also.iter().copied().collect())?;
    // An address may have expired already, while the fence still silences its services.
    let services = ServicePorts::installed();
    let mut gone = services.addresses();
    gone.extend(&removed);
    if let Err(error) = local_clients::abort(&gone, &services) {
        tracing::warn!("{error}");
    }
    return_routes::remove_all(&mut route);
    if let Ok(mut netfilter) = Netlink::open(libc::NETLINK_NETFILTER, TIMEOUT) {
        carry_over::remove_leftovers(&mut route, &mut netfilter);
        for guard in [INTERCEPT_GUARD, direct::GUARD] {
            guard.remove(&mut netfilter);
        }
    }
    delete_all(&Nft::new(&settings.nft), TABLES_WITHIN);
    Ok(removed)
}

fn remove_addresses(
    route: &mut Netlink,
    mark: u8,
    known: &BTreeSet<IpAddr>,
) -> Result<Vec<IpAddr>, VipError> {
    let leftovers =
        addresses::managed(route, mark, known).map_err(VipError::kernel("list addresses"))?;
    let mut removed = Vec::new();
    for a in leftovers {
        addresses::delete(route, a.index, a.address, a.prefix)
            .map_err(VipError::kernel("remove a leftover address"))?;
        tracing::info!(address = %a.address, "leftover address removed");
        removed.push(a.address);
    }
    Ok(removed)
}
