//! Scenarios for `on_quorum_loss = "serve"`, which the Linux tests and the wine tests share.
//! `client-1` is a gateway of the nodes.

pub mod faults;
pub mod orders;

use std::time::Duration;

use crate::client::{GapClient, Pace};
use crate::cluster::{Config, Plan};
use crate::system::System;

/// A bound for what should take a few seconds.
pub const BOUND: Duration = Duration::from_secs(40);
/// The successful connections in a row that count as service.
pub const STEADY: usize = 10;

pub fn is_full() -> bool {
    std::env::var_os("HA_FULL").is_some()
}

/// Nodes with one server each.
pub fn plan(nodes: u8, vip: &'static str) -> Plan {
    Plan {
        nodes,
        first_members: nodes,
        vip,
        ports: vec![5022],
        config: Config {
            on_quorum_loss: Some("serve"),
            ..Config::simple(5022, &Vec::from_iter(1..=nodes))
        },
        ..Plan::beside_others()
    }
}

/// Starts a client that connects every 50 ms, and waits until it is served.
pub fn client(system: &dyn System, machine: u8) -> GapClient {
    let pace = Pace {
        every: Duration::from_millis(50),
        ..Pace::default()
    };
    let client = GapClient::start_with(
        system.topology().client(machine),
        None,
        system.address(),
        pace,
    );
    client.wait_for_service(STEADY, BOUND);
    client
}
