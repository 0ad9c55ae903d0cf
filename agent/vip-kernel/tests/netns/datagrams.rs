//! UDP on the VIP: which datagrams reach the proxy, and that none are sent without the lease.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ha_vip_kernel::platform::boot_now;
use ha_vip_kernel::{FenceMode, Intercept};

use crate::net::{Net, V4, V6, ip};
use crate::probes::{Ask, Prober};
use crate::tools::{LEASE, Owner, millis, ms, sleep, transparent_socket, wait_for};

const PORT: u16 = 137;

fn intercept(address: &str) -> Intercept {
    Intercept {
        address: ip(address),
        ports: vec![],
        udp_ports: vec![PORT..=PORT, 5000..=5010],
        to_port: 15000,
        local: Default::default(),
    }
}

/// A transparent UDP socket on loopback.
pub fn transparent(v4: bool) -> UdpSocket {
    let socket = UdpSocket::from(transparent_socket(v4, socket2::Type::DGRAM, 15000));
    socket.set_read_timeout(Some(ms(200))).expect("timeout");
    socket
}

fn receives(socket: &UdpSocket) -> bool {
    socket.recv(&mut [0; 8]).is_ok()
}

/// Sends a datagram from the client to `port` and returns the result of waiting for a reply.
fn send(net: &Net, address: &'static str, port: u16) -> Result<usize, ErrorKind> {
    net.within("c", move || {
        let any = if address == V4 { "0.0.0.0" } else { "::" };
        let socket = UdpSocket::bind((any, 0)).expect("bound");
        socket.connect((address, port)).expect("connected");
        socket.set_read_timeout(Some(ms(300))).expect("timeout");
        socket.send(b"x").expect("sent");
        socket.recv(&mut [0; 8]).map_err(|e| e.kind())
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn datagrams_for_configured_ports_reach_the_proxy_and_no_others_do() {
    for (v4, address, any) in [(true, V4, "0.0.0.0"), (false, V6, "::")] {
        let Some(net) = Net::parallel() else { return };
        let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
        let (proxy, applications) = net.within("a", move || {
            let bound = |port| UdpSocket::bind((any, port)).expect("bound");
            let applications = [PORT, 138, 5005].map(bound);
            for application in &applications {
                application.set_read_timeout(Some(ms(50))).expect("timeout");
            }
            (transparent(v4), applications)
        });
        owner.configure(&[address], vec![intercept(address)]);
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        for port in [PORT, 5000, 5005, 5010] {
            // The test proxy does not reply.
            assert_eq!(
                send(&net, address, port),
                Err(ErrorKind::WouldBlock),
                "{port}"
            );
            assert!(receives(&proxy), "{address} {port}");
        }
        for port in [138, 5011, 15000] {
            let result = send(&net, address, port);
            assert_eq!(
                result,
                Err(ErrorKind::ConnectionRefused),
                "{address} {port}"
            );
        }
        drop(proxy);
        // The kernel rate-limits ICMP port unreachable.
        let result = send(&net, address, PORT);
        assert!(result.is_err(), "without a proxy: {result:?}");
        for application in &applications {
            assert!(
                !receives(application),
                "the application must receive nothing"
            );
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn datagrams_from_and_to_the_vip_stop_with_the_lease() {
    let Some(net) = Net::new() else { return };
    for (v4, address, client) in [(true, V4, "10.77.0.3"), (false, V6, "fd77::3")] {
        let owner = Owner::start(&net, "a", FenceMode::Auto, LEASE);
        let proxy = net.within("a", move || transparent(v4));
        owner.configure(&[address], vec![intercept(address)]);
        owner.renew(true);
        Prober::start(&net, "c", Ask::Icmp, address).wait_answer();
        let stop = Arc::<AtomicBool>::default();
        let (heard, count) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
        let stopped = |stop: &Arc<AtomicBool>| {
            let stop = stop.clone();
            move || stop.load(Ordering::Relaxed)
        };
        let is_over = stopped(&stop);
        let speaking = net.spawn("a", move || {
            let socket = UdpSocket::bind((address, 5005)).expect("bound");
            while !is_over() {
                // The fence is expected to reject this eventually.
                let _ = socket.send_to(b"answer", (client, 4000));
                sleep(1);
            }
        });
        let is_over = stopped(&stop);
        let asking = net.spawn("c", move || {
            let any = if v4 { "0.0.0.0" } else { "::" };
            let socket = UdpSocket::bind((any, 0)).expect("bound");
            while !is_over() {
                let _ = socket.send_to(b"question", (address, PORT));
                sleep(1);
            }
        });
        let (is_over, at, n) = (stopped(&stop), heard.clone(), count.clone());
        let hearing = std::thread::spawn(move || {
            while !is_over() {
                if receives(&proxy) {
                    at.store(boot_now().as_nanos() as u64, Ordering::Relaxed);
                    n.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let sniffer = Prober::start(&net, "c", Ask::Sniff, address);
        wait_for("datagrams both ways", ms(3000), || {
            count.load(Ordering::Relaxed) > 50 && !sniffer.is_silent_for(ms(5))
        });
        owner.renew(false);
        sleep(600);
        let (renewed, last_sent) = (owner.renewed(), sniffer.last());
        let last = std::time::Duration::from_nanos(heard.load(Ordering::Relaxed));
        println!(
            "{address}: after the last renewal the last datagram was sent {:.1} ms, received {:.1} ms",
            millis(renewed, last_sent),
            millis(renewed, last)
        );
        assert!(
            last_sent > renewed && last_sent < renewed + LEASE + ms(1),
            "nothing is sent after the lease"
        );
        // This timestamp includes the reader's wake-up latency.
        ha_test_support::assert_timing!(
            Latency,
            last > renewed && last < renewed + LEASE + ms(20),
            "nothing is received after the lease"
        );
        owner.renew(true);
        let since = boot_now();
        wait_for("traffic resumes with the next lease", ms(3000), || {
            sniffer.last() > since + ms(50)
        });
        stop.store(true, Ordering::Relaxed);
        for thread in [speaking, asking, hearing] {
            thread.join().expect("no panic");
        }
    }
}
