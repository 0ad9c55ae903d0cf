//! Servers see the client's address: `a` owns the VIP and connects from it, and `b` replies via
//! `a`.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};

use ha_core::model::PortRange;
use ha_core::routing::clientip::ClientIpConfig;
use ha_vip_kernel::platform::remove_clientip_rules;
use ha_vip_kernel::{FenceMode, VipSettings};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::bridge::move_to_bridge;
use crate::net::{Net, V4, V6, ip};
use crate::tools::{LEASE, Owner, ms, sleep, wait_for};

const PORT: u16 = 7003;
/// An intercepted port without a listener.
const CLOSED: u16 = 7004;

struct Family {
    vip: &'static str,
    a: IpAddr,
    b: IpAddr,
    client: IpAddr,
    any: IpAddr,
}

fn families() -> [Family; 2] {
    [
        Family {
            vip: V4,
            a: ip("10.77.0.1"),
            b: ip("10.77.0.2"),
            client: ip("10.77.0.3"),
            any: Ipv4Addr::UNSPECIFIED.into(),
        },
        Family {
            vip: V6,
            a: ip("fd77::1"),
            b: ip("fd77::2"),
            client: ip("fd77::3"),
            any: Ipv6Addr::UNSPECIFIED.into(),
        },
    ]
}

impl Family {
    fn wanted(&self) -> ClientIpConfig {
        let ports = PortRange {
            last: CLOSED,
            ..PortRange::tcp(PORT)
        };
        ClientIpConfig {
            servers: vec![(self.a, vec![ports]), (self.b, vec![ports])],
            nodes: vec![self.a, self.b],
            virtual_ips: vec![ip(self.vip)],
        }
    }

    /// Starts an agent on `node` with `source = "clientip"` enabled.
    fn agent(&self, net: &Net, node: &str) -> Owner {
        self.agent_with(net, node, self.wanted())
    }

    fn agent_with(&self, net: &Net, node: &str, wanted: ClientIpConfig) -> Owner {
        let own = if node == "a" { self.a } else { self.b };
        let owner = Owner::start_at(net, node, &own.to_string(), FenceMode::Auto, LEASE);
        owner.configure(&[self.vip], vec![]);
        owner.kernel.configure_clientip(wanted);
        owner
    }

    /// Connects from `a` to `server` with the client's address. Port 0 means any source port.
    fn connect(&self, net: &Net, port: u16, server: IpAddr, to: u16) -> io::Result<TcpStream> {
        let from = SocketAddr::new(self.client, port);
        net.within("a", move || {
            let socket = Socket::new(Domain::for_address(from), Type::STREAM, None)?;
            crate::tools::set_transparent(&socket, from);
            set(&socket, libc::SOL_IP, libc::IP_BIND_ADDRESS_NO_PORT);
            set(&socket, libc::SOL_SOCKET, libc::SO_REUSEADDR);
            socket.bind(&from.into())?;
            let server = SockAddr::from(SocketAddr::new(server, to));
            socket.connect_timeout(&server, ms(1500))?;
            Ok(with_timeout(socket.into()))
        })
    }

    /// Opens a working session to the server on `b` from this source port.
    fn session(&self, net: &Net, port: u16) -> TcpStream {
        let stream = self.connect(net, port, self.b, PORT).expect("connected");
        read_greeting(&stream).expect("answered");
        stream
    }

    /// Returns the peer address that the server sees on a new, working connection.
    fn seen(&self, net: &Net, server: IpAddr) -> io::Result<IpAddr> {
        self.connect(net, 0, server, PORT)
            .and_then(|s| read_greeting(&s))
    }

    fn wait(&self, net: &Net, server: IpAddr) {
        wait_for("replies return", ms(5000), || {
            self.seen(net, server).is_ok()
        });
    }
}

fn set(socket: &impl std::os::fd::AsRawFd, level: libc::c_int, name: libc::c_int) {
    crate::tools::set_option(socket, level, name, 1).expect("a socket option");
}

fn with_timeout(stream: TcpStream) -> TcpStream {
    stream.set_read_timeout(Some(ms(1500))).expect("open");
    stream
}

