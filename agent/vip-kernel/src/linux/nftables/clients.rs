//! Has the kernel sample the clients that the proxy does not see, so that the agent can check the
//! routes back to them. A table records up to four clients of each network every ten minutes.

use std::collections::BTreeSet;
use std::io;

use ha_core::control::vip_probe::ClientPath;

use super::sets::{self, SetContents, SetName};
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::ip;

/// The end of a packet at which the client is.
#[derive(Clone, Copy)]
pub(crate) enum ClientIs {
    Source,
    Destination,
}

const fn version(ipv4: bool) -> u8 {
    if ipv4 { 4 } else { 6 }
}

/// The names and declarations of the sets that [`statements`] fill.
pub(crate) fn declarations(ipv4: bool) -> [(String, String); 2] {
    let version = version(ipv4);
    let set = |name: &str, size: u32, timeout: &str| {
        let key = format!("ipv{version}_addr . ipv{version}_addr");
        let rest = format!("size {size}; flags dynamic,timeout; timeout {timeout};");
        (format!("{name}{version}"), format!("type {key}; {rest}"))
    };
    [set("networks", 256, "10m"), set("clients", 1536, "1h")]
}

/// The end of a rule that records the client. The networks are those of [`ClientPath::network`].
pub(crate) fn statements(ipv4: bool, client: ClientIs) -> String {
    let (ip, mask) = match ipv4 {
        true => ("ip", "255.255.255.3"),
        false => ("ip6", "ffff:ffff:ffff:ffff::3"),
    };
    let pair = match client {
        ClientIs::Source => format!("{ip} daddr . {ip} saddr"),
        ClientIs::Destination => format!("{ip} saddr . {ip} daddr"),
    };
    let version = version(ipv4);
    format!(
        "{pair} & {mask} != @networks{version} add @networks{version} {{ {pair} & {mask} }} \
         update @clients{version} {{ {pair} }}"
    )
}

/// The recorded clients. `families` are those of the table for IPv4 and for IPv6.
pub(crate) fn read(
    netfilter: &mut Netlink,
    table: &'static str,
    families: [u8; 2],
) -> io::Result<Vec<ClientPath>> {
    let set = |(family, ipv4)| {
        let set = format!("clients{}", version(ipv4));
        (SetName { family, table, set }, BTreeSet::new())
    };
    let wanted: SetContents = families.into_iter().zip([true, false]).map(set).collect();
    let elements = sets::read(netfilter, &wanted)?.into_values().flatten();
    let paths = elements.filter_map(|element| {
        let (vip, client) = element.key.split_at(element.key.len() / 2);
        let (vip, client) = (ip(vip)?, ip(client)?);
        Some(ClientPath { vip, client })
    });
    Ok(paths.collect())
}
