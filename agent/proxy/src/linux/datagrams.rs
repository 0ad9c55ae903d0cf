//! Sends and receives datagrams in batches, with `sendmmsg` and `recvmmsg`.

use super::udp_header::{HEADER, udp_header};
use crate::udp::datagram::{Datagram, Envelope};
use socket2::SockAddr;
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd};
use std::ptr::null_mut;

/// Maximum datagrams per system call.
pub(crate) const AT_ONCE: usize = 32;
/// The buffer size per datagram in bytes. It exceeds the largest datagram.
const DATAGRAM_MAX: usize = 64 * 1024;
/// The size of a control buffer, which holds one address.
const CONTROL_LEN: usize = 64;

/// The buffers and results of one receive call.
pub(crate) struct RecvBatch {
    bytes: Box<[u8]>,
    received_meta: Vec<DatagramMeta>,
}

#[derive(Clone, Copy)]
struct DatagramMeta {
    len: usize,
    from: Option<SocketAddr>,
    to: Option<SocketAddr>,
}

/// A control buffer, aligned for `cmsghdr`.
type ControlBuffer = [u64; CONTROL_LEN / 8];

impl RecvBatch {
    pub(crate) fn new() -> RecvBatch {
        RecvBatch {
            // The kernel maps only the pages that datagrams actually reach.
            bytes: vec![0; AT_ONCE * DATAGRAM_MAX].into_boxed_slice(),
            received_meta: Vec::with_capacity(AT_ONCE),
        }
    }

    /// Receives up to [`AT_ONCE`] datagrams and returns their number. Fewer means that the socket
    /// is drained.
    ///
    /// # Errors
    /// The errors of `recvmmsg`, including `WouldBlock` for an empty socket.
    pub(crate) fn receive(&mut self, socket: &impl AsFd) -> io::Result<usize> {
        self.received_meta.clear();
        // SAFETY: all zeros are valid values of these structs of integers and pointers.
        let (mut messages, mut names): (
            [libc::mmsghdr; AT_ONCE],
            [libc::sockaddr_storage; AT_ONCE],
        ) = unsafe { (std::mem::zeroed(), std::mem::zeroed()) };
        let mut control = [ControlBuffer::default(); AT_ONCE];
        let mut parts = [NO_BYTES; AT_ONCE];
        let (rooms, _) = self.bytes.as_chunks_mut::<DATAGRAM_MAX>();
        for (i, room) in rooms.iter_mut().enumerate() {
            parts[i] = part(room);
            let header = &mut messages[i].msg_hdr;
            header.msg_iov = &raw mut parts[i];
            header.msg_iovlen = 1;
            header.msg_name = (&raw mut names[i]).cast();
            header.msg_namelen = size_of::<libc::sockaddr_storage>() as libc::socklen_t;
            header.msg_control = control[i].as_mut_ptr().cast();
            header.msg_controllen = CONTROL_LEN as _;
        }
        let received = loop {
            // SAFETY: during the call, every pointer in a header is valid for writes of its stated
            // length.
            let received = unsafe {
                libc::recvmmsg(
                    socket.as_fd().as_raw_fd(),
                    messages.as_mut_ptr(),
                    AT_ONCE as libc::c_uint,
                    libc::MSG_DONTWAIT,
                    null_mut(),
                )
            };
            match usize::try_from(received).map_err(|_| io::Error::last_os_error()) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        for (message, name) in messages.iter().zip(names).take(received) {
            let header = &message.msg_hdr;
            self.received_meta.push(DatagramMeta {
                len: (message.msg_len as usize).min(DATAGRAM_MAX),
                from: address_of(&name),
                to: original_destination(header),
            });
        }
        Ok(received)
    }

    /// The last received batch, in order.
    pub(crate) fn datagrams(&self) -> impl Iterator<Item = Datagram<'_>> {
        let (rooms, _) = self.bytes.as_chunks::<DATAGRAM_MAX>();
        self.received_meta
            .iter()
            .zip(rooms)
            .map(|(head, room)| Datagram {
                bytes: &room[..head.len],
                from: head.from,
                to: head.to,
            })
    }
}

