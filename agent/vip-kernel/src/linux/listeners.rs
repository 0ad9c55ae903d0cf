//! Lists the TCP listeners. Unlike `/proc/net/tcp`, this does not search the table of connections.

use std::io;
use std::net::SocketAddr;

use super::address::service_ports::ALL_PORTS;
use super::netlink::sock_diag::{self, LISTEN};

/// The addresses of all TCP listeners.
///
/// # Errors
/// The kernel lacks the module `tcp_diag`, or did not answer.
pub fn tcp_listeners() -> io::Result<Vec<SocketAddr>> {
    let all = [sock_diag::has_port(&ALL_PORTS)];
    sock_diag::list(&mut sock_diag::open()?, LISTEN, &all, |s| Some(s.local))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn listeners_are_listed_and_connections_are_not() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let at = listener.local_addr().unwrap();
            let client = TcpStream::connect(at).unwrap();
            let found = tcp_listeners().unwrap();
            assert!(found.contains(&at) && !found.contains(&client.local_addr().unwrap()));
        }
    }
}
