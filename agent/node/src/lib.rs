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

pub mod binder;
pub mod bootstrap;
pub mod consensus;
pub mod driver;
pub mod environment;
pub mod fin_timeouts;
mod forwarder;
mod history_watch;
pub mod incidents;
pub mod incoming;
mod local_checks;
pub mod log_store;
pub mod members;
pub mod node;
mod publisher;
pub mod rebalancer;
pub mod recovery;
mod report;
mod restarts;
mod stored_state;
pub mod timers;
mod vip_checks;
pub mod voter_ping;

pub use node::Node;
