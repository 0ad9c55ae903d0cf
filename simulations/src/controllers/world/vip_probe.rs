//! Tests the product's probe schedule and handover rule on a network that blocks some probes.

mod routed;

use super::{Planted, World};
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::controller::{Controller, Event, NodeReport};
use ha_core::control::vip_probe::{
    ClientPath, ProbeFault, ProbeOutcome, Schedule, VipObservation, VipVerdict,
};
use ha_core::model::{ClusterConfig, Failback, Frontend, PortRange, VirtualIp};
use ha_core::state::OwnerRecord;
use std::sync::Arc;
use std::time::Duration;

const SEEDS: u64 = 10;
const VIP: [u8; 4] = [10, 0, 0, 100];
/// The first of ten ports. Every round probes it.
const FIRST: u16 = 5000;

/// Whether a probe from a standby to the owner, on a port, is blocked.
type Blocked<'a> = &'a dyn Fn(usize, usize, u16) -> bool;

struct Site {
    world: World,
    schedules: Vec<Schedule>,
    /// The owner after each change.
    owners: Vec<usize>,
    overloaded: bool,
    /// How a blocked probe fails.
    fault: ProbeFault,
    /// The number of client networks, which only the first owner has served.
    networks: u8,
    /// Nodes without a route to the first of them.
    unrouted: Vec<usize>,
    /// Plants a bug in each report.
    tamper: fn(&mut VipObservation),
}

impl Site {
    fn new(seed: u64, nodes: u8) -> Site {
        let mut world = World::new(seed, nodes, Planted::Nothing);
        // Lost leases would move the VIP as well.
        world.is_reliable = true;
        world.next_fault = u64::MAX;
        let facts = Arc::make_mut(&mut world.state.facts);
        facts.config = Arc::new(ClusterConfig {
            virtual_ips: vec![VirtualIp {
                name: "v".into(),
                address: VIP.into(),
                prefix: 24,
                routing: Default::default(),
                floating: Default::default(),
            }],
            frontends: vec![Frontend {
                virtual_ips: vec!["v".into()],
                listeners: (FIRST..FIRST + 10).map(PortRange::tcp).collect(),
                ..Frontend::default()
            }],
            ..ClusterConfig::default()
        });
        let schedules = world.nodes.iter().map(|n| Schedule::new(n.id, true, true));
        let mut site = Site {
            schedules: schedules.collect(),
            world,
            owners: Vec::new(),
            overloaded: false,
            fault: ProbeFault::NoAnswer,
            networks: 1,
            unrouted: Vec::new(),
            tamper: |_| {},
        };
        site.publish();
        site.run(6 + seed, &|_, _, _| false);
        assert_eq!((site.moves(), site.verdict()), (0, VipVerdict::Reachable));
        site
    }

    fn owner(&self) -> usize {
        *self.owners.last().expect("an owner")
    }

    fn moves(&self) -> usize {
        self.owners.len() - 1
    }

    fn controller(&self, i: usize) -> &Controller {
        &self.world.nodes[i].running.as_ref().expect("up").controller
    }

    fn verdict(&self) -> VipVerdict {
        self.controller(self.owner()).vip_verdict()
    }

    fn is_critical(&self) -> bool {
        matches!(self.verdict(), VipVerdict::Unreachable(_))
    }

    fn publish(&mut self) {
        for i in 0..self.world.nodes.len() {
            let facts = self.world.state.facts.clone();
            self.world.feed(i, Event::Applied(facts), &mut |_, _| {});
        }
    }

    /// Each node polls its schedule once a second.
    fn run(&mut self, seconds: u64, blocked: Blocked<'_>) {
        for _ in 0..seconds {
            for i in 0..self.schedules.len() {
                let end = self.world.now + 1_000_000 / self.schedules.len() as u64;
                self.world.run_until(end, 0, &mut |_, _| {});
                assert_eq!(self.world.summary.violation, None);
                self.record_owner();
                self.probe(i, blocked);
            }
        }
    }

    fn record_owner(&mut self) {
        let mut nodes = self.world.nodes.iter().enumerate();
        let now = self.world.now;
        let Some((i, node, epoch)) = nodes.find_map(|(i, n)| Some((i, n.id, n.answers(now)?)))
        else {
            return;
        };
        let recorded = self.world.state.facts.owner.as_ref();
        if recorded.is_none_or(|h| h.epoch != epoch) {
            self.owners.push(i);
            Arc::make_mut(&mut self.world.state.facts).owner = Some(OwnerRecord {
                node,
                epoch,
                since: Timestamp(0),
                reason: String::new(),
            });
            self.publish();
        }
    }

