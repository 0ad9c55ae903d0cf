//! Tests of the data plane over real sockets.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking and spawn tasks on their own runtime"
)]

#[path = "../lab/mod.rs"]
mod lab;
#[path = "../lab/packet.rs"]
mod packet_lab;

mod files;
mod flows;
mod http;
mod namespace;
mod sessions;
