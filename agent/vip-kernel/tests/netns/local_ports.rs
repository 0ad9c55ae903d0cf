//! Ports that reach a program on the VIP owner without the proxy are behind the same fence.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use ha_vip_kernel::platform::cleanup;
use ha_vip_kernel::{FenceMode, Intercept, LocalTraffic, VipSettings};

use crate::net::{Net, V4, V6, ip};
use crate::service::{PORT, connect, echo, intercepts, start_echo, wait_served};
use crate::tools::{LONG_LEASE, Owner, Vipd, ms, sleep, transparent_listener, wait_for};

const LOCAL: u16 = 5432;
const CLOSED: u16 = 5433;

fn with_local_port(addresses: &[&str]) -> Vec<Intercept> {
    let local = LocalTraffic {
        tcp: vec![LOCAL..=LOCAL],
        udp: vec![LOCAL..=LOCAL],
        other_protocols: false,
    };
    let add = |intercept| Intercept {
        local: local.clone(),
        ..intercept
    };
    intercepts(addresses).into_iter().map(add).collect()
}

/// A TCP connection and a UDP flow from a client, with both ends of each.
struct Flows {
    client: TcpStream,
    server: TcpStream,
    udp_client: UdpSocket,
    udp_server: UdpSocket,
}

impl Flows {
    /// The service binds the virtual IP itself on node `a`.
    fn open(net: &Net, from: &str, address: &str) -> Flows {
        wait_for(address, ms(5000), || net.has_address("a", address));
        let at = SocketAddr::new(ip(address), LOCAL);
        let (listener, udp_server) = net.within("a", move || {
            (TcpListener::bind(at).unwrap(), UdpSocket::bind(at).unwrap())
        });
        let client = connect(net, from, address, LOCAL).expect(address);
        let (server, peer) = listener.accept().unwrap();
        assert_eq!(peer, client.local_addr().unwrap(), "no proxy in between");
        let any = if at.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let udp_client = net.within(from, move || UdpSocket::bind(any).unwrap());
        udp_client.connect(at).unwrap();
        udp_server
            .connect(udp_client.local_addr().unwrap())
            .unwrap();
        for tcp in [&client, &server] {
            tcp.set_nonblocking(true).unwrap();
        }
        for udp in [&udp_client, &udp_server] {
            udp.set_nonblocking(true).unwrap();
        }
        Flows {
            client,
            server,
            udp_client,
            udp_server,
        }
    }

