//! Follows the true state of the site for the rules in `waits`, `cuts`, `affinity` and `truth`. From
//! the cluster it takes only the voters, the presence of a survivor and the routes.

use super::affinity::{self, SEEN_WITHIN};
use super::bounds::Cause;
use super::calendar::{PAIRS, Report};
use super::machines::{Machine, Trouble};
use super::{Site, TICK, now, proxy, services, truth, waits};
use crate::cluster::scheduler::{wall_behind, world_ms};
use std::collections::BTreeSet;

/// A wait of this length counts as downtime.
const NOTICED_AFTER: u64 = 1000;

#[derive(Default)]
pub(super) struct Judge {
    pub quorum_lost_at: Option<u64>,
    /// When an election last needed the vote of a VIP owner whose log has failed.
    pub needed_restart_at: Option<u64>,
    /// When a survivor last owned the VIP.
    pub survivor_at: Option<u64>,
    /// When a full disk last kept the VIP owner or the quorum from writing.
    pub disk_full_at: Option<u64>,
    /// When the clock of a machine that had just booted and owned the VIP was last wrong.
    pub clock_trusted_at: Option<u64>,
    voters: Vec<Vec<usize>>,
}

impl Judge {
    pub fn has_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        let mut sets = self.voters.iter();
        sets.all(|set| 2 * set.iter().filter(|node| counts(**node)).count() > set.len())
    }
}

impl Site {
    pub(super) fn report(&self) -> Report {
        self.setup
            .second_event
            .map_or(self.setup.event.report(), |_| PAIRS)
    }

    pub(super) fn count(&self, what: &'static str, more: u64) {
        self.universe.with(|s| s.counts.add_many(what, more));
    }

    pub(super) fn violate(&self, what: String) {
        let what = format!("{what} ({})", self.setup);
        self.universe.with(|s| s.check(Err(what)));
    }

    /// Whether the verdicts that `node` reached from behind a dead port may still apply.
    pub(super) fn was_cut_off_owner(&self, node: usize) -> bool {
        self.is_recent(self.machine(node, |m| m.cut_off_owner_at))
    }

    /// Whether a server can serve, and had had the time for its checks and its warm-up by `since`.
    pub(super) fn is_in_service(&self, node: usize, since: u64) -> bool {
        self.machine(node, |m| {
            let has_restarted = m.restarted_at.or(m.returned_at).is_some();
            // The machine's clock may be 1 % slow.
            let warmup = if has_restarted {
                self.setup.warmup(0) * 101 / 100
            } else {
                0
            };
            m.can_serve() && m.up_by + warmup <= since
        })
    }

    pub(super) fn machine<T>(&self, node: usize, look: impl FnOnce(&Machine) -> T) -> T {
        self.with(|m| look(&m.machines[node]))
    }

    pub(super) fn is_recent(&self, at: Option<u64>) -> bool {
        at.is_some_and(|at| now() <= at + self.setup.aftermath())
    }

    /// Whether a server has been usable ever since `since`, even by slow checks and a whole warm-up.
    pub(super) fn is_usable_since(&self, node: usize, since: u64) -> bool {
        let is_over = |at: Option<u64>, lasts| {
            at.is_none_or(|at| at + lasts + self.setup.aftermath() < since)
        };
        self.machine(node, |m| {
            m.can_serve()
                && is_over(m.recovered_at, 0)
                && is_over(m.restarted_at.max(m.returned_at), self.setup.warmup(0))
        })
    }
}

pub(super) async fn watch(site: Site) {
    loop {
        let has_quorum = has_quorum(&site);
        observe_cluster(&site, has_quorum);
        observe_agents(&site);
        count_downtime(&site, has_quorum);
        waits::check(&site, has_quorum);
        affinity::check_splits(&site);
        services::observe(&site);
        truth::check_alerts(&site);
        super::mailbox::check_faults(&site);
        world_ms(TICK).await;
    }
}

