//! The pages with forms, one module for each job.

pub mod account;
pub mod alerts;
pub mod audit;
pub mod availability;
pub mod certificate;
pub mod change;
pub mod clients;
pub mod configuration;
pub mod edit;
pub mod join;
pub mod rebalance;
pub mod removal;
pub mod restart;
pub mod schedule;
pub mod settings;
pub mod summary;
pub mod timing;
pub mod tokens;
pub mod tools;
pub mod users;
