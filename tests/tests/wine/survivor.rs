//! `on_quorum_loss = "serve"` on Windows servers. `HA_FULL=1` runs every order and every fault, on
//! two and on three nodes. `HA_NODES` selects one of these sizes.

use ha_tests::cluster::{Cluster, Timing};
use ha_tests::survivor::faults::{self, Fault};
use ha_tests::survivor::{is_full, orders, plan};

use crate::{eventually, is_ready, setup_line, words};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_last_windows_server_serves() {
    if !is_ready() {
        return;
    }
    if !is_full() {
        // Wine keeps the `lan` timing only on an idle machine.
        return orders::run(&mut site(2, Timing::Wan), &["-a +a"]);
    }
    let only = std::env::var("HA_NODES").map(|nodes| vec![nodes.parse().unwrap()]);
    for nodes in only.unwrap_or(vec![2, 3]) {
        let mut cluster = site(nodes, Timing::Lan);
        orders::run(&mut cluster, &orders::all(nodes));
        faults::assert_one_owner(&mut cluster, &Fault::ALL);
    }
}

fn site(nodes: u8, timing: Timing) -> Cluster {
    let mut plan = plan(nodes, "packet");
    plan.config.timing = timing;
    let mut cluster = Cluster::machines_only(plan);
    cluster.boot_windows(&Vec::from_iter(1..=nodes));
    for node in 1..=nodes {
        cluster.start_server(node);
        let windows = cluster.windows(node).unwrap();
        windows.install_npcap();
        let line = if node == 1 {
            windows.write(r"C:\cluster.toml", cluster.plan.config.to_toml());
            let line = format!(
                r"setup --cluster C:\cluster.toml --name node-1 --listen {}:7400 --yes",
                cluster.machine(1).ip()
            );
            line.split(' ').map(str::to_owned).collect()
        } else {
            setup_line(
                &cluster,
                node,
                &eventually("a token", || cluster.token(1, &[])),
            )
        };
        windows.must(&words(windows.unpack(), &line, &[]));
    }
    cluster.wait_for_all_serving();
    cluster
}
