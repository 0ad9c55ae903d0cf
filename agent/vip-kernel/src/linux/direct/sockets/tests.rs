//! Tests with real sockets on loopback, each on a port of its own.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;

use super::*;
use crate::linux::clock::boot_now;
use crate::linux::direct::prerequisites::narrow_listeners;

/// A listener's address and a virtual IP on which it accepts.
const LISTENERS: [(&str, &str); 3] = [
    ("127.0.0.2", "127.0.0.2"),
    ("::1", "::1"),
    ("::ffff:127.0.0.2", "127.0.0.2"),
];

struct Service {
    listener: TcpListener,
    at: SocketAddr,
}

impl Service {
    fn new((listen, vip): (&str, &str)) -> Service {
        let listener = TcpListener::bind((listen, 0)).unwrap();
        let at = SocketAddr::new(vip.parse().unwrap(), listener.local_addr().unwrap().port());
        Service { listener, at }
    }

    /// Returns the client's end and the server's.
    fn connect(&self) -> (TcpStream, TcpStream) {
        let client = TcpStream::connect(self.at).unwrap();
        client
            .set_read_timeout(Some(Duration::from_secs(30)))
            .unwrap();
        (client, self.listener.accept().unwrap().0)
    }

    fn list(&self) -> Vec<DirectConnection> {
        connections(&[(self.at.ip(), vec![PortRange::tcp(self.at.port())])]).unwrap()
    }

