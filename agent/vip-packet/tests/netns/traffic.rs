//! What clients can do with a VIP.

use crate::lab::{Lab, VIP, echo_datagram, echo_stream, ip, round_trip, wait_for};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpListener};

fn use_every_service(lab: &Lab, client: &str) {
    echo_stream(&lab.connect(client, VIP, 7).unwrap(), 1 << 20);
    for length in [0, 1472, 1473, 65_507] {
        echo_datagram(&lab.udp(client, 7), length);
    }
    lab.sh(client, &format!("ping -c1 -W5 -s 3000 {VIP}"));
    let refused = lab.connect(client, VIP, 8).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    let closed = lab.udp(client, 8);
    closed.send(b"x").unwrap();
    let refused = closed.recv(&mut [0]).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clients_are_served_with_and_without_offloads_beside_wildcard_listeners() {
    let Some(lab) = Lab::new() else { return };
    let _wildcards = lab.within("a", || {
        [7, 8].map(|p| TcpListener::bind(("0.0.0.0", p)).unwrap())
    });
    let a = lab.owner("a");
    use_every_service(&lab, "c");
    lab.disable_offloads("c");
    use_every_service(&lab, "c");
    assert_eq!(a.vips.counters().bad_checksums, 0);
    assert!(!lab.sh("a", "ip addr").contains(VIP));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_client_on_the_owner_is_served_and_follows_the_vip() {
    let Some(lab) = Lab::new() else { return };
    lab.sh("a", "sysctl -qw net.ipv4.conf.all.rp_filter=1");
    let a = lab.owner("a");
    lab.sh("a", "ip neigh flush all");
    use_every_service(&lab, "a");
    echo_stream(&lab.connect("b", VIP, 7).unwrap(), 1);
    a.release(ha_vip::ReleaseReason::Handover);
    let _b = lab.owner("b");
    lab.sh("switch", "ip link set to-b type bridge_slave hairpin on");
    use_every_service(&lab, "a");
    use_every_service(&lab, "b");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_routed_client_behind_a_narrow_path_is_served() {
    let Some(lab) = Lab::new() else { return };
    let far = lab.name("far");
    lab.sh("c", &format!("ip link add far up type veth peer eth0 netns {far} && ip addr add 10.78.0.1/24 dev far && ip route replace 10.78.0.0/24 dev far mtu lock 1300 && sysctl -qw net.ipv4.ip_forward=1"));
    lab.sh("far", "ip addr add 10.78.0.2/24 dev eth0 && ip link set eth0 up && ip route add default via 10.78.0.1");
    // The owner has no route to the client.
    let _a = lab.owner("a");
    echo_datagram(&lab.udp("far", 7), 1400);
    use_every_service(&lab, "far");
    let errors = lab.sh("c", "grep ^Ip: /proc/net/snmp");
    let mut columns = errors.lines().map(str::split_whitespace);
    let mut counters = columns.next().unwrap().zip(columns.next().unwrap());
    assert_ne!(
        counters.find(|(name, _)| *name == "FragFails").unwrap().1,
        "0"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_kernel_filters_out_other_traffic_and_bad_checksums_are_counted() {
    let Some(lab) = Lab::new() else { return };
    let a = lab.owner("a");
    let socket = lab.udp("c", 7);
    echo_datagram(&socket, 1);
    let before = a.vips.counters().received;
    lab.sh("c", "ping -q -f -c 200 10.77.0.1");
    let raw = lab.within("c", || {
        Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::UDP))
    });
    let (corrupt, to) = ([0, 9, 0, 7, 0, 9, 1, 2, 3], SocketAddr::new(ip(VIP), 0));
    raw.unwrap().send_to(&corrupt, &to.into()).unwrap();
    wait_for("the count", || a.vips.counters().bad_checksums == 1);
    let received = a.vips.counters().received - before;
    assert!(received < 10, "{received} frames");

    // The same ARP request is answered without a tag and in VLAN 0, but not in VLAN 10.
    let all = Protocol::from(i32::from((libc::ETH_P_ALL as u16).to_be()));
    let index = lab.sh("c", "cat /sys/class/net/eth0/ifindex");
    let wire = lab
        .within("c", || Socket::new(Domain::PACKET, Type::RAW, Some(all)))
        .unwrap();
    let mut storage = socket2::SockAddrStorage::zeroed();
    // SAFETY: the storage holds a `sockaddr_ll`, and the length is that of this type.
    let eth0 = unsafe {
        let address = storage.view_as::<libc::sockaddr_ll>();
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_ifindex = index.trim().parse().unwrap();
        socket2::SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as u32)
    };
    wire.set_read_timeout(Some(crate::lab::PATIENCE)).unwrap();
    for vlan in [10, 0] {
        let (mac, from) = ([2, 0, 0, 0, 0, 3], [10, 77, 1, vlan].into());
        let request = ha_vip::frames::arp_request(mac, from, VIP.parse().unwrap());
        let tagged = [&request[..12], &[0x81, 0, 0x60, vlan], &request[12..]].concat();
        wire.send_to(&tagged, &eth0).unwrap();
    }
    let mut frame = [0; 60];
    while frame[12..14] != [8, 6] || frame[38..41] != [10, 77, 1] {
        assert!((&wire).read(&mut frame).unwrap() > 0);
    }
    assert_eq!(frame[41], 0, "the first reply is for VLAN 0");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_syn_flood_leaves_an_established_connection_working() {
    let Some(lab) = Lab::new() else { return };
    let a = lab.owner("a");
    let stream = lab.connect("c", VIP, 7).unwrap();
    round_trip(&stream);
    // The client's kernel would otherwise reset each half-open connection.
    lab.sh("b", "nft 'add table ip t; add chain ip t in { type filter hook input priority 0; policy drop; }'");
    let raw = lab.within("b", || {
        Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP))
    });
    let (raw, to) = (raw.unwrap(), SocketAddr::new(ip(VIP), 0).into());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for port in 10_000..30_000 {
                let mut syn = etherparse::TcpHeader::new(port, 7, 1, 1000);
                syn.syn = true;
                let sum = syn.calc_checksum_ipv4_raw([10, 77, 0, 2], [10, 77, 0, 100], &[]);
                syn.checksum = sum.unwrap();
                raw.send_to(&syn.to_bytes(), &to).ok();
            }
        });
        echo_stream(&stream, 1 << 20);
    });
    echo_stream(&lab.connect("c", VIP, 7).unwrap(), 1000);
    let counters = a.vips.tcp_counters();
    assert!(counters.syn_cookies > 0, "{counters:?}");
    assert_eq!(counters.accepted, 2);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_listener_opens_a_further_port_until_it_is_dropped() {
    let Some(lab) = Lab::new() else { return };
    let a = lab.owner("a");
    let address = "0.0.0.0:8404".parse().unwrap();
    let listener = a.vips.clients().listen(address).unwrap();
    assert!(a.vips.clients().listen(address).is_err());
    let stream = lab.connect("c", VIP, 8404).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let accepted = runtime.block_on(listener.accept());
    assert_eq!(accepted.peer_addr(), stream.local_addr().unwrap());
    drop(listener);
    assert!(lab.connect("c", VIP, 8404).is_err());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn two_adapters_serve_vips_and_a_removal_resets_clients() {
    let Some(lab) = Lab::new() else { return };
    let (far, second) = (lab.name("far"), "10.79.0.100");
    lab.sh("a", &format!("ip link add eth1 up type veth peer eth0 netns {far} && ip addr add 10.79.0.1/24 dev eth1"));
    lab.sh(
        "far",
        "ip addr add 10.79.0.2/24 dev eth0 && ip link set eth0 up",
    );
    let a = lab.owner("a");
    let first = lab.connect("c", VIP, 7).unwrap();
    a.configure(&[VIP, second]);
    let mut removed = lab.connect("far", second, 7).unwrap();
    round_trip(&removed);
    a.configure(&[VIP]);
    let error = removed.read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    echo_stream(&first, 1000);
}
