//! Ports that reach a program on the VIP owner without the proxy are behind the same fence.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use ha_address::{FenceMode, Intercept, LocalTraffic};

use crate::net::{Net, V4, V6, ip};
use crate::service::{PORT, connect, echo, intercepts, start_echo, wait_served};
use crate::tools::{Holder, LONG_LEASE, Vipd, ms, sleep, wait_for};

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
    let holder = Holder::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    holder.configure(&[V4, V6], with_local_port(&[V4, V6]));
    holder.renew(true);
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
    holder.configure(&[V4, V6], intercepts(&[V4, V6]));
    net.sh("a", "nft delete table inet host");
    let _service = net.within("a", || TcpListener::bind(("::", LOCAL)).unwrap());
    assert!(connect(&net, "c", V4, LOCAL).is_err(), "no longer listed");
}

#[test]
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

#[test]
fn the_service_of_a_deposed_owner_is_silent_and_loses_its_connections() {
    let Some(net) = Net::parallel() else { return };
    let holder = Holder::start(&net, "a", FenceMode::Auto, LONG_LEASE);
    holder.configure(&[V4, V6], with_local_port(&[V4, V6]));
    holder.renew(true);
    let flows = [V4, V6].map(|address| Flows::open(&net, "c", address));
    assert_eq!(flows.each_ref().map(Flows::arrivals), [4, 4]);
    holder.release();
    // An open IPv6 socket would send from the address again once the fence has been removed.
    for flows in &flows {
        wait_for("the service's socket is closed", ms(2000), || {
            flows.server.peer_addr().is_err()
        });
        assert_eq!(flows.arrivals(), 0);
    }
}
