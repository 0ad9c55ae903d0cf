//! Runs the benchmarks, stores their samples, and rewrites the figures in the manual.

mod programs;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ha_bench::report::{self, MIN_ROUNDS, Measured, Plan, Result, Section, pages};
use ha_tests::arguments::{option, refuse_unknown};
use ha_tests::guard;
use programs::Programs;
use serde::Serialize;
use serde_json::{Value, json};

const USAGE: &str = "usage: bench-report [--only SECTION,...|none] [--rounds N] [--haproxy PATH] [--smoke DIR] [--output table|json]

Needs root, haproxy, keepalived and an idle machine. Builds the packaged programs unless HA_BIN_DIR is
set, runs the sections of tests/bench/plan.toml, and rewrites README.md and docs/dev/performance.md.
A failed section keeps its previous figures, and the exit code is then 1.

--only none  renders the stored samples and measures nothing
--rounds N   at least 5, which is the default
--smoke DIR  runs one round with the smallest sizes, and writes the samples and pages to DIR";

struct Run<'a> {
    plan: &'a Plan,
    programs: Programs,
    rounds: usize,
    is_smoke: bool,
    /// Receives the samples and the pages, from one section at a time.
    dir: Mutex<&'a Path>,
}

#[derive(Serialize)]
struct Outcome {
    section: String,
    seconds: u64,
    missed_limit: bool,
    error: Option<String>,
}

fn main() -> ExitCode {
    refuse_unknown(
        &["--only", "--rounds", "--haproxy", "--smoke", "--output"],
        USAGE,
    );
    run().unwrap_or_else(|error| {
        eprintln!("bench-report: {error}");
        ExitCode::from(2)
    })
}

fn run() -> Result<ExitCode> {
    let (plan, smoke) = (report::plan()?, option("--smoke"));
    let sections = selected(&plan)?;
    let fewest = if smoke.is_some() { 1 } else { MIN_ROUNDS };
    let rounds = match option("--rounds").map_or(Ok(fewest), |text| text.parse()) {
        Ok(rounds) if rounds >= fewest => rounds,
        _ => return Err(format!("--rounds takes a number of at least {fewest}").into()),
    };
    let is_json = match option("--output").as_deref() {
        None | Some("table") => false,
        Some("json") => true,
        Some(other) => return Err(format!("--output {other}: use table or json").into()),
    };
    let dir = smoke.as_ref().map_or_else(report::root, PathBuf::from);
    // A damaged file must not be noticed only after the measurements.
    report::load(&dir)?;
    let mut outcomes = Vec::new();
    if !sections.is_empty() {
        if !guard::ready(&["ip", "nft"]) {
            return Ok(ExitCode::from(3));
        }
        let run = Run {
            plan: &plan,
            programs: Programs::prepare(option("--haproxy"))?,
            rounds,
            is_smoke: smoke.is_some(),
            dir: Mutex::new(&dir),
        };
        for group in sections.chunk_by(|a, b| a.overlaps && b.overlaps) {
            outcomes.extend(in_parallel(group, |section| run.section(section)));
        }
    }
    if is_json {
        println!(
            "{:#}",
            json!({"sections": outcomes, "samples": report::load(&dir)?})
        );
    } else {
        outcomes.iter().for_each(|outcome| println!("{outcome}"));
    }
    write_pages(&plan, &dir)?;
    let has_failed = outcomes.iter().any(|outcome| outcome.error.is_some());
    Ok(u8::from(has_failed).into())
}

fn selected(plan: &Plan) -> Result<Vec<&Section>> {
    let find = |name| {
        let found = plan.section.iter().find(|section| section.name == name);
        let known = Vec::from_iter(plan.section.iter().map(|section| &*section.name));
        found.ok_or_else(|| format!("--only {name}: use {} or none", known.join(", ")).into())
    };
    match option("--only").as_deref() {
        None => Ok(plan.section.iter().collect()),
        Some("none") => Ok(Vec::new()),
        Some(names) => names.split(',').map(str::to_owned).map(find).collect(),
    }
}

fn write_pages(plan: &Plan, dir: &Path) -> Result<()> {
    let samples = report::load(dir)?;
    pages::PAGES.iter().try_for_each(|page| {
        let old = report::read(&report::root().join(page))?;
        let new = pages::render(&old, plan, &samples).map_err(|e| format!("{page}: {e}"))?;
        report::write(&dir.join(page), &new)
    })
}

fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| work(item))));
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|result| result.expect("no panic")).collect()
    })
}

impl Run<'_> {
    fn section(&self, section: &Section) -> Outcome {
        let began = Instant::now();
        let result = self.measure(section);
        let outcome = Outcome {
            section: section.name.clone(),
            seconds: began.elapsed().as_secs(),
            missed_limit: matches!(result, Ok(true)),
            error: result.err().map(|error| error.to_string()),
        };
        eprintln!("== {outcome}");
        outcome
    }

    /// Returns whether a benchmark missed one of its limits.
    fn measure(&self, section: &Section) -> Result<bool> {
        let seconds = section.seconds * self.rounds as u64 / MIN_ROUNDS as u64;
        eprintln!("== {}: about {seconds} s", section.name);
        let deadline = Instant::now() + Duration::from_secs(2 * seconds + 60);
        let runs = in_parallel(&section.commands, |command| {
            let repeats = if section.repeats { self.rounds } else { 1 };
            let line = self.command_line(section, command);
            let once = |number| {
                eprintln!("== {}, run {number} of {repeats}: {line}", section.name);
                let run = self.programs.run(&line, section.has_limits, deadline);
                run.map_err(|error| format!("{line}: {error}").into())
            };
            (1..=repeats).map(once).collect::<Result<Vec<_>>>()
        });
        let runs = Result::<Vec<_>>::from_iter(runs)?.concat();
        let (outputs, missed): (Vec<Value>, Vec<bool>) = runs.into_iter().unzip();
        let lines = section
            .commands
            .iter()
            .map(|c| self.command_line(section, c));
        let measured = Measured {
            setup: self.programs.setup.clone(),
            rounds: self.rounds,
            commands: lines.collect(),
            outputs: outputs.into(),
        };
        let dir = self.dir.lock().expect("no panic");
        report::store(&dir, &section.name, measured)?;
        if let Err(error) = write_pages(self.plan, &dir) {
            eprintln!("== the samples are stored, but not rendered: {error}");
        }
        Ok(missed.contains(&true))
    }

    fn command_line(&self, section: &Section, command: &str) -> String {
        let rounds = self.rounds * section.factor.unwrap_or(1);
        let line = command.replace("ROUNDS", &rounds.to_string());
        match self.is_smoke {
            // A benchmark uses the first of two values for an option.
            true => line.replacen(' ', &format!(" {} ", section.smoke), 1),
            false => line,
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<16} {:>4} s  ", self.section, self.seconds)?;
        match &self.error {
            Some(error) => write!(f, "FAILED: {error}"),
            None if self.missed_limit => write!(f, "stored; the benchmark missed a limit"),
            None => write!(f, "stored"),
        }
    }
}
