//! The command line of `ha-simulations`.

use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};
use ha_simulations::cluster::Run;
use ha_simulations::cluster::plan::Theme;
use ha_simulations::cluster::planted::{self, Planted};
use ha_simulations::cluster::site::Scenario;
use ha_simulations::sweep::{self, Sweep};
use ha_simulations::{controllers, shrink};
use std::process::ExitCode;
use std::time::Duration;

#[derive(Parser)]
#[command(
    name = "ha-simulations",
    version,
    about = "Simulate whole clusters under faults. A seed always gives the same run.\nExit codes: 0 no violation, 1 a violation or an undetected planted bug, 2 invalid arguments, 3 a planned kind of fault never occurred in the sweep."
)]
struct Args {
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds in the sweep.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed of the sweep.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Start no new run after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Number of nodes. By default, a sweep cycles through 3, 2 and a witness, 1, 5 and 7.
    #[arg(long)]
    nodes: Option<usize>,
    /// Make the last node a witness.
    #[arg(long, requires = "nodes")]
    witness: bool,
    /// Theme to focus on. By default, a sweep cycles through random faults and the themes that
    /// do not need --theme.
    #[arg(long, value_parser = themes())]
    theme: Option<String>,
    /// Scenario of the theme `site`. The default is `mixed`.
    #[arg(long, value_parser = PossibleValuesParser::new(Scenario::words()))]
    scenario: Option<String>,
    /// Failover timeout in milliseconds. The default is 300, as with `timing = "lan"`.
    #[arg(long = "promise", value_parser = clap::value_parser!(u64).range(300..=2000), conflicts_with = "controllers")]
    failover_timeout: Option<u64>,
    /// Number of parallel runs.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Simulated seconds of faults in each run.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Print the trace of --seed.
    #[arg(long)]
    trace: bool,
    /// Plant this bug. Without a name, plant each bug in turn and list what detected it.
    #[arg(long, num_args = 0..=1, default_missing_value = "all")]
    planted: Option<String>,
    /// Reduce the faults of a failing --seed to a minimal set that still fails.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Simulate only controllers over an ideal log, without Raft. Much faster.
    #[arg(long)]
    controllers: bool,
}

fn themes() -> PossibleValuesParser {
    PossibleValuesParser::new(Theme::ALL.map(|(word, theme)| {
        let value = PossibleValue::new(word);
        if theme.is_opt_in() {
            value.help("only with --theme")
        } else {
            value
        }
    }))
}

fn main() -> ExitCode {
    let args = Args::parse();
    let theme = args.theme.as_deref().and_then(Theme::named);
    let scenario = args.scenario.as_deref().and_then(Scenario::named);
    if scenario.is_some() && theme != Some(Theme::Site) {
        eprintln!("--scenario needs --theme site");
        return ExitCode::from(2);
    }
    if args.controllers {
        return controllers::main(
            args.seed,
            args.from,
            args.seeds,
            args.nodes,
            args.seconds,
            args.trace,
            args.planted.as_deref(),
        );
    }
    let planted = match args.planted.as_deref() {
        None => None,
        Some("all") => return sweep::table_of_planted(args.seconds * 1000, args.jobs),
        Some(word) => match Planted::named(word) {
            Some(bug) => Some(bug),
            None => {
                eprintln!(
                    "--planted: unknown bug {word:?}; use one of {}",
                    planted::ALL
                        .iter()
                        .map(|bug| bug.word)
                        .collect::<Vec<_>>()
                        .join(", ")
                );
                return ExitCode::from(2);
            }
        },
    };
    let run = |seed: u64| {
        let length = args.seconds * 1000;
        let usual = || Run::themed(seed, length, theme.unwrap_or(Theme::of(seed)));
        let mut run = planted.map_or_else(usual, |bug| bug.run(seed, length));
        if let Some(nodes) = args.nodes {
            (run.nodes, run.witness) = (nodes, args.witness);
        }
        run.theme = theme.unwrap_or(run.theme);
        run.scenario = scenario.unwrap_or(run.scenario);
        run.failover_timeout = args.failover_timeout.unwrap_or(run.failover_timeout);
        run
    };
    if let Some(seed) = args.seed {
        let run = Run {
            print_trace: args.trace,
            ..run(seed)
        };
        return if args.shrink {
            shrink::main(&run)
        } else {
            sweep::one(&run)
        };
    }
    let sweep = Sweep {
        from: args.from,
        seeds: args.seeds,
        jobs: args.jobs,
        theme,
        within: args.minutes.map(|m| Duration::from_secs(60 * m)),
    };
    sweep.main(run)
}
