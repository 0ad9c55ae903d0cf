//! Tests of the planner, with the real state machine and routes.

use super::planner::{JOINING_MAX, UNREACHABLE_MAX};
use super::*;
use crate::base::id::NodeId;
use crate::model::check::CheckKind;
use crate::model::{AdminState, ClusterConfig, ForwardMode, OnDown, PortRange, VirtualIp};
use crate::routing::view::Routes;
use crate::state::ClusterState;
use crate::state::command::{AdminTarget, Command};
use crate::state::direct::{Destination, DirectHost, DirectServer, Phase, Search};
use crate::state::overlay::{Liveness, Overlay};
use crate::testing::{
    apply, at_ms, backend, check, config, configure, frontend, node, server, set_admin,
    three_members,
};

const VIP: [u8; 4] = [10, 0, 0, 100];
const MAC: Mac = [2, 0, 0, 0, 0, 9];

/// Node 1 owns the VIP. Node `i` runs the server with id `i`.
struct Cluster {
    state: ClusterState,
    planner: Planner,
    overlay: Overlay,
    reports: BTreeMap<NodeId, DirectReport>,
    probed: Vec<(ServerId, DirectProbe)>,
    now: u64,
}

fn direct_config() -> ClusterConfig {
    let mut config = config(vec![backend("b", (1..=3).map(server).collect())]);
    config.backends[0].check = Some(check(CheckKind::Always { up: true }));
    config.frontends = vec![frontend("f", "b", 445)];
    config.frontends[0].forward = ForwardMode::Direct;
    config.virtual_ips = vec![VirtualIp {
        name: "v".into(),
        address: VIP.into(),
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    }];
    config
}

impl Cluster {
    fn new(config: ClusterConfig) -> Cluster {
        let report = |i: u8| DirectReport {
            links: vec![Link {
                vip: VIP.into(),
                mac: [2, 0, 0, 0, 0, i],
                address: [10, 0, 0, i].into(),
            }],
            ..DirectReport::default()
        };
        let mut cluster = Cluster {
            state: three_members(),
            planner: Planner::default(),
            overlay: Overlay::default(),
            reports: (1..=3).map(|i| (node(i), report(i))).collect(),
            probed: Vec::new(),
            now: 0,
        };
        cluster.apply(configure(config));
        cluster
    }

    fn active(config: ClusterConfig) -> Cluster {
        let mut cluster = Cluster::new(config);
        cluster.install(&[1, 2, 3]);
        assert_eq!(cluster.server(3).phase, Phase::Active);
        cluster
    }

    fn apply(&mut self, command: Command) {
        apply(&mut self.state, command);
        self.plan();
    }

    fn step(&mut self) -> Option<Command> {
        let facts = &self.state.facts;
        let routes = Routes::from_facts(facts, &self.overlay);
        self.planner.note_routes(&routes);
        self.planner.note_evidence();
        let reports = |n| self.reports.get(&n);
        let now = at_ms(self.now);
        let steps = self
            .planner
            .reconcile(now, facts, (node(1), &reports), true);
        self.probed.extend(steps.probes);
        steps.proposal
    }

    /// Applies proposals until the table is settled.
    fn plan(&mut self) {
        for _ in 0..5 {
            match self.step() {
                Some(command) => drop(apply(&mut self.state, command)),
                None => return assert!(self.planner.is_settled()),
            }
        }
        panic!("the table does not settle");
    }

    fn report(&mut self, i: u8) -> &mut DirectReport {
        self.reports.get_mut(&node(i)).unwrap()
    }

    fn install(&mut self, nodes: &[u8]) {
        for i in nodes {
            self.report(*i).installed = self.state.facts.direct.number;
        }
        self.plan();
    }

    fn wait(&mut self, ms: u64) {
        self.now += ms;
        self.plan();
    }

    fn answer_probe(&mut self, id: u32, result: DirectProbeResult) {
        let now = at_ms(self.now);
        self.planner.on_probed(now, ServerId(id), result);
        self.plan();
    }

    fn server(&self, id: u32) -> &DirectServer {
        &self.state.facts.direct.servers[&ServerId(id)]
    }

    fn has(&self, id: u32) -> bool {
        self.state.facts.direct.servers.contains_key(&ServerId(id))
    }
}

fn to(id: u32) -> Destination {
    Destination::Server(ServerId(id))
}

