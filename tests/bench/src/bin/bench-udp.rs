//! Compares the UDP throughput of the proxy with nginx and with no proxy.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use ha_bench::proxies::{Carries, Proxy, SERVER_PORT};
use ha_bench::{echo, exchanges, median};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::netns::Topology;
use ha_tests::turn::Turn;
use ha_tests::{guard, sys};

const USAGE: &str = "usage: bench-udp [--rounds N] [--seconds S]

Needs root (a network namespace) and nginx with its stream module. One worker each, on processor 0; load and server
have processor 1. 64 bytes; FLOWSxWINDOW are flows and open questions of each. A round measures ours, theirs and
direct; ratios are the median of the rounds' ratios. `per cpu` is exchanges per second of processor time that the
proxy used.";

/// The number of flows, and the open requests per flow.
const LOADS: [(usize, usize); 3] = [(1, 64), (64, 1), (64, 8)];

fn main() -> ExitCode {
    refuse_unknown(&["--rounds", "--seconds"], USAGE);
    if !guard::ready(&["ip", "nft", "nginx"]) {
        return ExitCode::from(3);
    }
    let number =
        |name: &str, usual: f64| option(name).map_or(usual, |text| text.parse().expect("a number"));
    let (rounds, seconds) = (number("--rounds", 5.0) as usize, number("--seconds", 2.0));
    let time = Duration::from_secs_f64(seconds);
    let topology = Topology::new(1, 0, Turn::Alone);
    let machine = topology.node(1);
    let server = SocketAddr::from(([127, 0, 0, 1], SERVER_PORT));
    let inside = || {
        sys::enter_netns(machine.namespace()).expect("the namespace is there");
        sys::pin(&[1]).expect("processors exist");
        echo::serve(server, 1).expect("the server listens");
        exchanges::serve(server).expect("the server listens");
        let ours = Proxy::ours(machine, Carries::Splicing, 1, &[0], server);
        let theirs = Proxy::nginx(machine, &[0], server);
        println!(
            "{:<6} {:>9} {:>9} {:>9} {:>11} {:>11} {:>10} {:>10} {:>8}",
            "load",
            "direct",
            "ours",
            "nginx",
            "ours/direct",
            "ours/nginx",
            "ours/cpu",
            "nginx/cpu",
            "lost"
        );
        for load in LOADS {
            let rounds: Vec<[Measured; 3]> = (0..rounds)
                .map(|_| {
                    let direct = measure(None, server, load, time);
                    let [ours, theirs] =
                        [&ours, &theirs].map(|p| measure(Some(p), p.address, load, time));
                    [direct, ours, theirs]
                })
                .collect();
            let of = |value: &dyn Fn(&[Measured; 3]) -> f64| {
                median(&rounds.iter().map(value).collect::<Vec<_>>())
            };
            let lost: u64 = rounds.iter().map(|r| r[1].lost).sum();
            println!(
                "{:<6} {:>9.0} {:>9.0} {:>9.0} {:>11.2} {:>11.2} {:>10.0} {:>10.0} {lost:>8}",
                format!("{}x{}", load.0, load.1),
                of(&|r| r[0].rate),
                of(&|r| r[1].rate),
                of(&|r| r[2].rate),
                of(&|r| r[1].rate / r[0].rate),
                of(&|r| r[1].rate / r[2].rate),
                of(&|r| r[1].per_cpu),
                of(&|r| r[2].per_cpu),
            );
        }
    };
    std::thread::scope(|scope| {
        let ran = scope.spawn(inside);
        ran.join().expect("a benchmark does not panic");
    });
    ExitCode::SUCCESS
}

struct Measured {
    rate: f64,
    per_cpu: f64,
    lost: u64,
}

fn measure(
    proxy: Option<&Proxy>,
    at: SocketAddr,
    load: (usize, usize),
    time: Duration,
) -> Measured {
    let used = || proxy.map_or(Duration::ZERO, Proxy::cpu);
    let before = used();
    let (rate, lost) = exchanges::run(at, load, time).expect("sockets");
    let used = (used() - before).as_secs_f64() / time.as_secs_f64();
    Measured {
        rate,
        per_cpu: rate / used.max(0.01),
        lost,
    }
}
