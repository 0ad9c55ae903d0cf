//! Tells this machine's lack of source ports, buffers or descriptors from a fault of the server.

use crate::platform::sockets;
use ha_core::model::check::{CheckResult, CheckStatus, Shortage};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

/// Tests whether this machine could open a TCP connection. It does not block.
pub fn find_shortage() -> Option<Shortage> {
    let socket = match Socket::new(Domain::IPV4, Type::STREAM, None) {
        Ok(socket) => socket,
        Err(error) => return sockets::shortage_of(&error),
    };
    let any_port = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let error = socket.bind(&any_port.into()).err()?;
    sockets::shortage_of(&error).filter(|_| !sockets::can_share_port(&socket))
}

/// The result of a probe that ended with `error`. It has `status` unless a shortage is the cause.
pub(crate) fn failure(status: CheckStatus, error: &io::Error) -> CheckResult {
    let status = sockets::shortage_of(error).map_or(status, |_| CheckStatus::NoSocket);
    CheckResult::of(status).with_text(&error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_host_is_a_verdict_and_a_lack_of_ports_is_not() {
        let is_verdict =
            |kind: io::ErrorKind| failure(CheckStatus::L4Con, &kind.into()).is_verdict();
        assert!(is_verdict(io::ErrorKind::HostUnreachable));
        assert!(is_verdict(io::ErrorKind::NetworkUnreachable));
        assert!(!is_verdict(io::ErrorKind::AddrInUse));
        assert_eq!(find_shortage(), None);
    }
}
