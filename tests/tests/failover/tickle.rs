//! Tickle ACKs: clients that only wait are reset after a failover.

use ha_core::routing::gate::PAUSE_MAX;
use ha_tests::client::{Session, many};
use ha_tests::cluster::{AGENT_PORT, Cluster, Config, Plan};
use ha_tests::netns::{Family, Machine, VIP4, VIP6};
use ha_tests::observer::Observer;
use ha_tests::process::must;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::turn::Turn;
use ha_tests::{assert_timing, require_root, sys, wait};
use socket2::{Domain, Socket, Type};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const PORT: u16 = 5022;
/// A connection is idle 2 s after its banner, and the owner then shares that within a second.
const SHARED_WITHIN: Duration = Duration::from_millis(3500);
/// A VIP and a client in a subnet in which no node has an address.
const OTHER_VIP: &str = "10.79.0.100";
const OTHER_CLIENT: &str = "10.79.0.201";
/// Like the addresses of [`many`], it is behind `client-1`.
const ROUTED6: &str = "fd78::1";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_thousand_idle_clients_are_reset_within_a_second_of_the_takeover() {
    require_root!("curl");
    let mut cluster = start("kernel", 3);
    let old = cluster.wait_for_agreed_owner(SOON);
    let mut idle = ipv4_clients(&cluster, old, 200);
    let client = cluster.topology().client(1);
    idle.extend((0..200).map(|_| wait_idle(client, client.ip6(), VIP6)));
    idle.extend((0..200).map(|_| wait_idle(client, ip(ROUTED6), VIP6)));
    let reused: Vec<_> = idle[..20].iter().map(|client| client.from).collect();
    let new = lose_owner(&mut cluster, old, idle);

    // The next two repeats reach these connections, which have the ports of reset ones.
    let reconnect = |from| {
        let stream = connect(cluster.topology().client(1), from, VIP4);
        Session::over(stream, SOON).expect("a new session")
    };
    let mut sessions: Vec<_> = reused.into_iter().map(reconnect).collect();
    thread::sleep(Duration::from_millis(800));
    for session in &mut sessions {
        let ping = session.ping();
        assert_timing!(Stability, ping.is_ok(), "{ping:?}");
    }
    ha_tests::wait::until("four tickle ACKs for each client", SOON, || {
        let sent = tickles_sent(cluster.machine(new));
        (sent >= 4 * 1000)
            .then_some(())
            .ok_or(format!("{sent} ACKs"))
    });
    if std::env::var_os("HA_FULL").is_some() {
        cluster.restore(old);
        two_moves_in_quick_succession(&cluster);
    }
}

