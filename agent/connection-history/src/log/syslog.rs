//! Sends lines to syslog as HAProxy does (RFC 3164, one datagram each), or natively to journald.

use super::{SyslogAddress, SyslogTag};
use ha_core::base::time::Timestamp;
use ha_core::routing::session_log::{LogLine, stamp};
use ha_os::ipc;
use ha_os::paths::JOURNALD_SOCKET;
use std::io;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

/// `info`, as HAProxy logs sessions.
const SEVERITY: u8 = 6;
/// The send timeout for a local receiver. Meanwhile new lines wait in a bounded queue.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Syslog {
    socket: Socket,
    format: Format,
}

#[derive(Debug)]
enum Socket {
    Local(ipc::Datagram),
    Udp(UdpSocket),
}

#[derive(Clone, Copy, Debug)]
enum Format {
    Rfc3164 { facility: u8 },
    Systemd,
}

impl Syslog {
    pub(super) fn open(at: &SyslogAddress, facility: u8) -> io::Result<Syslog> {
        let socket = match at {
            SyslogAddress::Path(path) => local(path)?,
            SyslogAddress::Udp(at) => {
                let socket = ha_os::source_ports::udp_socket(*at)?;
                socket.connect(at)?;
                Socket::Udp(socket)
            }
        };
        let format = Format::Rfc3164 { facility };
        Ok(Syslog { socket, format })
    }

    pub(super) fn of_systemd() -> io::Result<Syslog> {
        Ok(Syslog {
            socket: local(Path::new(JOURNALD_SOCKET))?,
            format: Format::Systemd,
        })
    }

    /// Returns the number of lines lost. After one line times out, the rest are dropped.
    pub(super) fn write(
        &self,
        lines: &[LogLine],
        tag: &SyslogTag,
        (now, offset): (Timestamp, i32),
    ) -> io::Result<u64> {
        let mut text = String::new();
        for (n, line) in lines.iter().enumerate() {
            text.clear();
            self.format.begin(tag, (now, offset), &mut text);
            line.write(offset, &mut text);
            match self.send(text.as_bytes()) {
                Err(e)
                    if matches!(
                        e.kind(),
                        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
                    ) =>
                {
                    return Ok((lines.len() - n) as u64);
                }
                // Nothing is listening. The kernel reports this for the previous datagram.
                Err(e)
                    if matches!(e.kind(), ConnectionRefused | ConnectionReset) && self.is_udp() => {
                }
                sent => sent?,
            }
        }
        Ok(0)
    }

    fn is_udp(&self) -> bool {
        matches!(self.socket, Socket::Udp(_))
    }

    fn send(&self, datagram: &[u8]) -> io::Result<()> {
        match &self.socket {
            Socket::Local(socket) => socket.send(datagram),
            Socket::Udp(socket) => socket.send(datagram),
        }
        .map(drop)
    }
}

fn local(path: &Path) -> io::Result<Socket> {
    ipc::connect_datagram(path, SEND_TIMEOUT).map(Socket::Local)
}

impl Format {
    /// Writes the prefix of a line.
    fn begin(self, tag: &SyslogTag, (now, offset): (Timestamp, i32), out: &mut String) {
        match self {
            Format::Rfc3164 { facility } => {
                *out += &format!("<{}>", u16::from(facility) * 8 + u16::from(SEVERITY));
                stamp(now, offset, out);
                *out += &format!(" {}: ", tag.process);
            }
            Format::Systemd => {
                let (name, pid) = tag.process.split_once('[').unwrap_or((&tag.process, ""));
                let pid = pid.trim_end_matches(']');
                *out += &format!(
                    "PRIORITY={SEVERITY}\nSYSLOG_IDENTIFIER={name}\nSYSLOG_PID={pid}\nMESSAGE="
                );
            }
        }
    }
}
