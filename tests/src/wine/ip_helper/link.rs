//! The Linux interface below the model: its addresses, its carrier and ARP.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::netns::arp_request;
use crate::sys;

/// The longest wait for a frame, and so the resolution of the model's timers.
const TICK: Duration = Duration::from_millis(10);

/// A received ARP frame.
pub struct Arp {
    pub mac: [u8; 6],
    pub sender: Ipv4Addr,
    pub target: Ipv4Addr,
}

pub struct ArpSocket {
    socket: Socket,
    mac: [u8; 6],
}

impl ArpSocket {
    pub fn open() -> io::Result<ArpSocket> {
        let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
        let mac = sys::bind_to_link(&socket, c"eth0", libc::ETH_P_ARP as u16)?;
        socket.set_read_timeout(Some(TICK))?;
        Ok(ArpSocket { socket, mac })
    }

    /// The frame is lost if the link is down.
    pub fn request(&self, sender: Ipv4Addr, target: Ipv4Addr) {
        let _ = self.socket.send(&arp_request(self.mac, sender, target));
    }

    /// Waits briefly for a frame of another machine.
    pub fn receive(&self) -> Option<Arp> {
        let mut frame = [0; 42];
        (&self.socket).read_exact(&mut frame).ok()?;
        let ip = |at: usize| Ipv4Addr::new(frame[at], frame[at + 1], frame[at + 2], frame[at + 3]);
        let mac = frame[22..28].try_into().expect("six bytes");
        (mac != self.mac).then(|| Arp {
            mac,
            sender: ip(28),
            target: ip(38),
        })
    }
}

/// `eth0`. Only threads in the machine's namespace may use it.
pub struct Link {
    pub index: u32,
    netlink: Socket,
    aborting: Vec<Child>,
}

impl Link {
    pub fn open() -> io::Result<Link> {
        Ok(Link {
            // SAFETY: the name is terminated.
            index: unsafe { libc::if_nametoindex(c"eth0".as_ptr()) },
            netlink: Socket::new(libc::AF_NETLINK.into(), Type::RAW, None)?,
            aborting: Vec::new(),
        })
    }

    pub fn has_carrier(&self) -> bool {
        let message = [[0; 4], self.index.to_ne_bytes(), [0; 4], [0; 4]].concat();
        let (kind, [_, _, flags]) = self.call(libc::RTM_GETLINK, 0, &message);
        kind == libc::RTM_NEWLINK && flags & libc::IFF_LOWER_UP != 0
    }

    pub fn has(&self, ip: Ipv4Addr) -> bool {
        UdpSocket::bind((ip, 0)).is_ok()
    }

    /// Linux never chooses a second address of a subnet as the source, unless a route says so.
    pub fn add(&mut self, ip: Ipv4Addr, prefix: u8, skip_as_source: bool) {
        self.finish_aborting();
        self.change(libc::RTM_NEWADDR, ip, prefix);
        if !skip_as_source {
            let subnet = ip & Ipv4Addr::from(!u32::MAX.unbounded_shr(prefix.into()));
            let line = format!("route prepend {subnet}/{prefix} dev eth0 src {ip}");
            let _ = Command::new("ip").args(line.split(' ')).status();
        }
    }

    /// Keeps the address's connections.
    pub fn update(&mut self, ip: Ipv4Addr, prefix: u8, skip_as_source: bool) {
        self.change(libc::RTM_DELADDR, ip, 0);
        self.add(ip, prefix, skip_as_source);
    }

    pub fn flush_neighbour(&self, ip: Ipv4Addr) {
        let message = [
            &[libc::AF_INET as u8, 0, 0, 0][..],
            &self.index.to_ne_bytes(),
            &[0; 4],
            &8_u16.to_ne_bytes(),
            &libc::NDA_DST.to_ne_bytes(),
            &ip.octets(),
        ];
        self.call(libc::RTM_DELNEIGH, libc::NLM_F_ACK, &message.concat());
    }

    /// Returns whether the address was there. Its TCP connections are aborted, and without the
    /// address their resets cannot leave.
    pub fn remove(&mut self, ip: Ipv4Addr) -> bool {
        let was_there = self.change(libc::RTM_DELADDR, ip, 0);
        if was_there {
            let mut ss = Command::new("ss");
            ss.args(["--kill", "--tcp", "--numeric", "src", &ip.to_string()]);
            let child = ss.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            self.aborting.push(child.expect("ss starts"));
        }
        was_there
    }

    fn finish_aborting(&mut self) {
        for mut child in self.aborting.drain(..) {
            let _ = child.wait();
        }
    }

    /// Starting `ip` would add a delay that a busy machine makes long.
    fn change(&self, kind: u16, ip: Ipv4Addr, prefix: u8) -> bool {
        let message = [
            &[libc::AF_INET as u8, prefix, 0, 0][..],
            &self.index.to_ne_bytes(),
            &8_u16.to_ne_bytes(),
            &libc::IFA_LOCAL.to_ne_bytes(),
            &ip.octets(),
        ];
        let (_, [error, ..]) = self.call(kind, libc::NLM_F_ACK, &message.concat());
        error == 0
    }

    /// Returns the type and the first three words of the kernel's reply.
    fn call(&self, kind: u16, flags: i32, message: &[u8]) -> (u16, [i32; 3]) {
        let request = [
            &(16 + message.len() as u32).to_ne_bytes()[..],
            &kind.to_ne_bytes(),
            &((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes(),
            &[0; 8],
            message,
        ];
        self.netlink.send(&request.concat()).expect("a request");
        let mut reply = [0; 28];
        (&self.netlink).read_exact(&mut reply).expect("a reply");
        let word = |at: usize| i32::from_ne_bytes(std::array::from_fn(|i| reply[at + i]));
        let kind = u16::from_ne_bytes([reply[4], reply[5]]);
        (kind, [16, 20, 24].map(word))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.finish_aborting();
    }
}