/// Decodes an address that the kernel wrote. All zeros decode to `None`.
fn address_of(name: &libc::sockaddr_storage) -> Option<SocketAddr> {
    let name = std::ptr::from_ref(name);
    // SAFETY: the storage is large enough for, and aligned as, an address of either family.
    match libc::c_int::from(unsafe { (*name).ss_family }) {
        libc::AF_INET => {
            let v4 = unsafe { &*name.cast::<libc::sockaddr_in>() };
            let ip = v4.sin_addr.s_addr.to_ne_bytes();
            Some((ip, u16::from_be(v4.sin_port)).into())
        }
        libc::AF_INET6 => {
            let v6 = unsafe { &*name.cast::<libc::sockaddr_in6>() };
            let (ip, port) = (v6.sin6_addr.s6_addr.into(), u16::from_be(v6.sin6_port));
            Some(SocketAddrV6::new(ip, port, 0, v6.sin6_scope_id).into())
        }
        _ => None,
    }
}

/// The original destination from the control messages.
fn original_destination(header: &libc::msghdr) -> Option<SocketAddr> {
    // SAFETY: the kernel wrote the messages within `msg_controllen`, and the macros stay inside
    // that range. An address is copied only if the message's type and length say that it holds one,
    // and `sockaddr_storage` is large enough for it.
    unsafe {
        let mut message = libc::CMSG_FIRSTHDR(header);
        while !message.is_null() {
            let len = match ((*message).cmsg_level, (*message).cmsg_type) {
                (libc::SOL_IP, libc::IP_ORIGDSTADDR) => size_of::<libc::sockaddr_in>(),
                (libc::SOL_IPV6, libc::IPV6_ORIGDSTADDR) => size_of::<libc::sockaddr_in6>(),
                _ => 0,
            };
            if len > 0 && (*message).cmsg_len as usize >= libc::CMSG_LEN(len as u32) as usize {
                let mut name: libc::sockaddr_storage = std::mem::zeroed();
                std::ptr::copy_nonoverlapping(
                    libc::CMSG_DATA(message),
                    (&raw mut name).cast::<u8>(),
                    len,
                );
                return address_of(&name);
            }
            message = libc::CMSG_NXTHDR(header, message);
        }
        None
    }
}

/// Sends up to [`AT_ONCE`] datagrams on a connected socket. Returns the number sent, or the error
/// of the first datagram.
pub(crate) fn send(socket: &impl AsFd, datagrams: &[&[u8]]) -> (usize, Option<io::Error>) {
    // SAFETY: as in `receive`.
    let mut messages: [libc::mmsghdr; AT_ONCE] = unsafe { std::mem::zeroed() };
    let mut parts = [NO_BYTES; AT_ONCE];
    for (i, bytes) in datagrams.iter().take(AT_ONCE).enumerate() {
        parts[i] = part_of(bytes);
        messages[i].msg_hdr.msg_iov = &raw mut parts[i];
        messages[i].msg_hdr.msg_iovlen = 1;
    }
    send_all(socket, &mut messages[..datagrams.len().min(AT_ONCE)])
}

/// Like [`send`], on an unconnected socket that is bound to the reply's source address.
pub(crate) fn send_to(
    socket: &impl AsFd,
    to: SocketAddr,
    datagrams: &[&[u8]],
) -> (usize, Option<io::Error>) {
    let name = SockAddr::from(to);
    // SAFETY: as in `receive`.
    let mut messages: [libc::mmsghdr; AT_ONCE] = unsafe { std::mem::zeroed() };
    let mut parts = [NO_BYTES; AT_ONCE];
    for (i, bytes) in datagrams.iter().take(AT_ONCE).enumerate() {
        parts[i] = part_of(bytes);
        let header = &mut messages[i].msg_hdr;
        header.msg_iov = &raw mut parts[i];
        header.msg_iovlen = 1;
        header.msg_name = name.as_ptr().cast_mut().cast();
        header.msg_namelen = name.len();
    }
    send_all(socket, &mut messages[..datagrams.len().min(AT_ONCE)])
}

/// Like [`send`], on a raw socket, with the source and destination of `envelope`.
pub(crate) fn send_raw(
    socket: &impl AsFd,
    envelope: Envelope,
    datagrams: &[&[u8]],
) -> (usize, Option<io::Error>) {
    let mut to = envelope.to;
    // On a raw socket, the kernel would read the port as the protocol number.
    to.set_port(0);
    let name = SockAddr::from(to);
    let mut control = ControlBuffer::default();
    // SAFETY: as in `receive`.
    let mut messages: [libc::mmsghdr; AT_ONCE] = unsafe { std::mem::zeroed() };
    let mut parts = [[NO_BYTES; 2]; AT_ONCE];
    let mut headers = [[0; HEADER]; AT_ONCE];
    let control_len = source(&mut control, envelope.from.ip());
    for (i, bytes) in datagrams.iter().take(AT_ONCE).enumerate() {
        headers[i] = udp_header(envelope, bytes);
        parts[i] = [part(&mut headers[i]), part_of(bytes)];
        let header = &mut messages[i].msg_hdr;
        header.msg_iov = parts[i].as_mut_ptr();
        header.msg_iovlen = 2;
        header.msg_name = name.as_ptr().cast_mut().cast();
        header.msg_namelen = name.len();
        header.msg_control = control.as_mut_ptr().cast();
        header.msg_controllen = control_len as _;
    }
    send_all(socket, &mut messages[..datagrams.len().min(AT_ONCE)])
}

