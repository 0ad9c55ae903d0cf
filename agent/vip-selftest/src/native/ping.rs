//! Pings a neighbour from the spare address. The reply goes to the MAC address that the neighbour
//! has cached, so it arrives only once the neighbour has followed the address.

use super::spare::{Fault, Spare, WAIT_MAX, cannot};
use ha_os::boot_now;
use ha_vip::echo;
use ha_vip::frames::{AddressClaim, Mac};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(100);
/// Offsets in a frame. A raw socket receives from the first, and sends from the second.
const IP_HEADER: usize = 14;
const ICMP_HEADER: usize = 34;

/// The time until the first reply, if there is one.
pub(super) fn until_reply(
    spare: &mut Spare,
    neighbour: Ipv4Addr,
) -> Result<Option<Duration>, Fault> {
    let socket = open(spare.target.spare).map_err(cannot("ping from the address"))?;
    let host = |address: Ipv4Addr| AddressClaim {
        address: address.into(),
        mac: Mac::default(),
    };
    let sequence = rand::random();
    let request = echo::request(host(spare.target.spare), host(neighbour), sequence)
        .expect("both addresses are IPv4");
    let (mut reply, mut due) = (request.clone(), boot_now());
    spare.wait(WAIT_MAX, |spare| {
        if boot_now() >= due && spare.is_usable()? {
            due = boot_now() + INTERVAL;
            // An unreachable neighbour causes an error, and counts as one that does not reply.
            let _ = socket.send_to(&request[ICMP_HEADER..], (neighbour, 0));
        }
        Ok(socket.recv(&mut reply[IP_HEADER..]).is_ok()
            && echo::read_reply(&reply) == Some(sequence))
    })
}

fn open(source: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
    socket.bind(&SocketAddr::from((source, 0)).into())?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
