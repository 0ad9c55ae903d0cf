//! Lists the interfaces and their neighbours, and reports changes of the interfaces.

use super::host;
use crate::adapter::Adapter;
use crate::error::DeviceError;
use ha_vip::frames::Mac;
use socket2::{Domain, Socket, Type};
use std::ffi::CStr;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;

/// One entry of `getifaddrs`.
enum Entry {
    Interface(Adapter),
    /// An address and its prefix length, by label.
    Address(String, (IpAddr, u8)),
}

pub(crate) fn adapters() -> Result<Vec<Adapter>, DeviceError> {
    let socket = host::control_socket().map_err(DeviceError::List)?;
    let mut adapters: Vec<Adapter> = Vec::new();
    // The interfaces precede the addresses.
    for entry in entries().map_err(DeviceError::List)? {
        match entry {
            Entry::Interface(adapter) => {
                let path = format!("/proc/sys/net/ipv4/conf/{}/forwarding", adapter.name);
                let forwards = std::fs::read_to_string(path).is_ok_and(|text| text.trim() != "0");
                // This fails if the interface has just been deleted.
                if let Ok(mtu) = host::mtu(&socket, &adapter.name) {
                    adapters.push(Adapter {
                        mtu,
                        forwards,
                        ..adapter
                    });
                }
            }
            Entry::Address(label, address) => {
                let named = adapters.iter_mut().filter(|a| label.starts_with(&a.name));
                match named.max_by_key(|a| a.name.len()) {
                    Some(adapter) => adapter.addresses.push(address),
                    // A label need not name its interface, but the machine still has the address.
                    None => adapters.push(Adapter {
                        name: label,
                        addresses: vec![address],
                        ..Adapter::default()
                    }),
                }
            }
        }
    }
    Ok(adapters)
}

fn entries() -> io::Result<Vec<Entry>> {
    let mut first = std::ptr::null_mut();
    // SAFETY: on success, `first` is a linked list, which is freed after its last use.
    unsafe {
        if libc::getifaddrs(&raw mut first) != 0 {
            return Err(io::Error::last_os_error());
        }
        let list = std::iter::successors(first.as_ref(), |item| item.ifa_next.as_ref());
        let entries = list.map(|item| entry(item)).collect();
        libc::freeifaddrs(first);
        Ok(entries)
    }
}

/// # Safety
/// `item` comes from `getifaddrs`.
unsafe fn entry(item: &libc::ifaddrs) -> Entry {
    const CARRIER: u32 = (libc::IFF_UP | libc::IFF_LOWER_UP) as u32;
    // SAFETY: the name is terminated, and each address is null or has the type of its family.
    unsafe {
        let name = CStr::from_ptr(item.ifa_name).to_string_lossy().into_owned();
        if let Some(address) = ip(item.ifa_addr) {
            let prefix = match ip(item.ifa_netmask) {
                Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
                Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
                None => 0,
            };
            return Entry::Address(name, (address, prefix as u8));
        }
        let link = item.ifa_addr.cast::<libc::sockaddr_ll>().as_ref();
        let ethernet = link.filter(|link| link.sll_hatype == libc::ARPHRD_ETHER);
        Entry::Interface(Adapter {
            name,
            id: link.map_or(0, |link| link.sll_ifindex).to_string(),
            mac: ethernet.and_then(|link| link.sll_addr.first_chunk().copied()),
            carrier: item.ifa_flags & CARRIER == CARRIER,
            ..Adapter::default()
        })
    }
}

/// # Safety
/// `address` is null or points to the structure of its family.
unsafe fn ip(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: the caller guarantees it.
    unsafe {
        match i32::from(address.as_ref()?.sa_family) {
            libc::AF_INET => {
                let v4 = address.cast::<libc::sockaddr_in>().read_unaligned();
                Some(v4.sin_addr.s_addr.to_ne_bytes().into())
            }
            libc::AF_INET6 => {
                let v6 = address.cast::<libc::sockaddr_in6>().read_unaligned();
                Some(v6.sin6_addr.s6_addr.into())
            }
            _ => None,
        }
    }
}

/// Hosts in the ARP cache.
pub(crate) fn neighbours() -> Vec<(IpAddr, Mac)> {
    let table = std::fs::read_to_string("/proc/thread-self/net/arp").unwrap_or_default();
    let neighbour = |line: &str| {
        let mut columns = line.split_whitespace();
        let address = columns.next()?.parse().ok()?;
        let number = u64::from_str_radix(&columns.nth(2)?.replace(':', ""), 16).ok()?;
        let [_, _, mac @ ..] = number.to_be_bytes();
        (number != 0).then_some((address, mac))
    };
    table.lines().filter_map(neighbour).collect()
}

/// Calls a function when a link or an IPv4 address changes, until it is dropped.
pub(crate) struct Watcher {
    _stop: UnixStream,
}

impl Watcher {
    pub(crate) fn start(changed: Box<dyn Fn() + Send + Sync>) -> io::Result<Watcher> {
        let (socket, (stop, stopped)) = (notifications()?, UnixStream::pair()?);
        let watch = move || {
            loop {
                let mut fds = [stopped.as_raw_fd(), socket.as_raw_fd()].map(|fd| libc::pollfd {
                    fd,
                    events: libc::POLLIN,
                    revents: 0,
                });
                // SAFETY: `fds` has two entries.
                unsafe { libc::poll(fds.as_mut_ptr(), 2, -1) };
                if fds[0].revents != 0 {
                    return;
                }
                // The content does not matter, and an overflow also means that something changed.
                while (&socket).read(&mut [0]).is_ok() {}
                changed();
            }
        };
        let thread = std::thread::Builder::new().name("ha-watch".to_owned());
        thread.spawn(watch)?;
        Ok(Watcher { _stop: stop })
    }
}

fn notifications() -> io::Result<Socket> {
    let (domain, protocol) = (Domain::from(libc::AF_NETLINK), libc::NETLINK_ROUTE.into());
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    // SAFETY: all zeros are a valid `sockaddr_nl`.
    let mut address: libc::sockaddr_nl = unsafe { std::mem::zeroed() };
    address.nl_family = libc::AF_NETLINK as u16;
    address.nl_groups = (libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR) as u32;
    let length = size_of_val(&address) as libc::socklen_t;
    // SAFETY: the address has the stated length.
    match unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) } {
        0 => Ok(socket),
        _ => Err(io::Error::last_os_error()),
    }
}