    /// Sends a byte from each end, and returns how many of the four arrive.
    fn arrivals(&self) -> usize {
        let (tcp, udp) = (
            [&self.client, &self.server],
            [&self.udp_client, &self.udp_server],
        );
        // A fenced send may fail.
        let _ = tcp.map(|mut end| end.write(b"x"));
        let _ = udp.map(|end| end.send(b"x"));
        sleep(150);
        let tcp = tcp.map(|mut end| end.read(&mut [0; 8]));
        let udp = udp.map(|end| end.recv(&mut [0; 8]));
        let arrived = |read: &&io::Result<usize>| matches!(read, Ok(1..));
        tcp.iter().chain(&udp).filter(arrived).count()
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_listed_ports_reach_the_host_and_they_are_tracked() {
    let Some(net) = Net::parallel() else { return };
    // This firewall drops the local port unless connection tracking sees it.
    net.sh(
        "a",
        &format!(
            "nft \"table inet host {{ chain input {{ type filter hook input priority 0; \
             meta l4proto {{ tcp, udp }} th dport {LOCAL} ct state untracked,invalid drop; }}; }}\""
        ),
    );
    start_echo(&net, "a");
    let _others = net.within("a", || {
        [PORT, CLOSED].map(|port| TcpListener::bind(("::", port)).unwrap())
    });
    let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    owner.configure(&[V4, V6], with_local_port(&[V4, V6]));
    owner.renew(true);
    for address in [V4, V6] {
        wait_served(&net, "c", address);
        for from in ["c", "a"] {
            let flows = Flows::open(&net, from, address);
            assert_eq!(flows.arrivals(), 4, "{address} from {from}");
            echo(&connect(&net, from, address, PORT).unwrap()).expect("the frontend");
            let closed = connect(&net, from, address, CLOSED).map_err(|e| e.kind());
            assert_eq!(closed.err(), Some(io::ErrorKind::ConnectionRefused));
        }
    }
    owner.configure(&[V4, V6], intercepts(&[V4, V6]));
    net.sh("a", "nft delete table inet host");
    let _service = net.within("a", || TcpListener::bind(("::", LOCAL)).unwrap());
    assert!(connect(&net, "c", V4, LOCAL).is_err(), "no longer listed");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_service_of_a_suspended_owner_is_silent_on_established_connections() {
    let Some(net) = Net::parallel() else { return };
    // The addresses have no lifetime and no warden removes them, so only the fence acts.
    let agent = Vipd::start(&net, "a", "nftables", 1000, &[V4, V6]);
    let flows = [V4, V6].map(|address| Flows::open(&net, "c", address));
    assert_eq!(flows.each_ref().map(Flows::arrivals), [4, 4]);
    agent.signal(libc::SIGSTOP);
    sleep(1050);
    assert!(net.has_address("a", V4) && net.has_address("a", V6));
    assert_eq!(flows.each_ref().map(Flows::arrivals), [0, 0]);
}

/// Leaves a service on node `a` with sockets that no program has open: on each address, one that
/// is closed with unsent data, one in LAST_ACK and one that is not accepted.
fn ownerless_sockets(net: &Net) -> (TcpListener, Vec<TcpStream>) {
    let listener = net.within("a", || TcpListener::bind(("::", LOCAL)).unwrap());
    let open = |address| {
        wait_for(address, ms(5000), || net.has_address("a", address));
        connect(net, "c", address, LOCAL).expect(address)
    };
    let mut clients = Vec::from([V4, V6, V4, V6].map(open));
    let servers: Vec<_> = listener.incoming().take(4).flatten().collect();
    for client in &clients[2..] {
        client.shutdown(std::net::Shutdown::Write).unwrap();
    }
    clients.extend([V4, V6].map(open));
    // The clients receive nothing more, so they acknowledge nothing.
    net.sh(
        "c",
        "nft \"table inet deaf { chain input { type filter hook input priority 0; \
         meta l4proto tcp drop; }; }\"",
    );
    for mut server in servers {
        server.write_all(b"x").unwrap();
    }
    assert_eq!(connections(net, LOCAL), 6);
    (listener, clients)
}

fn connections(net: &Net, port: u16) -> usize {
    let command = format!("ss -Htn state connected sport = :{port}");
    net.sh("a", &command).lines().count()
}

/// An IPv6 socket that outlives the fence retransmits from the virtual IP.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn closed_and_unaccepted_sockets_of_a_service_do_not_outlive_the_fence() {
    for is_port_removed in [false, true] {
        let Some(net) = Net::parallel() else { return };
        let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
        owner.configure(&[V4, V6], with_local_port(&[V4, V6]));
        owner.renew(true);
        let _sockets = ownerless_sockets(&net);
        if is_port_removed {
            owner.configure(&[V4, V6], intercepts(&[V4, V6]));
        }
        drop(owner);
        assert_eq!(connections(&net, LOCAL), 0);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_cleanup_after_a_crash_aborts_the_sockets_of_a_service() {
    for is_listed in [false, true] {
        let Some(net) = Net::parallel() else { return };
        let mut agent = Vipd::start(&net, "a", "nftables", 1500, &[V4, V6]);
        let _sockets = ownerless_sockets(&net);
        let _unlisted = net.within("a", || TcpListener::bind(("::", CLOSED)).unwrap());
        let _client = connect(&net, "b", V6, CLOSED).unwrap();
        agent.signal(libc::SIGKILL);
        agent.child.wait().unwrap();
        // The example agent intercepts nothing, so this adds the sets of one that lists a port.
        if is_listed {
            net.sh(
                "a",
                &format!(
                    "nft \"table inet ha_intercept {{ \
                     set guarded6 {{ type ipv6_addr; elements = {{ {V6} }}; }}; \
                     set local_tcp6 {{ type ipv6_addr . inet_service; flags interval; \
                     elements = {{ {V6} . 5000-{LOCAL} }}; }}; }}\""
                ),
            );
        }
        // The address is gone already, as it is when its lifetime has ended.
        net.sh("a", &format!("ip address del {V6}/128 dev eth0"));
        let settings = VipSettings::new(ip("10.77.0.1"));
        net.within("a", move || cleanup(&settings, &[ip(V4)]))
            .expect("cleanup");
        assert_eq!(connections(&net, LOCAL), 0);
        assert_eq!(connections(&net, CLOSED), usize::from(is_listed));
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_port_decides_which_sockets_are_aborted() {
    let Some(net) = Net::parallel() else { return };
    let _proxy = net.within("a", || {
        [true, false].map(|v4| transparent_listener(v4, 15000))
    });
    let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    // All ports are local at first, and then a frontend takes one of them.
    owner.configure(&[V4, V6], Vec::new());
    owner.configure(&[V4, V6], with_local_port(&[V4, V6]));
    owner.renew(true);
    let _service = net.within("a", || {
        // HAProxy's `bind ... transparent` sets this option, as the proxy does.
        let listener = TcpListener::bind(("::", LOCAL)).unwrap();
        let socket = socket2::SockRef::from(&listener);
        socket.set_ip_transparent_v6(true).unwrap();
        listener
    });
    let _clients = [V4, V6].map(|address| {
        wait_for(address, ms(5000), || net.has_address("a", address));
        [PORT, LOCAL].map(|port| connect(&net, "c", address, port).expect(address))
    });
    let _accepted = [_service.accept().unwrap(), _service.accept().unwrap()];
    drop(owner);
    assert_eq!((connections(&net, PORT), connections(&net, LOCAL)), (2, 0));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_service_of_a_deposed_owner_is_silent_and_loses_its_connections() {
    let Some(net) = Net::parallel() else { return };
    let owner = Owner::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    owner.configure(&[V4, V6], with_local_port(&[V4, V6]));
    owner.renew(true);
    let flows = [V4, V6].map(|address| Flows::open(&net, "c", address));
    assert_eq!(flows.each_ref().map(Flows::arrivals), [4, 4]);
    owner.release();
    // An open IPv6 socket would send from the address again once the fence has been removed.
    for flows in &flows {
        wait_for("the service's socket is closed", ms(2000), || {
            flows.server.peer_addr().is_err()
        });
        assert_eq!(flows.arrivals(), 0);
    }
}
