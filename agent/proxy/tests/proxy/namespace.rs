//! Tests that need their own network namespace: peers that vanish (nft(8) drops their packets), and
//! source port exhaustion.
//!
//! They need root. Without it they are skipped with a notice, or fail if `CI=true`.

use crate::lab::*;
use ha_core::model::Balance;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The kernel's shortest keepalive interval. A dead idle peer is detected after five of them.
const KEEPALIVE: Duration = Duration::from_secs(1);

fn run(words: &str) {
    let mut words = words.split_whitespace();
    let status = Command::new(words.next().unwrap()).args(words).status();
    assert!(status.unwrap().success());
}

/// Runs a test, and the threads that it starts, in a new network namespace.
fn in_namespace<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    if !ha_test_support::require_namespaces() {
        return;
    }
    let thread = std::thread::spawn(|| {
        // SAFETY: no memory is involved; it moves this thread into a new network namespace.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0);
        run("ip link set lo up");
        run("nft add table inet loss");
        run("nft add chain inet loss in { type filter hook input priority 0 ; }");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test());
    });
    thread.join().unwrap();
}

/// Drops all packets to and from this port.
fn lose(port: u16) {
    run(&format!("nft add rule inet loss in tcp sport {port} drop"));
    run(&format!("nft add rule inet loss in tcp dport {port} drop"));
}

/// A proxy without timeouts, and a session through it.
async fn session(server_at: SocketAddr, keepalive: Duration) -> (Lab, TcpStream) {
    let (address, [port]) = (own_address(), free_ports(own_address()).await);
    let mut f = frontend(address, &[port]);
    let mut b = backend_of(server_at);
    (f.spec.keepalive, b.keepalive) = (keepalive, keepalive);
    let lab = Lab::start(1, routes(f, b)).await;
    let mut client = connect(SocketAddr::new(address, port)).await;
    assert_eq!(name_of(&mut client).await, 'a');
    (lab, client)
}

async fn ends_within(lab: &Lab, bound: Duration) {
    let begin = Instant::now();
    lab.wait_idle().await;
    assert!(begin.elapsed() < bound, "{:?}", begin.elapsed());
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_powered_off_client_frees_its_slot() {
    in_namespace(|| async {
        let (lab, client) = session(echo_server("a").await, KEEPALIVE).await;
        lose(client.local_addr().unwrap().port());
        ends_within(&lab, Duration::from_secs(8)).await;
    });
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_powered_off_server_ends_its_session() {
    in_namespace(|| async {
        let at = echo_server("a").await;
        let (lab, mut client) = session(at, KEEPALIVE).await;
        lose(at.port());
        ends_within(&lab, Duration::from_secs(8)).await;
        expect_reset(&mut client).await;
    });
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_client_powered_off_during_a_transfer_is_detected() {
    in_namespace(|| async {
        let at = serve(own_address(), |mut s| async move {
            s.write_all(b"a").await?;
            loop {
                s.write_all(&[7; 1000]).await?;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let (lab, client) = session(at.await, KEEPALIVE).await;
        lose(client.local_addr().unwrap().port());
        // The kernel retransmits for 15 minutes, and sends no keepalive probes meanwhile.
        ends_within(&lab, Duration::from_secs(5)).await;
    });
}

#[test]
#[ignore = "needs root: use tests/run"]
fn a_live_peer_with_a_zero_window_keeps_its_session() {
    in_namespace(|| async {
        let at = serve(own_address(), |mut s| async move {
            s.write_all(b"a").await?;
            loop {
                s.write_all(&[7; 100_000]).await?;
            }
        });
        let (lab, _client) = session(at.await, KEEPALIVE).await;
        // The peer reads nothing, so its window is closed, but its kernel answers window probes.
        tokio::time::sleep(6 * KEEPALIVE).await;
        assert_eq!(lab.proxy.counters().sessions, 1);
    });
}

#[test]
#[ignore = "needs root: use tests/run"]
fn without_a_port_towards_one_server_a_client_gets_another() {
    in_namespace(|| async {
        const PORTS: usize = 4;
        let servers = vec![
            server(1, echo_server("a").await),
            server(2, echo_server("b").await),
        ];
        let (address, [port]) = (own_address(), free_ports(own_address()).await);
        let mut b = backend("b", servers);
        b.balance = Balance::First;
        let lab = Lab::start(1, routes(frontend(address, &[port]), b)).await;
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40003").unwrap();
        let (mut clients, mut names) = (Vec::new(), String::new());
        for n in 0..PORTS {
            let from = [127, 96, 0, n as u8 + 1].into();
            let mut client = connect_from(from, SocketAddr::new(address, port)).await;
            names.push(name_of(&mut client).await);
            clients.push(client);
        }
        // The exact number of free ports is up to the kernel, and the clients use some of them.
        let to_a = names.chars().take_while(|name| *name == 'a').count();
        assert!((1..PORTS).contains(&to_a), "{names}");
        assert!(names.chars().skip(to_a).all(|name| name == 'b'), "{names}");
        let errors = lab.server_counters(1).connect_errors;
        assert_eq!(errors, 0, "it is not the server's fault");
    });
}
