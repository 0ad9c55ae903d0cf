//! The Linux implementation of `platform`: services, ICMP, and the programs of actions.

pub(crate) mod icmp;
mod programs;
mod services;
pub(crate) mod sockets;

pub(crate) use programs::{command, decode, run_built_in, service_command};
use rustls::pki_types::{CertificateDer, ServerName};
pub(crate) use services::Services;

/// Linux has all its root certificates on disk.
pub(crate) const fn fetch_root(
    _: &CertificateDer<'_>,
    _: &[CertificateDer<'_>],
    _: &ServerName<'_>,
) {
}
