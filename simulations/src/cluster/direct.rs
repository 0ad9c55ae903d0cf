//! The theme `direct`: the product's planner and forwarder drive a model kernel on each machine.
//!
//! ```text
//!   operator --> Raft log --> forwarder --> kernel <-- packets <-- clients
//!                    `--> decisions: which connections may end, which servers are usable
//! ```
//!
//! | violation | property |
//! |---|---|
//! | `reset` | only a failure, a decision in the log or a documented limit ends a connection |
//! | `return` | a stopped server becomes active only after its node has ceased to reset |
//! | `forwarding` | one machine steers, and it sends no SYN to a node that does not accept it |
//! | `takeover` | a new VIP owner has no older table than one that has steered packets |
//! | `drain` | a drain does not end as empty while an older connection is open |
//! | `connect` | without faults, a usable server means no refusal and a bounded wait |
//! | `affinity`, `pin` | a client goes to the server of its sticky session or its pin |
//! | `liveness` | connections proceed or are reset, and the table converges |

mod clients;
mod decisions;
mod forwarding;
mod kernel;
mod model;
mod operator;
mod packets;
mod recovery;
mod tamper;
mod variant;

pub use forwarding::{KernelControl, fail_installs, stall_installs};
pub use model::Model;
pub use tamper::on_event;
pub use variant::Variant;

use super::faults;
use super::plan::Fault;
use super::scheduler::{self, WORLD};
use super::universe::Universe;
use std::net::IpAddr;
use std::sync::Arc;

/// The name of the only backend.
const BACKEND: &str = "ts";
/// One millisecond of world time.
const MS: u64 = 1_000_000;
/// The polling interval, in milliseconds.
const POLL_MS: u64 = 50;

/// The events that a sweep of this theme must cover.
pub const MUST_HAPPEN: [&str; 18] = [
    "claims",
    "recoveries",
    "tables",
    "connections",
    "connections found by a search",
    "connections that outlived a VIP owner",
    "connections reset by their node",
    "connections of a dead server reset",
    "connections to a receive-only server",
    "SYN cookies accepted",
    "partial searches",
    "packets steered by a stale table",
    "sticky sessions that overrode a bucket",
    "drains that ended empty",
    "servers removed",
    "servers renamed",
    "switches of forward",
    "direct probes",
];

/// Runs clients, an operator and the faults for `length` milliseconds, and checks the recovery.
pub async fn run(universe: &Arc<Universe>, faults: &[Fault], length: u64) {
    let watched = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        loop {
            scheduler::world_ms(POLL_MS).await;
            model::end_switch(&watched);
        }
    });
    recovery::await_first_table(universe).await;
    clients::start(universe);
    let faults = faults::carry_out(universe, faults);
    tokio::join!(faults, operator::run(universe, length));
    recovery::check(universe).await;
    recovery::lose_a_server(universe).await;
}

/// The machine with this address. No machine changes its address in this theme.
fn machine_at(address: IpAddr) -> usize {
    match address {
        IpAddr::V4(address) => address.octets()[3].into(),
        IpAddr::V6(_) => unreachable!("simulated machines have IPv4 addresses"),
    }
}
