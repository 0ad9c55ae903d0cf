//! Machine facts from Win32 functions.

use crate::windows::{
    check, check_code, computer_name, from_wide, owned, system_tool, ticks, wide,
};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::windows::io::AsRawHandle as _;
use std::path::Path;
use std::ptr::{null, null_mut};
use windows_sys::Wdk::System::SystemServices::RtlGetVersion;
use windows_sys::Win32::Foundation::{
    ERROR_INSUFFICIENT_BUFFER, ERROR_NOT_SUPPORTED, FILETIME, STATUS_UNSUCCESSFUL,
};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GetExtendedTcpTable, GetTcp6Table, MIB_TCP_STATE, MIB_TCP_STATE_CLOSE_WAIT,
    MIB_TCP_STATE_LAST_ACK, MIB_TCP_STATE_LISTEN, MIB_TCP_STATE_SYN_RCVD, TCP_TABLE_BASIC_ALL,
    TCP_TABLE_BASIC_LISTENER, TCP_TABLE_CLASS, TCP_TABLE_OWNER_PID_LISTENER,
};
use windows_sys::Win32::Networking::WinSock::{AF_INET, AF_INET6};
use windows_sys::Win32::System::Registry::{
    HKEY, HKEY_CURRENT_USER, HKEY_LOCAL_MACHINE, KEY_READ, REG_OPTION_VOLATILE, RegCloseKey,
    RegCreateKeyExW, RegQueryInfoKeyW,
};
use windows_sys::Win32::System::SystemInformation::{ComputerNameDnsHostname, OSVERSIONINFOEXW};
use windows_sys::Win32::System::SystemServices::VER_NT_WORKSTATION;
use windows_sys::Win32::System::Threading::{
    OpenProcess, PROCESS_QUERY_LIMITED_INFORMATION, QueryFullProcessImageNameW,
};

/// An empty volatile key, which exists only in memory and so until the next boot.
const BOOT_KEY: &str = r"SOFTWARE\ha-agent-boot";
/// The process that owns the ports of kernel drivers.
const SYSTEM_PROCESS: u32 = 4;

pub fn hostname() -> Option<String> {
    computer_name(ComputerNameDnsHostname).ok()
}

/// An identifier that changes with every boot. Without elevation it may also change at sign-out.
pub fn boot_id() -> Option<String> {
    let created = boot_key_time(HKEY_LOCAL_MACHINE).or_else(|_| boot_key_time(HKEY_CURRENT_USER));
    Some(format!("{:016x}", created.ok()?))
}

struct Key(HKEY);

impl Drop for Key {
    fn drop(&mut self) {
        // SAFETY: the key is open and has no other owner.
        unsafe { RegCloseKey(self.0) };
    }
}

/// Creates [`BOOT_KEY`] if necessary, and returns the time of its creation.
fn boot_key_time(root: HKEY) -> io::Result<u64> {
    let (name, mut key, mut written) = (wide(BOOT_KEY), null_mut(), FILETIME::default());
    // SAFETY: the name ends with NUL, and the null pointers are optional.
    check_code(unsafe {
        RegCreateKeyExW(
            root,
            name.as_ptr(),
            0,
            null(),
            REG_OPTION_VOLATILE,
            KEY_READ,
            null(),
            &raw mut key,
            null_mut(),
        )
    })?;
    let (key, no, time) = (Key(key), null_mut::<u32>(), &raw mut written);
    // SAFETY: the key is open, and the null pointers are optional.
    check_code(unsafe {
        RegQueryInfoKeyW(key.0, null_mut(), no, no, no, no, no, no, no, no, no, time)
    })?;
    Ok(ticks(written))
}

/// `GetVersionEx` would report Windows 8 to a program without a manifest.
fn version() -> OSVERSIONINFOEXW {
    let mut version = OSVERSIONINFOEXW {
        dwOSVersionInfoSize: size_of::<OSVERSIONINFOEXW>() as u32,
        ..Default::default()
    };
    // SAFETY: the first field tells the function the size of the structure. The call cannot fail.
    unsafe { RtlGetVersion((&raw mut version).cast()) };
    version
}

/// The release, such as `10.0.14393` for Server 2016, and its major and minor version.
pub fn kernel_release() -> (String, Option<(u32, u32)>) {
    let version = version();
    let (major, minor) = (version.dwMajorVersion, version.dwMinorVersion);
    let release = format!("{major}.{minor}.{}", version.dwBuildNumber);
    (release, Some((major, minor)))
}

