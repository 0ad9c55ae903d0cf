//! The peer protocol over real sockets: deadlines, a peer that comes and goes, a connection that swallows
//! everything, snapshots larger than any message; and whole nodes over it, whose other threads are occupied.

#![allow(
    clippy::disallowed_methods,
    reason = "tests over real sockets, in real time"
)]

mod again;
mod applied;
mod cable;
mod calls;
mod diffs;
mod echo;
mod evil;
mod lab;
mod leases;
mod meeting;
mod nodes;
mod threads;
mod ways_in;
