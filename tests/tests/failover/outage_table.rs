//! A table of faults in every mode. After each fault, clients are served again or status names the
//! cause. `HA_FAULT=TEXT` selects faults by name.
//!
//! `outages` in the `operating` suite also checks the alerts, metrics and web UI, with the proxy.

use std::time::{Duration, Instant};

use ha_tests::client::{Outcome, many};
use ha_tests::cluster::{Cluster, Mode, Timing};
use ha_tests::netns::MANY_CLIENTS;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root, servers, wait};

const PORT: u16 = 5022;
const NODES: [u8; 3] = [1, 2, 3];
/// In direct mode, their buckets are on all three servers.
const CLIENTS: u32 = 12;
/// All clients must be served this often in a row.
const CLEAN_SAMPLES: u32 = 3;
/// Status may be OK for this long while a client fails.
const LIMIT: Duration = Duration::from_secs(15);
/// A status that is still wrong after this time is wrong, not late.
const NEVER: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
enum On {
    Owner,
    Standby,
    All,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// An nftables rule for the VIP's port, in a chain of this type and hook.
    Rule(&'static str, &'static str),
    NoRoute,
    NarrowListener,
    ServerStops,
    AgentHangs,
    PowerLoss,
    Partition,
}

const FIREWALL: Fault = Fault::Rule("filter hook input priority 0", "drop");
const REJECTION: Fault = Fault::Rule("filter hook input priority 0", "reject");
const NAT: Fault = Fault::Rule("nat hook prerouting priority -100", "redirect to :9");

