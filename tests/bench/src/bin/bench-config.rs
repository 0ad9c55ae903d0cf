//! Measures how the time of the configuration commands grows with the number of services.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use ha_bench::{median, rotated};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::cluster::{Backend, Cluster, Config, Frontend, Timing, agent_program};
use ha_tests::guard;
use serde::Serialize;

const USAGE: &str = "usage: bench-config [--rounds N] [--output table|json]

Needs root (network namespaces). Starts two clusters of three nodes, with 100 and 1000 services of
three servers each, and times whole commands in turn on both. The services are sticky TCP services without
groups or health checks, and the times include a program's start. Exits with 1 if ten times as many
services take more than 12 times as long.";
const SERVICES: [u16; 2] = [100, 1000];
const GROWTH_MAX: f64 = 12.0;
const BOUND: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct Row {
    command: &'static str,
    /// The time of each round with 100 and with 1000 services.
    small_ms: Vec<f64>,
    large_ms: Vec<f64>,
    /// The median of the rounds' ratios.
    growth: f64,
}

/// A running cluster, with its leader and its configuration file.
struct Site {
    cluster: Cluster,
    leader: u8,
    file: String,
}

fn main() -> ExitCode {
    refuse_unknown(&["--rounds", "--output"], USAGE);
    let Ok(rounds @ 1..) = option("--rounds").map_or(Ok(5), |text| text.parse()) else {
        eprintln!("--rounds takes a number from 1\n{USAGE}");
        return ExitCode::from(2);
    };
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let sites = SERVICES.map(Site::start);
    let rows = [
        row("check", &sites, rounds, |site, _| site.check()),
        row("export", &sites, rounds, |site, _| {
            site.cli("export --haproxy")
        }),
        row("server add", &sites, rounds, |site, round| {
            let server = format!("service-{}/added-{round}", round % usize::from(SERVICES[0]));
            site.cli(&format!("server add {server} --node node-1 --port 9 --yes"));
        }),
    ];
    if option("--output").as_deref() == Some("json") {
        println!("{:#}", serde_json::json!(rows));
    } else {
        println!("command      100 services  1000 services  growth");
        for row in &rows {
            let (small, large) = (median(&row.small_ms), median(&row.large_ms));
            let Row {
                command, growth, ..
            } = row;
            println!("{command:<12} {small:>9.1} ms {large:>11.1} ms {growth:>7.1}");
        }
    }
    u8::from(rows.iter().any(|row| row.growth > GROWTH_MAX)).into()
}

fn row(command: &'static str, sites: &[Site; 2], rounds: usize, run: impl Fn(&Site, usize)) -> Row {
    let round = |number| {
        let times = rotated(number, sites.each_ref(), |site| {
            // The nodes finish applying the previous change meanwhile.
            std::thread::sleep(Duration::from_millis(500));
            let began = Instant::now();
            run(site, number);
            began.elapsed().as_secs_f64() * 1000.0
        });
        eprintln!("  {command}, round {number}: {times:.1?} ms");
        times
    };
    let times: Vec<[f64; 2]> = (1..=rounds).map(round).collect();
    let each = |of: fn(&[f64; 2]) -> f64| Vec::from_iter(times.iter().map(of));
    Row {
        command,
        small_ms: each(|[small, _]| *small),
        large_ms: each(|[_, large]| *large),
        growth: median(&each(|[small, large]| large / small)),
    }
}

impl Site {
    fn start(services: u16) -> Site {
        eprintln!("  starting a cluster with {services} services");
        let name = |number| format!("service-{number}");
        let frontend = |number: u16| Frontend {
            name: name(number),
            listeners: (10_000 + number).to_string(),
            backend: name(number),
            settings: String::new(),
        };
        // The servers have no health checks, whose load would grow with the services too.
        let sticky = "persistence = { by = \"client-ip\", expire = \"30m\" }\n";
        let backend = |number| Backend::on_nodes(&name(number), sticky, &[1, 2, 3]);
        let config = Config {
            timing: Timing::Wan,
            frontends: (0..services).map(frontend).collect(),
            backends: (0..services).map(backend).collect(),
            ..Config::simple(0, &[])
        };
        let cluster = Cluster::start_without_servers(config);
        cluster.wait_for_member(3);
        Site {
            leader: cluster.wait_for_agreed_owner(BOUND),
            file: cluster.write_config(&cluster.plan.config),
            cluster,
        }
    }

    fn check(&self) {
        self.run(&[&agent_program(), "check", "--cluster", &self.file]);
    }

    fn cli(&self, line: &str) {
        let launcher = self.cluster.cli_launcher(self.leader);
        let words = launcher.iter().map(String::as_str).chain(line.split(' '));
        self.run(&Vec::from_iter(words));
    }

    /// Waits without polling, which would round the shorter times up.
    fn run(&self, words: &[&str]) {
        let done = std::process::Command::new(words[0])
            .args(&words[1..])
            .output();
        let done = done.expect("the command starts");
        let why = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{words:?}: {why}");
    }
}
