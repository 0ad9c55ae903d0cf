//! Dispatcher checks for daily operation, preflight and joining.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use super::site::Site;
use crate::acceptance::guide::Guide;
use crate::acceptance::{Looks, SOON, all_up, figure, within};
use crate::cluster::{AGENT_PORT, agent_program};
use crate::servers;
use crate::system::System as _;

pub(super) fn look(looks: &mut Looks, site: &mut Site, guide: &Guide) {
    dashboard(looks, site);
    one_service(looks, site);
    weights(looks, site);
    in_front(looks, site);
    shared(looks, site, guide);
    interface(looks, site);
    before_installation(looks, site);
    identity(looks, site);
}

fn dashboard(looks: &mut Looks, site: &Site) {
    let past_it = looks.suffers("devices go past the address");
    looks.look(
        "dashboard",
        "five devices come while somebody looks at the table of HAProxy's",
        || {
            let before = figure(&site.cluster, "auth", "FRONTEND", "stot")?;
            for device in 0..5 {
                if past_it {
                    let own = SocketAddr::new(site.cluster.machine(1).ip(), 5012);
                    let client = site.cluster.topology().client(1);
                    client.connect(own, SOON).map_err(|e| e.to_string())?;
                } else {
                    site.visit(device, 5012)?;
                }
            }
            let took = within(Duration::from_secs(3), || {
                match figure(&site.cluster, "auth", "FRONTEND", "stot")? - before {
                    5 => Ok(()),
                    n => Err(format!("it has {n} more in place of 5")),
                }
            })?;
            Ok(format!("it has them after {} ms", took.as_millis()))
        },
    );
}

fn one_service(looks: &mut Looks, site: &Site) {
    let taken = if looks.suffers("with a service its machine is taken out") {
        "node-2"
    } else {
        "phoenix/primary-2"
    };
    looks.look(
        "one service",
        "Phoenix of node-2 is taken out, not its Terminal Server",
        || {
            site.cluster.cli(&["maintenance", taken])?;
            let paragon = site.servers_of(300..312, 5022)?;
            let phoenix = site.servers_of(320..332, 50809)?;
            if phoenix.contains_key("node-2") || !paragon.contains_key("node-2") {
                return Err(format!("Phoenix: {phoenix:?}, Paragon: {paragon:?}"));
            }
            Ok(format!(
                "new devices of Phoenix: {phoenix:?}, of Paragon: {paragon:?}"
            ))
        },
    );
    back(site, taken);
}

fn back(site: &Site, target: &str) {
    let ready = site.cluster.cli(&["ready", target]);
    ready.expect("it can be had back");
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
}

fn weights(looks: &mut Looks, site: &Site) {
    let weigh = |server: &str, weight: &str| {
        let path = format!("terminal-servers/{server}");
        site.cluster.cli(&["weight", &path, weight]).map(drop)
    };
    let least = if looks.suffers("a weight of nothing") {
        "0"
    } else {
        "1"
    };
    looks.look(
        "weights",
        "the server of a large centre has four times the weight of the others",
        || {
            weigh("primary-1", "4")?;
            weigh("primary-3", least)?;
            let shares = site.servers_of(340..364, 5022)?;
            let of = |node: &str| shares.get(node).copied().unwrap_or_default();
            let is_so = of("node-1") > 2 * of("node-2") && of("node-2") > 1 && of("node-3") > 1;
            is_so
                .then(|| format!("of 24 new devices each gets some: {shares:?}"))
                .ok_or_else(|| format!("{shares:?}"))
        },
    );
    for server in ["primary-1", "primary-3"] {
        weigh(server, "reset").expect("what the configuration says");
    }
}

fn in_front(looks: &mut Looks, site: &Site) {
    let is_left = looks.suffers("one machine was left in maintenance");
    if is_left {
        let words = ["maintenance", "node-3"];
        site.cluster.cli(&words).expect("it can be taken out");
    }
    looks.look(
        "in front",
        "each machine has the address in turn, and devices come",
        || {
            for number in 1..=3 {
                // A busy machine may ask for a retry.
                let moved = || site.cluster.move_leader(Some(number)).map(drop);
                within(Duration::from_secs(5), moved)?;
                within(SOON, || match site.cluster.owner() {
                    Some(n) if n == number => site.visit(0, 5022).map(drop),
                    other => Err(format!("{other:?} holds")),
                })?;
            }
            Ok("no machine is needed that the others could not replace".to_owned())
        },
    );
    if is_left {
        back(site, "node-3");
    }
}

