//! The packet socket of one adapter. One system call moves up to [`BATCH`] frames.
//!
//! The same socket receives and sends, so the kernel does not copy sent frames back to it. Only
//! large sends have a socket of their own: the option that they need would make the kernel discard
//! received frames that some drivers have merged (LRO).

use super::filter;
use super::host::Host;
use super::large_send::LargeSend;
use crate::adapter::Adapter;
use crate::device::{self, Batch, CAPTURE_BUFFER, READ_TIMEOUT, Sent};
use crate::engine::{ETHERNET, Frame};
use crate::error::{DeviceError, LinkFailure};
use ha_vip::frames::{self, Mac};
use libc::{c_int, iovec, mmsghdr, sockaddr_ll};
use socket2::{Domain, Socket, Type};
use std::io::{self, IoSlice};
use std::mem::{MaybeUninit, zeroed};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

const BATCH: usize = 64;
/// Offloads deliver frames of up to 64 KiB. Only the pages that frames have filled use memory.
const SLOT: usize = 68 * 1024;
const SEND_BUFFER: usize = 4 << 20;
/// Room for a timestamp and a `tpacket_auxdata`, with the alignment of a `cmsghdr`.
type Control = [u64; 12];

pub(crate) fn open(
    adapter: &Adapter,
    mac: Mac,
    vips: &[Ipv4Addr],
) -> Result<(Capture, Transmitter), DeviceError> {
    let open = || -> io::Result<_> {
        let index = adapter.id.parse().map_err(io::Error::other)?;
        let socket = Arc::new(packet_socket(index, vips)?);
        let capture = Capture {
            socket: socket.clone(),
            mac,
            slots: Box::new_uninit_slice(BATCH * SLOT),
        };
        let host = Host::open(&adapter.name)?;
        // A link without VIPs carries no TCP, and closing a packet socket takes milliseconds.
        let large = (!vips.is_empty()).then(|| LargeSocket::open(index));
        // Large sends only save time, so the link works without them.
        let large = large.transpose().unwrap_or_else(|error| {
            let interface = &adapter.name;
            tracing::warn!(interface, %error, "cannot use large sends: downloads are slower");
            None
        });
        Ok((
            capture,
            Transmitter {
                socket,
                large,
                mac,
                host,
                vips: vips.to_vec(),
            },
        ))
    };
    open().map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => DeviceError::PermissionDenied {
            interface: adapter.name.clone(),
        },
        _ => DeviceError::Open {
            interface: adapter.name.clone(),
            error,
        },
    })
}

fn packet_socket(index: c_int, vips: &[Ipv4Addr]) -> io::Result<Socket> {
    // With protocol 0 nothing is received before `bind`, so no frame bypasses the filter.
    let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    socket.attach_filter(&filter::program(vips))?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    set_option(&socket, libc::SOL_PACKET, libc::PACKET_AUXDATA, 1)?;
    set_option(&socket, libc::SOL_SOCKET, libc::SO_TIMESTAMP, 1)?;
    set_buffer(
        &socket,
        [libc::SO_RCVBUFFORCE, libc::SO_RCVBUF],
        CAPTURE_BUFFER,
    )?;
    set_buffer(
        &socket,
        [libc::SO_SNDBUFFORCE, libc::SO_SNDBUF],
        SEND_BUFFER,
    )?;
    // Only `ETH_P_ALL` also receives what clients on this machine send.
    let address = link_address(index, libc::ETH_P_ALL);
    let (pointer, length) = ((&raw const address).cast(), size_of::<sockaddr_ll>() as u32);
    // SAFETY: the pointer and the length describe `address`.
    check(unsafe { libc::bind(socket.as_raw_fd(), pointer, length) })?;
    Ok(socket)
}

fn link_address(index: c_int, protocol: c_int) -> sockaddr_ll {
    sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (protocol as u16).to_be(),
        sll_ifindex: index,
        // SAFETY: all zeros are a valid `sockaddr_ll`.
        ..unsafe { zeroed() }
    }
}

/// Only `CAP_NET_ADMIN` may exceed the system's limit with the `forced` option.
fn set_buffer(socket: &Socket, [forced, limited]: [c_int; 2], size: usize) -> io::Result<()> {
    set_option(socket, libc::SOL_SOCKET, forced, size as c_int)
        .or_else(|_| set_option(socket, libc::SOL_SOCKET, limited, size as c_int))
}

fn set_option(socket: &Socket, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
    let (pointer, length) = ((&raw const value).cast(), size_of::<c_int>() as u32);
    // SAFETY: the pointer and the length describe `value`.
    check(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, length) }).map(drop)
}

fn check(result: c_int) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

pub(crate) struct Capture {
    socket: Arc<Socket>,
    mac: Mac,
    slots: Box<[MaybeUninit<u8>]>,
}

