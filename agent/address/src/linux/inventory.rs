//! Lists the interfaces and reports their changes, for packet mode.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use super::monitor::notification_socket;
use super::netlink::{Netlink, addresses, links};
use super::packet::wait_readable;

pub use super::conflict::segment::known_hosts;

/// An interface of this network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkInterface {
    pub index: u32,
    pub name: String,
    /// Set only for Ethernet.
    pub mac: Option<[u8; 6]>,
    /// Whether the interface is up and has a link.
    pub carrier: bool,
    /// Its addresses, with their prefix lengths.
    pub addresses: Vec<(IpAddr, u8)>,
}

/// Returns all interfaces.
///
/// # Errors
/// A netlink request failed.
pub fn interfaces() -> io::Result<Vec<NetworkInterface>> {
    let mut route = Netlink::open(libc::NETLINK_ROUTE as isize, Duration::from_millis(500))?;
    let known = addresses::list(&mut route)?;
    let interface = |link: links::Link| {
        let own = known.iter().filter(|a| a.index == link.index);
        NetworkInterface {
            addresses: own.map(|a| (a.address, a.prefix)).collect(),
            index: link.index,
            name: link.name,
            mac: link.mac,
            carrier: link.carrier,
        }
    };
    Ok(links::list(&mut route)?
        .into_iter()
        .map(interface)
        .collect())
}

/// Calls a function when a link changes or an address is deleted, until it is dropped.
pub struct Watcher {
    _stop: UnixStream,
}

impl Watcher {
    /// # Errors
    /// A socket or the thread cannot be created.
    pub fn start(changed: Box<dyn Fn() + Send + Sync>) -> io::Result<Watcher> {
        let (socket, (stop, stopped)) = (notification_socket()?, UnixStream::pair()?);
        stopped.set_nonblocking(true)?;
        let watch = move || {
            let mut byte = [0];
            while io::Read::read(&mut &stopped, &mut byte).is_err() {
                wait_readable(
                    &[stopped.as_fd(), socket.as_fd()],
                    Duration::from_secs(3600),
                );
                // The content does not matter, and an overflow also means that something changed.
                while socket.recv(&mut &mut byte[..], 0).is_ok() {}
                changed();
            }
        };
        let thread = std::thread::Builder::new().name("ha-watch".to_owned());
        thread.spawn(watch)?;
        Ok(Watcher { _stop: stop })
    }
}
