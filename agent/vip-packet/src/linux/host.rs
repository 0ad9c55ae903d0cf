//! Talks to this machine's own IP stack.
//!
//! A frame that a packet socket sends goes only to the wire. Clients on the VIP owner therefore get
//! their packets through a raw socket, and their ARP replies as entries in the neighbour table.

use ha_vip::frames::Mac;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd as _;

pub(super) fn control_socket() -> io::Result<Socket> {
    Socket::new(Domain::IPV4, Type::DGRAM, None)
}

pub(super) fn mtu(socket: &Socket, interface: &str) -> io::Result<u16> {
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    fill(&mut request.ifr_name[..libc::IFNAMSIZ - 1], interface);
    // SAFETY: this request takes an `ifreq` and sets its MTU.
    let mtu = unsafe {
        if libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFMTU as _, &raw mut request) < 0 {
            return Err(io::Error::last_os_error());
        }
        request.ifr_ifru.ifru_mtu
    };
    Ok(u16::try_from(mtu).unwrap_or(u16::MAX))
}

fn fill(field: &mut [libc::c_char], bytes: impl AsRef<[u8]>) {
    for (to, from) in field.iter_mut().zip(bytes.as_ref()) {
        *to = *from as libc::c_char;
    }
}

pub(super) struct Host {
    /// A socket of protocol `IPPROTO_RAW`, which receives nothing.
    socket: Socket,
    interface: String,
}

impl Host {
    pub(super) fn open(interface: &str) -> io::Result<Host> {
        let protocol = Protocol::from(libc::IPPROTO_RAW);
        Ok(Host {
            socket: Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(protocol))?,
            interface: interface.to_owned(),
        })
    }

    /// Delivers an IPv4 packet, which may be padded, to an address of this machine.
    pub(super) fn deliver(&self, packet: &[u8]) -> io::Result<()> {
        let header = packet.first_chunk::<20>();
        let h = header.ok_or(io::ErrorKind::InvalidInput)?;
        let length = usize::from(u16::from_be_bytes([h[2], h[3]])).min(packet.len());
        let to = SocketAddrV4::new(Ipv4Addr::new(h[16], h[17], h[18], h[19]), 0);
        self.socket.send_to(&packet[..length], &to.into()).map(drop)
    }

    /// Sets an ordinary neighbour entry, which the next owner's announcement replaces. Needs
    /// `CAP_NET_ADMIN`.
    pub(super) fn set_neighbour(&self, address: Ipv4Addr, mac: Mac) -> io::Result<()> {
        // SAFETY: all zeros are a valid `arpreq`.
        let mut request: libc::arpreq = unsafe { std::mem::zeroed() };
        request.arp_pa.sa_family = libc::AF_INET as u16;
        // The first two bytes are the port of a `sockaddr_in`.
        fill(&mut request.arp_pa.sa_data[2..], address.octets());
        request.arp_ha.sa_family = libc::ARPHRD_ETHER;
        fill(&mut request.arp_ha.sa_data, mac);
        request.arp_flags = libc::ATF_COM;
        fill(&mut request.arp_dev[..libc::IFNAMSIZ - 1], &self.interface);
        let socket = self.socket.as_raw_fd();
        // SAFETY: this request reads an `arpreq`.
        match unsafe { libc::ioctl(socket, libc::SIOCSARP as _, &raw const request) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}
