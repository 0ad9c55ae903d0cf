//! Sends gratuitous ARP and unsolicited neighbour advertisements.

use std::io;

use super::plan::PlacedVip;
use crate::linux::netlink::links::Link;
use crate::linux::packet::PacketSocket;
use crate::segment::frames::announcements;

/// Announces one address. Does nothing on an interface without a MAC address or without carrier.
/// The announcement is repeated when the link comes up.
pub(crate) fn announce(
    socket: &PacketSocket,
    placed: &PlacedVip,
    links: &[Link],
) -> io::Result<()> {
    let link = links.iter().find(|l| l.index == placed.index && l.carrier);
    let Some(mac) = link.and_then(|l| l.mac) else {
        return Ok(());
    };
    for frame in announcements(placed.address, mac) {
        socket.send(placed.index, &frame)?;
    }
    Ok(())
}
