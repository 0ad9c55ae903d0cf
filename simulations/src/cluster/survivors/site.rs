//! The faults that a scenario injects, and the passing of time under the liveness invariant.

use super::{Checked, Setup};
use crate::cluster::machine::Running;
use crate::cluster::operator::within_patience;
use crate::cluster::scheduler::{self, below, world_ms, world_now};
use crate::cluster::segment::Port;
use crate::cluster::universe::Universe;
use crate::cluster::{FAILOVER_TIMEOUT, agent, trace};
use ha_core::model::Role;
use ha_core::state::command::Command;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All times are milliseconds with `timing = "lan"`, and grow with the failover timeout.
const SERVES_WITHIN: u64 = 5000;
const PATIENCE: u64 = 15_000;
/// These hold for every timing.
const YIELDS_WITHIN: u64 = 2000;
const POLL: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PowerLoss,
    Kill,
    Freeze,
    /// A firewall blocks the peer port.
    Blocked,
    Switch(Port),
}

pub(super) struct Site<'a> {
    pub universe: &'a Arc<Universe>,
    pub setup: Setup,
    /// False while the scenario takes away a precondition of serving.
    pub must_serve: bool,
    /// The node that has to fence itself.
    pub obsolete: Option<usize>,
    /// The longest time without an answer, counted from the last fault or repair.
    pub longest_outage: u64,
    faults: BTreeMap<usize, Fault>,
    outage_since: u64,
}

impl<'a> Site<'a> {
    pub fn new(universe: &'a Arc<Universe>, setup: Setup) -> Self {
        Site {
            universe,
            setup,
            must_serve: true,
            obsolete: None,
            longest_outage: 0,
            faults: BTreeMap::new(),
            outage_since: now(),
        }
    }

    pub fn nodes(&self) -> Vec<usize> {
        (1..=self.universe.size()).collect()
    }

    pub fn servers(&self) -> Vec<usize> {
        let mut nodes = self.nodes();
        nodes.retain(|node| self.universe.with(|s| s.nodes[*node].role == Role::Server));
        nodes
    }

    pub fn any_server_but(&self, node: usize) -> usize {
        let mut servers = self.servers();
        servers.retain(|other| *other != node);
        any_of(&servers)
    }

    pub fn has_fault(&self, node: usize) -> bool {
        self.faults.contains_key(&node)
    }

