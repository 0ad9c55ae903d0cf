//! The themes `reverts` and `clones`: an administrator copies a virtual machine.
//!
//! Each run is one scenario drawn from the seed. A copy forks the history on purpose, so the
//! invariants that assume one history are replaced by these:
//!
//! - Two nodes answer only after a memory snapshot resumed or while the copy could not see the
//!   VIP owner, and for at most 2 s after they can reach each other.
//! - A clone and a reverted sole voter fence themselves. No other node does.
//! - The cluster serves again unattended and has everything that it acknowledged.
//!
//! A process cannot be copied. For a memory snapshot the original is frozen, a twin on the spare
//! machine lives on in its place, and the original later resumes instead of the twin.

use super::machine::Running;
use super::operator::within_patience;
use super::plan::Theme;
use super::planted::Planted;
use super::scheduler::{self, WORLD, below, between, world_ms, world_now};
use super::segment::Port;
use super::universe::Universe;
use super::{agent, trace};
use ha_core::control::controller::{Event, HandoverReason};
use ha_core::control::revert_guard::is_sole_voter;
use ha_core::state::command::Command;
use ha_core::state::events::EventKind;
use std::sync::Arc;

/// All times are milliseconds.
const RESOLVED_WITHIN: u64 = 2000;
const SERVES_WITHIN: u64 = 4000;
/// The longest interval between the VIP owner's gratuitous ARP frames.
const ANNOUNCE_INTERVAL: u64 = 2000;
/// Enough for the voters to change after a node came or went.
const SETTLE: u64 = 3000;

/// The network that a copy starts in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Connected,
    /// Its switch port does not forward yet.
    PortBlocked,
    /// It reaches other machines, but no member.
    OtherSegment,
}

struct Scenario<'a> {
    universe: &'a Arc<Universe>,
    spare: usize,
    acknowledged: Vec<String>,
}

type Checked<T = ()> = Result<T, String>;

pub async fn run(universe: &Arc<Universe>) {
    if universe.planted != Planted::UnconfirmedDefends {
        scheduler::spawn_on(WORLD, announce(universe.clone()));
    }
    let mut scenario = Scenario {
        universe,
        spare: universe.spare(),
        acknowledged: Vec::new(),
    };
    let outcome = scenario.run().await;
    universe.with(|s| {
        s.counts.add_many("recoveries", outcome.is_ok().into());
        s.check(outcome);
    });
}

/// VIP owners on one segment receive each other's gratuitous ARP.
pub async fn announce(universe: Arc<Universe>) {
    loop {
        world_ms(ANNOUNCE_INTERVAL).await;
        for owner in universe.with(|s| s.segment.owners()) {
            let contested = universe.with(|s| s.segment.sees_another_owner(owner));
            if let Some(running) = universe.running(owner).filter(|_| contested) {
                scheduler::spawn_on(owner, async move {
                    running.consensus.history().on_foreign_claim();
                    running.driver.send(Event::Tick);
                });
            }
        }
    }
}

