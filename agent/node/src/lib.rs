//! One cluster node: Raft, the lease, the driver and sticky session replication.
//!
//! ```text
//!   peers --incoming--> consensus ---applied---> driver --Event--> Controller (ha-core)
//!                        ^    ^                    |  <--Action--
//!                 binder-+    +----propose---------+--> routes of the View
//!    forwarder--reporter-+--------Own, Sessions--->|
//! ```
//!
//! [`Node::start`] starts all parts, both in the agent and in simulations.
//!
//! The crate has no sockets, disk access or clock of its own. All I/O goes through the traits of
//! [`environment`], and simulations replace only those.

#![forbid(unsafe_code)]

pub mod action_runs;
pub mod bootstrap;
pub mod consensus;
pub mod driver;
pub mod environment;
mod forwarder;
pub mod incoming;
mod local_checks;
pub mod log_store;
pub mod members;
pub mod node;
pub mod old_defaults;
pub mod older_peers;
mod publisher;
pub mod rebalancer;
pub mod recovery;
mod report;
mod restarts;
mod revert_guard;
mod shared_evidence;
pub mod shutdown;
pub mod sticky_writer;
mod stored_state;
pub mod timers;
mod vip_checks;
pub mod voter_ping;

pub use node::Node;
