//! Compares packet mode with HAProxy on the same machine, for a client across the switch.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ha_tests::bench::proxies::{Carries, Peer, SERVER_PORT};
use ha_tests::bench::{echo, median, option, refuse_unknown, rotated, usage};
use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::netns::Machine;
use ha_tests::system::System as _;
use ha_tests::{guard, sys, wait};
use serde::Serialize;

const USAGE: &str =
    "usage: bench-packet [--rounds N] [--seconds S] [--haproxy PATH] [--output table|json]

Needs root (network namespaces) and haproxy, as it is installed or named with --haproxy. One stream
crosses a bridge with all offloads off. The rounds alternate between the two proxies, and the ratio
is the median of the rounds' ratios. Loss applies to both directions. Only the agent has the idle
connections, so their cost is the change of the ratio.";
const HAPROXY_PORT: u16 = 9001;
const IDLE: usize = 5000;
const BOUND: Duration = Duration::from_secs(30);

#[derive(Serialize)]
struct Row {
    case: String,
    /// `upload` is from the client to the server.
    direction: &'static str,
    ours_mbit_s: f64,
    theirs_mbit_s: f64,
    ratio: f64,
    /// The rates of each round.
    ours_samples: Vec<f64>,
    theirs_samples: Vec<f64>,
}

#[derive(Serialize)]
struct Report {
    haproxy: String,
    rows: Vec<Row>,
    /// The growth of the agent's resident memory, divided by the idle connections.
    kib_per_idle_connection: f64,
    /// The same for each batch of idle connections. There are as many batches as rounds.
    kib_samples: Vec<f64>,
}

struct Bench<'a> {
    client: &'a Machine,
    /// The VIP, and HAProxy.
    proxies: [SocketAddr; 2],
    rounds: usize,
    time: Duration,
}

fn main() -> ExitCode {
    refuse_unknown(&["--rounds", "--seconds", "--haproxy", "--output"], USAGE);
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let Some(peer) = Peer::find(option("--haproxy")) else {
        eprintln!("haproxy was not found\n{USAGE}");
        return ExitCode::from(2);
    };
    let report = measure(&peer);
    match option("--output").as_deref() {
        Some("json") => println!("{:#}", serde_json::json!(report)),
        _ => print_table(&report),
    }
    ExitCode::SUCCESS
}

fn measure(peer: &Peer) -> Report {
    sys::open_files_max(4 * IDLE as u64).expect("enough open files");
    let mut config = Config::simple(SERVER_PORT, &[1]);
    config.timing = Timing::Wan;
    // All idle connections come from one client.
    config.frontends[0].settings = "limit = { sessions = 0 }\n".to_owned();
    let mut cluster = Cluster::machines_only(Plan {
        nodes: 1,
        first_members: 1,
        vip: "packet",
        ports: vec![SERVER_PORT],
        config,
        ..Plan::default()
    });
    cluster.topology().disable_offloads();
    let server = SocketAddr::new(cluster.machine(1).ip(), SERVER_PORT);
    let serving = sys::in_netns(cluster.machine(1).namespace(), || echo::serve(server, 1));
    serving.flatten().expect("the server listens");
    cluster.init(1);
    cluster.wait_for_all_serving();

    let (topology, node) = (cluster.topology(), cluster.machine(1));
    let address = node.ip().to_string();
    let settings = Peer::settings(2, server, Carries::Splicing, &address);
    let file = node.dir().join("haproxy.cfg");
    std::fs::write(&file, settings).expect("haproxy.cfg");
    let words = ["-db", "-f", &file.to_string_lossy()];
    let _haproxy = node.spawn("haproxy", &peer.program, &words);

    let number =
        |name, default: f64| option(name).map_or(default, |text| text.parse().expect("a number"));
    let bench = Bench {
        client: topology.client(1),
        proxies: [cluster.address(), SocketAddr::new(node.ip(), HAPROXY_PORT)],
        rounds: number("--rounds", 5.0) as usize,
        time: Duration::from_secs_f64(number("--seconds", 2.0)),
    };
    let mut rows = Vec::from(bench.rows("no loss"));
    topology.lose_frames(1);
    rows.extend(bench.rows("1 % loss"));
    topology.heal();

    let resident = || usage::resident(cluster.agent(1).pid()) as f64 / 1024.0;
    let before = resident();
    let mut idle = Vec::new();
    let batch = |number| {
        let (before, count) = (resident(), IDLE * number / bench.rounds - idle.len());
        idle.extend(bench.open_idle(cluster.address(), count));
        (resident() - before) / count as f64
    };
    let kib_samples = (1..=bench.rounds).map(batch).collect();
    let kib_per_idle_connection = (resident() - before) / IDLE as f64;
    rows.extend(bench.rows(&format!("{IDLE} idle")));
    Report {
        haproxy: peer.version(),
        rows,
        kib_per_idle_connection,
        kib_samples,
    }
}

