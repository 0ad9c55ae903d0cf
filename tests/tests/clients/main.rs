//! What clients notice: which server they meet, what drains cost them, real programs, and garbage that some send.

mod addresses;
mod affinity;
mod beside;
mod checks;
mod clientip;
mod delivery;
mod groups;
mod hostile;
mod imported;
mod monitoring;
mod names;
mod netbios;
mod profiles;
mod programs;
mod prometheus;
mod servers;
mod session_log;
mod statistics;
mod udp;
