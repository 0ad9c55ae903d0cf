//! A client behind a narrow link, and a stateful firewall on every node.
//!
//! ```text
//!   client-3 --1500-- client-2 --1400-- client-1 --1500-- switch
//! ```
//!
//! Both ends announce full-size segments, so a server learns the path MTU only from the ICMP error
//! that `client-1` sends to the VIP, and thus to the VIP owner.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ha_tests::cluster::{AGENT_PORT, Cluster, Plan};
use ha_tests::netns::{Family, Machine, Topology};
use ha_tests::scenario::SOON;
use ha_tests::servers::nginx::noise;
use ha_tests::system::System as _;
use ha_tests::turn::Turn;
use ha_tests::wait;

use super::{NODES, PORT, all_but, is_full, lose_the_owner, plan, streams, wait_for_reach};

const BLOCK: usize = 1 << 20;

ha_tests::in_both_families!(bulk_data_passes_a_narrow_link_and_stateful_firewalls);

fn bulk_data_passes_a_narrow_link_and_stateful_firewalls(family: Family) {
    let (blocks, turn) = match is_full() {
        true => (1024, Turn::Alone),
        false => (32, Turn::BesideOthers),
    };
    let mut cluster = Cluster::machines_only(Plan {
        clients: 3,
        turn,
        ..plan(family)
    });
    for node in NODES {
        add_firewall(cluster.machine(node));
        cluster.start_server(node);
    }
    let far = add_routers(cluster.topology(), family);
    cluster.init_three();
    cluster.wait_for_all_serving();
    wait_for_reach(&cluster, &NODES);

    let topology = cluster.topology();
    let mut socket = topology.client(3).connect(cluster.address(), SOON).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    socket.set_write_timeout(Some(SOON)).unwrap();
    let mut banner = *b"server-?\n";
    socket.read_exact(&mut banner).unwrap();
    let server = banner[7] - b'0';
    cluster.make_owner(all_but(server)[0], SOON);

    let router = topology.client(1);
    router.sh(&format!("nft '{DROP_ICMP_ERRORS}'"));
    let (began, echoed) = (Instant::now(), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| send(&socket, blocks));
        scope.spawn(|| verify(&socket, blocks, &echoed));
        wait::until("the server to repeat oversized segments", SOON, || {
            let rules = router.sh("nft list table inet mute");
            let dropped = rules.matches("packets 0 ").count() < 2;
            dropped.then_some(()).ok_or(rules)
        });
        wait::throughout("a stall without ICMP", Duration::from_millis(500), || {
            let blocks = echoed.load(Relaxed);
            (blocks == 0).then_some(()).ok_or(format!("{blocks} MiB"))
        });
        router.sh("nft delete table inet mute");
    });
    println!("{blocks} MiB each way in {:?}", began.elapsed());
    let query = format!("ip route get {far} from {}", cluster.plan.vip());
    let route = cluster.machine(server).sh(&query);
    assert!(route.contains("mtu 1400"), "{route}");

    let streams = streams(&cluster);
    lose_the_owner(&mut cluster, &streams);
}

const DROP_ICMP_ERRORS: &str = "table inet mute {
    chain output {
        type filter hook output priority 0
        icmp type destination-unreachable counter drop
        icmpv6 type packet-too-big counter drop
    }
}";

/// Admits ICMP errors only if they belong to a tracked connection.
fn add_firewall(node: &Machine) {
    let rules = format!(
        "table inet host {{
            chain input {{
                type filter hook input priority 0; policy drop
                ct state invalid drop
                ct state established,related accept
                iif lo accept
                icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
                tcp dport {{ {PORT}, {AGENT_PORT} }} tcp flags & (fin | syn | rst | ack) == syn accept
            }}
            chain forward {{
                type filter hook forward priority 0; policy drop
            }}
            chain output {{
                type filter hook output priority 0
                ct state invalid drop
            }}
        }}"
    );
    node.sh(&format!("nft '{rules}'"));
    node.sysctl("net/ipv4/conf/all/rp_filter", "1");
}

/// Builds the chain of routers, and returns the address of `client-3`.
fn add_routers(topology: &Topology, family: Family) -> IpAddr {
    let [router, middle, far] = [1, 2, 3].map(|number| topology.client(number));
    let address = |link: u8, host: u8| match family {
        Family::Four => IpAddr::from([10, 79, link, host]),
        Family::Six => IpAddr::from([0xfd79, link.into(), 0, 0, 0, 0, 0, host.into()]),
    };
    let (length, remote) = match family {
        Family::Four => (24, "10.79.0.0/16"),
        Family::Six => (64, "fd79::/16"),
    };
    for (link, near, beyond, mtu) in [(1, router, middle, 1400), (2, middle, far, 1500)] {
        let (ours, theirs) = (address(link, 1), address(link, 2));
        let namespace = beyond.namespace();
        near.sh(&format!(
            "ip link add outward mtu {mtu} type veth peer name inward mtu {mtu} netns {namespace}
                ip address add {ours}/{length} dev outward
                ip link set outward up"
        ));
        beyond.sh(&format!(
            "ip link set eth0 down
                ip address add {theirs}/{length} dev inward
                ip link set inward up
                ip route add default via {ours}"
        ));
        near.sh(&format!("ip route add {remote} via {theirs}"));
        near.sysctl("net/ipv4/ip_forward", "1");
        near.sysctl("net/ipv6/conf/all/forwarding", "1");
    }
    for node in topology.nodes() {
        node.sh(&format!("ip route add {remote} via {}", router.ip()));
    }
    address(2, 2)
}

/// Calls `work` with each block. The blocks are random bytes with their number in every 512 bytes.
fn for_each_block(blocks: usize, mut work: impl FnMut(&[u8])) {
    let mut block = noise(BLOCK, 1);
    for number in 0..blocks {
        for part in block.chunks_mut(512) {
            part[..4].copy_from_slice(&(number as u32).to_be_bytes());
        }
        work(&block);
    }
}

fn send(mut socket: &TcpStream, blocks: usize) {
    for_each_block(blocks, |block| socket.write_all(block).expect("the upload"));
}

fn verify(mut socket: &TcpStream, blocks: usize, echoed: &AtomicUsize) {
    let mut echo = vec![0; BLOCK];
    for_each_block(blocks, |block| {
        socket.read_exact(&mut echo).expect("the download");
        let number = echoed.fetch_add(1, Relaxed);
        assert!(echo == block, "block {number} is corrupt");
    });
}
