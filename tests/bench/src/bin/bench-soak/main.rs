//! Checks that memory, descriptors, threads and disk use level off under changes and failovers.

mod report;
mod resources;
mod workload;

use std::process::ExitCode;
use std::time::Instant;

use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::guard;
use report::{Report, Round};
use resources::Monitor;
use workload::Workload;

const USAGE: &str = "usage: bench-soak [--rounds N] [--changes N] [--clients N] [--servers N] [--output table|json]

Runs three agents without a restart, and records the peak memory and disk use of each round, and its lowest
number of descriptors and threads. Needs root.

  --rounds N    3 to 1000, default 18. Each has a planned move and a failover.
  --changes N   configuration changes per round, 1 to 1000, default 40. Each renames a service and its servers.
  --clients N   new clients per round, 1 to 2000, default 1200. Their sticky sessions expire after 2 s.
  --servers N   servers of the renamed service, 1 to 4000, default 30. The file also has 100 kB of comments.

The first third of the rounds is the warm-up. Exits with 1 if the last third uses more than the middle third plus
a tolerance, or if a node did not compact its Raft log in both.";

fn main() -> ExitCode {
    refuse_unknown(
        &[
            "--rounds",
            "--changes",
            "--clients",
            "--servers",
            "--output",
        ],
        USAGE,
    );
    let count = number("--rounds", 3, 1000, 18);
    let size = workload::Size {
        changes: number("--changes", 1, 1000, 40),
        clients: number("--clients", 1, 2000, 1200),
        servers: number("--servers", 1, 4000, 30),
    };
    let is_json = match option("--output").as_deref() {
        None | Some("table") => false,
        Some("json") => true,
        Some(other) => refuse(&format!("--output {other}: use table or json")),
    };
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let mut workload = Workload::start(size);
    let mut monitor = Monitor::of(&workload.cluster);
    let began = Instant::now();
    let rounds = Vec::from_iter((1..=count).map(|number| {
        let nodes = monitor.during(|| workload.round(number));
        let round = Round { nodes };
        eprintln!(
            "round {number} of {count}, {:.0?}: {round}",
            began.elapsed()
        );
        round
    }));
    let report = Report::new(began.elapsed(), workload.totals, rounds);
    if is_json {
        println!(
            "{}",
            serde_json::to_string_pretty(&report).expect("plain data")
        );
    } else {
        report.print_table();
    }
    for problem in &report.problems {
        eprintln!("{problem}");
    }
    ExitCode::from(u8::from(!report.levels_off))
}

fn number(name: &str, min: u32, max: u32, default: u32) -> u32 {
    option(name).map_or(default, |text| {
        let valid = text.parse().ok().filter(|n| (min..=max).contains(n));
        valid.unwrap_or_else(|| refuse(&format!("{name} {text}: use {min} to {max}")))
    })
}

fn refuse(why: &str) -> ! {
    eprintln!("{why}\n{USAGE}");
    std::process::exit(2)
}
