//! What the operating system knows of its network. It needs no driver, and native mode shares it.

pub use crate::adapter::{Adapter, AnnouncementsOff, choose, gateway_fault, local_use};

use crate::platform;
use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

/// # Errors
/// The operating system does not list the adapters.
pub fn adapters() -> io::Result<Vec<Adapter>> {
    platform::adapters().map_err(io::Error::other)
}

/// The adapter's gateways with the default one first.
pub fn gateways(adapter: &Adapter) -> Vec<Ipv4Addr> {
    let mut routes = platform::routes(&adapter.name).unwrap_or_default();
    routes.sort_by_key(|route| (route.to.prefix, route.metric));
    routes
        .iter()
        .filter_map(|route| adapter.on_link(route.gateway.into()))
        .collect()
}

/// The adapter's [`gateways`], followed by its cached neighbours.
pub fn hosts(adapter: &Adapter) -> Vec<Ipv4Addr> {
    let cached = platform::neighbours().into_iter().map(|(host, _)| host);
    let hosts = gateways(adapter)
        .into_iter()
        .chain(cached.filter_map(|host| adapter.on_link(host)));
    let mut seen = BTreeSet::new();
    hosts.filter(|host| seen.insert(*host)).collect()
}