/// Neither the resets of the first owner nor the tickles of the second reach the clients.
fn two_moves_in_quick_succession(cluster: &Cluster) {
    cluster.reset_on_move();
    cluster.make_owner(1, SOON);
    let (idle, topology) = (one_of_each_family(cluster), cluster.topology());
    topology.cut(&[topology.node(1), topology.node(2)], &[topology.client(1)]);
    cluster.make_owner(2, SOON);
    cluster.make_owner(3, SOON);
    reset_times(idle);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn idle_clients_are_reset_in_packet_mode() {
    require_root!();
    let mut cluster = start("packet", 3);
    let old = cluster.wait_for_agreed_owner(SOON);
    let idle = ipv4_clients(&cluster, old, 40);
    lose_owner(&mut cluster, old, idle);
}

/// Of two nodes, one votes alone. After its reboot, only the other one knows its clients.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_rebooted_owner_resets_its_former_clients_through_its_firewall() {
    require_root!("curl");
    let mut cluster = start("kernel", 2);
    let owner = cluster.wait_for_agreed_owner(SOON);
    let idle = one_of_each_family(&cluster);
    cluster.kill_machine(owner);
    cluster.machine(owner).power_on();
    install_firewall(cluster.machine(owner));
    cluster.start_agent(owner);
    reset_times(idle);
    assert!(tickles_sent(cluster.machine(owner)) >= 4 * 2);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_that_regains_its_lease_too_late_resets_its_former_clients() {
    require_root!();
    let cluster = start("kernel", 1);
    let idle = one_of_each_family(&cluster);
    cluster.machine(1).stall(PAUSE_MAX + Duration::from_secs(1));
    reset_times(idle);
}

fn start(vip: &'static str, nodes: u8) -> Cluster {
    sys::open_files_max(20_000).expect("the open file limit");
    let mut config = Config::simple(PORT, &Vec::from_iter(1..=nodes));
    config.virtual_ips.push(format!("{OTHER_VIP}/24"));
    let mut names = r#"virtual_ip = ["print", "print-2"]"#;
    if vip == "kernel" {
        config.virtual_ips.push(Family::Six.vip());
        names = r#"virtual_ip = ["print", "print-2", "print-3"]"#;
    }
    let text = config.to_toml().replace(r#"virtual_ip = "print""#, names);
    let mut cluster = Cluster::machines_only(Plan {
        vip,
        nodes,
        first_members: nodes,
        ports: vec![PORT],
        config,
        // Only the tests with three nodes measure a time.
        turn: if nodes == 3 {
            Turn::Alone
        } else {
            Turn::BesideOthers
        },
        agent_lines: "web = { listen = \"127.0.0.1:8404\", plain = [\"127.0.0.1\"] }\n",
        ..Plan::default()
    });
    let client = cluster.topology().client(1);
    // The client does not answer ARP for the addresses behind it, so it must be used as a router.
    client.sysctl("net/ipv4/conf/eth0/arp_ignore", "1");
    client.sysctl("net/ipv4/conf/eth0/arp_announce", "2");
    let own = format!("addr add {OTHER_CLIENT}/24 dev eth0\naddr add {ROUTED6} dev lo nodad\n");
    must(&["ip", "-n", client.namespace(), "-batch", "-"], &own);
    let route = format!("route add {ROUTED6} via {}\n", client.ip6());
    for node in cluster.topology().nodes() {
        must(&["ip", "-n", node.namespace(), "-batch", "-"], &route);
    }
    let file = cluster.topology().dir().join("cluster.toml");
    std::fs::write(&file, text).expect("cluster.toml");
    (1..=nodes).for_each(|node| cluster.start_server(node));
    cluster.init_with(1, &file.to_string_lossy());
    (2..=nodes).for_each(|node| cluster.join(node, 1));
    cluster.wait_for_all_serving();
    cluster
}

fn install_firewall(node: &Machine) {
    let rules = format!(
        "table inet host {{
            chain input {{
                type filter hook input priority 0; policy drop;
                ct state invalid drop
                ct state established,related accept
                iif lo accept
                meta l4proto icmpv6 accept
                tcp dport {{ {PORT}, {AGENT_PORT} }} accept
            }}
            chain output {{ type filter hook output priority 0; ct state invalid drop; }}
        }}\n"
    );
    let nft = ["ip", "netns", "exec", node.namespace(), "nft", "-f", "-"];
    must(&nft, &rules);
    node.sysctl("net/netfilter/nf_conntrack_tcp_loose", "0");
}

/// A client that is blocked in `read`. Its thread returns the result and the wall-clock time.
struct Idle {
    from: SocketAddr,
    reading: JoinHandle<(io::Result<usize>, Duration)>,
}

/// `each` clients on the segment, behind a router and in another subnet, and one on each standby.
fn ipv4_clients(cluster: &Cluster, owner: u8, each: u32) -> Vec<Idle> {
    let (topology, client) = (cluster.topology(), cluster.topology().client(1));
    let mut idle = Vec::new();
    idle.extend((0..each).map(|_| wait_idle(client, client.ip4(), VIP4)));
    idle.extend((0..each).map(|i| wait_idle(client, many::address(i).into(), VIP4)));
    idle.extend((0..each).map(|_| wait_idle(client, ip(OTHER_CLIENT), OTHER_VIP)));
    let standbys = topology.nodes().iter().filter(|node| node.number != owner);
    idle.extend(standbys.map(|node| wait_idle(node, node.ip4(), VIP4)));
    idle
}

