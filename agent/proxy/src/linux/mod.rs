//! What the data plane asks of Linux beyond tokio: socket options, `splice`, many datagrams in one call, descriptors
//! kept back.

pub(crate) mod datagrams;
pub(crate) mod sockets;
pub(crate) mod splice;
pub(crate) mod tcp_state;
pub(crate) mod udp_header;
pub(crate) mod udp_sockets;