/// After a fault on one node, the cluster must serve all clients again. After one on every node, status
/// must give the cause.
const TABLE: [(On, Fault); 16] = [
    (On::Standby, FIREWALL),
    (On::Standby, Fault::NoRoute),
    (On::Standby, NAT),
    (On::Standby, Fault::NarrowListener),
    (On::Owner, Fault::ServerStops),
    (On::Owner, FIREWALL),
    (On::Owner, REJECTION),
    (On::Owner, Fault::NoRoute),
    (On::Owner, Fault::AgentHangs),
    (On::Owner, Fault::PowerLoss),
    (On::All, Fault::NoRoute),
    (On::All, Fault::NarrowListener),
    (On::All, NAT),
    (On::All, FIREWALL),
    (On::All, Fault::ServerStops),
    (On::All, Fault::Partition),
];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct() {
    require_root!();
    run(Mode::Direct);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn floating() {
    require_root!();
    run(Mode::Floating);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn proxy_with_every_fault() {
    require_root!();
    run(Mode::Proxy);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn packet_mode_with_every_fault() {
    require_root!();
    run(Mode::Packet);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn one_unrouted_network_of_three_warns_in_direct_mode() {
    require_root!();
    let cluster = Cluster::start(Mode::Direct.plan(PORT));
    let client = cluster.topology().client(1);
    let served = many::ask(client, 3 * 256, cluster.address(), SOON);
    assert!(served.values().all(|o| matches!(o, Outcome::Answered(_))));
    let (standby, router) = (
        cluster.other_than(cluster.wait_for_agreed_owner(SOON)),
        client.ip(),
    );
    cluster.machine(standby).sh(&format!(
        "ip route add 10.78.2.0/23 via {router}; ip route del {MANY_CLIENTS}"
    ));
    let text = format!(
        "server-{standby} may fail its clients in direct mode: its node has no route to clients in 10.78.1.0/24"
    );
    wait::until("the warning", LIMIT, || {
        let output = cluster.cli_at(standby, &["status", "--check"], SOON);
        (output.code == Some(1) && output.text().contains(&text))
            .then_some(())
            .ok_or(output.text())
    });
}

fn run(mode: Mode) {
    let mut plan = mode.plan(PORT);
    plan.config.timing = Timing::Wan;
    let mut cluster = Cluster::start(plan);
    let filter = std::env::var("HA_FAULT").unwrap_or_default();
    let mut rows = 0;
    for (on, fault) in TABLE {
        // A direct or local port that fails long after a takeover does not move the VIP.
        let may_stay = matches!(
            (on, fault, mode),
            (On::Owner, Fault::Rule(..), Mode::Direct | Mode::Floating)
        );
        let cause = match on {
            On::All => Some(fault.cause(mode)),
            _ => may_stay.then_some("cannot reach the VIP"),
        };
        let name = format!("{on:?} {fault:?}");
        if !name.contains(&filter) {
            continue;
        }
        rows += 1;
        wait::until(&format!("a healthy cluster before {name}"), NEVER, || {
            is_healthy(&cluster, mode)
        });
        let owner = cluster.wait_for_agreed_owner(SOON);
        let (standby, other) = (owner % 3 + 1, (owner + 1) % 3 + 1);
        let nodes = match on {
            On::Owner => vec![owner],
            On::Standby => vec![standby],
            On::All => NODES.to_vec(),
        };
        let narrow: Vec<_> = nodes
            .iter()
            .map(|node| fault.inject(&mut cluster, *node))
            .collect();
        let began = Instant::now();
        let (mut silent_until, mut clean) = (began, 0);
        let seen = wait::until(&format!("the truth about {name}"), NEVER, || {
            let (failed, warnings) = (failures(&cluster), warnings(&cluster, other));
            if failed > 0 && warnings.is_empty() {
                silent_until = Instant::now();
            }
            let is_explained = cause.is_some_and(|cause| warnings.contains(cause));
            let seen = format!("{failed} clients fail; {warnings}");
            clean = if failed == 0 { clean + 1 } else { 0 };
            let is_served =
                clean >= CLEAN_SAMPLES && (!matches!(on, On::All) || fault.spares(mode));
            if is_served || (failed > 0 && is_explained) {
                Ok(seen)
            } else {
                Err(seen)
            }
        });
        let silence = silent_until - began;
        println!(
            "{name}: status was wrongly OK for {silence:.1?}; after {:.1?}, {seen}",
            began.elapsed()
        );
        assert_timing!(Latency, silence <= LIMIT, "{name}: {silence:?}");
        drop(narrow);
        nodes
            .iter()
            .for_each(|node| fault.repair(&mut cluster, *node));
    }
    assert!(rows > 0, "HA_FAULT matches no fault");
    wait::until("a healthy cluster at the end", NEVER, || {
        is_healthy(&cluster, mode)
    });
}

impl Fault {
    /// Whether the mode serves its clients although every node has the fault.
    fn spares(self, mode: Mode) -> bool {
        match (self, mode) {
            (Fault::Rule(..) | Fault::NoRoute, Mode::Packet) => true,
            (Fault::Rule(chain, _), Mode::Proxy) => chain.starts_with("nat"),
            (Fault::NarrowListener, Mode::Proxy | Mode::Packet) => true,
            _ => false,
        }
    }

    /// What status must say if every node has the fault.
    fn cause(self, mode: Mode) -> &'static str {
        match (self, mode == Mode::Direct) {
            (Fault::Rule(chain, _), true) if chain.starts_with("nat") => "a NAT rule",
            (Fault::Rule(..), true) => "does not answer the VIP owner",
            (Fault::NarrowListener, true) => "listens only on",
            (Fault::Rule(..) | Fault::NarrowListener, false) => "cannot reach the VIP",
            (Fault::NoRoute, _) => "no route to clients",
            (Fault::ServerStops, _) if mode == Mode::Floating => "check",
            (Fault::ServerStops, _) => "backend back",
            (Fault::AgentHangs | Fault::PowerLoss | Fault::Partition, _) => "quorum",
        }
    }

    /// Returns the server that replaces the node's own.
    fn inject(self, cluster: &mut Cluster, node: u8) -> Option<ha_tests::process::Process> {
        let (machine, vip) = (cluster.machine(node), cluster.plan.vip());
        match self {
            Fault::Rule(chain, verdict) => drop(machine.sh(&format!(
                "nft 'add table ip site; add chain ip site fault {{ type {chain}; }}
                add rule ip site fault ip daddr {vip} tcp dport {PORT} {verdict}'"
            ))),
            Fault::NoRoute => drop(machine.sh(&format!("ip route del {MANY_CLIENTS}"))),
            Fault::NarrowListener => {
                cluster.kill_server(node);
                let (machine, name) = (cluster.machine(node), format!("server-{node}"));
                return Some(servers::sample(
                    machine,
                    &name,
                    &machine.ip().to_string(),
                    &[PORT],
                ));
            }
            Fault::ServerStops => _ = cluster.kill_server(node),
            Fault::AgentHangs => _ = cluster.freeze(node),
            Fault::PowerLoss => _ = cluster.kill_machine(node),
            Fault::Partition => cluster.topology().cut_from_peers(node),
        }
        None
    }

    fn repair(self, cluster: &mut Cluster, node: u8) {
        let (machine, router) = (cluster.machine(node), cluster.topology().client(1).ip());
        match self {
            Fault::Rule(..) => drop(machine.sh("nft delete table ip site")),
            Fault::NoRoute => {
                drop(machine.sh(&format!("ip route add {MANY_CLIENTS} via {router}")))
            }
            Fault::NarrowListener | Fault::ServerStops => cluster.start_server(node),
            Fault::AgentHangs | Fault::PowerLoss => cluster.restore(node),
            Fault::Partition => cluster.topology().heal(),
        }
    }
}

/// Each client tries once.
fn outcomes(cluster: &Cluster) -> Vec<Outcome> {
    let client = cluster.topology().client(1);
    many::ask(client, CLIENTS, cluster.address(), Duration::ZERO)
        .into_values()
        .collect()
}

fn failures(cluster: &Cluster) -> usize {
    let outcomes = outcomes(cluster).into_iter();
    outcomes
        .filter(|outcome| !matches!(outcome, Outcome::Answered(_)))
        .count()
}

/// The conditions that the node reports, except for notices.
fn warnings(cluster: &Cluster, node: u8) -> String {
    let printed = cluster.cli_at(node, &["status"], SOON).text();
    let status: serde_json::Value = serde_json::from_str(&printed).expect(&printed);
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let conditions = conditions.filter(|condition| condition["severity"] != "notice");
    conditions
        .map(|condition| condition["text"].to_string())
        .collect()
}

fn is_healthy(cluster: &Cluster, mode: Mode) -> Result<(), String> {
    // Polling without a pause would take the processor from the other tests.
    std::thread::sleep(Duration::from_millis(500));
    let owner = cluster.owner().ok_or("no owner")?;
    let warnings = warnings(cluster, owner);
    if !warnings.is_empty() {
        return Err(warnings);
    }
    let mut reached = outcomes(cluster);
    reached.sort();
    reached.dedup();
    let expected = mode.servers(owner).into_iter();
    let expected: Vec<_> = expected
        .map(|node| Outcome::Answered(format!("server-{node}")))
        .collect();
    (reached == expected)
        .then_some(())
        .ok_or(format!("{reached:?}"))
}
