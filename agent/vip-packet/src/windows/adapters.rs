//! Reads the adapters and the neighbours from the IP Helper API, and reports changes.

use super::library::{is_wine, text};
use crate::adapter::{Adapter, AnnouncementsOff};
use crate::error::DeviceError;
use std::ffi::c_void;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::ptr::null_mut;
use windows_registry::LOCAL_MACHINE;
use windows_sys::Win32::Foundation::{ERROR_BUFFER_OVERFLOW, ERROR_NO_DATA, HANDLE};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    CancelMibChangeNotify2, FreeMibTable, GAA_FLAG_SKIP_ANYCAST, GAA_FLAG_SKIP_DNS_SERVER,
    GAA_FLAG_SKIP_MULTICAST, GetAdaptersAddresses, GetIpInterfaceEntry, GetIpNetTable2,
    IF_TYPE_ETHERNET_CSMACD, IP_ADAPTER_ADDRESSES_LH, MIB_IPINTERFACE_ROW, MIB_IPNET_ROW2,
    MIB_NOTIFICATION_TYPE, NotifyIpInterfaceChange,
};
use windows_sys::Win32::NetworkManagement::Ndis::IfOperStatusUp;
use windows_sys::Win32::Networking::WinSock::{
    AF_INET, AF_INET6, AF_UNSPEC, NlnsPermanent, SOCKADDR_IN, SOCKADDR_IN6, SOCKET_ADDRESS,
};

const TCPIP_KEY: &str = r"SYSTEM\CurrentControlSet\Services\Tcpip\Parameters";

pub(crate) fn adapters() -> Result<Vec<Adapter>, DeviceError> {
    let flags = GAA_FLAG_SKIP_ANYCAST | GAA_FLAG_SKIP_MULTICAST | GAA_FLAG_SKIP_DNS_SERVER;
    let (mut size, mut code) = (16 * 1024, ERROR_BUFFER_OVERFLOW);
    // The list can grow between two calls.
    for _ in 0..4 {
        let mut buffer = vec![0u64; (size as usize).div_ceil(8)];
        let first = buffer.as_mut_ptr().cast::<IP_ADAPTER_ADDRESSES_LH>();
        let family = AF_UNSPEC.into();
        // SAFETY: the buffer is aligned and has at least `size` bytes.
        code = unsafe { GetAdaptersAddresses(family, flags, null_mut(), first, &raw mut size) };
        match code {
            // SAFETY: the buffer holds a linked list of adapters.
            0 => unsafe {
                let entries = std::iter::successors(first.as_ref(), |entry| entry.Next.as_ref());
                return Ok(entries.map(|entry| adapter(entry)).collect());
            },
            ERROR_NO_DATA => return Ok(Vec::new()),
            ERROR_BUFFER_OVERFLOW => {}
            _ => break,
        }
    }
    let error = io::Error::from_raw_os_error(code.cast_signed());
    Err(DeviceError::List(error))
}

/// # Safety
/// `entry` is part of a result of `GetAdaptersAddresses`.
unsafe fn adapter(entry: &IP_ADAPTER_ADDRESSES_LH) -> Adapter {
    let is_ethernet = entry.IfType == IF_TYPE_ETHERNET_CSMACD && entry.PhysicalAddressLength == 6;
    let mac = entry.PhysicalAddress.first_chunk().copied();
    let ipv4 = ipv4_settings(entry);
    let mtu = ipv4.map_or(entry.Mtu, |row| row.NlMtu.min(entry.Mtu));
    // SAFETY: the pointers lead to terminated strings and to a linked list in the same buffer.
    unsafe {
        let length = (0..).take_while(|at| *entry.FriendlyName.add(*at) != 0);
        let name = std::slice::from_raw_parts(entry.FriendlyName, length.count());
        let first = entry.FirstUnicastAddress.as_ref();
        let addresses = std::iter::successors(first, |unicast| unicast.Next.as_ref())
            .filter_map(|unicast| Some((ip(unicast.Address)?, unicast.OnLinkPrefixLength)));
        Adapter {
            name: String::from_utf16_lossy(name),
            id: text(entry.AdapterName.cast()),
            index: entry.Anonymous1.Anonymous.IfIndex,
            mac: mac.filter(|_| is_ethernet),
            mtu: u16::try_from(mtu).unwrap_or(u16::MAX),
            carrier: entry.OperStatus == IfOperStatusUp,
            forwards: ipv4.is_some_and(|row| row.ForwardingEnabled != 0),
            announcements_off: announcements_off(ipv4.map(|row| row.DadTransmits)),
            addresses: addresses.collect(),
        }
    }
}

