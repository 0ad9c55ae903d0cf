//! The machines with their applications: what is wrong with each, and what a connection finds.

use super::{Setup, Site, now};
use crate::cluster::disk::DiskFault;
use crate::cluster::scheduler::{self, between, world_ms};
use crate::cluster::segment::Port;
use crate::cluster::universe::Universe;
use crate::cluster::{agent, trace};
use ha_core::base::units::millis;
use ha_core::model::check::{CheckResult, Probe};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) const QUICKEST_RESTART: u64 = 700;
/// The machine's uptime when its agent starts.
const BOOTS_IN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Off,
    Frozen,
    /// The switch port passes nothing, but keeps its carrier.
    Unplugged,
    FullDisk,
    ApplicationStopped,
    /// One service of the application has stopped.
    PortClosed(u16),
    /// An administrator has begun to take the machine out.
    TakenOut,
}

#[derive(Default)]
pub(super) struct Machine {
    /// Overlapping events may add the same trouble twice.
    troubles: Vec<Trouble>,
    /// How many of them will be so short that they must cost no session.
    pub brief_troubles: usize,
    /// When the machine last recovered from a trouble that clients can notice.
    pub recovered_at: Option<u64>,
    /// When the application last opened a port.
    pub restarted_at: Option<u64>,
    pub restarted_on_full_disk: bool,
    pub returned_at: Option<u64>,
    pub booted_at: u64,
    thawed_at: u64,
    ready_at: u64,
}

impl Machine {
    pub fn has(&self, trouble: Trouble) -> bool {
        self.troubles.contains(&trouble)
    }

    pub fn is_connected(&self) -> bool {
        !(self.has(Trouble::Off) || self.has(Trouble::Frozen) || self.has(Trouble::Unplugged))
    }

    pub fn listens_on(&self, port: u16) -> bool {
        !self.has(Trouble::ApplicationStopped) && !self.has(Trouble::PortClosed(port))
    }

    /// The application has opened its ports, but cannot serve yet.
    pub fn is_cold(&self) -> bool {
        now() < self.ready_at
    }

    /// A ready application that is in service can be reached.
    pub fn can_serve(&self) -> bool {
        !self.is_cold() && self.troubles.iter().all(|t| *t == Trouble::FullDisk)
    }
}

impl Site {
    pub(super) async fn suffer(&self, node: usize, trouble: Trouble, lasts: u64) {
        let backend = &self.setup.config.backends[0];
        let has_more_ports = self.setup.ports().len() > 1;
        // HAProxy's clients sit out one connect timeout, or the retries of a refused connect.
        let is_brief = match trouble {
            Trouble::Frozen => lasts < millis(backend.connect_timeout) - 500,
            Trouble::PortClosed(_) => {
                has_more_ports && lasts < u64::from(backend.retries - 1) * 900
            }
            _ => false,
        };
        self.with(|m| m.machines[node].brief_troubles += usize::from(is_brief));
        self.begin(node, trouble);
        world_ms(lasts).await;
        // An application freezes with its machine, so its start needs time after the freeze.
        let starts = matches!(
            trouble,
            Trouble::ApplicationStopped | Trouble::PortClosed(_)
        );
        let is_held_up =
            |m: &Machine| m.has(Trouble::Frozen) || now() < m.thawed_at + QUICKEST_RESTART;
        while starts && self.with(|m| is_held_up(&m.machines[node])) {
            world_ms(super::TICK).await;
        }
        self.end(node, trouble);
        self.with(|m| m.machines[node].brief_troubles -= usize::from(is_brief));
    }

    pub(super) fn begin(&self, node: usize, trouble: Trouble) {
        trace::note(&format!("FAULT of node-{node}: {trouble:?}"));
        self.with(|m| {
            m.machines[node].troubles.push(trouble);
            m.judge.on_fault(trouble);
        });
        if trouble == Trouble::Off {
            self.universe.lose_power(node);
        }
        self.apply(node);
    }

