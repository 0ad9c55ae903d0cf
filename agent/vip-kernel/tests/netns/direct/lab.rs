//! Three nodes that each run a server, and the client `c`.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;

use ha_core::base::id::ServerId;
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::direct::{
    BUCKETS, BackendPlan, DirectListener, DirectPlan, LocalServer, StickyChange, Target,
};
use ha_core::state::direct::Link;
use ha_vip_kernel::{DirectKernel, FenceMode};
use socket2::{Domain, MsgHdr, SockRef, Socket, Type};

use crate::net::{Net, V4, V6, ip, sh};
use crate::service::intercepts;
use crate::tools::{LONG_LEASE, Owner, ms, wait_for};

pub const DIRECT: u16 = 5022;
pub const VIPS: [&str; 2] = [V4, V6];
/// A node's name, and the number of its addresses and of its server.
pub type Node = (&'static str, u8);
pub const A: Node = ("a", 1);
pub const B: Node = ("b", 2);
pub const D: Node = ("d", 4);
pub const NODES: [Node; 3] = [A, B, D];

pub fn id(node: Node) -> ServerId {
    ServerId(node.1.into())
}

pub struct Lab {
    pub agents: BTreeMap<Node, Owner>,
    macs: BTreeMap<Node, [u8; 6]>,
    pub net: Net,
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.agents.clear();
        for extra in ["d", "far"] {
            let name = self.net.name(extra);
            let _ = Command::new("ip").args(["netns", "del", &name]).output();
        }
    }
}

impl Lab {
    /// Starts the agents and the servers. Node `a` owns the VIPs.
    pub fn new() -> Option<Lab> {
        Lab::prepared(|_| {})
    }

    /// Calls `prepare` before anything is started.
    pub fn prepared(prepare: impl FnOnce(&Net)) -> Option<Lab> {
        let mut lab = Lab {
            net: Net::parallel()?,
            agents: BTreeMap::new(),
            macs: BTreeMap::new(),
        };
        let (name, switch) = (lab.net.name("d"), lab.net.name("sw"));
        sh(&format!(
            "ip netns add {name} && ip -n {name} link set lo up && \
             ip -n {switch} link add name to-d type veth peer name eth0 netns {name} && \
             ip -n {switch} link set to-d master bridge0 up && ip -n {name} link set eth0 up && \
             ip -n {name} addr add 10.77.0.4/24 dev eth0 && \
             ip -n {name} addr add fd77::4/64 dev eth0 nodad"
        ));
        // The switch must not reassemble or track anything.
        let plain = "sysctl -eqw net.bridge.bridge-nf-call-iptables=0 \
                     net.bridge.bridge-nf-call-ip6tables=0";
        lab.net.sh("sw", plain);
        prepare(&lab.net);
        for node in NODES {
            lab.net
                .sh(node.0, "sysctl -qw net.ipv4.conf.all.rp_filter=1");
            // A server solicits its clients from a link-local address, which is tentative at first.
            let link_local = format!("ip addr add fe80::{}/64 dev eth0 nodad", node.1);
            lab.net.sh(node.0, &link_local);
            lab.read_mac(node);
            lab.start_agent(node);
            lab.net.within(node.0, move || start_server(node.1));
        }
        lab.take_over(A);
        Some(lab)
    }

    /// Reads the MAC address of the node's bridge or, without one, of `eth0`.
    pub fn read_mac(&mut self, node: Node) {
        let read = "cd /sys/class/net; cat br0/address || cat eth0/address";
        let text = self.net.sh(node.0, read);
        let bytes = text
            .trim()
            .split(':')
            .map(|b| u8::from_str_radix(b, 16).unwrap());
        self.macs
            .insert(node, bytes.collect::<Vec<_>>().try_into().unwrap());
    }

