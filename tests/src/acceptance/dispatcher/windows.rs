//! The Dispatcher site on three Windows servers under wine, with no Linux node. The agents own the
//! VIP in packet mode, and the simulated servers listen on wildcard ports of the same machines.

use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value;

use super::site::{DEVICES, SPOC, Site};
use super::{failures, maintenance, owner_dies, ports};
use crate::acceptance::simulated::visit;
use crate::acceptance::{Changes, Look, Looks, SOON, all_up, within};
use crate::cluster::{Cluster, Plan};
use crate::netns::Machine;
use crate::process::must;
use crate::system::System as _;
use crate::wine::{AGENT, Adapter, BOUND, CLI, Windows};

pub(super) const NODES: [u8; 3] = [1, 2, 3];
/// A device in a network to which no node has a route.
const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 79, 0, 2);

/// Builds the site on the machines of `plan`, which needs two clients, and runs its checks. The
/// last check cuts the power of the VIP owner. The simulated servers end with this function.
pub fn run(plan: Plan, adapter: Adapter) -> (Vec<Look>, Cluster) {
    let mut cluster = Cluster::machines_only(plan);
    cluster.boot_windows(&NODES);
    let mut site = Site::on_windows(cluster);
    for node in NODES {
        windows(&site, node).set_adapter(adapter);
    }
    install(&site);

    let mut looks = Looks::new("dispatcher on Windows", None);
    ports(&mut looks, &site);
    other_clients(&mut looks, &site);
    failures(&mut looks, &mut site);
    looks.look(
        "no route is needed",
        "the VIP owner has checked its routes since the routed device came",
        || match site.cluster.cli(&["events"])? {
            events if events.contains("no route") => Err(events),
            _ => Ok("no event reports a missing route".to_owned()),
        },
    );
    maintenance(&mut looks, &site);
    owner_fails(&mut looks, &mut site);
    (looks.found, site.cluster)
}

pub(super) fn windows(site: &Site, node: u8) -> &Windows {
    site.cluster.windows(node).expect("a Windows node")
}

/// The guide's `ha-agent setup` commands for the first server and for the others.
pub(super) fn setup_commands() -> [String; 2] {
    ["node-1$ ha-agent ", "node-2$ ha-agent "].map(|prompt| {
        let mut lines = super::page().lines();
        let typed = lines.find_map(|line| line.strip_prefix(prompt));
        typed
            .expect("a setup command")
            .replace("10.0.0.", "10.77.0.")
    })
}

pub(super) fn set_up(site: &Site, node: u8, command: &str) {
    // These flags answer setup's questions. All test machines have the same host name. No hook
    // restarts the second service, so one of wine's own stands in for it.
    let line = format!(
        r"{command} --name node-{node} --yes --set install_dir=C:\Paragon --set proxy_service=BITS"
    );
    windows(site, node).set_up(&line);
}

pub(super) fn join_others(site: &Site) {
    let [_, join] = setup_commands();
    for node in [2, 3] {
        let token = crate::wait::until("a token", BOUND, || site.cluster.token(1, &[]));
        set_up(site, node, &join.replace("TOKEN", &token));
    }
    site.cluster.wait_for_all_serving();
}

/// After a join, the hooks restart each Spooler Controller in turn. They would start one that a
/// test has stopped.
pub(super) fn hooks_are_done(cluster: &Cluster) -> Result<(), String> {
    let hooks = cluster.cli_json(&["hooks", "status"])?;
    let is_current = |node: &Value| node["heard"] == true && node["differs"] == "";
    let is_done = |hook: &Value| {
        let nodes = hook["nodes"].as_array().expect("a list of nodes");
        hook["under_way"] == false && nodes.len() == NODES.len() && nodes.iter().all(is_current)
    };
    // Until a machine is back from a hook's restart, it gets no new clients.
    let status = cluster.cli_json(&["status"])?;
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    if let Some(node) = nodes.find(|node| node["restarting"] == true) {
        return Err(format!("{} is restarting", node["name"]));
    }
    let all = hooks.as_array().expect("a list of hooks");
    match all.iter().all(is_done) {
        true => Ok(()),
        false => Err(hooks.to_string()),
    }
}

fn install(site: &Site) {
    let [create, _] = setup_commands();
    std::thread::scope(|scope| {
        for node in NODES {
            scope.spawn(move || {
                windows(site, node).install_npcap();
                windows(site, node).install_spooler_controller(SPOC);
            });
        }
    });
    set_up(site, 1, &format!("{create} --set guid=guid-1 --timing lan"));
    change_timing(windows(site, 1));
    join_others(site);
    within(BOUND, || hooks_are_done(&site.cluster)).expect("the hooks end");
    within(BOUND, || all_up(&site.cluster, &[])).expect("all servers are up");
}

