//! Measures how long a sticky device waits after the application on its server has stopped.

use std::time::{Duration, Instant};

use serde::Serialize;

use crate::client::Session;
use crate::cluster::{Cluster, Plan, Timing};
use crate::figures::Figures;
use crate::netns::Machine;
use crate::system::System;
use crate::wait;

/// The vendor's check interval.
const INTER: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(60);

/// The names of the faults, and whether the closed port is silent.
pub const FAULTS: [(&str, bool); 2] = [
    ("application-stopped", false),
    ("application-stopped-port-silent", true),
];

/// A system whose servers can be stopped.
pub trait Applications: System {
    fn stop_application(&mut self, node: u8);

    /// Waits until the server is up.
    fn start_application(&mut self, node: u8);
}

impl Applications for Cluster {
    fn stop_application(&mut self, node: u8) {
        self.kill_server(node);
    }

    fn start_application(&mut self, node: u8) {
        self.start_server(node);
        self.wait_for_server(&format!("server-{node}"), "UP");
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Waits {
    pub runs: usize,
    /// From the stop until a server has answered the device.
    pub wait: Figures,
    /// The same for each run.
    pub waits_ms: Vec<f64>,
    /// Connections that failed meanwhile.
    pub failed: usize,
    pub failed_by_run: Vec<usize>,
}

/// Three nodes with the checks of the `paragon` profile.
pub fn vendor_plan(timing: Timing) -> Plan {
    let mut plan = Plan::timed(timing);
    plan.config.backends[0].settings = format!(
        "persistence = {{ expire = \"30m\" }}\ncheck = {{ tcp = 5022, inter = \"{INTER:?}\", fall = 3, rise = 2 }}\n"
    );
    plan
}

/// Sets whether the machine drops its resets from `port`, as Windows Firewall does if it is closed.
pub fn set_silent(machine: &Machine, port: u16, is_silent: bool) {
    machine.sh("nft 'add table inet stealth; add chain inet stealth out { type filter hook output priority 0; }; flush chain inet stealth out'");
    if is_silent {
        let own = machine.ip4();
        machine.sh(&format!("nft 'add rule inet stealth out ip saddr {own} tcp sport {port} tcp flags & rst == rst drop'"));
    }
}

/// Connects as the device and returns the node of the server that answers.
pub fn served_by(system: &dyn System, bound: Duration) -> Result<u8, String> {
    let session = Session::open(system.topology().client(1), system.address(), bound);
    let server = session.map_err(|error| error.to_string())?.server;
    Ok(Cluster::number(&server.replace("server", "node")))
}

pub fn measure(system: &mut dyn Applications, is_silent: bool, runs: usize) -> Waits {
    for machine in system.topology().nodes() {
        set_silent(machine, system.address().port(), is_silent);
    }
    let (mut waits, mut failed) = (Vec::new(), vec![0; runs]);
    for (run, failed) in failed.iter_mut().enumerate() {
        // A check passes first, and the runs stop the application at different times between checks.
        std::thread::sleep(INTER + INTER * run as u32 / runs as u32);
        let home = wait::until("a server", PATIENCE, || served_by(system, PATIENCE));
        // The query to another node is the slower case.
        if system.owner() == Some(home) {
            system.graceful_move(home);
            system.wait_for_other_owner(home, PATIENCE);
            system.restore(home);
        }
        let home = wait::until("a server", PATIENCE, || served_by(system, PATIENCE));
        system.stop_application(home);
        let stopped = Instant::now();
        wait::until("another server", PATIENCE, || {
            served_by(system, PATIENCE).inspect_err(|_| *failed += 1)
        });
        waits.push(stopped.elapsed());
        system.start_application(home);
    }
    Waits {
        runs,
        waits_ms: waits.iter().map(|wait| wait.as_secs_f64() * 1e3).collect(),
        wait: Figures::of(waits),
        failed: failed.iter().sum(),
        failed_by_run: failed,
    }
}
