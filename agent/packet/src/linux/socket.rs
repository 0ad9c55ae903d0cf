//! The packet socket of one adapter. One system call moves up to [`BATCH`] frames.
//!
//! The same socket receives and sends, so the kernel does not copy sent frames back to it.

use super::filter;
use super::host::Host;
use super::large_send::{Message, OFFLOAD};
use crate::adapter::Adapter;
use crate::device::{self, Batch, CAPTURE_BUFFER, READ_TIMEOUT, Sent};
use crate::engine::{ETHERNET, Frame};
use crate::error::{DeviceError, LinkFailure};
use ha_segment::frames::{self, Mac};
use libc::{c_int, iovec, mmsghdr, sockaddr_ll};
use socket2::{Domain, Socket, Type};
use std::io;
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
        Ok((
            capture,
            Transmitter {
                socket,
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
    set_option(&socket, libc::SOL_PACKET, libc::PACKET_VNET_HDR, 1)?;
    set_option(&socket, libc::SOL_SOCKET, libc::SO_TIMESTAMP, 1)?;
    // Only `CAP_NET_ADMIN` may exceed the system's limits.
    for (forced, limited, size) in [
        (libc::SO_RCVBUFFORCE, libc::SO_RCVBUF, CAPTURE_BUFFER),
        (libc::SO_SNDBUFFORCE, libc::SO_SNDBUF, SEND_BUFFER),
    ] {
        set_option(&socket, libc::SOL_SOCKET, forced, size as c_int)
            .or_else(|_| set_option(&socket, libc::SOL_SOCKET, limited, size as c_int))?;
    }
    // Only `ETH_P_ALL` also receives what clients on this machine send.
    let address = sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ALL as u16).to_be(),
        sll_ifindex: index,
        // SAFETY: all zeros are a valid `sockaddr_ll`.
        ..unsafe { zeroed() }
    };
    let (pointer, length) = ((&raw const address).cast(), size_of::<sockaddr_ll>() as u32);
    // SAFETY: the pointer and the length describe `address`.
    check(unsafe { libc::bind(socket.as_raw_fd(), pointer, length) })?;
    Ok(socket)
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
                use io::ErrorKind::{Interrupted, InvalidInput, NetworkDown, WouldBlock};
                // The socket works again when its interface comes up. `InvalidInput` discards one
                // frame whose offload a `virtio_net_hdr` cannot describe, such as that of SCTP.
                let is_passing = matches!(
                    error.kind(),
                    WouldBlock | Interrupted | NetworkDown | InvalidInput
                );
                return is_passing.then_some(()).ok_or(LinkFailure::Receive(error));
            }
        };
        let now = ha_os::wall_now().0;
        for (at, header) in headers[..count].iter().enumerate() {
            let slot = &self.slots[at * SLOT..][..SLOT.min(header.msg_len as usize)];
            // SAFETY: the kernel has written this many bytes.
            let bytes: &[u8] =
                unsafe { std::slice::from_raw_parts(slot.as_ptr().cast(), slot.len()) };
            let bytes = bytes.get(OFFLOAD..).unwrap_or_default();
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

pub(crate) struct Transmitter {
    socket: Arc<Socket>,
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

    fn send_to_wire(&self, frames: &[&[u8]], is_allowed: &dyn Fn() -> bool, result: &mut Sent) {
        let (mut messages, mut rest) = (Vec::new(), frames);
        while !rest.is_empty() {
            let message = Message::starting(rest);
            let (own, later) = rest.split_at(message.frames);
            messages.push((message, own));
            rest = later;
        }
        let vector = |part: &[u8]| iovec {
            iov_base: part.as_ptr().cast_mut().cast(),
            iov_len: part.len(),
        };
        let mut vectors = Vec::with_capacity(messages.len() + frames.len());
        for (message, frames) in &messages {
            vectors.push(vector(message.head()));
            vectors.extend(frames.iter().map(|frame| vector(message.body(frame))));
        }
        let mut unused = &mut vectors[..];
        let mut headers = Vec::from_iter(messages.iter().map(|(message, _)| {
            let (own, later) = std::mem::take(&mut unused).split_at_mut(1 + message.frames);
            unused = later;
            // SAFETY: all zeros are a valid `mmsghdr`.
            let mut header: mmsghdr = unsafe { zeroed() };
            (header.msg_hdr.msg_iov, header.msg_hdr.msg_iovlen) =
                (own.as_mut_ptr(), own.len() as _);
            header
        }));
        let (socket, flags) = (self.socket.as_raw_fd(), libc::MSG_DONTWAIT as _);
        let mut next = 0;
        while next < headers.len() && is_allowed() {
            let (first, count) = (headers[next..].as_mut_ptr(), (headers.len() - next) as u32);
            // SAFETY: each header points to the parts of one message, which the kernel only reads.
            let sent = check(unsafe { libc::sendmmsg(socket, first, count, flags) });
            // An error concerns the first message, whose frames are lost.
            let done = &messages[next..][..*sent.as_ref().unwrap_or(&1)];
            result.record(done.iter().map(|(m, _)| m.frames).sum(), sent.map(drop));
            next += done.len();
        }
    }
}