    pub fn start_agent(&mut self, node: Node) {
        let own = format!("10.77.0.{}", node.1);
        let agent = Owner::start_at(&self.net, node.0, &own, FenceMode::Auto, LONG_LEASE);
        agent.configure(&VIPS, intercepts(&VIPS));
        self.agents.insert(node, agent);
    }

    pub fn take_over(&self, node: Node) {
        self.agents[&node].renew(true);
        wait_for("the takeover", ms(5000), || {
            let shown = self.net.sh(node.0, "ip -o addr show | grep -v \" lo \"");
            VIPS.iter().all(|vip| shown.contains(&format!(" {vip}/")))
        });
    }

    /// Calls the node's kernel interface in its namespace.
    pub fn direct<T: Send + 'static>(
        &self,
        node: Node,
        call: impl FnOnce(&dyn DirectKernel) -> T + Send + 'static,
    ) -> T {
        let direct = self.agents[&node].kernel.direct().unwrap();
        self.net.within(node.0, move || call(&*direct))
    }

    pub fn links(&self, node: Node) -> Vec<Link> {
        let addresses = [format!("10.77.0.{}", node.1), format!("fd77::{}", node.1)];
        let link = |(vip, address): (&str, String)| Link {
            vip: ip(vip),
            mac: self.macs[&node],
            address: ip(&address),
        };
        VIPS.into_iter().zip(addresses).map(link).collect()
    }

    /// The plan of `me` for a backend with `servers`, which share the buckets of `taking`.
    pub fn plan(&self, me: Node, servers: &[Node], taking: &[Node]) -> DirectPlan {
        let listener = |vip| DirectListener {
            frontend: "print".into(),
            vip: ip(vip),
            ports: vec![
                PortRange::tcp(DIRECT),
                PortRange::one(Protocol::Udp, DIRECT),
            ],
            allow: Vec::new(),
            deny: Vec::new(),
        };
        let target = |&node: &Node| match node == me {
            true => (id(node), Target::Local),
            false => (id(node), Target::Node(self.links(node))),
        };
        let local = LocalServer {
            id: id(me),
            is_stopped: false,
        };
        let others = servers.iter().copied().filter(|node| *node != me);
        let backend = BackendPlan {
            name: "spool".into(),
            listeners: VIPS.map(listener).to_vec(),
            local: servers.contains(&me).then_some(local).into_iter().collect(),
            targets: servers.iter().map(target).collect(),
            mask_v4: 32,
            mask_v6: 128,
            buckets: taking
                .iter()
                .copied()
                .map(id)
                .cycle()
                .take(BUCKETS)
                .collect(),
            search: others.map(id).collect(),
            ..BackendPlan::default()
        };
        let peers = NODES.into_iter().filter(|node| *node != me);
        DirectPlan {
            number: 1,
            peers: peers.flat_map(|node| self.links(node)).collect(),
            backends: vec![backend],
        }
    }

    pub fn install_on(&self, node: Node, plan: DirectPlan, sticky: Vec<StickyChange>) {
        let installed = self.direct(node, |direct| direct.install(Arc::new(plan), sticky));
        installed.unwrap();
    }

    /// Installs a plan on every running agent, after `change` has adjusted its backend.
    pub fn install_with(
        &self,
        servers: &[Node],
        taking: &[Node],
        change: impl Fn(&mut BackendPlan),
    ) {
        for &node in self.agents.keys().rev() {
            let mut plan = self.plan(node, servers, taking);
            change(&mut plan.backends[0]);
            self.install_on(node, plan, Vec::new());
        }
    }

    /// Sends all new clients to one of the three servers.
    pub fn send_to(&self, node: Node) {
        self.install_with(&NODES, &[node], |_| {});
    }

    /// Connects to a direct port, optionally from a given address.
    pub fn connect_from(
        &self,
        host: &str,
        source: Option<IpAddr>,
        vip: &str,
    ) -> io::Result<Client> {
        let to = SocketAddr::new(ip(vip), DIRECT);
        let mut stream = self.net.within(host, move || {
            let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
            if let Some(source) = source {
                socket.bind(&SocketAddr::new(source, 0).into())?;
            }
            socket.connect_timeout(&to.into(), ms(3500))?;
            io::Result::Ok(TcpStream::from(socket))
        })?;
        stream.set_read_timeout(Some(ms(5000)))?;
        let mut server = [0];
        stream.read_exact(&mut server)?;
        let server = NODES.into_iter().find(|n| n.1 == server[0]).unwrap();
        Ok(Client { stream, server })
    }

    /// Opens a connection from `host` to each VIP, and checks that `server` has both.
    #[track_caller]
    pub fn connect(&self, host: &str, server: Node) -> Vec<Client> {
        let mut clients = Vec::new();
        for vip in VIPS {
            let what = format!("{host} to {vip} on {}", server.0);
            let client = self.connect_from(host, None, vip).expect(&what);
            assert_eq!(client.server, server, "{what}");
            client.echo().expect(&what);
            clients.push(client);
        }
        clients
    }

    /// Sends a datagram, checks its echo and returns the number of the server.
    pub fn datagram(&self, host: &str, vip: &str, length: usize) -> io::Result<u8> {
        let to = SocketAddr::new(ip(vip), DIRECT);
        let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = self.net.within(host, move || UdpSocket::bind(any))?;
        socket.connect(to)?;
        socket.set_read_timeout(Some(ms(3000)))?;
        let sent: Vec<u8> = (0..=250).cycle().take(length).collect();
        socket.send(&sent)?;
        let mut received = vec![0; length + 2];
        let received_length = socket.recv(&mut received)?;
        assert!(received[1..received_length] == sent, "the echo differs");
        Ok(received[0])
    }
}

