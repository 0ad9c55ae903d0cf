//! Packet sockets that send and receive Ethernet frames, and the frame formats that they use.

pub(crate) use ha_vip::{frames, tcp};

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

use frames::Mac;

/// Selects the frames that a packet socket receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacketFilter {
    /// The socket only sends.
    Nothing,
    /// ARP requests and replies, for IPv4.
    Arp,
    /// Neighbour advertisements, and beacons in IPv6 datagrams.
    Advertisements,
    /// Beacons in IPv4 datagrams, including those that the firewall drops.
    RelayedBeacons,
    /// ARP and neighbour advertisements, including those that the fence drops.
    Answers,
    /// All frames, including those that the fence drops.
    Everything,
    /// TCP SYNs for this machine on one interface, including those that the fence drops. The kernel
    /// serves `ETH_P_ALL` sockets before the ingress chain, and single-protocol sockets after it.
    Syns(u32),
}

impl PacketFilter {
    fn protocol(self) -> u16 {
        match self {
            PacketFilter::Nothing => 0,
            PacketFilter::Arp => libc::ETH_P_ARP as u16,
            PacketFilter::RelayedBeacons => libc::ETH_P_IP as u16,
            PacketFilter::Advertisements => libc::ETH_P_IPV6 as u16,
            PacketFilter::Answers | PacketFilter::Everything | PacketFilter::Syns(_) => {
                libc::ETH_P_ALL as u16
            }
        }
    }

    /// The index of the interface; zero stands for all.
    fn index(self) -> u32 {
        if let PacketFilter::Syns(index) = self {
            index
        } else {
            0
        }
    }
}

/// A packet socket on all interfaces, or on one.
pub(crate) struct PacketSocket {
    socket: Socket,
}

impl PacketSocket {
    /// Opens a socket with a receive timeout, or a non-blocking socket if `timeout` is `None`.
    pub(crate) fn open(wanted: PacketFilter, timeout: Option<Duration>) -> io::Result<Self> {
        let kind = match timeout {
            Some(_) => Type::RAW,
            None => Type::RAW.nonblocking(),
        };
        // With protocol 0 nothing is received before `bind`, so no frame bypasses the filter.
        let socket = Socket::new(Domain::PACKET, kind, None)?;
        if let Some(timeout) = timeout {
            // A zero timeout would block for ever.
            socket.set_read_timeout(Some(timeout.max(Duration::from_micros(1))))?;
        }
        match wanted {
            PacketFilter::Advertisements => only_advertisements(&socket)?,
            PacketFilter::RelayedBeacons => only_relayed_beacons(&socket)?,
            PacketFilter::Answers => {
                only_answers(&socket)?;
                ignore_outgoing(&socket).ok();
            }
            PacketFilter::Syns(_) => {
                only_syns(&socket)?;
                set_socket_recv_buffer_size_force(&socket, SYN_BUFFER)?;
            }
            PacketFilter::Nothing | PacketFilter::Arp | PacketFilter::Everything => {}
        }
        let socket = Self { socket };
        if wanted != PacketFilter::Nothing {
            socket.bind(wanted.index(), wanted.protocol())?;
        }
        Ok(socket)
    }

    /// Opens a non-blocking socket for TCP segments sent to `addresses` at this machine's MAC
    /// address.
    pub(crate) fn for_tcp_to(addresses: impl Iterator<Item = Ipv4Addr>) -> io::Result<Self> {
        let socket = Self::open(PacketFilter::Nothing, None)?;
        only_tcp_to(&socket.socket, addresses)?;
        socket.bind(0, libc::ETH_P_IP as u16)?;
        Ok(socket)
    }

    /// Opens a non-blocking socket for ARP, ICMP and the TCP segments from or to `port`. It sees
    /// them before the ingress chain can drop or forward them.
    pub(crate) fn for_probe(port: u16) -> io::Result<Self> {
        let socket = Self::open(PacketFilter::Nothing, None)?;
        only_probe_answers(&socket.socket, port)?;
        ignore_outgoing(&socket.socket)?;
        socket.bind(0, libc::ETH_P_ALL as u16)?;
        Ok(socket)
    }

