//! Test clients: [`GapClient`] measures downtime, [`Session`] keeps a connection open, and [`many`]
//! simulates thousands of addresses.

mod attempt;
mod gap;
pub mod many;
mod session;

pub use attempt::{Attempt, Outcome, connect_from};
pub use gap::{Gap, GapClient, History, Pace};
pub use session::Session;
