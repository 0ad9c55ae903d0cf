//! Compares the failover downtime of ha-agent with that of keepalived and HAProxy.

use std::collections::BTreeMap;
use std::process::ExitCode;

use ha_bench::faults::{Fault, Results, Series, series};
use ha_bench::{forwards_directly, is_enabled, survival, timing};
use ha_tests::application::{self, Applications, Waits};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::cluster::{Cluster, Config, Plan, Timing, agent_program};
use ha_tests::peer::{self, Adverts, Peer, Tuning};
use ha_tests::system::System;
use ha_tests::turn::Turn;
use ha_tests::{guard, survivor, sys};

const USAGE: &str = "usage: bench-failover [--runs N] [--timing lan|wan|fast] [--vip kernel|packet] [--only ours|theirs] \
[--fault machine-lost|process-killed|process-stopped|graceful-move|application-stopped|application-stopped-port-silent|owner] [--output table|json]
                      [--exclusive yes|no] [--quorum yes|no]
       bench-failover --connections N [--peer-runs N] [other options except --exclusive and --quorum]
       bench-failover --forward direct [--connections N] [--peer-runs N] [other options except --vip, --exclusive and --quorum]

Needs root (network namespaces). The gap is the longest time between the starts of
two consecutive successful connections of a client that makes one every 5 ms.
theirs: keepalived (advert_int 1, or 0.1 with --timing fast) + HAProxy.
With --vip packet, ours is packet mode and theirs is ha-agent in kernel mode.
--fault owner selects the first four faults. --exclusive no lets other benchmarks run meanwhile.
With --quorum no, these faults hit one of two agents with on_quorum_loss = \"serve\".

The application faults stop a sticky device's server, and the gap is the device's wait for another.
Both systems then have the settings of the paragon profile.

With --connections, that many connections through the proxy stay open during --runs planned moves,
and the lost ones are counted. Theirs is then always keepalived + HAProxy.

With --forward direct, 1000 connections (or --connections) stay open through --runs deaths of the
VIP owner and as many planned moves. The deaths take the three kinds in turn. Theirs gets
--peer-runs of each, at most 6 by default. The exit code is 1 if ours loses a connection to a
running server, corrupts a byte, or lets two nodes answer for the VIP.";