fn shared(looks: &mut Looks, site: &Site, guide: &Guide) {
    let is_cut_off = looks.suffers("one machine hears nothing of the others");
    if is_cut_off {
        site.cluster.topology().cut_from_peers(3);
    }
    let right = guide.configuration(&site.cluster);
    looks.look(
        "configuration",
        "an operator changes it on one server",
        || {
            let other = right.replacen("rise = 2", "rise = 1", 1);
            guide.apply(&site.cluster, &other)?;
            let took = within(Duration::from_secs(2), || {
                for node in 1..=3 {
                    let shown = site.cluster.cli_at(node, &["config", "show"], SOON).text();
                    if !shown.contains("rise = 1") {
                        return Err(format!("node-{node} has another one"));
                    }
                }
                Ok(())
            })?;
            Ok(format!("all have it after {} ms", took.as_millis()))
        },
    );
    if is_cut_off {
        site.cluster.topology().heal();
    }
    let back = within(SOON, || guide.apply(&site.cluster, &right));
    back.expect("what was there before can be applied");
    within(SOON, || all_up(&site.cluster, &[])).expect("all is well again");
}

fn interface(looks: &mut Looks, site: &Site) {
    let first = site.cluster.machine(1);
    let elsewhere = looks
        .suffers("something listens on another interface")
        .then(|| servers::sample(first, "elsewhere", "127.0.0.1", &[AGENT_PORT]));
    looks.look(
        "interface",
        "somebody connects to the agent of node-1, at its address and at another of that machine",
        || {
            let connects = |ip| first.connect(SocketAddr::new(ip, AGENT_PORT), SOON);
            connects(first.ip()).map_err(|e| e.to_string())?;
            match connects([127, 0, 0, 1].into()) {
                Ok(_) => Err("it listens on both".to_owned()),
                Err(error) => Ok(format!("it listens where its file says; else: {error}")),
            }
        },
    );
    drop(elsewhere);
}

fn before_installation(looks: &mut Looks, site: &Site) {
    let new_client = site.cluster.machine(4);
    let file = site.cluster.write_agent(4);
    let occupied = looks
        .suffers("another program has the agent's port")
        .then(|| servers::sample(new_client, "other", "0.0.0.0", &[AGENT_PORT]));
    looks.look(
        "before an installation",
        "node-4 is looked at before anything is installed there",
        || {
            let member = format!("{}:{AGENT_PORT}", site.cluster.machine(1).ip());
            let program = agent_program();
            let words = [
                &program,
                "preflight",
                "--config",
                &file,
                "--member",
                &member,
                "--output",
                "json",
            ];
            let output = new_client.run(&words, SOON).text();
            let output: Value =
                serde_json::from_str(&output).map_err(|e| format!("{e}: {output}"))?;
            let findings = output["findings"].as_array().cloned().unwrap_or_default();
            match output["failed"].as_u64() {
                Some(0) => Ok(format!(
                    "{} things are looked at, and none fails",
                    findings.len()
                )),
                _ => Err(findings
                    .iter()
                    .filter(|f| f["verdict"] == "failed")
                    .map(|f| f["found"].to_string())
                    .collect()),
            }
        },
    );
    drop(occupied);
}

fn identity(looks: &mut Looks, site: &Site) {
    let new_client = site.cluster.machine(4);
    let name = if looks.suffers("the other machine has a name of its own") {
        "node-5"
    } else {
        "node-2"
    };
    looks.look(
        "identity",
        "another machine comes with the name of node-2",
        || {
            let file = site.cluster.write_agent(4);
            let text = std::fs::read_to_string(&file).map_err(|e| e.to_string())?;
            let text = text.replace("name = \"node-4\"", &format!("name = {name:?}"));
            std::fs::write(&file, text).map_err(|e| e.to_string())?;
            let token = site.cluster.token(1, &[])?;
            let member = format!("{}:{AGENT_PORT}", site.cluster.machine(1).ip());
            let program = agent_program();
            let words = [
                &program, "join", &member, "--token", &token, "--config", &file,
            ];
            match new_client.run(&words, SOON).ok() {
                Err(why) if why.contains("node-2") => {
                    Ok(why.lines().next().unwrap_or_default().to_owned())
                }
                other => Err(format!("it is let in: {other:?}")),
            }
        },
    );
    if name == "node-5" {
        let removed = site.cluster.cli(&["member", "remove", name, "--yes"]);
        removed.expect("it can be removed");
        std::fs::remove_dir_all(site.cluster.data(4)).expect("its identity");
    }
}
