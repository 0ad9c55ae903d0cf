//! Compares ha-agent with keepalived and HAProxy in the routine events of a print site.

mod balancers;
mod devices;
mod events;
mod faults;

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::cluster::{Timing, agent_program, cli_program};
use ha_tests::{guard, process, sys};
use serde_json::json;

use devices::{EVERY_KIND, INTERVAL, Impact, NORMAL_GAP};
use events::{EVENTS, Event, KINDS};

const USAGE: &str = "usage: bench-site [--only EVENT[,EVENT...]] [--jobs N] [--warmup 20s|2m|...] [--output table|json]

Needs root (network namespaces), keepalived and HAProxy. Each event runs once on each system, on
fresh machines, with --jobs runs at a time (default 3). --warmup (default 2m) applies to ha-agent;
HAProxy has no such setting. clock-step needs libfaketime. The exit code is 1 if a run fails.

The events with pair- in their name have two servers, and the others three. The kinds-* events have
every kind of device. --only also takes a prefix, as in 'kinds-*'.";

/// The reference system is last.
const SYSTEMS: [(&str, Option<Timing>); 3] = [
    ("lan", Some(Timing::Lan)),
    ("wan", Some(Timing::Wan)),
    ("theirs", None),
];
/// A smaller difference in downtime is within the resolution of the polls.
const TOLERANCE_MS: f64 = 500.0;

type Cell = Result<Impact, String>;

fn main() -> ExitCode {
    let names = EVENTS.map(|(name, _)| name);
    let usage = format!("{USAGE}\n\nEvents: {}", names.join(", "));
    refuse_unknown(&["--only", "--jobs", "--warmup", "--output"], &usage);
    let events: Vec<(&str, Event)> = parsed("--only", "*", |text| {
        let groups: Option<Vec<_>> = text.split(',').map(matching).collect();
        Some(groups?.concat())
    });
    let jobs = parsed("--jobs", "3", |text| {
        text.parse::<usize>().ok().filter(|&jobs| jobs > 0)
    });
    let warmup = parsed("--warmup", "2m", duration);
    let is_json = parsed("--output", "table", |text| {
        matches!(text, "table" | "json").then_some(text == "json")
    });
    if !guard::ready(&["ip", "nft", "keepalived", "haproxy"]) {
        return ExitCode::from(3);
    }
    // Report a missing program once, and not in every run.
    agent_program();
    cli_program();
    process::own_program("sample-server");
    sys::open_files_max(20_000).expect("the open file limit can be raised");

    let cells = run(&events, jobs, warmup);
    let names = events.iter().map(|event| event.0);
    let rows = Vec::from_iter(names.zip(cells.chunks(SYSTEMS.len())));
    match is_json {
        true => print_json(&rows),
        false => print_table(&rows, warmup),
    }
    ExitCode::from(u8::from(cells.iter().any(Result::is_err)))
}

/// The events with this name, or with this prefix before a `*`. `None` if there are none.
fn matching(pattern: &str) -> Option<Vec<(&'static str, Event)>> {
    let mut events = EVENTS.to_vec();
    events.retain(|&(name, _)| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    });
    (!events.is_empty()).then_some(events)
}

/// Exits with a message if the option's value is invalid.
fn parsed<T>(name: &str, default: &str, parse: impl Fn(&str) -> Option<T>) -> T {
    let text = option(name).unwrap_or_else(|| default.into());
    parse(&text).unwrap_or_else(|| {
        eprintln!("{name} {text}: invalid value, see --help");
        std::process::exit(2)
    })
}

fn duration(text: &str) -> Option<Duration> {
    let (number, unit) = match text.strip_suffix('m') {
        Some(minutes) => (minutes, 60),
        None => (text.strip_suffix('s').unwrap_or(text), 1),
    };
    Some(Duration::from_secs(unit) * number.parse::<u32>().ok()?)
}