    fn bind(&self, index: u32, protocol: u16) -> io::Result<()> {
        self.socket.bind(&socket_address(index, protocol))
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// The time since the last received frame arrived. The first call turns the timestamps on.
    pub(crate) fn age_of_last(&self) -> Duration {
        /// `SIOCGSTAMP_OLD`, which writes seconds and microseconds.
        const GET_STAMP: u16 = 0x8906;
        let mut stamp: [libc::c_long; 2] = [0; 2];
        // SAFETY: the socket is open, and this request writes two longs.
        if unsafe { libc::ioctl(self.socket.as_raw_fd(), GET_STAMP.into(), &raw mut stamp) } != 0 {
            return Duration::ZERO;
        }
        let stamp = Duration::from_secs(stamp[0] as u64) + Duration::from_micros(stamp[1] as u64);
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        now.saturating_sub(stamp)
    }

    /// Sends a whole frame without blocking.
    pub(crate) fn send(&self, index: u32, frame: &[u8]) -> io::Result<()> {
        let protocol = frame
            .get(12..14)
            .map_or(0, |p| u16::from_be_bytes([p[0], p[1]]));
        let address = socket_address(index, protocol);
        self.socket
            .send_to_with_flags(frame, &address, libc::MSG_DONTWAIT)
            .map(drop)
    }

    /// Returns the interface index and the start of the next frame. Skips outgoing frames.
    pub(crate) fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<(u32, &'a [u8])> {
        loop {
            let mut from = link_address(0, 0);
            let mut length = LENGTH;
            // SAFETY: both buffers outlive the call, and the kernel writes at most their lengths.
            let received = unsafe {
                libc::recvfrom(
                    self.socket.as_raw_fd(),
                    buffer.as_mut_ptr().cast(),
                    buffer.len(),
                    0,
                    std::ptr::from_mut(&mut from).cast(),
                    &mut length,
                )
            };
            let Ok(received) = usize::try_from(received) else {
                let error = io::Error::last_os_error();
                if error.kind() == io::ErrorKind::Interrupted {
                    continue;
                }
                return Err(error);
            };
            if from.sll_pkttype != libc::PACKET_OUTGOING {
                let index = u32::try_from(from.sll_ifindex).unwrap_or(0);
                return Ok((index, &buffer[..received.min(buffer.len())]));
            }
        }
    }
}

const LENGTH: libc::socklen_t = size_of::<libc::sockaddr_ll>() as libc::socklen_t;

/// Waits up to `timeout` for one of `sockets` to become readable. Errors, such as an interrupt,
/// only end the wait early.
pub(crate) fn wait_readable(sockets: &[BorrowedFd<'_>], timeout: Duration) {
    let mut fds: Vec<_> = sockets
        .iter()
        .map(|fd| PollFd::new(fd, PollFlags::IN))
        .collect();
    let timeout = Timespec {
        tv_sec: timeout.as_secs().cast_signed(),
        tv_nsec: timeout.subsec_nanos().into(),
    };
    let _ = poll(&mut fds, Some(&timeout));
}

fn socket_address(index: u32, protocol: u16) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: the storage is filled with a `sockaddr_ll`, and `LENGTH` is the size of that type.
    unsafe {
        *storage.view_as::<libc::sockaddr_ll>() = link_address(index, protocol);
        SockAddr::new(storage, LENGTH)
    }
}

fn link_address(index: u32, protocol: u16) -> libc::sockaddr_ll {
    libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: protocol.to_be(),
        sll_ifindex: index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: size_of::<Mac>() as u8,
        sll_addr: [0; 8],
    }
}

/// Buffers SYNs while the reader waits for a CPU. Each frame uses about 2 KiB.
pub(crate) const SYN_BUFFER: usize = 1 << 20;
/// The filter drops longer SYN frames.
pub(crate) const LONGEST_SYN: usize = 256;

