//! Test helpers: a VIP owner that renews its lease, statistics and sockets.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ha_vip_kernel::platform::{Kernel, boot_now};
use ha_vip_kernel::{DoneCallback, FenceMode, Intercept, Vip, VipEvent, VipSettings};
use socket2::{Domain, Socket, Type};
use tokio::sync::mpsc::Receiver;

use crate::net::{Net, ip};

pub const LEASE: Duration = Duration::from_millis(240);
/// A lease that a busy test machine does not let expire by accident.
pub const LONG_LEASE: Duration = Duration::from_millis(1500);

pub fn ms(value: u64) -> Duration {
    Duration::from_millis(value)
}

pub fn sleep(value: u64) {
    std::thread::sleep(ms(value));
}

pub fn vip(address: &str) -> Vip {
    Vip {
        name: address.into(),
        address: ip(address),
        prefix: None,
        interface: None,
        is_routed: false,
    }
}

/// Sends these TCP ports of `address` to the proxy's port, 15000.
pub fn tcp_intercept(address: &str, ports: &[RangeInclusive<u16>]) -> Intercept {
    Intercept {
        address: ip(address),
        ports: ports.to_vec(),
        udp_ports: vec![],
        to_port: 15000,
        local: Default::default(),
    }
}

/// Returns the number of repetitions, which is higher with `HA_FULL=1`.
pub fn runs(few: usize, with_full: usize) -> usize {
    match std::env::var("HA_FULL").as_deref() {
        Ok("1") => with_full,
        _ => few,
    }
}

/// Waits for a condition and returns the elapsed time.
pub fn wait_for(what: &str, at_most: Duration, mut condition: impl FnMut() -> bool) -> Duration {
    let start = boot_now();
    while !condition() {
        assert!(
            boot_now() < start + at_most,
            "{what}: not within {at_most:?}"
        );
        std::thread::sleep(Duration::from_micros(500));
    }
    boot_now() - start
}

/// Smallest, median, largest, in milliseconds.
pub fn summary(values: &[f64]) -> String {
    let mut v = values.to_vec();
    v.sort_by(f64::total_cmp);
    format!(
        "min {:.1} median {:.1} max {:.1} ms (n={})",
        v[0],
        v[v.len() / 2],
        v[v.len() - 1],
        v.len()
    )
}

pub fn millis(from: Duration, to: Duration) -> f64 {
    (to.as_secs_f64() - from.as_secs_f64()) * 1000.0
}

/// A kernel handle in a node, with a thread that renews the lease while enabled.
pub struct Owner {
    pub kernel: Arc<Kernel>,
    pub events: Receiver<VipEvent>,
    renewing: Arc<AtomicBool>,
    quit: Arc<AtomicBool>,
    renewed: Arc<AtomicU64>,
    renewer: Option<std::thread::JoinHandle<()>>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.quit.store(true, Ordering::Relaxed);
        let _ = self.renewer.take().map(std::thread::JoinHandle::join);
    }
}

impl Owner {
    pub fn start(net: &Net, node: &str, fence: FenceMode, lease: Duration) -> Owner {
        let own = net.sh(node, "ip -4 -o addr show dev eth0 scope global");
        let own = own.split([' ', '/']).find(|word| word.starts_with("10."));
        Owner::start_at(net, node, own.expect("an address"), fence, lease)
    }

    /// Like `start`, with an explicit node address.
    pub fn start_at(net: &Net, node: &str, own: &str, fence: FenceMode, lease: Duration) -> Owner {
        let settings = VipSettings {
            fence,
            overrun: ms(240),
            ..VipSettings::new(ip(own))
        };
        let (sender, events) = tokio::sync::mpsc::channel(256);
        let [renewing, quit] = std::array::from_fn(|_| Arc::<AtomicBool>::default());
        let kernel = net.within(node, move || {
            Arc::new(Kernel::start(settings, sender).expect("started"))
        });
        let (k, on, end) = (kernel.clone(), renewing.clone(), quit.clone());
        let renewed = Arc::<AtomicU64>::default();
        let at = renewed.clone();
        let renewer = std::thread::spawn(move || {
            while !end.load(Ordering::Relaxed) {
                if on.load(Ordering::Relaxed) {
                    let now = boot_now();
                    at.store(now.as_nanos() as u64, Ordering::Relaxed);
                    k.hold(now + lease);
                    sleep(50);
                } else {
                    sleep(1);
                }
            }
        });
        Owner {
            kernel,
            events,
            renewing,
            quit,
            renewed,
            renewer: Some(renewer),
        }
    }

    /// Blocks. Any thread may call it, because the kernel threads run in the node's namespace.
    pub fn configure(&self, vips: &[&str], intercepts: Vec<Intercept>) {
        self.kernel
            .configure(vips.iter().map(|v| vip(v)).collect(), intercepts)
            .expect("configured");
    }

