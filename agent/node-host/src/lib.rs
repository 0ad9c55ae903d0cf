//! Implements the traits of `ha-node` on a real machine.
//!
//! | module | job |
//! |---|---|
//! | [`environment`], `alarm` | clocks, tasks, peers and health checks |
//! | [`vip`], [`forwarding`] | the virtual IPs in each `vip` mode; direct mode |
//! | [`local_address`] | waits for the network at boot |
//! | `saved_listeners` | keeps the machine's listeners for the agent's next run |
//! | [`cleanup`] | removes addresses and rules after a crash |
//! | [`platform`] | what differs between Linux and Windows |

mod alarm;
pub mod carry_over;
pub mod cleanup;
pub mod environment;
pub mod forwarding;
pub mod local_address;
pub mod platform;
mod saved_listeners;
pub mod vip;
