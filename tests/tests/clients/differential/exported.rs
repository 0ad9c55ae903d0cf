//! Runs a configuration in a cluster and, exported, in HAProxy, and compares the two.
//!
//! The three labelled nodes share one namespace, and have the addresses of the mock servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ha_core::model::check::CheckKind;
use ha_core::model::{ClusterConfig, Protocol};
use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::netns::{Machine, Topology};
use ha_tests::process::Process;
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, sys, wait};
use serde_json::Value;

use super::clusters::{self, Service, Site};
use super::servers::{Identity, Servers};
use super::{
    CLIENTS, CONNECTIONS, Observed, VIP, add_addresses, apply, ask, compare, must, runtime_socket,
    seeds, states, write,
};

/// One for each shape of service.
const SEEDS: u64 = 4;

fn cli(machine: &Machine, words: &[&str]) -> Result<Value, String> {
    let socket = format!("unix:{}", machine.dir().join("data/control.sock").display());
    let start = [&cli_program(), "--address", &socket, "--output", "json"];
    let text = machine.run(&[&start, words].concat(), SOON).ok()?;
    serde_json::from_str(&text).map_err(|e| format!("{e}: {text}"))
}

/// Starts a node. Only the first can own the virtual IPs.
fn start_node(machine: &Machine, number: u8, labels: &BTreeSet<&str>) -> Process {
    let (name, program) = (format!("node-{number}"), agent_program());
    let (data, role) = match number {
        1 => (
            "data",
            format!(
                "vip = 'bind'\nruntime_socket = {{ path = {:?} }}",
                runtime_socket(machine)
            ),
        ),
        _ => (name.as_str(), "vip = 'none'".to_owned()),
    };
    let (data, labels) = (machine.dir().join(data), Vec::from_iter(labels));
    let text = format!(
        "name = '{name}'\ndata_dir = {data:?}\nlisten = '192.0.2.1{number}:7400'\ninterface = 'lo'\nworkers = 1\nlabels = {labels:?}\n{role}\n"
    );
    let config = write(machine, &format!("{name}.toml"), &text);
    if number == 1 {
        let cluster = write(machine, "cluster.toml", &clusters::empty());
        must(
            machine,
            &[&program, "init", "--config", &config, "--cluster", &cluster],
        );
    } else {
        let token = wait::until("a token", SOON, || cli(machine, &["token", "create"]));
        let token = token["token"].as_str().expect("a token");
        must(
            machine,
            &[
                &program,
                "join",
                "192.0.2.11:7400",
                "--config",
                &config,
                "--token",
                token,
                "--skip-preflight",
            ],
        );
    }
    machine.spawn(&name, &program, &["run", "--config", &config])
}

/// The configuration with each server's effective check, wherever the file defines it.
fn meaning(text: &str) -> ClusterConfig {
    let parsed = ha_config::parse_cluster("cluster.toml", text);
    let mut config = parsed
        .unwrap_or_else(|problems| panic!("{problems}\n{text}"))
        .config;
    for backend in &mut config.backends {
        let shared = backend.check.take();
        for server in backend.servers.iter_mut().filter(|s| s.track.is_none()) {
            server.check = server.check.take().or(shared.clone());
        }
    }
    config
}

/// The states without those of the export's helper backends.
fn server_states(machine: &Machine) -> Result<Observed, String> {
    let mut found = states(machine)?;
    found.retain(|name, _| !name.contains(':'));
    Ok(found)
}