/// The registry value comes first, because it applies to all adapters from the next boot.
fn announcements_off(dad_transmits: Option<u32>) -> Option<AnnouncementsOff> {
    let retries = LOCAL_MACHINE
        .open(TCPIP_KEY)
        .and_then(|key| key.get_u32("ArpRetryCount"));
    match (retries, dad_transmits) {
        (Ok(0), _) => Some(AnnouncementsOff::ArpRetryCount),
        (_, Some(0)) => Some(AnnouncementsOff::DadTransmits),
        _ => None,
    }
}

fn ipv4_settings(entry: &IP_ADAPTER_ADDRESSES_LH) -> Option<MIB_IPINTERFACE_ROW> {
    let mut row = MIB_IPINTERFACE_ROW {
        Family: AF_INET,
        InterfaceLuid: entry.Luid,
        ..Default::default()
    };
    // Wine 8 lacks the function and aborts when it is called.
    // SAFETY: the row identifies an interface, and the function fills in the rest.
    (!is_wine() && unsafe { GetIpInterfaceEntry(&raw mut row) } == 0).then_some(row)
}

/// # Safety
/// `address` points to a socket address of its family's size.
unsafe fn ip(address: SOCKET_ADDRESS) -> Option<IpAddr> {
    let pointer = address.lpSockaddr;
    // SAFETY: the caller guarantees it.
    unsafe {
        match pointer.as_ref()?.sa_family {
            AF_INET => Some(ipv4(pointer.cast::<SOCKADDR_IN>().read_unaligned()).into()),
            AF_INET6 => {
                let address = pointer.cast::<SOCKADDR_IN6>().read_unaligned();
                Some(address.sin6_addr.u.Byte.into())
            }
            _ => None,
        }
    }
}

pub(super) fn ipv4(address: SOCKADDR_IN) -> Ipv4Addr {
    // SAFETY: every variant of the union is plain data of the same size.
    unsafe { address.sin_addr.S_un.S_addr }.to_ne_bytes().into()
}

/// Hosts in the ARP cache, which includes the gateways in use.
pub(crate) fn neighbours() -> Vec<(IpAddr, [u8; 6])> {
    neighbours_where(|_| true)
}

/// The hosts that have a static ARP entry on the adapter.
pub fn static_neighbours(adapter: &Adapter) -> Vec<IpAddr> {
    let found =
        neighbours_where(|row| row.InterfaceIndex == adapter.index && row.State == NlnsPermanent);
    found.into_iter().map(|(host, _)| host).collect()
}

fn neighbours_where(is_wanted: impl Fn(&MIB_IPNET_ROW2) -> bool) -> Vec<(IpAddr, [u8; 6])> {
    let mut table = null_mut();
    // SAFETY: on success, the table has `NumEntries` IPv4 rows, and it is freed after its last use.
    unsafe {
        if GetIpNetTable2(AF_INET, &raw mut table) != 0 {
            return Vec::new();
        }
        let first = (&raw const (*table).Table).cast::<MIB_IPNET_ROW2>();
        let rows = std::slice::from_raw_parts(first, (*table).NumEntries as usize);
        // The table also lists multicast and broadcast addresses, and unresolved ones.
        let is_host = |row: &&MIB_IPNET_ROW2| {
            row.PhysicalAddress[0] & 1 == 0 && row.PhysicalAddress[..6] != [0; 6] && is_wanted(row)
        };
        let hosts = rows.iter().filter(is_host);
        let hosts = hosts
            .filter_map(|row| {
                Some((
                    ipv4(row.Address.Ipv4).into(),
                    *row.PhysicalAddress.first_chunk()?,
                ))
            })
            .collect();
        FreeMibTable(table.cast());
        hosts
    }
}

type Changed = Box<dyn Fn() + Send + Sync>;

/// Calls a function whenever an adapter changes, until it is dropped.
pub(crate) struct Watcher {
    handle: HANDLE,
    _changed: Box<Changed>,
}

impl Watcher {
    pub(crate) fn start(changed: Changed) -> io::Result<Watcher> {
        unsafe extern "system" fn notify(
            context: *const c_void,
            _: *const MIB_IPINTERFACE_ROW,
            _: MIB_NOTIFICATION_TYPE,
        ) {
            // SAFETY: the watcher keeps the function alive until the notification is cancelled.
            unsafe { (*context.cast::<Changed>())() }
        }
        let (changed, mut handle) = (Box::new(changed), null_mut());
        let context = (&raw const *changed).cast();
        // SAFETY: `notify` expects this context.
        match unsafe { NotifyIpInterfaceChange(AF_INET, Some(notify), context, 0, &raw mut handle) }
        {
            0 => Ok(Watcher {
                handle,
                _changed: changed,
            }),
            code => Err(io::Error::from_raw_os_error(code.cast_signed())),
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // SAFETY: the handle is registered. The call waits for a running callback.
        unsafe { CancelMibChangeNotify2(self.handle) };
    }
}