/// Reads the peer address that the server reports, then checks an echo of several packets.
fn read_greeting(mut stream: &TcpStream) -> io::Result<IpAddr> {
    let mut seen = [0; 64];
    stream.read_exact(&mut seen)?;
    echoes(stream, 100_000)?;
    let text = String::from_utf8_lossy(&seen);
    text.trim().parse().map_err(io::Error::other)
}

fn echoes(mut stream: &TcpStream, length: usize) -> io::Result<()> {
    stream.write_all(&vec![7; length])?;
    stream.read_exact(&mut vec![0; length])
}

/// Sends each peer its address in 64 bytes, then echoes. Data that starts with 9 is delayed 300 ms.
fn serve(net: &Net, node: &str, any: IpAddr) {
    net.within(node, move || {
        let listener = TcpListener::bind((any, PORT)).expect("bound");
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(move || answer(stream));
            }
        });
    });
}

fn answer(mut stream: TcpStream) -> io::Result<()> {
    let peer = stream.peer_addr()?.ip().to_canonical();
    stream.write_all(format!("{peer:<64}").as_bytes())?;
    let mut buffer = [0; 65536];
    loop {
        let length = stream.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        if buffer[0] == 9 {
            sleep(300);
        }
        stream.write_all(&buffer[..length])?;
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn servers_on_both_nodes_see_the_client_and_answer_it() {
    for family in families() {
        let Some(net) = Net::parallel() else { return };
        for node in ["a", "b"] {
            serve(&net, node, family.any);
            // The strictest reverse path settings.
            net.sh(node, "sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth0.rp_filter=1 net.ipv4.conf.all.src_valid_mark=1");
        }
        let (a, _b) = (family.agent(&net, "a"), family.agent(&net, "b"));
        a.renew(true);
        for server in [family.a, family.b] {
            family.wait(&net, server);
            let seen = family.seen(&net, server).expect("answered");
            assert_eq!(seen, family.client, "{server}");
            let refused = family.connect(&net, 0, server, CLOSED).map(drop);
            let refused = refused.map_err(|e| e.kind());
            assert_eq!(refused, Err(io::ErrorKind::ConnectionRefused), "{server}");
            // A direct connection gets a direct reply.
            let at = SocketAddr::new(server, PORT);
            let direct = net.within("c", move || TcpStream::connect_timeout(&at, ms(1500)));
            let seen = read_greeting(&with_timeout(direct.expect("connected")));
            assert_eq!(seen.expect("answered"), family.client);
        }
        assert_eq!(a.kernel.clientip_problem(), None);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_without_the_lease_neither_forwards_replies_nor_answers() {
    for family in families() {
        let Some(net) = Net::parallel() else { return };
        serve(&net, "b", family.any);
        // With forwarding on, a stray reply would be routed to the client.
        net.sh("a", "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.send_redirects=0");
        let (a, _b) = (family.agent(&net, "a"), family.agent(&net, "b"));
        a.renew(true);
        family.wait(&net, family.b);
        // Any packet that reaches the client from the server's port has bypassed the proxy.
        net.sh("c", &format!("nft \"add table inet t; add chain inet t i {{ type filter hook prerouting priority -300; }}; add rule inet t i tcp sport {PORT} counter\""));
        let stream = family.session(&net, 0);
        (&stream).write_all(&[9; 100]).expect("sent");
        let mut other = family.session(&net, 0);
        a.release();
        // The socket vanishes silently, as in a crash, while the server's reply is still pending.
        set(&stream, libc::SOL_TCP, libc::TCP_REPAIR);
        drop(stream);
        let gone = || {
            let left = net.sh("b", &format!("ss -Htn state established sport = :{PORT}"));
            left.lines().count() == 1
        };
        wait_for("the server to get a reset", ms(2000), gone);
        let is_counted = || !net.sh("c", "nft list table inet t").contains("packets 0 ");
        assert!(!is_counted(), "a reply bypassed the proxy");
        other
            .write_all(b"x")
            .expect("the other connection is still open");
        // A client with a stale ARP entry gets no reply on any port.
        let (vip, mac) = (family.vip, net.mac("a"));
        net.sh(
            "c",
            &format!("ip neigh replace {vip} lladdr {mac} dev eth0"),
        );
        for port in [PORT, CLOSED, 80] {
            let at = SocketAddr::new(ip(vip), port);
            let asked = net.within("c", move || TcpStream::connect_timeout(&at, ms(300)));
            let kind = asked.map(drop).map_err(|e| e.kind());
            assert_eq!(kind, Err(io::ErrorKind::TimedOut), "{at}");
        }
        let at = SocketAddr::new(family.b, PORT);
        let direct = net.within("c", move || TcpStream::connect_timeout(&at, ms(1500)));
        assert!(
            direct.is_ok() && is_counted(),
            "the counter sees direct replies"
        );
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn sessions_outlive_the_servers_agent_and_cleanup_removes_all_rules() {
    for family in families() {
        let Some(net) = Net::parallel() else { return };
        serve(&net, "b", family.any);
        let (a, b) = (family.agent(&net, "a"), family.agent(&net, "b"));
        a.renew(true);
        family.wait(&net, family.b);
        let stream = family.session(&net, 0);
        drop(b);
        echoes(&stream, 10_000).expect("the rules outlive the agent");
        assert_eq!(family.seen(&net, family.b).ok(), Some(family.client));
        let b = family.agent(&net, "b");
        wait_for("the new agent adopts the rules", ms(5000), || {
            echoes(&stream, 10_000).expect("the session continues");
            b.kernel.clientip_problem().is_none()
                && net.sh("b", "nft list tables").contains("ha_clientip")
        });
        // A firewall reload flushes all tables.
        net.sh("b", "nft flush ruleset");
        family.wait(&net, family.b);
        let left = |node: &str| {
            let rules = net.sh(node, "nft list tables; ip rule; ip -6 rule; ip route show table all; ip -6 route show table all");
            let of_ours = |l: &&str| {
                l.contains("ha_clientip") || l.contains("0x484") || l.contains("table 121")
            };
            Vec::from_iter(rules.lines().filter(of_ours).map(str::to_owned))
        };
        assert!(left("b").len() >= 6, "{:?}", left("b"));
        // With the feature off, existing sessions continue and new ones fail.
        let stream = family.session(&net, 0);
        for node in [&a, &b] {
            node.kernel.configure_clientip(ClientIpConfig::default());
        }
        wait_for("new connections fail", ms(5000), || {
            family.seen(&net, family.b).is_err()
        });
        echoes(&stream, 10_000).expect("the session continues");
        // The next agent removes the leftovers.
        drop(b);
        assert!(left("b").len() >= 6, "{:?}", left("b"));
        let b = family.agent_with(&net, "b", ClientIpConfig::default());
        wait_for("the leftovers are removed", ms(5000), || {
            left("b").is_empty()
        });
        for node in [&a, &b] {
            node.kernel.configure_clientip(family.wanted());
        }
        family.wait(&net, family.b);
        drop((a, b));
        for node in ["a", "b"] {
            let settings = VipSettings::new(family.a);
            let forgotten = net.within(node, move || remove_clientip_rules(&settings));
            assert!(forgotten.expect("removed"), "{node}");
            assert_eq!(left(node), Vec::<String>::new(), "{node}");
        }
    }
}

/// A direct and a proxied connection cannot share a source port towards one server.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_source_port_collision_keeps_the_first_connection_unless_it_is_stale() {
    let [family, _] = families();
    let Some(net) = Net::parallel() else { return };
    serve(&net, "b", family.any);
    let (a, _b) = (family.agent(&net, "a"), family.agent(&net, "b"));
    a.renew(true);
    family.wait(&net, family.b);
    let from = SocketAddr::new(family.any, 40000);
    let to = SocketAddr::new(family.b, PORT);
    let direct = net.within("c", move || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&from.into())?;
        socket.connect(&to.into())?;
        Ok::<_, io::Error>(with_timeout(socket.into()))
    });
    let direct = direct.expect("connected");
    read_greeting(&direct).expect("answered");
    let second = family.connect(&net, 40000, family.b, PORT).map(drop);
    assert_eq!(second.map_err(|e| e.kind()), Err(io::ErrorKind::TimedOut));
    echoes(&direct, 10_000).expect("the first connection continues");

    // A crashed owner left its connection open. The next owner resets it and connects.
    let lost = family.session(&net, 40001);
    set(&lost, libc::SOL_TCP, libc::TCP_REPAIR);
    drop(lost);
    let next = family
        .connect(&net, 40001, family.b, PORT)
        .expect("connected");
    assert_eq!(read_greeting(&next).ok(), Some(family.client));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn servers_on_a_filtering_bridge_see_the_client() {
    for family in families() {
        let Some(net) = Net::parallel() else { return };
        move_to_bridge(&net, "a", 1);
        move_to_bridge(&net, "b", 2);
        serve(&net, "b", family.any);
        let _agents = (family.agent(&net, "a"), family.agent(&net, "b"));
        family.wait(&net, family.b);
        assert_eq!(family.seen(&net, family.b).ok(), Some(family.client));
    }
}

/// The table outlives the agent, and release 0.2.0 called its output chain `out`.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_upgrade_replaces_the_chain_of_0_2_0_and_keeps_sessions() {
    let [family, _] = families();
    let Some(net) = Net::parallel() else { return };
    serve(&net, "b", family.any);
    let (_a, b) = (family.agent(&net, "a"), family.agent(&net, "b"));
    family.wait(&net, family.b);
    let stream = family.session(&net, 0);
    drop(b);
    // JSON input accepts the name with every version of nft.
    let rename = r#"{"nftables": [{"rename": {"chain":
        {"family": "inet", "table": "ha_clientip", "name": "output", "newname": "out"}}}]}"#;
    net.sh("b", &format!("nft -j {:?}", rename.replace('\n', "")));
    let has_old_chain = || net.sh("b", "nft list chains").contains("chain out ");
    assert!(has_old_chain());
    let _b = family.agent(&net, "b");
    wait_for("the old chain is deleted", ms(10_000), || {
        echoes(&stream, 10_000).expect("the session continues");
        !has_old_chain()
    });
    echoes(&stream, 10_000).expect("the session continues");
    assert_eq!(family.seen(&net, family.b).ok(), Some(family.client));
}

