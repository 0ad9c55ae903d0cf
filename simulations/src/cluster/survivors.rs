//! The theme `survivors`: `on_quorum_loss = "serve"` while nodes and the VIP's segment fail.
//!
//! A run is one scenario without clients. The invariants of the log and of a leader's claim apply
//! as in other themes, and these too:
//!
//! - Two kernels never have the VIP at once, not even behind a dead switch port. The scenarios of
//!   the documented exceptions limit the overlap instead.
//! - While one server is healthy, the VIP answers within 5 s of the last fault or repair.
//! - After the last repair a leader owns the VIP, and only obsolete nodes are fenced.

mod failures;
mod gateway;
mod obsolete;
mod rivals;
mod site;
mod tamper;
pub mod wire;

pub use tamper::on_event;

use super::scheduler::{self, WORLD};
use super::universe::Universe;
use super::{trace, vm_copies};
use ha_core::base::hash::mix;
use site::Site;
use std::sync::Arc;

/// What a sweep must cover.
pub const MUST_HAPPEN: [&str; 9] = [
    "lost uplinks",
    "two owners without an uplink",
    "last servers without a gateway",
    "moves bridged by a survivor",
    "splits with two owners",
    "isolated ports",
    "claims",
    "claims without quorum",
    "recoveries",
];
/// The node counts that a sweep cycles through, and whether the last node is a witness.
pub const SIZES: [(usize, bool); 5] = [(3, false), (2, false), (3, true), (4, false), (3, false)];

type Checked<T = ()> = Result<T, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    Orders,
    Absence,
    Storm,
    Failover,
    Candidates,
    Maintenance,
    ForeignHost,
    Split,
    PortIsolation,
    Revert,
    Leaving,
    Removal,
    Recovery,
    DeadPath,
    Pauses,
    Uplink,
    LostGateway,
    MisledByGateway,
    SlowMove,
}

/// The length shares no factor with that of [`SIZES`], so every scenario meets every size.
const SCENARIOS: [Scenario; 16] = {
    use Scenario::*;
    [
        Orders,
        Storm,
        Failover,
        Candidates,
        ForeignHost,
        Split,
        PortIsolation,
        Revert,
        Leaving,
        Removal,
        Recovery,
        Absence,
        Storm,
        Split,
        Storm,
        Maintenance,
    ]
};

/// The choices of a run that must be known before the cluster is created.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    scenario: Scenario,
    /// Whether Raft runs on the VIP's segment rather than on a network of its own.
    pub shares_network: bool,
    /// Whether the leader demotes silent voters.
    pub changes_voters: bool,
}

impl Setup {
    /// For a theme that needs `"serve"` with fixed voters, and plays its own scenario.
    pub fn with_fixed_voters(run: &super::Run) -> Setup {
        Setup {
            changes_voters: false,
            ..Setup::of(run)
        }
    }

    pub fn of(run: &super::Run) -> Setup {
        let usual = match run.seed % 32 {
            // These take turns with a scenario that the list has more than once.
            13 => Scenario::DeadPath,
            14 => Scenario::Pauses,
            17 => Scenario::Uplink,
            21 => Scenario::MisledByGateway,
            28 => Scenario::SlowMove,
            30 => Scenario::LostGateway,
            turn => SCENARIOS[turn as usize % SCENARIOS.len()],
        };
        let scenario = tamper::scenario(run.planted).unwrap_or(usual);
        let drawn = mix(run.seed ^ 0x7375_7276);
        Setup {
            scenario,
            shares_network: !drawn.is_multiple_of(3),
            changes_voters: match scenario {
                Scenario::Revert | Scenario::Leaving | Scenario::Removal => true,
                Scenario::Candidates | Scenario::ForeignHost => false,
                _ => drawn.is_multiple_of(2),
            },
        }
    }
}

pub async fn run(universe: &Arc<Universe>, setup: Setup) {
    trace::note(&format!("{setup:?}"));
    scheduler::spawn_on(WORLD, vm_copies::announce(universe.clone()));
    let outcome = play(&mut Site::new(universe, setup), setup.scenario).await;
    universe.with(|s| {
        s.counts.add_many("recoveries", outcome.is_ok().into());
        s.check(outcome);
    });
}

async fn play(site: &mut Site<'_>, scenario: Scenario) -> Checked {
    site.pass(2000).await?;
    match scenario {
        Scenario::Orders => failures::orders(site).await,
        Scenario::Absence => failures::absence(site).await,
        Scenario::Storm => failures::storm(site).await,
        Scenario::Failover => failures::failover(site).await,
        Scenario::Candidates => rivals::candidates(site).await,
        Scenario::Maintenance => rivals::maintenance(site).await,
        Scenario::ForeignHost => rivals::foreign_host(site).await,
        Scenario::Split => rivals::split(site).await,
        Scenario::PortIsolation => rivals::port_isolation(site).await,
        Scenario::DeadPath => rivals::dead_path(site).await,
        Scenario::Pauses => rivals::pauses(site).await,
        Scenario::SlowMove => rivals::slow_move(site).await,
        Scenario::Uplink => gateway::uplink(site).await,
        Scenario::LostGateway => gateway::lost_gateway(site).await,
        Scenario::MisledByGateway => gateway::misled(site).await,
        Scenario::Revert => obsolete::revert(site).await,
        Scenario::Leaving => obsolete::leaving(site).await,
        Scenario::Removal => obsolete::removal(site).await,
        Scenario::Recovery => obsolete::recovery(site).await,
    }?;
    site.repair_all();
    site.leader().await?;
    site.pass(1000).await?;
    site.check_fencing()
}