/// Selects the slow timing with `ha-agent restore --timing`, because wine answers late
/// at times, and shortens the vendor's intervals.
fn change_timing(windows: &Windows) {
    const EXPORT: &str = r"C:\cluster.export";
    const PASSPHRASE: &str = r"--passphrase-file=C:\passphrase";
    windows.write(r"C:\passphrase", "correct horse battery");
    windows.stop_agent();
    windows.must(&[AGENT, "export", EXPORT, PASSPHRASE]);
    let data = windows.path(r"C:\ProgramData\ha-agent\data");
    std::fs::rename(&data, data.with_extension("before")).expect("the data is moved away");
    windows.must(&[AGENT, "restore", EXPORT, PASSPHRASE, "--timing", "wan"]);
    windows.start_agent();
    edit_config(windows, |text| {
        Changes(None).made_to(text.replace("inter = \"5s\"", "inter = \"1s\""))
    });
}

pub(super) fn edit_config(windows: &Windows, edit: impl Fn(String) -> String) {
    const FILE: &str = r"C:\cluster.toml";
    let applied = within(BOUND, || {
        let text = windows.run(&[CLI, "config", "show"]).ok()?;
        windows.write(FILE, edit(text));
        windows.cli(&["apply", FILE, "--yes"]).map(drop)
    });
    applied.expect("the change is applied");
}

fn other_clients(looks: &mut Looks, site: &Site) {
    let topology = site.cluster.topology();
    looks.look(
        "client on the owner",
        "a program on the VIP owner connects to the VIP",
        || {
            let owner = site.cluster.machine(site.cluster.wait_for_owner(SOON));
            let IpAddr::V4(own) = owner.ip4() else {
                return Err("the owner has no IPv4 address".to_owned());
            };
            // Npcap passes frames between Windows and the agent. Under wine the switch must do it.
            let reflect = |state: &str| {
                let (switch, port) = (topology.switch(), owner.port());
                let line = format!("link set {port} type bridge_slave hairpin {state}");
                must(&["ip", "-n", switch, "-batch", "-"], &line);
            };
            reflect("on");
            let server = visit(owner, own, site.on(5022), true);
            reflect("off");
            Ok(format!("{} answers", server?))
        },
    );
    looks.look(
        "routed client",
        "a device connects through a router, and no node has a route to it",
        || {
            let (router, device) = (topology.client(1), topology.client(2));
            let ip = |machine: &Machine, line: String| {
                must(&["ip", "-n", machine.namespace(), "-batch", "-"], &line);
            };
            router.sysctl("net/ipv4/ip_forward", "1");
            for interface in ["all", "eth0"] {
                router.sysctl(&format!("net/ipv4/conf/{interface}/send_redirects"), "0");
            }
            let (vip, gateway) = (site.cluster.plan.vip(), router.ip4());
            ip(router, format!("route add {REMOTE} dev eth0"));
            ip(device, format!("addr add {REMOTE}/32 dev eth0"));
            ip(device, format!("route add {vip} via {gateway}"));
            let server = visit(device, REMOTE, site.on(5022), true);
            router.sysctl("net/ipv4/ip_forward", "0");
            Ok(format!("{} answers", server?))
        },
    );
}

fn owner_fails(looks: &mut Looks, site: &mut Site) {
    let owner = site.cluster.wait_for_owner(SOON);
    windows(site, owner).wait_until_service_is_saved();
    let devices = (300..300 + DEVICES).map(|device| Ok((device, site.visit(device, 5022)?)));
    let before: Result<Vec<(u32, String)>, String> = devices.collect();
    // Wine is too slow for a meaningful limit on the downtime.
    owner_dies(looks, site, BOUND);
    looks.look(
        "same server after the failover",
        "the devices of the other two servers return in reverse order, on another port",
        || {
            let mut kept = before?;
            kept.retain(|(_, server)| *server != format!("node-{owner}"));
            for (device, server) in kept.iter().rev() {
                let now = site.visit(*device, 50809)?;
                if now != *server {
                    return Err(format!("a device moved from {server} to {now}"));
                }
            }
            match kept.len() {
                0 => Err("all devices were at the VIP owner".to_owned()),
                count => Ok(format!("all {count} keep their server")),
            }
        },
    );
}