    /// The time of the last renewal.
    pub fn renewed(&self) -> Duration {
        Duration::from_nanos(self.renewed.load(Ordering::Relaxed))
    }

    pub fn renew(&self, on: bool) {
        self.renewing.store(on, Ordering::Relaxed);
    }

    /// Stops renewing, releases the VIPs and returns how long the release took.
    pub fn release(&self) -> Duration {
        self.release_by(Kernel::release)
    }

    /// Like `release`, for a handover.
    pub fn hand_over(&self) -> Duration {
        self.release_by(Kernel::release_for_handover)
    }

    fn release_by(&self, release: fn(&Kernel, DoneCallback)) -> Duration {
        self.renew(false);
        sleep(60);
        let (sender, receiver) = std::sync::mpsc::channel();
        let start = boot_now();
        release(
            &self.kernel,
            Box::new(move |r| sender.send((r.is_ok(), boot_now())).expect("heard")),
        );
        let (ok, end) = receiver.recv_timeout(ms(1000)).expect("released");
        assert!(ok);
        end - start
    }

    pub fn take_events(&mut self) -> Vec<VipEvent> {
        std::iter::from_fn(|| self.events.try_recv().ok()).collect()
    }
}

/// The example program in a node.
pub struct Vipd {
    pub child: Child,
    state: PathBuf,
}

impl Vipd {
    pub fn start(net: &Net, node: &str, fence: &str, lease_ms: u64, vips: &[&str]) -> Vipd {
        let program = ha_test_support::cargo::profile_dir().join("examples/vipd");
        assert!(
            program.exists(),
            "{} is missing: cargo build -p ha-vip-kernel --examples",
            program.display()
        );
        let state = std::env::temp_dir().join(net.name("state"));
        let _ = std::fs::remove_file(&state);
        let child = Command::new("ip")
            .args(["netns", "exec", &net.name(node)])
            .arg(program)
            .args(["10.77.0.1", fence, &lease_ms.to_string()])
            .arg(&state)
            .args(vips)
            .stdout(Stdio::null())
            .spawn()
            .expect("vipd");
        let vipd = Vipd { child, state };
        wait_for("vipd renews", ms(5000), || vipd.try_renewed().is_some());
        vipd
    }

    fn try_renewed(&self) -> Option<Duration> {
        let bytes = std::fs::read(&self.state).ok()?;
        Some(Duration::from_nanos(u64::from_ne_bytes(
            bytes.try_into().ok()?,
        )))
    }

    /// The time of the last renewal.
    pub fn renewed(&self) -> Duration {
        self.try_renewed().expect("renewed once")
    }

    pub fn signal(&self, signal: libc::c_int) {
        // `ip netns exec` replaces itself, so this is the program's own id.
        // SAFETY: plain values; our own child, not yet waited for.
        unsafe { libc::kill(self.child.id().cast_signed(), signal) };
    }
}

impl Drop for Vipd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_file(&self.state);
    }
}

pub fn socket(family: i32, kind: i32, protocol: i32) -> OwnedFd {
    let kind = Type::from(kind).nonblocking();
    Socket::new(family.into(), kind, Some(protocol.into()))
        .expect("socket")
        .into()
}

/// A raw socket for the frames of one Ethernet protocol.
pub fn packet_socket(protocol: i32) -> OwnedFd {
    let protocol = (protocol as u16).to_be();
    socket(libc::AF_PACKET, libc::SOCK_RAW, protocol.into())
}

pub fn set_option(socket: &impl AsRawFd, level: i32, name: i32, value: i32) -> io::Result<()> {
    let (fd, value) = (socket.as_raw_fd(), &raw const value);
    // SAFETY: the option is an int, given with its size; the socket is open.
    match unsafe { libc::setsockopt(fd, level, name, value.cast(), 4) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// A socket on loopback that accepts traffic for any address.
pub fn transparent_socket(v4: bool, kind: Type, port: u16) -> Socket {
    let at = SocketAddr::new(ip(if v4 { "127.0.0.1" } else { "::1" }), port);
    let socket = Socket::new(Domain::for_address(at), kind, None).expect("socket");
    set_transparent(&socket, at);
    socket
        .set_reuse_address(kind == Type::STREAM)
        .expect("SO_REUSEADDR");
    socket.bind(&at.into()).expect("bind");
    socket
}

pub fn set_transparent(socket: &Socket, address: SocketAddr) {
    match address {
        SocketAddr::V4(_) => socket.set_ip_transparent_v4(true),
        SocketAddr::V6(_) => socket.set_ip_transparent_v6(true),
    }
    .expect("IP_TRANSPARENT");
}

/// A transparent TCP listener on loopback.
pub fn transparent_listener(v4: bool, port: u16) -> TcpListener {
    let socket = transparent_socket(v4, Type::STREAM, port);
    socket.listen(64).expect("listen");
    socket.into()
}
