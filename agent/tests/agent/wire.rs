//! Tests of the peer protocol and of whole nodes over real sockets: deadlines, failing peers, black
//! holes, large snapshots and busy threads.

#![allow(
    clippy::disallowed_methods,
    reason = "tests over real sockets, in real time"
)]

mod applied;
mod cable;
mod calls;
mod certificates;
mod clock;
mod connection_limits;
mod diffs;
mod echo;
mod hostile_member;
mod leases;
mod meeting;
mod nodes;
mod retries;
mod threads;
