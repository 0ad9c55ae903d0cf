//! A blocking netlink socket with a timeout on every call, and the rtnetlink requests that use it.

pub(crate) mod addresses;
pub(crate) mod links;
pub(crate) mod message;
pub(crate) mod neighbours;
pub(crate) mod routing;
pub(crate) mod sock_diag;

use std::io;
use std::time::Duration;

use netlink_sys::{Socket, SocketAddr};
use socket2::SockRef;

use message::{Message, Messages, messages};

pub(crate) const NLM_F_REQUEST: u16 = 1;
pub(crate) const NLM_F_ACK: u16 = 4;
pub(crate) const NLM_F_REPLACE: u16 = 0x100;
pub(crate) const NLM_F_EXCL: u16 = 0x200;
pub(crate) const NLM_F_CREATE: u16 = 0x400;
const NLM_F_DUMP: u16 = 0x300;
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;

/// The kernel sends dumps in pieces of at most 32 KiB.
const BUFFER: usize = 64 * 1024;
const DUMP_TRIES: usize = 8;

/// A socket that handles one request at a time.
pub(crate) struct Netlink {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
    out: Messages,
}

impl Netlink {
    /// Opens a socket for `protocol` that waits at most `timeout` for a reply.
    pub(crate) fn open(protocol: libc::c_int, timeout: Duration) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        // Connect to the kernel so that other processes cannot forge replies.
        socket.connect(&SocketAddr::new(0, 0))?;
        // A zero timeout would block for ever.
        SockRef::from(&socket).set_read_timeout(Some(timeout.max(Duration::from_micros(1))))?;
        Ok(Self {
            socket,
            sequence: 1,
            buffer: vec![0; BUFFER],
            out: Messages::default(),
        })
    }

    /// Allows transactions of up to `bytes`. Needs `CAP_NET_ADMIN`.
    pub(crate) fn set_send_buffer(&self, bytes: usize) -> io::Result<()> {
        rustix::net::sockopt::set_socket_send_buffer_size_force(&self.socket, bytes)?;
        Ok(())
    }

    /// Sends one request and waits for its acknowledgement.
    pub(crate) fn request(
        &mut self,
        kind: u16,
        flags: u16,
        head: &[u8],
        fill: impl FnOnce(&mut Messages),
    ) -> io::Result<()> {
        self.transaction(|out, sequence| {
            out.begin(kind, NLM_F_REQUEST | NLM_F_ACK | flags, sequence, head);
            fill(out);
            out.end();
            1
        })
    }

    /// Sends the messages that `build` writes in one datagram, and returns the first error reply.
    ///
    /// `build` receives the first sequence number and returns how many it used. It must request at
    /// least one acknowledgement.
    pub(crate) fn transaction(
        &mut self,
        build: impl FnOnce(&mut Messages, u32) -> u32,
    ) -> io::Result<()> {
        self.drain();
        self.out.clear();
        let first = self.sequence;
        let used = build(&mut self.out, first);
        self.sequence = self.sequence.wrapping_add(used.max(1));
        self.socket.send(self.out.bytes(), 0)?;
        let mut outcome: Option<io::Result<()>> = None;
        // The kernel handles the request inside `send`, so all replies arrive with the first.
        loop {
            let flags = if outcome.is_some() {
                libc::MSG_DONTWAIT
            } else {
                0
            };
            let length = match self.receive(flags) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return outcome.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
                }
                Err(error) => return Err(error),
            };
            for message in messages(&self.buffer[..length]) {
                let ours = message.sequence.wrapping_sub(first) < used;
                if !ours || message.kind != NLMSG_ERROR {
                    continue;
                }
                match message.code().unwrap_or(-libc::EPROTO) {
                    0 => outcome = outcome.or(Some(Ok(()))),
                    code if !matches!(outcome, Some(Err(_))) => {
                        outcome = Some(Err(io::Error::from_raw_os_error(code.saturating_neg())));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Dumps a table, and retries if it changed during the dump. `read` parses each message.
    pub(crate) fn dump<T>(
        &mut self,
        kind: u16,
        head: &[u8],
        fill: impl Fn(&mut Messages),
        read: impl Fn(Message<'_>) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        for _ in 0..DUMP_TRIES {
            if let (found, false) = self.query(NLM_F_DUMP, kind, head, &fill, &read)? {
                return Ok(found);
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    }

    /// Dumps nftables objects until two dumps in a row are equal. The kernel's mark for an interrupted
    /// dump is no guide: each lease renewal sets it, and a renewal in progress can shift the rules
    /// between two parts of a dump without setting it.
    pub(crate) fn dump_steady<T: PartialEq>(
        &mut self,
        kind: u16,
        head: &[u8],
        fill: impl Fn(&mut Messages),
        read: impl Fn(Message<'_>) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut before = None;
        for _ in 0..DUMP_TRIES {
            let (found, _) = self.query(NLM_F_DUMP, kind, head, &fill, &read)?;
            if before.as_ref() == Some(&found) {
                return Ok(found);
            }
            before = Some(found);
        }
        Err(io::ErrorKind::Interrupted.into())
    }

    /// Dumps a table that changes all the time. Entries may be missing or repeated.
    pub(crate) fn dump_changing<T>(
        &mut self,
        kind: u16,
        head: &[u8],
        fill: impl Fn(&mut Messages),
        read: impl Fn(Message<'_>) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        Ok(self.query(NLM_F_DUMP, kind, head, &fill, &read)?.0)
    }

    /// Requests a single object.
    pub(crate) fn get<T>(
        &mut self,
        kind: u16,
        head: &[u8],
        fill: impl Fn(&mut Messages),
        read: impl Fn(Message<'_>) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let (found, _) = self.query(NLM_F_ACK, kind, head, &fill, &read)?;
        Ok(found.into_iter().next())
    }

    /// Returns the entries, and whether the table changed meanwhile.
    fn query<T>(
        &mut self,
        flags: u16,
        kind: u16,
        head: &[u8],
        fill: &impl Fn(&mut Messages),
        read: &impl Fn(Message<'_>) -> Option<T>,
    ) -> io::Result<(Vec<T>, bool)> {
        self.drain();
        self.out.clear();
        let sequence = self.sequence;
        self.sequence = self.sequence.wrapping_add(1);
        self.out.begin(kind, NLM_F_REQUEST | flags, sequence, head);
        fill(&mut self.out);
        self.out.end();
        self.socket.send(self.out.bytes(), 0)?;
        let (mut found, mut interrupted) = (Vec::new(), false);
        loop {
            let length = self.receive(0)?;
            for message in messages(&self.buffer[..length]) {
                if message.sequence != sequence {
                    continue;
                }
                interrupted |= message.flags & NLM_F_DUMP_INTR != 0;
                match message.kind {
                    NLMSG_ERROR | NLMSG_DONE => {
                        let code = message.code().unwrap_or(0);
                        if code < 0 {
                            return Err(io::Error::from_raw_os_error(code.saturating_neg()));
                        }
                        return Ok((found, interrupted));
                    }
                    _ => found.extend(read(message)),
                }
            }
        }
    }

    /// Discards replies that arrived after their timeout.
    fn drain(&mut self) {
        while self.receive(libc::MSG_DONTWAIT).is_ok() {}
    }

    fn receive(&mut self, flags: libc::c_int) -> io::Result<usize> {
        self.socket.recv(&mut self.buffer, flags)
    }
}
