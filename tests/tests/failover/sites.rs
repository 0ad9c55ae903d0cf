//! A routed VIP across two sites with two servers each, and a witness at a third.
//!
//! The switch routes between the three subnets and the client's. FRR with the manual's
//! configuration, or a trigger, sets the route. Each test prints the downtime of a planned move, a
//! partition, a power loss and the loss of a site.

mod frr;

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use ha_tests::client::{GapClient, Outcome, Pace};
use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::guard::{find_program, say};
use ha_tests::netns::Family;
use ha_tests::observer::Observer;
use ha_tests::scenario::assert_gap;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

use frr::Frr;

const SITES: [u8; 5] = [1, 1, 2, 2, 3];
const SERVERS: [u8; 4] = [1, 2, 3, 4];
const WITNESS: u8 = 5;
const PORT: u16 = 9100;
const PACE: Pace = Pace {
    every: Duration::from_millis(50),
    bound: Duration::from_millis(900),
};
const ROUTE_ALERT: &str = "route or the outer balancer";
const BOUND: Duration = Duration::from_secs(40);
const MOVE_WITHIN: Duration = Duration::from_secs(3);
/// Allows for a second election, or for a witness that wins and hands over.
const FAILOVER_WITHIN: Duration = Duration::from_secs(8);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn frr_routes_the_vip_to_its_owner() {
    require_root!("vtysh");
    frr_routes_the_vip(Path::new(frr::INSTALLED), Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn frr_of_debian_13_routes_an_ipv4_vip() {
    require_root!("vtysh", "mmdebstrap");
    frr_routes_the_vip(&frr::of_debian("trixie"), Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn frr_of_debian_13_routes_an_ipv6_vip() {
    require_root!("vtysh", "mmdebstrap");
    frr_routes_the_vip(&frr::of_debian("trixie"), Family::Six);
}

fn frr_routes_the_vip(programs: &Path, family: Family) {
    let cluster = Cluster::machines_only(plan("kernel", family));
    let router = Frr::on_router(cluster.topology(), family);
    let mut speakers = Vec::from(SERVERS.map(|node| Frr::on_node(cluster.machine(node), programs)));
    let cluster = cluster.with_members();
    router.wait_for_peers(SERVERS.len());
    Sites::watch("FRR", cluster).survive_four_faults(|cluster, node| {
        speakers.push(Frr::on_node(cluster.machine(node), programs));
        router.wait_for_peers(SERVERS.len());
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_trigger_routes_an_ipv6_vip_in_kernel_mode() {
    require_root!();
    a_trigger_routes_the_vip("kernel", Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_trigger_routes_the_vip_in_packet_mode() {
    require_root!();
    a_trigger_routes_the_vip("packet", Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_route_that_stays_behind_is_critical_and_the_vip_stays() {
    require_root!();
    let mut plan = Plan::beside_others().routed(&[1, 2, 3]);
    plan.config.timing = Timing::Wan;
    plan.config.vip_settings += "follow_within = '5s'\n";
    let vip = plan.vip();
    let cluster = Cluster::machines_only(plan);
    cluster.topology().route_to(vip, 1);
    let cluster = cluster.with_members();
    cluster.wait_for_all_serving();
    cluster.make_owner(1, BOUND);
    wait_for_probes(&cluster, 3);

    cluster.make_owner(2, BOUND);
    let check = || cluster.cli_at(2, &["status", "--check"], BOUND);
    wait::until("a critical status that names the route", BOUND, || {
        let output = check();
        let is_reported = output.code == Some(2) && output.text().contains(ROUTE_ALERT);
        is_reported.then_some(()).ok_or(output.text())
    });
    cluster.assert_vip_stays(2, Duration::from_secs(1));
    cluster.topology().route_to(vip, 2);
    wait::until("the status to recover", BOUND, || {
        let output = check();
        matches!(output.code, Some(0 | 1))
            .then_some(())
            .ok_or(output.text())
    });
    assert!(has_route_alert(&cluster));
}

/// Waits until the VIP has answered a standby in two rounds of probes, so that the first is over.
fn wait_for_probes(cluster: &Cluster, standby: u8) {
    let topology = cluster.topology();
    // A round has four connections, and the rule counts the fifth.
    topology.on_router(&format!(
        "nft 'add rule inet sites forward ip saddr {} ip daddr {} tcp flags syn \
         numgen inc mod 5 == 4 counter'",
        cluster.plan.vip(),
        cluster.machine(standby).ip()
    ));
    wait::until("a standby to reach the VIP", BOUND, || {
        let rules = topology.on_router("nft list chain inet sites forward");
        (!rules.contains("packets 0")).then_some(()).ok_or(rules)
    });
}

fn has_route_alert(cluster: &Cluster) -> bool {
    let events = wait::until("the events", BOUND, || {
        cluster.cli(&["events", "--grep", ROUTE_ALERT])
    });
    events.contains(ROUTE_ALERT)
}

fn a_trigger_routes_the_vip(mode: &'static str, family: Family) {
    let mut cluster = Cluster::machines_only(plan(mode, family));
    let vip = cluster.plan.vip();
    let ip = find_program("ip").expect("iproute2");
    let script = format!(
        "{} -n {} route replace {vip} via $HA_NODE_HOST",
        ip.display(),
        cluster.topology().switch()
    );
    let action = format!(
        "[[action]]\nname = 'set-route'\ncommand = ['/bin/sh', '-c', '{script}']\n\
         timeout = '5s'\nidempotent = true\n"
    );
    cluster.plan.agent_says = SERVERS.map(|node| (node, action.clone())).into();
    cluster.plan.config.further =
        "[[trigger]]\nname = 'route'\non = 'holder-changed'\ndo = 'set-route'\n".into();
    Sites::watch("trigger", cluster.with_members()).survive_four_faults(|_, _| {});
}

fn plan(mode: &'static str, family: Family) -> Plan {
    let plan = Plan {
        vip: mode,
        witnesses: vec![WITNESS],
        ports: vec![PORT],
        config: Config {
            timing: Timing::Wan,
            ..Config::simple(PORT, &SERVERS)
        },
        ..Plan::beside_others()
    };
    plan.in_family(family).routed(&SITES)
}

fn site_of(node: u8) -> u8 {
    SITES[usize::from(node) - 1]
}

struct Sites {
    recipe: &'static str,
    /// Follows the route, as a printer does.
    client: GapClient,
    /// One for each server, with a fixed route to it. Otherwise a second owner would get no packet
    /// to answer, and the observer would miss it.
    pinned_clients: [GapClient; 4],
    observer: Observer,
    cluster: Cluster,
}

impl Sites {
    fn watch(recipe: &'static str, cluster: Cluster) -> Sites {
        cluster.wait_for_all_serving();
        let topology = cluster.topology();
        let vip = cluster.plan.vip();
        let version = if vip.is_ipv4() { 4 } else { 6 };
        let connect =
            |from| GapClient::start_with(topology.client(1), from, cluster.address(), PACE);
        let pinned_to = |node: u8| {
            let source = match cluster.plan.family {
                Family::Four => IpAddr::from([10, 78, 0, node]),
                Family::Six => IpAddr::from([0xfd78, 0, 0, 0, 0, 0, 0, u16::from(node)]),
            };
            topology.on_router(&format!(
                "ip -{version} rule add from {source} table {node}
                ip route add {vip} via {} table {node}",
                topology.node(node).ip()
            ));
            connect(Some(source))
        };
        Sites {
            recipe,
            observer: cluster.observe(),
            client: connect(None),
            pinned_clients: SERVERS.map(pinned_to),
            cluster,
        }
    }

    /// `on_boot` starts what a node needs besides its agent and its server.
    fn survive_four_faults(mut self, mut on_boot: impl FnMut(&Cluster, u8)) {
        self.survive("planned move", MOVE_WITHIN, |cluster, owner| {
            let remote = SERVERS
                .into_iter()
                .find(|node| site_of(*node) != site_of(owner));
            cluster.make_owner(remote.expect("two sites"), BOUND);
        });

        self.survive("partition", FAILOVER_WITHIN, |cluster, owner| {
            cluster.topology().cut_site(site_of(owner));
        });
        self.cluster.topology().heal_sites();

        let dead = self.survive("power loss", FAILOVER_WITHIN, |cluster, owner| {
            cluster.kill_machine(owner);
        });
        self.cluster.restore(dead);
        on_boot(&self.cluster, dead);

        self.survive("loss of a site", FAILOVER_WITHIN, |cluster, owner| {
            for node in SERVERS {
                if site_of(node) == site_of(owner) {
                    cluster.kill_machine(node);
                }
            }
        });
        self.observer.report().assert_single_owner();
        assert!(!has_route_alert(&self.cluster), "a false alarm");
    }

    /// Causes a fault of the VIP owner, and prints the downtime. Returns that former owner.
    fn survive(
        &mut self,
        name: &str,
        within: Duration,
        fault: impl FnOnce(&mut Cluster, u8),
    ) -> u8 {
        let old = self.settled_owner();
        self.observer.phase(name);
        let began = Instant::now();
        fault(&mut self.cluster, old);
        // Any other server will do, because a stall of the machine can move the VIP again.
        let mut to_others = Vec::from_iter(&self.pinned_clients);
        to_others.remove(usize::from(old) - 1);
        wait_for_answer(&to_others);
        wait_for_answer(&[&self.client]);

        let history = self.client.history();
        let gap = history.gap_between(began, Instant::now());
        say(&format!(
            "{}, {} mode, {name}: {:.2} s of downtime",
            self.recipe,
            self.cluster.plan.vip,
            gap.gap.as_secs_f64()
        ));
        assert_gap(&gap, within, &history);
        old
    }

    /// Waits until the previous fault has no effect on the next.
    fn settled_owner(&self) -> u8 {
        self.cluster.wait_for_all_serving();
        self.client.wait_for_service(2 * SERVERS.len(), BOUND);
        wait::until("the trigger's run to end", BOUND, || {
            let reply = self.cluster.cli_json(&["actions"])?;
            let is_idle = reply.as_array().is_some_and(Vec::is_empty);
            is_idle.then_some(()).ok_or_else(|| reply.to_string())
        });
        self.cluster.wait_for_agreed_owner(BOUND)
    }
}

/// Other attempts can still fail, until the health checks have found the lost servers.
#[track_caller]
fn wait_for_answer(clients: &[&GapClient]) {
    let asked = Instant::now();
    wait::until("an answer from the VIP", BOUND, || {
        let attempts = clients.iter().flat_map(|client| client.history().attempts);
        let mut recent = attempts.filter(|a| a.started >= asked);
        let is_served = recent.any(|a| matches!(a.outcome, Outcome::Answered(_)));
        if is_served {
            return Ok(());
        }
        let histories = clients.iter().map(|client| client.history().to_string());
        Err(histories.collect::<Vec<_>>().join("\n"))
    });
}