/// systemd-networkd would delete the rules of 0.4.0, which have no protocol.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_upgrade_replaces_the_routing_rules_of_0_4_0_and_keeps_sessions() {
    for (family, ip) in families().into_iter().zip(["ip -4", "ip -6"]) {
        let Some(net) = Net::parallel() else { return };
        serve(&net, "b", family.any);
        let (_a, b) = (family.agent(&net, "a"), family.agent(&net, "b"));
        family.wait(&net, family.b);
        let stream = family.session(&net, 0);
        drop(b);
        let list =
            format!("{ip} -d rule | sort; {ip} route show table all | grep table.121 | sort");
        let current = net.sh("b", &list);
        for rule in net.sh("b", &format!("{ip} rule show priority 48")).lines() {
            let rule = rule
                .replace("48:", "priority 48")
                .replace("proto kernel", "");
            let table = rule.split_whitespace().last().unwrap();
            net.sh("b", &format!("{ip} rule del {rule} && {ip} rule add {rule} && {ip} route flush table {table} proto kernel"));
        }
        net.sh("b", &format!("{ip} rule del priority 49"));
        assert!(net.sh("b", &list).contains("proto unspec"));
        let _b = family.agent(&net, "b");
        wait_for("the rules are replaced", ms(10_000), || {
            echoes(&stream, 10_000).expect("the session continues");
            net.sh("b", &list) == current
        });
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_reply_without_a_return_route_waits_for_the_agent() {
    for (family, ip) in families().into_iter().zip(["ip -4", "ip -6"]) {
        let Some(net) = Net::parallel() else { return };
        serve(&net, "b", family.any);
        let (_a, b) = (family.agent(&net, "a"), family.agent(&net, "b"));
        family.wait(&net, family.b);
        let mut stream = family.session(&net, 0);
        drop(b);
        net.sh("b", &format!("{ip} route flush table all via {}", family.a));
        let paused = echoes(&stream, 1).map_err(|e| e.kind());
        assert_eq!(paused, Err(io::ErrorKind::WouldBlock));
        let _b = family.agent(&net, "b");
        stream.set_read_timeout(Some(ms(30_000))).expect("open");
        stream.read_exact(&mut [0]).expect("the session continues");
    }
}