    fn probe(&mut self, i: usize, blocked: Blocked<'_>) {
        let now = self.world.nodes[i].local(self.world.now);
        let facts = self.world.state.facts.clone();
        let is_stopped = self.world.nodes[i].running.is_none();
        if is_stopped || self.owners.is_empty() || !self.schedules[i].is_due(now, &facts) {
            return;
        }
        let (cx, owner) = (self.controller(i).probe_context(now), self.owner());
        let schedule = &mut self.schedules[i];
        let targets = schedule.begin(now, &facts, &cx).into_iter();
        let outcomes = targets.map(|target| match blocked(i, owner, target.at.port()) {
            true => (target, ProbeOutcome::Failed(self.fault)),
            false => (target, ProbeOutcome::Reached),
        });
        let path = |network: u8| ClientPath {
            vip: VIP.into(),
            client: [10, 9, network, 1].into(),
        };
        let served = (0..self.networks).filter(|_| i == self.owners[0]).map(path);
        let has_route = |to: ClientPath| to != path(0) || !self.unrouted.contains(&i);
        schedule.check_routes(&facts, served.collect(), &cx, has_route);
        schedule.finish(now, cx.hears_owner, &outcomes.collect::<Vec<_>>());
        let mut report = NodeReport::clone(&self.world.reports[i]);
        report.vip_probe = schedule.observation();
        report.vip_probe.overloaded = self.overloaded;
        (self.tamper)(&mut report.vip_probe);
        let report = Arc::new(report);
        self.world.reports[i] = report.clone();
        self.world.feed(i, Event::Own(report), &mut |_, _| {});
    }

    /// Stops an agent for some seconds, and sets `probe_vip` for its next run.
    fn restart(&mut self, i: usize, seconds: u64, probes: bool) {
        self.world.nodes[i].running = None;
        self.world.down_until[i] = self.world.now + seconds * 1_000_000;
        self.schedules[i] = Schedule::new(self.world.nodes[i].id, probes, true);
        let mut report = NodeReport::clone(&self.world.reports[i]);
        report.vip_probe = self.schedules[i].observation();
        self.world.reports[i] = Arc::new(report);
    }

    fn prefer(&mut self, node: NodeId) {
        let facts = Arc::make_mut(&mut self.world.state.facts);
        Arc::make_mut(&mut facts.config).failback = Failback::Auto {
            prefer: facts.node_name(node),
            hold_down: Duration::from_secs(5),
        };
        self.publish();
    }
}

#[test]
fn an_unreachable_owner_hands_over_once_even_if_it_is_preferred() {
    for (seed, nodes) in (0..SEEDS).zip([2, 3, 5].into_iter().cycle()) {
        let mut site = Site::new(seed, nodes);
        let faulty = site.owner();
        site.prefer(site.world.nodes[faulty].id);
        site.run(8, &|_, owner, _| owner == faulty);
        assert_eq!(site.moves(), 1, "seed {seed}");
        site.run(60, &|_, owner, _| owner == faulty);
        assert_eq!((site.moves(), site.verdict()), (1, VipVerdict::Reachable));
    }
}

#[test]
fn a_common_fault_tries_each_node_once_and_stays_reported() {
    for (seed, nodes) in (0..SEEDS).zip([2, 3, 5].into_iter().cycle()) {
        let mut site = Site::new(seed, nodes);
        let blocked = |_, _, port| port == FIRST + seed as u16;
        site.run(14, &blocked);
        for second in 0..120 {
            assert!(site.is_critical(), "seed {seed}, second {second}");
            site.run(1, &blocked);
        }
        let mut owners = site.owners.clone();
        assert_eq!(owners.pop(), Some(owners[0]), "seed {seed}: no return");
        owners.sort_unstable();
        assert_eq!(owners, Vec::from_iter(0..usize::from(nodes)), "seed {seed}");
        site.run(2, &|_, _, _| false);
        assert_eq!(site.verdict(), VipVerdict::Reachable);
    }
}

