//! Injects one fault repeatedly and measures the downtime of a client that connects every 5 ms.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde::Serialize;

use ha_tests::client::GapClient;
use ha_tests::figures::Figures;
use ha_tests::netns::Machine;
use ha_tests::observer::Observer;
use ha_tests::system::System;

const BOUND: Duration = Duration::from_secs(40);
const STEADY: usize = 100;
const KEPT: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(40);

/// A fault on the VIP owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    MachineLost,
    /// Kills the load balancer's processes, but not the servers.
    ProcessKilled,
    /// SIGSTOP of the system's processes, until the VIP has moved.
    ProcessStopped,
    GracefulMove,
}

impl Fault {
    pub const ALL: [Fault; 4] = [
        Fault::MachineLost,
        Fault::ProcessKilled,
        Fault::ProcessStopped,
        Fault::GracefulMove,
    ];

    /// Returns the time of the fault.
    pub fn inject(self, system: &mut dyn System, node: u8) -> Instant {
        match self {
            Fault::MachineLost => system.kill_machine(node),
            Fault::ProcessKilled => system.kill_process(node),
            Fault::ProcessStopped => system.stop_process(node),
            Fault::GracefulMove => system.graceful_move(node),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Fault::MachineLost => "machine-lost",
            Fault::ProcessKilled => "process-killed",
            Fault::ProcessStopped => "process-stopped",
            Fault::GracefulMove => "graceful-move",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Run {
    /// Longest time between the starts of two consecutive successes, in milliseconds.
    pub gap_ms: f64,
    /// The same between their ends, so it includes late replies.
    pub stall_ms: f64,
    /// Milliseconds from the first failed connection to the last. Service may return gradually.
    #[serde(rename = "trouble_ms")]
    pub disruption_ms: f64,
    /// Milliseconds until the old owner dropped the VIP: `None` if over 3 s, 0 on power loss.
    pub gone_ms: Option<f64>,
    pub failed: usize,
    /// The number of failures, by cause.
    pub failures: BTreeMap<String, usize>,
    pub never_connected: usize,
    /// The client's longest pause in milliseconds, which is machine noise.
    pub own_pause_ms: f64,
    /// The VIP owner before and after.
    pub moved: (u8, u8),
    pub server_was_hit: bool,
    /// Pairs of nodes in a split brain.
    #[serde(rename = "two_holders")]
    pub two_owners: usize,
}

#[derive(Clone, Debug, Serialize)]
pub struct Series {
    pub gap: Figures,
    pub stall: Figures,
    #[serde(rename = "trouble")]
    pub disruption: Figures,
    /// From the fault until the old owner's kernel dropped the VIP, if it did.
    pub gone: Figures,
    /// Runs in which the old owner kept the VIP for over 3 s.
    pub kept: usize,
    pub failed: usize,
    pub never_connected: usize,
    /// Runs with a split brain.
    #[serde(rename = "two_holders")]
    pub two_owners: usize,
    pub runs: Vec<Run>,
}

/// Reports each run on standard error.
pub fn series(system: &mut dyn System, fault: Fault, runs: usize) -> Series {
    let done: Vec<_> = (1..=runs)
        .map(|number| {
            let run = once(system, fault);
            let (Run { gap_ms, failed, failures, disruption_ms, .. }, (from, to)) = (&run, run.moved);
            let name = fault.name();
            eprintln!("  {name:<15} {number:>3}/{runs}  node-{from} -> node-{to}  gap {gap_ms:7.1} ms, {failed} failed within {disruption_ms:.0} ms {failures:?}");
            run
        })
        .collect();
    let figures = |value: fn(&Run) -> f64| {
        Figures::of(
            done.iter()
                .map(|run| Duration::from_secs_f64(value(run) / 1000.0)),
        )
    };
    Series {
        gap: figures(|run| run.gap_ms),
        stall: figures(|run| run.stall_ms),
        disruption: figures(|run| run.disruption_ms),
        gone: Figures::of(
            done.iter()
                .filter_map(|run| run.gone_ms)
                .map(|ms| Duration::from_secs_f64(ms / 1000.0)),
        ),
        kept: done.iter().filter(|run| run.gone_ms.is_none()).count(),
        failed: done.iter().map(|run| run.failed).sum(),
        never_connected: done.iter().map(|run| run.never_connected).sum(),
        two_owners: done.iter().filter(|run| run.two_owners > 0).count(),
        runs: done,
    }
}

fn once(system: &mut dyn System, fault: Fault) -> Run {
    let old = system.wait_for_owner(BOUND);
    let observer = Observer::start(system.topology(), &[system.address().ip()]);
    let client = GapClient::start(system.topology().client(1), system.address());
    client.wait_for_service(STEADY, BOUND);
    let server = client
        .history()
        .servers()
        .into_iter()
        .max_by_key(|entry| entry.1)
        .map(|entry| entry.0);
    let at = fault.inject(system, old);
    let (topology, address) = (system.topology(), system.address().ip());
    let (new, gone) = std::thread::scope(|scope| {
        let gone = scope.spawn(|| gone_after(topology.node(old), address, at));
        let new = system.wait_for_other_owner(old, BOUND);
        client.wait_for_service(STEADY, BOUND);
        (new, gone.join().expect("it looks at addresses"))
    });
    if fault == Fault::ProcessStopped {
        // Keep observing while it resumes, because that is when it could answer.
        system.restore(old);
        client.wait_for_service(STEADY, BOUND);
    }
    let report = observer.finish();
    let history = client.finish();
    let gap = history.gap();
    if fault != Fault::ProcessStopped {
        system.restore(old);
    }
    Run {
        gap_ms: gap.gap.as_secs_f64() * 1000.0,
        stall_ms: gap.stall.as_secs_f64() * 1000.0,
        gone_ms: gone.map(|after| after.as_secs_f64() * 1000.0),
        disruption_ms: history.disruption().as_secs_f64() * 1000.0,
        failed: gap.failed,
        failures: history
            .failures()
            .into_iter()
            .map(|(outcome, count)| (format!("{outcome:?}"), count))
            .collect(),
        never_connected: history
            .failures()
            .iter()
            .filter(|(outcome, _)| outcome.never_connected())
            .map(|(_, count)| count)
            .sum(),
        own_pause_ms: history.own_pause.as_secs_f64() * 1000.0,
        moved: (old, new),
        server_was_hit: server == Some(format!("server-{old}")),
        two_owners: report.violations().len(),
    }
}

fn gone_after(machine: &Machine, address: IpAddr, fault: Instant) -> Option<Duration> {
    while fault.elapsed() < KEPT {
        if !machine.is_on() || !machine.has_address(address) {
            return Some(if machine.is_on() {
                fault.elapsed()
            } else {
                Duration::ZERO
            });
        }
        std::thread::sleep(LOOK);
    }
    None
}

/// Series, by the name of the fault.
pub type Results = BTreeMap<String, Series>;