/// Who serves each client, and all hosts that answered.
fn served(machine: &Machine, site: &Site) -> (Observed, BTreeSet<String>) {
    let work = || {
        let (mut found, mut all) = (Observed::new(), BTreeSet::new());
        for (service, (client, vip)) in site.services.iter().flat_map(|s| CLIENTS.map(|c| (s, c))) {
            let mut hosts = BTreeSet::new();
            for port in &service.ports {
                let to = SocketAddr::new(vip.parse().expect("an address"), *port);
                // A sticky client's connections to all ports count together.
                let replies = (0..CONNECTIONS.div_ceil(service.ports.len())).map(|_| {
                    let reply = ask(client.parse().expect("an address"), to, "")?;
                    let (host, rest) = reply.split_once(' ')?;
                    hosts.insert(host.to_owned());
                    Some(if service.is_sticky {
                        rest.to_owned()
                    } else {
                        reply
                    })
                });
                found.insert(
                    format!("{client} to port {port}"),
                    format!("{:?}", BTreeSet::from_iter(replies)),
                );
            }
            found.insert(
                format!("hosts of {client} on {:?}", service.ports),
                hosts.len().to_string(),
            );
            all.extend(hosts);
        }
        (found, all)
    };
    sys::in_netns(machine.namespace(), work).expect("the namespace exists")
}

/// Returns the states on which both agree, and the hosts that served HAProxy's clients.
fn round_trip(
    theirs: &Machine,
    ours: &Machine,
    site: &Site,
) -> Result<(Observed, BTreeSet<String>), String> {
    apply(ours, &site.text)?;
    let mut config = meaning(&site.text);
    // The stored text has the name of each secret in place of its value.
    if site.text.contains("secret_value") {
        let stored = cli(ours, &["config", "show"])?;
        config = meaning(stored["text"].as_str().expect("a text"));
    }
    wait::try_until(SOON, || match server_states(ours)? {
        found if found.len() == 3 * config.backends.len() => Ok(()),
        found => Err(format!("the agent has only the servers {found:?}")),
    })?;
    let exported = wait::try_until(SOON, || cli(ours, &["export", "--haproxy"]))?;
    let text = exported["haproxy"].as_str().expect("a text");
    let with_text = |why: String| format!("{why}\n{text}");
    let path = write(theirs, "haproxy.cfg", text);
    theirs
        .run(&["haproxy", "-c", "-f", &path], SOON)
        .ok()
        .map_err(with_text)?;
    // The first checks run at once, and not spread over their interval.
    let global = format!(
        "global\n stats socket {}\n max-spread-checks 100ms\n maxconn 500\n",
        runtime_socket(theirs).display()
    );
    let global = write(theirs, "global.cfg", &global);
    let _haproxy = theirs.spawn("haproxy", "haproxy", &["-db", "-f", &global, "-f", &path]);
    let back = ours
        .run(&[&cli_program(), "import", "--haproxy", &path], SOON)
        .ok()
        .map_err(with_text)?;
    if meaning(&back) != config {
        return Err(with_text(format!(
            "import restores another configuration:\n{back}"
        )));
    }
    let agreed = wait::try_until(SOON, || {
        let found = server_states(ours)?;
        compare(&server_states(theirs)?, &found)?;
        let (clients, hosts) = served(theirs, site);
        compare(&clients, &served(ours, site).0)?;
        compare(&server_states(theirs)?, &found)?;
        Ok((found, hosts))
    });
    agreed.map_err(with_text)
}

/// A profile as `ha-agent setup --timing wan` installs it.
fn installed(profile: ha_config_profiles::Profile) -> String {
    let values = profile.settings_by_label().into_iter().map(|setting| {
        let value = match setting.name {
            "virtual_ip" => format!("{VIP}/24"),
            "cluster" => "site".to_owned(),
            _ => setting.example.to_owned(),
        };
        (setting.name.to_owned(), value)
    });
    profile
        .write_by_label(&Vec::from_iter(values))
        .expect("the examples are valid")
}

