//! The clocks of the lab, and how it sees the proxy's listeners, on Windows.

use ha_core::base::time::{Instant, Timestamp};
use std::net::{SocketAddr, UdpSocket};
use std::os::windows::io::AsRawSocket as _;
use std::time::{Duration, UNIX_EPOCH};
use tokio::net::TcpStream;
use windows_sys::Win32::NetworkManagement::IpHelper::MIB_TCP_STATE_LISTEN;
use windows_sys::Win32::Networking::WinSock::{POLLERR, POLLWRNORM, WSAPOLLFD, WSAPoll};

pub fn boot() -> Instant {
    ha_os::boot_now()
}

pub fn wall() -> Timestamp {
    Timestamp(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64)
}

/// Whether the address has a listener. Does not connect. A failed `bind` would not show it: the
/// proxy's socket is bound before it listens, and refuses clients in between.
pub fn is_listening(at: SocketAddr) -> bool {
    let mut sockets = ha_os::machine::tcp_states(at.is_ipv6())
        .unwrap()
        .into_iter();
    sockets.any(|(state, [local, _])| state == MIB_TCP_STATE_LISTEN && local == at)
}

/// Whether a UDP socket is bound to the address.
pub fn is_receiving(at: SocketAddr) -> bool {
    UdpSocket::bind(at).is_err()
}

/// Wine reads a reset as an EOF, and reports it only here.
pub fn has_failed(stream: &TcpStream) -> bool {
    let mut entry = WSAPOLLFD {
        fd: stream.as_raw_socket() as _,
        events: POLLWRNORM,
        revents: 0,
    };
    // SAFETY: the array has one entry, as stated.
    unsafe { WSAPoll(&raw mut entry, 1, 0) };
    entry.revents & POLLERR != 0
}
