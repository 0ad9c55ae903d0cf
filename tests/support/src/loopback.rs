//! Loopback addresses for tests that share the host's network. On 127.0.0.1, a parallel test can
//! take any port that is closed for a moment.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU8, Ordering};

/// An address that no other call returns, in this process or a parallel one.
pub fn own_address() -> IpAddr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let (pid, host) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    IpAddr::from([127, 1 + (pid >> 8) as u8 % 200, pid as u8, host])
}

/// An unused TCP port on `ip`.
///
/// # Panics
/// This machine does not have the address.
pub fn free_address(ip: IpAddr) -> SocketAddr {
    let bound = TcpListener::bind((ip, 0)).and_then(|listener| listener.local_addr());
    bound.expect("a free port")
}