#[test]
fn proxied_frontends_need_no_table() {
    let mut config = direct_config();
    config.frontends[0].forward = ForwardMode::Proxy;
    let mut cluster = Cluster::new(config.clone());
    assert_eq!(cluster.state.facts.direct.number, 0);
    cluster.apply(configure(direct_config()));
    assert!(cluster.has(1));
    cluster.apply(configure(config));
    assert!(cluster.state.facts.direct.is_empty());
}

#[test]
fn servers_that_join_together_get_clients_once_all_have_installed() {
    let mut cluster = Cluster::new(direct_config());
    cluster.install(&[1, 2]);
    let joining = cluster.server(1);
    assert_eq!(
        (joining.phase, joining.share, joining.sticky, joining.search),
        (Phase::Joining, 0, Destination::Wait, Search::Skip)
    );
    cluster.install(&[3]);
    for id in 1..=3 {
        let active = cluster.server(id);
        assert_eq!(
            (active.share, active.sticky, active.search),
            (100, to(id), Search::Ask)
        );
    }
}

#[test]
fn a_server_that_cannot_join_does_not_delay_the_others() {
    let mut cluster = Cluster::new(direct_config());
    cluster.report(2).problem = "nft failed\n".into();
    cluster.reports.remove(&node(3));
    cluster.install(&[1]);
    assert_eq!(cluster.server(1).share, 100);
    assert_eq!(cluster.server(2).problem, "nft failed\\u{a}");
    assert!(cluster.server(3).problem.contains("agent on node-3"));
    assert_eq!(cluster.server(3).sticky, Destination::Nowhere);
}

#[test]
fn a_node_that_reports_but_never_installs_delays_the_others_only_briefly() {
    let mut cluster = Cluster::new(direct_config());
    cluster.install(&[1, 2]);
    cluster.wait(JOINING_MAX.as_millis() as u64);
    assert_eq!(cluster.server(1).share, 100);
    assert!(cluster.server(3).problem.contains("has not installed"));
    cluster.install(&[3]);
    assert_eq!(cluster.server(3).share, 100);
}

#[test]
fn a_substitute_replaces_a_server_with_a_problem() {
    let mut config = direct_config();
    config.backends[0].servers[2].instead_of = Some("s2".into());
    let mut cluster = Cluster::active(config);
    assert_eq!(cluster.server(3).share, 0);
    cluster.report(2).problem = "nft failed".into();
    cluster.plan();
    assert_eq!(
        (cluster.server(2).sticky, cluster.server(3).share),
        (to(3), 100)
    );
}

#[test]
fn a_brief_problem_keeps_the_sticky_sessions() {
    let mut cluster = Cluster::active(direct_config());
    cluster.report(2).problem = "nft failed".into();
    cluster.plan();
    assert_eq!(cluster.server(2).sticky, Destination::Divert);
    cluster.wait(UNREACHABLE_MAX.as_millis() as u64);
    assert_eq!(cluster.server(2).sticky, Destination::Nowhere);
}

#[test]
fn a_draining_server_loses_its_buckets_and_is_still_searched() {
    let mut cluster = Cluster::active(direct_config());
    let target = AdminTarget::Servers(vec![ServerId(2)]);
    cluster.apply(set_admin(target, AdminState::Drain, false));
    let draining = cluster.server(2);
    assert_eq!((draining.share, draining.search), (0, Search::Ask));
}

#[test]
fn a_stopped_server_returns_after_its_node_and_the_owner_install() {
    let mut cluster = Cluster::active(direct_config());
    cluster.overlay.health.insert(ServerId(2), false);
    cluster.plan();
    let stopped = cluster.server(2);
    assert_eq!(
        (stopped.phase, stopped.sticky, stopped.search),
        (Phase::Stopped, Destination::Nowhere, Search::Skip)
    );
    cluster.install(&[2]);
    cluster.overlay.health.clear();
    cluster.plan();
    let returned = cluster.reports.clone();
    for missing in [1, 2] {
        cluster.reports = returned.clone();
        cluster.install(&[3 - missing, 3]);
        assert_eq!(cluster.server(2).phase, Phase::Joining, "{missing}");
    }
    cluster.install(&[2]);
    assert_eq!(cluster.server(2).sticky, to(2));
}

