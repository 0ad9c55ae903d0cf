//! Connections that are open, or about to open, while an address is handed over.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ha_core::base::time::Instant;
use ha_test_support::assert_timing;
use ha_vip_kernel::platform::{self, boot_now};
use ha_vip_kernel::{FenceMode, ReleaseReason, Traffic, VipSettings, VirtualIps};
use socket2::SockRef;

use crate::net::{Net, V4, V6, ip};
use crate::parking::{connect_to, fix_neighbours};
use crate::syns::Syns;
use crate::tools::{
    LONG_LEASE, Owner, ms, sleep, tcp_intercept, transparent_listener, vip, wait_for,
};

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
fn hand_over(
    net: &Net,
    owner: &Arc<dyn VirtualIps>,
    why: ReleaseReason,
) -> mpsc::Receiver<Duration> {
    let (releasing, released) = mpsc::channel();
    let owner = owner.clone();
    net.within("a", move || {
        let began = boot_now();
        let done = move || releasing.send(boot_now() - began).unwrap_or(());
        owner.release(why, Box::new(done));
    });
    released
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_handover_resets_the_connections_of_a_proxy_that_hangs() {
    for address in [V4, V6] {
        let Some(net) = Net::new() else { return };
        let mut queued = queue_a_client(&net, address);
        let released = hand_over(&net, &queued.owner, ReleaseReason::Handover);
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

/// A SYN that is lost costs its client a second. One that both nodes answer breaks its connection.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn each_syn_is_either_answered_or_forwarded_when_connections_are_carried_over() {
    for address in [V4, V6] {
        let Some(net) = Net::new() else { return };
        let queued = queue_a_client(&net, address);
        let listener = &queued.listener;
        SockRef::from(listener).listen(1024).expect("a backlog");
        listener.accept().expect("the queued client");
        listener.set_nonblocking(true).expect("a socket");
        let successor = Owner::start(&net, "b", FenceMode::Auto, LONG_LEASE);
        successor.configure(&[address], vec![]);
        fix_neighbours(&net);
        let mut split_bursts = 0;
        for _ in 0..10 {
            hold(&*queued.owner);
            wait_for("the address", SOON, || net.has_address("a", address));
            sleep(50);
            let at_successor = Syns::listen(&net, "b");
            let (clients, took) = hand_over_in_a_burst(&net, &queued.owner, &successor, address);
            let ports = clients
                .iter()
                .map(|c| c.local_addr().expect("a port").port());
            let sent = BTreeSet::from_iter(ports);
            let accepted = std::iter::from_fn(|| listener.accept().ok());
            let answered = BTreeSet::from_iter(accepted.map(|(_, client)| client.port()));
            let port_at = if address == V4 { 14 + 20 } else { 14 + 40 };
            let port_of = |frame: &[u8]| u16::from_be_bytes([frame[port_at], frame[port_at + 1]]);
            let frames = at_successor.finish();
            let forwarded = BTreeSet::from_iter(frames.iter().map(|(_, frame)| port_of(frame)));
            drop(clients);
            successor.release();

            let lost = &(&sent - &answered) - &forwarded;
            let (here, there) = (answered.len(), forwarded.len());
            println!("{address}: {here} answered, {there} forwarded, lost {lost:?}, {took:?}");
            // The kernel answers again after 200 ms.
            let is_in_time = took < ms(200);
            assert!(
                !is_in_time || answered.is_disjoint(&forwarded),
                "{address}: two answers"
            );
            assert_timing!(Latency, is_in_time, "the handover took {took:?}");
            // A stall can delay the forwarding until the capture has ended.
            assert_timing!(Stability, lost.is_empty(), "{address}: lost {lost:?}");
            // The first SYN precedes the handover.
            split_bursts += usize::from(here > 1 && there > 0);
        }
        assert_timing!(Coverage, split_bursts > 0);
    }
}

/// Moves the address while a client connects without a pause, so that SYNs arrive just before and
/// after the owner stops answering. Returns the client's sockets and the length of the move.
fn hand_over_in_a_burst(
    net: &Net,
    owner: &Arc<dyn VirtualIps>,
    successor: &Owner,
    address: &'static str,
) -> (Vec<TcpStream>, Duration) {
    let (beginning, begun) = mpsc::channel();
    let burst = net.spawn("c", move || {
        let first = connect_to((ip(address), PORT).into());
        beginning.send(()).expect("a waiting test");
        let others = (0..400).map(|_| connect_to((ip(address), PORT).into()));
        Vec::from_iter(others.chain([first]))
    });
    begun.recv_timeout(SOON).expect("a client");
    let began = boot_now();
    let released = hand_over(net, owner, ReleaseReason::Finish);
    released.recv_timeout(SOON).expect("a release");
    let clients = burst.join().expect("a client");
    successor.kernel.hold(boot_now() + LONG_LEASE);
    let took = boot_now() - began;
    sleep(200);
    (clients, took)
}
