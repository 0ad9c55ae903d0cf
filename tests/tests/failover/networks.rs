//! Routers, second adapters and firewall reloads that have made other products fail.

use std::io::{ErrorKind, Read as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Mode, Plan, Timing};
use ha_tests::netns::Family;
use ha_tests::process::must;
use ha_tests::scenario::SOON;
use ha_tests::streams::{Streams, wait_for_servers};
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root, sys, wait};

const PORT: u16 = 5022;
const NODES: [u8; 3] = [1, 2, 3];

/// Generates the test `NAME::MODULE` for each case.
macro_rules! cases {
    ($name:ident: $($case:ident($($argument:expr),+))+) => {
        mod $name {
            use super::*;
            $(#[test]
            #[ignore = "end-to-end test: use tests/run"]
            fn $case() {
                require_root!();
                super::$name($($argument),+);
            })+
        }
    };
}

/// A busy machine must not move the VIP by itself.
fn plan(mode: Mode) -> Plan {
    let mut plan = mode.plan(PORT);
    plan.config.timing = Timing::Wan;
    plan
}

/// A cluster with `client-2` behind the router `client-1`.
fn with_router(plan: Plan) -> Cluster {
    let cluster = Cluster::start(Plan { clients: 2, ..plan });
    let topology = cluster.topology();
    topology.put_behind_router(topology.client(2));
    cluster
}

fn routed_session(cluster: &Cluster) -> Session {
    wait::until("a routed client to be served", SOON, || {
        let client = cluster.topology().client(2);
        Session::open(client, cluster.address(), Duration::from_secs(1)).map_err(|e| e.to_string())
    })
}

cases!(a_router_that_ignores_gratuitous_arp_follows_the_vip:
    ipv4(Mode::Proxy, Family::Four) ipv6(Mode::Proxy, Family::Six) packet(Mode::Packet, Family::Four));

fn a_router_that_ignores_gratuitous_arp_follows_the_vip(mode: Mode, family: Family) {
    let cluster = with_router(plan(mode).in_family(family));
    let router = cluster.topology().client(1);
    router.sysctl("net/ipv4/conf/eth0/drop_gratuitous_arp", "1");
    router.sysctl("net/ipv6/conf/eth0/drop_unsolicited_na", "1");
    for family in ["ipv4", "ipv6"] {
        router.sysctl(
            &format!("net/{family}/neigh/eth0/base_reachable_time_ms"),
            "1200000",
        );
        router.sysctl(
            &format!("net/{family}/neigh/eth0/delay_first_probe_time"),
            "1200",
        );
    }
    let owner = cluster.wait_for_agreed_owner(SOON);
    routed_session(&cluster);
    let next = cluster.other_than(owner);
    cluster.make_owner(next, SOON);
    // A client's packet would make the new owner look up the router, which teaches it too.
    let mac = cluster.machine(next).mac_text();
    wait::until("the router to learn the new owner", SOON, || {
        let entry = router.sh(&format!("ip neighbour show {}", cluster.plan.vip()));
        entry.contains(&mac).then_some(()).ok_or(entry)
    });
    routed_session(&cluster);
}

cases!(waiting_clients_behind_nat_are_reset: kernel(Mode::Proxy) packet(Mode::Packet));

fn waiting_clients_behind_nat_are_reset(mode: Mode) {
    let mut cluster = with_router(plan(mode));
    let topology = cluster.topology();
    topology.client(1).sh(
        "nft 'add table ip nat; add chain ip nat out { type nat hook postrouting priority 100; }
        add rule ip nat out oifname eth0 masquerade'",
    );
    routed_session(&cluster);
    let connect = |_| {
        let mut stream = topology.client(2).connect(cluster.address(), SOON).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.read_exact(&mut [0; "server-1\n".len()]).unwrap();
        stream
    };
    let waiting: Vec<_> = (0..40).map(connect).collect();
    // The owner shares its connections once a second.
    std::thread::sleep(Duration::from_secs(3));
    cluster.kill_machine(cluster.wait_for_agreed_owner(SOON));
    for mut stream in waiting {
        let end = stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(end, Err(ErrorKind::ConnectionReset));
    }
}

cases!(direct_mode_serves_through_a_second_adapter:
    in_the_same_subnet("10.77.0.50/24") in_another_subnet("10.99.0.1/24"));