    pub(super) fn end(&self, node: usize, trouble: Trouble) {
        trace::note(&format!("REPAIR of node-{node}: {trouble:?}"));
        // A profile without a warm-up is for an application that serves once its ports are open.
        let cold_for = self.setup.warmup(0) * between(5, 70) / 100;
        let boots = self.with(|m| {
            let machine = &mut m.machines[node];
            let place = machine.troubles.iter().position(|t| *t == trouble);
            machine
                .troubles
                .remove(place.expect("the trouble has begun"));
            match trouble {
                Trouble::FullDisk => return false,
                Trouble::TakenOut => machine.returned_at = Some(now()),
                Trouble::ApplicationStopped | Trouble::PortClosed(_) => {
                    (machine.restarted_at, machine.ready_at) = (Some(now()), now() + cold_for);
                    machine.restarted_on_full_disk = machine.has(Trouble::FullDisk);
                }
                Trouble::Off => machine.booted_at = now(),
                Trouble::Frozen => machine.thawed_at = now(),
                Trouble::Unplugged => {}
            }
            machine.recovered_at = Some(now());
            trouble == Trouble::Off && !machine.has(Trouble::Off)
        });
        if boots {
            scheduler::set_uptime(node, BOOTS_IN);
            agent::start(&self.universe, node, false);
        }
        self.apply(node);
    }

    /// Makes the scheduler, the disk and the network follow a machine's troubles.
    fn apply(&self, node: usize) {
        match self.with(|m| m.machines[node].has(Trouble::Frozen)) {
            true => scheduler::pause(node, true),
            false => scheduler::resume(node),
        }
        self.universe.with(|s| {
            let machine = &s.site.machines[node];
            let is_full = machine.has(Trouble::FullDisk);
            s.nodes[node]
                .disk
                .set_fault(is_full.then_some(DiskFault::Full));
            match machine.is_connected() {
                true => s.segment.ports.remove(&node),
                false => s.segment.ports.insert(node, Port::Dead),
            };
            let pairs = self.nodes().flat_map(|a| self.nodes().map(move |b| (a, b)));
            s.network.cut = pairs
                .filter(|&(a, b)| a != b && !s.segment.connects(a, b))
                .collect();
        });
    }

    /// Sends SYNs at TCP's intervals. Returns whether the port accepts, or `None` after a timeout.
    /// Without a port, the machine only has to answer.
    pub(super) async fn connect(
        &self,
        from: usize,
        to: usize,
        port: Option<u16>,
        within: Duration,
    ) -> Option<bool> {
        let (deadline, mut pause) = (now() + millis(within), 1000);
        world_ms(1).await;
        while now() < deadline {
            let listens = self.with(|m| port.is_none_or(|port| m.machines[to].listens_on(port)));
            if self.reaches(from, to) && (listens || !self.setup.has_firewall) {
                return Some(listens);
            }
            world_ms(pause.min(deadline - now())).await;
            pause *= 2;
        }
        None
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || self.universe.with(|s| s.segment.connects(from, to))
    }
}

/// Runs a health check. Every part of a shipped profile's check must pass.
pub async fn probe(
    universe: Arc<Universe>,
    setup: Arc<Setup>,
    from: usize,
    probe: Probe,
) -> CheckResult {
    let to = universe
        .node_with(probe.address)
        .expect("servers are nodes");
    let site = Site { universe, setup };
    for part in probe.kind.leaves() {
        match site.connect(from, to, part.port(), probe.within).await {
            Some(true) => {}
            Some(false) => return CheckResult::refused(),
            None => return CheckResult::timed_out(),
        }
    }
    CheckResult::connected()
}

/// The checked ports that are open on a machine.
pub fn listeners(universe: &Universe, node: usize) -> Option<Vec<SocketAddr>> {
    let ports = universe.site.as_ref()?.checked_ports();
    let open = ports.filter(|port| universe.with(|s| s.site.machines[node].listens_on(*port)));
    Some(
        open.map(|port| (universe.address_of(node), port).into())
            .collect(),
    )
}
