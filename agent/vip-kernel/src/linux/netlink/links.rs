//! Lists network interfaces with their index, name, MAC address and carrier (rtnetlink).

use std::io;

use super::Netlink;
use super::message::{Message, attributes, text};

pub(crate) const RTM_NEWLINK: u16 = 16;
pub(crate) const RTM_DELLINK: u16 = 17;
pub(crate) const RTM_GETLINK: u16 = 18;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MASTER: u16 = 10;
pub(crate) const IFLA_LINKINFO: u16 = 18;
pub(crate) const IFLA_INFO_KIND: u16 = 1;
const IFLA_EXT_MASK: u16 = 29;
const IFF_UP: u32 = 1;
const IFF_LOWER_UP: u32 = 1 << 16;
const ARPHRD_ETHER: u16 = 1;
/// Leaves out the statistics, which are most of a dump on a machine with many interfaces.
const RTEXT_FILTER_SKIP_STATS: u32 = 1 << 3;
pub(crate) const HEAD: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// Set only for Ethernet interfaces, where ARP and neighbour discovery apply.
    pub(crate) mac: Option<[u8; 6]>,
    /// The interface is administratively up and has a link.
    pub(crate) carrier: bool,
    /// It belongs to a bridge, a bond or another master device.
    pub(crate) is_port: bool,
    /// The driver of a virtual interface, such as `bridge`. Empty for a network adapter.
    pub(crate) kind: String,
}

/// All interfaces of this network namespace.
pub(crate) fn list(netlink: &mut Netlink) -> io::Result<Vec<Link>> {
    let skip = RTEXT_FILTER_SKIP_STATS.to_ne_bytes();
    netlink.dump(
        RTM_GETLINK,
        &[0; HEAD],
        |out| out.put(IFLA_EXT_MASK, &skip),
        read,
    )
}

/// Parses a link message from a dump or a notification.
pub(crate) fn read(message: Message<'_>) -> Option<Link> {
    if !matches!(message.kind, RTM_NEWLINK | RTM_DELLINK) {
        return None;
    }
    let head: &[u8; HEAD] = message.payload.first_chunk()?;
    // Bridges report their ports in messages of their own family, without the device's flags.
    if head[0] != 0 {
        return None;
    }
    let hardware = u16::from_ne_bytes([head[2], head[3]]);
    let flags = u32::from_ne_bytes([head[8], head[9], head[10], head[11]]);
    let (mut name, mut mac) = (String::new(), None);
    let (mut is_port, mut driver) = (false, None);
    for (kind, value) in attributes(&message.payload[HEAD..]) {
        match kind {
            IFLA_IFNAME => name = text(value),
            IFLA_ADDRESS if hardware == ARPHRD_ETHER => mac = <[u8; 6]>::try_from(value).ok(),
            IFLA_MASTER => is_port = true,
            IFLA_LINKINFO => driver = attributes(value).find(|a| a.0 == IFLA_INFO_KIND),
            _ => {}
        }
    }
    Some(Link {
        index: u32::from_ne_bytes([head[4], head[5], head[6], head[7]]),
        name,
        mac,
        is_port,
        kind: driver.map(|(_, name)| text(name)).unwrap_or_default(),
        carrier: message.kind == RTM_NEWLINK
            && flags & (IFF_UP | IFF_LOWER_UP) == IFF_UP | IFF_LOWER_UP,
    })
}