fn direct_mode_serves_through_a_second_adapter(address: &str) {
    const MAC: &str = "02:77:00:00:09:01";
    let cluster = Cluster::start(plan(Mode::Direct));
    let (topology, to) = (cluster.topology(), cluster.address());
    let (owner, client) = (cluster.wait_for_agreed_owner(SOON), topology.client(1));
    let namespace = cluster.machine(owner).namespace();
    let plug = format!(
        "link add second type veth peer name eth1 address {MAC} netns {namespace}\n\
         link set second master br0 up\n"
    );
    must(&["ip", "-n", topology.switch(), "-batch", "-"], &plug);
    let configure = format!("ip link set eth1 up; ip address add {address} dev eth1 metric 100");
    cluster.machine(owner).sh(&configure);
    // Both adapters answer ARP. This is the result if the second is faster.
    let to_second = |ip| format!("ip neighbour replace {ip} dev eth0 lladdr {MAC} nud permanent");
    client.sh(&to_second(to.ip()));
    for node in topology.nodes().iter().filter(|node| node.number != owner) {
        node.sh(&to_second(cluster.machine(owner).ip()));
    }
    wait::until("the owner to steer the second adapter", SOON, || {
        let chains = cluster.machine(owner).sh("nft list chains");
        chains.contains("\"eth1\"").then_some(()).ok_or(chains)
    });
    wait_for_servers(client, to, &NODES);

    // Moved connections are searched through the owner, and so through its second adapter.
    let streams = Streams::open(client, to, 30, Duration::from_millis(50));
    let drained = cluster.other_than(owner);
    cluster
        .cli(&["drain", &format!("back/server-{drained}")])
        .unwrap();
    let others: Vec<u8> = NODES.into_iter().filter(|node| *node != drained).collect();
    wait_for_servers(client, to, &others);
    streams.settle(SOON).assert_intact("after a drain");
}

cases!(a_flushed_ruleset_exposes_no_server: proxy(Mode::Proxy) direct(Mode::Direct));

fn a_flushed_ruleset_exposes_no_server(mode: Mode) {
    let cluster = Cluster::start(plan(mode));
    let (client, to) = (cluster.topology().client(1), cluster.address());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let machine = cluster.machine(owner);
    let hidden = format!("server-{owner}");
    cluster
        .cli(&["maintenance", &format!("back/{hidden}"), "--yes"])
        .unwrap();
    let others: Vec<u8> = NODES.into_iter().filter(|node| *node != owner).collect();
    wait_for_servers(client, to, &others);
    let streams = Streams::open(client, to, 20, Duration::from_millis(20));
    let is_done = AtomicBool::new(false);
    let knock = || {
        let mut answers = Vec::new();
        while !is_done.load(Relaxed) && answers.len() < 20_000 {
            let session = Session::open(client, to, Duration::from_millis(50));
            answers.push(session.map(|s| s.server).map_err(|error| error.kind()));
            std::thread::sleep(Duration::from_millis(5));
        }
        answers
    };
    let answers = std::thread::scope(|scope| {
        let knocking = scope.spawn(knock);
        for _ in 0..3 {
            machine.sh("nft flush ruleset");
            std::thread::sleep(Duration::from_millis(1500));
        }
        is_done.store(true, Relaxed);
        knocking.join().unwrap()
    });
    assert!(answers.iter().any(Result::is_ok), "{answers:?}");
    let is_wrong = |answer: &&_| {
        **answer == Ok(hidden.clone()) || **answer == Err(ErrorKind::ConnectionRefused)
    };
    // Older kernels cannot protect a table, and only the restoration is promised there.
    if sys::kernel_version() >= (6, 9) {
        assert_eq!(answers.iter().find(is_wrong), None);
        streams.settle(SOON).assert_intact("after the flushes");
    }
    wait_for_servers(client, to, &others);
    let listed = machine.sh("nft -j -t list ruleset");
    assert!(
        serde_json::from_str::<serde_json::Value>(&listed).is_ok(),
        "{listed}"
    );
}

cases!(probes_and_drills_do_not_reach_the_application: direct(Mode::Direct) floating(Mode::Floating));

fn probes_and_drills_do_not_reach_the_application(mode: Mode) {
    let mut plan = Plan {
        sample_servers: false,
        ..plan(mode)
    };
    for backend in &mut plan.config.backends {
        backend.settings += "persistence = {}\n";
    }
    let mut cluster = Cluster::machines_only(plan);
    let listeners = NODES.map(|node| {
        let listen = || TcpListener::bind(("0.0.0.0", PORT)).unwrap();
        sys::in_netns(cluster.machine(node).namespace(), listen).unwrap()
    });
    cluster.init_three();
    let report = wait::until("a drill", SOON, || {
        let words = ["drill", "--yes", "--step", "handover", "--node", "node-1"];
        let done = cluster.cli_at(1, &words, 4 * SOON);
        // The drill is refused until the cluster is healthy.
        let report = (done.code != Some(4))
            .then(|| done.text())
            .ok_or(done.stderr)?;
        Ok(serde_json::from_str::<serde_json::Value>(&report).expect("a report"))
    });
    let step = &report["steps"][0];
    assert_eq!(report["result"], "passed", "{report}");
    assert_eq!(
        step["ports"][0]["answered_by"], step["new_owner"],
        "{report}"
    );
    assert!(step["downtime_ms"].is_u64(), "{report}");
    assert_eq!(cluster.status().unwrap().bindings, 0);
    for listener in listeners {
        listener.set_nonblocking(true).unwrap();
        // Health checks connect to the node's own address.
        let mut accepted = listener.incoming().map_while(Result::ok);
        let probe = accepted.find(|stream| stream.local_addr().unwrap() == cluster.address());
        assert_timing!(Stability, probe.is_none(), "{probe:?}");
    }
}