impl Capture {
    /// Waits for frames, and passes on those that are ready.
    pub(crate) fn receive(&mut self, each: &mut dyn FnMut(Frame<'_>)) -> Result<(), LinkFailure> {
        // SAFETY: all zeros are valid for these C structures.
        let (mut headers, mut vectors, mut sources): (
            [mmsghdr; BATCH],
            [iovec; BATCH],
            [sockaddr_ll; BATCH],
        ) = unsafe { zeroed() };
        let mut controls = [Control::default(); BATCH];
        let buffers = self.slots.chunks_mut(SLOT).zip(&mut vectors);
        let extras = sources.iter_mut().zip(&mut controls);
        for (header, ((slot, vector), (source, control))) in
            headers.iter_mut().zip(buffers.zip(extras))
        {
            (vector.iov_base, vector.iov_len) = (slot.as_mut_ptr().cast(), SLOT);
            let header = &mut header.msg_hdr;
            (header.msg_iov, header.msg_iovlen) = (vector, 1);
            header.msg_name = std::ptr::from_mut(source).cast();
            header.msg_namelen = size_of::<sockaddr_ll>() as u32;
            header.msg_control = control.as_mut_ptr().cast();
            header.msg_controllen = size_of::<Control>() as _;
        }
        let (socket, flags) = (self.socket.as_raw_fd(), libc::MSG_WAITFORONE as _);
        let (first, no_timeout) = (headers.as_mut_ptr(), std::ptr::null_mut());
        // SAFETY: each header points to buffers of the stated sizes, which outlive the call.
        let result = unsafe { libc::recvmmsg(socket, first, BATCH as u32, flags, no_timeout) };
        let count = match check(result) {
            Ok(count) => count,
            Err(error) => {
                use io::ErrorKind::{Interrupted, NetworkDown, WouldBlock};
                // The socket works again when its interface comes up.
                let is_passing = matches!(error.kind(), WouldBlock | Interrupted | NetworkDown);
                return is_passing.then_some(()).ok_or(LinkFailure::Receive(error));
            }
        };
        let now = ha_os::wall_now().0;
        for (at, header) in headers[..count].iter().enumerate() {
            let slot = &self.slots[at * SLOT..][..SLOT.min(header.msg_len as usize)];
            // SAFETY: the kernel has written this many bytes.
            let bytes: &[u8] =
                unsafe { std::slice::from_raw_parts(slot.as_ptr().cast(), slot.len()) };
            // A switch in hairpin mode returns this machine's frames, which were already captured.
            let is_outgoing = sources[at].sll_pkttype == libc::PACKET_OUTGOING;
            let is_reflected = !is_outgoing && bytes.get(6..12) == Some(&self.mac);
            if !is_reflected && header.msg_hdr.msg_flags & libc::MSG_TRUNC == 0 {
                // SAFETY: the kernel has filled the header, and its buffers still exist.
                each(unsafe { frame(bytes, &header.msg_hdr, now) });
            }
        }
        Ok(())
    }
}

/// Combines a frame with its control messages.
///
/// # Safety
/// `header` describes valid control messages.
unsafe fn frame<'a>(bytes: &'a [u8], header: &libc::msghdr, now_ms: u64) -> Frame<'a> {
    let mut frame = Frame {
        bytes,
        is_trusted: false,
        age: std::time::Duration::ZERO,
    };
    // SAFETY: the macros stay within the buffer, and each type of message has the layout read here.
    unsafe {
        let mut next = libc::CMSG_FIRSTHDR(header);
        while let Some(message) = next.as_ref() {
            let data = libc::CMSG_DATA(next);
            match (message.cmsg_level, message.cmsg_type) {
                (libc::SOL_PACKET, libc::PACKET_AUXDATA) => {
                    let extra = data.cast::<libc::tpacket_auxdata>().read_unaligned();
                    let trusted = libc::TP_STATUS_CSUMNOTREADY | libc::TP_STATUS_CSUM_VALID;
                    frame.is_trusted = extra.tp_status & trusted != 0;
                }
                (libc::SOL_SOCKET, libc::SCM_TIMESTAMP) => {
                    let time = data.cast::<libc::timeval>().read_unaligned();
                    frame.age = device::age(now_ms, time.tv_sec as u64, time.tv_usec as u64);
                }
                _ => {}
            }
            next = libc::CMSG_NXTHDR(header, next);
        }
    }
    frame
}

/// A socket that takes a `virtio_net_hdr` before each frame, and receives nothing.
struct LargeSocket {
    socket: Socket,
    /// Kernels before 5.1 take the protocol from here, and cannot divide a packet without it.
    to: sockaddr_ll,
}

