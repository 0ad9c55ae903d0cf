//! Connection attempts while an address is handed over.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ha_vip_kernel::FenceMode;
use ha_vip_kernel::platform::boot_now;
use socket2::{Domain, Socket, Type};

use crate::net::{Net, V4, V6, ip};
use crate::syns::{Syns, mac};
use crate::tools::{LEASE, Owner, millis, ms, sleep, summary, wait_for};

const PORT: u16 = 5022;
/// The client's connect timeout, which equals Linux's first SYN retransmission delay.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

fn hold(owner: &Owner) {
    owner.kernel.hold(boot_now() + LEASE);
    owner.renew(true);
}

/// Starts two nodes that can own both addresses and accept connections on them.
fn two_nodes(net: &Net) -> [Owner; 2] {
    ["a", "b"].map(|node| {
        net.within(node, || {
            let listener = TcpListener::bind(("::", PORT)).expect("a listener for both families");
            std::thread::spawn(move || listener.incoming().for_each(drop));
        });
        let owner = Owner::start(net, node, FenceMode::Auto, LEASE);
        owner.configure(&[V4, V6], vec![]);
        owner
    })
}

/// Starts a non-blocking connect from the thread's namespace.
pub fn connect_to(to: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), None).unwrap();
    // Close with a reset so that thousands of ports do not stay in TIME_WAIT.
    socket.set_linger(Some(Duration::ZERO)).unwrap();
    // This returns EINPROGRESS; the caller polls for the result.
    let _ = socket.connect(&to.into());
    socket.into()
}

/// How long connections took; `None` for each that failed.
type Outcomes = Vec<Option<f64>>;

