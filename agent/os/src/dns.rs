//! Resolves host names with the system resolver, so the hosts file and search domains apply.

mod reverse;

pub use reverse::{HostName, ReverseDns};

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// How long a user waits for the resolver. glibc asks the second DNS server only after 5 s.
const TIMEOUT: Duration = Duration::from_secs(7);
/// Limits the threads that a hanging resolver can occupy.
static LOOKUPS: Semaphore = Semaphore::const_new(16);

/// Whether `text` has the form of a host name. The resolver would complete a mistyped address such
/// as `10.0.7`, so a name needs a letter.
pub fn is_host_name(text: &str) -> bool {
    text.len() <= 254
        && text.contains(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Resolves a name for a waiting user. Returns the preferred address, which is IPv4 if there is
/// one, and the others.
pub async fn look_up(name: &str) -> io::Result<(IpAddr, Vec<IpAddr>)> {
    let lookup = async {
        let permit = LOOKUPS.acquire().await.map_err(io::Error::other)?;
        let (name, (sender, answer)) = (name.to_owned(), oneshot::channel());
        std::thread::Builder::new()
            .name("ha-names".to_owned())
            .spawn(move || {
                // The receiver is gone after a timeout.
                sender.send(resolve(&name)).ok();
                drop(permit);
            })?;
        answer.await.map_err(io::Error::other)?
    };
    let too_slow = |_| io::Error::new(io::ErrorKind::TimedOut, "the DNS server does not answer");
    let mut found = tokio::time::timeout(TIMEOUT, lookup)
        .await
        .map_err(too_slow)??;
    found.sort();
    found.dedup();
    let (first, others) = found
        .split_first()
        .ok_or_else(|| io::Error::other("the name has no address"))?;
    Ok((*first, others.to_vec()))
}

/// Resolves a name with the system resolver. Blocks without a timeout.
pub fn resolve(name: &str) -> io::Result<Vec<IpAddr>> {
    let found = (name, 0).to_socket_addrs();
    let found = found.map(|all| all.map(|at| at.ip()).collect());
    found.map_err(|error| {
        // Strip the standard library's prefix from the system's message.
        let message = error.to_string();
        io::Error::new(
            error.kind(),
            message.rsplit(": ").next().unwrap_or(&message),
        )
    })
}

/// Whether the hosts file of Windows lists `name`, as a print spooler may require. [`resolve`] then
/// says nothing about the answer that other machines get. Always false on Linux.
pub fn is_local_alias(name: &str) -> bool {
    let read = || {
        let root = std::env::var_os("SystemRoot")?;
        let path = std::path::Path::new(&root).join(r"System32\drivers\etc\hosts");
        crate::text::read_bytes(std::fs::File::open(path).ok()?, 1 << 20).ok()
    };
    crate::WINDOWS && read().is_some_and(|hosts| lists(&String::from_utf8_lossy(&hosts), name))
}

fn lists(hosts: &str, name: &str) -> bool {
    let entries = hosts.lines().filter_map(|line| line.split('#').next());
    let mut names = entries.flat_map(|entry| entry.split_whitespace().skip(1));
    names.any(|listed| listed.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosts_entry_lists_whole_names_outside_comments() {
        let hosts = "# 10.0.0.1 old\r\n10.0.0.1\tprint.example.org PRINT # spooler\r\n";
        let names = [
            "print",
            "print.example.org",
            "example.org",
            "old",
            "spooler",
        ];
        assert_eq!(
            names.map(|name| lists(hosts, name)),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn addresses_and_networks_are_not_host_names() {
        assert!(is_host_name("3rd-floor.example.org"));
        for other in ["", "10.0.7", "10.0.7.21", "10.0.7.0/24", "fd00::a", "a b"] {
            assert!(!is_host_name(other), "{other}");
        }
    }

    #[test]
    fn the_system_resolver_returns_addresses_or_a_reason() {
        let local = resolve("localhost").unwrap();
        assert!(local.iter().all(IpAddr::is_loopback) && !local.is_empty());
        let why = resolve("no-such-name.invalid").unwrap_err().to_string();
        assert!(!why.is_empty() && !why.contains("failed to"), "{why}");
    }
}
