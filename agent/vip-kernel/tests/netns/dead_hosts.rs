//! Connections to a dead host fail immediately, and the host finds its address free on return.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use ha_vip_kernel::VipSettings;
use ha_vip_kernel::platform::{DeadHostResponder, boot_now};

use crate::net::{Net, ip};
use crate::tools::{ms, wait_for};

const GONE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
const PORT: u16 = 9100;

/// Machine `b` serves one client after the other.
fn serve(net: &Net) {
    let listener = net.within("b", || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)));
    let listener = listener.expect("a free port");
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            std::thread::spawn(move || {
                let mut byte = [0];
                while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {}
            });
        }
    });
}

/// Connects from client `c` to the host. Returns the result and the elapsed time.
fn call(net: &Net) -> (io::Result<TcpStream>, Duration) {
    net.within("c", || {
        let began = boot_now();
        let to = SocketAddr::from((GONE, PORT));
        let called = TcpStream::connect_timeout(&to, ms(10_000));
        (called, boot_now() - began)
    })
}

fn is_refused(net: &Net) -> bool {
    matches!(call(net).0, Err(e) if e.kind() == io::ErrorKind::ConnectionRefused)
}

fn start(net: &Net) -> DeadHostResponder {
    let responder = net.within("a", || {
        DeadHostResponder::start(VipSettings::new(ip("10.77.0.1")))
    });
    let responder = responder.expect("started");
    assert!(responder.answer_for(vec![GONE]));
    responder
}

/// The host keeps its address and does not announce it.
fn comes_back(net: &Net) {
    net.sh("b", "ip link set eth0 up");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_dead_host_refuses_connections_and_returns_without_a_conflict() {
    let Some(net) = Net::parallel() else { return };
    serve(&net);
    // A live host is never answered for, even if it is reported dead.
    let responder = start(&net);
    std::thread::sleep(ms(1000));
    let mut session = call(&net).0.expect("the host is alive");
    let mut echo = |bound: u64| -> io::Result<()> {
        session.set_read_timeout(Some(ms(bound)))?;
        session.write_all(b"x")?;
        session.read_exact(&mut [0])
    };
    echo(1000).expect("an echo");
    drop(responder);

    net.sh("b", "ip link set eth0 down");
    net.sh("c", "ip neigh flush dev eth0");
    let (alone, took) = call(&net);
    println!("without: {:?} after {took:?}", alone.err());
    assert!(took > ms(1000), "{took:?}: nobody is there to refuse it");
    let _stand_in = start(&net);
    wait_for("a refusal", ms(15_000), || is_refused(&net));
    let (refused, took) = call(&net);
    println!("with: {:?} after {took:?}", refused.err());
    ha_test_support::assert_timing!(Latency, took < ms(500), "{took:?}");
    let ended = echo(20_000).expect_err("its session is over");
    assert_eq!(ended.kind(), io::ErrorKind::ConnectionReset, "{ended}");

    // The host probes for its address, as RFC 5227 and Windows require, and then uses it.
    net.sh("b", "ip addr del 10.77.0.2/24 dev eth0");
    comes_back(&net);
    net.sh("b", "arping -D -q -c 2 -w 3 -I eth0 10.77.0.2");
    net.sh("b", "ip addr add 10.77.0.2/24 dev eth0");
    wait_for("it to be served again", ms(10_000), || call(&net).0.is_ok());

    // The host dies again, and this time returns without probing.
    net.sh("b", "ip link set eth0 down");
    wait_for("a refusal", ms(30_000), || is_refused(&net));
    comes_back(&net);
    net.sh("b", "ping -q -c 1 -W 2 10.77.0.3");
    let (served, took) = call(&net);
    served.expect("the neighbour caches were corrected");
    ha_test_support::assert_timing!(Latency, took < ms(1500), "{took:?}");
}
