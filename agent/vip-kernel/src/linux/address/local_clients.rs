//! Aborts the connections of local programs whose own end is a virtual IP that has left this node.
//!
//! These are local clients, which use the virtual IP as their source, and services on local ports.
//! No reset can reach such a socket, and an IPv6 socket would send from the address again once a
//! stopping agent has removed the fence. This module closes the socket in the kernel, as
//! `ss --kill` does, and the program gets `ECONNABORTED`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use super::service_ports::ServicePorts;
use crate::linux::netlink::sock_diag::{
    self, CLOSE_WAIT, CLOSING, Comparison, ESTABLISHED, FIN_WAIT1, FIN_WAIT2, LAST_ACK, SYN_RECV,
    SYN_SENT, has_peer, is_service,
};

/// A program can block in these states.
const OPEN_STATES: u32 = ESTABLISHED | SYN_SENT | FIN_WAIT1 | FIN_WAIT2 | CLOSE_WAIT;
/// The kernel retransmits in these.
const SENDING_STATES: u32 = OPEN_STATES | SYN_RECV | LAST_ACK | CLOSING;

/// Aborts every TCP connection that has one of `addresses` at both ends, or that has one of them
/// with a port of `services` at this end.
///
/// The proxy resets its own sessions. Connections from this node's own address to another active
/// node are not affected.
pub(crate) fn abort(addresses: &BTreeSet<IpAddr>, services: &ServicePorts) -> io::Result<()> {
    let clients: Vec<_> = addresses.iter().copied().map(has_peer).collect();
    let clients = abort_matching(&clients, OPEN_STATES, |source, has_owner| {
        has_owner && addresses.contains(&source)
    });
    let ports = addresses.iter().flat_map(|&address| {
        let ranges = services.of(address).iter();
        ranges.map(move |ports| is_service(address, ports))
    });
    // A socket that its program has closed, or has not accepted yet, can still send.
    let services = abort_matching(&ports.collect::<Vec<_>>(), SENDING_STATES, |_, _| true);
    clients.and(services).map_err(|error| {
        io::Error::other(format!(
            "cannot close local connections to the virtual IP: {error}. Programs on this node \
             may hang until they reconnect. The kernel needs CONFIG_INET_DIAG_DESTROY"
        ))
    })
}

/// Aborts the sockets that match one of `alternatives` and are `wanted`, given their local address
/// and whether a program has them open.
fn abort_matching(
    alternatives: &[Vec<Comparison>],
    states: u32,
    wanted: impl Fn(IpAddr, bool) -> bool,
) -> io::Result<()> {
    if alternatives.is_empty() {
        return Ok(());
    }
    let mut netlink = sock_diag::open()?;
    let sockets = sock_diag::list(&mut netlink, states, alternatives, |socket| {
        wanted(socket.local.ip(), socket.has_owner).then_some((socket.id, socket.has_owner))
    })?;
    for (id, has_owner) in sockets {
        match sock_diag::destroy(&mut netlink, &id) {
            // No program can hang on this socket.
            Err(e) if !has_owner && e.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
            result => result.map(drop)?,
        }
    }
    Ok(())
}
