//! Measures the CPU cost of the connection history per session.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use ha_bench::load::{self, Work};
use ha_bench::proxies::{Carries, Proxy, SERVER_PORT, keep_journal};
use ha_bench::{echo, median};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::netns::Topology;
use ha_tests::turn::Turn;
use ha_tests::{guard, sys};

const USAGE: &str = "usage: bench-journal [--pairs N] [--seconds S]

Needs root (a network namespace). One worker on processor 0; load and server have processor 1. Each session is a new
connection with one small request, 64 at a time. Every second pair begins with the journal on. What the threads that
write it use is counted too.";

fn main() -> ExitCode {
    refuse_unknown(&["--pairs", "--seconds"], USAGE);
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let number =
        |name: &str, usual: f64| option(name).map_or(usual, |text| text.parse().expect("a number"));
    let pairs = number("--pairs", 10.0) as usize;
    let time = Duration::from_secs_f64(number("--seconds", 3.0));
    let topology = Topology::new(1, 0, Turn::Alone);
    let machine = topology.node(1);
    machine.sysctl("net/ipv4/tcp_max_tw_buckets", "5000");
    machine.sysctl("net/ipv4/ip_local_port_range", "1024 65000");
    let server = SocketAddr::from(([127, 0, 0, 1], SERVER_PORT));
    let inside = || {
        sys::enter_netns(machine.namespace()).expect("the namespace is there");
        sys::pin(&[1]).expect("processors exist");
        echo::serve(server, 1).expect("the server listens");
        let proxy = Proxy::ours(machine, Carries::Splicing, 1, &[0], server);
        // Microseconds for each session.
        let measure = |kept: bool| {
            keep_journal(machine, 1, kept);
            let before = proxy.cpu();
            let (rate, failures) = load::run(Work::Connections(64), proxy.address, time);
            assert_eq!(failures, 0);
            (proxy.cpu() - before).as_secs_f64() * 1e6 / (rate * time.as_secs_f64())
        };
        measure(true);
        let mut ratios = Vec::new();
        for pair in 0..pairs {
            let (with, without) = if pair % 2 == 0 {
                let without = measure(false);
                (measure(true), without)
            } else {
                (measure(true), measure(false))
            };
            println!(
                "with {with:.1} us, without {without:.1} us: {:.3}",
                with / without
            );
            ratios.push(with / without);
        }
        println!("median {:.3}", median(&ratios));
    };
    std::thread::scope(|scope| {
        scope
            .spawn(inside)
            .join()
            .expect("a benchmark does not panic")
    });
    ExitCode::SUCCESS
}
