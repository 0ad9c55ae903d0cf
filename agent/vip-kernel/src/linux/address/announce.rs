//! Sends gratuitous ARP and unsolicited neighbour advertisements.

use std::io;
use std::net::IpAddr;

use super::plan::PlacedVip;
use crate::linux::netlink::links::Link;
use crate::linux::packet::PacketSocket;
use ha_vip::frames::{announcements, gateway_request};

/// Announces one address. Does nothing on an interface without a MAC address or without carrier.
/// The announcement is repeated when the link comes up.
pub(crate) fn announce(
    socket: &PacketSocket,
    placed: &PlacedVip,
    links: &[Link],
    gateways: &[IpAddr],
) -> io::Result<()> {
    let link = links.iter().find(|l| l.index == placed.index && l.carrier);
    let Some(mac) = link.and_then(|l| l.mac) else {
        return Ok(());
    };
    let requests = gateways
        .iter()
        .filter_map(|to| gateway_request(placed.address, mac, *to));
    for frame in announcements(placed.address, mac)
        .into_iter()
        .chain(requests)
    {
        socket.send(placed.index, &frame)?;
    }
    Ok(())
}