#[test]
fn a_removed_server_stays_until_a_fresh_count_is_zero() {
    let mut config = direct_config();
    let mut cluster = Cluster::active(config.clone());
    cluster.report(3).connections.insert(ServerId(3), 0);
    config.backends[0].servers.pop();
    cluster.apply(configure(config));
    cluster.install(&[3]);
    let leaving = cluster.server(3);
    assert_eq!(
        (leaving.phase, leaving.share, leaving.search),
        (Phase::Leaving, 0, Search::Ask)
    );
    cluster.install(&[1]);
    assert_eq!(cluster.server(3).phase, Phase::Closing, "an older count");
    cluster.report(3).connections.insert(ServerId(3), 1);
    cluster.install(&[3]);
    assert!(cluster.has(3));
    cluster.report(3).connections.insert(ServerId(3), 0);
    cluster.plan();
    assert!(!cluster.has(3));
}

#[test]
fn a_server_without_its_agent_keeps_clients_while_probes_pass() {
    let mut cluster = Cluster::active(direct_config());
    cluster.reports.remove(&node(2));
    cluster.plan();
    let (_, probe) = cluster.probed.iter().rfind(|p| p.0 == ServerId(2)).unwrap();
    assert_eq!(probe.links[0].mac[5], 2);
    assert_eq!(probe.targets, [(VIP.into(), Some(445))]);
    cluster.answer_probe(2, Err(DirectProbeError::of_server("no answer")));
    assert_eq!(cluster.server(2).share, 100, "one failure is no verdict");
    cluster.answer_probe(2, Err(DirectProbeError::of_server("no answer")));
    let failed = cluster.server(2);
    assert_eq!((failed.share, failed.search), (0, Search::Unreachable));
    cluster.answer_probe(2, Ok(MAC));
    let back = cluster.server(2);
    assert_eq!((back.share, back.search), (100, Search::Ask));
}

#[test]
fn a_suspect_server_prevents_resets_for_a_limited_time() {
    let mut config = direct_config();
    config.backends[0].on_down = OnDown::Keep;
    let mut cluster = Cluster::active(config);
    cluster.reports.remove(&node(2));
    cluster
        .overlay
        .findings
        .liveness
        .insert(ServerId(2), Liveness::Suspect);
    cluster.plan();
    let suspect = cluster.server(2);
    assert_eq!(
        (suspect.share, suspect.sticky, suspect.pinned),
        (0, Destination::Divert, to(2))
    );
    cluster.wait(UNREACHABLE_MAX.as_millis() as u64 - 1);
    assert_eq!(cluster.server(2).search, Search::Unreachable);
    cluster.wait(1);
    assert_eq!(cluster.server(2).search, Search::Skip);
}

#[test]
fn a_receive_only_server_needs_a_probe_and_is_never_searched() {
    let mut cluster = Cluster::new(direct_config());
    cluster.report(3).unsupported = "it runs on Windows".into();
    cluster.install(&[1, 2]);
    assert_eq!(cluster.server(3).host, DirectHost::Unknown);
    assert!(!cluster.state.facts.direct.nodes.contains_key(&node(3)));
    cluster.answer_probe(3, Ok(MAC));
    let ready = cluster.server(3);
    assert_eq!(
        (ready.host, ready.share, ready.search),
        (DirectHost::ReceiveOnly(MAC), 100, Search::Skip)
    );
    for _ in 0..2 {
        cluster.answer_probe(3, Err(DirectProbeError::of_server("it answers ARP")));
    }
    let wrong = cluster.server(3);
    assert_eq!((wrong.share, &*wrong.problem), (0, "it answers ARP"));
}

#[test]
fn a_lost_proposal_is_repeated_and_an_outdated_one_is_ignored() {
    let mut cluster = Cluster::active(direct_config());
    cluster.overlay.health.insert(ServerId(2), false);
    let lost = cluster.step().unwrap();
    assert_eq!(cluster.step(), None);
    cluster.overlay.health = [(ServerId(3), false)].into();
    cluster.wait(1000);
    assert_eq!(cluster.server(3).phase, Phase::Stopped);
    apply(&mut cluster.state, lost);
    assert_eq!(cluster.server(2).phase, Phase::Active);
}

impl Cluster {
    fn fail_probe(&mut self, id: u32) {
        for _ in 0..2 {
            self.answer_probe(id, Err(DirectProbeError::of_server("no answer")));
        }
    }