/// The hosts and ports of a profile's servers. The third fails only the last part of each check:
/// by a closed port if that part merely connects, and otherwise by its answer.
fn endpoints(config: &ClusterConfig, client_ports: &[u16]) -> BTreeSet<(u8, u16)> {
    let checks = config
        .backends
        .iter()
        .filter_map(|b| Some(b.servers[0].check.as_ref()?.kind.leaves()));
    let ports = checks
        .clone()
        .flatten()
        .filter_map(CheckKind::port)
        .chain(client_ports.iter().copied());
    let mut open: BTreeSet<(u8, u16)> = ports
        .flat_map(|port| [11, 12, 13].map(|host| (host, port)))
        .collect();
    for parts in checks {
        if let Some(CheckKind::Tcp {
            port: Some(port), ..
        }) = parts.last()
        {
            open.remove(&(13, *port));
        }
    }
    open
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn exported_profiles_behave_as_in_the_agent() {
    require_root!("haproxy", "openssl");
    let topology = Topology::new(2, 0, Turn::BesideOthers);
    let machines @ [theirs, ours] = [topology.node(1), topology.node(2)];
    let identity = Identity::create(theirs);
    for machine in machines {
        add_addresses(machine);
        // Outgoing connections must not occupy the profiles' high ports.
        must(
            machine,
            &[
                "sh",
                "-c",
                "echo 20000 45000 > /proc/sys/net/ipv4/ip_local_port_range",
            ],
        );
    }
    let labels = ha_config_profiles::all()
        .iter()
        .map(|p| p.default_labels()[0])
        .collect();
    let _nodes = [1, 2, 3].map(|number| start_node(ours, number, &labels));
    for profile in ha_config_profiles::all() {
        let (name, text) = (profile.name, installed(*profile));
        let config = meaning(&text);
        let listeners = config
            .frontends
            .iter()
            .flat_map(|f| &f.listeners)
            .filter(|l| l.protocol == Protocol::Tcp);
        let ports: Vec<u16> = listeners.flat_map(|l| l.first..=l.last).collect();
        let _servers =
            machines.map(|m| Servers::start_on(m, &identity, endpoints(&config, &ports)));
        let services = vec![Service {
            ports,
            is_sticky: true,
        }];
        let (states, hosts) = round_trip(theirs, ours, &Site { text, services })
            .unwrap_or_else(|why| panic!("{name}: {why}"));
        for (server, state) in states {
            assert_eq!(
                state == "DOWN",
                server.ends_with("node-3"),
                "{name}: {server} is {state}"
            );
        }
        assert!(
            !hosts.is_empty() && !hosts.contains("13"),
            "{name}: {hosts:?}"
        );
        // Without servers in between, the next profile inherits no states.
        apply(ours, &clusters::empty()).expect("the services are removed");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn exported_files_behave_as_in_the_agent() {
    require_root!("haproxy", "openssl");
    let topology = Topology::new(2, 0, Turn::BesideOthers);
    let machines @ [theirs, ours] = [topology.node(1), topology.node(2)];
    let identity = Identity::create(theirs);
    let _servers = machines.map(|machine| {
        add_addresses(machine);
        Servers::start(machine, &identity)
    });
    let _nodes = [1, 2, 3].map(|number| start_node(ours, number, &[clusters::LABEL].into()));
    let (mut failures, mut seen) = (Vec::new(), Vec::new());
    for seed in seeds(SEEDS) {
        let site = clusters::site(seed, &identity);
        match round_trip(theirs, ours, &site) {
            Ok((states, hosts)) => seen.extend(states.into_values().chain(hosts)),
            Err(why) => {
                println!("HA_SEEDS={seed}..{}\n{why}\n{}", seed + 1, site.text);
                failures.push(seed);
            }
        }
    }
    let count = |outcome: &str| seen.iter().filter(|s| *s == outcome).count();
    println!(
        "{} servers are UP and {} DOWN in both",
        count("UP"),
        count("DOWN")
    );
    assert_eq!(failures, [0_u64; 0], "seeds that differ");
    for outcome in ["UP", "DOWN", "11", "12", "13"] {
        assert!(
            seeds(SEEDS).count() < SEEDS as usize || count(outcome) > 0,
            "never {outcome}"
        );
    }
}
