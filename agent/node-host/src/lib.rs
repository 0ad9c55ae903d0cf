//! Implements the traits of `ha-node` on a real machine.
//!
//! | module | job |
//! |---|---|
//! | [`environment`], `alarm` | clocks, tasks, peers and health checks |
//! | [`vip`], [`forwarding`] | the virtual IPs in each `vip` mode; direct mode |
//! | [`local_address`] | waits for the network at boot |
//! | [`cleanup`] | removes addresses and rules after a crash |
//! | [`platform`] | what differs between Linux and Windows |
//!
//! Log targets begin with `ha_agent`, because existing `HA_LOG` filters select them by that name.

mod alarm;
pub mod carry_over;
pub mod cleanup;
pub mod environment;
pub mod forwarding;
pub mod local_address;
pub mod platform;
pub mod vip;
