//! Measures CPU time, memory, threads and wakeups of each node of an idle cluster.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use ha_bench::timing;
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::cluster::{Cluster, Plan, Timing, agent_program};
use ha_tests::guard;
use ha_tests::turn::Turn;
use ha_tests::usage::{Memory, Usage};
use serde::Serialize;

const USAGE: &str = "usage: bench-idle [--rounds N] [--seconds N] [--settle N] [--timing lan|wan|fast] [--output table|json]

Needs root (network namespaces). Runs three nodes, each with a server, and no client. After --settle seconds (10), it
measures --rounds consecutive rounds (5) of --seconds each (10). CPU time is in percent of one core.
Except with `fast`, exits with 1 if the leader and its watchdog use more than 1.5 %, a follower and its watchdog more
than 0.8 %, or an agent more than 30 MiB.";

/// Percent of a core, and MiB.
const LEADER_MAX: f64 = 1.5;
const FOLLOWER_MAX: f64 = 0.8;
const MEMORY_MAX: f64 = 30.0;

#[derive(Serialize)]
struct Row {
    node: String,
    role: &'static str,
    #[serde(flatten)]
    total: Sample,
    threads: usize,
    /// Percent of a core and wakeups per second, with the busiest thread first.
    by_thread: Vec<(String, f64, f64)>,
    rounds: Vec<Sample>,
}

/// The rates during a period, and the memory at its end.
#[derive(Serialize)]
struct Sample {
    cpu_percent: f64,
    /// The watchdog is a separate process.
    warden_cpu_percent: f64,
    rss_mib: f64,
    /// Excludes shared memory, such as the program's pages.
    private_mib: f64,
    anonymous_mib: f64,
    wakeups_per_second: f64,
}

/// The counters of one agent at one moment.
struct Reading {
    at: Instant,
    usage: Usage,
    memory: Memory,
}

fn main() -> ExitCode {
    refuse_unknown(
        &["--rounds", "--seconds", "--settle", "--timing", "--output"],
        USAGE,
    );
    let number = |name, default: u64| option(name).map_or(Ok(default), |text| text.parse());
    let (Ok(rounds @ 1..), Ok(seconds @ 1..), Ok(settle)) = (
        number("--rounds", 5),
        number("--seconds", 10),
        number("--settle", 10),
    ) else {
        eprintln!("--rounds and --seconds take a number from 1, and --settle from 0\n{USAGE}");
        return ExitCode::from(2);
    };
    let timing = timing();
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    agent_program();
    let rows = measure(
        timing,
        Duration::from_secs(settle),
        rounds,
        Duration::from_secs(seconds),
    );
    if option("--output").as_deref() == Some("json") {
        println!(
            "{}",
            serde_json::to_string_pretty(&rows).expect("plain data")
        );
    } else {
        print_table(&rows);
    }
    if timing == Timing::Fast || rows.iter().all(Row::is_modest) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Measures CPU time, not elapsed time, because the machine may be busy.
fn measure(timing: Timing, settle: Duration, rounds: u64, each: Duration) -> Vec<Row> {
    let cluster = Cluster::start(Plan {
        turn: Turn::Alone,
        ..Plan::timed(timing)
    });
    let leader = cluster.wait_for_agreed_owner(Duration::from_secs(20));
    eprintln!("node-{leader} leads; settling for {settle:?}, then {rounds} rounds of {each:?}");
    std::thread::sleep(settle);
    let pids = [1, 2, 3].map(|node| cluster.agent(node).pid());
    let mut readings = pids.map(|pid| vec![Reading::of(pid)]);
    for _ in 0..rounds {
        std::thread::sleep(each);
        for (pid, readings) in pids.into_iter().zip(&mut readings) {
            readings.push(Reading::of(pid));
        }
    }
    let rows = (1..=3).zip(readings).map(|(node, readings)| {
        let role = if node == leader { "leader" } else { "follower" };
        Row::of(format!("node-{node}"), role, &readings)
    });
    let rows = rows.collect();
    assert_eq!(
        cluster.wait_for_agreed_owner(Duration::from_secs(20)),
        leader,
        "leadership moved meanwhile: nothing was measured"
    );
    rows
}

fn percent(cpu: Duration, of: Duration) -> f64 {
    100.0 * cpu.as_secs_f64() / of.as_secs_f64()
}

impl Reading {
    fn of(pid: u32) -> Reading {
        Reading {
            at: Instant::now(),
            usage: Usage::of(pid),
            memory: Memory::of(pid),
        }
    }

    fn since(&self, before: &Reading) -> Sample {
        let (used, took) = (self.usage.since(&before.usage), self.at - before.at);
        let wakeups: u64 = used.threads.iter().map(|t| t.wakeups).sum();
        Sample {
            cpu_percent: percent(used.cpu, took),
            warden_cpu_percent: percent(used.children_cpu, took),
            rss_mib: self.memory.resident_mib,
            private_mib: self.memory.private_mib,
            anonymous_mib: self.memory.anonymous_mib,
            wakeups_per_second: wakeups as f64 / took.as_secs_f64(),
        }
    }
}

impl Row {
    fn of(node: String, role: &'static str, readings: &[Reading]) -> Row {
        let (first, last) = (&readings[0], &readings[readings.len() - 1]);
        let (used, took) = (last.usage.since(&first.usage), last.at - first.at);
        let by_thread = used.threads.iter().filter(|t| t.wakeups > 0).map(|t| {
            let wakeups = t.wakeups as f64 / took.as_secs_f64();
            (t.name.clone(), percent(t.cpu, took), wakeups)
        });
        Row {
            node,
            role,
            total: last.since(first),
            threads: used.threads.len(),
            by_thread: by_thread.collect(),
            rounds: readings.windows(2).map(|r| r[1].since(&r[0])).collect(),
        }
    }

    fn is_modest(&self) -> bool {
        let max = if self.role == "leader" {
            LEADER_MAX
        } else {
            FOLLOWER_MAX
        };
        let total = &self.total;
        total.cpu_percent + total.warden_cpu_percent <= max && total.rss_mib <= MEMORY_MAX
    }
}

fn print_table(rows: &[Row]) {
    println!(
        "{:<8} {:<9} {:>7} {:>8} {:>9} {:>12} {:>8} {:>10}",
        "node", "role", "cpu", "watchdog", "resident", "private", "threads", "wakeups/s"
    );
    for r in rows {
        println!(
            "{:<8} {:<9} {:>5.2} % {:>6.2} % {:>5.1} MiB {:>8.1} MiB {:>8} {:>10.0}",
            r.node,
            r.role,
            r.total.cpu_percent,
            r.total.warden_cpu_percent,
            r.total.rss_mib,
            r.total.private_mib,
            r.threads,
            r.total.wakeups_per_second
        );
    }
    for r in rows {
        println!("\n{} ({}), by thread:", r.node, r.role);
        for (name, cpu, wakeups) in &r.by_thread {
            println!("  {name:<16} {cpu:>5.2} % {wakeups:>8.1} wakeups/s");
        }
    }
}
