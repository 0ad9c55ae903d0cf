//! Deterministic simulation: a seed always gives the same run.
//!
//! `cluster` runs whole clusters of the product's `Driver`, `Controller` and `consensus`.
//! `controllers` runs only controllers over an ideal log, and is much faster.

#![forbid(unsafe_code)]

pub mod controllers;

// These modules take minutes to optimise, so the unit tests leave them out. Their tests belong in
// `tests/simulation`, which links the library.
#[cfg(not(test))]
pub mod cluster;
#[cfg(not(test))]
pub mod shrink;
#[cfg(not(test))]
pub mod sweep;
