//! The clients that have left a server while the list of a silent owner was missing.
//!
//! The VIP owner could not know their sessions then, so it orders them to leave once they are listed.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::control::carry_over::{CARRIED_MAX, PERMIT};
use std::collections::BTreeSet;
use std::net::IpAddr;

#[derive(Debug, Default)]
pub struct EarlyDepartures {
    left: BTreeSet<(IpAddr, ServerId)>,
    until: Instant,
}

impl EarlyDepartures {
    /// A list may arrive until `until`. A session that is still connecting names its server later.
    pub fn on_awaited(&mut self, now: Instant, until: Instant) {
        if now >= self.until {
            self.left.clear();
        }
        self.until = self.until.max(until + PERMIT);
    }

    pub fn record(&mut self, now: Instant, client: IpAddr, server: ServerId) {
        if now < self.until && self.left.len() < CARRIED_MAX {
            self.left.insert((client, server));
        }
    }

    pub fn has_left(&self, now: Instant, client: IpAddr, server: ServerId) -> bool {
        now < self.until && self.left.contains(&(client, server))
    }
}
