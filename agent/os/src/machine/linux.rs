//! Machine facts from `/proc`.

use crate::users::{self, UserId};
use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The state of a listening socket in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";

fn sysctl(path: &str) -> Option<String> {
    let value = fs::read_to_string(format!("/proc/sys/{path}")).ok()?;
    Some(value.trim().to_owned())
}

pub fn hostname() -> Option<String> {
    sysctl("kernel/hostname")
}

/// An identifier that changes with every boot.
pub fn boot_id() -> Option<String> {
    sysctl("kernel/random/boot_id")
}

/// The kernel release, and its major and minor version if they can be parsed.
pub fn kernel_release() -> (String, Option<(u32, u32)>) {
    let release = sysctl("kernel/osrelease").unwrap_or_default();
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|n| n.parse::<u32>().ok());
    let version = numbers.next().zip(numbers.next());
    (release, version)
}

/// The number of source ports that the kernel assigns to outgoing connections.
pub fn ephemeral_ports() -> Option<u32> {
    let range = sysctl("net/ipv4/ip_local_port_range")?;
    let mut ends = range.split_whitespace().map(str::parse::<u32>);
    let (first, last) = (ends.next()?.ok()?, ends.next()?.ok()?);
    Some((last + 1).saturating_sub(first))
}

/// Describes the TCP listener on `at` or on the wildcard address with that port, for example as
/// `process 812 (nc, user nobody)`. Returns `None` if this process can see none.
///
/// It blocks on a user lookup.
pub fn port_owner(at: SocketAddr) -> Option<String> {
    owner_among(listeners().ok()?, at)
}

/// Like [`port_owner`], for a UDP socket.
pub fn udp_port_owner(at: SocketAddr) -> Option<String> {
    let tables = ["/proc/net/udp", "/proc/net/udp6"].map(fs::read_to_string);
    let lines = tables.iter().flatten().flat_map(|table| table.lines());
    owner_among(lines.filter_map(|line| socket(line, None)), at)
}

fn owner_among(sockets: impl IntoIterator<Item = Listener>, at: SocketAddr) -> Option<String> {
    let Listener { uid, inode, .. } = sockets.into_iter().find(|listener| {
        let address = listener.at.ip();
        listener.at.port() == at.port()
            && (address.is_unspecified() || address.to_canonical() == at.ip().to_canonical())
    })?;
    let user = users::name_blocking(UserId(uid));
    Some(match process_with(inode) {
        Some((pid, program)) => format!("process {pid} ({program}, user {user})"),
        None => format!("a process of user {user}"),
    })
}

/// The addresses of all TCP listeners.
///
/// # Errors
/// The kernel's tables cannot be read.
pub fn tcp_listeners() -> io::Result<Vec<SocketAddr>> {
    Ok(listeners()?.iter().map(|listener| listener.at).collect())
}

/// Each TCP listener with its inode, which changes when its program restarts.
///
/// # Errors
/// The kernel's tables cannot be read.
pub fn listener_ids() -> io::Result<Vec<(SocketAddr, u64)>> {
    Ok(listeners()?.iter().map(|l| (l.at, l.inode)).collect())
}

struct Listener {
    at: SocketAddr,
    uid: u32,
    inode: u64,
}

fn listeners() -> io::Result<Vec<Listener>> {
    let v6 = match fs::File::open("/proc/net/tcp6") {
        // IPv6 is disabled.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    let mut found = Vec::new();
    for table in std::iter::once(fs::File::open("/proc/net/tcp")?).chain(v6) {
        // The kernel lists the listeners first. Small reads keep it from searching for further rows.
        for line in BufReader::with_capacity(256, table).lines().skip(1) {
            match socket(&line?, Some(TCP_LISTEN)) {
                Some(listener) => found.push(listener),
                None => break,
            }
        }
    }
    Ok(found)
}

/// Parses a line of `/proc/net/tcp` or `udp`. Returns `None` if the socket lacks the `wanted` state.
fn socket(line: &str, wanted: Option<&str>) -> Option<Listener> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (address, port) = fields.get(1)?.split_once(':')?;
    let state = *fields.get(3)?;
    wanted.is_none_or(|w| w == state).then_some(Listener {
        at: SocketAddr::new(address_of(address)?, u16::from_str_radix(port, 16).ok()?),
        uid: fields.get(7)?.parse().ok()?,
        inode: fields.get(9)?.parse().ok()?,
    })
}

/// Parses hexadecimal 32-bit words in native byte order.
fn address_of(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for word in 0..hex.len() / 8 {
        let word = u32::from_str_radix(hex.get(word * 8..word * 8 + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes)
            .ok()
            .map(|b| Ipv4Addr::from(b).into()),
        _ => <[u8; 16]>::try_from(bytes)
            .ok()
            .map(|b| Ipv6Addr::from(b).into()),
    }
}

/// The id and program name of a process that has the socket open.
fn process_with(inode: u64) -> Option<(u32, String)> {
    let wanted = format!("socket:[{inode}]");
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|p| p.file_name().to_str()?.parse::<u32>().ok());
    let pid = pids.find(|pid| {
        let open = fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten();
        let mut links = open
            .flatten()
            .filter_map(|fd| fs::read_link(fd.path()).ok());
        links.any(|link| link.as_os_str() == wanted.as_str())
    })?;
    let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some((
        pid,
        ha_core::base::text::printable(program.trim()).into_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn the_owner_of_a_port_is_named() {
        for any in ["127.0.0.1:0", "0.0.0.0:0", "[::]:0"] {
            let taken = TcpListener::bind(any).unwrap();
            let port = taken.local_addr().unwrap().port();
            let at = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let owner = port_owner(at).unwrap();
            assert!(
                owner.starts_with(&format!("process {} (", std::process::id())),
                "{any}: {owner}"
            );
            drop(taken);
            assert_eq!(port_owner(at), None, "{any}");
        }
    }
}
