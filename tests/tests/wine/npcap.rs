//! One Windows server owns the VIP through the Npcap stand-in, with the faults of its adapter.

use std::io::Write as _;
use std::net::UdpSocket;

use ha_tests::cluster::Cluster;
use ha_tests::delivery::differential::{self, PORT, Traffic};
use ha_tests::delivery::{connect, listen_like_a_printer};
use ha_tests::sys;
use ha_tests::system::System as _;
use ha_tests::wine::{AGENT, Adapter, BOUND, CLI, Windows};

use crate::{eventually, has, is_ready};

fn owner(adapter: Adapter, uses_queues: bool) -> Cluster {
    let mut cluster = Cluster::machines_only(differential::packet_plan(0));
    let variable = ("HA_NPCAP_SEND_QUEUES".to_owned(), "1".to_owned());
    cluster
        .plan
        .agent_env
        .extend(uses_queues.then_some(variable));
    cluster.init_with_npcap(1, adapter);
    cluster.wait_for_owner(BOUND);
    cluster
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn streams_arrive_whole_or_end_in_an_error() {
    if !ha_tests::guard::ready(&["haproxy"]) || !is_ready() {
        return;
    }
    let is_full = std::env::var_os("HA_FULL").is_some();
    let traffic = Traffic {
        seeds: if is_full { 200 } else { 20 },
        has_slow_receivers: is_full,
    };
    let singly = Adapter::selected()
        .into_iter()
        .map(|adapter| (adapter, false));
    for (adapter, uses_queues) in singly.chain([(Adapter::FAULTY, true)]) {
        eprintln!("{adapter:?}, send queues: {uses_queues}");
        let cluster = owner(adapter, uses_queues);
        differential::in_packet_mode(&cluster, 0, traffic);
        let windows = cluster.windows(1).unwrap();
        overfill_a_read(&cluster);
        let mut wrong = vec![
            ("stale", adapter.stale_checksums),
            ("zeroed", adapter.zeroed_checksums),
            ("tagged", adapter.vlan.is_some()),
            ("batch", uses_queues),
            ("stranded", false),
            ("concurrent-open", false),
        ];
        wrong.retain(|(note, expected)| windows.npcap_noted(note) != *expected);
        assert!(wrong.is_empty(), "expected {wrong:?}");
        // Retransmissions would hide dropped segments from the peers.
        let log = windows.read(r"C:\ProgramData\ha-agent\logs\ha-agent.log");
        assert!(!log.contains("checksum"), "{log}");
    }
}

/// Sends bursts to the VIP until more frames wait than one read returns.
fn overfill_a_read(cluster: &Cluster) {
    let client = cluster.topology().client(1).namespace();
    let socket = sys::in_netns(client, || UdpSocket::bind("0.0.0.0:0").unwrap()).unwrap();
    eventually("a read to leave frames", || {
        if cluster.windows(1).unwrap().npcap_noted("full-read") {
            return Ok(());
        }
        for _ in 0..50 {
            socket.send_to(&vec![0; 60_000], cluster.address()).unwrap();
        }
        Err("every read emptied the buffer".to_owned())
    });
}

/// A new owner asks its default gateway from the VIP, which shows that it can read its routes.
fn the_owner_finds_its_gateway(cluster: &Cluster) {
    const GATEWAY: &str = "10.77.0.249";
    let (client, vip) = (cluster.topology().client(1), cluster.address().ip());
    let nft = |line: &str| client.run(&["nft", line], BOUND).ok().unwrap();
    nft(&format!(
        "add table arp t; add chain arp t c {{ type filter hook input priority 0; }}; \
         add set arp t asked {{ type ipv4_addr; flags dynamic; }}; \
         add rule arp t c arp saddr ip {vip} add @asked {{ arp daddr ip }}"
    ));
    let route = ["ip", "route", "replace", "default", "via", GATEWAY];
    cluster.machine(1).run(&route, BOUND).ok().unwrap();
    let windows = cluster.windows(1).unwrap();
    windows.stop_agent();
    windows.start_agent();
    eventually("an ARP request for the gateway", || {
        has(nft("list set arp t asked"), GATEWAY)
    });
}

fn status(windows: &Windows) -> String {
    windows.run(&[CLI, "status", "--wide"]).text()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_removed_adapter_and_bad_checksums_are_reported() {
    if !is_ready() {
        return;
    }
    let cluster = owner(Adapter::default(), false);
    let windows = cluster.windows(1).unwrap();
    the_owner_finds_its_gateway(&cluster);
    windows.set_adapter(Adapter {
        is_removed: true,
        ..Adapter::default()
    });
    eventually("the status to name the adapter", || {
        has(status(windows), "cannot open interface eth0")
    });

    windows.set_adapter(Adapter {
        coalesces_below_mtu: true,
        ..Adapter::FAULTY
    });
    let preflight = windows.run(&[AGENT, "preflight"]).text();
    has(preflight, "Disable-NetAdapterRsc -Name 'eth0' -IPv4").unwrap();

    let listen = || listen_like_a_printer(("0.0.0.0", PORT));
    let _server = sys::in_netns(cluster.machine(1).namespace(), listen).unwrap();
    let (client, vip) = (cluster.topology().client(1), cluster.address());
    let clients = sys::in_netns(client.namespace(), || [vip; 50].map(connect)).unwrap();
    eventually("the status to name the remedy", || {
        for mut client in &clients {
            client.write_all(&[b'x'; 300]).unwrap();
        }
        has(status(windows), "Disable-NetAdapterRsc")
    });
}
