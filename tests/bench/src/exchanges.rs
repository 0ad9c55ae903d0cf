//! Client and echo server of the UDP benchmark. Both batch their system calls.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use ha_tests::sys::check;

/// Datagrams in one call.
const AT_ONCE: usize = 64;
/// Bytes per datagram, typical of name services and probes.
const SIZE: usize = 64;
/// A request unanswered for this long is counted as lost and resent.
const LOST: Duration = Duration::from_millis(200);

struct Many {
    bytes: Vec<[u8; SIZE]>,
    names: Vec<libc::sockaddr_storage>,
}

impl Many {
    fn new() -> Many {
        // SAFETY: all zeros are a valid value of this struct of integers.
        let name: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        Many {
            bytes: vec![[0; SIZE]; AT_ONCE],
            names: vec![name; AT_ONCE],
        }
    }

    /// Processes the first `count` buffers in one system call. Returns how many were transferred.
    fn call(&mut self, socket: &UdpSocket, count: usize, named: bool, sends: bool) -> usize {
        let mut parts: Vec<libc::iovec> = self.bytes[..count]
            .iter_mut()
            .map(|bytes| libc::iovec {
                iov_base: bytes.as_mut_ptr().cast(),
                iov_len: SIZE,
            })
            .collect();
        let headers = parts.iter_mut().zip(&mut self.names).map(|(part, name)| {
            // SAFETY: all zeros are a valid value of this struct of integers and pointers.
            let mut header: libc::mmsghdr = unsafe { std::mem::zeroed() };
            header.msg_hdr.msg_iov = part;
            header.msg_hdr.msg_iovlen = 1;
            if named {
                let size = if sends {
                    size_of::<libc::sockaddr_in>()
                } else {
                    size_of_val(name)
                };
                header.msg_hdr.msg_name = (&raw mut *name).cast();
                header.msg_hdr.msg_namelen = size as libc::socklen_t;
            }
            header
        });
        let mut headers: Vec<libc::mmsghdr> = headers.collect();
        let (fd, count) = (socket.as_raw_fd(), count as libc::c_uint);
        // SAFETY: every header points to memory of this value, for the length that stands beside it.
        let done = unsafe {
            match sends {
                true => libc::sendmmsg(fd, headers.as_mut_ptr(), count, libc::MSG_DONTWAIT),
                false => {
                    let no_time = std::ptr::null_mut();
                    libc::recvmmsg(fd, headers.as_mut_ptr(), count, libc::MSG_DONTWAIT, no_time)
                }
            }
        };
        usize::try_from(done).unwrap_or(0)
    }
}

fn wait(sockets: &[UdpSocket]) -> io::Result<()> {
    let mut polled: Vec<_> = sockets
        .iter()
        .map(|socket| libc::pollfd {
            fd: socket.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        })
        .collect();
    // SAFETY: the list and its length belong together.
    check(unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, 10) })
}

/// Echoes datagrams until the process exits.
pub fn serve(address: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(address)?;
    std::thread::spawn(move || {
        let mut many = Many::new();
        let sockets = [socket];
        loop {
            // An early wakeup is harmless.
            let _ = wait(&sockets);
            loop {
                let came = many.call(&sockets[0], AT_ONCE, true, false);
                if came == 0 {
                    break;
                }
                many.call(&sockets[0], came, true, true);
            }
        }
    });
    Ok(())
}

/// Returns exchanges per second and the number lost, with `window` open requests per flow.
pub fn run(
    address: SocketAddr,
    (flows, window): (usize, usize),
    time: Duration,
) -> io::Result<(f64, u64)> {
    let open = |_| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(address)?;
        Ok(socket)
    };
    let sockets: Vec<UdpSocket> = (0..flows).map(open).collect::<io::Result<_>>()?;
    let mut many = Many::new();
    let (mut answered, mut lost) = (0, 0);
    let mut open = vec![(0, Instant::now()); flows];
    let began = Instant::now();
    while began.elapsed() < time {
        for (socket, (open, since)) in sockets.iter().zip(&mut open) {
            let came = many.call(socket, AT_ONCE, false, false);
            answered += came as u64;
            *open -= came.min(*open);
            if came > 0 {
                *since = Instant::now();
            } else if *open > 0 && since.elapsed() > LOST {
                lost += *open as u64;
                *open = 0;
            }
            let more = (window - *open).min(AT_ONCE);
            if more > 0 {
                *open += many.call(socket, more, false, true);
            }
        }
        wait(&sockets)?;
    }
    Ok((answered as f64 / began.elapsed().as_secs_f64(), lost))
}