    fn shares(&self) -> [u32; 3] {
        [1, 2, 3].map(|id| self.server(id).share)
    }
}

#[test]
fn the_owner_probes_every_tcp_port_of_the_other_nodes() {
    let mut config = direct_config();
    config.frontends[0].listeners.push(PortRange::tcp(631));
    let probed = Cluster::active(config).probed;
    let ports = [445, 631].map(|port| (IpAddr::from(VIP), Some(port)));
    let ids: Vec<u32> = probed.iter().map(|(id, _)| id.0).collect();
    assert_eq!(ids, [2, 3]);
    assert!(probed.iter().all(|(_, probe)| probe.targets == ports));
}

#[test]
fn a_firewalled_server_loses_new_clients_and_keeps_its_connections() {
    let mut cluster = Cluster::active(direct_config());
    cluster.answer_probe(3, Ok(MAC));
    cluster.report(2).connections.insert(ServerId(2), 1);
    cluster.fail_probe(2);
    assert_eq!(cluster.shares(), [100, 0, 100]);
    let closed = cluster.server(2);
    assert_eq!(
        (closed.search, closed.sticky),
        (Search::Ask, Destination::Divert)
    );
    cluster.report(2).connections.insert(ServerId(2), 0);
    cluster.plan();
    assert_eq!(cluster.server(2).search, Search::Unreachable);
    cluster.answer_probe(2, Ok(MAC));
    assert_eq!(
        (cluster.shares(), &*cluster.server(2).problem),
        ([100; 3], "")
    );
}

#[test]
fn never_reached_servers_are_reported_and_keep_their_clients() {
    let mut cluster = Cluster::active(direct_config());
    for id in [2, 3] {
        cluster.report(id as u8).connections.insert(ServerId(id), 0);
        cluster.fail_probe(id);
        let server = cluster.server(id);
        assert_eq!(
            (&*server.problem, server.search),
            ("no answer", Search::Ask)
        );
    }
    assert_eq!(cluster.shares(), [100; 3]);
}

#[test]
fn a_fault_takes_a_server_out_unless_every_server_has_one() {
    let mut cluster = Cluster::active(direct_config());
    for (i, shares) in [(1, [0, 100, 100]), (2, [0, 0, 100]), (3, [100; 3])] {
        let id = u32::from(i);
        cluster
            .report(i)
            .faults
            .insert(ServerId(id), "no route".into());
        cluster.plan();
        let server = cluster.server(id);
        assert_eq!((&*server.problem, server.search), ("no route", Search::Ask));
        assert_eq!(cluster.shares(), shares);
    }
    cluster.report(2).faults.clear();
    cluster.answer_probe(2, Ok(MAC));
    assert_eq!(cluster.shares(), [0, 100, 0]);
}

#[test]
fn a_probe_that_the_owner_cannot_send_takes_no_server_out() {
    let mut cluster = Cluster::active(direct_config());
    cluster.answer_probe(2, Ok(MAC));
    for _ in 0..2 {
        cluster.answer_probe(2, Err(DirectProbeError::local("too many open files")));
    }
    assert_eq!(
        (cluster.shares(), &*cluster.server(2).problem),
        ([100; 3], "")
    );
}

#[test]
fn an_unsent_probe_takes_no_receive_only_server_out() {
    let mut cluster = Cluster::new(direct_config());
    cluster.report(3).unsupported = "it runs on Windows".into();
    cluster.install(&[1, 2]);
    cluster.answer_probe(3, Ok(MAC));
    for _ in 0..2 {
        cluster.answer_probe(3, Err(DirectProbeError::local("too many open files")));
    }
    assert_eq!(cluster.server(3).share, 100);
}

#[test]
fn the_planner_reads_no_report_until_something_changes() {
    let mut cluster = Cluster::active(direct_config());
    let unread = |_| -> Option<&DirectReport> { panic!("the table was planned again") };
    let (facts, routes) = (
        &cluster.state.facts,
        Routes::from_facts(&cluster.state.facts, &cluster.overlay),
    );
    for second in 1..100 {
        cluster.planner.note_routes(&routes);
        let now = at_ms(cluster.now + second * 1000);
        let steps = cluster
            .planner
            .reconcile(now, facts, (node(1), &unread), true);
        assert_eq!(steps.proposal, None);
    }
}