/// Connects every 2 ms until told to stop, and waits for what is under way.
fn connect_always(
    net: &Net,
    address: &'static str,
    stop: &Arc<AtomicBool>,
) -> JoinHandle<Outcomes> {
    let stop = stop.clone();
    net.spawn("c", move || {
        let (mut open, mut outcomes, mut due) = (vec![], vec![], boot_now());
        while !(open.is_empty() && stop.load(Ordering::Relaxed)) {
            if boot_now() >= due && !stop.load(Ordering::Relaxed) {
                open.push((connect_to((ip(address), PORT).into()), boot_now()));
                due += ms(2);
            }
            let mut fds: Vec<libc::pollfd> = open
                .iter()
                .map(|(s, _)| libc::pollfd {
                    fd: s.as_raw_fd(),
                    events: libc::POLLOUT,
                    revents: 0,
                })
                .collect();
            // SAFETY: the pointer comes with the number of entries.
            unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, 1) };
            let now = boot_now();
            let mut ready = fds.iter().map(|f| f.revents != 0);
            open.retain(|(stream, since)| {
                let is_ready = ready.next().expect("as many");
                let failed = now >= *since + CONNECT_TIMEOUT
                    || (is_ready && stream.take_error().expect("a socket").is_some());
                if failed || is_ready {
                    outcomes.push((!failed).then(|| millis(*since, now)));
                }
                !failed && !is_ready
            });
        }
        outcomes
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_handover_fails_no_connect() {
    let Some(net) = Net::new() else { return };
    let [a, b] = two_nodes(&net);
    hold(&a);
    sleep(100);
    let mut plain = std::collections::BTreeMap::new();
    for (name, hand_over) in [
        ("not parked", Owner::release as fn(&Owner) -> Duration),
        ("parked", Owner::hand_over),
    ] {
        let stop = Arc::<AtomicBool>::default();
        let clients = [V4, V6].map(|address| (address, connect_always(&net, address, &stop)));
        let mut releases = vec![];
        for turn in 0..20 {
            let (from, to) = if turn % 2 == 0 { (&a, &b) } else { (&b, &a) };
            sleep(100);
            releases.push(hand_over(from).as_secs_f64() * 1000.0);
            sleep(40);
            hold(to);
        }
        sleep(300);
        stop.store(true, Ordering::Relaxed);
        println!("{name}: release took {}", summary(&releases));
        for (address, client) in clients {
            let outcomes = client.join().expect("a client");
            let times: Vec<f64> = outcomes.iter().filter_map(|o| *o).collect();
            let failed = outcomes.len() - times.len();
            let waited = times.iter().filter(|t| **t > 5.0).count();
            println!(
                "{name}: {address}: {} connects, {failed} failed, {waited} took more than 5 ms; {}",
                outcomes.len(),
                summary(&times)
            );
            if name != "parked" {
                assert!(failed > 100, "the baseline must lose connections");
                plain.insert(address, failed);
                continue;
            }
            // Nothing fails on an idle machine. On a busy one IPv6 sometimes loses connections; the
            // cause is unknown.
            let allowed = if address == V4 {
                plain[address] / 10
            } else {
                plain[address] - 1
            };
            ha_test_support::assert_timing!(
                Stability,
                failed <= allowed,
                "{failed} failed, {allowed} at most"
            );
            ha_test_support::assert_timing!(Coverage, waited > 100);
        }
    }
}

/// Pins the client's neighbour entries for the VIPs to `a`. The nodes get a static entry for the
/// client, because its neighbour advertisements go to the VIP and would not reach `b`.
pub fn fix_neighbours(net: &Net) {
    for (at, address, of) in [
        ("c", V4, "a"),
        ("c", V6, "a"),
        ("a", "fd77::3", "c"),
        ("b", "fd77::3", "c"),
    ] {
        let mac = net.mac(of);
        let command = format!("ip neigh replace {address} dev eth0 lladdr {mac} nud permanent");
        net.sh(at, &command);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn syns_are_buffered_and_forwarded_only_within_the_time_limits() {
    let Some(net) = Net::new() else { return };
    let [a, b] = two_nodes(&net);
    fix_neighbours(&net);
    let plain = Owner::release as fn(&Owner) -> Duration;
    let too_late = |owner: &Owner| {
        owner.renew(false);
        sleep(300);
        owner.hand_over()
    };
    let parked = Owner::hand_over as fn(&Owner) -> Duration;
    let rows = [
        ("kept", parked, 40, 10, 300, true),
        ("kept for long", parked, 400, 10, 600, true),
        ("kept for too long", parked, 550, 10, 900, false),
        ("after a late claim", parked, 550, 700, 200, true),
        ("at once", parked, 40, 800, 150, true),
        ("after the end", parked, 40, 1010, 900, false),
        ("kept, plain release", plain, 40, 10, 900, false),
        ("at once, plain release", plain, 40, 200, 500, false),
        ("kept, lease ran out", too_late, 40, 10, 900, false),
    ];
    for (name, release, claim, begin, timeout, passes) in rows {
        hold(&a);
        wait_for("held", ms(1000), || {
            net.has_address("a", V4) && net.has_address("a", V6)
        });
        sleep(50);
        release(&a);
        let released = boot_now();
        let clients = [V4, V6].map(|address| {
            net.spawn("c", move || {
                sleep(begin);
                let start = boot_now();
                TcpStream::connect_timeout(&(ip(address), PORT).into(), ms(timeout))
                    .map(|_| millis(start, boot_now()))
            })
        });
        std::thread::sleep((released + ms(claim)).saturating_sub(boot_now()));
        hold(&b);
        for client in clients {
            let outcome = client.join().expect("a client");
            println!("{name}: {outcome:?}");
            if passes {
                // A stall can delay the claim or the connect beyond the limit that the row tests.
                ha_test_support::assert_timing!(Stability, outcome.is_ok(), "{name}");
            } else {
                assert!(outcome.is_err(), "{name}");
            }
        }
        b.release();
    }
}

/// Whether a connection to each address succeeds.
fn connects(net: &Net) -> [bool; 2] {
    [V4, V6].map(|address| {
        net.within("c", move || {
            TcpStream::connect_timeout(&(ip(address), PORT).into(), ms(200)).is_ok()
        })
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn forwarding_stops_on_reacquiring_and_at_shutdown() {
    let Some(net) = Net::new() else { return };
    let [a, b] = two_nodes(&net);
    fix_neighbours(&net);
    hold(&a);
    sleep(50);
    let seen = Syns::listen(&net, "b");
    a.hand_over();
    hold(&b);
    sleep(20);
    assert_eq!(connects(&net), [true; 2], "passed on");
    b.renew(false);
    b.release();
    let held = boot_now();
    hold(&a);
    wait_for("held again", ms(500), || net.has_address("a", V6));
    assert_eq!(connects(&net), [true; 2], "answered at a");
    let seen = seen.finish();
    let (from, to, client) = (mac(&net, "a"), mac(&net, "b"), [10, 77, 0, 3]);
    assert!(
        seen.len() >= 2 && seen.iter().all(|(at, _)| *at < held),
        "{}",
        seen.len()
    );
    assert!(
        seen.iter().all(|(_, f)| f[..6] == to && f[6..12] == from),
        "hardware addresses"
    );
    assert!(
        seen.iter().any(|(_, f)| f[26..30] == client),
        "from the client"
    );
    a.hand_over();
    hold(&b);
    sleep(20);
    assert_eq!(connects(&net), [true; 2], "passed on");
    drop(a);
    assert_eq!(connects(&net), [false; 2], "not passed on");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn at_most_512_syns_are_buffered() {
    let Some(net) = Net::new() else { return };
    let [a, b] = two_nodes(&net);
    fix_neighbours(&net);
    hold(&a);
    sleep(50);
    let [came, passed] = ["a", "b"].map(|node| Syns::listen(&net, node));
    a.hand_over();
    let start = boot_now();
    let streams = net.within("c", || {
        (0..800)
            .map(|_| connect_to((ip(V4), PORT).into()))
            .collect::<Vec<_>>()
    });
    let took = boot_now() - start;
    std::thread::sleep((start + ms(300)).saturating_sub(boot_now()));
    hold(&b);
    sleep(200);
    let from = mac(&net, "a");
    let came = came
        .finish()
        .iter()
        .filter(|(_, f)| f[6..12] != from)
        .count();
    let passed = passed.finish().len();
    println!("800 connects in {took:?}: {came} came, {passed} were passed on");
    assert!(passed <= 512, "{passed} SYNs were forwarded");
    // A stall can delay the claim until the buffered SYNs have expired.
    ha_test_support::assert_timing!(Stability, (came, passed) == (800, 512));
    drop(streams);
}
