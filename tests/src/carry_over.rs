//! Clients and scenarios for connections that outlast a planned move of the VIP. The Linux tests and
//! the wine tests share them.

mod connection;
mod jobs;
pub mod patch_day;

pub use connection::Connection;
pub use jobs::{Job, Jobs};

use std::time::Duration;

use crate::cluster::{Cluster, Config, Plan, Timing};
use crate::wait;

pub const PORT: u16 = 5022;
/// A bound for what should take a few seconds, also under wine.
pub const BOUND: Duration = Duration::from_secs(60);

/// Three nodes, of which `servers` get the clients.
pub fn plan(vip: &'static str, servers: &[u8]) -> Plan {
    let mut config = Config::simple(PORT, servers);
    if config.timing == Timing::Lan {
        // A short stall of the machine must not cause a failover, which resets connections.
        config.failover_timeout = Some("1600ms");
    }
    Plan {
        vip,
        ports: vec![PORT],
        config,
        ..Plan::beside_others()
    }
}

/// Waits until the quorum outlasts the failure of any one node, and returns the VIP owner.
pub fn wait_for_fault_tolerance(cluster: &Cluster) -> u8 {
    wait::until("a fault tolerance of 1", BOUND, || {
        let owner = cluster.wait_for_agreed_owner(BOUND);
        match cluster.status_at(owner)?.tolerated_failures_with_quorum() {
            Some(1) => Ok(owner),
            other => Err(format!("{other:?}")),
        }
    })
}
