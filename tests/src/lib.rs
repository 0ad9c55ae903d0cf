//! The end-to-end test harness. Machines are network namespaces on one switch.
//!
//! ```text
//!   client-1      node-1   node-2   node-3        network namespaces
//!      |            |        |        |           veth pairs
//!   ---+------------+--------+--------+---        switch: a bridge in its own namespace
//!      ^ observer (AF_PACKET), partitions (nftables), cables, power
//! ```
//!
//! [`netns`] creates the machines, [`cluster`] runs the product on them, [`client`] measures
//! downtime, and [`observer`] detects split brain. [`scenario`] combines these for tests. [`site`]
//! runs one agent on loopback for tests that need no root. `docs/dev/writing-tests.md` explains how
//! to write a test.

pub mod acceptance;
pub mod application;
pub mod arguments;
pub mod booted;
pub mod browser;
pub mod capture;
pub mod carry_over;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod datagrams;
pub mod delivery;
pub mod disk;
pub mod drill;
pub mod figures;
pub mod firewall;
pub mod guard;
pub mod h2;
pub mod hangs;
pub mod linear;
pub mod memory;
pub mod netns;
pub mod network_manager;
pub mod observer;
pub mod peer;
pub mod poll;
pub mod preload;
pub mod process;
pub mod random_faults;
pub mod scenario;
pub mod servers;
pub mod site;
pub mod streams;
pub mod survivor;
pub mod sys;
pub mod system;
pub mod usage;
pub mod wait;
pub mod wine;

pub use ha_test_support::{assert_timing, turn};
