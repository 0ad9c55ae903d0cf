//! Implements [`IpStack`] with the IP Helper API.

use crate::stack::{AddressEntry, AddressState, Binding, Detection, IpStack};
use ha_os::windows::check_code;
use ha_vip::frames::Mac;
use ha_vip_packet::host::{self, Adapter};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::ptr::{from_ref, null, null_mut};
use std::sync::Arc;
use windows_sys::Win32::Foundation::{ERROR_BAD_NET_NAME, ERROR_FILE_NOT_FOUND, ERROR_NOT_FOUND};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    CreateUnicastIpAddressEntry, DeleteIpNetEntry2, DeleteUnicastIpAddressEntry, FreeMibTable,
    GetUnicastIpAddressEntry, GetUnicastIpAddressTable, InitializeUnicastIpAddressEntry,
    MIB_IPNET_ROW2, MIB_UNICASTIPADDRESS_ROW, ResolveIpNetEntry2, SetUnicastIpAddressEntry,
};
use windows_sys::Win32::Networking::WinSock::{self, AF_INET, SOCKADDR_INET};

const INFINITE: u32 = u32::MAX;
const DISCARD_PORT: u16 = 9;

/// This machine's IP stack.
///
/// # Errors
/// Only on other systems.
pub fn system() -> io::Result<Arc<dyn IpStack>> {
    Ok(Arc::new(IpHelper))
}

struct IpHelper;

impl IpStack for IpHelper {
    fn adapters(&self) -> io::Result<Vec<Adapter>> {
        host::adapters()
    }

    fn addresses(&self) -> io::Result<Vec<AddressEntry>> {
        let mut table = null_mut();
        // SAFETY: on success, the table has `NumEntries` rows, and it is freed after its last use.
        unsafe {
            match GetUnicastIpAddressTable(AF_INET, &raw mut table) {
                ERROR_NOT_FOUND => return Ok(Vec::new()),
                code => check_code(code)?,
            }
            let first = (&raw const (*table).Table).cast::<MIB_UNICASTIPADDRESS_ROW>();
            let rows = std::slice::from_raw_parts(first, (*table).NumEntries as usize);
            let entries = rows.iter().map(entry).collect();
            FreeMibTable(table.cast());
            Ok(entries)
        }
    }

    fn add(
        &self,
        binding: Binding,
        prefix: u8,
        seconds: u32,
        detection: Detection,
    ) -> io::Result<()> {
        let mut row = row(binding);
        row.OnLinkPrefixLength = prefix;
        set_lifetime(&mut row, seconds);
        if detection == Detection::Optimistic {
            row.DadState = WinSock::IpDadStatePreferred;
        }
        // SAFETY: the row is initialised.
        check_code(unsafe { CreateUnicastIpAddressEntry(&raw const row) })
    }

    fn renew(&self, binding: Binding, seconds: u32) -> io::Result<()> {
        let mut row = row(binding);
        // A new row would reset the prefix length.
        // SAFETY: the row identifies an address, and the function fills in the rest.
        check_code(unsafe { GetUnicastIpAddressEntry(&raw mut row) })?;
        set_lifetime(&mut row, seconds);
        // SAFETY: the row is initialised.
        check_code(unsafe { SetUnicastIpAddressEntry(&raw const row) })
    }

    fn remove(&self, binding: Binding) -> io::Result<()> {
        let row = row(binding);
        // SAFETY: the row is initialised.
        match unsafe { DeleteUnicastIpAddressEntry(&raw const row) } {
            ERROR_NOT_FOUND | ERROR_FILE_NOT_FOUND => Ok(()),
            code => check_code(code),
        }
    }

    fn resolve(&self, target: Binding, source: Option<Ipv4Addr>) -> io::Result<Option<Mac>> {
        let mut row = neighbour_row(target);
        let source = source.map(socket_address);
        let pointer = source.as_ref().map_or(null(), from_ref);
        // SAFETY: the row identifies a neighbour, and the source is optional.
        match unsafe { ResolveIpNetEntry2(&raw mut row, pointer) } {
            ERROR_BAD_NET_NAME => return Ok(None),
            code => check_code(code)?,
        }
        let mac = row.PhysicalAddress.first_chunk().copied();
        Ok(mac.filter(|mac| *mac != Mac::default()))
    }

    fn hosts(&self, adapter: &Adapter) -> Vec<Ipv4Addr> {
        host::hosts(adapter)
    }

    fn gateways(&self, adapter: &Adapter) -> Vec<Ipv4Addr> {
        host::gateways(adapter)
    }

    fn static_neighbours(&self, adapter: &Adapter) -> Vec<IpAddr> {
        ha_vip_packet::static_neighbours(adapter)
    }

    fn send_datagram(&self, target: Binding, source: Ipv4Addr) -> io::Result<()> {
        // This fails once the fence has removed the address.
        let socket = UdpSocket::bind((source, 0))?;
        socket.set_nonblocking(true)?;
        let row = neighbour_row(target);
        // An absent entry is an error, but serves as well.
        // SAFETY: the row identifies a neighbour.
        unsafe { DeleteIpNetEntry2(&raw const row) };
        socket
            .send_to(&[0], (target.address, DISCARD_PORT))
            .map(drop)
    }
}

fn neighbour_row(target: Binding) -> MIB_IPNET_ROW2 {
    MIB_IPNET_ROW2 {
        Address: socket_address(target.address),
        InterfaceIndex: target.index,
        ..Default::default()
    }
}

fn row(binding: Binding) -> MIB_UNICASTIPADDRESS_ROW {
    let mut row = MIB_UNICASTIPADDRESS_ROW::default();
    // SAFETY: the pointer refers to a local variable.
    unsafe { InitializeUnicastIpAddressEntry(&raw mut row) };
    row.Address = socket_address(binding.address);
    row.InterfaceIndex = binding.index;
    row
}

/// Also sets `SkipAsSource`, which an edit in the adapter's properties dialog can clear.
fn set_lifetime(row: &mut MIB_UNICASTIPADDRESS_ROW, seconds: u32) {
    row.ValidLifetime = seconds;
    row.PreferredLifetime = seconds;
    row.SkipAsSource = 1;
}

fn socket_address(address: Ipv4Addr) -> SOCKADDR_INET {
    let mut socket = SOCKADDR_INET::default();
    socket.Ipv4.sin_family = AF_INET;
    socket.Ipv4.sin_addr.S_un.S_addr = u32::from_ne_bytes(address.octets());
    socket
}

fn entry(row: &MIB_UNICASTIPADDRESS_ROW) -> AddressEntry {
    // SAFETY: every variant of the unions is plain data.
    let address = unsafe { row.Address.Ipv4.sin_addr.S_un.S_addr };
    AddressEntry {
        binding: Binding {
            index: row.InterfaceIndex,
            address: address.to_ne_bytes().into(),
        },
        state: match row.DadState {
            WinSock::IpDadStateTentative => AddressState::Tentative,
            WinSock::IpDadStatePreferred | WinSock::IpDadStateDeprecated => AddressState::Usable,
            WinSock::IpDadStateDuplicate => AddressState::Duplicate,
            _ => AddressState::Invalid,
        },
        lifetime: (row.ValidLifetime != INFINITE).then_some(row.ValidLifetime),
        skip_as_source: row.SkipAsSource != 0,
    }
}