fn send_all(socket: &impl AsFd, messages: &mut [libc::mmsghdr]) -> (usize, Option<io::Error>) {
    let count = messages.len();
    // SAFETY: during the call, every pointer in a header is valid for its stated length.
    let sent = unsafe {
        libc::sendmmsg(
            socket.as_fd().as_raw_fd(),
            messages.as_mut_ptr(),
            count as libc::c_uint,
            libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL,
        )
    };
    match usize::try_from(sent) {
        Ok(sent) => (sent, None),
        Err(_) => (0, Some(io::Error::last_os_error())),
    }
}

/// Writes the control message that sets the source address, and returns its length.
fn source(control: &mut ControlBuffer, from: IpAddr) -> usize {
    match from {
        IpAddr::V4(address) => {
            let info = libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: libc::in_addr {
                    s_addr: u32::from_ne_bytes(address.octets()),
                },
                ipi_addr: libc::in_addr { s_addr: 0 },
            };
            write_control(control, libc::SOL_IP, libc::IP_PKTINFO, info)
        }
        IpAddr::V6(address) => {
            let info = libc::in6_pktinfo {
                ipi6_addr: libc::in6_addr {
                    s6_addr: address.octets(),
                },
                ipi6_ifindex: 0,
            };
            write_control(control, libc::SOL_IPV6, libc::IPV6_PKTINFO, info)
        }
    }
}

fn write_control<T>(
    control: &mut ControlBuffer,
    level: libc::c_int,
    which: libc::c_int,
    value: T,
) -> usize {
    let len = size_of::<T>() as u32;
    // SAFETY: these compute lengths only.
    let (whole, used) = unsafe { (libc::CMSG_SPACE(len) as usize, libc::CMSG_LEN(len)) };
    assert!(whole <= CONTROL_LEN, "an address fits");
    // SAFETY: `control` is aligned for a header, and the assertion shows that the header and value
    // fit.
    unsafe {
        let message = control.as_mut_ptr().cast::<libc::cmsghdr>();
        (*message).cmsg_level = level;
        (*message).cmsg_type = which;
        (*message).cmsg_len = used as _;
        std::ptr::write_unaligned(libc::CMSG_DATA(message).cast::<T>(), value);
    }
    whole
}

const NO_BYTES: libc::iovec = libc::iovec {
    iov_base: null_mut(),
    iov_len: 0,
};

fn part(bytes: &mut [u8]) -> libc::iovec {
    libc::iovec {
        iov_base: bytes.as_mut_ptr().cast(),
        iov_len: bytes.len(),
    }
}

/// For read-only bytes: `iovec` has a mutable pointer even for sending.
fn part_of(bytes: &[u8]) -> libc::iovec {
    libc::iovec {
        iov_base: bytes.as_ptr().cast_mut().cast(),
        iov_len: bytes.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    #[test]
    fn batches_keep_their_order_and_sender() {
        let bound = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let (a, b) = (bound(), bound());
        b.set_nonblocking(true).unwrap();
        let mut inbox = RecvBatch::new();
        let empty = inbox.receive(&b).unwrap_err();
        assert_eq!(empty.kind(), io::ErrorKind::WouldBlock);
        let sent: Vec<Vec<u8>> = (0..AT_ONCE as u8 + 3)
            .map(|i| vec![i; 10 * i as usize])
            .collect();
        for some in sent.chunks(AT_ONCE) {
            let some: Vec<&[u8]> = some.iter().map(Vec::as_slice).collect();
            let to = b.local_addr().unwrap();
            assert_eq!(send_to(&a, to, &some).0, some.len());
        }
        let mut received = Vec::new();
        for many in [AT_ONCE, 3] {
            assert_eq!(inbox.receive(&b).unwrap(), many);
            for datagram in inbox.datagrams() {
                assert_eq!(datagram.from, Some(a.local_addr().unwrap()));
                assert_eq!(datagram.to, None, "the socket is not transparent");
                received.push(datagram.bytes.to_vec());
            }
        }
        assert_eq!(received, sent);
    }
}
