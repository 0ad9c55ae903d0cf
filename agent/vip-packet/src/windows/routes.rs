//! Reads the IPv4 routing table from the IP Helper API.

use super::adapters::ipv4;
use crate::routes::Route;
use ha_core::base::network::Network;
use std::io;
use std::ptr::null_mut;
use windows_sys::Win32::NetworkManagement::IpHelper::{
    ConvertInterfaceAliasToLuid, FreeMibTable, GetIpForwardTable2, MIB_IPFORWARD_ROW2,
};
use windows_sys::Win32::NetworkManagement::Ndis::NET_LUID_LH;
use windows_sys::Win32::Networking::WinSock::AF_INET;

/// The routes through the adapter with this name.
pub(crate) fn routes(adapter: &str) -> io::Result<Vec<Route>> {
    let check = |code: u32| match code {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.cast_signed())),
    };
    let alias: Vec<u16> = adapter.encode_utf16().chain([0]).collect();
    let (mut luid, mut table) = (NET_LUID_LH::default(), null_mut());
    // SAFETY: `alias` is terminated. On success, the table has `NumEntries` IPv4 rows, and it is
    // freed after its last use. Every variant of the unions is plain data.
    unsafe {
        check(ConvertInterfaceAliasToLuid(alias.as_ptr(), &raw mut luid))?;
        check(GetIpForwardTable2(AF_INET, &raw mut table))?;
        let first = (&raw const (*table).Table).cast::<MIB_IPFORWARD_ROW2>();
        let rows = std::slice::from_raw_parts(first, (*table).NumEntries as usize);
        let own = rows.iter().filter(|r| r.InterfaceLuid.Value == luid.Value);
        let routes = own.map(|row| {
            let to = &row.DestinationPrefix;
            Route {
                to: Network::of(ipv4(to.Prefix.Ipv4).into(), to.PrefixLength),
                gateway: ipv4(row.NextHop.Ipv4),
                metric: row.Metric,
            }
        });
        let routes = routes.collect();
        FreeMibTable(table.cast());
        Ok(routes)
    }
}
