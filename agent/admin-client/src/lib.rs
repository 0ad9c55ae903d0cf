//! The maintenance operation, the failover drill, the support bundle, the availability report, and the names and states that
//! users read. `ha-cli` and the web UI both run this code, each with its own client of the Control API.

#![forbid(unsafe_code)]
#![allow(
    async_fn_in_trait,
    reason = "the callers name the implementation, so `Send` is inferred"
)]

pub mod availability;
pub mod bundle;
mod call_error;
pub mod cautions;
pub mod csv;
pub mod drill;
pub mod health;
pub mod maintenance;
pub mod names;
pub mod redundancy;
pub mod schedule;
pub mod states;
pub mod verdict;
pub mod vip_moves;

pub use call_error::CallError;

/// The largest request that the Control API accepts, in bytes.
pub const REQUEST_MAX: usize = 4 << 20;
