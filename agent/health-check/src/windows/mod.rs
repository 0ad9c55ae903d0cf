//! The Windows implementation of `platform`: services, ICMP, and the programs of actions.

mod control;
pub(crate) mod icmp;
mod programs;
mod roots;
mod scm;
mod services;
pub(crate) mod sockets;
mod threads;

pub(crate) use control::{run_built_in, service_command};
pub(crate) use programs::{command, decode};
pub(crate) use roots::fetch_root;
pub use scm::find_service;
pub(crate) use services::Services;
