//! The kernel's part in [carrying connections over](ha_core::control::carry_over) a move.
//!
//! ```text
//!  VIP owner:     ingress --in the set `passed`--> new MAC addresses and TTL --> out again
//!  former owner:  ingress --element `finishing`, no SYN--> mark --> local route --> the proxy's socket
//! ```
//!
//! The former owner removes its addresses as after any release. The proxy's sockets are transparent,
//! so they can still send. Its fence needs no list: it passes no SYN, so the sockets that it finds
//! are those from before the move.

mod delivery;
mod passed;
pub(crate) mod rules;

pub(crate) use delivery::{Delivery, remove_leftovers};
pub(crate) use passed::PassedSets;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use ha_core::base::sync::lock;
use ha_core::control::carry_over::Remainder;
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::gate::PAUSE_MAX;
use ha_vip::Nic;

use super::address::service_ports::ALL_PORTS;
use super::clock::boot_now;
use super::netlink::sock_diag::{
    self, CLOSE_WAIT, CLOSING, ESTABLISHED, FIN_WAIT1, LAST_ACK, SYN_RECV,
};
use super::shared::Shared;

/// The states in which a socket without a session still needs its client's packets.
const UNFINISHED: u32 = SYN_RECV | ESTABLISHED | CLOSE_WAIT | FIN_WAIT1 | CLOSING | LAST_ACK;

/// Lists the sockets on the VIPs, including those that the proxy has yet to accept.
pub(crate) fn remainder(shared: &Shared) -> Remainder {
    let nics = nics(shared);
    let filter = Vec::from_iter(
        nics.keys()
            .map(|vip| sock_diag::is_service(*vip, &ALL_PORTS)),
    );
    let list = || -> io::Result<_> {
        sock_diag::list(&mut sock_diag::open()?, UNFINISHED, &filter, |socket| {
            Some(ClientConnection::new(socket.local, socket.peer))
        })
    };
    let connections = list().unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot list the sockets; only the proxy's sessions continue");
        Vec::new()
    });
    Remainder {
        macs: nics.into_iter().map(|(vip, nic)| (vip, nic.mac)).collect(),
        connections,
    }
}

/// Has the [`Delivery`] exist for as long as connections may continue. Returns whether that worked.
pub(crate) fn maintain_delivery(shared: &Shared) -> bool {
    let Some(delivery) = shared.delivery.get() else {
        return false;
    };
    // The lock comes first, so that no thread acts on an outdated deadline.
    let mut delivery = lock(delivery);
    let until = shared.lease.read(|o| o.finish_until);
    let result = if until.is_some_and(|until| boot_now() < until + PAUSE_MAX) {
        delivery.install(&shared.plan())
    } else {
        delivery.remove()
    };
    let report = |error: &io::Error| {
        shared.report_failure(format!(
            "cannot change the routes of a former VIP owner: {error}"
        ))
    };
    result.inspect_err(report).is_ok()
}

/// The Ethernet interface of each VIP.
fn nics(shared: &Shared) -> BTreeMap<IpAddr, Nic> {
    let links = shared.links.read(Clone::clone);
    let plan = shared.plan();
    let nics = plan.placed.iter().filter_map(|vip| {
        let mac = links.iter().find(|link| link.index == vip.index)?.mac?;
        Some((
            vip.address,
            Nic {
                index: vip.index,
                mac,
            },
        ))
    });
    nics.collect()
}
