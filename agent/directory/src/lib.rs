//! Verifies passwords and reads groups in Active Directory over LDAPS.
//!
//! ```text
//!   connect               tries the domain controllers in turn, and sends no password
//!   Connection::sign_in   binds once as the user, and reads the account with that user's rights
//! ```
//!
//! Every call has a timeout. The caller limits how many run at once.

#![forbid(unsafe_code)]

mod account;
mod connection;
mod error;
mod name;
mod search;
#[cfg(test)]
mod tests;

pub use account::Account;
pub use connection::{Connection, certificate, connect};
pub use error::{Failure, Problem, Refusal, SignInError, Unavailable};
pub use ha_certificates::CertificateFault;
pub use name::counted_name;