impl Bench<'_> {
    fn connect(&self, proxy: SocketAddr) -> TcpStream {
        let connect = || self.client.connect(proxy, BOUND).map_err(|e| e.to_string());
        let stream = wait::until("the proxy to accept", BOUND, connect);
        stream.set_read_timeout(Some(BOUND)).expect("a timeout");
        stream.set_write_timeout(Some(BOUND)).expect("a timeout");
        stream
    }

    /// Each connection has carried a small job, so that its buffers have been used.
    fn open_idle(&self, proxy: SocketAddr, count: usize) -> Vec<TcpStream> {
        eprintln!("  opening {count} connections to {proxy}");
        let open = |_| {
            let (mut stream, mut job) = (self.connect(proxy), [b'e'; 8192]);
            for _ in 0..8 {
                stream.write_all(&job).expect("a job");
                stream.read_exact(&mut job).expect("its echo");
            }
            stream
        };
        (0..count).map(open).collect()
    }

    fn rows(&self, case: &str) -> [Row; 2] {
        [("upload", true), ("download", false)].map(|(direction, is_upload)| {
            let round = |number| {
                let rates = rotated(number, self.proxies, |proxy| self.mbit_s(proxy, is_upload));
                eprintln!("  {case}, {direction}, round {number}: {rates:.0?} Mbit/s");
                rates
            };
            let rounds: Vec<[f64; 2]> = (1..=self.rounds).map(round).collect();
            let middle = |of: fn(&[f64; 2]) -> f64| median(&Vec::from_iter(rounds.iter().map(of)));
            Row {
                case: case.to_owned(),
                direction,
                ours_mbit_s: middle(|rates| rates[0]),
                theirs_mbit_s: middle(|rates| rates[1]),
                ratio: middle(|rates| rates[0] / rates[1]),
                ours_samples: rounds.iter().map(|rates| rates[0]).collect(),
                theirs_samples: rounds.iter().map(|rates| rates[1]).collect(),
            }
        })
    }

    /// An upload counts until the server has read everything and closed.
    fn mbit_s(&self, proxy: SocketAddr, is_upload: bool) -> f64 {
        let mut stream = self.connect(proxy);
        let mut buffer = vec![if is_upload { b'D' } else { b'S' }; 128 << 10];
        stream.write_all(&buffer[..1]).expect("the mode");
        let (began, mut bytes) = (Instant::now(), 0);
        while began.elapsed() < self.time {
            let moved = match is_upload {
                true => stream.write(&buffer),
                false => stream.read(&mut buffer),
            };
            bytes += moved.expect("the transfer continues");
        }
        if is_upload {
            stream.shutdown(std::net::Shutdown::Write).expect("an EOF");
            assert_eq!(stream.read(&mut buffer).expect("the server's EOF"), 0);
        }
        bytes as f64 * 8e-6 / began.elapsed().as_secs_f64()
    }
}

fn print_table(report: &Report) {
    println!("against {}; Mbit/s", report.haproxy);
    println!("case       direction     ours   theirs  ratio");
    for row in &report.rows {
        println!(
            "{:<10} {:<9} {:>8.0} {:>8.0} {:>6.2}",
            row.case, row.direction, row.ours_mbit_s, row.theirs_mbit_s, row.ratio
        );
    }
    println!(
        "{:.1} KiB of resident memory per idle connection",
        report.kib_per_idle_connection
    );
}
