//! Asks by ARP or neighbour discovery which nodes answer for an address. The kernels' address lists
//! do not tell: in packet mode no kernel has the VIP, and in direct mode every server has it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::{Machine, Topology};
use crate::sys;

/// No machine has these addresses, so a reply updates no machine's neighbour cache.
const SENDER: [u8; 4] = [10, 77, 0, 250];
const SENDER6: [u8; 16] = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 250).octets();
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// Ethernet and IPv4, with the lengths of their addresses.
const FORMAT: [u8; 6] = [0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const REPLY: [u8; 2] = [0, 2];
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// How long to wait for further replies after the first.
const LINGER: Duration = Duration::from_millis(10);

/// Repeats its request until it is dropped.
pub struct Asking {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Topology {
    /// The nodes that answer a request from the switch. The first must answer `within` this time.
    pub fn who_answers(&self, address: impl Into<IpAddr>, within: Duration) -> Vec<u8> {
        let address = address.into();
        let macs = sys::in_netns(&self.switch, || ask(address, within));
        let macs = macs.flatten().expect("a request from the switch");
        let nodes = self.nodes.iter().filter(|node| macs.contains(&node.mac()));
        nodes.map(|node| node.number).collect()
    }

    /// Sends a gratuitous ARP that maps `address` to `machine`. It comes from the switch, so it
    /// crosses every partition.
    pub fn announce_as(&self, machine: &Machine, address: IpAddr) {
        let IpAddr::V4(address) = address else {
            panic!("ARP needs an IPv4 address")
        };
        let sent = sys::in_netns(&self.switch, || {
            let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
            let mut frame = arp_request(sys::bind_to_link(&socket, c"br0", ARP)?, address, address);
            frame[22..28].copy_from_slice(&machine.mac());
            socket.send(&frame)
        });
        sent.flatten().expect("an announcement from the switch");
    }

    /// Asks all machines every 10 ms, so that the observer would see a second owner.
    pub fn keep_asking(&self, address: IpAddr) -> Asking {
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let (stop, switch) = (stop.clone(), self.switch.clone());
            move || {
                sys::enter_netns(&switch).expect("the switch exists");
                while !stop.load(Relaxed) {
                    ask(address, LINGER).expect("a request from the switch");
                }
            }
        });
        let thread = Some(thread);
        Asking { stop, thread }
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        let failed = self.thread.take().is_some_and(|t| t.join().is_err());
        assert!(!failed || std::thread::panicking(), "the requests failed");
    }
}

fn ask(address: IpAddr, within: Duration) -> io::Result<BTreeSet<[u8; 6]>> {
    let mut socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    let ethertype = if address.is_ipv4() { ARP } else { IPV6 };
    let own = sys::bind_to_link(&socket, c"br0", ethertype)?;
    socket.send(&match address {
        IpAddr::V4(address) => arp_request(own, SENDER.into(), address),
        IpAddr::V6(address) => solicitation(own, address),
    })?;

    let (mut macs, mut deadline) = (BTreeSet::new(), Instant::now() + within);
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        // A timeout of zero means no timeout.
        socket.set_read_timeout(Some(left.max(Duration::from_micros(100))))?;
        let mut frame = [0; 78];
        match socket.read(&mut frame) {
            Ok(_) => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(macs),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
        if let Some(mac) = answer(&frame, address) {
            macs.insert(mac.try_into().expect("six bytes"));
            deadline = deadline.min(Instant::now() + LINGER);
        }
    }
}

/// The MAC address of the machine that replies to our request in this frame.
fn answer(frame: &[u8; 78], address: IpAddr) -> Option<&[u8]> {
    match address {
        IpAddr::V4(address) => {
            let is_ours = frame[28..32] == address.octets() && frame[38..42] == SENDER;
            (frame[20..22] == REPLY && is_ours).then_some(&frame[22..28])
        }
        IpAddr::V6(address) => {
            let is_ours = frame[62..78] == address.octets() && frame[38..54] == SENDER6;
            (frame[20] == ICMPV6 && frame[54] == ADVERTISEMENT && is_ours).then_some(&frame[6..12])
        }
    }
}

pub(crate) fn arp_request(own: [u8; 6], sender: Ipv4Addr, address: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &own, &ARP.to_be_bytes()].concat();
    let sender = [&own[..], &sender.octets()].concat();
    let target = [&[0; 6][..], &address.octets()].concat();
    [&ethernet[..], &FORMAT, &REQUEST, &sender, &target].concat()
}

/// A neighbour solicitation to the solicited-node group of `address` (RFC 4861, section 4.3).
fn solicitation(own: [u8; 6], address: Ipv6Addr) -> Vec<u8> {
    let target = address.octets();
    let mut group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).octets();
    group[13..].copy_from_slice(&target[13..]);
    let source_option = [&[1, 1][..], &own].concat();
    let head = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    let mut message = [&head[..], &target, &source_option].concat();
    let length = message.len() as u8;

    let summed = [&SENDER6[..], &group, &[0, length, 0, ICMPV6], &message].concat();
    let word = |pair: &[u8]| u32::from(u16::from_be_bytes([pair[0], pair[1]]));
    let sum: u32 = summed.chunks(2).map(word).sum();
    let checksum = !((sum % 0xffff) as u16);
    message[2..4].copy_from_slice(&checksum.to_be_bytes());

    let ethernet = [&[0x33, 0x33][..], &group[12..], &own, &IPV6.to_be_bytes()].concat();
    let header = [0x60, 0, 0, 0, 0, length, ICMPV6, 255];
    [&ethernet[..], &header, &SENDER6, &group, &message].concat()
}
