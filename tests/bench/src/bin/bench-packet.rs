//! Compares packet mode with HAProxy on the same machine, for a client across the switch.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ha_bench::proxies::{Carries, Peer, SERVER_PORT};
use ha_bench::{echo, median, rotated};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::netns::Machine;
use ha_tests::system::System as _;
use ha_tests::usage;
use ha_tests::wine::Adapter;
use ha_tests::{guard, sys, wait};
use serde::Serialize;

const USAGE: &str =
    "usage: bench-packet [--rounds N] [--seconds S] [--cases all|plain] [--platform linux|wine] [--haproxy PATH] [--output table|json]

Needs root (network namespaces) and haproxy, as it is installed or named with --haproxy. One stream
crosses a bridge with all offloads off. The rounds alternate between the two proxies, and the ratio
is the median of the rounds' ratios. Loss applies to both directions. Only the agent has the idle
connections, so their cost is the change of the ratio. --cases plain leaves out the loss and the
idle connections. --platform wine runs the Windows agent of HA_WINDOWS_BIN_DIR, or else an unoptimised
one. Its processor time includes the stand-in for Npcap, but not wineserver.";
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
    /// The processor time of each proxy's process in each round, in nanoseconds for each byte.
    ours_cpu_ns: Vec<f64>,
    theirs_cpu_ns: Vec<f64>,
}

/// An address to send to, and the process that serves it.
#[derive(Clone, Copy)]
struct Proxy {
    address: SocketAddr,
    pid: u32,
}

/// The result of one transfer.
#[derive(Clone, Copy, Debug)]
struct Sample {
    mbit_s: f64,
    cpu_ns: f64,
}

#[derive(Serialize)]
struct Report {
    haproxy: String,
    rows: Vec<Row>,
    /// The growth of the agent's resident memory, divided by the idle connections.
    kib_per_idle_connection: Option<f64>,
    /// The same for each batch of idle connections. There are as many batches as rounds.
    kib_samples: Vec<f64>,
}

struct Bench<'a> {
    client: &'a Machine,
    /// The VIP, and HAProxy.
    proxies: [Proxy; 2],
    rounds: usize,
    time: Duration,
}

fn main() -> ExitCode {
    let known = [
        "--rounds",
        "--seconds",
        "--cases",
        "--platform",
        "--haproxy",
        "--output",
    ];
    refuse_unknown(&known, USAGE);
    let is_plain = is_chosen("--cases", "all", "plain");
    let is_wine = is_chosen("--platform", "linux", "wine");
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let Some(peer) = Peer::find(option("--haproxy")) else {
        eprintln!("haproxy was not found\n{USAGE}");
        return ExitCode::from(2);
    };
    let report = measure(&peer, is_plain, is_wine);
    match option("--output").as_deref() {
        Some("json") => println!("{:#}", serde_json::json!(report)),
        _ => print_table(&report),
    }
    ExitCode::SUCCESS
}

/// Whether option `name` is set to `other`. Exits unless its value is `default` or `other`.
fn is_chosen(name: &str, default: &str, other: &str) -> bool {
    let value = option(name).unwrap_or_else(|| default.to_owned());
    if value != default && value != other {
        eprintln!("{name} {value}: use {default} or {other}");
        std::process::exit(2);
    }
    value == other
}

