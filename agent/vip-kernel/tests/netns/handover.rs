//! Open connections while an address is handed over.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ha_core::base::time::Instant;
use ha_test_support::assert_timing;
use ha_vip_kernel::platform::{self, boot_now};
use ha_vip_kernel::{ReleaseReason, Traffic, VipSettings, VirtualIps};

use crate::net::{Net, V4, V6, ip};
use crate::tools::{LONG_LEASE, ms, sleep, tcp_intercept, transparent_listener, vip, wait_for};

const PORT: u16 = 9100;
const SOON: Duration = Duration::from_secs(10);

/// A proxy that has not run for a while, and so counts no session. It only reports its closing.
struct LateProxy(mpsc::Sender<()>);

impl Traffic for LateProxy {
    fn open(&self, _: Instant) {}

    fn close(&self) {
        let _ = self.0.send(());
    }

    fn sessions(&self) -> u64 {
        0
    }
}

/// A VIP owner, and a client that waits for a reply in the accept queue of its proxy.
struct Queued {
    owner: Arc<dyn VirtualIps>,
    listener: TcpListener,
    client: TcpStream,
    /// Receives a message when the owner closes its proxy.
    closed: mpsc::Receiver<()>,
}

fn queue_a_client(net: &Net, address: &'static str) -> Queued {
    let (closing, closed) = mpsc::channel();
    let (events, _) = tokio::sync::mpsc::channel(1);
    let settings = VipSettings::new(ip("10.77.0.1"));
    let start = || platform::start(settings, Arc::new(LateProxy(closing)), events);
    let owner = net.within("a", start).expect("started").0;
    let listener = net.within("a", move || transparent_listener(address == V4, 15000));
    let intercept = tcp_intercept(address, &[PORT..=PORT]);
    owner.configure(vec![vip(address)], vec![intercept]);
    wait_for("eligible", SOON, || owner.obstacle().is_none());
    let mut client = None;
    wait_for("a connection", SOON, || {
        hold(&*owner);
        let to = (ip(address), PORT).into();
        client = net.within("c", move || TcpStream::connect_timeout(&to, ms(200)).ok());
        client.is_some()
    });
    // The kernel acknowledges the request, so the client has nothing to send again.
    let mut client = client.expect("a connection");
    client.write_all(b"request").expect("an open connection");
    sleep(100);
    hold(&*owner);
    Queued {
        owner,
        listener,
        client,
        closed,
    }
}

fn hold(owner: &dyn VirtualIps) {
    owner.hold(Instant::ZERO + boot_now() + LONG_LEASE, false);
}

/// Starts a handover. The receiver gets its duration when the VIP has been released.
fn hand_over(net: &Net, owner: &Arc<dyn VirtualIps>) -> mpsc::Receiver<Duration> {
    let (releasing, released) = mpsc::channel();
    let owner = owner.clone();
    net.within("a", move || {
        let began = boot_now();
        let done = move || releasing.send(boot_now() - began).unwrap_or(());
        owner.release(ReleaseReason::Handover, Box::new(done));
    });
    released
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_handover_resets_the_connections_of_a_proxy_that_hangs() {
    for address in [V4, V6] {
        let Some(net) = Net::new() else { return };
        let mut queued = queue_a_client(&net, address);
        let released = hand_over(&net, &queued.owner);
        queued.closed.recv_timeout(SOON).expect("a closed proxy");
        let took = released.recv_timeout(SOON).expect("a release");

        let client = &mut queued.client;
        client.set_read_timeout(Some(ms(1000))).expect("a timeout");
        let error = client.read(&mut [0]).expect_err("no reply").kind();
        // A handover gives the kernel 50 ms, which a busy machine can exceed.
        let is_in_time = took < ms(50);
        assert!(
            !is_in_time || error == ErrorKind::ConnectionReset,
            "{address}: {error}"
        );
        let is_reset = error == ErrorKind::ConnectionReset;
        assert_timing!(Latency, is_reset, "{address}: no reset in {took:?}");
        // The design allows a whole handover 150 ms.
        assert_timing!(Latency, took < ms(150), "the release took {took:?}");
        drop(queued.listener);
    }
}
