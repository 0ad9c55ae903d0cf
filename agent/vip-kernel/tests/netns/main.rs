//! Tests the VIP against the real kernel, in temporary network namespaces on one bridge.
//!
//! The tests need root. Without it they are skipped, or fail if `CI=true`.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    missing_docs,
    reason = "real time and real failures are what is tested"
)]

mod net;
mod probes;
mod service;
mod syns;
mod tools;

mod bridge;
mod clientip;
mod conflicts;
mod datagrams;
mod dead_hosts;
mod direct;
mod direct_probe;
mod fence;
mod firewall;
mod handover;
mod intercept;
mod interfaces;
mod lifecycle;
mod local_clients;
mod local_ports;
mod neighbours;
mod nft;
mod notifications;
mod parking;
mod static_addresses;
mod subnets;
