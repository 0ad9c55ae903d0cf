//! Sends tickle ACKs through raw sockets. The kernel routes and fences them like the proxy's own
//! packets, and the proxy's listener answers each client's reply with a reset.

use super::address::plan::VipPlan;
use super::clock::boot_now;
use ha_core::base::time::Instant;
use ha_core::control::tickle::ClientConnection;
use ha_vip::tickle::packets;
use socket2::{Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};

/// See [`VirtualIps::tickle`](crate::VirtualIps::tickle).
pub(crate) fn send(plan: &VipPlan, connections: &[ClientConnection]) -> io::Result<usize> {
    let (mut sent, mut failure) = (0, None);
    let now = Instant::from(boot_now());
    for placed in &plan.placed {
        let own = connections.iter().filter(|c| c.vip.ip() == placed.address);
        let mut packets = own
            .flat_map(|c| packets(c, now).map(|packet| (c.client.ip(), packet)))
            .peekable();
        if packets.peek().is_none() {
            continue;
        }
        let socket = match open(&address(placed.address, placed.index)) {
            Ok(socket) => socket,
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        for (client, packet) in packets {
            match socket.send_to(&packet, &address(client, placed.index)) {
                Ok(_) => sent += 1,
                Err(error) => failure = Some(error),
            }
        }
    }
    failure.filter(|_| sent == 0).map_or(Ok(sent), Err)
}

/// Opens a socket for one burst. Packets for absent clients stay in its buffer until ARP gives up,
/// so a lasting socket would fill up. `IPPROTO_RAW` receives nothing.
fn open(vip: &SockAddr) -> io::Result<Socket> {
    let protocol = Protocol::from(libc::IPPROTO_RAW);
    let socket = Socket::new(vip.domain(), Type::RAW.nonblocking(), Some(protocol))?;
    // The return routes of a VIP in another subnet apply to the bound address, not to the header's.
    socket.bind(vip)?;
    Ok(socket)
}

/// The interface matters only for link-local addresses.
fn address(ip: IpAddr, interface: u32) -> SockAddr {
    match ip {
        IpAddr::V4(_) => SocketAddr::new(ip, 0).into(),
        IpAddr::V6(ip) => SocketAddrV6::new(ip, 0, 0, interface).into(),
    }
}
