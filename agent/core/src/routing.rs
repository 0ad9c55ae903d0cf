//! The choice of a server for each session, from a read-only view of the state.

pub mod balance;
pub mod clientip;
pub mod close;
pub mod connects;
pub mod counters;
pub mod direct;
pub mod dispatch;
pub mod endpoints;
pub mod gate;
pub mod guard;
pub mod jobs;
pub mod journal;
pub mod listeners;
pub mod named_routes;
pub mod proxy_stats;
pub mod refusal;
pub mod replies;
pub mod reserved_ports;
pub mod session_log;
pub mod spill_over;
pub mod spread;
pub mod sticky_use;
pub mod trials;
pub mod usability;
pub mod view;
pub mod waiters;