#[test]
fn nodes_are_retried_only_an_hour_after_the_fault_ends() {
    let mut site = Site::new(0, 3);
    // More than an hour on the slowest clock.
    let hour = 4100;
    site.run(hour, &|_, _, _| true);
    assert_eq!(site.moves(), 3);
    site.run(hour, &|_, _, _| false);
    site.run(60, &|_, _, _| true);
    assert_eq!(site.moves(), 6, "{:?}", site.owners);
}

#[test]
fn an_ambiguous_fault_needs_two_observers_to_move_the_vip() {
    for fault in [ProbeFault::LargePackets, ProbeFault::NoRoute] {
        for (nodes, moves) in [(2, 0), (3, 1)] {
            let mut site = Site::new(0, nodes);
            let first = site.owner();
            site.fault = fault;
            site.run(30, &|_, owner, _| owner == first);
            assert_eq!((site.moves(), site.is_critical()), (moves, moves == 0));
        }
    }
}

#[test]
fn restarting_the_only_probing_standby_proves_no_repair() {
    for seed in 0..SEEDS {
        let mut site = Site::new(seed, 3);
        let (prober, other) = ((site.owner() + 1) % 3, (site.owner() + 2) % 3);
        site.schedules[other] = Schedule::new(site.world.nodes[other].id, false, true);
        site.fault = ProbeFault::LargePackets;
        let blocked = |_, _, port| port == FIRST + seed as u16;
        site.run(20, &blocked);
        assert!(site.is_critical(), "seed {seed}");
        site.restart(prober, 20, true);
        for second in 0..40 {
            site.run(1, &blocked);
            let lasts = site.is_critical() || site.verdict() == VipVerdict::Unobserved;
            assert!(lasts, "seed {seed}, second {second}: {:?}", site.verdict());
        }
        assert!(site.is_critical(), "seed {seed}");
        site.restart(prober, 2, false);
        site.run(25, &blocked);
        assert_eq!(site.verdict(), VipVerdict::Unknown, "seed {seed}");
    }
}

#[test]
fn one_unrouted_network_of_three_is_a_warning_and_moves_nothing() {
    let mut site = Site::new(0, 3);
    (site.networks, site.unrouted) = (3, vec![0, 1, 2]);
    site.run(30, &|_, _, _| false);
    assert!(matches!(site.verdict(), VipVerdict::Doubtful(_)));
    assert_eq!(site.moves(), 0);
}

#[test]
fn a_standby_with_its_own_fault_is_named_and_moves_nothing() {
    for seed in 0..SEEDS {
        let mut site = Site::new(seed, 3);
        let faulty = (site.owner() + 1) % 3;
        for _ in 0..30 {
            site.run(1, &|standby, _, _| standby == faulty);
            assert!(!site.is_critical() && site.moves() == 0, "seed {seed}");
        }
        let VipVerdict::Doubtful(fault) = site.verdict() else {
            panic!("seed {seed}: {:?}", site.verdict());
        };
        assert_eq!(fault.observers, [format!("node-{}", faulty + 1)]);
    }
}

#[test]
fn timeouts_of_an_overloaded_owner_move_nothing() {
    let mut site = Site::new(0, 3);
    site.overloaded = true;
    site.run(30, &|_, _, _| true);
    assert!(!site.is_critical() && site.moves() == 0);
}

#[test]
fn a_missing_route_to_clients_is_treated_like_a_failed_probe() {
    for seed in 0..SEEDS {
        let mut site = Site::new(seed, 3);
        site.unrouted = vec![0, 1, 2];
        site.run(14, &|_, _, _| false);
        assert!(site.is_critical() && site.moves() == 2, "seed {seed}");
        site.unrouted.clear();
        site.run(2, &|_, _, _| false);
        assert_eq!((site.moves(), site.verdict()), (2, VipVerdict::Reachable));
    }
}

#[test]
fn a_never_opened_port_warns_without_moving_the_vip() {
    for (seed, nodes) in (0..SEEDS).zip([2, 3, 5].into_iter().cycle()) {
        let mut site = Site::new(seed, nodes);
        site.fault = ProbeFault::NeverOpen;
        site.run(60, &|_, _, port| port == FIRST);
        assert_eq!(site.moves(), 0, "seed {seed}");
        assert!(matches!(site.verdict(), VipVerdict::Doubtful(_)));
    }
}
