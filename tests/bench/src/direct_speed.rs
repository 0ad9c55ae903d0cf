//! Compares the speed of direct mode with that of a splicing HAProxy.
//!
//! ```text
//!               +-- node-1 (VIP owner) -- node-2 (agent and server)
//!   client-1 ---+-- node-3 (HAProxy) ---- node-4 (server)
//!               +------------------------ node-4
//!               +-- node-5 (one rule) --- node-4
//! ```
//!
//! HAProxy's machines run no agent, so its packets pass none of the agent's rules. No thread is
//! pinned, because the kernel forwards a packet on the processor of its sender. The path through
//! node-5 shows the cost of the extra hop alone.

use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;

use super::load::{self, Work};
use super::proxies::{Carries, FRONT_PORT, Peer, SERVER_PORT};
use super::{echo, median, rotated};
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::netns::Machine;
use ha_tests::process::Process;
use ha_tests::system::System as _;
use ha_tests::{sys, wait};

const BOUND: Duration = Duration::from_secs(20);
/// The workloads, each with its name, its unit and the divisor for that unit.
const WORKS: [(Work, &str, &str, f64); 4] = [
    (Work::Upload(16), "upload throughput", "MB/s", 1e6),
    (Work::Download(16), "download throughput", "MB/s", 1e6),
    (Work::Requests(64), "small requests", "1/s", 1.0),
    (Work::Connections(64), "new connections", "1/s", 1.0),
];

#[derive(Clone, Debug)]
pub struct Settings {
    /// HAProxy's thread counts. Each gets its own rows.
    pub threads: Vec<usize>,
    /// Only the workloads whose names end with this text run.
    pub work: String,
    pub rounds: usize,
    pub time: Duration,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub haproxy: String,
    pub rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub haproxy_threads: usize,
    pub work: &'static str,
    pub unit: &'static str,
    pub ours: Side,
    pub theirs: Side,
    /// The client connects to the server's own address.
    pub no_balancer: Side,
    /// A machine without an agent forwards the client's packets with a single nftables rule.
    pub bare_forwarding: Side,
    /// The median over all rounds of direct mode's rate divided by HAProxy's.
    pub ratio: f64,
    /// The same for the rate without a balancer, which is the limit for `ratio`.
    pub ratio_limit: f64,
    /// The median over all rounds of direct mode's rate divided by that without a balancer.
    pub share: f64,
    /// The same for bare forwarding, which is the limit for `share`.
    pub share_limit: f64,
}

#[derive(Debug, Serialize)]
pub struct Side {
    /// The median of `samples`.
    pub rate: f64,
    pub failures: u64,
    /// The rate in each round.
    pub samples: Vec<f64>,
}

/// Runs the four paths in rotating order, and reports each round on standard error.
pub fn measure(peer: &Peer, settings: &Settings) -> Report {
    let cluster = start();
    let (client, server) = (cluster.topology().client(1), cluster.machine(4).ip());
    let targets = [
        cluster.address_on(SERVER_PORT),
        SocketAddr::new(cluster.machine(3).ip(), FRONT_PORT),
        SocketAddr::new(server, SERVER_PORT),
        SocketAddr::new(cluster.machine(5).ip(), SERVER_PORT),
    ];
    let works = WORKS.iter().filter(|w| w.1.ends_with(&settings.work));
    let mut rows = Vec::new();
    for &threads in &settings.threads {
        for &(work, name, unit, scale) in works.clone() {
            let _haproxy = haproxy(cluster.machine(3), peer, threads, work, targets[2]);
            targets.iter().for_each(|to| wait_for_service(client, *to));
            let round = |number| {
                cluster.make_owner(1, BOUND);
                let sides = rotated(number, targets, |to| {
                    let (rate, failures) = run(client, work, to, settings.time);
                    (rate / scale, failures)
                });
                let ([ours, theirs, ..], rounds) = (sides.map(|(rate, _)| rate), settings.rounds);
                eprintln!(
                    "  {threads} thread(s), {name}, round {number}/{rounds}: ours {ours:.0} theirs {theirs:.0} {unit}"
                );
                sides
            };
            let rounds: Vec<_> = (1..=settings.rounds).map(round).collect();
            rows.push(Row::of(threads, name, unit, &rounds));
        }
    }
    let haproxy = peer.version();
    Report { haproxy, rows }
}

fn start() -> Cluster {
    let cluster = Cluster::form(Plan {
        nodes: 5,
        first_members: 2,
        sample_servers: false,
        ports: vec![SERVER_PORT],
        config: Config::direct(SERVER_PORT, &[2]),
        ..Plan::default()
    });
    let topology = cluster.topology();
    for machine in topology.nodes().iter().chain(topology.clients()) {
        // Connections in `TIME_WAIT` would otherwise fill memory.
        machine.sysctl("net/ipv4/tcp_max_tw_buckets", "5000");
        machine.sysctl("net/ipv4/ip_local_port_range", "1024 65000");
    }
    for server in [2, 4] {
        let serve = || echo::serve(([0, 0, 0, 0], SERVER_PORT).into(), 1);
        let served = sys::in_netns(cluster.machine(server).namespace(), serve);
        served.flatten().expect("the server listens");
    }
    forward(cluster.machine(5), cluster.machine(4));
    cluster.wait_for_all_serving();
    cluster
}

