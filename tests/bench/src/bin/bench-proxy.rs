//! Compares the proxy with HAProxy on the same CPUs, in alternating short rounds.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use ha_bench::http::{self, Asks};
use ha_bench::load::{self, Work};
use ha_bench::proxies::{Carries, Peer, Proxy, SERVER_PORT};
use ha_bench::{direct_speed, echo, forwards_directly, median, rotated};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::netns::Topology;
use ha_tests::turn::Turn;
use ha_tests::{guard, sys};
use serde::Serialize;

const USAGE: &str = "usage: bench-proxy [--mode tcp|http] [--rounds N] [--seconds S] [--workers 1|2] [--only ours|theirs] [--work throughput|requests|connections] [--haproxy PATH] [--output table|json]
       bench-proxy --forward direct [other options except --mode and --only]

Needs root (a network namespace) and haproxy, as it is installed or named with --haproxy; it runs with
`option splice-auto`, and for throughput with `option splice-response` too, as its own experts configure it.
`copying` is HAProxy without them, for throughput only. With one worker the proxy has processor 0,
load and server have processor 1; with two everything shares both. Each round begins
with another side, and the ratio is the median of the rounds' ratios. `direct` is
without any proxy. `--mode http` has both read requests, and compares the time that 99 of 100 take as well. `per cpu` is units per second of processor time that the proxy used.

`--forward direct` compares direct mode with HAProxy. Client, balancer and server each have a network
namespace, nothing is pinned, and --workers sets HAProxy's threads.";

#[derive(Serialize)]
struct Row {
    workers: usize,
    work: &'static str,
    unit: &'static str,
    direct: f64,
    ours: Option<Side>,
    theirs: Option<Side>,
    /// The median ratio of ha-agent to HAProxy over all rounds.
    ratio: Option<f64>,
    /// The same per second of processor time.
    ratio_per_cpu: Option<f64>,
    /// The same for the 99th percentile of latency. Below 1 is better.
    ratio_p99: Option<f64>,
    copying: Option<Side>,
    /// The ratio of ha-agent to HAProxy without splice.
    ratio_copying: Option<f64>,
    rounds: Vec<Round>,
}

#[derive(Serialize)]
struct Round {
    ours: Option<Side>,
    theirs: Option<Side>,
    copying: Option<Side>,
    direct: Option<f64>,
}

