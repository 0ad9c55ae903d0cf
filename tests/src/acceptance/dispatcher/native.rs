//! The failover-only Dispatcher site on three Windows servers under wine, without Npcap.

use super::site::{PARAGON, PHOENIX, SPOC, Site};
use super::windows::{
    NODES, edit_config, hooks_are_done, join_others, set_up, setup_commands, windows,
};
use crate::acceptance::{Look, Looks, within};
use crate::client::many;
use crate::cluster::{Cluster, Plan};
use crate::system::System as _;
use crate::wine::{BOUND, CLI};

/// Builds the site and runs its checks.
pub fn run() -> Vec<Look> {
    let mut cluster = Cluster::machines_only(Plan::beside_others());
    cluster.boot_windows(&NODES);
    let mut site = Site::on_windows(cluster);
    let (vip, observer) = (site.cluster.plan.vip(), site.cluster.observe());
    let _asking = site.cluster.topology().keep_asking(vip);
    install(&site);

    let mut looks = Looks::new("dispatcher in native mode", None);
    looks.look("status", "setup has run on each server", || {
        wait_until_healthy(&site).map(|()| "it is OK".to_owned())
    });
    looks.look(
        "client addresses",
        "a different device connects to each port",
        || client_addresses(&site),
    );
    edit_config(windows(&site, 1), |text| {
        let text = text.replace("inter = \"5s\"", "inter = \"1s\"");
        text.replace("warmup = \"2m\"", "warmup = \"10m\"")
    });
    let (warming, _) = owner(&site);
    looks.look("check", "the owner's Spooler Controller stops", || {
        site.stop_spooler(warming, true);
        wait_for_other_server(&site, warming)
    });
    looks.look("warm-up", "it starts again", || {
        site.stop_spooler(warming, false);
        wait_for_state(&site, warming, "warming")
    });
    for command in ["drain", "maintenance"] {
        looks.look(
            command,
            "the owner is taken out while a node warms up",
            || take_out_owner(&site, command, warming),
        );
    }
    looks.look("power loss", "the owner loses power", || {
        let (old, _) = owner(&site);
        site.cluster.kill_machine(old);
        wait_for_other_server(&site, old)
    });
    observer.finish().assert_no_overlap(vip);
    looks.found
}

fn install(site: &Site) {
    for node in NODES {
        windows(site, node).install_ip_helper();
        windows(site, node).install_spooler_controller(SPOC);
    }
    let [create, _] = setup_commands();
    let create = create.replace("--on-quorum-loss serve", "");
    set_up(site, 1, &format!("{create} --set guid=guid-1 --vip native"));
    join_others(site);
    within(BOUND, || hooks_are_done(&site.cluster)).expect("the hooks end");
}

fn owner(site: &Site) -> (u8, String) {
    let node = site.cluster.wait_for_agreed_owner(BOUND);
    (node, format!("node-{node}"))
}

fn wait_until_healthy(site: &Site) -> Result<(), String> {
    let is_ok = || {
        windows(site, 1)
            .run(&[CLI, "status", "--check"])
            .ok()
            .map(drop)
    };
    within(BOUND, is_ok).map(drop)
}

fn wait_for_other_server(site: &Site, old: u8) -> Result<String, String> {
    let serving = || {
        let new = format!("node-{}", site.cluster.wait_for_other_owner(old, BOUND));
        match site.visit(0, 5022)? {
            server if server == new => Ok(format!("{new} answers")),
            server => Err(format!("{server} answers, but {new} owns the VIP")),
        }
    };
    crate::wait::try_until(BOUND, serving)
}

fn client_addresses(site: &Site) -> Result<String, String> {
    let (number, node) = owner(site);
    let log = site.cluster.machine(number).dir().join("web/access.log");
    let ports = [&PARAGON.0[..], &PARAGON.1, &PHOENIX.0, &PHOENIX.1].concat();
    for (device, port) in (0..).zip(ports) {
        site.visit(device, port)?;
        let client = format!("{} ", many::address(device));
        within(BOUND, || match crate::process::tail(&log, 1) {
            line if line.starts_with(&client) => Ok(()),
            line => Err(format!("{client}connected, and {node} logged {line:?}")),
        })?;
    }
    Ok(format!("{node} logs the address of each"))
}

fn wait_for_state(site: &Site, node: u8, wanted: &str) -> Result<String, String> {
    let name = format!("node-{node}");
    within(BOUND, || {
        let status = site.cluster.cli_json(&["status"])?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let is_so = nodes.any(|n| n["name"] == name && n["application"]["state"] == wanted);
        is_so.then_some(()).ok_or(status["nodes"].to_string())
    })?;
    Ok(format!("{name} is {wanted}"))
}

fn take_out_owner(site: &Site, command: &str, warming: u8) -> Result<String, String> {
    let (old, node) = owner(site);
    let warm = NODES.into_iter().find(|n| ![old, warming].contains(n));
    wait_for_state(site, warm.expect("three nodes"), "standby")?;
    site.cluster.cli(&[command, &node])?;
    let seen = wait_for_other_server(site, old)?;
    if Some(owner(site).0) != warm {
        return Err(format!("{seen}, although it is warming up"));
    }
    site.cluster.cli(&["ready", &node])?;
    wait_until_healthy(site).map(|()| seen)
}