/// Keeps the kernel from copying every outgoing frame for the socket's filter.
fn ignore_outgoing(socket: &Socket) -> io::Result<()> {
    let (fd, on) = (socket.as_raw_fd(), 1_i32.to_ne_bytes());
    // SAFETY: the socket is open, and `on` is an int of the stated length.
    match unsafe { libc::setsockopt(fd, libc::SOL_PACKET, IGNORE_OUTGOING, on.as_ptr().cast(), 4) }
    {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Loads a property of the frame that is not in its bytes.
fn load_ancillary(what: libc::c_int) -> SockFilter {
    op(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
        (libc::SKF_AD_OFF + what).cast_unsigned(),
    )
}

/// Accepts ARP and ICMPv6 type 136. A frame of a VLAN is accepted only on
/// the VLAN's interface, where it has no tag.
fn only_answers(socket: &Socket) -> io::Result<()> {
    socket.attach_filter(&[
        load_ancillary(libc::SKF_AD_VLAN_TAG_PRESENT),
        op(EQUAL, 2, 0, 0),
        load_ancillary(libc::SKF_AD_VLAN_TAG),
        op(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 8, 0, 0xfff),
        op(libc::BPF_LD | libc::BPF_H | libc::BPF_ABS, 0, 0, 12),
        op(EQUAL, 5, 0, libc::ETH_P_ARP as u32),
        op(EQUAL, 0, 5, libc::ETH_P_IPV6 as u32),
        op(LOAD_BYTE, 0, 0, 14 + 6),
        op(EQUAL, 0, 3, 58),
        op(LOAD_BYTE, 0, 0, 14 + 40),
        op(EQUAL, 0, 1, 136),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 256),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])
}

fn only_relayed_beacons(socket: &Socket) -> io::Result<()> {
    socket.attach_filter(&[
        op(
            libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
            0,
            0,
            14 + 20 + 8,
        ),
        op(EQUAL, 0, 1, frames::BEACON_MARK),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 256),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])
}

/// Accepts only beacons and ICMPv6 type 136, so that the reader does not receive all IPv6 traffic.
fn only_advertisements(socket: &Socket) -> io::Result<()> {
    let word = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
    socket.attach_filter(&[
        op(word, 0, 0, 14 + 40 + 8),
        op(EQUAL, 6, 0, frames::BEACON_MARK),
        op(LOAD_BYTE, 0, 0, 14 + 6),
        op(EQUAL, 0, 5, 58),
        op(LOAD_BYTE, 0, 0, 14 + 40),
        op(EQUAL, 2, 0, 136),
        // This load comes last, because it rejects a shorter frame.
        op(word, 0, 0, frames::SOLICITATION_MARK_AT as u32),
        op(EQUAL, 0, 1, frames::BEACON_MARK),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 256),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])
}

/// Accepts short, unfragmented TCP segments with SYN and without FIN, RST or ACK that are sent to
/// this machine's MAC address. Tagged frames are skipped; the VLAN interface has its own socket.
fn only_syns(socket: &Socket) -> io::Result<()> {
    let half = libc::BPF_LD | libc::BPF_H | libc::BPF_ABS;
    let any_bit = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
    socket.attach_filter(&[
        op(libc::BPF_LD | libc::BPF_W | libc::BPF_LEN, 0, 0, 0),
        op(
            libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K,
            20,
            0,
            LONGEST_SYN as u32,
        ),
        load_ancillary(libc::SKF_AD_PKTTYPE),
        op(EQUAL, 0, 18, u32::from(libc::PACKET_HOST)),
        load_ancillary(libc::SKF_AD_VLAN_TAG_PRESENT),
        op(EQUAL, 0, 16, 0),
        op(half, 0, 0, 12),
        op(EQUAL, 0, 7, libc::ETH_P_IP as u32),
        // IPv4: TCP, not a fragment, and the flags behind a header of any length.
        op(LOAD_BYTE, 0, 0, 14 + 9),
        op(EQUAL, 0, 12, 6),
        op(half, 0, 0, 14 + 6),
        op(any_bit, 10, 0, 0x3fff),
        op(libc::BPF_LDX | libc::BPF_B | libc::BPF_MSH, 0, 0, 14),
        op(libc::BPF_LD | libc::BPF_B | libc::BPF_IND, 0, 0, 14 + 13),
        op(libc::BPF_JMP | libc::BPF_JA, 0, 0, 4),
        op(EQUAL, 0, 6, libc::ETH_P_IPV6 as u32),
        op(LOAD_BYTE, 0, 0, 14 + 6),
        op(EQUAL, 0, 4, 6),
        op(LOAD_BYTE, 0, 0, 14 + 40 + 13),
        op(libc::BPF_ALU | libc::BPF_AND | libc::BPF_K, 0, 0, 0x17),
        op(EQUAL, 0, 1, 0x02),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, LONGEST_SYN as u32),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])
}

