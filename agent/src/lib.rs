//! Bootstrap and wiring for `ha-agent`. The program itself is `main.rs`, `args.rs` and `commands`.
//!
//! | module | job |
//! |---|---|
//! | [`run`] | starts the other crates' components, connects them and stops them |
//! | [`bootstrap`], [`identity`] | create, join, recover and restore; the data directory's identity |
//! | [`migrate`] | reads data directories and backups of release 0.1 |
//! | [`preflight`] | checks that the machine can run the agent |
//! | [`selftest`] | tests packet mode with a spare address |
//! | [`environment`], [`vip`], [`forwarding`], `alarm` | implement the traits of `ha-node` |
//! | [`logging`], [`service_manager`] | the agent's log; systemd and the Windows service |
//! | [`setup`] | configures, joins and starts a node in one command |
//! | [`platform`] | what differs between Linux and Windows |
//! | [`install`], [`cleanup`] | installation without a package; cleanup after a crash |

mod alarm;
pub mod bootstrap;
pub mod cleanup;
pub mod environment;
pub mod forwarding;
pub mod identity;
pub mod install;
pub mod logging;
pub mod migrate;
pub mod platform;
pub mod preflight;
pub mod run;
pub mod selftest;
pub mod service_manager;
pub mod setup;
pub mod vip;

/// An error that ends the agent or a command and is shown as text.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
