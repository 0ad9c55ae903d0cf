//! The elements of a carry-over, which expire like those of the lease.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use crate::linux::clock::boot_now;
use crate::linux::nftables::elements::{ElementSocket, MIN_TTL, NFPROTO_INET, NFPROTO_NETDEV};
use crate::linux::shared::Shared;

/// One element for each VIP, in the sets of one name.
pub(super) struct ExpiringElements {
    name: &'static str,
    families: &'static [u8],
    written: Option<Duration>,
}

impl ExpiringElements {
    /// Lets the proxy's open connections pass without a lease.
    pub(super) const FINISHING: Self = Self {
        name: "finishing",
        families: &[NFPROTO_NETDEV, NFPROTO_INET],
        written: None,
    };
    /// Drops the resets for unknown segments.
    pub(super) const WITHHELD: Self = Self {
        name: "withheld",
        families: &[NFPROTO_INET],
        written: None,
    };

    /// Has the elements expire at `until`, or removes them.
    pub(super) fn set(
        &mut self,
        shared: &Shared,
        socket: &mut Option<ElementSocket>,
        vips: &BTreeSet<IpAddr>,
        until: Option<Duration>,
    ) {
        // Right after the start, a request can precede the VIPs. It then waits for them.
        let is_due = until != self.written && !vips.is_empty();
        let Some(socket) = socket.as_mut().filter(|_| is_due) else {
            return;
        };
        let left = until.map(|until| until.saturating_sub(boot_now()));
        match socket.expire_in(
            self.name,
            self.families,
            vips,
            left.filter(|left| *left >= MIN_TTL),
        ) {
            Ok(()) => self.written = until,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                shared.tables.change(|o| o.check = true)
            }
            Err(error) => shared.report_failure(format!(
                "cannot change the nftables set {}: {error}",
                self.name
            )),
        }
    }
}