    /// Waits for acknowledgements, which the kernel delays.
    fn wait_for_bytes(&self, wanted: &[(u64, u64)]) {
        let end = boot_now() + Duration::from_secs(30);
        let bytes = || Vec::from_iter(self.list().iter().map(|c| (c.bytes_in, c.bytes_out)));
        while bytes() != wanted && boot_now() < end {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(bytes(), wanted, "{}", self.at);
    }
}

#[test]
fn a_connection_is_listed_until_only_its_timer_remains() {
    for service in LISTENERS.map(Service::new) {
        assert_eq!(service.list(), [], "a listener is no connection");
        let (mut client, mut server) = service.connect();
        client.write_all(b"12345").unwrap();
        server.read_exact(&mut [0; 5]).unwrap();
        server.write_all(b"123").unwrap();
        client.read_exact(&mut [0; 3]).unwrap();
        service.wait_for_bytes(&[(5, 3)]);
        std::thread::sleep(Duration::from_millis(60));
        let found = service.list()[0];
        assert_eq!(
            (found.client, found.local),
            (client.local_addr().unwrap(), service.at)
        );
        assert!((40..60_000).contains(&found.idle.as_millis()), "{found:?}");

        server.shutdown(Shutdown::Write).unwrap();
        std::thread::sleep(Duration::from_millis(60));
        service.wait_for_bytes(&[(5, 3)]);
        drop(server);
        service.wait_for_bytes(&[]);
        drop(client);
        assert_eq!(service.list(), [], "TIME_WAIT");

        let (client, _server) = service.connect();
        drop(client);
        service.wait_for_bytes(&[(0, 0)]);
    }
}

#[test]
fn only_the_tcp_ports_of_the_virtual_ip_are_listed() {
    let service = Service::new(LISTENERS[0]);
    let (_ends, vip, port) = (service.connect(), service.at.ip(), service.at.port());
    let count = |vip, ports: &[PortRange]| {
        let found = connections(&[(vip, ports.to_vec())]).unwrap();
        found.iter().filter(|c| c.local.port() == port).count()
    };
    assert_eq!(count([127, 0, 0, 3].into(), &[PortRange::tcp(port)]), 0);
    assert_eq!(count(vip, &[PortRange::one(Protocol::Udp, port)]), 0);
    assert_eq!(
        count(vip, &[PortRange::tcp(port - 1), PortRange::tcp(port + 1)]),
        0
    );
    // More ranges than fit into one request, and all of them match.
    let range = |n| PortRange {
        protocol: Protocol::Tcp,
        first: port - n,
        last: port,
    };
    assert_eq!(count(vip, &Vec::from_iter((0..600).map(range))), 1);
}

#[test]
fn a_handshake_is_listed() {
    for service in LISTENERS.map(Service::new) {
        // With this option the socket stays in its handshake until data arrives.
        let (fd, seconds) = (service.listener.as_raw_fd(), 10_i32.to_ne_bytes());
        let (level, name) = (libc::IPPROTO_TCP, libc::TCP_DEFER_ACCEPT);
        // SAFETY: the socket is open, and the value is an int of the stated length.
        assert_eq!(
            unsafe { libc::setsockopt(fd, level, name, seconds.as_ptr().cast(), 4) },
            0
        );
        let mut client = TcpStream::connect(service.at).unwrap();
        let before = service.list();
        assert_eq!(before.len(), 1, "{}", service.at);
        client.write_all(b"1").unwrap();
        service.wait_for_bytes(&[(1, 0)]);
        assert_eq!(service.list()[0].cookie, before[0].cookie);
    }
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_reset_ends_only_the_connection_with_the_cookie() {
    if !require_net_admin() {
        return;
    }
    check_support().unwrap();
    for service in LISTENERS.map(Service::new) {
        let (mut client, mut server) = service.connect();
        let first = service.list();
        let _other = service.connect();
        let outdated = DirectConnection {
            cookie: u64::MAX,
            ..first[0]
        };
        assert_eq!(reset(&[outdated]).unwrap(), 0);
        assert_eq!(reset(&first).unwrap(), 1);
        assert_eq!(
            client.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
        assert_eq!(
            server.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionAborted
        );
        assert_eq!((reset(&first).unwrap(), service.list().len()), (0, 1));
    }
}

#[test]
fn a_kernel_that_cannot_reset_is_named() {
    let error = explain("reset", io::Error::from_raw_os_error(libc::EOPNOTSUPP));
    assert!(
        error.to_string().contains("CONFIG_INET_DIAG_DESTROY"),
        "{error}"
    );
}

#[test]
fn a_listener_must_cover_all_addresses_of_the_family() {
    use socket2::{Domain, Socket, Type};
    let (v4, v6) = ("192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap());
    for (address, only_v6, expected) in [
        ("127.0.0.1:0", false, [false, false]),
        ("[::1]:0", true, [false, false]),
        ("0.0.0.0:0", false, [true, false]),
        ("[::]:0", true, [false, true]),
        ("[::]:0", false, [true, true]),
    ] {
        let at: SocketAddr = address.parse().unwrap();
        let socket = Socket::new(Domain::for_address(at), Type::STREAM, None).unwrap();
        if at.is_ipv6() {
            socket.set_only_v6(only_v6).unwrap();
        }
        socket.bind(&at.into()).unwrap();
        socket.listen(1).unwrap();
        let ports = [PortRange::tcp(
            socket.local_addr().unwrap().as_socket().unwrap().port(),
        )];
        let accepts = [v4, v6].map(|vip| narrow_listeners(vip, &ports).unwrap().is_empty());
        assert_eq!(accepts, expected, "{address}, IPV6_V6ONLY {only_v6}");
    }
}

/// Prints the cost of a dump. With `HA_FULL=1` it needs a limit of 10,100 open files.
#[test]
#[ignore = "needs root: use tests/run"]
fn many_connections_are_listed_and_reset() {
    if !require_net_admin() {
        return;
    }
    let is_full = std::env::var("HA_FULL").as_deref() == Ok("1");
    let (service, count) = (
        Service::new(LISTENERS[0]),
        if is_full { 10_000 } else { 300 },
    );
    let median = || {
        let mut times = [(); 9].map(|()| {
            let start = boot_now();
            service.list();
            boot_now() - start
        });
        times.sort();
        times[4]
    };
    let idle = median();
    let _ends: Vec<_> = (0..count).map(|_| service.connect().1).collect();
    let (busy, found, start) = (median(), service.list(), boot_now());
    assert_eq!((found.len(), reset(&found).unwrap()), (count, count));
    println!(
        "idle {idle:?}; {count} connections: list {busy:?}, reset {:?}",
        boot_now() - start
    );
    assert_eq!(service.list(), []);
}

/// Root in a rootless container may create namespaces, but has no privilege on the host's network.
fn require_net_admin() -> bool {
    if !ha_test_support::require_namespaces() {
        return false;
    }
    let nft = ha_test_support::find_program("nft").unwrap();
    let listing = std::process::Command::new(nft)
        .args(["list", "tables"])
        .output();
    let is_permitted = listing.unwrap().status.success();
    if !is_permitted {
        ha_test_support::skip("needs CAP_NET_ADMIN");
    }
    is_permitted
}
