//! The layouts of the core types that records contain.

mod command;
mod config;
mod cut_jobs;
mod direct;
mod events;
mod evidence;
mod facts;
mod failovers;
mod incidents;
mod notify;
mod outage_history;
mod plain;
mod responses;
mod stick;
mod timing;
mod trust;