/// Runs in batches, so that the next event's setup does not disturb a measurement.
fn run(events: &[(&'static str, Event)], jobs: usize, warmup: Duration) -> Vec<Cell> {
    let timeout = warmup + Duration::from_secs(60);
    let runs = Vec::from_iter(events.iter().flat_map(|&e| SYSTEMS.map(|s| (e, s))));
    let mut cells = Vec::new();
    for batch in runs.chunks(jobs) {
        let began = Instant::now();
        let mut threads = Vec::new();
        for &((name, event), (system, timing)) in batch {
            let label = format!("{name}, {system}");
            let measure = move || {
                let (nodes, clients) = events::machines(name);
                let balancer = balancers::create(nodes, clients, timing, warmup);
                events::measure(balancer, name, event, timeout)
            };
            let handle = thread::Builder::new().name(label.clone()).spawn(measure);
            threads.push((label, handle.expect("a thread starts")));
        }
        for (label, handle) in threads {
            let cell: Cell = handle.join().map_err(|panic| {
                let literal = panic.downcast_ref::<&str>().map(|&text| text.to_owned());
                let formatted = panic.downcast_ref::<String>().cloned();
                formatted.or(literal).unwrap_or_default()
            });
            eprintln!(
                "{label:<32}{}  after {:.0?}",
                columns(&cell),
                began.elapsed()
            );
            cells.push(cell);
        }
    }
    cells
}

/// The figures of one event in which ha-agent is worse, such as `wan downtime`.
fn losses(row: &[Cell]) -> Vec<String> {
    let [ours @ .., Ok(theirs)] = row else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for ((system, _), cell) in SYSTEMS.iter().zip(ours) {
        let Ok(ours) = cell else {
            found.push(format!("{system} failed"));
            continue;
        };
        let extra_ms = ours.downtime_ms - theirs.downtime_ms;
        for (figure, is_worse) in [
            ("downtime", extra_ms > TOLERANCE_MS),
            ("cut", ours.cut_jobs > theirs.cut_jobs),
            ("moved", ours.moved_devices > theirs.moved_devices),
        ] {
            found.extend(is_worse.then(|| format!("{system} {figure}")));
        }
    }
    found
}

fn columns(cell: &Cell) -> String {
    let Ok(impact) = cell else {
        return format!(" | {:<26}", "FAILED");
    };
    let (worst, mean) = (impact.downtime_ms / 1e3, impact.mean_downtime_ms / 1e3);
    let (cut, moved) = (impact.cut_jobs, impact.moved_devices);
    format!(" | {worst:>6.1} s {mean:>5.1} s {cut:>3} {moved:>5}")
}

fn print_table(rows: &[(&str, &[Cell])], warmup: Duration) {
    let titles = ["ha-agent lan", "ha-agent wan", "keepalived + HAProxy"];
    let titles = titles.map(|title| format!(" | {title:<26}")).concat();
    let headings = " | downtime    mean cut moved".repeat(SYSTEMS.len());
    println!("{:<24}{titles} |\n{:<24}{headings} | we lose", "", "event");
    for &(event, row) in rows {
        let figures: String = row.iter().map(columns).collect();
        println!("{event:<24}{figures} | {}", losses(row).join(", "));
        if event.starts_with(KINDS) {
            print_kinds(row);
        }
    }
    println!(
        "downtime: total time without service of the worst device: the sum of its gaps between replies above {NORMAL_GAP:?}, each less the normal {INTERVAL:?} (within {TOLERANCE_MS} ms is a tie); mean: the same, averaged over the active devices; cut: jobs that were reset or timed out; moved: devices, of 3 (kinds-*: 6) per server running at the start, that another server answered"
    );
    println!("ha-agent: on_quorum_loss = \"serve\", warmup = \"{warmup:?}\"");
}

fn print_kinds(row: &[Cell]) {
    for kind in EVERY_KIND {
        let column = |cell: &Cell| match cell {
            Ok(impact) => format!(
                " | {:>6.1} {:<19}",
                impact.downtime_ms_by_kind[kind] / 1e3,
                "s"
            ),
            Err(_) => columns(cell),
        };
        let figures: String = row.iter().map(column).collect();
        let name = format!("{kind:?}").to_lowercase();
        println!("  {name:<22}{figures} |");
    }
}

fn print_json(rows: &[(&str, &[Cell])]) {
    let mut all = json!({});
    for &(event, row) in rows {
        for (&(system, _), cell) in SYSTEMS.iter().zip(row) {
            all[system][event] = match cell {
                Ok(impact) => json!(impact),
                Err(error) => json!({ "error": error }),
            };
        }
        all["losses"][event] = json!(losses(row));
    }
    println!("{all:#}");
}
