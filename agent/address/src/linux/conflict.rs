//! Probes the segment for other machines that use a virtual IP.

pub(crate) mod duplicate;
pub(crate) mod segment;
pub(crate) mod watch;