    /// Replaces the node's fault.
    pub fn set(&mut self, node: usize, fault: Option<Fault>) {
        let universe = self.universe;
        trace::note(&format!("FAULT of node-{node}: {fault:?}"));
        if self.faults.remove(&node) == Some(Fault::Freeze) {
            scheduler::resume(node);
        }
        self.faults.extend(fault.map(|fault| (node, fault)));
        match fault {
            Some(Fault::PowerLoss) => universe.lose_power(node),
            Some(Fault::Kill) => universe.kill(node),
            Some(Fault::Freeze) => scheduler::pause(node, true),
            _ => agent::start(universe, node, false),
        }
        let nodes = self.nodes();
        let is_blocked = |node| self.faults.get(&node) == Some(&Fault::Blocked);
        universe.with(|s| {
            match fault {
                Some(Fault::Switch(port)) => s.segment.ports.insert(node, port),
                _ => s.segment.ports.remove(&node),
            };
            let pairs = nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b)));
            // All the adapters of a guest share its hypervisor's uplink.
            let lacks_uplink = |node| s.segment.port(node) == Port::NoUplink;
            let is_apart = |a, b| {
                (self.setup.shares_network || lacks_uplink(a) || lacks_uplink(b))
                    && !s.segment.connects(a, b)
            };
            s.network.cut = pairs
                .filter(|&(a, b)| a != b && (is_blocked(a) || is_blocked(b) || is_apart(a, b)))
                .collect();
        });
        self.outage_since = now();
    }

    /// Sets whether the gateway and the other hosts answer probes.
    pub fn set_hosts(&self, answer: bool) {
        if self
            .universe
            .with(|s| std::mem::replace(&mut s.segment.has_no_hosts, !answer))
            == answer
        {
            trace::note(&format!("FAULT hosts answer: {answer}"));
        }
    }

    pub fn set_gateway(&self, answers: bool) {
        trace::note(&format!("FAULT gateway answers: {answers}"));
        self.universe.with(|s| s.segment.is_gateway_down = !answers);
    }

    pub fn count(&self, what: &'static str) {
        self.universe.with(|s| s.counts.add(what));
    }

    pub fn set_all(&mut self, fault: Option<Fault>) {
        for node in self.nodes() {
            self.set(node, fault);
        }
    }

    /// Leaves the former members of a recovered cluster off.
    pub fn repair_all(&mut self) {
        if self.setup.scenario != super::Scenario::Recovery {
            self.set_all(None);
        }
    }

    pub fn owners(&self) -> Vec<usize> {
        self.universe.with(|s| s.segment.owners())
    }

    pub fn is_survivor(&self, node: usize) -> bool {
        self.universe
            .running(node)
            .is_some_and(|running| running.is_survivor())
    }

    /// Whether the node's agent runs and clients can reach it.
    fn is_healthy(&self, node: usize) -> bool {
        let is_broken = matches!(
            self.faults.get(&node),
            Some(
                Fault::PowerLoss
                    | Fault::Kill
                    | Fault::Freeze
                    | Fault::Switch(Port::Dead | Port::NoUplink)
            )
        );
        !is_broken && !self.is_fenced(node)
    }

    pub fn is_fenced(&self, node: usize) -> bool {
        self.universe.with(|s| s.nodes[node].fenced)
    }

    fn serving(&self) -> Option<usize> {
        self.owners()
            .into_iter()
            .find(|node| self.is_healthy(*node))
    }

    pub fn can_serve(&self) -> bool {
        self.servers().into_iter().any(|node| self.is_healthy(node))
    }

    pub fn scaled(&self, ms: u64) -> u64 {
        ms * (FAILOVER_TIMEOUT + self.universe.extra_failover_ms()) / FAILOVER_TIMEOUT
    }

    async fn tick(&mut self) -> Checked {
        world_ms(POLL).await;
        if !self.must_serve || !self.can_serve() || self.serving().is_some() {
            self.outage_since = now();
        }
        let outage = now() - self.outage_since;
        self.longest_outage = self.longest_outage.max(outage);
        ensure(outage <= self.scaled(SERVES_WITHIN), || {
            format!(
                "liveness: no node has served for {outage} ms with {:?}",
                self.faults
            )
        })
    }

    pub async fn pass(&mut self, ms: u64) -> Checked {
        self.throughout(ms, "", |_| true).await
    }

    pub async fn throughout(
        &mut self,
        ms: u64,
        violation: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Checked {
        for _ in 0..self.scaled(ms) / POLL {
            self.tick().await?;
            ensure(holds(self), || violation.to_owned())?;
        }
        Ok(())
    }

    pub async fn until<T>(
        &mut self,
        violation: &str,
        found: impl Fn(&Self) -> Option<T>,
    ) -> Checked<T> {
        for _ in 0..self.scaled(PATIENCE) / POLL {
            if let Some(found) = found(self) {
                return Ok(found);
            }
            self.tick().await?;
        }
        Err(violation.to_owned())
    }

    /// Waits for a healthy node that answers for the VIP.
    pub async fn owner(&mut self) -> Checked<usize> {
        self.until("liveness: no node serves", Site::serving).await
    }

    /// Waits for an owner with a quorum.
    pub async fn leader(&mut self) -> Checked<(usize, Running)> {
        self.until("handover: no leader owns the VIP", |site| {
            let node = site.serving().filter(|node| !site.is_survivor(*node))?;
            site.universe.leader().filter(|(leader, _)| *leader == node)
        })
        .await
    }

    /// Commits a command and lets it replicate.
    pub async fn commit(&mut self, command: Command) -> Checked {
        let (node, leader) = self.leader().await?;
        let stamped = agent::stamped(&leader, command);
        let proposal =
            scheduler::spawn_on(node, async move { leader.consensus.propose(stamped).await });
        let result = within_patience(proposal).await;
        ensure(matches!(result, Some(Ok(Ok(_)))), || {
            format!("liveness: node-{node} does not commit: {result:?}")
        })?;
        self.pass(200).await
    }

    /// Extends the log by a few entries.
    pub async fn write(&mut self) -> Checked {
        for number in 0..4 {
            self.commit(Command::Note {
                kind: "test".to_owned(),
                text: format!("write {number}"),
            })
            .await?;
        }
        Ok(())
    }

    pub fn allow_overlap(&self) {
        self.universe.with(|s| s.segment.overlap_allowed = true);
    }

    /// Gives two owners that can now hear each other the time to settle.
    pub async fn end_overlap(&mut self) -> Checked {
        for _ in 0..YIELDS_WITHIN / POLL {
            self.tick().await?;
        }
        self.universe.with(|s| s.segment.overlap_allowed = false);
        let owners = self.owners();
        ensure(owners.len() < 2, || {
            format!("one holder: {owners:?} still own the VIP after {YIELDS_WITHIN} ms")
        })
    }

    pub fn check_fencing(&self) -> Checked {
        let mut fenced = self.nodes();
        fenced.retain(|node| self.is_fenced(*node));
        ensure(fenced == self.obsolete.as_slice(), || {
            format!(
                "fencing: {fenced:?} are fenced instead of {:?}",
                self.obsolete
            )
        })
    }
}

pub(super) fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    holds.then_some(()).ok_or_else(violation)
}

pub(super) fn any_of<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len() as u64) as usize]
}

pub(super) fn now() -> u64 {
    world_now() / 1_000_000
}
