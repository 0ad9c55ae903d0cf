//! Tests of the client's view: load balancing, drains, real programs and malformed input.

mod active_passive;
mod addresses;
mod affinity;
mod beside;
mod checks;
mod clientip;
mod delivery;
mod differential;
mod dns;
mod groups;
mod hostile;
mod hung;
mod imported;
mod monitoring;
mod netbios;
mod paper_out;
mod print_queue;
mod profiles;
mod programs;
mod prometheus;
mod servers;
mod session_log;
mod statistics;
mod stopped_application;
mod udp;
