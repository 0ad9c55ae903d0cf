//! One short failover for each mode, which `tests/vm/failover` also runs on a distribution's
//! kernel. The guest is emulated, so these tests measure no time.

use ha_tests::bench::streams::banners;
use ha_tests::client::many;
use ha_tests::cluster::{Cluster, Config, Plan, Timing};
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, servers, wait};

const PORT: u16 = 5022;
const NODES: [u8; 3] = [1, 2, 3];
const CLIENTS: u32 = 12;

/// Which servers answer the clients.
#[derive(Clone, Copy, PartialEq)]
enum Answers {
    /// Every running server.
    Balanced,
    /// Every running server, and each sees the client's own address.
    Transparent,
    /// The VIP owner's server.
    Owner,
}

#[test]
fn proxy() {
    require_root!();
    fails_over("kernel", Config::simple(PORT, &NODES), Answers::Balanced);
}

#[test]
fn packet() {
    require_root!();
    fails_over("packet", Config::simple(PORT, &NODES), Answers::Balanced);
}

#[test]
fn direct() {
    require_root!();
    fails_over("kernel", Config::direct(PORT, &NODES), Answers::Transparent);
}

#[test]
fn clientip() {
    require_root!();
    let mut config = Config::simple(PORT, &NODES);
    config.backends[0].settings += "source = \"clientip\"\n";
    fails_over("kernel", config, Answers::Transparent);
}

#[test]
fn floating() {
    require_root!();
    let config = Config {
        frontends: vec![],
        backends: vec![],
        // Without frontends and backends, this continues the table of the VIP.
        further: format!("local_ports = [{PORT}]\n"),
        ..Config::simple(PORT, &NODES)
    };
    fails_over("kernel", config, Answers::Owner);
}

/// Suspends the owner's agent, so that only the fence keeps its machine from answering.
fn fails_over(vip: &'static str, config: Config, answers: Answers) {
    let mut cluster = Cluster::machines_only(Plan {
        vip,
        ports: vec![PORT],
        sample_servers: false,
        as_service: true,
        config: Config {
            timing: Timing::Wan,
            ..config
        },
        ..Plan::beside_others()
    });
    let _servers = NODES.map(|node| {
        let banner = format!("server-{node} {{client}}");
        servers::sample(cluster.machine(node), &banner, "0.0.0.0", &[PORT])
    });
    cluster.init_three();
    cluster.wait_for_all_serving();
    let observer = cluster.observe();
    let old = cluster.wait_for_holder(SOON);
    wait_for_service(&cluster, "the first owner to serve", answers, old);

    cluster.freeze(old);
    let new = cluster.wait_for_other_holder(old, SOON);
    cluster.thaw(old);
    cluster.wait_for_all_serving();
    wait_for_service(&cluster, "the second owner to serve", answers, new);
    let report = observer.finish();
    report.assert_changes_of_hand(cluster.plan.vip(), 1);
}

#[track_caller]
fn wait_for_service(cluster: &Cluster, what: &str, answers: Answers, owner: u8) {
    let expected: Vec<String> = NODES
        .into_iter()
        .filter(|node| answers != Answers::Owner || *node == owner)
        .map(|node| format!("server-{node}"))
        .collect();
    let (to, mut clients) = (cluster.address(), 0..0);
    wait::until(what, SOON, || {
        // New clients each time, because direct mode chooses a server by a hash.
        clients = clients.end..clients.end + CLIENTS;
        let banners = banners(cluster.topology().client(1), clients.clone(), to)?;
        let mut reached = Vec::new();
        for (index, banner) in clients.clone().zip(&banners) {
            let (server, seen) = banner.split_once(' ').expect("a name and an address");
            if answers == Answers::Transparent {
                assert_eq!(seen, many::address_like(to.ip(), index).to_string());
            }
            reached.push(server);
        }
        reached.sort_unstable();
        reached.dedup();
        let is_complete = reached == expected;
        is_complete.then_some(()).ok_or(format!("{reached:?}"))
    });
}