/// Passes the packets for the address of `balancer` to `server`, which answers from that address.
fn forward(balancer: &Machine, server: &Machine) {
    let address = balancer.ip();
    server.sysctl("net/ipv4/conf/all/arp_ignore", "1");
    server.sysctl("net/ipv4/conf/all/arp_announce", "2");
    server.sh(&format!("ip address add {address}/32 dev lo"));
    let [from, to] = [balancer, server].map(|m| m.mac().map(|b| format!("{b:02x}")).join(":"));
    balancer.sh(&format!(
        "nft 'table netdev bare {{
             chain steer {{
                 type filter hook ingress device eth0 priority 0;
                 ip daddr {address} ether saddr set {from} ether daddr set {to} fwd to eth0
             }}
         }}'"
    ));
}

/// Forces `splice` in the direction of a bulk transfer, because `splice-auto` may not use it.
fn haproxy(machine: &Machine, peer: &Peer, threads: usize, work: Work, to: SocketAddr) -> Process {
    let settings = |carries| Peer::settings(threads, to, carries, &machine.ip().to_string());
    let text = match work {
        Work::Upload(_) => {
            settings(Carries::AlwaysSplicing).replace("splice-response", "splice-request")
        }
        Work::Download(_) => settings(Carries::AlwaysSplicing),
        Work::Requests(_) | Work::Connections(_) => settings(Carries::Splicing),
    };
    let file = machine.dir().join("haproxy.cfg");
    std::fs::write(&file, text).expect("haproxy.cfg");
    let args = ["-db", "-f", &file.to_string_lossy()];
    machine.spawn("haproxy", &peer.program, &args)
}

fn run(client: &Machine, work: Work, to: SocketAddr, time: Duration) -> (f64, u64) {
    sys::in_netns(client.namespace(), || load::run(work, to, time))
        .expect("the client's namespace exists")
}

fn wait_for_service(client: &Machine, to: SocketAddr) {
    wait::until(&format!("{to} to answer"), BOUND, || {
        match run(client, Work::Requests(1), to, Duration::from_millis(50)) {
            (rate, 0) if rate > 0.0 => Ok(()),
            (_, failures) => Err(format!("{failures} failures")),
        }
    });
}

/// The rate and the failures of each path.
type Round = [(f64, u64); 4];

impl Side {
    fn of(rounds: &[Round], path: usize) -> Side {
        let samples: Vec<f64> = rounds.iter().map(|round| round[path].0).collect();
        Side {
            rate: median(&samples),
            failures: rounds.iter().map(|round| round[path].1).sum(),
            samples,
        }
    }

    fn ratio_to(&self, other: &Side) -> f64 {
        let rounds = self.samples.iter().zip(&other.samples);
        median(&rounds.map(|(rate, other)| rate / other).collect::<Vec<_>>())
    }
}

impl Row {
    fn of(threads: usize, work: &'static str, unit: &'static str, rounds: &[Round]) -> Row {
        let [ours, theirs, no_balancer, bare_forwarding] =
            std::array::from_fn(|path| Side::of(rounds, path));
        Row {
            haproxy_threads: threads,
            work,
            unit,
            ratio: ours.ratio_to(&theirs),
            ratio_limit: no_balancer.ratio_to(&theirs),
            share: ours.ratio_to(&no_balancer),
            share_limit: bare_forwarding.ratio_to(&no_balancer),
            ours,
            theirs,
            no_balancer,
            bare_forwarding,
        }
    }
}

impl Report {
    pub fn print_table(&self) {
        let line = |threads: &str, work: &str, unit: &str, cells: [String; 8]| {
            let cells = cells.map(|cell| format!("{cell:>12}")).concat();
            println!("{threads:<7} {work:<19} {unit:<4}{cells}");
        };
        println!("against {}\n", self.haproxy);
        let head = [
            "ours",
            "theirs",
            "ratio",
            "no balancer",
            "limit",
            "share",
            "one rule",
            "failures",
        ];
        line("threads", "work", "unit", head.map(String::from));
        for row in &self.rows {
            let cells = [
                format!("{:.0}", row.ours.rate),
                format!("{:.0}", row.theirs.rate),
                format!("{:.2}", row.ratio),
                format!("{:.0}", row.no_balancer.rate),
                format!("{:.2}", row.ratio_limit),
                format!("{:.2}", row.share),
                format!("{:.2}", row.share_limit),
                format!("{}/{}", row.ours.failures, row.theirs.failures),
            ];
            line(&row.haproxy_threads.to_string(), row.work, row.unit, cells);
        }
        println!(
            "threads: HAProxy's; ratio: ours to theirs; limit: the same for a client that connects to the server itself"
        );
        println!("share: ours to no balancer; one rule: the same for a single forwarding rule");
    }
}