/// Returns once the standbys know the clients.
fn one_of_each_family(cluster: &Cluster) -> Vec<Idle> {
    let client = cluster.topology().client(1);
    let ends = [(client.ip4(), VIP4), (client.ip6(), VIP6)];
    let idle = ends.map(|(from, vip)| wait_idle(client, from, vip));
    thread::sleep(SHARED_WITHIN);
    idle.into()
}

fn wait_idle(machine: &Machine, from: IpAddr, vip: &str) -> Idle {
    let stream = connect(machine, SocketAddr::new(from, 0), vip);
    let from = stream.local_addr().expect("an address");
    stream
        .set_read_timeout(Some(PAUSE_MAX + SOON))
        .expect("a timeout");
    let (mut reader, mut banner) = (BufReader::new(stream), String::new());
    reader.read_line(&mut banner).expect("a banner");
    assert!(banner.starts_with("server-"), "{from}: {banner:?}");
    let thread = thread::Builder::new().stack_size(64 << 10);
    let reading = thread.spawn(move || (reader.read(&mut [0]), sys::wall()));
    let reading = reading.expect("a thread");
    Idle { from, reading }
}

fn connect(machine: &Machine, from: SocketAddr, vip: &str) -> TcpStream {
    let open = || Socket::new(Domain::for_address(from), Type::STREAM, None);
    let socket = sys::in_netns(machine.namespace(), open).flatten();
    let (socket, to) = (socket.expect("a socket"), SocketAddr::new(ip(vip), PORT));
    socket.bind(&from.into()).expect("a free port");
    let connected = socket.connect_timeout(&to.into(), SOON);
    connected.unwrap_or_else(|error| panic!("{from} to {to}: {error}"));
    socket.into()
}

/// Powers the owner off, checks that all clients are reset in time, and returns the next owner.
fn lose_owner(cluster: &mut Cluster, old: u8, idle: Vec<Idle>) -> u8 {
    thread::sleep(SHARED_WITHIN);
    let waiting = idle.iter().all(|client| !client.reading.is_finished());
    assert_timing!(Stability, waiting, "a client was reset before the fault");
    let observer = Observer::start(cluster.topology(), &[ip(VIP4)]);
    let old_mac = cluster.machine(old).mac();
    cluster.kill_machine(old);
    let times = reset_times(idle);
    let report = observer.finish();
    let takeover = report.reigns[&ip(VIP4)].iter().find(|r| r.mac != old_mac);
    let takeover = takeover.expect("a takeover").first;
    let [first, median, last] =
        [0, times.len() / 2, times.len() - 1].map(|i| times[i].saturating_sub(takeover));
    let count = times.len();
    println!(
        "{count} resets after the takeover: first {first:?}, median {median:?}, last {last:?}"
    );
    assert_timing!(Latency, last < Duration::from_secs(1), "{last:?}");
    cluster.wait_for_other_owner(old, SOON)
}

/// Asserts that every client is reset, and returns the times in ascending order.
fn reset_times(idle: Vec<Idle>) -> Vec<Duration> {
    wait::until("every client's read to end", SOON, || {
        let mut waiting = idle.iter().filter(|client| !client.reading.is_finished());
        waiting
            .next()
            .map_or(Ok(()), |client| Err(format!("{} waits", client.from)))
    });
    let (mut times, mut others) = (Vec::new(), Vec::new());
    for Idle { from, reading } in idle {
        match reading.join().expect("the thread ends") {
            (Err(error), at) if error.kind() == io::ErrorKind::ConnectionReset => times.push(at),
            (other, _) => others.push((from, other)),
        }
    }
    let (count, some) = (others.len(), &others[..others.len().min(5)]);
    assert_eq!(count, 0, "clients were not reset, such as {some:?}");
    times.sort_unstable();
    times
}

/// Counts segments, of which a tickle has four.
fn tickles_sent(node: &Machine) -> u64 {
    let page = node.run(&["curl", "-sSf", "http://127.0.0.1:8404/metrics"], SOON);
    let page = page.ok().expect("the metrics");
    let mut lines = page.lines();
    let count = lines.find_map(|line| line.strip_prefix("ha_agent_tickle_acks_total "));
    count.expect("the metric").parse().expect("a number")
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}