/// Whether this is a server edition of Windows.
pub fn is_server() -> bool {
    u32::from(version().wProductType) != VER_NT_WORKSTATION
}

/// The number of source ports that Windows assigns to outgoing connections. It blocks on `netsh`.
pub fn ephemeral_ports() -> Option<u32> {
    let arguments = ["interface", "ipv4", "show", "dynamicport", "tcp"];
    let output = system_tool("netsh.exe", &arguments).ok()?;
    // The output ends with `Number of Ports : 16384`.
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().next_back()?.parse().ok()
}

/// Describes the TCP listener on `at` or on the wildcard address with that port, for example as
/// `process 812 (java.exe)`. Returns `None` if there is none.
pub fn port_owner(at: SocketAddr) -> Option<String> {
    let (_, _, pid) = listeners().ok()?.into_iter().find(|(address, port, _)| {
        *port == at.port()
            && (address.is_unspecified() || address.to_canonical() == at.ip().to_canonical())
    })?;
    Some(match program(pid) {
        _ if pid == 0 => "an unknown process".to_owned(),
        _ if pid == SYSTEM_PROCESS => format!("process {pid} (System: HTTP.sys or file sharing)"),
        Some(program) => format!("process {pid} ({program})"),
        None => format!("process {pid}"),
    })
}

/// The addresses of all TCP listeners. The agent polls this, so it reads tables without the owning
/// process, as [`tcp_states`] does.
///
/// # Errors
/// The system's tables cannot be read.
pub fn tcp_listeners() -> io::Result<Vec<SocketAddr>> {
    // The rows are `MIB_TCPROW`.
    let v4 = empty_if_not_installed(tcp_table::<5>(AF_INET, TCP_TABLE_BASIC_LISTENER))?;
    let v4 = v4.iter().map(|row| ipv4_end(&row[1..]));
    // Windows does not support `TCP_TABLE_BASIC_LISTENER` for IPv6.
    let v6 = empty_if_not_installed(tcp_states(true))?;
    let v6 = v6
        .iter()
        .filter(|(state, _)| *state == MIB_TCP_STATE_LISTEN);
    Ok(v4.chain(v6.map(|(_, [local, _])| *local)).collect())
}

/// Each TCP listener with its process ID, which changes when its program restarts.
///
/// # Errors
/// The system's tables cannot be read.
pub fn listener_ids() -> io::Result<Vec<(SocketAddr, u64)>> {
    let rows = listeners()?.into_iter();
    Ok(rows
        .map(|(address, port, pid)| (SocketAddr::new(address, port), u64::from(pid)))
        .collect())
}

/// The local and remote address of each IPv4 TCP connection that is being accepted, is open or is closing.
///
/// # Errors
/// The system's table cannot be read.
pub fn tcp_connections_v4() -> io::Result<Vec<[SocketAddr; 2]>> {
    let open = MIB_TCP_STATE_SYN_RCVD..=MIB_TCP_STATE_LAST_ACK;
    let rows = tcp_states(false)?.into_iter();
    let rows = rows.filter(|(state, _)| open.contains(state));
    Ok(rows.map(|(_, ends)| ends).collect())
}

/// The local and the remote address of each TCP socket that may hold unread data, and whether its
/// peer has closed.
///
/// # Errors
/// The system's tables cannot be read.
pub fn tcp_receivers() -> io::Result<Vec<([SocketAddr; 2], bool)>> {
    let v6 = empty_if_not_installed(tcp_states(true))?;
    let rows = tcp_states(false)?.into_iter().chain(v6);
    let open = rows
        .filter(|(state, _)| (MIB_TCP_STATE_SYN_RCVD..=MIB_TCP_STATE_CLOSE_WAIT).contains(state));
    Ok(open
        .map(|(state, ends)| (ends, state == MIB_TCP_STATE_CLOSE_WAIT))
        .collect())
}

/// The state, the local address and the remote address of each TCP socket of one address family.
///
/// These tables omit the owning process. Under wine, finding it takes thirty times as long as the
/// rest, which is seconds for a thousand rows.
///
/// # Errors
/// The system's table cannot be read.
pub fn tcp_states(v6: bool) -> io::Result<Vec<(MIB_TCP_STATE, [SocketAddr; 2])>> {
    if v6 {
        // SAFETY: `read_table` passes a valid buffer and its size. The rows are `MIB_TCP6ROW`.
        let rows =
            read_table::<13>(|buffer, size| unsafe { GetTcp6Table(buffer.cast(), size, 0) })?;
        let end = |words: &[u32]| SocketAddr::new(ipv6(words), port(words[5]));
        let row = |row: [u32; 13]| (row[0] as i32, [end(&row[1..]), end(&row[7..])]);
        return Ok(rows.into_iter().map(row).collect());
    }
    // The rows are `MIB_TCPROW`.
    let rows = tcp_table::<5>(AF_INET, TCP_TABLE_BASIC_ALL)?;
    let row = |row: [u32; 5]| (row[0] as i32, [ipv4_end(&row[1..]), ipv4_end(&row[3..])]);
    Ok(rows.into_iter().map(row).collect())
}