#[derive(Debug)]
pub struct Client {
    pub stream: TcpStream,
    pub server: Node,
}

impl Client {
    pub fn echo(&self) -> io::Result<()> {
        crate::service::echo(&self.stream)
    }
}

#[track_caller]
pub fn assert_alive(clients: &[Client], when: &str) {
    for client in clients {
        if let Err(error) = client.echo() {
            panic!("{when}: {client:?}: {error}");
        }
    }
}

/// Starts a TCP echo server that sends its number first.
pub fn listen(address: &str, number: u8) {
    let at = SocketAddr::new(ip(address), DIRECT);
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, None).unwrap();
    socket.set_reuse_port(true).unwrap();
    socket.bind(&at.into()).unwrap();
    socket.listen(64).unwrap();
    let listener = TcpListener::from(socket);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                (&stream).write_all(&[number])?;
                io::copy(&mut &stream, &mut &stream)
            });
        }
    });
}

/// Starts the echo server for TCP and UDP on all addresses.
fn start_server(number: u8) {
    listen("::", number);
    let socket = UdpSocket::bind(("::", DIRECT)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let parts = [number];
            let parts = [IoSlice::new(&parts), IoSlice::new(&buffer[..length])];
            let (to, from) = (client.into(), from_vip(client.ip()));
            let message = MsgHdr::new().with_addr(&to).with_buffers(&parts);
            let _ = SockRef::from(&socket).sendmsg(&message.with_control(&from), 0);
        }
    });
}

/// The `IPV6_PKTINFO` control message that selects the VIP as the source.
fn from_vip(client: IpAddr) -> Vec<u8> {
    let vip = match client.to_canonical() {
        IpAddr::V4(_) => format!("::ffff:{V4}"),
        IpAddr::V6(_) => V6.to_owned(),
    };
    let length = size_of::<libc::cmsghdr>() + size_of::<libc::in6_pktinfo>();
    let mut control = length.to_ne_bytes().to_vec();
    control.extend(libc::IPPROTO_IPV6.to_ne_bytes());
    control.extend(libc::IPV6_PKTINFO.to_ne_bytes());
    control.extend(vip.parse::<std::net::Ipv6Addr>().unwrap().octets());
    control.resize(length, 0);
    control
}
