//! Injects a seeded series of faults on the VIP owner while the observer watches for two owners.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{GapClient, Pace, Session};
use crate::cluster::AGENT_PORT;
use crate::guard::say;
use crate::sys;
use crate::system::System;

const BOUND: Duration = Duration::from_secs(120);
/// Consecutive connections that show that clients are served.
const STEADY: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    PowerLoss,
    Kill,
    /// Lasts until another node owns the VIP.
    Suspension,
    /// Ends around the time at which the lease does, so the VIP may or may not move.
    ShortSuspension,
    Handover,
    /// No frame passes between the owner and the other nodes. The clients still reach every node.
    Partition,
    /// The owner loses its connections to the other nodes, but ARP and the beacons still pass.
    BlockedPeerPort,
    /// The owner's messages arrive, but the replies do not.
    OneWayPartition,
    Unplugged,
    /// In native mode, this leaves only the address lifetime as a fence.
    KillWithWatchdog,
    SuspensionWithWatchdog,
}

impl Fault {
    /// The faults that apply to every mode with `on_quorum_loss = "stop"`.
    pub const ALL: [Fault; 8] = [
        Fault::Suspension,
        Fault::Kill,
        Fault::Partition,
        Fault::Handover,
        Fault::ShortSuspension,
        Fault::PowerLoss,
        Fault::OneWayPartition,
        Fault::Unplugged,
    ];

    /// The faults under which `on_quorum_loss = "serve"` guarantees one owner. `Partition` and
    /// `OneWayPartition` stop the beacons, so the old owner could return as a survivor.
    pub const WITH_SURVIVORS: [Fault; 7] = [
        Fault::Suspension,
        Fault::Kill,
        Fault::BlockedPeerPort,
        Fault::Handover,
        Fault::ShortSuspension,
        Fault::PowerLoss,
        Fault::Unplugged,
    ];
}

/// What the observer and the client saw of one fault.
#[derive(Clone, Debug)]
pub struct Effect {
    pub fault: Fault,
    /// For each change of owner, the time from the old owner's last frame to the new owner's first.
    pub silences: Vec<Duration>,
    /// The longest time between two answers to the client.
    pub downtime: Duration,
}

/// A series of faults.
#[derive(Clone, Copy, Debug)]
pub struct Series<'a> {
    pub seed: u64,
    pub count: usize,
    /// The series begins with each of these once, and continues with a random choice.
    pub faults: &'a [Fault],
    /// The cluster's failover timeout, from which the lengths of the faults are derived.
    pub failover_timeout: Duration,
}

impl Series<'_> {
    /// Panics if two nodes answer for the VIP, or if the clients are not served after a fault.
    pub fn run(&self, system: &mut dyn System) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut random = SmallRng::seed_from_u64(self.seed);
        let (mut counts, mut moves) = (BTreeMap::<Fault, usize>::new(), 0);
        // A cluster with a long timeout may run on slow machines.
        let pace = Pace {
            every: self.failover_timeout / 40,
            bound: self.failover_timeout * 5,
        };
        for index in 0..self.count {
            let any = self.faults[random.random_range(0..self.faults.len())];
            let fault = self.faults.get(index).copied().unwrap_or(any);
            let pause = self.failover_timeout.mul_f64(random.random_range(0.3..1.5));
            eprintln!("seed {}, fault {index}: {fault:?}, {pause:?}", self.seed);
            let effect = once(system, fault, pause, pace);
            eprintln!("{effect:.2?}");
            moves += effect.silences.len();
            effects.push(effect);
            *counts.entry(fault).or_default() += 1;
        }
        say(&format!(
            "seed {}: {counts:?}, {moves} changes of owner, never two owners",
            self.seed
        ));
        effects
    }
}

fn once(system: &mut dyn System, fault: Fault, pause: Duration, pace: Pace) -> Effect {
    let (old, address) = (system.wait_for_owner(BOUND), system.address());
    let observer = system.observe();
    // In direct mode a node installs the VIP when it starts, so it is also asked during the repair.
    let is_direct = !system.direct_ports().is_empty();
    // In native mode the address can outlive the agent.
    let watchdog = system.watchdog(old);
    let asking =
        (is_direct || watchdog.is_some()).then(|| system.topology().keep_asking(address.ip()));
    let client = GapClient::start_with(system.topology().client(1), None, address, pace);
    client.wait_for_service(STEADY, BOUND);
    // The old owner has a session to reset, and requests to answer, when it comes back.
    let _session = Session::open(system.topology().client(1), address, BOUND).expect("a session");

    inject(system, fault, old);
    if fault != Fault::ShortSuspension {
        system.wait_for_other_owner(old, BOUND);
    }
    ask_during(system, || sleep(pause));
    system.topology().heal();
    if fault == Fault::Unplugged {
        system.topology().node(old).plug();
    }
    if fault == Fault::SuspensionWithWatchdog {
        signal(watchdog, libc::SIGCONT);
    }
    system.restore(old);
    ask_during(system, || client.wait_for_service(STEADY, BOUND));

    drop(asking);
    let report = observer.finish();
    report.assert_single_owner();
    let moves = report.changes_of_hand(address.ip());
    assert!(moves > 0 || fault == Fault::ShortSuspension, "{report}");
    Effect {
        fault,
        silences: report.silences(address.ip()),
        downtime: client.history().gap().stall,
    }
}

fn signal(watchdog: Option<u32>, signal: i32) {
    sys::signal(watchdog.expect("a watchdog"), signal).expect("the watchdog gets the signal");
}

/// Starts a fault on a node.
pub fn inject(system: &mut dyn System, fault: Fault, node: u8) {
    let topology = system.topology();
    match fault {
        Fault::PowerLoss => _ = system.kill_machine(node),
        Fault::Kill => _ = system.kill_process(node),
        Fault::Suspension | Fault::ShortSuspension => _ = system.stop_process(node),
        Fault::Handover => _ = system.graceful_move(node),
        Fault::Partition => topology.cut_from_peers(node),
        Fault::BlockedPeerPort => topology.block_tcp_port(node, AGENT_PORT),
        Fault::OneWayPartition => {
            let others = topology.nodes().iter().filter(|n| n.number != node);
            topology.cut_one_way(&others.collect::<Vec<_>>(), &[topology.node(node)]);
        }
        Fault::Unplugged => _ = topology.node(node).unplug(),
        Fault::KillWithWatchdog => {
            // Neither process may notice the end of the other.
            system.stop_process(node);
            signal(system.watchdog(node), libc::SIGKILL);
            system.kill_process(node);
        }
        Fault::SuspensionWithWatchdog => {
            signal(system.watchdog(node), libc::SIGSTOP);
            system.stop_process(node);
        }
    }
}

/// Asks all nodes for the VIP during `work`, so that a second owner would show itself.
fn ask_during(system: &dyn System, work: impl FnOnce()) {
    let _asking = system.topology().keep_asking(system.address().ip());
    work();
}