const fn port(word: u32) -> u16 {
    u16::from_be(word as u16)
}

fn ipv4_end(words: &[u32]) -> SocketAddr {
    SocketAddr::from((words[0].to_ne_bytes(), port(words[1])))
}

fn ipv6(words: &[u32]) -> IpAddr {
    let address: [u8; 16] = std::array::from_fn(|i| words[i / 4].to_ne_bytes()[i % 4]);
    address.into()
}

/// The address, port and process of each TCP listener.
fn listeners() -> io::Result<Vec<(IpAddr, u16, u32)>> {
    // The rows are `MIB_TCPROW_OWNER_PID` and `MIB_TCP6ROW_OWNER_PID`.
    let v4 = empty_if_not_installed(tcp_table::<6>(AF_INET, TCP_TABLE_OWNER_PID_LISTENER))?;
    let v4 = v4
        .into_iter()
        .map(|row| (row[1].to_ne_bytes().into(), port(row[2]), row[5]));
    let v6 = empty_if_not_installed(tcp_table::<14>(AF_INET6, TCP_TABLE_OWNER_PID_LISTENER))?
        .into_iter()
        .map(|row| (ipv6(&row), port(row[5]), row[13]));
    Ok(v4.chain(v6).collect())
}

/// An address family that is not installed has no listeners. Use this only to list listeners,
/// because the proxy counts the job of an unlisted connection as delivered.
fn empty_if_not_installed<Row>(table: io::Result<Vec<Row>>) -> io::Result<Vec<Row>> {
    match table {
        Err(error) if error.raw_os_error() == Some(ERROR_NOT_SUPPORTED as i32) => Ok(Vec::new()),
        other => other,
    }
}

/// The sockets of one address family, as rows of `WORDS` 32-bit words.
fn tcp_table<const WORDS: usize>(
    family: u16,
    class: TCP_TABLE_CLASS,
) -> io::Result<Vec<[u32; WORDS]>> {
    // SAFETY: `read_table` passes a valid buffer and its size.
    read_table(|buffer, size| unsafe {
        GetExtendedTcpTable(buffer.cast(), size, 0, family.into(), class, 0)
    })
}

/// `fill` gets a buffer and its size in bytes, and writes the number of rows followed by the rows.
fn read_table<const WORDS: usize>(
    fill: impl Fn(*mut u32, *mut u32) -> u32,
) -> io::Result<Vec<[u32; WORDS]>> {
    /// Windows returns this status if the table changes during the call.
    const CHANGED: u32 = STATUS_UNSUCCESSFUL.cast_unsigned();
    let mut size = 0_u32;
    let mut code = 0;
    for _ in 0..4 {
        // The table can grow between two calls.
        size += 64 << 10;
        let mut table = vec![0u32; (size as usize).div_ceil(4)];
        code = fill(table.as_mut_ptr(), &raw mut size);
        match code {
            0 => {
                let rows = table[1..].as_chunks().0.iter();
                return Ok(rows.take(table[0] as usize).copied().collect());
            }
            ERROR_INSUFFICIENT_BUFFER | CHANGED => {}
            _ => break,
        }
    }
    Err(io::Error::from_raw_os_error(code.cast_signed()))
}

fn program(pid: u32) -> Option<String> {
    // SAFETY: the call returns a new handle or null.
    let process = unsafe { owned(OpenProcess(PROCESS_QUERY_LIMITED_INFORMATION, 0, pid)) }.ok()?;
    let (mut buffer, mut size) = ([0; 1024], 1024);
    // SAFETY: the handle is open, and `size` is the length of the buffer.
    check(unsafe {
        QueryFullProcessImageNameW(
            process.as_raw_handle(),
            0,
            buffer.as_mut_ptr(),
            &raw mut size,
        )
    })
    .ok()?;
    let path = from_wide(&buffer);
    let name = Path::new(&path).file_name()?.to_string_lossy();
    Some(ha_core::base::text::printable(&name).into_owned())
}