impl Scenario<'_> {
    async fn run(&mut self) -> Checked {
        self.settle().await;
        if below(3) > 0 {
            self.shrink_to_one_voter().await?;
        }
        self.write().await?;
        let (owner, _) = self.owner().await?;
        let running = self.running();
        let node = match below(2) {
            0 => owner,
            _ => running[below(running.len() as u64) as usize],
        };
        let fenced = match (self.universe.theme, below(8)) {
            (Theme::Clones, 0) => self.relocate(node),
            (Theme::Clones, _) => self.clone_node(node).await?,
            (_, 0) if self.votes_alone(owner) => self.reboot_last_survivor(owner).await,
            _ => self.revert(node).await?,
        };
        self.owner().await?;
        self.settle().await;
        self.write().await?;
        self.expect_fenced(fenced)?;
        let (owner, running) = self.owner().await?;
        let facts = running.consensus.facts();
        let has = |note: &&String| {
            let mut events = facts.events.after(0);
            events.any(|e| matches!(&e.what, EventKind::Note { text, .. } if text == *note))
        };
        match self.acknowledged.iter().find(|note| !has(note)) {
            Some(lost) => Err(format!(
                "what was acknowledged survives: node-{owner} lacks {lost}"
            )),
            None => Ok(()),
        }
    }

    /// Returns the machine that must be fenced.
    async fn revert(&mut self, node: usize) -> Checked<Option<usize>> {
        let universe = self.universe;
        let (with_memory, was_sole) = (below(2) == 0, self.votes_alone(node));
        let snapshot = universe.with(|s| s.nodes[node].disk.duplicate());
        self.count(
            if with_memory {
                "memory snapshots"
            } else {
                "disk snapshots"
            },
            node,
        );
        let live = if with_memory {
            scheduler::pause(node, false);
            universe.give_up(node);
            universe.with(|s| s.nodes[node].host = None);
            universe.copy_to_spare(node, node);
            agent::start(universe, self.spare, false);
            self.settle().await;
            self.spare
        } else {
            node
        };
        self.go_on().await?;
        let is_sole = self.votes_alone(live);
        universe.lose_power(live);
        world_ms(between(1, 2500)).await;
        universe.with(|s| {
            s.nodes[self.spare].host = None;
            s.nodes[node].host = Some(node);
        });
        let start = self.isolate(node);
        // Only a VIP owner that the copy can see keeps it from claiming.
        self.allow_overlap(
            with_memory || start == Start::OtherSegment || (was_sole && universe.owner().is_none()),
        );
        if with_memory {
            scheduler::resume(node);
        } else {
            universe.with(|s| s.nodes[node].disk = snapshot);
            agent::start(universe, node, false);
        }
        let by_arp = self.reconnect(node, start, !is_sole).await?;
        if was_sole {
            self.count(
                if by_arp {
                    "sole voters reverted, found by ARP"
                } else {
                    "sole voters reverted"
                },
                node,
            );
            self.expect_fenced(Some(node))?;
        }
        if is_sole {
            self.count("votes surrendered", node);
        }
        universe.with(|s| s.network.cut.clear());
        Ok((was_sole || is_sole).then_some(node))
    }

    /// The cluster's activity between the snapshot and the revert.
    async fn go_on(&mut self) -> Checked {
        if below(3) == 0 {
            for node in 1..=self.universe.size() {
                agent::start(self.universe, node, false);
            }
            self.settle().await;
        }
        for _ in 0..below(3) {
            let reason = HandoverReason::Operator("the scenario".to_owned());
            self.owner()
                .await?
                .1
                .driver
                .send_reliably(Event::MoveLeader { to: None, reason })
                .await;
            self.settle().await;
        }
        self.write().await
    }

    async fn clone_node(&mut self, node: usize) -> Checked<Option<usize>> {
        let (universe, clone) = (self.universe, self.spare);
        self.count(
            if self.votes_alone(node) {
                "sole voters cloned"
            } else {
                "other nodes cloned"
            },
            node,
        );
        universe.copy_to_spare(node, clone);
        if below(2) == 0 {
            self.write().await?;
        }
        let describe = |(owner, running): (usize, Running)| {
            let news = running.consensus.raft_status();
            (owner, news.term, news.voters, news.addresses)
        };
        let before = describe(self.owner().await?);
        let start = self.isolate(clone);
        self.allow_overlap(start == Start::OtherSegment);
        agent::start(universe, clone, false);
        self.reconnect(clone, start, true).await?;
        universe.with(|s| s.network.cut.clear());
        self.settle().await;
        let after = describe(self.owner().await?);
        if before != after {
            return Err(format!(
                "clone: the cluster changed from {before:?} to {after:?}"
            ));
        }
        Ok(Some(clone))
    }

    /// A copy whose original is switched off is a change of address.
    fn relocate(&self, node: usize) -> Option<usize> {
        self.count("addresses changed", node);
        self.universe.lose_power(node);
        self.universe.copy_to_spare(node, self.spare);
        agent::start(self.universe, self.spare, false);
        None
    }

    async fn reboot_last_survivor(&self, survivor: usize) -> Option<usize> {
        self.count("last survivors rebooted", survivor);
        for node in self.running() {
            self.universe.lose_power(node);
        }
        world_ms(between(1, 2500)).await;
        agent::start(self.universe, survivor, false);
        None
    }

    fn isolate(&self, node: usize) -> Start {
        let start = [Start::Connected, Start::PortBlocked, Start::OtherSegment][below(3) as usize];
        trace::note(&format!("the copy on machine {node} starts: {start:?}"));
        if start != Start::Connected {
            self.universe.with(|s| {
                let port = match start {
                    Start::OtherSegment => Port::OtherSegment,
                    _ => Port::Dead,
                };
                s.segment.ports.insert(node, port);
                s.network
                    .cut
                    .extend((1..=self.spare).flat_map(|other| [(node, other), (other, node)]));
            });
        }
        start
    }

    /// Ends the isolation and waits out the bound. Returns whether the peer port stayed blocked.
    async fn reconnect(&self, node: usize, start: Start, may_block_peers: bool) -> Checked<bool> {
        let universe = self.universe;
        if start != Start::Connected {
            world_ms(between(2000, 6000) + 2 * universe.extra_failover_ms()).await;
            // Each restart of a sole voter raises its term, in the end above the cluster's.
            for _ in 0..below(2) * below(6) {
                universe.kill(node);
                agent::start(universe, node, false);
                world_ms(between(1000, 3000)).await;
            }
        }
        let by_arp = may_block_peers && start != Start::Connected && below(2) == 0;
        trace::note(&format!(
            "the copy is connected; peer port blocked: {by_arp}"
        ));
        universe.with(|s| {
            s.segment.ports.clear();
            s.network.cut.retain(|_| by_arp);
        });
        world_ms(RESOLVED_WITHIN + 1).await;
        self.allow_overlap(false);
        match universe.with(|s| s.segment.owners()).as_slice() {
            [] | [_] => Ok(by_arp),
            both => Err(format!(
                "one holder: {both:?} still own the VIP {RESOLVED_WITHIN} ms after they were connected"
            )),
        }
    }

    async fn shrink_to_one_voter(&self) -> Checked {
        loop {
            let (owner, _) = self.owner().await?;
            let other = self.running().into_iter().rfind(|node| *node != owner);
            match other.filter(|_| !self.votes_alone(owner)) {
                Some(other) => self.universe.lose_power(other),
                None => return Ok(()),
            }
            self.settle().await;
        }
    }

    /// Commits a few entries through the VIP owner and lets them replicate.
    async fn write(&mut self) -> Checked {
        let (owner, running) = self.owner().await?;
        for _ in 0..between(1, 6) {
            let text = format!("write {}", self.acknowledged.len());
            let note = Command::Note {
                kind: "test".to_owned(),
                text: text.clone(),
            };
            let (stamped, consensus) = (agent::stamped(&running, note), running.consensus.clone());
            let proposal =
                scheduler::spawn_on(owner, async move { consensus.propose(stamped).await });
            match within_patience(proposal).await {
                Some(Ok(Ok(_))) => self.acknowledged.push(text),
                failed => {
                    return Err(format!(
                        "liveness: node-{owner} does not commit: {failed:?}"
                    ));
                }
            }
        }
        world_ms(500).await;
        Ok(())
    }

    async fn owner(&self) -> Checked<(usize, Running)> {
        let bound = SERVES_WITHIN + 2 * self.universe.extra_failover_ms();
        let deadline = world_now() + bound * 1_000_000;
        while world_now() < deadline {
            if let Some(found) = self
                .universe
                .owner()
                .and_then(|n| Some((n, self.universe.running(n)?)))
            {
                return Ok(found);
            }
            world_ms(20).await;
        }
        Err(format!("liveness: the VIP has had no owner for {bound} ms"))
    }

    fn expect_fenced(&self, expected: Option<usize>) -> Checked {
        let fenced: Vec<_> = self
            .universe
            .with(|s| (1..=self.spare).filter(|n| s.nodes[*n].fenced).collect());
        if fenced != expected.as_slice() {
            return Err(format!(
                "fencing: machines {fenced:?} are fenced instead of {expected:?}"
            ));
        }
        Ok(())
    }

    async fn settle(&self) {
        world_ms(SETTLE + 3 * self.universe.extra_failover_ms()).await;
    }

    fn running(&self) -> Vec<usize> {
        (1..=self.spare)
            .filter(|n| self.universe.is_started(*n))
            .collect()
    }

    fn votes_alone(&self, node: usize) -> bool {
        let running = self.universe.running(node);
        running.is_some_and(|r| is_sole_voter(&r.consensus.raft_status().voters, r.consensus.me()))
    }

    fn allow_overlap(&self, allowed: bool) {
        self.universe.with(|s| s.segment.overlap_allowed = allowed);
    }

    fn count(&self, what: &'static str, node: usize) {
        trace::note(&format!("FAULT {what}: node-{node}"));
        self.universe.with(|s| s.counts.add(what));
    }
}