#[derive(Serialize)]
struct Report {
    haproxy: Option<Against>,
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Against {
    version: String,
    settings: String,
}

#[derive(Clone, Copy, Serialize)]
struct Side {
    rate: f64,
    per_cpu: f64,
    /// HTTP only, otherwise 0.
    p99_us: f64,
    failures: u64,
}

fn main() -> ExitCode {
    refuse_unknown(
        &[
            "--rounds",
            "--seconds",
            "--workers",
            "--only",
            "--work",
            "--haproxy",
            "--output",
            "--mode",
            "--forward",
        ],
        USAGE,
    );
    let is_direct = forwards_directly(&["--mode", "--only"], USAGE);
    let http = match option("--mode").as_deref() {
        None | Some("tcp") => false,
        Some("http") => true,
        Some(other) => {
            eprintln!("--mode {other}: use tcp or http\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let only = option("--only").unwrap_or_default();
    let named = option("--haproxy");
    let mut tools = vec!["ip", "nft"];
    tools.extend((only != "ours" && named.is_none()).then_some("haproxy"));
    if !guard::ready(&tools) {
        return ExitCode::from(3);
    }
    let peer = (only != "ours").then(|| Peer::find(named.clone()));
    let Some(peer) = peer.map_or(Some(None), |found| found.map(Some)) else {
        eprintln!("--haproxy {}: no such program", named.unwrap_or_default());
        return ExitCode::from(2);
    };
    let rounds =
        option("--rounds").map_or(5, |text| text.parse().expect("--rounds takes a number"));
    let seconds =
        option("--seconds").map_or(2.0, |text| text.parse().expect("--seconds takes a number"));
    let time = Duration::from_secs_f64(seconds);
    let wanted = option("--workers");
    if let Some(peer) = peer.as_ref().filter(|_| is_direct) {
        let one = |text: String| vec![text.parse().expect("--workers takes a number")];
        let settings = direct_speed::Settings {
            threads: wanted.map_or(vec![1, 2], one),
            work: option("--work").unwrap_or_default(),
            rounds,
            time,
        };
        let report = direct_speed::measure(peer, &settings);
        match option("--output").as_deref() {
            Some("json") => println!(
                "{}",
                serde_json::to_string_pretty(&report).expect("plain data")
            ),
            _ => report.print_table(),
        }
        return ExitCode::SUCCESS;
    }
    let topology = Topology::new(1, 0, Turn::Alone);
    // Connections in `TIME_WAIT` would otherwise fill memory.
    topology
        .node(1)
        .sysctl("net/ipv4/tcp_max_tw_buckets", "5000");
    topology
        .node(1)
        .sysctl("net/ipv4/ip_local_port_range", "1024 65000");
    let rows: Vec<_> = [1, 2]
        .into_iter()
        .filter(|workers| {
            wanted
                .as_deref()
                .is_none_or(|text| text == workers.to_string())
        })
        .flat_map(|workers| {
            let sides = (only.as_str(), peer.as_ref());
            measure(&topology, workers, http, sides, rounds, time)
        })
        .collect();
    let haproxy = peer.map(|peer| Against {
        version: peer.version(),
        settings: Peer::settings(
            "WORKERS",
            ([127, 0, 0, 1], SERVER_PORT).into(),
            if http {
                Carries::Requests
            } else {
                Carries::Splicing
            },
            "ADDRESS",
        ),
    });
    match option("--output").as_deref() {
        Some("json") => println!(
            "{}",
            serde_json::to_string_pretty(&Report { haproxy, rows }).expect("plain data")
        ),
        _ => {
            if let Some(haproxy) = haproxy {
                println!("against {}, with\n\n{}", haproxy.version, haproxy.settings);
                if !http {
                    println!("and for throughput with `option splice-response`\n");
                }
            }
            print_table(&rows);
        }
    }
    ExitCode::SUCCESS
}

fn measure(
    topology: &Topology,
    workers: usize,
    http: bool,
    (only, peer): (&str, Option<&Peer>),
    rounds: usize,
    time: Duration,
) -> Vec<Row> {
    let machine = topology.node(1);
    let (proxy_cpus, load_cpus): (&[usize], &[usize]) = if workers == 1 {
        (&[0], &[1])
    } else {
        (&[0, 1], &[0, 1])
    };
    let server = SocketAddr::from(([127, 0, 0, workers as u8], SERVER_PORT));
    let namespace = machine.namespace().to_owned();
    // The load and server threads inherit the namespace and the CPU affinity.
    let inside = || {
        sys::enter_netns(&namespace).expect("the namespace is there");
        sys::pin(load_cpus).expect("processors exist");
        let serves = if http { http::serve } else { echo::serve };
        serves(server, workers).expect("the server listens");
        let usual = if http {
            Carries::Requests
        } else {
            Carries::Splicing
        };
        let ours =
            (only != "theirs").then(|| Proxy::ours(machine, usual, workers, proxy_cpus, server));
        let theirs = |carries| {
            peer.map(|peer| Proxy::theirs(machine, peer, carries, workers, proxy_cpus, server))
        };
        let wanted = option("--work");
        let works = works(http).into_iter().filter(|(_, name, ..)| {
            wanted
                .as_deref()
                .is_none_or(|wanted| name.ends_with(wanted))
        });
        let rows = works.map(|(load, name, unit, scale)| {
            let (theirs, copying) = match load {
                Load::Bytes(Work::Download(_)) => (theirs(Carries::AlwaysSplicing), theirs(Carries::Copying)),
                _ => (theirs(usual), None),
            };
            let [ours, theirs, copying] = [&ours, &theirs, &copying]
                .map(|proxy| proxy.as_ref().map(|proxy| (proxy.address, Some(proxy))));
            let sides = [ours, copying, theirs, Some((server, None))];
            let mut pairs = vec![];
            for round in 1..=rounds {
                let [ours, copying, theirs, direct] =
                    rotated(round, sides, |side| Some(one(side?, load, time, scale)));
                let pair = [ours, theirs, copying, direct];
                let shown = pair.map(|side| side.map_or("-".into(), |side: Side| format!("{:.0}", side.rate)));
                eprintln!("  {workers} worker(s), {name}, round {round}/{rounds}: ours {} theirs {} {unit}", shown[0], shown[1]);
                pairs.push(pair);
            }
            row(workers, name, unit, &pairs)
        });
        rows.collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        scope
            .spawn(inside)
            .join()
            .expect("a benchmark does not panic")
    })
}

#[derive(Clone, Copy)]
enum Load {
    Bytes(Work),
    Requests(Asks),
}

impl Load {
    fn run(self, to: SocketAddr, time: Duration) -> http::Answered {
        match self {
            Load::Requests(asks) => http::run(asks, to, time),
            Load::Bytes(work) => {
                let (rate, failures) = load::run(work, to, time);
                let p99_us = 0.0;
                http::Answered {
                    rate,
                    p99_us,
                    failures,
                }
            }
        }
    }
}

/// The workloads, each with its name, its unit and the divisor for that unit.
fn works(http: bool) -> Vec<(Load, &'static str, &'static str, f64)> {
    if http {
        return vec![
            (
                Load::Requests(Asks::Kept(64)),
                "kept connections",
                "1/s",
                1.0,
            ),
            (Load::Requests(Asks::New(64)), "new connections", "1/s", 1.0),
        ];
    }
    vec![
        (Load::Bytes(Work::Download(16)), "throughput", "MB/s", 1e6),
        (
            Load::Bytes(Work::Requests(64)),
            "small requests",
            "1/s",
            1.0,
        ),
        (
            Load::Bytes(Work::Connections(64)),
            "new connections",
            "1/s",
            1.0,
        ),
    ]
}

fn one((to, proxy): (SocketAddr, Option<&Proxy>), load: Load, time: Duration, scale: f64) -> Side {
    let cpu = || proxy.map(Proxy::cpu).unwrap_or_default();
    let before = cpu();
    let found = load.run(to, time);
    let used = (cpu() - before).as_secs_f64() / time.as_secs_f64();
    Side {
        rate: found.rate / scale,
        per_cpu: found.rate / scale / used.max(0.01),
        p99_us: found.p99_us,
        failures: found.failures,
    }
}

fn row(workers: usize, work: &'static str, unit: &'static str, pairs: &[[Option<Side>; 4]]) -> Row {
    let side = |index: usize| {
        let rounds: Vec<_> = pairs.iter().filter_map(|pair| pair[index]).collect();
        let middle =
            |value: fn(&Side) -> f64| median(&rounds.iter().map(value).collect::<Vec<_>>());
        let failures = rounds.iter().map(|side| side.failures).sum();
        (!rounds.is_empty()).then(|| Side {
            rate: middle(|s| s.rate),
            per_cpu: middle(|s| s.per_cpu),
            p99_us: middle(|s| s.p99_us),
            failures,
        })
    };
    let ratio = |other: usize, value: fn(&Side) -> f64| {
        let both = pairs
            .iter()
            .filter_map(|pair| pair[0].as_ref().zip(pair[other].as_ref()));
        let ratios: Vec<_> = both
            .map(|(ours, theirs)| value(ours) / value(theirs))
            .collect();
        (!ratios.is_empty()).then(|| median(&ratios))
    };
    let round = |&[ours, theirs, copying, direct]: &[Option<Side>; 4]| Round {
        ours,
        theirs,
        copying,
        direct: direct.map(|side| side.rate),
    };
    Row {
        workers,
        work,
        unit,
        direct: side(3).map_or(0.0, |side| side.rate),
        rounds: pairs.iter().map(round).collect(),
        ours: side(0),
        theirs: side(1),
        ratio: ratio(1, |s| s.rate),
        ratio_per_cpu: ratio(1, |s| s.per_cpu),
        ratio_p99: ratio(1, |s| s.p99_us).filter(|r| r.is_finite()),
        copying: side(2),
        ratio_copying: ratio(2, |s| s.rate),
    }
}

fn print_table(rows: &[Row]) {
    println!(
        "{:<7} {:<16} {:<5} {:>9} {:>9} {:>9} {:>6} {:>13} {:>13} {:>6} {:>9} {:>9} {:>6}",
        "workers",
        "work",
        "unit",
        "direct",
        "ours",
        "theirs",
        "ratio",
        "ours/cpu",
        "theirs/cpu",
        "ratio",
        "failures",
        "copying",
        "ratio"
    );
    for row in rows {
        let show = |value: Option<f64>, digits: usize| {
            value.map_or("-".into(), |value| format!("{value:.digits$}"))
        };
        let failures =
            |side: Option<Side>| side.map_or("-".into(), |side| side.failures.to_string());
        println!(
            "{:<7} {:<16} {:<5} {:>9.0} {:>9} {:>9} {:>6} {:>13} {:>13} {:>6} {:>9} {:>9} {:>6}",
            row.workers,
            row.work,
            row.unit,
            row.direct,
            show(row.ours.map(|s| s.rate), 0),
            show(row.theirs.map(|s| s.rate), 0),
            show(row.ratio, 2),
            show(row.ours.map(|s| s.per_cpu), 0),
            show(row.theirs.map(|s| s.per_cpu), 0),
            show(row.ratio_per_cpu, 2),
            format!("{}/{}", failures(row.ours), failures(row.theirs)),
            show(row.copying.map(|s| s.rate), 0),
            show(row.ratio_copying, 2),
        );
        if let Some(ratio) = row.ratio_p99 {
            let p99 = |side: Option<Side>| side.map_or(0.0, |side| side.p99_us);
            println!(
                "        99 of 100 within: ours {:.0} us, theirs {:.0} us, ratio {ratio:.2}",
                p99(row.ours),
                p99(row.theirs)
            );
        }
    }
}