fn observe_cluster(site: &Site, has_quorum: bool) {
    let owner = site.universe.owner();
    let serving = proxy::owner(site).and_then(|node| site.universe.running(node));
    let has_failed_log = serving
        .as_ref()
        .is_some_and(|running| running.consensus.has_storage_failed());
    let has_survivor = serving.is_some_and(|running| running.is_survivor());
    site.with(|m| {
        let note = |at: &mut Option<u64>, holds: bool| *at = holds.then(now).or(*at);
        // A voter that has just started grants no lease until its earlier grants have expired.
        let renews_lease = m.judge.has_majority(|node| {
            let machine = &m.machines[node];
            let started_at = machine.booted_at.max(machine.agent_down_at.unwrap_or(0));
            machine.is_heard() && now() > started_at + site.setup.bound(Cause::Failover)
        });
        note(&mut m.judge.quorum_lost_at, !has_quorum || !renews_lease);
        let has_space = owner.is_some_and(|node| !m.machines[node].has(Trouble::FullDisk));
        let may_restart = has_failed_log && has_space && !has_survivor;
        let others_can_elect = m.judge.has_majority(|node| {
            let machine = &m.machines[node];
            owner != Some(node) && machine.is_heard() && !machine.has(Trouble::FullDisk)
        });
        note(
            &mut m.judge.needed_restart_at,
            may_restart && !others_can_elect,
        );
        note(&mut m.judge.survivor_at, has_survivor);
        let blocks_writes = |node: usize| {
            m.machines[node].has(Trouble::FullDisk) && (owner == Some(node) || !has_quorum)
        };
        note(&mut m.judge.disk_full_at, site.nodes().any(blocks_writes));
        let Some(owner) = owner else {
            return;
        };
        let machine = &mut m.machines[owner];
        let has_restarted = machine.booted_at > 0 || machine.agent_down_at.is_some();
        note(
            &mut m.judge.clock_trusted_at,
            has_restarted && wall_behind(owner) != 0,
        );
        if m.judge.voters == [[owner]] && machine.has(Trouble::Unplugged) {
            machine.cut_off_owner_at = Some(now());
            // Its checks find every other server down.
            for node in site.nodes() {
                m.machines[node].await_checks(site.setup.bound(Cause::Recovery));
            }
        }
    });
}

/// An agent also exits by itself, after a failed write.
fn observe_agents(site: &Site) {
    for node in site.nodes().filter(|node| !site.universe.is_started(*node)) {
        site.with(|m| {
            let machine = &mut m.machines[node];
            if !machine.has(Trouble::Off) {
                if machine.agent_down_at < Some(now().saturating_sub(TICK)) {
                    machine.agent_outages.push(now());
                }
                machine.agent_down_at = Some(now());
                machine.restarted_without_agent |=
                    machine.restarted_at >= Some(now() - SEEN_WITHIN);
            }
        });
    }
}

fn count_downtime(site: &Site, has_quorum: bool) {
    if site.with(|m| m.waits.longest()) <= NOTICED_AFTER {
        return;
    }
    if site
        .nodes()
        .any(|node| site.machine(node, Machine::can_serve))
    {
        site.count(site.report().total_downtime, TICK);
        if has_quorum || site.setup.has_survivors() {
            site.count(site.report().downtime, TICK);
        }
    }
}

/// Without a leader, the last known voters stay.
pub(super) fn read_voters(site: &Site) {
    if let Some((_, leader)) = site.universe.leader() {
        let numbers = |set: &BTreeSet<_>| {
            site.nodes()
                .filter(|n| set.contains(&site.universe.id_of(*n)))
                .collect()
        };
        let voters = leader
            .consensus
            .raft_status()
            .voters
            .iter()
            .map(numbers)
            .collect();
        site.with(|m| m.judge.voters = voters);
    }
}

pub(super) fn has_quorum(site: &Site) -> bool {
    read_voters(site);
    // After a failed write, a former owner finishes its jobs before it restarts and votes again.
    let awaits_restart = |node: &usize| {
        site.universe.running(*node).is_some_and(|running| {
            let consensus = &running.consensus;
            consensus.has_storage_failed() && consensus.carry_over().former_owner.has_jobs()
        })
    };
    let without_log = Vec::from_iter(site.nodes().filter(awaits_restart));
    site.universe.with(|s| {
        s.site.judge.has_majority(|node| {
            let machine = &s.site.machines[node];
            let can_write = !machine.has(Trouble::FullDisk) && !without_log.contains(&node);
            s.nodes[node].started && machine.is_heard() && can_write
        })
    })
}
