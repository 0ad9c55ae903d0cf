//! Resets the connections that the proxy has not closed in time, before a handover closes the fence.

use std::io;
use std::net::IpAddr;
use std::sync::mpsc;
use std::time::Duration;

use super::address::service_ports::ALL_PORTS;
use super::clock::boot_now;
use super::netlink::sock_diag::{self, CLOSE_WAIT, Comparison, ESTABLISHED};

/// The states of a socket that the proxy has yet to close. One that has sent its FIN can outlive
/// the proxy's session, so waiting for it would always take the whole time.
const OPEN: u32 = ESTABLISHED | CLOSE_WAIT;
/// The pause between two listings.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// Returns when no connection of the proxy is open on these VIPs, or at `end` in boot time.
///
/// It returns at once if the kernel cannot list them, which needs the module `tcp_diag` and Linux 5.10.
pub(super) fn reset_all(vips: impl Iterator<Item = IpAddr>, end: Duration) {
    let of_vip = |vip| sock_diag::is_service(vip, &ALL_PORTS);
    let filter: Vec<_> = vips.map(of_vip).collect();
    // A listing searches all sockets of the machine in one system call, which nothing can interrupt.
    // It runs on a thread of its own, so that the handover does not wait for it beyond `end`.
    let (running, ended) = mpsc::channel::<()>();
    let started = std::thread::Builder::new()
        .name("ha-handover".to_owned())
        .spawn(move || {
            if let Err(error) = poll(&filter, end) {
                tracing::debug!(%error, "cannot list the proxy's connections before the handover");
            }
            drop(running);
        });
    if started.is_ok() {
        // Nothing is ever sent: the thread signals by dropping the sender.
        ended.recv_timeout(end.saturating_sub(boot_now())).ok();
    }
}

fn poll(filter: &[Vec<Comparison>], end: Duration) -> io::Result<()> {
    let mut netlink = sock_diag::open()?;
    while boot_now() < end {
        let open = sock_diag::list(&mut netlink, OPEN, filter, |socket| {
            socket.is_proxied().then_some(socket.id)
        })?;
        if open.is_empty() {
            break;
        }
        // After `end`, the node may own the VIPs again and have new connections.
        for id in open.iter().take_while(|_| boot_now() < end) {
            // A kernel that cannot destroy sockets leaves them to the proxy.
            if sock_diag::destroy(&mut netlink, id).is_err() {
                break;
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
