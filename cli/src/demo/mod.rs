//! `ha-cli demo`: a cluster on this machine, without privileges or configuration. A person gets the
//! print site of [`site`]. A script gets this [`scenario`]:
//!
//! ```text
//!   client --> 127.0.0.100 (the VIP owner) --> alpha | beta | gamma
//!              node-1   node-2   node-3        three processes, SIGKILL to the leader
//! ```
//!
//! The servers and the client are threads, and the agents are child processes. The demo verifies
//! what it shows and fails on a mismatch. Every resource is released on drop, so errors, panics and
//! Ctrl-C leave nothing behind.

use serde_json::json;

use crate::args::DemoArgs;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use ha_os::process::StopSignal;

mod agents;
mod locate;
mod process;
mod scenario;
mod screen;
pub mod servers;
mod site;
pub mod topology;
pub mod traffic;

use screen::Screen;

/// Results so far. They outlive the scenario, so that a summary can follow Ctrl-C.
#[derive(Debug, Default)]
struct Tally {
    gaps_ms: Vec<u64>,
}

/// Runs until Ctrl-C, or with `--once` until the first failover completes.
///
/// # Errors
/// A component failed to start, or the failover did not behave as expected.
pub async fn run(args: DemoArgs, out: Output) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let mut screen = Screen::new(out);
    if args.site || args.port.is_some() || (screen.is_watched() && !args.once) {
        tokio::select! {
            biased;
            () = stop.received() => note(""),
            outcome = site::run(&args, &mut screen) => outcome?,
        }
        screen.phase("end", "cleanup complete", json!({}))?;
        return Ok(Exit::Done);
    }
    let mut tally = Tally::default();
    let outcome = tokio::select! {
        biased;
        () = stop.received() => None,
        outcome = scenario::run(&args, &mut screen, &mut tally) => Some(outcome),
    };
    // All processes and files have been cleaned up at this point.
    match outcome {
        Some(Err(failure)) => return Err(failure),
        Some(Ok(())) => {}
        None if args.once || tally.gaps_ms.is_empty() => {
            note("");
            return Err(Failure::new(
                Exit::Cancelled,
                "interrupted before the first failover; cleanup complete",
            ));
        }
        None => note(""),
    }
    let worst = tally.gaps_ms.iter().max().copied().unwrap_or(0);
    let failovers = tally.gaps_ms.len();
    let times = if failovers == 1 {
        "1 failover".into()
    } else {
        format!("{failovers} failovers")
    };
    let text = format!(
        "{times}, longest downtime {worst} ms, the client stayed on its server; cleanup complete"
    );
    screen.phase(
        "end",
        &text,
        json!({ "failovers": failovers, "longest_gap_ms": worst, "gaps_ms": tally.gaps_ms }),
    )?;
    Ok(Exit::Done)
}
