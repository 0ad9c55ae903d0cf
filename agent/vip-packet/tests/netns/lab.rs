//! Temporary namespaces on one bridge, and a node with echo services on TCP and UDP port 7.
//!
//! The nodes are `a` (10.77.0.1) and `b` (10.77.0.2), and the client is `c` (10.77.0.3).

use ha_core::base::time::Instant;
use ha_vip::{Intercept, ReleaseReason, Traffic, Vip, VipEvent, VipSettings, VirtualIps};
use ha_vip_packet::{Clients, PacketVips};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub const VIP: &str = "10.77.0.100";
pub const PATIENCE: Duration = Duration::from_secs(10);
const NAMESPACES: [&str; 5] = ["switch", "a", "b", "c", "far"];

pub fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub fn vip(address: &str) -> Vip {
    Vip {
        name: "print".to_owned(),
        address: ip(address),
        prefix: None,
        interface: None,
        is_routed: false,
    }
}

#[track_caller]
pub fn wait_for(what: &str, mut is_true: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !is_true() {
        assert!(start.elapsed() < PATIENCE, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub struct Lab(String);

impl Lab {
    /// Returns `None` without root.
    pub fn new() -> Option<Lab> {
        ha_test_support::stalls::start();
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        if !ha_test_support::require_namespaces()
            || !ha_test_support::require_programs(&["ping", "sysctl"])
        {
            return None;
        }
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let lab = Lab(format!("hp-{}-{number}", std::process::id()));
        for name in NAMESPACES {
            let mut add = Command::new("ip");
            add.args(["netns", "add", &lab.name(name)]);
            assert!(add.status().unwrap().success());
            lab.sh(
                name,
                "ip link set lo up && sysctl -qw net.ipv4.ip_forward=0",
            );
        }
        lab.sh("switch", "ip link add name bridge0 up type bridge");
        for (node, number) in [("a", 1), ("b", 2), ("c", 3)] {
            lab.plug_in(node, number);
        }
        Some(lab)
    }

    /// Uses the namespaces of another process, which also removes them.
    pub fn attach(id: String) -> &'static Lab {
        Box::leak(Box::new(Lab(id)))
    }

    pub fn id(&self) -> &str {
        &self.0
    }

    pub fn name(&self, node: &str) -> String {
        format!("{}-{node}", self.0)
    }

    pub fn plug_in(&self, node: &str, number: u8) {
        let name = self.name(node);
        self.sh("switch", &format!("ip link add to-{node} up master bridge0 type veth peer eth0 address 02:00:00:00:00:0{number} netns {name}"));
        self.sh(
            node,
            &format!("ip addr add 10.77.0.{number}/24 dev eth0 && ip link set eth0 up"),
        );
        // The bridge forwards only after the kernel has noticed the carrier.
        let state = format!("cat /sys/class/net/to-{node}/brport/state");
        wait_for("the bridge port", || self.sh("switch", &state) == "3\n");
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn sh(&self, node: &str, command: &str) -> String {
        let words = ["netns", "exec", &self.name(node), "sh", "-c", command];
        let output = Command::new("ip").args(words).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `work` on a thread in a namespace. Its sockets and threads stay there.
    pub fn within<T: Send>(&self, node: &str, work: impl FnOnce() -> T + Send) -> T {
        let file = std::fs::File::open(format!("/run/netns/{}", self.name(node))).unwrap();
        let enter = || {
            // SAFETY: the descriptor is open, and the call affects only this thread.
            assert_eq!(
                unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) },
                0
            );
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap())
    }

    /// Makes the node's `eth0` compute checksums and segments in software.
    pub fn disable_offloads(&self, node: &str) {
        const ETHTOOL_STXCSUM: u32 = 0x17;
        let socket = self.within(node, || UdpSocket::bind("0.0.0.0:0").unwrap());
        let mut command = [ETHTOOL_STXCSUM, 0];
        // SAFETY: the request names an interface and points to an `ethtool_value`.
        let result = unsafe {
            let mut request: libc::ifreq = std::mem::zeroed();
            request.ifr_name[..4].copy_from_slice(&b"eth0".map(|byte| byte as libc::c_char));
            request.ifr_ifru.ifru_data = command.as_mut_ptr().cast();
            libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request)
        };
        assert_eq!(result, 0, "{}", io::Error::last_os_error());
    }

    pub fn connect(&self, node: &str, address: &str, port: u16) -> io::Result<TcpStream> {
        let address = (ip(address), port).into();
        let stream = self.within(node, || TcpStream::connect_timeout(&address, PATIENCE))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(stream)
    }

    pub fn udp(&self, node: &str, port: u16) -> UdpSocket {
        let socket = self.within(node, || UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.connect((VIP, port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    }

    /// Whether any machine answers a new ARP request and a ping from `c` within 300 ms.
    pub fn is_answered(&self) -> bool {
        let command = format!("ip neigh flush all; ping -c1 -W0.3 {VIP}; ip neigh show {VIP}");
        self.sh("c", &command).contains("lladdr")
    }

    /// Starts a node that is configured with [`VIP`] and does not own it.
    pub fn node(&self, name: &str, change: impl FnOnce(&mut VipSettings)) -> Node {
        let mut settings = VipSettings::new(ip(if name == "a" {
            "10.77.0.1"
        } else {
            "10.77.0.2"
        }));
        change(&mut settings);
        let (sender, events) = tokio::sync::mpsc::channel(256);
        let start = || PacketVips::start(settings, Arc::new(NoProxy), sender, Clients::new());
        let vips = self.within(name, start).unwrap();
        let (_stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let (clients, datagrams) = (vips.clients(), vips.clients().datagram_queues(1).remove(0));
        runtime.spawn(async move {
            loop {
                let d = datagrams.recv().await;
                clients
                    .send_datagram(d.local, d.client, d.hop, &d.payload)
                    .ok();
            }
        });
        let clients = vips.clients();
        runtime.spawn(async move {
            loop {
                let connection = clients.accept().await;
                tokio::spawn(async move {
                    if tokio::io::copy(&mut &connection, &mut &connection)
                        .await
                        .is_ok()
                    {
                        connection.fin_on_close();
                    }
                });
            }
        });
        std::thread::spawn(move || runtime.block_on(stopped));
        let node = Node {
            vips,
            events,
            _stop,
        };
        node.configure(&[VIP]);
        node.wait_for_obstacle(None);
        node
    }

    pub fn owner(&self, name: &str) -> Node {
        let mut node = self.node(name, |_| {});
        node.acquire(Duration::from_secs(120));
        node
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for node in NAMESPACES {
            let name = self.name(node);
            Command::new("ip")
                .args(["netns", "del", &name])
                .status()
                .ok();
        }
    }
}

struct NoProxy;

impl Traffic for NoProxy {
    fn open(&self, _: Instant) {}
    fn close(&self) {}
    fn sessions(&self) -> u64 {
        1
    }
}

pub struct Node {
    pub vips: Arc<PacketVips>,
    events: tokio::sync::mpsc::Receiver<VipEvent>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

impl Node {
    pub fn configure(&self, addresses: &[&str]) {
        let intercept = |address: &&str| Intercept {
            address: ip(address),
            ports: vec![7..=7],
            udp_ports: vec![7..=7],
            to_port: 1,
            local: Default::default(),
        };
        let vips = addresses.iter().map(|address| vip(address)).collect();
        self.vips
            .configure(vips, addresses.iter().map(intercept).collect());
    }

    pub fn hold(&self, lease: Duration, probe_first: bool) {
        let until = ha_os::boot_now().since_boot() + lease;
        self.vips.hold(until.into(), probe_first);
    }

    pub fn acquire(&mut self, lease: Duration) {
        self.hold(lease, false);
        self.wait_for_event(|event| matches!(event, VipEvent::Announced { .. }));
    }

    pub fn release(&self, why: ReleaseReason) {
        let (done, is_done) = mpsc::channel();
        self.vips
            .release(why, Box::new(move || done.send(()).unwrap()));
        is_done.recv_timeout(PATIENCE).unwrap();
    }

    #[track_caller]
    pub fn wait_for_event(&mut self, is_it: impl Fn(&VipEvent) -> bool) {
        let mut events = std::iter::repeat_with(|| self.events.try_recv().ok());
        wait_for("an event", || {
            events.next().flatten().is_some_and(|e| is_it(&e))
        });
    }

    #[track_caller]
    pub fn wait_for_obstacle(&self, text: Option<&str>) {
        wait_for(&format!("the obstacle {text:?}"), || {
            match (self.vips.obstacle(), text) {
                (Some(found), Some(text)) => found.contains(text),
                (found, text) => found.is_none() && text.is_none(),
            }
        });
    }
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

/// Sends `length` bytes and a FIN, and expects the same back.
pub fn echo_stream(mut stream: &TcpStream, length: usize) {
    let (sent, mut received) = (pattern(length), Vec::new());
    let (mut writer, bytes) = (stream, &sent);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            writer.write_all(bytes).unwrap();
            writer.shutdown(Shutdown::Write).unwrap();
        });
        stream.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "{} of {length} bytes", received.len());
}

pub fn echo_datagram(socket: &UdpSocket, length: usize) {
    let (sent, mut received) = (pattern(length), vec![0; 65_536]);
    socket.send(&sent).unwrap();
    let count = socket.recv(&mut received).unwrap();
    assert!(received[..count] == sent, "{count} of {length} bytes");
}

/// Waits until the echo service has accepted the connection.
pub fn round_trip(mut stream: &TcpStream) {
    stream.write_all(b"x").unwrap();
    stream.read_exact(&mut [0]).unwrap();
}
