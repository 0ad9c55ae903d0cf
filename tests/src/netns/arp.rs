//! Asks by ARP which nodes answer for an address. In packet mode no kernel has the address.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::Topology;
use crate::sys;

/// No machine has this address, so a reply updates no machine's ARP cache.
const SENDER: [u8; 4] = [10, 77, 0, 250];
const ETHERTYPE: u16 = 0x0806;
/// Ethernet and IPv4, with the lengths of their addresses.
const FORMAT: [u8; 6] = [0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const REPLY: [u8; 2] = [0, 2];
/// How long to wait for further replies after the first.
const LINGER: Duration = Duration::from_millis(10);

impl Topology {
    /// The nodes that answer a request from the switch. The first must answer `within` this time.
    pub fn who_answers(&self, address: Ipv4Addr, within: Duration) -> Vec<u8> {
        let macs = sys::in_netns(&self.switch, || ask(address, within));
        let macs = macs.flatten().expect("an ARP request from the switch");
        let nodes = self.nodes.iter().filter(|node| macs.contains(&node.mac()));
        nodes.map(|node| node.number).collect()
    }
}

fn ask(address: Ipv4Addr, within: Duration) -> io::Result<BTreeSet<[u8; 6]>> {
    let mut socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    let own = sys::bind_to_link(&socket, c"br0", ETHERTYPE)?;
    let ethernet = [&[0xff; 6][..], &own, &ETHERTYPE.to_be_bytes()].concat();
    let sender = [&own[..], &SENDER].concat();
    let target = [&[0; 6][..], &address.octets()].concat();
    socket.send(&[&ethernet[..], &FORMAT, &REQUEST, &sender, &target].concat())?;

    let (mut macs, mut deadline) = (BTreeSet::new(), Instant::now() + within);
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        // A timeout of zero means no timeout.
        socket.set_read_timeout(Some(left.max(Duration::from_micros(100))))?;
        let mut frame = [0; 42];
        match socket.read(&mut frame) {
            Ok(_) => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(macs),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
        if frame[20..22] == REPLY && frame[28..32] == address.octets() && frame[38..] == SENDER {
            macs.insert(frame[22..28].try_into().expect("six bytes"));
            deadline = deadline.min(Instant::now() + LINGER);
        }
    }
}
