//! Decisions that change the cluster: lease, elections, health, notifications and hooks.

pub mod backups;
pub mod certificates;
pub mod controller;
pub mod direct;
pub mod dns;
pub mod drill;
pub mod failover_report;
pub mod history;
pub mod hooks;
pub mod incidents;
pub mod lease;
pub mod lineage;
pub mod local_changes;
pub mod mesh;
pub mod notify;
pub mod outage;
pub mod quorum_advice;
pub mod recorder;
pub mod recovery_guards;
pub mod sign_in_throttle;
pub mod survivor;
pub mod tickle;
pub mod vip_check;
pub mod vip_probe;
pub mod warm_up;
pub mod web_ui;
