//! Tests packet mode against the real kernel, in temporary network namespaces.
//!
//! The tests need root. Without it they are skipped, or fail if `CI=true`.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "the tests use real time and real sockets"
)]

mod lab;
mod next_hops;
mod ownership;
mod traffic;
