//! Resolves MAC addresses through the kernel's neighbour table (rtnetlink).

use std::io;
use std::net::IpAddr;

use crate::linux::netlink::addresses::{ip, with_bytes};
use crate::linux::netlink::message::attributes;
use crate::linux::netlink::{NLM_F_CREATE, Netlink};
use crate::linux::packet::frames::Mac;

const NEWNEIGH: u16 = 28;
const GETNEIGH: u16 = 30;
const ADDRESS: u16 = 1;
const HARDWARE: u16 = 2;
/// `NDA_CACHEINFO`, which begins with the time since the neighbour was last confirmed.
const AGES: u16 = 3;
const HEAD: usize = 12;
/// `NTF_USE`: the kernel resolves the entry, and revalidates it when it is stale.
const IN_USE: u8 = 1;
/// The states with a valid MAC address: reachable, stale, delay, probe and permanent.
const KNOWN: u16 = 0x02 | 0x04 | 0x08 | 0x10 | 0x80;

/// Asks the kernel to resolve or confirm a neighbour.
pub(crate) fn resolve(netlink: &mut Netlink, index: u32, address: IpAddr) -> io::Result<()> {
    let mut head = [0; HEAD];
    let family = if address.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    head[0] = family as u8;
    head[4..8].copy_from_slice(&index.to_ne_bytes());
    head[10] = IN_USE;
    netlink.request(NEWNEIGH, NLM_F_CREATE, &head, |out| {
        with_bytes(address, |bytes| out.put(ADDRESS, bytes));
    })
}

/// Lists the resolved neighbours of one interface, or of all. The most recently confirmed come first.
pub(crate) fn list(netlink: &mut Netlink, index: Option<u32>) -> io::Result<Vec<(IpAddr, Mac)>> {
    let mut all = netlink.dump(
        GETNEIGH,
        &[0; HEAD],
        |_| {},
        |m| {
            let head: &[u8; HEAD] = m.payload.first_chunk()?;
            if u16::from_ne_bytes([head[8], head[9]]) & KNOWN == 0
                || index.is_some_and(|index| head[4..8] != index.to_ne_bytes())
            {
                return None;
            }
            let (mut address, mut mac, mut age) = (None, None, None);
            for (kind, value) in attributes(&m.payload[HEAD..]) {
                match kind {
                    ADDRESS => address = ip(value),
                    HARDWARE => mac = Mac::try_from(value).ok(),
                    AGES => age = value.first_chunk().copied().map(u32::from_ne_bytes),
                    _ => {}
                }
            }
            Some((age, (address?, mac?)))
        },
    )?;
    all.sort_unstable();
    Ok(all.into_iter().map(|(_, neighbour)| neighbour).collect())
}