impl LargeSocket {
    fn open(index: c_int) -> io::Result<LargeSocket> {
        let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
        set_option(&socket, libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
        set_buffer(
            &socket,
            [libc::SO_SNDBUFFORCE, libc::SO_SNDBUF],
            SEND_BUFFER,
        )?;
        let to = link_address(index, libc::ETH_P_IP);
        Ok(LargeSocket { socket, to })
    }

    /// Returns whether the packet was sent, which it is not unless `is_allowed`.
    fn send(&self, large: &LargeSend<'_>, is_allowed: &dyn Fn() -> bool) -> io::Result<bool> {
        let mut parts = Vec::from_iter(large.parts().map(IoSlice::new));
        // SAFETY: all zeros are a valid `msghdr`.
        let mut header: libc::msghdr = unsafe { zeroed() };
        (header.msg_iov, header.msg_iovlen) = (parts.as_mut_ptr().cast(), parts.len() as _);
        header.msg_name = (&raw const self.to).cast_mut().cast();
        header.msg_namelen = size_of::<sockaddr_ll>() as u32;
        if !is_allowed() {
            return Ok(false);
        }
        let socket = self.socket.as_raw_fd();
        // SAFETY: an `IoSlice` has the layout of an `iovec`, and the kernel only reads.
        let sent = unsafe { libc::sendmsg(socket, &raw const header, libc::MSG_DONTWAIT) };
        check(sent as c_int).map(|_| true)
    }
}

pub(crate) struct Transmitter {
    socket: Arc<Socket>,
    large: Option<LargeSocket>,
    mac: Mac,
    host: Host,
    vips: Vec<Ipv4Addr>,
}

impl Transmitter {
    /// Never blocks. Calls `is_allowed` before each system call, and stops if it is false.
    pub(crate) fn send(&mut self, batch: &Batch, is_allowed: &dyn Fn() -> bool) -> Sent {
        let (mut result, mut pending) = (Sent::default(), [&[][..]; BATCH]);
        let mut count = 0;
        for frame in batch.frames() {
            let is_local = frame.starts_with(&self.mac);
            // This machine needs the announcements too, as it may still know the previous owner.
            let claim = frames::read_arp(frame).filter(|_| is_local || frame[0] == 0xff);
            let claim = claim.filter(|claim| self.vips.iter().any(|vip| *vip == claim.address));
            if is_local || claim.is_some() {
                if !is_allowed() {
                    return result;
                }
                let delivered = match claim.map(|claim| claim.address) {
                    Some(IpAddr::V4(vip)) => self.host.set_neighbour(vip, self.mac),
                    _ => self.host.deliver(&frame[ETHERNET..]),
                };
                if is_local {
                    result.record(1, delivered);
                    continue;
                }
            }
            pending[count] = frame;
            count += 1;
            if count == BATCH {
                self.send_to_wire(&pending, is_allowed, &mut result);
                count = 0;
            }
        }
        self.send_to_wire(&pending[..count], is_allowed, &mut result);
        result
    }

    /// Keeps the order of the frames.
    fn send_to_wire(&self, frames: &[&[u8]], is_allowed: &dyn Fn() -> bool, result: &mut Sent) {
        let mut rest = frames;
        while let Some(socket) = &self.large
            && let Some((start, large)) = LargeSend::find(rest)
        {
            self.send_singly(&rest[..start], is_allowed, result);
            match socket.send(&large, is_allowed) {
                Ok(false) => return,
                Ok(true) => result.record(large.frames.len(), Ok(())),
                Err(full) if full.kind() == io::ErrorKind::WouldBlock => {
                    result.record(large.frames.len(), Err(full));
                }
                // A driver may refuse the packet, or the kernel may lack the memory for it.
                Err(_) => self.send_singly(large.frames, is_allowed, result),
            }
            rest = &rest[start + large.frames.len()..];
        }
        self.send_singly(rest, is_allowed, result);
    }

    fn send_singly(&self, frames: &[&[u8]], is_allowed: &dyn Fn() -> bool, result: &mut Sent) {
        // SAFETY: all zeros are valid for these C structures.
        let (mut headers, mut vectors): ([mmsghdr; BATCH], [iovec; BATCH]) = unsafe { zeroed() };
        for ((frame, vector), header) in frames.iter().zip(&mut vectors).zip(&mut headers) {
            (vector.iov_base, vector.iov_len) = (frame.as_ptr().cast_mut().cast(), frame.len());
            (header.msg_hdr.msg_iov, header.msg_hdr.msg_iovlen) = (vector, 1);
        }
        let (socket, flags) = (self.socket.as_raw_fd(), libc::MSG_DONTWAIT as _);
        let mut rest = &mut headers[..frames.len()];
        while !rest.is_empty() && is_allowed() {
            let count = rest.len() as u32;
            // SAFETY: each header points to one frame, which the kernel only reads.
            let sent = check(unsafe { libc::sendmmsg(socket, rest.as_mut_ptr(), count, flags) });
            // An error concerns the first frame, which is lost.
            let done = *sent.as_ref().unwrap_or(&1);
            rest = &mut rest[done..];
            result.record(done, sent.map(drop));
        }
    }
}