fn measure(peer: &Peer, is_plain: bool, is_wine: bool) -> Report {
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
    let agent = if is_wine {
        cluster.init_with_npcap(1, Adapter::default());
        let windows = cluster.windows(1).expect("a Windows machine");
        windows.agents()[0]
    } else {
        cluster.init(1);
        cluster.agent(1).pid()
    };
    cluster.wait_for_all_serving();

    let (topology, node) = (cluster.topology(), cluster.machine(1));
    let address = node.ip().to_string();
    let settings = Peer::settings(2, server, Carries::Splicing, &address);
    let file = node.dir().join("haproxy.cfg");
    std::fs::write(&file, settings).expect("haproxy.cfg");
    let words = ["-db", "-f", &file.to_string_lossy()];
    let haproxy = node.spawn("haproxy", &peer.program, &words);

    let number =
        |name, default: f64| option(name).map_or(default, |text| text.parse().expect("a number"));
    let bench = Bench {
        client: topology.client(1),
        proxies: [
            (cluster.address(), agent),
            (SocketAddr::new(node.ip(), HAPROXY_PORT), haproxy.pid()),
        ]
        .map(|(address, pid)| Proxy { address, pid }),
        rounds: number("--rounds", 5.0) as usize,
        time: Duration::from_secs_f64(number("--seconds", 2.0)),
    };
    let mut report = Report {
        haproxy: peer.version(),
        rows: bench.rows("no loss").into(),
        kib_per_idle_connection: None,
        kib_samples: Vec::new(),
    };
    if is_plain {
        return report;
    }
    topology.lose_frames(1);
    report.rows.extend(bench.rows("1 % loss"));
    topology.heal();

    let resident = || usage::resident(agent) as f64 / 1024.0;
    let before = resident();
    let mut idle = Vec::new();
    let batch = |number| {
        let (before, count) = (resident(), IDLE * number / bench.rounds - idle.len());
        idle.extend(bench.open_idle(cluster.address(), count));
        (resident() - before) / count as f64
    };
    report.kib_samples = (1..=bench.rounds).map(batch).collect();
    report.kib_per_idle_connection = Some((resident() - before) / IDLE as f64);
    report.rows.extend(bench.rows(&format!("{IDLE} idle")));
    report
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
                let both = rotated(number, self.proxies, |proxy| {
                    self.transfer(proxy, is_upload)
                });
                let rates = both.map(|sample| sample.mbit_s);
                eprintln!("  {case}, {direction}, round {number}: {rates:.0?} Mbit/s");
                both
            };
            let rounds: Vec<[Sample; 2]> = (1..=self.rounds).map(round).collect();
            let each = |of: fn(&[Sample; 2]) -> f64| Vec::from_iter(rounds.iter().map(of));
            Row {
                case: case.to_owned(),
                direction,
                ours_mbit_s: median(&each(|[ours, _]| ours.mbit_s)),
                theirs_mbit_s: median(&each(|[_, theirs]| theirs.mbit_s)),
                ratio: median(&each(|[ours, theirs]| ours.mbit_s / theirs.mbit_s)),
                ours_samples: each(|[ours, _]| ours.mbit_s),
                theirs_samples: each(|[_, theirs]| theirs.mbit_s),
                ours_cpu_ns: each(|[ours, _]| ours.cpu_ns),
                theirs_cpu_ns: each(|[_, theirs]| theirs.cpu_ns),
            }
        })
    }

    /// An upload counts until the server has read everything and closed.
    fn transfer(&self, proxy: Proxy, is_upload: bool) -> Sample {
        let mut stream = self.connect(proxy.address);
        let mut buffer = vec![if is_upload { b'D' } else { b'S' }; 128 << 10];
        stream.write_all(&buffer[..1]).expect("the mode");
        let used = usage::process_time(proxy.pid);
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
        Sample {
            mbit_s: bytes as f64 * 8e-6 / began.elapsed().as_secs_f64(),
            cpu_ns: (usage::process_time(proxy.pid) - used).as_nanos() as f64 / bytes as f64,
        }
    }
}

fn print_table(report: &Report) {
    println!(
        "against {}; Mbit/s, and ns of CPU for each byte",
        report.haproxy
    );
    println!("case       direction     ours   theirs  ratio  our CPU  their CPU");
    for row in &report.rows {
        println!(
            "{:<10} {:<9} {:>8.0} {:>8.0} {:>6.2} {:>8.2} {:>10.2}",
            row.case,
            row.direction,
            row.ours_mbit_s,
            row.theirs_mbit_s,
            row.ratio,
            median(&row.ours_cpu_ns),
            median(&row.theirs_cpu_ns)
        );
    }
    if let Some(kib) = report.kib_per_idle_connection {
        println!("{kib:.1} KiB of resident memory per idle connection");
    }
}
