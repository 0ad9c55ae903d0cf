//! Lists this machine's addresses, and waits for one. At boot, a service can start before the network
//! is ready.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// Both service managers allow 90 s for the whole start.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

/// The addresses of all adapters. Blocks briefly.
///
/// # Errors
/// The operating system does not list the adapters.
pub fn all() -> std::io::Result<Vec<IpAddr>> {
    let adapters = ha_vip_packet::host::adapters()?;
    let addresses = adapters.iter().flat_map(|adapter| &adapter.addresses);
    Ok(addresses.map(|(address, _)| *address).collect())
}

fn is_missing(mut at: SocketAddr) -> bool {
    at.set_port(0);
    UdpSocket::bind(at).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Names the fault and its remedy if this machine lacks the IP address of `listen`.
pub fn describe_loss(mut listen: SocketAddr) -> Option<String> {
    listen.set_port(0);
    let address = listen.ip();
    let is_lost = match UdpSocket::bind(listen) {
        Err(error) => error.kind() == ErrorKind::AddrNotAvailable,
        Ok(_) if ha_os::WINDOWS || address.is_ipv6() => false,
        // With `ip_nonlocal_bind`, which many keepalived hosts have, only the route lookup checks the
        // source address. Nothing is sent.
        Ok(socket) => socket
            .connect((address, 9))
            .is_err_and(|error| error.kind() == ErrorKind::NetworkUnreachable),
    };
    is_lost.then(|| {
        format!("its machine has lost the address {address}, which is `listen` in agent.toml: restore the address")
    })
}

/// Returns `false` if this machine still lacks the IP address of `at` after a minute.
pub async fn wait(at: SocketAddr) -> bool {
    let appeared = async {
        while is_missing(at) {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, appeared).await.is_ok()
}

/// Waits for the address that `key` names in `agent.toml`; the bind reports a failure. An agent in
/// a console does not wait, so that a mistake shows at once.
pub async fn wait_as_service(key: &str, at: SocketAddr) {
    if ha_os::service::is_supervised() && is_missing(at) {
        tracing::info!(key, address = %at.ip(), "this machine does not have the address yet; waiting up to {WAIT_MAX:?}");
        wait(at).await;
    }
}
