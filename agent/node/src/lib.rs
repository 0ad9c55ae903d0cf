//! One node, exactly as it runs and as it is simulated: consensus, lease, driver, bindings.
//!
//! ```text
//!   peers --incoming--> consensus ---applied---> driver --Event--> Controller (ha-core)
//!                        ^    ^                    |  <--Action--
//!                 binder-+    +----propose---------+--> routes of the View
//!               reporter-+--------Own, Sessions--->|
//! ```
//!
//! [`Node::start`] starts them all, in the program as in the simulation.
//!
//! Everything that touches the outside comes through the small traits of [`outside`]; the simulation replaces those
//! and nothing else. There is no socket, no disk and no clock in here.

#![forbid(unsafe_code)]

pub mod binder;
pub mod consensus;
pub mod driver;
pub mod fin_timeouts;
pub mod founding;
mod history_watch;
pub mod incidents;
pub mod incoming;
pub mod knock;
pub mod log_store;
pub mod members;
pub mod node;
pub mod outside;
mod own_servers;
mod publisher;
pub mod recovery;
mod report;

pub use node::Node;
