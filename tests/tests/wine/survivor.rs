//! `on_quorum_loss = "serve"` on Windows servers. `HA_FULL=1` runs every fault and every order, on
//! two and on three nodes. `HA_NODES` selects one of these sizes.

use ha_tests::cluster::Cluster;
use ha_tests::survivor::faults::{self, Fault};
use ha_tests::survivor::{is_full, orders, plan};

use crate::{eventually, is_ready, setup_line, words};

#[test]
fn the_last_windows_server_serves() {
    if !is_ready() {
        return;
    }
    if !is_full() {
        return orders::run(&mut site(2), &["-a +a"]);
    }
    let only = std::env::var("HA_NODES").map(|nodes| vec![nodes.parse().unwrap()]);
    for nodes in only.unwrap_or(vec![2, 3]) {
        let mut cluster = site(nodes);
        faults::assert_one_owner(&mut cluster, &Fault::ALL);
        orders::run(&mut cluster, &orders::all(nodes));
    }
}

fn site(nodes: u8) -> Cluster {
    let mut cluster = Cluster::machines_only(plan(nodes, "packet"));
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
