//! The control API: authentication, request handlers and their background tasks.
//!
//! A request passes `grpc::guard`, which checks the permission in its row of `grpc::methods`. It is
//! then forwarded to the leader if the row says so, and handled by a topic module. Topic modules
//! share a [`context::Context`], return [`error::RequestError`], and do not depend on tonic.

mod actions;
mod admin;
mod api;
mod audit;
pub mod backup;
mod bundle;
pub mod closed_ports;
mod conditions;
mod config;
pub mod context;
mod counters;
pub mod cross_checks;
mod cut_jobs;
pub mod data_plane;
mod direct;
mod dns;
pub mod drill;
pub mod error;
mod events;
mod failovers;
pub mod grpc;
pub mod journal;
mod member_client;
pub mod membership;
mod name_list;
pub mod node_checks;
mod notify;
mod observations;
mod outage_history;
pub mod permissions;
mod rebalance;
pub mod sign_in;
mod stats;
pub mod status;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
mod test_state;
#[cfg(test)]
mod tests;
pub mod tickle;
mod trust;
mod validate;
pub mod web_access;
mod work_queue;

pub use api::{Api, BackgroundTasks};

/// The Raft node on the tokio runtime.
pub type Consensus = ha_node::consensus::Consensus<openraft_rt_tokio::TokioRuntime>;
