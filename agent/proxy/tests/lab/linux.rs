//! The clocks of the lab, and how it sees the proxy's listeners, on Linux.

use ha_core::base::time::{Instant, Timestamp};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

fn read_clock(which: libc::clockid_t) -> Duration {
    let mut t = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `t` is a valid timespec.
    unsafe { libc::clock_gettime(which, &raw mut t) };
    Duration::new(t.tv_sec as u64, t.tv_nsec as u32)
}

pub fn boot() -> Instant {
    Instant::from(read_clock(libc::CLOCK_BOOTTIME))
}

pub fn wall() -> Timestamp {
    Timestamp(read_clock(libc::CLOCK_REALTIME).as_millis() as u64)
}

/// Whether the address has a listener. Does not connect.
pub fn is_listening(at: SocketAddr) -> bool {
    let IpAddr::V4(ip) = at.ip() else {
        return false;
    };
    let wanted = format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), at.port());
    let table = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap_or_default();
    table
        .lines()
        .filter_map(|l| l.split_whitespace().nth(1).zip(l.split_whitespace().nth(3)))
        .any(|(local, state)| local == wanted && state == "0A")
}

/// Whether a UDP socket is bound to the address.
pub fn is_receiving(at: SocketAddr) -> bool {
    let IpAddr::V4(ip) = at.ip() else {
        return false;
    };
    let wanted = format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), at.port());
    let table = std::fs::read_to_string("/proc/thread-self/net/udp").unwrap_or_default();
    table
        .lines()
        .any(|l| l.split_whitespace().nth(1) == Some(wanted.as_str()))
}

/// Whether an EOF was really a reset. Linux reports a reset in the read.
pub const fn has_failed(_: &tokio::net::TcpStream) -> bool {
    false
}
