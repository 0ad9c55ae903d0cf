//! Reads the main IPv4 routing table.

use crate::routes::Route;
use ha_core::base::network::Network;
use std::io;
use std::net::Ipv4Addr;

/// The routes through the adapter with this name.
pub(crate) fn routes(adapter: &str) -> io::Result<Vec<Route>> {
    let table = std::fs::read_to_string("/proc/thread-self/net/route")?;
    Ok(table.lines().filter_map(|l| route(l, adapter)).collect())
}

fn route(line: &str, adapter: &str) -> Option<Route> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [name, to, gateway, _, _, _, metric, mask, ..] = columns[..] else {
        return None;
    };
    // The kernel prints the bytes of an address as a number in the machine's byte order.
    let address = |hex| {
        Some(Ipv4Addr::from(
            u32::from_str_radix(hex, 16).ok()?.to_ne_bytes(),
        ))
    };
    let prefix = address(mask)?.to_bits().count_ones() as u8;
    (name == adapter).then_some(Route {
        to: Network::of(address(to)?.into(), prefix),
        gateway: address(gateway)?,
        metric: metric.parse().unwrap_or(u32::MAX),
    })
}