fn main() -> ExitCode {
    refuse_unknown(
        &[
            "--runs",
            "--timing",
            "--vip",
            "--only",
            "--fault",
            "--output",
            "--forward",
            "--connections",
            "--peer-runs",
            "--exclusive",
            "--quorum",
        ],
        USAGE,
    );
    let is_direct = forwards_directly(&["--vip"], USAGE);
    let counts_connections = is_direct || option("--connections").is_some();
    let foreign: &[&str] = if counts_connections {
        &["--exclusive", "--quorum"]
    } else {
        &["--peer-runs"]
    };
    if let Some(name) = foreign.iter().find(|name| option(name).is_some()) {
        eprintln!("{name} does not apply to this measurement\n{USAGE}");
        return ExitCode::from(2);
    }
    if !guard::ready(&["ip", "nft"]) {
        return ExitCode::from(3);
    }
    let runs = option("--runs").map_or(10, |text| text.parse().expect("--runs takes a number"));
    let is_packet = option("--vip").as_deref() == Some("packet");
    let our_vip = if is_packet { "packet" } else { "kernel" };
    let timing = timing();
    let only = option("--only");
    let wanted = option("--fault");
    let mut faults: Vec<_> = Fault::ALL
        .into_iter()
        .filter(|fault| {
            wanted
                .as_deref()
                .is_none_or(|name| name == fault.name() || name == "owner")
        })
        .collect();

    let mut stops = application::FAULTS.to_vec();
    stops.retain(|(fault, _)| wanted.as_deref().is_none_or(|name| name == *fault));
    if faults.is_empty() && stops.is_empty() {
        eprintln!("name a known --fault\n{USAGE}");
        return ExitCode::from(2);
    }
    if only.as_deref() != Some("theirs") {
        // Fail now, and not after half an hour of the reference system's runs.
        agent_program();
    }
    let adverts = if timing == Timing::Fast {
        Adverts::Fast
    } else {
        Adverts::Default
    };
    if counts_connections {
        let config = if is_direct {
            Config::direct(peer::PORT, &[1, 2, 3])
        } else {
            // A proxy's connections die with it.
            faults.retain(|fault| *fault == Fault::GracefulMove);
            Config::simple(peer::PORT, &[1, 2, 3])
        };
        let plan = Plan {
            vip: our_vip,
            ports: vec![peer::PORT],
            config: Config { timing, ..config },
            ..Plan::default()
        };
        return measure_survival(plan, adverts, &faults, runs);
    }
    let turn = match is_enabled("--exclusive") {
        true => Turn::Alone,
        false => Turn::BesideOthers,
    };
    let mut results = BTreeMap::<&str, Results>::new();
    let mut waits = BTreeMap::new();
    // The `vip` of ha-agent, or `None` for keepalived and HAProxy.
    let systems = [
        ("theirs", is_packet.then_some("kernel")),
        ("ours", Some(our_vip)),
    ];
    for (name, vip) in systems {
        if only.as_deref().is_some_and(|only| only != name) {
            continue;
        }
        if let (None, Err(missing)) = (vip, peer::available()) {
            eprintln!("{name}: left out, {missing}");
            continue;
        }
        let start = |plan, tuning| -> Box<dyn Applications> {
            match vip {
                Some(vip) => Box::new(Cluster::start(Plan { vip, turn, ..plan })),
                None => Box::new(Peer::tuned(3, adverts, tuning, turn)),
            }
        };
        if !faults.is_empty() {
            let mut plan = match is_enabled("--quorum") {
                true => Plan::timed(timing),
                false => survivor::plan(2, "kernel"),
            };
            plan.config.timing = timing;
            let mut system = start(plan, Tuning::Fast);
            results.insert(name, measure(&mut *system, &faults, runs));
        }
        for &(fault, is_silent) in &stops {
            let mut system = start(application::vendor_plan(timing), Tuning::Vendor);
            waits.insert(
                (fault, name),
                application::measure(&mut *system, is_silent, runs),
            );
        }
    }
    if option("--output").as_deref() == Some("json") {
        let mut all = serde_json::json!(results);
        for ((fault, system), found) in &waits {
            all[system][fault] = serde_json::json!(found);
        }
        println!("{all:#}");
    } else {
        print_table(&results, &faults, &waits);
    }
    let violated = results
        .get("ours")
        .is_some_and(|ours| ours.values().any(|series| series.two_owners > 0));
    if violated {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

/// `--connections` and `--forward direct`.
fn measure_survival(plan: Plan, adverts: Adverts, faults: &[Fault], runs: usize) -> ExitCode {
    let number = |name: &str, usual: usize| {
        let parse = |text: String| {
            text.parse()
                .unwrap_or_else(|_| panic!("{name} takes a number"))
        };
        option(name).map_or(usual, parse)
    };
    let (connections, peer_runs) = (
        number("--connections", 1000),
        number("--peer-runs", runs.min(6)),
    );
    // HAProxy's `maxconn` is 8000.
    if faults.is_empty() || runs == 0 || !(1..=5000).contains(&connections) {
        eprintln!(
            "name a --fault that this mode survives, at least one run, and 1 to 5000 connections\n{USAGE}"
        );
        return ExitCode::from(2);
    }
    sys::open_files_max(20_000).expect("the open file limit can be raised");
    let measure = |system: &mut dyn System, runs| {
        survival::measure(
            system,
            connections as u32,
            &survival::schedule(faults, runs),
        )
    };
    let (only, mut results) = (option("--only").unwrap_or_default(), BTreeMap::new());
    if only != "theirs" {
        let mut cluster = Cluster::start(plan);
        results.insert("ours", measure(&mut cluster, runs));
    }
    match peer::available() {
        _ if only == "ours" => {}
        Ok(()) => _ = results.insert("theirs", measure(&mut Peer::start(3, adverts), peer_runs)),
        Err(missing) => eprintln!("theirs: left out, {missing}"),
    }
    match option("--output").as_deref() {
        Some("json") => println!(
            "{}",
            serde_json::to_string_pretty(&results).expect("plain data")
        ),
        _ => survival::print_table(&results),
    }
    let mut ours = results.get("ours").into_iter().flat_map(BTreeMap::values);
    match ours.all(survival::Series::is_faultless) {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

fn measure(system: &mut dyn System, faults: &[Fault], runs: usize) -> Results {
    eprintln!("{}", system.name());
    faults
        .iter()
        .map(|&fault| (fault.name().to_owned(), series(system, fault, runs)))
        .collect()
}

fn print_table(
    results: &BTreeMap<&str, Results>,
    faults: &[Fault],
    waits: &BTreeMap<(&str, &str), Waits>,
) {
    let head = [
        "fault",
        "system",
        "runs",
        "gap median",
        "p99",
        "max",
        "trouble",
        "gone max",
        "failed",
        "no connect",
        "two holders",
    ];
    let row = |cells: [String; 11]| {
        let [fault, system, runs, rest @ ..] = cells;
        println!(
            "{fault:<31} {system:<7} {runs:>5} {}",
            rest.map(|cell| format!("{cell:>12}")).concat()
        );
    };
    row(head.map(String::from));
    let ms = |value: f64| format!("{value:.1} ms");
    for fault in faults {
        let of = |system: &str| {
            results
                .get(system)
                .and_then(|found| found.get(fault.name()))
        };
        let name = || fault.name().to_owned();
        for (system, found) in ["ours", "theirs"]
            .into_iter()
            .filter_map(|system| Some((system, of(system)?)))
        {
            let (gap, count) = (found.gap, found.runs.len().to_string());
            let counts = [found.failed, found.never_connected, found.two_owners]
                .map(|count| count.to_string());
            let [failed, never, two] = counts;
            let gone = if found.kept > 0 {
                format!("kept {}x", found.kept)
            } else {
                ms(found.gone.max)
            };
            row([
                name(),
                system.into(),
                count,
                ms(gap.median),
                ms(gap.p99),
                ms(gap.max),
                ms(found.disruption.median),
                gone,
                failed,
                never,
                two,
            ]);
        }
        if let (Some(ours), Some(theirs)) = (of("ours"), of("theirs")) {
            let ratio = |value: fn(&Series) -> f64| format!("{:.1}x", value(theirs) / value(ours));
            let (median, p99, max) = (
                ratio(|s| s.gap.median),
                ratio(|s| s.gap.p99),
                ratio(|s| s.gap.max),
            );
            let disruption = ratio(|s| s.disruption.median);
            row([
                name(),
                "ratio".into(),
                String::new(),
                median,
                p99,
                max,
                disruption,
                String::new(),
                String::new(),
                String::new(),
                String::new(),
            ]);
        }
    }
    for (&(fault, system), found) in waits {
        let short_row = |system: &str, runs, [median, p99, max]: [String; 3], failed| {
            let mut cells = [
                fault.into(),
                system.into(),
                runs,
                median,
                p99,
                max,
                String::new(),
                String::new(),
                failed,
            ]
            .into_iter();
            row(std::array::from_fn(|_| cells.next().unwrap_or_default()));
        };
        let figures = |of: &Waits| [of.wait.median, of.wait.p99, of.wait.max];
        short_row(
            system,
            found.runs.to_string(),
            figures(found).map(ms),
            found.failed.to_string(),
        );
        if let ("theirs", Some(ours)) = (system, waits.get(&(fault, "ours"))) {
            let ratio = |i: usize| format!("{:.1}x", figures(found)[i] / figures(ours)[i]);
            short_row("ratio", String::new(), [0, 1, 2].map(ratio), String::new());
        }
    }
    println!(
        "gap: longest time between the starts of two successful connections; trouble: median time from the first failed one to the last; gone: from the fault until the old holder's kernel dropped the address; no connect: failed connections that never were connected"
    );
}
