//! Failover tests: node and network faults, planned moves and floods.

mod both_families;
mod busy_api;
mod counters;
mod datagrams;
mod dead_hosts;
mod direct;
mod drill;
mod floating;
mod flood;
mod followers;
mod handover;
mod holder;
mod http2_flood;
mod last_of_three;
mod networks;
mod outage_table;
mod packet_mode;
mod partition;
mod peer;
mod refused_changes;
mod reports;
mod snapshots;
mod stall;
mod stock_kernel;
mod tickle;
mod vip_probe;