/// Accepts the start of each TCP segment to these addresses.
fn only_tcp_to(socket: &Socket, addresses: impl Iterator<Item = Ipv4Addr>) -> io::Result<()> {
    let addresses: Vec<u32> = addresses.map(u32::from).collect();
    let half = libc::BPF_LD | libc::BPF_H | libc::BPF_ABS;
    let any_bit = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
    let packet_type = (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE).cast_unsigned();
    let word = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
    let mut program = vec![
        op(LOAD_BYTE, 0, 0, 14 + 9),
        op(EQUAL, 1, 0, 6),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
        op(half, 0, 0, 14 + 6),
        op(any_bit, 0, 1, 0x1fff),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
        op(word, 0, 0, packet_type),
        op(EQUAL, 1, 0, u32::from(libc::PACKET_HOST)),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
        op(word, 0, 0, 14 + 16),
    ];
    for address in addresses {
        program.push(op(EQUAL, 0, 1, address));
        program.push(op(libc::BPF_RET | libc::BPF_K, 0, 0, LONGEST_SYN as u32));
    }
    program.push(op(libc::BPF_RET | libc::BPF_K, 0, 0, 0));
    socket.attach_filter(&program)
}

/// Accepts the start of ARP packets, of ICMP messages, and of TCP segments from or to `port`.
fn only_probe_answers(socket: &Socket, port: u16) -> io::Result<()> {
    let half = libc::BPF_LD | libc::BPF_H | libc::BPF_ABS;
    let half_behind_ip = libc::BPF_LD | libc::BPF_H | libc::BPF_IND;
    socket.attach_filter(&[
        op(half, 0, 0, 12),
        op(EQUAL, 15, 0, libc::ETH_P_ARP as u32),
        op(EQUAL, 0, 5, libc::ETH_P_IP as u32),
        op(LOAD_BYTE, 0, 0, 14 + 9),
        op(EQUAL, 12, 0, 1),
        op(EQUAL, 0, 12, 6),
        op(libc::BPF_LDX | libc::BPF_B | libc::BPF_MSH, 0, 0, 14),
        op(libc::BPF_JMP | libc::BPF_JA, 0, 0, 5),
        op(EQUAL, 0, 9, libc::ETH_P_IPV6 as u32),
        op(LOAD_BYTE, 0, 0, 14 + 6),
        op(EQUAL, 6, 0, 58),
        op(EQUAL, 0, 6, 6),
        op(libc::BPF_LDX | libc::BPF_IMM, 0, 0, 40),
        // TCP, with the length of the IP header in X.
        op(half_behind_ip, 0, 0, 14),
        op(EQUAL, 2, 0, port.into()),
        op(half_behind_ip, 0, 0, 14 + 2),
        op(EQUAL, 0, 1, port.into()),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, LONGEST_SYN as u32),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])
}

/// `PACKET_IGNORE_OUTGOING`, since Linux 4.20.
const IGNORE_OUTGOING: libc::c_int = 23;
const LOAD_BYTE: u32 = libc::BPF_LD | libc::BPF_B | libc::BPF_ABS;
pub(crate) const EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;

pub(crate) fn op(code: u32, jt: u8, jf: u8, k: u32) -> SockFilter {
    SockFilter::new(code as u16, jt, jf, k)
}
